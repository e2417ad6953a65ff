//! The scrubber thread. A round reads the ring, the other small files, the sealed files, and then all segments, in the order of logs and offsets.
//!
//! Between two segments, the thread examines those that readers suspect. It also reads damaged files again from time to time,
//! because an error of the disk can pass. No error here stops the store.

use std::{
    collections::{BTreeMap, BTreeSet},
    io, mem,
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_records::{LogId, Offset};
use ottla_storage::{
    Clock, DiskFile, Log,
    conditions::{Case, Conditions, catalogue::FILE_READ_FAILS},
};
use ottla_storage_files::{
    disk::{BeforeRead, UncachedFile, system},
    faults::Stopping,
    segment::Part,
    watermark::unless_full,
};

use super::{ScrubState, progress::Progress};
use crate::{
    bucket::RemoteFiles,
    commit::{DurableEnd, WalInbox},
    log::{DamagedFile, DamagedRange, LocalLog, Logs, Readers, WAL_FILES},
    schedule::Urgency,
    segment::{Segment, SegmentFiles},
    wal::{Arena, FileName, Ring},
};

/// The lowest rate in bytes per second. A restart repeats the current segment, so one segment must take only minutes.
const RATE_MIN: f64 = (4 << 20) as f64;
/// A shorter read counts as this many bytes, which limits the operations per second.
const READ_COST_MIN: usize = 32 << 10;
/// A round does not compete with the clients that catch up after a start.
const START_DELAY: Duration = Duration::from_secs(10);
/// How often the thread looks whether work is due, and saves the progress of a round.
const TICK: Duration = Duration::from_secs(10);
/// The pause before damaged files are read again is this many times as long as reading them took.
const RECHECK_PAUSE_FACTOR: u32 = 100;
const WAL: &str = "the write-ahead log";

pub(crate) struct Scrubber {
    pub(crate) state: Arc<ScrubState>,
    /// The data directory.
    pub(crate) root: PathBuf,
    /// The time from the beginning of one round to the next. `None` for no rounds.
    pub(crate) interval: Option<Duration>,
    pub(crate) logs: Logs,
    pub(crate) files: Arc<SegmentFiles>,
    pub(crate) readers: Arc<Readers>,
    pub(crate) remote: Option<Arc<RemoteFiles>>,
    pub(crate) conditions: Conditions,
    pub(crate) ring: Arc<Ring>,
    pub(crate) inbox: Arc<WalInbox>,
    pub(crate) durable_end: Arc<DurableEnd>,
    /// Lends the memory for a WAL record.
    pub(crate) arena: Arena,
    pub(crate) clock: Arc<dyn Clock>,
}

/// The scrubber with the state of its work.
pub(crate) struct Rounds {
    scrubber: Scrubber,
    progress: Progress,
    /// The content of the file.
    saved: Progress,
    /// The segments that were examined since the last recheck. A consumer that is stuck suspects the same one again and again.
    examined: BTreeSet<(LogId, Offset)>,
    /// The segments that could not be read since the last recheck. The next one tries them again.
    unreadable: BTreeSet<(LogId, Offset)>,
    is_small_file_unreadable: bool,
    /// In bytes per second.
    rate: f64,
    save_due: Duration,
    recheck_due: Duration,
}

impl Scrubber {
    /// Lists the damage that the previous run knew, and the segments that the start has found missing.
    pub(crate) fn resume(self) -> Rounds {
        *self.state.damage.sealed_to_heal.lock() = self.remote.as_ref().map(|_| BTreeMap::new());
        let logs = self.logs.all();
        let saved = Progress::read(self.files.disk().as_ref(), &self.root).unwrap_or_else(|| {
            // A new data directory needs its first round only after a whole interval.
            Progress { began_at: logs.is_empty().then(|| self.clock.wall()), ..Progress::default() }
        });
        *self.state.ended_at.lock() = saved.ended_at;
        let missing = logs.iter().filter_map(|log| missing_start(log));
        // The start has just read the whole ring.
        let known = saved.damage.iter().filter(|range| !self.is_in_ring(range));
        self.record(&|_| false, known.cloned().chain(missing).collect());
        Rounds {
            scrubber: self,
            progress: saved.clone(),
            saved,
            examined: BTreeSet::new(),
            unreadable: BTreeSet::new(),
            is_small_file_unreadable: false,
            rate: RATE_MIN,
            save_due: Duration::ZERO,
            recheck_due: Duration::ZERO,
        }
    }

    pub(super) fn is_in_ring(&self, range: &DamagedRange) -> bool {
        matches!(range.file, DamagedFile::Wal(number) if self.files.sealed.by_number(number).is_none())
    }

    pub(super) fn sorted_logs(&self) -> Vec<Arc<LocalLog>> {
        let mut logs = self.logs.all();
        logs.sort_by_key(|log| log.id());
        logs
    }

    /// Limits reads to `rate` bytes per second, and lets the scheduler pace them.
    pub(super) fn pace(&self, rate: f64) -> BeforeRead {
        let state = self.state.clone();
        let scheduler = self.files.scheduler.clone();
        Box::new(move |bytes| {
            state.bytes.add(bytes as u64);
            state.damage.signal.sleep(Duration::from_secs_f64(bytes.max(READ_COST_MIN) as f64 / rate))?;
            scheduler.pace(bytes, Urgency::NONE);
            Ok(())
        })
    }

    /// Replaces the outdated entries of the list of damage, and logs the new ones.
    pub(super) fn record(&self, is_outdated: &dyn Fn(&DamagedRange) -> bool, found: Vec<DamagedRange>) {
        let unless_healed = if self.remote.is_some() { "unless the bucket heals them, " } else { "" };
        for range in self.state.damage.replace(is_outdated, found) {
            let Some(log) = self.logs.lock().get(&range.log).cloned() else { continue };
            // No condition: the engine measures `storage-damaged` from the list of damage.
            tracing::error!(
                "{}: offsets {} to {} are damaged in {}: {}; {unless_healed}stop the broker, and run `ottla storage repair`",
                log.name(),
                range.offsets.start,
                range.offsets.end.plus(-1),
                range.to_damage().file,
                range.what
            );
        }
    }

    /// Reports an error that does not show damage, such as a missing permission. Returns whether the file was read.
    fn note_read(&self, file: &str, result: io::Result<()>) -> Result<bool, Stopping> {
        match &result {
            Ok(()) => self.conditions.clear(&FILE_READ_FAILS, file),
            Err(error) if Stopping::is_cause_of(error) => return Err(Stopping),
            Err(error) => self.conditions.raise(&FILE_READ_FAILS, Case::new(file, error)),
        }
        Ok(result.is_ok())
    }

    /// Verifies a segment, and brings its entries in the list of damage up to date.
    fn examine(&self, id: LogId, base: Offset, rate: f64) -> io::Result<()> {
        let Some(log) = self.logs.lock().get(&id).cloned() else { return Ok(()) };
        let found = match log.segment_at(base) {
            Some(segment) if segment.is_remote() => Vec::new(),
            Some(segment) => self.verify(&log, &segment, rate)?,
            None => Vec::from_iter(missing_start(&log)),
        };
        self.record(&|range| range.suspect() == (id, base), found);
        Ok(())
    }

    fn verify(
        &self,
        log: &Arc<LocalLog>,
        segment: &Arc<Segment>,
        rate: f64,
    ) -> io::Result<Vec<DamagedRange>> {
        let id = log.id();
        let base = segment.base();
        let open = |part| -> io::Result<Arc<dyn DiskFile>> {
            let log = log.clone();
            let segment = segment.clone();
            let pace = self.pace(rate);
            // An open file would keep the space of a deleted segment. The second check below discards this error.
            let before_read = Box::new(move |bytes| match is_current(&log, &segment) {
                true => pace(bytes),
                false => Err(io::Error::other("the segment is gone")),
            });
            let path = self.files.path(id, base, part);
            Ok(Arc::new(UncachedFile::open(self.files.disk().as_ref(), &path, before_read)?))
        };
        let found = self.readers.verify_segment(log, segment, &open);
        if !is_current(log, segment) {
            return Ok(Vec::new());
        }
        let file = |part| DamagedFile::Segment(base, part);
        Ok(found?
            .into_iter()
            .map(|(part, offsets, what)| DamagedRange::new(id, file(part), offsets, &what))
            .collect())
    }
}

impl Rounds {
    /// Runs until the store stops.
    pub(crate) fn run(mut self) {
        system().lower_priority();
        let Scrubber { interval, ref clock, .. } = self.scrubber;
        let at_most = |time: Duration| interval.map_or(time, |interval| interval.min(time));
        let first_round = clock.monotonic() + at_most(START_DELAY);
        while self.work(first_round).is_ok() && self.scrubber.state.damage.signal.wait_for_work(at_most(TICK))
        {
        }
        self.save(true);
    }

    /// Does all work that is due.
    fn work(&mut self, first_round: Duration) -> Result<(), Stopping> {
        self.examine_suspects()?;
        let clock = &self.scrubber.clock;
        let Some(interval) = self.scrubber.interval.filter(|_| clock.monotonic() >= first_round) else {
            return Ok(());
        };
        let now = clock.wall();
        // A time in the future comes from a clock that was wrong.
        let is_recent =
            |began: i64| began <= now.0 && u128::from(began.abs_diff(now.0)) < interval.as_millis();
        if self.progress.next.is_none() && !self.progress.began_at.is_some_and(|began| is_recent(began.0)) {
            self.scrub_small_files()?;
            (self.progress.began_at, self.progress.next) = (Some(now), Some((WAL_FILES, Offset::ZERO)));
        }
        self.progress.next.map_or(Ok(()), |next| self.scrub_records(next, interval))
    }

    fn scrub_small_files(&mut self) -> Result<(), Stopping> {
        let Self { scrubber, rate, .. } = &*self;
        scrubber.state.is_checkpoint_due.store(true, Ordering::Release);
        let is_wal_read = scrubber.note_read(WAL, scrubber.scrub_wal(*rate))?;
        let others = scrubber.state.other_files.get().map_or(Ok(()), |scrub| scrub(&scrubber.pace(*rate)));
        self.is_small_file_unreadable = !(scrubber.note_read("the state database", others)? && is_wal_read);
        Ok(())
    }

    /// Continues the round to its end.
    fn scrub_records(
        &mut self,
        (first, offset): (LogId, Offset),
        interval: Duration,
    ) -> Result<(), Stopping> {
        let logs = self.scrubber.sorted_logs();
        // The pauses take half of the interval. The rest is for the reads themselves, and for new records.
        let in_segments = logs.iter().map(|log| log.view(|view| view.local_segment_bytes()));
        let bytes = in_segments.sum::<u64>() + self.scrubber.files.sealed.bytes();
        self.rate = RATE_MIN.max(2.0 * bytes as f64 / interval.as_secs_f64());
        // Sealed files come first, so that the round also meets the records that are sorted meanwhile.
        let mut sealed = Vec::from_iter(self.scrubber.files.sealed.list().iter().map(|it| it.number));
        sealed.sort();
        for number in sealed.into_iter().map(|it| Offset(it.cast_signed())) {
            if first == WAL_FILES && number >= offset {
                self.advance(WAL_FILES, number)?;
            }
        }
        for log in logs.into_iter().filter(|log| first == WAL_FILES || log.id() >= first) {
            // A producer may be faster than the scrubber.
            let id = log.id();
            let end = log.view(|view| view.flushed_end);
            let mut from = if id == first { offset } else { Offset::ZERO };
            while let Some(base) = segment_from(&log, from).map(|it| it.base()).filter(|base| *base < end) {
                self.advance(id, base)?;
                from = base.plus(1);
            }
        }
        (self.progress.next, self.progress.ended_at) = (None, Some(self.scrubber.clock.wall()));
        self.save(true);
        *self.scrubber.state.ended_at.lock() = self.progress.ended_at;
        Ok(())
    }

    /// Examines the next file of the round, and then the suspects.
    fn advance(&mut self, log: LogId, base: Offset) -> Result<(), Stopping> {
        self.examine(log, base)?;
        self.progress.next = Some((log, base.plus(1)));
        self.examine_suspects()
    }

    fn examine_suspects(&mut self) -> Result<(), Stopping> {
        let state = self.scrubber.state.clone();
        let began = self.scrubber.clock.monotonic();
        let mut suspects = state.damage.take_suspects();
        let is_recheck = began >= self.recheck_due;
        if is_recheck {
            self.examined = BTreeSet::new();
            let ranges = state.remaining(&self.scrubber.logs, &self.scrubber.ring);
            suspects.extend(ranges.iter().map(DamagedRange::suspect));
            suspects.extend(mem::take(&mut self.unreadable));
            if self.is_small_file_unreadable {
                self.scrub_small_files()?;
            } else if ranges.iter().any(|range| self.scrubber.is_in_ring(range))
                || !state.damaged_wal.lock().is_empty()
            {
                self.is_small_file_unreadable =
                    !self.scrubber.note_read(WAL, self.scrubber.scrub_wal(self.rate))?;
            }
        }
        self.save(false);
        for (log, base) in suspects {
            if self.examined.insert((log, base)) {
                self.examine(log, base)?;
                self.save(false);
            }
        }
        if is_recheck {
            let now = self.scrubber.clock.monotonic();
            self.recheck_due = now + TICK.max((now - began) * RECHECK_PAUSE_FACTOR);
        }
        Ok(())
    }

    fn examine(&mut self, log: LogId, base: Offset) -> Result<(), Stopping> {
        let Self { scrubber, rate, .. } = &*self;
        let number = base.0.cast_unsigned();
        let Scrubber { files, remote, readers, logs, .. } = scrubber;
        let path = match log {
            WAL_FILES => files.sealed.path(FileName::Wal(number)),
            _ => files.path(log, base, Part::Log),
        };
        let examine = || match log {
            WAL_FILES => scrubber.examine_sealed(number, *rate),
            _ => scrubber.examine(log, base, *rate),
        };
        let examined = remote
            .as_ref()
            .map_or_else(examine, |it| it.examine_and_heal(readers, logs, log, base, &examine));
        if !self.scrubber.note_read(&path.to_string_lossy(), examined)? {
            self.unreadable.insert((log, base));
        }
        Ok(())
    }

    /// Saves changes of the damage at once, and other progress when that is due or urgent.
    fn save(&mut self, is_urgent: bool) {
        let Scrubber { state, logs, ring, files, root, clock, .. } = &self.scrubber;
        self.progress.damage = state.remaining(logs, ring);
        let now = clock.monotonic();
        let is_due = is_urgent || now >= self.save_due || self.progress.damage != self.saved.damage;
        if is_due && self.progress != self.saved {
            if let Err(error) = unless_full(self.progress.write(files.disk().as_ref(), root)) {
                // No condition: a restart only repeats a part of the round.
                tracing::warn!("cannot save the progress of the scrubber: {error}");
            }
            self.saved = self.progress.clone();
            self.save_due = now + TICK;
        }
    }
}

/// The first segment that begins at `offset` or later.
fn segment_from(log: &LocalLog, offset: Offset) -> Option<Arc<Segment>> {
    log.view(|view| view.segments.get(view.segments.partition_point(|it| it.base() < offset)).cloned())
}

/// Whether neither retention, eviction, compaction nor a deletion has begun to remove the segment's files.
fn is_current(log: &LocalLog, segment: &Arc<Segment>) -> bool {
    !log.is_deleted()
        && !segment.is_remote()
        && segment.retired_file(Part::Log).is_none()
        && segment_from(log, segment.base()).is_some_and(|current| Arc::ptr_eq(&current, segment))
}

/// The offsets between the log start and the first segment. Retention moves the log start before it removes a file.
fn missing_start(log: &LocalLog) -> Option<DamagedRange> {
    let offsets = log.view(|view| Some(view.log_start..view.segments.first()?.base()))?;
    let file = DamagedFile::Segment(offsets.start, Part::Log);
    let what =
        "the segment is missing; if you have deleted it, `ottla topic delete-records` can drop these offsets";
    (!offsets.is_empty()).then(|| DamagedRange::new(log.id(), file, offsets, what))
}
