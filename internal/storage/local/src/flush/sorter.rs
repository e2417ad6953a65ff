//! Sorts the records of sealed files into segments, in steps between the flusher's other work.
//!
//! It works on a window of the oldest files. It first loads them into the page cache in long reads, and then copies one log
//! after the other.

use std::{
    collections::HashMap,
    io, iter,
    sync::{Arc, atomic::Ordering},
};

use ottla_records::LogId;
use ottla_storage::{Log, Random};
use ottla_storage_files::{
    disk::{PIECE, is_cached},
    sealed::{SealedFile, Unsorted, files_from},
};

use super::{
    policy::{Decision, Load, Policy},
    precedence::Precedence,
    run_writer::RunWriter,
};
use crate::{
    log::{CacheAllowance, LocalLog, load},
    options::Sorting,
    schedule::Urgency,
    segment::SegmentFiles,
    space::{DiskUsage, sorting_reserve_bytes},
    wal::{Arena, Ring},
};

/// The files of a window. More would give longer runs, but would not fit into the page cache of a small server.
const WINDOW_FILES: usize = 16;

/// The flusher returns to its other work after this many bytes of debt.
const PAYMENT_BYTES: usize = 1 << 20;

/// The logs with records that are in no segment.
pub(super) type Unflushed = HashMap<LogId, Arc<LocalLog>>;

pub(crate) struct Sorter {
    files: Arc<SegmentFiles>,
    ring: Arc<Ring>,
    arena: Arena,
    random: Arc<dyn Random>,
    pub(super) policy: Policy,
    load: Load,
    /// Whether the last attempt to measure the load failed.
    is_stale: bool,
    pub(super) decision: Decision,
    /// How many bytes it must read or write to keep the rate of the decision.
    debt: i64,
    /// The oldest needed file, and the number of logs with unsorted records. Files may become free when these change.
    needed: (u64, usize),
    /// The newest sealed file, if no log needed any at the last measurement.
    unneeded: Option<u64>,
    window: Window,
    precedence: Precedence,
    /// Whether a flush has missed its deadline during this flood, on a disk with known limits. Producers then wait for the flusher.
    /// That lowers their rate, so the limits alone would still seem to leave room for it.
    pub(super) has_overrun: bool,
}

/// The work that is left for the files before the sequence `end`. The next file and the next log are the last of their lists.
#[derive(Default)]
struct Window {
    end: u64,
    files: usize,
    to_load: Vec<SealedFile>,
    /// How many bytes of the next file are loaded.
    loaded: u64,
    logs: Vec<Arc<LocalLog>>,
}

impl Window {
    /// Chooses the oldest files that these logs need. If the first ones are mostly dead, it takes only those.
    fn new(list: &[SealedFile], logs: &[Unsorted], files_max: usize) -> Self {
        let files = files_from(list, logs.iter().map(|log| log.first_file).min().unwrap_or(u64::MAX));
        let files = &files[..files.len().min(files_max)];
        // This assumes that the batches of a log are spread evenly.
        let is_mostly_dead = |file: &&SealedFile| {
            let there = logs.iter().filter(|log| (log.first_file..=log.last_file).contains(&file.sequence));
            there.map(|log| log.bytes / (log.last_file - log.first_file).saturating_add(1)).sum::<u64>()
                < file.len / 4
        };
        // A few batches are quicker to read one by one.
        let (files, to_load) = match files.iter().take_while(is_mostly_dead).count() {
            0 => (files, files.iter().rev().copied().collect()),
            dead => (&files[..dead], Vec::new()),
        };
        Self {
            end: files.last().map_or(0, |last| last.sequence + 1),
            files: files.len(),
            to_load,
            ..Self::default()
        }
    }
}

impl Sorter {
    pub(crate) fn new(
        files: Arc<SegmentFiles>,
        ring: Arc<Ring>,
        arena: Arena,
        random: Arc<dyn Random>,
        policy: Policy,
    ) -> Self {
        let (load, is_stale, decision, debt, needed, unneeded, window, precedence, has_overrun) =
            Default::default();
        Self {
            files,
            ring,
            arena,
            random,
            policy,
            load,
            is_stale,
            decision,
            debt,
            needed,
            unneeded,
            window,
            precedence,
            has_overrun,
        }
    }

    /// Renews the decision after producers have written `new_bytes`.
    pub(super) fn decide(&mut self, logs: &Unflushed, new_bytes: usize) {
        let load = self.measure(logs);
        self.is_stale = load.is_none();
        if let Some(load) = load {
            self.decision = self.policy.decide(&load, self.random.as_ref());
            self.ring.set_single_use(self.decision.postpones || load.files > 0);
            self.load = load;
        }
        self.debt = match self.decision.percent {
            0 => 0,
            percent => self.debt + (new_bytes as u64 * percent / 100).cast_signed(),
        };
    }

    /// `None` while another thread holds `sealing`. The records of new files would count as dead.
    fn measure(&mut self, logs: &Unflushed) -> Option<Load> {
        let sealed = &self.files.sealed;
        let _sealing = sealed.sealing.try_lock()?;
        let list = sealed.list();
        let mut load = Load::default();
        let mut needed = (u64::MAX, 0);
        for log in logs.values().take_while(|_| !list.is_empty()) {
            if let (Some(unsorted), aborted) =
                log.view(|view| (view.unsorted, view.transactions.unindexed.len()))
            {
                needed = (needed.0.min(unsorted.first_file), needed.1 + 1);
                load.live_bytes += unsorted.bytes;
                load.aborted += aborted as u64;
            }
        }
        // Files can be sealed and sorted between two measurements, so that both find no unsorted log.
        let unneeded = list.last().filter(|_| needed.1 == 0).map(|file| file.sequence);
        if (needed, unneeded) != (self.needed, self.unneeded) && !list.is_empty() {
            sealed.is_release_due.store(true, Ordering::Release);
        }
        self.needed = needed;
        self.unneeded = unneeded;
        load.files = files_from(&list, needed.0)
            .iter()
            .map(|file| file.len)
            .sum::<u64>()
            .div_ceil(self.policy.file_len.max(1));
        load.is_saturated = self.files.scheduler.is_saturated() || self.policy.sorting == Sorting::WhenNeeded;
        // A flush divides about a third of the arena among the logs.
        load.has_room = self.files.scheduler.has_room_for_flush(self.arena.limit() / 3 / logs.len().max(1));
        self.has_overrun &= self.files.scheduler.is_flooded();
        if self.has_overrun {
            load.has_room = Some(false);
        }
        let consumed = sealed.consumed_bytes.load(Ordering::Relaxed);
        load.consumers_go_first =
            self.precedence.consumers_go_first(load.files > 0, consumed, self.files.scheduler.now());
        load.has_reached_max = self.policy.has_reached_max(&load, &self.load);
        self.measure_space(&mut load, &list);
        load.is_space_wanted |= sealed.space.must_sort(needed.0);
        Some(load)
    }

    /// Completes `load`, and adjusts the reserve to these sealed files.
    fn measure_space(&self, load: &mut Load, list: &[SealedFile]) {
        let space = &self.files.sealed.space;
        // An idle broker must not keep asking its disk.
        let is_idle = !load.is_saturated && load.has_room != Some(false) && list.is_empty();
        let usage = if is_idle { Ok(DiskUsage::of((u64::MAX, u64::MAX))) } else { self.files.usage() };
        let plan = |usage| DiskUsage { wal_file_len: self.policy.file_len, ..usage }.plan().sort;
        load.plan = usage.map(plan).unwrap_or_default();
        load.copy_bytes_max = Some(space.copy_bytes_max.load(Ordering::Acquire)).filter(|bytes| *bytes > 0);
        load.is_full = space.is_full();
        load.is_space_wanted = space.is_wanted.load(Ordering::Acquire);
        let is_short = !list.is_empty() && self.policy.is_space_short(load);
        space.is_short.store(is_short, Ordering::Release);
        load.has_deletions = space.has_deletions.fetch_and(is_short, Ordering::AcqRel);
        if let Some(disk) = space.disk.get() {
            let longest = list.iter().map(|file| file.len).max();
            disk.reserve_for_sorting(
                longest.map(|longest| sorting_reserve_bytes(self.policy.file_len, self.needed.1, longest)),
            );
        }
    }

    /// Pays a part of the debt. If it has time, it goes on until `is_interrupted` or the end of a window. Returns whether it wants to go on.
    pub(super) fn work(
        &mut self,
        logs: &Unflushed,
        writer: &mut RunWriter,
        is_interrupted: &dyn Fn() -> bool,
    ) -> io::Result<bool> {
        let goes_on = self.sort_window(logs, writer, is_interrupted);
        // Producers must not wait for sorting that makes no progress.
        if !matches!(goes_on, Ok(true)) {
            self.arena.throttle(None);
        }
        goes_on
    }

    /// Counts bytes that were read or written. While the debt is large, producers may add three quarters of them as new debt.
    fn pay(&mut self, bytes: usize) {
        self.debt -= if self.debt > 0 { bytes as i64 } else { 0 };
        let new_debt = bytes * 3 / 4;
        let new_bytes = (new_debt * 100).checked_div(self.decision.percent as usize);
        self.arena.throttle(new_bytes.filter(|_| self.is_behind()));
    }

    fn is_behind(&self) -> bool {
        self.debt > self.arena.limit() as i64
    }

    /// Whether producers or the disk's space depend on the next step, so that the flusher must not pause.
    pub(super) fn is_awaited(&self) -> bool {
        self.is_behind() || self.files.sealed.space.is_urgent()
    }

    fn sort_window(
        &mut self,
        logs: &Unflushed,
        writer: &mut RunWriter,
        is_interrupted: &dyn Fn() -> bool,
    ) -> io::Result<bool> {
        let Decision { has_time, urgency, .. } = self.decision;
        if !has_time && self.debt <= 0 {
            return Ok(false);
        }
        if self.window.logs.is_empty() || self.window.files / 2 > self.policy.window_files_max(&self.load) {
            if self.awaits_release() {
                self.ring.wake();
                return Ok(false);
            }
            self.window = self.next_window(logs, writer);
        }
        if self.window.logs.is_empty() {
            self.debt = 0;
            return Ok(false);
        }
        let mut paid = 0;
        while let Some(log) = self.window.logs.last().cloned() {
            let bytes = if self.load_piece(log.allowance(), urgency) {
                PIECE
            } else if self.policy.sorts_on_full_disk(&self.load) {
                writer.with_sorting_reserve(|writer| self.sort_run(&log, writer, urgency))?
            } else {
                self.sort_run(&log, writer, urgency)?
            };
            self.pay(bytes);
            paid += bytes;
            let may_pause = self.debt <= 0 || paid >= PAYMENT_BYTES;
            if may_pause && !self.load.is_full && (!has_time || is_interrupted()) {
                break;
            }
        }
        // The next window may have only live records, so the limit must ask for it again.
        if self.window.logs.is_empty() && self.files.sealed.space.is_wanted.swap(false, Ordering::AcqRel) {
            writer.queues.retention.check_disk();
        }
        Ok(has_time || self.debt > 0)
    }

    /// Whether further copies could fill the disk before the checkpointer has released the files of the earlier ones. Only a
    /// measurement finds those files.
    fn awaits_release(&self) -> bool {
        let sealed = &self.files.sealed;
        let may_be_due = self.is_stale || sealed.is_release_due.load(Ordering::Acquire);
        sealed.space.is_urgent() && may_be_due && !sealed.list().is_empty()
    }

    fn next_window(&self, logs: &Unflushed, writer: &RunWriter) -> Window {
        // Segments need the settings of their topic, which come a moment after the start.
        let known = logs.values().filter(|log| log.has_settings());
        let failures = &writer.queues.flush.read_failures;
        let now = self.files.sealed.now();
        let known = known.filter(|log| !failures.is_paused(log.id(), log.view(|view| view.flushed_end), now));
        let postponed = Vec::from_iter(
            known.filter_map(|log| log.view(|view| view.is_postponed().then_some((log, view.unsorted)))),
        );
        let unsorted = Vec::from_iter(postponed.iter().filter_map(|(_, unsorted)| *unsorted));
        let files_max = WINDOW_FILES.min(self.policy.window_files_max(&self.load));
        let mut window = Window::new(&self.files.sealed.list(), &unsorted, files_max);
        let may_flush_tails = self.may_flush_tails();
        for (log, unsorted) in postponed {
            match unsorted {
                Some(it) if it.first_file < window.end => window.logs.push(log.clone()),
                None if may_flush_tails => window.logs.push(log.clone()),
                None if !self.decision.postpones && !self.load.is_full => {
                    writer.queues.checkpoint.want_with(log)
                }
                _ => {}
            }
        }
        window.logs.sort_by_key(|log| u64::MAX - log.id().0);
        window
    }

    /// Whether a log ends its postponement after its last sealed batch. Long tails are sealed first, so that they get long reads too.
    fn may_flush_tails(&self) -> bool {
        // On a disk with known limits, checkpoints take so long that the tails are never short.
        let are_short = || self.load.has_room.is_some() || self.ring.pressure().live_files <= WINDOW_FILES;
        !self.decision.postpones && !self.load.is_full && are_short()
    }

    /// Returns `false` if the window is loaded.
    fn load_piece(&mut self, allowance: &CacheAllowance, urgency: Urgency) -> bool {
        let Window { to_load, loaded, .. } = &mut self.window;
        let Some(file) = to_load.last() else { return false };
        let SegmentFiles { scheduler, sealed, .. } = self.files.as_ref();
        let end = file.len.min(*loaded + PIECE as u64);
        let read = sealed.wal_file(file.sequence).and_then(|wal| {
            if !is_cached(wal.file.as_ref(), *loaded..end) {
                return load(scheduler, urgency, wal.file.as_ref(), &mut iter::once(*loaded..end));
            }
            // The copy in a segment takes the place of these pages.
            allowance.refill(end - *loaded);
            Ok(())
        });
        *loaded = end;
        // If an error matters, the copy meets it again.
        if read.is_err() || end == file.len {
            to_load.pop();
            *loaded = 0;
        }
        true
    }

    /// Copies a run of the window's next log, or at last its tail, and returns its length.
    fn sort_run(
        &mut self,
        log: &Arc<LocalLog>,
        writer: &mut RunWriter,
        urgency: Urgency,
    ) -> io::Result<usize> {
        if log.view(|view| view.log_start > view.flushed_end) {
            writer.leave_segment(log);
            writer.queues.retention.remove_segments(log.clone());
        }
        // A quiet log is sorted at once. Otherwise it would keep the files between its batches.
        let is_quiet = log.view(|view| view.unflushed_bytes() < self.policy.file_len / 512);
        let bytes = writer.sort_run(log, if is_quiet { u64::MAX } else { self.window.end }, urgency)?;
        if bytes == 0 {
            self.window.logs.pop();
            if log.view(|view| view.unsorted.is_none() && view.is_postponed()) && self.may_flush_tails() {
                let tail_bytes = log.view(|view| view.tail_bytes);
                writer.flush_log(log, 0, &|| urgency)?;
                return Ok(tail_bytes);
            }
        }
        Ok(bytes)
    }
}

impl Drop for Sorter {
    fn drop(&mut self) {
        self.arena.throttle(None);
    }
}

#[cfg(test)]
mod tests {
    use std::{num::NonZeroUsize, path::Path};

    use ottla_storage::SeededRandom;
    use ottla_storage_files::wal::FILE_LEN;
    use ottla_testing_internal::SimDisk;

    use super::*;
    use crate::wal::RingLengths;

    fn sorter() -> Sorter {
        let root = Path::new("/data");
        let disk = Arc::new(SimDisk::recording(root));
        let random = Arc::new(SeededRandom::new(1));
        let files = SegmentFiles::new(disk.clone(), root.join("logs"), NonZeroUsize::MIN);
        let lengths = RingLengths { file_len: FILE_LEN, max_bytes: 0 };
        let ring =
            Ring::new(disk, root.join("wal"), random.clone(), lengths, Arc::default(), Default::default());
        Sorter::new(Arc::new(files), Arc::new(ring), Arena::new(8 << 20), random, Policy::default())
    }

    /// Measures with these sealed files, which no log needs.
    fn requests_release(sorter: &mut Sorter, sequences: &[u64]) -> bool {
        let file = |&sequence| SealedFile { sequence, number: sequence, len: FILE_LEN, directory: sequence };
        sorter.files.sealed.set_list(&Vec::from_iter(sequences.iter().map(file)));
        sorter.decide(&Unflushed::new(), 0);
        sorter.files.sealed.is_release_due.swap(false, Ordering::AcqRel)
    }

    #[test]
    fn files_that_are_sealed_and_sorted_between_two_measurements_are_released() {
        let mut sorter = sorter();
        let lists = [&[][..], &[1], &[1], &[2], &[]];
        assert_eq!(lists.map(|list| requests_release(&mut sorter, list)), [false, true, false, true, false]);
    }

    #[test]
    fn near_the_disk_limit_each_window_needs_a_measurement() {
        let mut sorter = sorter();
        let files = sorter.files.clone();
        for (copy_bytes_max, is_locked, waits) in [(0, true, false), (1, true, true), (1, false, false)] {
            files.sealed.space.copy_bytes_max.store(copy_bytes_max, Ordering::Release);
            let _sealing = is_locked.then(|| files.sealed.sealing.lock());
            requests_release(&mut sorter, &[1]);
            assert_eq!(sorter.awaits_release(), waits);
        }
    }
}
