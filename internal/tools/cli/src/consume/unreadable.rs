//! Reports that a broker cannot read the next records. The client retries silently, so the topic would seem to have ended.

use std::time::{Duration, Instant};

use ottla_client::Error;

use crate::{
    failure::{Failure, Result},
    terminal,
};

/// A check visits every partition, so it does not run for each record.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Warns of storage errors while a command keeps waiting.
pub struct StorageWarning {
    next_check: Instant,
}

impl StorageWarning {
    pub fn new() -> Self {
        Self { next_check: Instant::now() + CHECK_INTERVAL }
    }

    /// Prints the consumer's error, if it has one and a warning is due.
    pub fn check(&mut self, storage_error: impl FnOnce() -> Option<Error>) {
        let now = Instant::now();
        if now < self.next_check {
            return;
        }
        self.next_check = now + CHECK_INTERVAL;
        if let Some(error) = storage_error() {
            terminal::note(&format!("Still trying: {error}"));
            self.next_check = now + WARNING_INTERVAL;
        }
    }
}

/// Fails a command that is about to end, if its consumer has an error.
pub fn check_storage(error: Option<Error>) -> Result {
    error.map_or(Ok(()), |error| Err(Failure::other(error).hint("`ottla doctor` looks for the cause.")))
}
