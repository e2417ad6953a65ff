//! Remembers failed write-backs of segments, for the checkpoint.
//!
//! Linux reports a failed write-back once for each open file. The flusher and the checkpoint use the same
//! open files. If the flusher gets the report, a later sync of the file succeeds although bytes are lost. So
//! a checkpoint calls [`Writeback::check`] after its syncs, and treats nothing as durable if that fails.

use std::{io, sync::OnceLock};

use ottla_records::LogId;
use ottla_storage::SyncError;
use parking_lot::RwLock;

/// Whether a write-back has failed.
#[derive(Debug, Default)]
pub(crate) struct Writeback {
    /// Read-locked from before the system reports a failure until `failed` is set. Logs are spread over the
    /// locks, so that they rarely wait for each other.
    running: [RwLock<()>; 32],
    failed: OnceLock<String>,
}

impl Writeback {
    /// Runs an operation on a segment file through which the system may report a failed write-back.
    pub(crate) fn run(
        &self,
        log: LogId,
        operation: impl FnOnce() -> Result<(), SyncError>,
    ) -> io::Result<()> {
        let _running = self.lock_of(log).read();
        operation().map_err(|error| {
            let error = io::Error::from(error);
            let _ = self.failed.set(error.to_string());
            error
        })
    }

    /// Fails if any write-back has failed. Waits for running operations.
    pub(crate) fn check(&self) -> io::Result<()> {
        self.running.iter().for_each(|lock| drop(lock.write()));
        self.outcome()
    }

    /// Like [`check`](Self::check), but waits only for the operations on one log.
    pub(crate) fn check_log(&self, log: LogId) -> io::Result<()> {
        drop(self.lock_of(log).write());
        self.outcome()
    }

    fn lock_of(&self, log: LogId) -> &RwLock<()> {
        &self.running[log.0 as usize % self.running.len()]
    }

    fn outcome(&self) -> io::Result<()> {
        self.failed.get().map_or(Ok(()), |why| Err(io::Error::other(why.clone())))
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{
            atomic::{AtomicBool, Ordering},
            mpsc,
        },
        thread,
    };

    use super::*;

    /// The flusher got the report but has not recorded it yet. The check must wait for that.
    #[test]
    fn a_check_waits_for_an_operation_that_is_about_to_fail() {
        let (writeback, is_checked) = (Writeback::default(), AtomicBool::new(false));
        let (begun, begins) = mpsc::channel();
        thread::scope(|scope| {
            scope.spawn(|| {
                writeback.run(LogId(0), || {
                    begun.send(()).unwrap();
                    // Until the check waits for the lock, or has returned without waiting.
                    while writeback.running[0].try_read().is_some() && !is_checked.load(Ordering::SeqCst) {
                        thread::yield_now();
                    }
                    Err(SyncError::new(io::ErrorKind::StorageFull.into()))
                })
            });
            begins.recv().unwrap();
            let checked = writeback.check();
            is_checked.store(true, Ordering::SeqCst);
            assert_eq!(checked.unwrap_err().kind(), io::ErrorKind::Other);
        });
    }
}
