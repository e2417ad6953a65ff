//! `ottla serve --temporary`: runs a [`Temporary`] until a signal comes, or the test that has started it is gone.

use std::{
    env,
    future::pending,
    io::{self, Write},
    process::ExitCode,
    thread,
};

use ottla_network::runtime::block_on;
use ottla_server::{Error, Temporary, TemporaryBuilder};
use rustix::fs::{FileType, fstat};
use serde_json::{Value, json};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::oneshot,
};

use crate::{
    args::ServeArgs,
    log,
    output::{STDERR, STDOUT},
    serve::raise_file_limit,
};

pub fn run(args: ServeArgs) -> ExitCode {
    if has_input_pipe() {
        // Ctrl-C then reaches only the test, which may need its broker in a debugger, or while it cleans up.
        let _ = rustix::process::setsid();
    }
    log::start();
    raise_file_limit();
    let brokers = args.brokers.unwrap_or(1);
    let has_faults = args.faults;
    let builder =
        TemporaryBuilder::from(ottla_server::config::Flags::from(args)).brokers(brokers).faults(has_faults);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Error::System);
    match runtime.and_then(|runtime| block_on(&runtime, serve(builder))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            STDERR.say(&format!("ottla: {error}"));
            ExitCode::from(error.exit_code())
        }
    }
}

/// Gives a fault of the flags to the test, which reads only standard output.
pub fn report_wrong_flags(error: &clap::Error) {
    if error.use_stderr() && env::args_os().any(|it| it == "--temporary") {
        let text = error.to_string();
        let cause = text.trim_start_matches("error: ").split("\n\nUsage:").next().unwrap_or_default();
        let _ = writeln!(io::stdout(), "{}", json!({ "error": cause.split("\n\nFor more").next() }));
    }
}

async fn serve(builder: TemporaryBuilder) -> Result<(), Error> {
    // The handlers come first, so that no signal leaves the directory behind.
    let signals = [SignalKind::terminate(), SignalKind::interrupt(), SignalKind::hangup()].map(signal);
    let [terminate, interrupt, hangup] = signals.map(|it| it.map_err(Error::System));
    let mut terminate = terminate?;
    let mut interrupt = interrupt?;
    let mut hangup = hangup?;
    let started = builder.start().await;
    let line = started.as_ref().map_or_else(|error| json!({ "error": error.to_string() }), addresses);
    STDOUT.say(&line.to_string());
    let temporary = started?;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        _ = hangup.recv() => {}
        () = temporary.failed() => {}
        closed = input_closed() => {
            closed.map_err(Error::System)?;
            tracing::info!("the pipe on standard input has closed; to run without it, add </dev/null");
        }
    }
    temporary.shutdown().await
}

fn addresses(temporary: &Temporary) -> Value {
    let brokers = temporary.brokers().iter().map(|(id, address)| json!({ "id": id, "address": address }));
    let mut line = json!({
        "bootstrap": temporary.bootstrap(),
        "brokers": Value::from_iter(brokers),
        "http": temporary.http_address().map(|address| format!("http://{address}")),
        "mqtt": temporary.mqtt_address(),
        "registry": temporary.http_address().map(|address| format!("http://{address}/registry")),
    });
    if let Some(address) = temporary.registry_address() {
        line["registry_listen"] = json!(address);
    }
    line
}

/// Node.js makes its pipes of sockets.
fn has_input_pipe() -> bool {
    let kind = fstat(io::stdin()).map(|stat| FileType::from_raw_mode(stat.st_mode));
    matches!(kind, Ok(FileType::Fifo | FileType::Socket))
}

/// Waits for the end of standard input, if that is a pipe.
async fn input_closed() -> io::Result<()> {
    if !has_input_pipe() {
        return pending().await;
    }
    let (open, closed) = oneshot::channel::<()>();
    thread::Builder::new().name("input".into()).spawn(move || {
        // Whoever made the pipe may have made it non-blocking.
        let _ = rustix::io::ioctl_fionbio(io::stdin(), false);
        let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
        drop(open);
    })?;
    let _ = closed.await;
    Ok(())
}
