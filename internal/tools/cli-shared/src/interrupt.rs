//! Ctrl-C and SIGTERM, for commands that have work to finish. The signals end other commands at once.

use std::{io, process, thread};

use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
};

use crate::failure::{Exit, Failure, Result};

/// The first signal asks the command to finish. The second ends the process.
#[derive(Clone, Debug)]
pub struct Interrupt(watch::Receiver<()>);

impl Interrupt {
    /// Starts to listen. It uses a thread, because the command may be blocked in a write.
    pub fn listen() -> Result<Self> {
        Self::listen_with(Box::new(|| ()))
    }

    /// The same, with a function that runs before the second signal ends the process.
    pub fn listen_with(clean_up: Box<dyn FnOnce() + Send>) -> Result<Self> {
        Self::start(clean_up).map_err(|error| Failure::other(format!("cannot listen for signals: {error}")))
    }

    /// Whether a signal has arrived. This costs one atomic load.
    pub fn has_arrived(&self) -> bool {
        self.0.has_changed().is_err()
    }

    /// Waits for a signal.
    pub async fn arrived(&self) {
        // Nothing is ever sent: the signal closes the channel.
        let _ = self.0.clone().changed().await;
    }

    fn start(clean_up: Box<dyn FnOnce() + Send>) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let (mut interrupt, mut terminate) = {
            let _inside = runtime.enter();
            (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?)
        };
        let (sender, receiver) = watch::channel(());
        thread::Builder::new().name("signals".into()).spawn(move || {
            let mut next = async || tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {} };
            runtime.block_on(next());
            drop(sender);
            // `timeout` sends each signal twice: to the process, and to its group.
            let first = std::time::Instant::now();
            runtime.block_on(next());
            while first.elapsed().as_millis() < 100 {
                runtime.block_on(next());
            }
            clean_up();
            process::exit(Exit::Interrupted as i32)
        })?;
        Ok(Self(receiver))
    }
}
