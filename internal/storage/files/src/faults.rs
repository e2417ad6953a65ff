//! Reporting of fatal faults. The first fault ends the process; later ones are dropped.
//!
//! Storage threads are started here, so that a panic counts as such a fault. Otherwise the remaining threads
//! would wait forever for the one that panicked.

use std::{
    any::Any,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, OnceLock},
    thread::{self, JoinHandle},
};

use ottla_storage::{FaultHandler, panic_message};
use thiserror::Error;

/// The reporter that all storage threads share.
#[derive(Clone)]
pub struct Faults {
    first: Arc<OnceLock<Arc<str>>>,
    handler: FaultHandler,
}

impl Faults {
    /// Creates a reporter that passes the first fault to `handler`.
    pub fn new(handler: FaultHandler) -> Self {
        Self { first: Arc::default(), handler }
    }

    /// Reports that storage cannot continue because of `what`.
    pub fn report(&self, what: &str) {
        if self.first.set(what.into()).is_ok() {
            (self.handler)(what);
        }
    }

    /// Starts a thread that storage depends on. If it panics, the panic is reported as a fault. Then
    /// `abandon` answers the requests that wait for the thread.
    ///
    /// # Errors
    /// If the system cannot start another thread.
    pub fn spawn(
        &self,
        name: &str,
        body: impl FnOnce() + Send + 'static,
        abandon: impl FnOnce() + Send + 'static,
    ) -> io::Result<JoinHandle<()>> {
        self.spawn_boxed(name, Box::new(body), Box::new(abandon))
    }

    fn spawn_boxed(
        &self,
        name: &str,
        body: Box<dyn FnOnce() + Send>,
        abandon: Box<dyn FnOnce() + Send>,
    ) -> io::Result<JoinHandle<()>> {
        let faults = self.clone();
        let thread = name.to_owned();
        thread::Builder::new().name(name.into()).spawn(move || {
            // Unwind safe: nothing uses the thread's own data after a panic.
            if let Err(panic) = catch_unwind(AssertUnwindSafe(body)) {
                faults
                    .report(&format!("the thread {thread} has panicked: {}", panic_message(panic.as_ref())));
                abandon();
            }
        })
    }

    /// The first fault, if there was one.
    pub fn first(&self) -> Option<Arc<str>> {
        self.first.get().cloned()
    }
}

/// The error of a thread that has panicked.
pub fn panicked(panic: &(dyn Any + Send)) -> io::Error {
    io::Error::other(format!("the thread has panicked: {}", panic_message(panic)))
}

/// The store is stopping. This passes through `DiskFile` inside an [`io::Error`], so test for it before you reword an error.
#[derive(Debug, Error)]
#[error("operation interrupted")]
pub struct Stopping;

impl Stopping {
    pub fn is_cause_of(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|inner| inner.is::<Self>())
    }
}

impl From<Stopping> for io::Error {
    fn from(stopping: Stopping) -> Self {
        Self::other(stopping)
    }
}
