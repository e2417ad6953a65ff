//! The WAL thread: takes the batches from the network threads, assigns their offsets, makes them durable with
//! one write, and hands the results to the network threads.
//!
//! A commit begins as soon as the previous one has ended, so at most one is in flight. If the disk was full,
//! the changes to the sequencer are undone. After any other write error, nobody knows what the disk holds, so
//! the store stops.

use std::{
    collections::VecDeque,
    io::{self, IoSlice},
    mem,
    sync::Arc,
    time::Duration,
};

use ottla_records::{BatchHeader, LogId, Offset, Outcome, batch::HEADER_SIZE};
use ottla_storage::{
    AppendError, Appended, Clock, Delivery, Log, Sender, StorageMetrics, TimeJudge,
    conditions::{
        Case, Conditions,
        causes::{FORGOTTEN_PRODUCERS, TOO_MANY_PRODUCERS},
    },
};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::{
    arena::{Arena, Piece},
    faults::Faults,
    flusher::queue::FlushQueue,
    full_disk::is_full,
    log::{LocalLog, view::TailEntry},
    segment::SegmentEnd,
    wal::{
        active_file::ActiveFile,
        bypass::Bypass,
        deliveries::{deliver, deliveries_for, notify_watchers, refuse},
        durable_end::DurableEnd,
        inbox::{Control, WalInbox},
        intake::{Append, Intake, Parcel},
        sequencer::{Decision, Placed, Sequencer},
    },
    wal_files::{
        format::{AppendEntry, Entry, RecordHeader, VERSION},
        ring::{NoSpace, Ring, WalFile, record_len},
    },
};

/// About how many bytes of batches go into one record. Larger records would delay the first batches; smaller
/// ones would need more writes.
const COMMIT_BYTES: usize = 4 << 20;

pub(crate) struct WalThread {
    pub(crate) inbox: Arc<WalInbox>,
    /// The intake for the markers of transactions.
    pub(crate) markers: Arc<Intake>,
    pub(crate) ring: Arc<Ring>,
    /// Lends memory to the idempotent producers.
    pub(crate) arena: Arena,
    /// The buffer for record headers.
    pub(crate) head: Piece,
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
}

/// A log start that must be made durable.
struct NewLogStart {
    log: Arc<LocalLog>,
    offset: Offset,
    done: oneshot::Sender<Result<(), AppendError>>,
}

/// A batch with its place in the current commit.
struct Placement {
    parcel: usize,
    append: Append,
    placed: Placed,
    /// Position of the batch in the record.
    position: u32,
    /// Where the batch ends in its segment, if it has bypassed the WAL.
    bypassed: Option<SegmentEnd>,
}

impl WalThread {
    /// Runs until it is told to stop, or until a write fails.
    pub(crate) fn run(mut self) {
        let (mut backlog, mut log_starts) = (VecDeque::new(), Vec::new());
        let why = match self.work(&mut backlog, &mut log_starts) {
            Ok(()) => AppendError::Failed("the store was shut down".into()),
            Err(error) => {
                self.ring.stop();
                self.faults.report(&format!("writing the write-ahead log failed: {error}"));
                AppendError::Failed(error.to_string().into())
            }
        };
        refuse_all(&self.inbox.intakes(), self.bypass.stop(), log_starts, &why);
        self.inbox.refuse_all(backlog.into(), &why);
        // No checkpoint may count on records that are not durable.
        self.inbox.close(self.active.is_none_or(|active| active.is_synced()).then_some(self.sequencer));
    }

    fn work(&mut self, backlog: &mut VecDeque<Parcel>, log_starts: &mut Vec<NewLogStart>) -> io::Result<()> {
        let mut stopping = false;
        loop {
            // Markers are taken first and placed last. So they follow all batches that were accepted before them.
            let mut markers = Vec::new();
            self.markers.take(&mut markers);
            let intakes = self.inbox.intakes();
            for intake in intakes.iter().filter(|intake| !Arc::ptr_eq(intake, &self.markers)) {
                intake.take(backlog);
            }
            backlog.extend(markers);
            stopping |= self.handle_controls(self.inbox.take_controls(), &intakes, log_starts)?;
            // A file of an older version cannot record runs.
            if self.active.as_ref().is_none_or(|active| active.file.header.version == VERSION) {
                let advanced = self.bypass.advance(backlog, &mut self.sequencer);
                advanced
                    .inspect_err(|error| self.faults.report(&format!("writing a segment failed: {error}")))?;
            }
            if backlog.is_empty() && log_starts.is_empty() && !self.next_file_wanted {
                if stopping && self.bypass.is_idle() {
                    return self.sync();
                }
                self.inbox.doorbell.sleep_unless(|| self.inbox.has_work() || self.bypass.has_written());
                continue;
            }
            let count = commit_len(backlog);
            let space = self.make_space(&backlog.make_contiguous()[..count], log_starts.len());
            match space {
                Err(NoSpace::Failed(error)) => return Err(error),
                // Answer control requests meanwhile: the keeper may need one before it can free a file.
                Err(NoSpace::Later) => {
                    self.inbox.doorbell.sleep_unless(|| self.inbox.has_controls() || !self.ring.must_wait());
                }
                Ok(()) | Err(NoSpace::DiskFull) => {
                    let (parcels, log_starts) =
                        (Vec::from_iter(backlog.drain(..count)), mem::take(log_starts));
                    let runs = parcels.iter().flat_map(Parcel::runs).map(|run| &run[0]);
                    let runs =
                        Vec::from_iter(runs.map(|append| (append.log.clone(), append.header.base_offset)));
                    match space {
                        Ok(()) => self.commit(&intakes, parcels, log_starts)?,
                        Err(_) => {
                            parcels
                                .iter()
                                .flat_map(|it| &it.appends)
                                .for_each(|it| self.note_refused(it.log.id(), &it.header));
                            refuse_all(&intakes, parcels, log_starts, &AppendError::DiskFull);
                        }
                    }
                    for (log, base) in runs {
                        self.bypass.end_run(&log, log.bounds().high_watermark > base, backlog);
                    }
                }
            }
        }
    }

    fn sync(&mut self) -> io::Result<()> {
        self.active.as_mut().map_or(Ok(()), ActiveFile::sync)?;
        self.raise_watermark(self.clock.monotonic())
    }

    fn raise_watermark(&self, now: Duration) -> io::Result<()> {
        let is_synced = self.active.as_ref().is_some_and(ActiveFile::is_synced);
        if is_synced { self.durable_end.advance(self.next_lsn, now) } else { Ok(()) }
    }

    /// Executes the control requests that need no write. Adds log starts to the next commit. Returns whether
    /// the thread must stop.
    fn handle_controls(
        &mut self,
        controls: Vec<Control>,
        intakes: &[Arc<Intake>],
        log_starts: &mut Vec<NewLogStart>,
    ) -> io::Result<bool> {
        let mut stop = false;
        for control in controls {
            match control {
                Control::LogStart { log, offset, done } => log_starts.push(NewLogStart { log, offset, done }),
                Control::Forget { log, done } => {
                    self.sequencer.forget(log.id());
                    self.count_producers();
                    let mut deliveries = deliveries_for(intakes);
                    notify_watchers(&log, &mut deliveries);
                    deliver(intakes, deliveries);
                    let _ = done.send(());
                }
                Control::States { logs, after, answer } => {
                    self.sync()?;
                    let _ = answer.send(self.sequencer.states(&logs, after));
                }
                Control::ExpireProducers { max_age_ms } => {
                    let now = self.time.now_for_age(Duration::from_millis(max_age_ms.unsigned_abs()));
                    self.sequencer.expire_producers(now, max_age_ms);
                    self.count_producers();
                }
                Control::NextFile => self.next_file_wanted = true,
                Control::Sync => self.sync()?,
                Control::Stop => stop = true,
            }
        }
        Ok(stop)
    }

    /// Keeps later batches of its producer behind a batch that found the disk full.
    fn note_refused(&self, log: LogId, header: &BatchHeader) {
        self.inbox.refusals.lock().note(log, Sender::of(header), &AppendError::DiskFull);
    }

    fn count_producers(&self) {
        self.arena.lend(self.sequencer.producer_bytes());
    }

    /// Writes one record with these batches and log starts. After `Err`, the store must stop; everything in
    /// the commit has been answered.
    fn commit(
        &mut self,
        intakes: &[Arc<Intake>],
        mut parcels: Vec<Parcel>,
        log_starts: Vec<NewLogStart>,
    ) -> io::Result<()> {
        let mut deliveries = deliveries_for(intakes);

        let mut placements = self.place(&mut parcels, &mut deliveries);
        // The row of a deleted log is removed when no WAL file up to the one active at its deletion is left.
        // So later files must not refer to the log.
        let (gone, log_starts): (Vec<_>, Vec<_>) =
            log_starts.into_iter().partition(|new| new.log.is_deleted());
        for new in gone {
            let _ = new.done.send(Err(AppendError::Deleted));
        }
        let mut entries: Vec<Entry> = Vec::with_capacity(placements.len() + log_starts.len());
        let header_len = RecordHeader::padded_len(placements.len() + log_starts.len());
        let starts = data_positions(header_len, &parcels);
        for placement in &mut placements {
            placement.position = starts[placement.parcel] + placement.append.at as u32;
            entries.push(Entry::Append(append_entry(placement, &parcels[placement.parcel].piece)));
        }
        let starts = log_starts.iter().map(|new| Entry::LogStart { log: new.log.id(), offset: new.offset });
        entries.extend(starts);
        if entries.is_empty() {
            deliver(intakes, deliveries);
            return Ok(());
        }

        let start = self.clock.monotonic();
        // Retention builds on a log start at once, and the state database on the batches of a transaction.
        let must_sync =
            !log_starts.is_empty() || placements.iter().any(|it| it.append.header.is_transactional());
        match self.write(header_len, &entries, &parcels, must_sync) {
            Ok((wal, record_at)) => {
                self.metrics.lock().wal_commits.record(self.clock.monotonic() - start);
                self.bypass.committed(placements.iter().map(|it| it.append.header.length).sum(), start);
                let forgotten = self
                    .sequencer
                    .committed(placements.iter().map(|it| (it.append.log.id(), &it.append.header)));
                if forgotten > 0 {
                    self.metrics.lock().forgotten_producers += forgotten as u64;
                    self.conditions.raise(&TOO_MANY_PRODUCERS, Case::of_broker(&FORGOTTEN_PRODUCERS));
                }
                self.count_producers();
                self.publish(&wal, record_at, parcels, placements, &mut deliveries);
                for NewLogStart { log, offset, done } in log_starts {
                    log.with(|view| {
                        view.log_start = view.log_start.max(offset);
                        let log_start = view.log_start;
                        view.epochs.start_at(log_start);
                    });
                    // Mark the log before anything is written to a later file, so that the checkpoint that
                    // frees this file includes the log start.
                    self.flush_queue.mark_changed(&log);
                    let _ = done.send(Ok(()));
                }
                deliver(intakes, deliveries);
                self.raise_watermark(start)
            }
            Err(error) => {
                let full = is_full(&error);
                let why =
                    if full { AppendError::DiskFull } else { AppendError::Failed(error.to_string().into()) };
                for placement in placements.into_iter().rev() {
                    self.sequencer.undo(placement.append.log.id(), placement.placed);
                    self.note_refused(placement.append.log.id(), &placement.append.header);
                    placement.append.answer(Err(why.clone()), &mut deliveries);
                }
                // The original of a duplicate may be in this commit, so duplicates fail too.
                let answers = deliveries.iter_mut().flat_map(|delivery| &mut delivery.answers);
                for answer in answers.filter(|answer| answer.1.is_ok()) {
                    answer.1 = Err(why.clone());
                }
                for new in log_starts {
                    let _ = new.done.send(Err(why.clone()));
                }
                deliver(intakes, deliveries);
                if full { Ok(()) } else { Err(error) }
            }
        }
    }

    /// Ensures that the active file has space for a record with all this.
    fn make_space(&mut self, parcels: &[Parcel], log_starts: usize) -> Result<(), NoSpace> {
        let appends: usize = parcels.iter().map(|parcel| parcel.appends.len()).sum();
        let data: usize = parcels.iter().map(|parcel| parcel.piece.len()).sum();
        let record_len = record_len(appends + log_starts, data) as u64;
        // Reset the flag even if the disk is full. The keeper then requests it again.
        let next_file_wanted = mem::take(&mut self.next_file_wanted);
        if next_file_wanted || !self.active.as_ref().is_some_and(|active| active.fits(record_len)) {
            self.sync().map_err(NoSpace::Failed)?;
            let file =
                self.ring.activate(record_len, self.next_sequence, self.next_lsn).inspect_err(|why| {
                    self.next_file_wanted = next_file_wanted && matches!(why, NoSpace::Later);
                })?;
            self.next_sequence += 1;
            self.active = Some(ActiveFile::new(&self.ring, file, ottla_storage::BLOCK as u64));
        }
        Ok(())
    }

    /// Assigns offsets to the batches and writes them into the batch headers. Refused batches and duplicates
    /// are answered together with the commit, and their view batches are dropped.
    fn place(&mut self, parcels: &mut [Parcel], deliveries: &mut [Delivery]) -> Vec<Placement> {
        let now = self.clock.wall();
        let mut placements = Vec::with_capacity(parcels.iter().map(|parcel| parcel.appends.len()).sum());
        for (index, parcel) in parcels.iter_mut().enumerate() {
            let mut ends = parcel.segment_ends().into_iter();
            let through_wal =
                |append, placed| Placement { parcel: index, append, placed, position: 0, bypassed: None };
            let mut appends = mem::take(&mut parcel.appends).into_iter();
            while let Some(mut append) = appends.next() {
                let (view_batch, end) =
                    (if append.has_view_batch { appends.next() } else { None }, ends.next());
                if append.log.is_deleted()
                    || view_batch.as_ref().is_some_and(|view_batch| view_batch.log.is_deleted())
                {
                    append.answer(Err(AppendError::Deleted), deliveries);
                    continue;
                }
                let stamp = append.stamp.append_time();
                if end.is_some() {
                    let placed = self.sequencer.place(append.log.id(), &append.header, stamp, now);
                    assert_eq!(placed.base, append.header.base_offset, "no append passes a run");
                    placements.push(Placement { bypassed: end, ..through_wal(append, placed) });
                    continue;
                }
                match self.sequencer.append(append.log.id(), &append.header, append.stamp, now) {
                    Ok(Decision::Place(placed)) => {
                        append.set_place(&mut parcel.piece, placed);
                        placements.push(through_wal(append, placed));
                        if let Some(mut view_batch) = view_batch {
                            let placed =
                                self.sequencer.place(view_batch.log.id(), &view_batch.header, stamp, now);
                            view_batch.set_place(&mut parcel.piece, placed);
                            placements.push(through_wal(view_batch, placed));
                        }
                    }
                    Ok(Decision::Duplicate { base, append_time }) => {
                        let log_start = append.log.bounds().log_start;
                        let answer = Appended { base_offset: base, log_start, append_time, duplicate: true };
                        append.answer(Ok(answer), deliveries);
                    }
                    Err(error) => append.answer(Err(error), deliveries),
                }
            }
        }
        placements
    }

    /// Writes the record. Returns its file and position. `must_sync` makes it durable in a buffered file too.
    fn write(
        &mut self,
        header_len: usize,
        entries: &[Entry],
        parcels: &[Parcel],
        must_sync: bool,
    ) -> io::Result<(Arc<WalFile>, u64)> {
        let active = self.active.as_mut().expect("room was made");
        let data: usize = parcels.iter().map(|parcel| parcel.piece.len()).sum();
        let len = header_len + data;
        let header = RecordHeader {
            lsn: self.next_lsn,
            file_sequence: active.file.header.sequence,
            len: u32::try_from(len).map_err(|_| io::Error::other("a record must be shorter than 4 GiB"))?,
            entries: entries.len() as u32,
        };
        if self.head.len() < header_len {
            self.head = Piece::standalone(header_len.next_power_of_two());
        }
        let head = &mut self.head.as_mut_slice()[..header_len];
        header.encode(active.file.header.salt, entries.iter(), head);
        let mut slices = Vec::with_capacity(1 + parcels.len());
        slices.push(IoSlice::new(head));
        slices.extend(parcels.iter().map(|parcel| IoSlice::new(parcel.piece.as_slice())));
        let at = active.append(&slices)?;
        if must_sync {
            active.sync()?;
        }
        self.next_lsn += 1;
        Ok((active.file.clone(), at))
    }

    /// Makes the durable batches visible to readers, and prepares the responses.
    fn publish(
        &self,
        wal: &Arc<WalFile>,
        record_at: u64,
        parcels: Vec<Parcel>,
        placements: Vec<Placement>,
        deliveries: &mut [Delivery],
    ) {
        let parcels =
            Vec::from_iter(parcels.into_iter().map(|parcel| (parcel.piece.freeze(), parcel.bypassed)));
        let (mut new_bytes, now) = (0, self.clock.wall());
        let source = |it: &Placement| (it.parcel, it.bypassed.map(|_| it.append.log.id()));
        for run in placements.chunk_by(|one, other| source(one) == source(other)) {
            let log = &run[0].append.log;
            let Some(segment) = parcels[run[0].parcel].1.get(&log.id()) else { continue };
            // A checkpoint must see the segment's length and its last offset together.
            log.with(|view| {
                // The batches were checked when they arrived, so a waiting consumer needs no reader thread.
                if let Some(active) = view.segments.last().filter(|_| log.watchers() != 0) {
                    active.set_checked(active.len(), segment.len);
                }
                view.publish(*segment);
                for Placement { append, placed, .. } in run {
                    view.push_bypassed(placed.base, append.header.next_offset(), placed.epoch);
                    view.transactions.apply(&append.header, None);
                }
            });
            self.flush_queue.mark_changed(log);
        }
        for Placement { parcel, append, placed, position, bypassed } in placements {
            let header = &append.header;
            append.log.traffic().appended(header);
            let entry = bypassed.is_none().then(|| TailEntry {
                base: placed.base,
                next: Offset(placed.base.0 + i64::from(header.last_offset_delta) + 1),
                epoch: placed.epoch,
                max_timestamp: header.max_timestamp,
                bytes: Some(parcels[parcel].0.slice(append.range())),
                wal: wal.clone(),
                at: record_at + u64::from(position),
                len: header.length as u32,
                crc: header.crc,
            });
            let log_start = append.log.with(|view| {
                if let Some(entry) = entry {
                    new_bytes += header.length;
                    view.push(entry);
                    view.transactions.apply(header, Outcome::of(header, &parcels[parcel].0[append.at..]));
                }
                view.appended_at = now;
                view.log_start
            });
            if bypassed.is_none() && append.log.queue() {
                self.flush_queue.push(append.log.clone());
            }
            notify_watchers(&append.log, deliveries);
            let append_time = append.stamp.append_time();
            let answer = Appended { base_offset: placed.base, log_start, append_time, duplicate: false };
            append.answer(Ok(answer), deliveries);
        }
        self.flush_queue.add_bytes(new_bytes);
    }
}

/// Answers these appends and log starts with an error.
fn refuse_all(
    intakes: &[Arc<Intake>],
    parcels: Vec<Parcel>,
    log_starts: Vec<NewLogStart>,
    why: &AppendError,
) {
    for new in log_starts {
        let _ = new.done.send(Err(why.clone()));
    }
    refuse(intakes, parcels, why);
}

/// How many parcels from the front go into one commit: at least one, and at most about [`COMMIT_BYTES`].
fn commit_len(backlog: &VecDeque<Parcel>) -> usize {
    let mut bytes = 0;
    let fits = |parcel: &&Parcel| {
        let first = bytes == 0;
        bytes += parcel.piece.len();
        first || bytes <= COMMIT_BYTES
    };
    backlog.iter().take_while(fits).count()
}

/// The position of each parcel's bytes in the record.
fn data_positions(header_len: usize, parcels: &[Parcel]) -> Vec<u32> {
    let mut position = header_len;
    let next = |parcel: &Parcel| {
        let at = position as u32;
        position += parcel.piece.len();
        at
    };
    parcels.iter().map(next).collect()
}

fn append_entry(placement: &Placement, piece: &Piece) -> AppendEntry {
    let header = &placement.append.header;
    let (len, crc) = match placement.bypassed {
        Some(_) => (HEADER_SIZE, crc32c::crc32c(&piece.as_slice()[placement.append.at..][..HEADER_SIZE])),
        None => (header.length, header.crc),
    };
    AppendEntry {
        log: placement.append.log.id(),
        base_offset: placement.placed.base,
        count: (header.last_offset_delta + 1).cast_unsigned(),
        epoch: placement.placed.epoch,
        position: placement.position,
        len: len as u32,
        crc,
        bypassed: placement.bypassed,
    }
}
