//! Remembers failed write-backs of segments, for the checkpoint.
//!
//! Linux reports a failed write-back once for each open file. The flusher and the checkpoint use the same
//! open files. If the flusher gets the report, a later sync of the file succeeds although bytes are lost. So
//! a checkpoint calls [`Writeback::check`] after its syncs, and treats nothing as durable if that fails.

use std::{collections::BTreeMap, io};

use ottla_records::LogId;
use ottla_storage::SyncError;
use parking_lot::{Condvar, Mutex};

/// Whether a write-back has failed.
#[derive(Debug, Default)]
pub(crate) struct Writeback {
    state: Mutex<State>,
    ended: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// The log of each operation that runs, by its number.
    running: BTreeMap<u64, LogId>,
    next_number: u64,
    failed: Option<String>,
}

/// An operation that runs until this is dropped.
struct Running<'a> {
    writeback: &'a Writeback,
    number: u64,
}

impl Writeback {
    /// Runs an operation on segment files of this log, through which the system may report a failed write-back.
    pub(crate) fn run(
        &self,
        log: LogId,
        operation: impl FnOnce() -> Result<(), SyncError>,
    ) -> io::Result<()> {
        let _running = self.begin(log);
        operation().map_err(|error| {
            self.state.lock().failed.get_or_insert_with(|| error.to_string());
            error.into()
        })
    }

    /// Fails if any write-back has failed. Waits for the operations that run now.
    pub(crate) fn check(&self) -> io::Result<()> {
        self.check_after(|_| true)
    }

    /// Like [`check`](Self::check), but waits only for the operations on this log.
    pub(crate) fn check_log(&self, log: LogId) -> io::Result<()> {
        self.check_after(|other| *other == log)
    }

    fn begin(&self, log: LogId) -> Running<'_> {
        let mut state = self.state.lock();
        let number = state.next_number;
        state.next_number += 1;
        state.running.insert(number, log);
        Running { writeback: self, number }
    }

    fn check_after(&self, matters: impl Fn(&LogId) -> bool) -> io::Result<()> {
        let mut state = self.state.lock();
        let begun = ..state.next_number;
        self.ended.wait_while(&mut state, |state| state.running.range(begun).any(|(_, log)| matters(log)));
        state.failed.clone().map_or(Ok(()), |why| Err(io::Error::other(why)))
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.writeback.state.lock().running.remove(&self.number);
        self.writeback.ended.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, thread, time::Duration};

    use super::*;

    /// The flusher got the report but has not recorded it yet. A check of its log must wait for that, and no other.
    #[test]
    fn a_check_waits_for_an_operation_that_is_about_to_fail() {
        let writeback = &Writeback::default();
        let (begun, begins) = mpsc::channel();
        let (checked, checks) = mpsc::channel();
        thread::scope(|scope| {
            scope.spawn(move || {
                writeback.run(LogId(2), || {
                    begun.send(()).unwrap();
                    // A check that does not wait returns meanwhile, and finds no failure.
                    checks.recv().unwrap();
                    let _ = checks.recv_timeout(Duration::from_millis(100));
                    Err(SyncError::new(io::ErrorKind::StorageFull.into()))
                })
            });
            begins.recv().unwrap();
            writeback.check_log(LogId(3)).unwrap();
            checked.send(()).unwrap();
            let of_all = scope.spawn(|| writeback.check());
            let of_log = writeback.check_log(LogId(2));
            let _ = checked.send(());
            for failed in [of_log, of_all.join().unwrap()] {
                assert_eq!(failed.unwrap_err().kind(), io::ErrorKind::Other);
            }
        });
    }
}
