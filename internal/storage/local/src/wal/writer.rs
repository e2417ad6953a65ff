//! The writer of the WAL: takes the waiting batches, and makes them durable with one write.
//!
//! At most one commit is in flight. The [WAL thread](super::thread) owns the writer, and leaves it to the
//! [network threads](super::commit_task) while it sleeps.
//!
//! If the disk was full, the changes to the sequencer are undone. After any other write error, nobody knows what the disk
//! holds, so the store stops.

use std::{collections::VecDeque, io, mem, os::fd::BorrowedFd, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use ottla_records::{BatchHeader, LogId};
use ottla_storage::{
    AppendError, Clock, Log, Sender, StartedWrite, StorageMetrics, TimeJudge,
    conditions::{
        Case, Conditions,
        causes::{FORGOTTEN_PRODUCERS, TOO_MANY_PRODUCERS},
    },
};
use parking_lot::Mutex;

use super::{
    active_file::ActiveFile,
    bypass::Bypass,
    commit::{Commit, NewLogStart},
    deliveries::refuse,
    durable_end::DurableEnd,
    inbox::WalInbox,
    intake::{Intake, Parcel},
    sequencer::Sequencer,
};
use crate::{
    arena::Arena,
    faults::Faults,
    flusher::queue::FlushQueue,
    full_disk::is_full,
    gate::{Gate, RunningCommit},
    wal_files::ring::{NoSpace, Ring, record_len},
};

/// Holds the writer while the WAL thread sleeps.
pub(crate) type IdleWriter = Mutex<Option<Box<WalWriter>>>;

pub(crate) struct WalWriter {
    pub(crate) inbox: Arc<WalInbox>,
    /// The intake for the markers of transactions.
    pub(crate) markers: Arc<Intake>,
    pub(crate) ring: Arc<Ring>,
    /// Lends memory to the idempotent producers.
    pub(crate) arena: Arena,
    /// The buffer for the first blocks of a record.
    pub(crate) head: BytesMut,
    pub(crate) gate: Arc<Gate>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) time: Arc<TimeJudge>,
    pub(crate) flush_queue: Arc<FlushQueue>,
    pub(crate) faults: Faults,
    pub(crate) conditions: Conditions,
    pub(crate) sequencer: Sequencer,
    pub(crate) next_lsn: u64,
    pub(crate) durable_end: Arc<DurableEnd>,
    pub(crate) next_sequence: u64,
    /// Whether to begin the next file even if the current one is not full.
    pub(crate) next_file_wanted: bool,
    /// At first, this is the last file that recovery found. Writing continues there, because a full disk may have no
    /// space for another file.
    pub(crate) active: Option<ActiveFile>,
    pub(crate) bypass: Bypass,
    pub(crate) metrics: Arc<Mutex<StorageMetrics>>,
    /// Batches that were taken from the intakes, and are in no commit yet.
    pub(crate) backlog: VecDeque<Parcel>,
    /// When the last commit ended.
    pub(crate) last_commit: Duration,
    /// The commit that a network thread has begun.
    pub(crate) unfinished: Option<CommitWrite>,
}

/// A commit, and the write of its record.
pub(crate) struct CommitWrite {
    commit: Commit,
    record: Vec<Bytes>,
    progress: Progress,
    began: Duration,
    running: RunningCommit,
}

enum Progress {
    Unwritten,
    Started(Box<dyn StartedWrite>),
    /// The record is at this position.
    Written(u64),
    Failed(io::Error),
}

impl CommitWrite {
    /// Whether the disk still works on it.
    pub(super) fn is_running(&mut self) -> bool {
        match &mut self.progress {
            Progress::Started(write) => !write.has_ended(),
            _ => false,
        }
    }

    /// Waits for the end of a started write.
    fn collect(mut self, active: &mut ActiveFile) -> Self {
        if let Progress::Started(write) = self.progress {
            self.progress = match write.wait() {
                Ok(len) if len == self.record.iter().map(Bytes::len).sum::<usize>() => {
                    Progress::Written(active.advance(&self.record))
                }
                Err(error) if !is_full(&error) => Progress::Failed(error),
                // An ordinary write continues after a short one, and uses the reserve of a full disk.
                _ => Progress::Unwritten,
            };
        }
        self
    }
}

impl WalWriter {
    /// Moves all waiting batches into the backlog.
    pub(super) fn take_batches(&mut self) {
        // Markers are taken first and placed last. So they follow all batches that were accepted before them.
        let mut markers = Vec::new();
        self.markers.take(&mut markers);
        for intake in self.inbox.intakes().iter().filter(|intake| !Arc::ptr_eq(intake, &self.markers)) {
            intake.take(&mut self.backlog);
        }
        self.backlog.extend(markers);
    }

    /// The most bytes that a record takes with these first parcels of the backlog, and these log starts.
    pub(super) fn record_len(&self, parcels: usize, log_starts: usize) -> usize {
        let appends: usize = self.backlog.range(..parcels).map(|parcel| parcel.appends.len()).sum();
        record_len(appends + log_starts, self.backlog.range(..parcels).map(|parcel| parcel.piece.len()).sum())
    }

    /// Whether the active file has space for a record of this length.
    pub(super) fn fits(&self, record_len: usize) -> bool {
        self.active.as_ref().is_some_and(|active| active.fits(record_len as u64))
    }

    /// Ensures that a record of this length fits.
    pub(super) fn make_space(&mut self, record_len: usize) -> Result<(), NoSpace> {
        // Reset the flag even if the disk is full. The keeper then requests it again.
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

    /// Orders these changes, and encodes their record, which must fit. `None` if they need no write.
    pub(super) fn prepare(
        &mut self,
        parcels: Vec<Parcel>,
        log_starts: Vec<NewLogStart>,
    ) -> Option<CommitWrite> {
        let mut commit =
            Commit::new(&mut self.sequencer, self.clock.wall(), self.inbox.intakes(), parcels, log_starts)?;
        let file = self.active().file.header;
        let record = commit.encode(&file, self.next_lsn, &mut self.head);
        let running = self.gate.begin_commit(record.iter().map(Bytes::len).sum());
        Some(CommitWrite {
            commit,
            record,
            progress: Progress::Unwritten,
            began: self.clock.monotonic(),
            running,
        })
    }

    /// Makes a commit the unfinished one. Returns whether its write has started.
    pub(super) fn start(&mut self, write: CommitWrite, ended: BorrowedFd<'_>) -> bool {
        let started = self.active().start_append(&write.record, ended);
        let has_started = started.is_some();
        self.unfinished =
            Some(CommitWrite { progress: started.map_or(Progress::Unwritten, Progress::Started), ..write });
        has_started
    }

    /// Answers the unfinished commit if its write has succeeded. That write must not be running.
    pub(super) fn finish_if_durable(&mut self) {
        match self.unfinished.take().map(|write| write.collect(self.active())) {
            Some(write @ CommitWrite { progress: Progress::Written(at), .. }) => {
                self.publish(write, at);
                self.durable_end.set(self.next_lsn);
            }
            other => self.unfinished = other,
        }
    }

    /// Writes a commit or waits for its write, and answers it. After `Err`, the store must stop.
    pub(super) fn finish(&mut self, write: CommitWrite) -> io::Result<()> {
        let active = self.active();
        let mut write = write.collect(active);
        let written = match mem::replace(&mut write.progress, Progress::Unwritten) {
            Progress::Written(at) => Ok(at),
            Progress::Failed(error) => Err(error),
            Progress::Unwritten | Progress::Started(_) => active
                .append(&write.record)
                .and_then(|at| if write.commit.must_sync() { active.sync().map(|()| at) } else { Ok(at) }),
        };
        match written {
            Ok(at) => {
                let began = write.began;
                self.publish(write, at);
                self.raise_watermark(began)
            }
            Err(error) if is_full(&error) => {
                write.commit.batches().rev().for_each(|(log, header)| self.note_refused(log, header));
                write.commit.refuse(&mut self.sequencer, &AppendError::DiskFull);
                Ok(())
            }
            Err(error) => {
                write.commit.refuse(&mut self.sequencer, &AppendError::Failed(error.to_string().into()));
                Err(error)
            }
        }
    }

    fn publish(&mut self, write: CommitWrite, record_at: u64) {
        let CommitWrite { commit, record, began, running, .. } = write;
        drop((record, running));
        self.next_lsn += 1;
        self.last_commit = self.clock.monotonic();
        self.metrics.lock().wal_commits.record(self.last_commit - began);
        self.bypass.committed(commit.batches().map(|(_, header)| header.length).sum(), began);
        let forgotten = self.sequencer.committed(commit.batches());
        if forgotten > 0 {
            self.metrics.lock().forgotten_producers += forgotten as u64;
            self.conditions.raise(&TOO_MANY_PRODUCERS, Case::of_broker(&FORGOTTEN_PRODUCERS));
        }
        self.count_producers();
        let file = self.active().file.clone();
        commit.publish(&file, record_at, &self.flush_queue, self.clock.wall());
    }

    fn active(&mut self) -> &mut ActiveFile {
        self.active.as_mut().expect("a commit begins only when it fits into a file")
    }

    /// Answers these changes because the disk has no space for another file.
    pub(super) fn refuse_for_space(&self, parcels: Vec<Parcel>, log_starts: Vec<NewLogStart>) {
        parcels.iter().flat_map(|it| &it.appends).for_each(|it| self.note_refused(it.log.id(), &it.header));
        log_starts.into_iter().for_each(|new| drop(new.done.send(Err(AppendError::DiskFull))));
        refuse(&self.inbox.intakes(), parcels, &AppendError::DiskFull);
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.active.as_mut().map_or(Ok(()), ActiveFile::sync)?;
        self.raise_watermark(self.clock.monotonic())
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
