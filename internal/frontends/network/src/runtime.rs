//! Runs Tokio's scheduler for the threads that are not network threads.
//!
//! Tokio's scheduler is generic, so the crate that calls it compiles it. These functions let this crate do that, because a
//! release does not optimise the binary's crate.

use std::{
    io,
    pin::{Pin, pin},
    thread,
    time::Duration,
};

use tokio::{
    runtime::{Builder, Handle, Runtime},
    sync::oneshot,
};

/// How long the end of a [`RuntimeThread`] waits for blocking work. Resolving a host name can take much longer.
const BLOCKING_WORK_MAX: Duration = Duration::from_secs(1);

/// A runtime on a thread of its own. Dropping it cancels the tasks, and waits for the end of the thread.
#[derive(Debug)]
pub struct RuntimeThread {
    handle: Handle,
    running: Option<(oneshot::Sender<()>, thread::JoinHandle<()>)>,
}

impl RuntimeThread {
    pub fn start(name: &str) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (stop, stopped) = oneshot::channel();
        let handle = runtime.handle().clone();
        let thread = thread::Builder::new().name(name.into()).spawn(move || {
            ottla_budget::forbid_codecs_on_this_thread();
            let _ = block_on(&runtime, stopped);
            runtime.shutdown_timeout(BLOCKING_WORK_MAX);
        })?;
        Ok(Self { handle, running: Some((stop, thread)) })
    }

    pub fn handle(&self) -> &Handle {
        &self.handle
    }
}

impl Drop for RuntimeThread {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            // A thread that panicked has already reported that.
            let _ = thread.join();
        }
    }
}

/// Works like [`Runtime::block_on`].
pub fn block_on<T>(runtime: &Runtime, future: impl Future<Output = T>) -> T {
    let mut output = None;
    run(runtime, pin!(async { output = Some(future.await) }));
    output.expect("the future has ended")
}

fn run(runtime: &Runtime, future: Pin<&mut dyn Future<Output = ()>>) {
    runtime.block_on(future);
}
