//! `ottla serve`: prepares the process, runs a [`Server`], and stops it at a signal.

use std::{process::ExitCode, sync::Arc};

use ottla_engine::{Broker, LogLevels};
use ottla_network::runtime::block_on;
use ottla_server::{Error, Parts, Server, config::Config};
use ottla_storage::OptionalCall;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::{
    runtime::Handle,
    signal::unix::{SignalKind, signal},
    sync::oneshot,
};

use crate::{glibc, log, output::STDERR, program_pages, service, start_output};

struct Hooks<'a> {
    before_serving: Box<dyn FnOnce() + Send>,
    when_ready: WhenReady<'a>,
}

type WhenReady<'a> = Box<dyn FnOnce(&Arc<Broker>) + 'a>;

/// Runs the broker until it gets SIGTERM or SIGINT, or until storage fails.
pub fn serve(
    config: Config,
    before_serving: impl FnOnce() + Send + 'static,
    when_ready: impl FnOnce(&Arc<Broker>),
) -> ExitCode {
    glibc::share_heap_if_small(config.settings.memory_budget);
    let causes = config.provider_warnings();
    let is_in_cluster = ottla_server::cluster::is_configured(&config).unwrap_or(false);
    let volume = (config.image.is_some() && !is_in_cluster).then(|| config.data.clone());
    let hooks = Hooks { before_serving: Box::new(before_serving), when_ready: Box::new(when_ready) };
    match run_on_this_thread(config, hooks) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let message = error.to_string();
            STDERR.say(&format!("ottla: {message}"));
            // An error of the configuration has them already, but a refused login at the database does not.
            causes
                .iter()
                .filter(|it| !message.contains(it.as_str()))
                .for_each(|it| STDERR.say(&format!("  {it}")));
            if let Some(advice) = volume.as_deref().and_then(ottla_image::data_advice) {
                STDERR.say(&format!("  {advice}"));
            }
            ExitCode::from(service::exit_code(&error, is_in_cluster))
        }
    }
}

fn run_on_this_thread(config: Config, hooks: Hooks<'_>) -> Result<(), Error> {
    let log_levels = log::start();
    raise_file_limit();
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Error::System)?;
    block_on(&runtime, run(config, log_levels, hooks))
}

async fn run(config: Config, log_levels: Arc<dyn LogLevels>, hooks: Hooks<'_>) -> Result<(), Error> {
    let Hooks { before_serving, when_ready } = hooks;
    OptionalCall::try_all();
    service::reload_at_hangup().map_err(Error::System)?;
    // A signal may follow the first answer at once. Until then, it ends the process, so that a long recovery can be interrupted.
    let (registered, signals) = oneshot::channel();
    let runtime = Handle::current();
    let register = move || {
        before_serving();
        let _inside = runtime.enter();
        drop(registered.send([SignalKind::terminate(), SignalKind::interrupt()].map(signal)));
    };
    let parts =
        Parts { log_levels: Some(log_levels), before_serving: Some(Box::new(register)), ..Parts::default() };
    let server = if config.settings.may_wait_at_start() {
        // This start may wait for days, and the first process of a container ignores a signal without a handler.
        let mut terminate = signal(SignalKind::terminate()).map_err(Error::System)?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(Error::System)?;
        tokio::select! {
            biased;
            _ = terminate.recv() => return Ok(()),
            _ = interrupt.recv() => return Ok(()),
            server = Server::start(config, parts) => server?,
        }
    } else {
        Server::start(config, parts).await?
    };
    let [terminate, interrupt] = signals.await.expect("a server that has started has registered the signals");
    let mut terminate = terminate.map_err(Error::System)?;
    let mut interrupt = interrupt.map_err(Error::System)?;
    ottla_engine::headroom(server.broker().env()).trim_with(glibc::trim_heaps);
    log::report_dropped_lines(server.broker());
    start_output::print(server.description(), server.broker());
    when_ready(server.broker());
    service::report_ready();
    tokio::spawn(program_pages::unmap_soon());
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
