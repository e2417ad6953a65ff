//! Runs Tokio's scheduler for the binary's threads that are not network threads.
//!
//! Tokio's scheduler is generic, so the crate that calls it compiles it. These functions let this crate do that, because a
//! release does not optimise the binary's own crate.

use std::pin::{Pin, pin};

use ottla_storage::BoxFuture;
use tokio::{
    runtime::{Handle, Runtime},
    task::JoinHandle,
};

/// Works like [`Runtime::block_on`].
pub fn block_on<T>(runtime: &Runtime, future: impl Future<Output = T>) -> T {
    let mut output = None;
    run(runtime, pin!(async { output = Some(future.await) }));
    output.expect("the future has ended")
}

/// Works like [`Handle::spawn`].
pub fn spawn(runtime: &Handle, task: BoxFuture<()>) -> JoinHandle<()> {
    runtime.spawn(task)
}

fn run(runtime: &Runtime, future: Pin<&mut dyn Future<Output = ()>>) {
    runtime.block_on(future);
}
