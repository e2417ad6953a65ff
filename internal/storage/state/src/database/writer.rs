//! The writing threads of the state database: the writer, which executes all changes, and the checkpointer, which also
//! syncs the mark.
//!
//! The writer puts all waiting requests into one transaction, including those that arrive while it works. So
//! they share one sync. If a request is refused, the writer repeats the transaction with a savepoint for each
//! request, so that the others succeed. Refusals are rare, and savepoints in every transaction would double
//! the cost of a request. Requests are answered only after the commit has returned.

use std::{
    any::Any,
    sync::{
        Arc, OnceLock,
        mpsc::{Receiver, RecvTimeoutError, Sender},
    },
    time::Duration,
};

use ottla_storage::StateStoreError;
use ottla_storage_files::{
    disk::{PendingWrites, Purpose},
    faults::Faults,
    watermark::SYNC_DELAY,
};
use rusqlite::{Connection, config::DbConfig};
use tokio::sync::oneshot;

use super::{
    erasure::JournalErasure, error::RequestError, mark::CommitMark, open::WritableDb, reserve::DiskReserve,
};

/// The most requests in one transaction.
const BATCH: usize = 1024;
/// Number of frames in the -wal file at which a checkpoint is made. A frame holds one page, so this is 1 MiB.
/// Until the file has grown that far, each commit writes three times as much, because the file system stores the new length.
const CHECKPOINT_FRAMES: i64 = 256;
/// At this many frames, the writer makes the checkpoint itself. The file can restart only after a checkpoint
/// has copied all of it, and a checkpoint that runs beside a busy writer never gets that far.
const URGENT_FRAMES: i64 = 4096;
/// The same on a full disk, where a longer file would take the space that the database needs to grow.
const FULL_DISK_FRAMES: i64 = 32;
/// How often an idle writer reads the clock.
const IDLE_CHECK: Duration = Duration::from_secs(2);

/// Empty until the storage watches its disk.
pub(super) type SharedPendingWrites = Arc<OnceLock<Arc<PendingWrites>>>;

/// A request in the queue of the writer or the reader.
pub(super) struct Job {
    /// The purpose for which it needs disk space.
    pub(super) purpose: Purpose,
    /// Whether its changes can wait for a cut that other changes cause.
    pub(super) is_quiet: bool,
    pub(super) work: Work,
    pub(super) result: Option<Result<AnyResult, RequestError>>,
    pub(super) answer: oneshot::Sender<Result<AnyResult, StateStoreError>>,
}

/// The result of a request. One queue carries requests with results of all types.
type AnyResult = Box<dyn Any + Send>;

/// The statements of a request.
pub(super) type Work = Box<dyn FnMut(&Connection) -> Result<AnyResult, RequestError> + Send>;

impl Job {
    /// Executes the request in a transaction and stores the result. It may be called again after a rollback.
    pub(super) fn run(&mut self, db: &Connection) -> Result<(), RequestError> {
        self.result = Some(Ok((self.work)(db)?));
        Ok(())
    }

    /// Stores an error as the result.
    pub(super) fn fail(&mut self, failure: RequestError) {
        self.result = Some(Err(failure));
    }

    /// Sends the result to the caller.
    pub(super) fn answer(self) {
        if let Some(result) = self.result {
            // The caller may no longer wait.
            let _ = self.answer.send(result.map_err(|failure| failure.answer()));
        }
    }
}

/// The writer thread.
pub(super) struct Writer {
    pub(super) file: WritableDb,
    pub(super) jobs: Receiver<Job>,
    pub(super) checkpointer: Sender<()>,
    pub(super) faults: Faults,
    pub(super) space: Arc<dyn DiskReserve>,
    pub(super) pending: SharedPendingWrites,
    pub(super) erasure: JournalErasure,
}

impl Writer {
    /// Runs until all senders are gone, or until the database fails.
    pub(super) fn run(mut self) {
        while let Some(first) = self.next_job() {
            let mut batch = vec![first];
            batch.extend(self.jobs.try_iter().take(BATCH - 1));
            let before = self.file.ledger.as_ref().map(|ledger| ledger.lock().commits());
            let done = self.watched(|| self.do_batch(&mut batch));
            if let Some(mut ledger) = self.file.ledger.as_ref().map(|ledger| ledger.lock())
                && Some(ledger.commits()) > before
                && batch.iter().any(|job| !job.is_quiet)
            {
                ledger.last_to_copy = ledger.commits();
            }
            self.record_outcome(&mut batch, done);
            if let Some(fault) = self.faults.first() {
                batch.iter_mut().for_each(|job| job.fail(RequestError::Fatal(fault.to_string())));
            }
            batch.into_iter().for_each(Job::answer);
            if self.faults.first().is_some() {
                break;
            }
            self.checkpoint_if_due();
        }
        close(self.file.db, &self.faults);
    }

    /// Waits for a request, and erases the journal meanwhile. `None` once all senders are gone.
    fn next_job(&mut self) -> Option<Job> {
        loop {
            let received = self.jobs.recv_timeout(IDLE_CHECK);
            // On a full disk, the journal could not grow again.
            if self.erasure.is_due() && !self.space.is_disk_full() && self.faults.first().is_none() {
                let _pending = self.pending.get().map(|it| it.begin_write());
                if let Err(RequestError::Fatal(error)) = self.erasure.run(&self.file.db) {
                    report(&self.faults, &error);
                }
            }
            match received {
                Err(RecvTimeoutError::Timeout) => {}
                received => return received.ok(),
            }
        }
    }

    fn watched<T>(&self, write: impl FnOnce() -> T) -> T {
        let _pending = self.pending.get().map(|it| it.begin_write());
        write()
    }

    /// Executes these requests and those that arrive meanwhile, in one transaction if possible. An error
    /// applies to all of them.
    fn do_batch(&self, batch: &mut Vec<Job>) -> Result<(), RequestError> {
        if self.faults.first().is_some() {
            return Ok(());
        }
        match self.file.transact(&mut |_| self.all_or_none(batch)) {
            Err(RequestError::Refused(_) | RequestError::BadPage) if batch.len() > 1 => self.do_each(batch),
            Err(RequestError::Full) => self.do_on_full_disk(batch),
            done => done,
        }
    }

    /// Executes all requests except those that are refused or need a bad page.
    fn do_each(&self, batch: &mut [Job]) -> Result<(), RequestError> {
        match self.file.transact(&mut |_| self.each_for_itself(batch)) {
            // A bad page ends the whole transaction, so savepoints do not help.
            Err(RequestError::BadPage) if batch.len() > 1 => {
                for half in batch.chunks_mut(batch.len().div_ceil(2)) {
                    match self.do_each(half) {
                        Err(fatal @ RequestError::Fatal(_)) => return Err(fatal),
                        done => self.record_outcome(half, done),
                    }
                }
                Ok(())
            }
            Err(RequestError::Full) => self.do_on_full_disk(batch),
            done => done,
        }
    }

    /// Executes the requests one by one, as far as there is space.
    fn do_on_full_disk(&self, batch: &mut [Job]) -> Result<(), RequestError> {
        self.let_journal_restart()?;
        for single in batch.chunks_mut(1) {
            loop {
                match self.file.transact(&mut |_| self.each_for_itself(single)) {
                    Err(fatal @ RequestError::Fatal(_)) => return Err(fatal),
                    Err(RequestError::Full) if self.space.make_space(single[0].purpose) => {
                        self.let_journal_restart()?
                    }
                    done => {
                        self.record_outcome(single, done);
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    /// Tries to copy everything into the database, so that the -wal file can restart without growing. The database must get new
    /// space first: while it cannot grow, the -wal file would use up the reserve.
    fn let_journal_restart(&self) -> Result<(), RequestError> {
        match checkpoint(&self.file.db) {
            Err(fatal @ RequestError::Fatal(_)) => Err(fatal),
            _ => Ok(()),
        }
    }

    /// Stores an error that applies to all of these requests. Reports a fatal one.
    fn record_outcome(&self, batch: &mut [Job], done: Result<(), RequestError>) {
        match done {
            Ok(()) => {}
            Err(RequestError::Fatal(error)) => report(&self.faults, &error),
            Err(failure) => batch.iter_mut().for_each(|job| job.fail(failure.clone())),
        }
    }

    /// Executes the requests of the batch and those that arrive meanwhile. Stops at the first error.
    fn all_or_none(&self, batch: &mut Vec<Job>) -> Result<(), RequestError> {
        let mut done = 0;
        loop {
            for job in batch.iter_mut().skip(done) {
                job.run(&self.file.db)?;
            }
            done = batch.len();
            batch.extend(self.jobs.try_iter().take(BATCH - done));
            if batch.len() == done {
                return Ok(());
            }
        }
    }

    fn each_for_itself(&self, batch: &mut [Job]) -> Result<(), RequestError> {
        for job in batch {
            self.file.execute("SAVEPOINT request")?;
            match job.run(&self.file.db) {
                Ok(()) => {}
                Err(refused @ RequestError::Refused(_)) => {
                    self.file.execute("ROLLBACK TO request")?;
                    job.fail(refused);
                }
                Err(failure) => return Err(failure),
            }
            self.file.execute("RELEASE request")?;
        }
        Ok(())
    }

    /// Requests a checkpoint if the -wal file has grown enough.
    fn checkpoint_if_due(&self) {
        let urgent = if self.space.is_disk_full() { FULL_DISK_FRAMES } else { URGENT_FRAMES };
        let done = frames(&self.file.db, "PRAGMA wal_checkpoint(NOOP)").and_then(|(written, copied)| {
            if written >= urgent && copied < written {
                self.watched(|| checkpoint(&self.file.db))?;
            } else if written - copied >= CHECKPOINT_FRAMES {
                // The checkpointer ends after the writer, so it still receives this.
                let _ = self.checkpointer.send(());
            }
            Ok(())
        });
        if let Err(RequestError::Fatal(error)) = done {
            report(&self.faults, &error);
        }
    }
}

/// Makes a checkpoint after each signal, and keeps the mark synced, until all senders are gone.
pub(super) fn run_checkpointer(db: Connection, mark: &CommitMark, signals: &Receiver<()>, faults: &Faults) {
    loop {
        let signal = signals.recv_timeout(SYNC_DELAY);
        if faults.first().is_some() {
            break;
        }
        if let Err(error) = mark.sync() {
            report(faults, &error.to_string());
            break;
        }
        match signal {
            // One checkpoint serves all signals received so far.
            Ok(()) => while signals.try_recv().is_ok() {},
            Err(RecvTimeoutError::Timeout) => continue,
            Err(RecvTimeoutError::Disconnected) => break,
        }
        if let Err(RequestError::Fatal(error)) = checkpoint(&db) {
            report(faults, &error);
        }
    }
    close(db, faults);
}

/// Copies as much as possible from the -wal file into the database, without making other connections wait. A
/// full disk or an open snapshot may prevent it; a later checkpoint tries again.
fn checkpoint(db: &Connection) -> Result<(), RequestError> {
    frames(db, "PRAGMA wal_checkpoint(PASSIVE)").map(drop)
}

/// Runs a checkpoint pragma. Returns the number of frames in the -wal file, and how many of them are in the
/// database.
fn frames(db: &Connection, pragma: &str) -> Result<(i64, i64), RequestError> {
    Ok(db.prepare_cached(pragma)?.query_row([], |row| Ok((row.get(1)?, row.get(2)?)))?)
}

pub(super) fn report(faults: &Faults, error: &str) {
    faults.report(&format!("the state database failed: {error}"));
}

/// Closes a connection. The last one copies the -wal file into the database and removes it. After a fault it
/// must not, because nobody knows what the disk really holds.
pub(super) fn close(db: Connection, faults: &Faults) {
    if faults.first().is_some()
        && let Err(error) = db.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)
    {
        // No condition: the broker is stopping.
        tracing::warn!(%error, "the state database may be written to while it is closed after a fault");
    }
    if let Err((_, error)) = db.close() {
        // No condition: the broker is stopping.
        tracing::warn!(%error, "the state database was not closed cleanly; the next start repairs it");
    }
}
