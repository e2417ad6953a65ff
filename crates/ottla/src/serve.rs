//! `ottla serve`: prepares the process, runs a [`Server`], and stops it at a signal.

use std::sync::Arc;

use ottla_engine::LogLevels;
use ottla_lean::task::spawn;
use ottla_network::runtime::block_on;
use ottla_server::{Error, Parts, Server, config::Config};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::{
    runtime::Handle,
    signal::unix::{SignalKind, signal},
    sync::oneshot,
};

use crate::{log, program_pages, service, start_output};

/// Runs the broker until it gets SIGTERM or SIGINT, or until storage fails.
pub fn serve(config: Config) -> Result<(), Error> {
    let log_levels = log::start();
    raise_file_limit();
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Error::System)?;
    block_on(&runtime, run(config, log_levels))
}

async fn run(config: Config, log_levels: Arc<dyn LogLevels>) -> Result<(), Error> {
    service::reload_at_hangup().map_err(Error::System)?;
    // A signal may follow the first answer at once. Until then, it ends the process, so that a long recovery can be interrupted.
    let ((registered, signals), runtime) = (oneshot::channel(), Handle::current());
    let register = move || {
        let _inside = runtime.enter();
        drop(registered.send([SignalKind::terminate(), SignalKind::interrupt()].map(signal)));
    };
    let parts =
        Parts { log_levels: Some(log_levels), before_serving: Some(Box::new(register)), ..Parts::default() };
    let server = Server::start(config, parts).await?;
    let [terminate, interrupt] = signals.await.expect("a server that has started has registered the signals");
    let (mut terminate, mut interrupt) =
        (terminate.map_err(Error::System)?, interrupt.map_err(Error::System)?);
    log::report_dropped_lines(server.broker());
    start_output::print(server.description(), server.broker());
    service::report_ready();
    spawn(program_pages::unmap_soon());
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        () = server.failed() => {}
    }
    server.shutdown().await
}

/// Raises the limit of open files as far as possible.
pub fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    // If this fails, the limit stays as it is.
    // macOS reports no maximum, but may refuse more than 10,240.
    let current = limit.maximum.or(limit.current.map(|files| files.max(10_240)));
    let _ = setrlimit(Resource::Nofile, Rlimit { current, ..limit });
}
