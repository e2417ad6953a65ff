//! The writer of the WAL: takes the waiting batches, and makes them durable with one write.
//!
//! At most one commit is in flight. The [WAL thread](super::thread) owns the writer.
//!
//! If the disk was full, the changes to the sequencer are undone. After any other write error, nobody knows what the disk
//! holds, so the store stops.

use std::{collections::VecDeque, io, mem, sync::Arc, time::Duration};

use ottla_records::{BatchHeader, LogId};
use ottla_storage::{
    AppendError, Clock, Log, Sender, StorageMetrics, TimeJudge,
    conditions::{Case, Conditions, FORGOTTEN_PRODUCERS, catalogue::TOO_MANY_PRODUCERS},
};
use ottla_storage_files::{disk::is_full, faults::Faults, wal::record_len};
use parking_lot::Mutex;

use super::{
    active_file::ActiveFile,
    append_queue::{AppendQueue, Chunk},
    bypass::Bypass,
    deliveries::refuse,
    durable_end::DurableEnd,
    group_commit::{Commit, NewLogStart},
    inbox::WalInbox,
    sequencer::Sequencer,
    slow_commits::SlowCommits,
    spacing::Spacing,
};
use crate::{
    log::CacheAllowance,
    schedule::Scheduler,
    wal::{Arena, NoSpace, Piece, Ring},
    work_queues::WorkQueues,
};

/// About how many bytes of batches go into one record. Larger records would delay the first batches; smaller
/// ones would need more writes.
const COMMIT_BYTES: usize = 4 << 20;

pub(crate) struct WalWriter {
    pub(crate) inbox: Arc<WalInbox>,
    /// The append queue for the markers of transactions.
    pub(crate) markers: Arc<AppendQueue>,
    pub(crate) ring: Arc<Ring>,
    /// Lends memory to the idempotent producers.
    pub(crate) arena: Arena,
    /// The buffer for the first blocks of a record.
    pub(crate) head: Piece,
    pub(crate) scheduler: Arc<Scheduler>,
    pub(crate) allowance: Arc<CacheAllowance>,
    pub(crate) time: Arc<TimeJudge>,
    pub(crate) queues: Arc<WorkQueues>,
    pub(crate) faults: Faults,
    pub(crate) conditions: Conditions,
    pub(crate) sequencer: Sequencer,
    pub(crate) next_lsn: u64,
    pub(crate) durable_end: Arc<DurableEnd>,
    pub(crate) next_sequence: u64,
    /// Whether to begin the next file even if the current one is not full.
    pub(crate) next_file_wanted: bool,
    /// At first, this is the last file that recovery found. Unless it has an older version, writing continues there,
    /// because a full disk may have no space for another file.
    pub(crate) active: Option<ActiveFile>,
    pub(crate) bypass: Bypass,
    pub(crate) metrics: Arc<Mutex<StorageMetrics>>,
    /// Batches that were taken from the append queues, and are in no commit yet.
    pub(crate) backlog: VecDeque<Chunk>,
    pub(crate) spacing: Spacing,
    pub(crate) slow_commits: SlowCommits,
}

impl WalWriter {
    /// Moves all waiting batches into the backlog.
    pub(super) fn take_batches(&mut self) {
        self.spacing.taken(mem::take(&mut self.inbox.arrivals.lock()));
        // Markers are taken first and placed last. So they follow all batches that were accepted before them.
        let mut markers = Vec::new();
        self.markers.take(&mut markers);
        for queue in self.inbox.append_queues().iter().filter(|queue| !Arc::ptr_eq(queue, &self.markers)) {
            queue.take(&mut self.backlog);
        }
        self.backlog.extend(markers);
    }

    /// How many chunks of the backlog go into the next commit, and the most bytes that its record takes with these log starts.
    pub(super) fn commit_len(&self, log_starts: usize) -> (usize, usize) {
        let mut entries = log_starts;
        let mut bytes = 0;
        let mut len = record_len(log_starts, 0);
        for (count, chunk) in self.backlog.iter().enumerate() {
            entries += chunk.appends.len();
            bytes += chunk.piece.len();
            let longer = record_len(entries, bytes);
            // The commit fills the active file first, because a sealed file keeps its unused end.
            if count > 0 && (bytes > COMMIT_BYTES || self.fits(len) && !self.fits(longer)) {
                return (count, len);
            }
            len = longer;
        }
        (self.backlog.len(), len)
    }

    /// Whether the active file has space for a record of this length.
    fn fits(&self, record_len: usize) -> bool {
        self.active.as_ref().is_some_and(|active| active.fits(record_len as u64))
    }

    /// Ensures that a record of this length fits.
    pub(super) fn make_space(&mut self, record_len: usize) -> Result<(), NoSpace> {
        // Reset the flag even if the disk is full. The checkpointer then requests it again.
        let next_file_wanted = mem::take(&mut self.next_file_wanted);
        if next_file_wanted || !self.fits(record_len) {
            self.sync().map_err(NoSpace::Failed)?;
            let file = self.ring.activate(record_len as u64, self.next_sequence, self.next_lsn).inspect_err(
                |why| {
                    self.next_file_wanted = next_file_wanted && matches!(why, NoSpace::Later);
                },
            )?;
            self.next_sequence += 1;
            self.active = Some(ActiveFile::new(&self.ring, file, ottla_storage::BLOCK as u64));
        }
        Ok(())
    }

    /// Orders these log starts and the first `count` chunks of the backlog, writes their record, which must fit, and answers them.
    /// After `Err`, the store must stop.
    pub(super) fn commit(&mut self, count: usize, log_starts: Vec<NewLogStart>) -> io::Result<()> {
        let now = self.time.wall();
        let append_queues = self.inbox.append_queues();
        let Some(mut commit) =
            Commit::new(&mut self.sequencer, now, append_queues, &mut self.backlog, count, log_starts)
        else {
            return Ok(());
        };
        let active = self.active.as_mut().expect("a commit begins only when it fits into a file");
        let file = active.file.clone();
        let must_sync = commit.must_sync();
        let record = commit.encode(&file.header, self.next_lsn, &mut self.head);
        let len = record.iter().map(|part| part.len()).sum();
        let running = self.scheduler.begin_commit(len);
        let began = self.time.monotonic();
        let is_cached = self.ring.is_worth_caching(len as u64) && self.allowance.spend(len as u64, began);
        let written = active
            .append(&record, is_cached.then_some(&self.ring))
            .and_then(|at| if must_sync { active.sync().map(|()| at) } else { Ok(at) });
        drop(running);
        match written {
            Ok(at) => {
                self.note_written(&commit, began);
                commit.publish(&file, at, &self.queues, self.time.wall());
                self.raise_watermark(began)
            }
            Err(error) if is_full(&error) => {
                commit.batches().rev().for_each(|(log, header)| self.note_refused(log, header));
                commit.refuse(&mut self.sequencer, &AppendError::DiskFull);
                Ok(())
            }
            Err(error) => {
                commit.refuse(&mut self.sequencer, &AppendError::Failed(error.to_string().into()));
                Err(error)
            }
        }
    }

    fn note_written(&mut self, commit: &Commit, began: Duration) {
        self.next_lsn += 1;
        let now = self.time.monotonic();
        self.spacing.set_interval(self.scheduler.commit_interval());
        self.spacing.written(began..now, *self.inbox.arrivals.lock());
        self.metrics.lock().wal_commits.record(now - began);
        self.slow_commits.note(began, now, &self.conditions);
        self.bypass.committed();
        let forgotten = self.sequencer.committed(commit.batches());
        if forgotten > 0 {
            self.metrics.lock().forgotten_producers += forgotten as u64;
            self.conditions.raise(&TOO_MANY_PRODUCERS, Case::of_broker(&FORGOTTEN_PRODUCERS));
        }
        self.count_producers();
    }

    /// Refuses the changes of a [`commit`](Self::commit), because the disk has no space for another file.
    pub(super) fn refuse_for_space(&mut self, count: usize, log_starts: Vec<NewLogStart>) {
        let chunks = Vec::from_iter(self.backlog.drain(..count));
        chunks.iter().flat_map(|it| &it.appends).for_each(|it| self.note_refused(it.log.id(), &it.header));
        log_starts.into_iter().for_each(|new| drop(new.done.send(Err(AppendError::DiskFull))));
        refuse(&self.inbox.append_queues(), chunks, &AppendError::DiskFull);
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.active.as_mut().map_or(Ok(()), ActiveFile::sync)?;
        self.raise_watermark(self.time.monotonic())
    }

    fn raise_watermark(&self, now: Duration) -> io::Result<()> {
        let is_synced = self.active.as_ref().is_some_and(ActiveFile::is_synced);
        if is_synced { self.durable_end.advance(self.next_lsn, now) } else { Ok(()) }
    }

    /// Keeps later batches of its producer behind a batch that found the disk full.
    fn note_refused(&self, log: LogId, header: &BatchHeader) {
        self.inbox.refusals.lock().note(log, Sender::of(header), &AppendError::DiskFull);
    }

    pub(super) fn count_producers(&self) {
        self.arena.lend(self.sequencer.producer_bytes());
    }
}
