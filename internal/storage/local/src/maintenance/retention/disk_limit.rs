//! The limit for the whole disk: measures the disk, and decides how many bytes must go.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_storage::{
    BLOCK, Clock, Log,
    conditions::{Case, Conditions, causes::RETENTION_FAILS},
};
use ottla_storage_files::{
    causes::DISK_LIMIT,
    sealed::{SealedFile, Unsorted, needed_files},
    wal::FILE_LEN,
};

use super::{
    EMPTIED_BYTES, SETTING,
    oldest::{ExpendableLog, Oldest},
};
use crate::{
    log::{LocalLog, Readers},
    segment::SegmentFiles,
    space::{DiskUsage, Levels, SegmentSizes},
    wal::SealedSpace,
    work_queues::{WorkQueues, disk_bytes, is_expendable},
};

/// How long a file system may take to report freed space. btrfs waits for its next commit.
const FREEING_DELAY: Duration = Duration::from_secs(30);

/// `log.retention.disk.percent`.
pub(crate) struct DiskLimit {
    /// Their directory may be a mount of its own.
    files: Arc<SegmentFiles>,
    /// The most that the disk may hold, in percent of its size.
    percent: u8,
    clock: Arc<dyn Clock>,
    conditions: Conditions,
    recent: Option<RecentDeletions>,
}

/// Deletions whose space the file system may still report as used.
struct RecentDeletions {
    until: Duration,
    bytes: u64,
    /// The used bytes outside of the logs, before the first of them.
    other_bytes: u64,
}

/// The bytes of all logs.
#[derive(Default)]
struct LogBytes {
    /// In segments, or unsorted.
    stored: u64,
    /// Stored in deleted logs.
    deleted: u64,
    /// The space that the tails will need in segments.
    pending: u64,
    /// Stored or pending, in the logs whose records may be deleted.
    expendable: u64,
    unsorted: Vec<Unsorted>,
}

impl LogBytes {
    /// Counts a log, and returns whether its records may be deleted.
    fn add(&mut self, log: &LocalLog) -> bool {
        let (stored, pending) = log.view(|view| {
            self.unsorted.extend(view.unsorted);
            let new_blocks = if view.tail_bytes > 0 && view.active.is_none() { 2 * BLOCK } else { 0 };
            (
                view.segments.iter().map(|it| disk_bytes(it)).sum::<u64>()
                    + view.unsorted.map_or(0, |it| it.bytes),
                (view.tail_bytes + new_blocks) as u64,
            )
        });
        self.stored += stored;
        if log.is_deleted() {
            self.deleted += stored;
            return false;
        }
        self.pending += pending;
        let is_expendable = is_expendable(&log.settings());
        self.expendable += if is_expendable { stored + pending } else { 0 };
        is_expendable
    }

    fn unsorted_bytes(&self) -> u64 {
        self.unsorted.iter().map(|it| it.bytes).sum()
    }

    /// The bytes of these sealed files that the next checkpoint will free, and those that only sorting can free.
    fn dead_in(&self, files: &[SealedFile], space: &SealedSpace) -> (u64, u64) {
        let len = |files: &[SealedFile]| files.iter().map(|file| file.len).sum::<u64>();
        let needed = len(&needed_files(files, self.unsorted.clone()));
        (len(files) - needed, needed.saturating_sub(space.with_framing(self.unsorted_bytes())))
    }
}

impl DiskLimit {
    pub(crate) fn new(
        files: Arc<SegmentFiles>,
        percent: u8,
        clock: Arc<dyn Clock>,
        conditions: Conditions,
    ) -> Self {
        Self { files, percent, clock, conditions, recent: None }
    }

    /// Chooses the segments that must go, and tells retention's queue how the logs may grow until the next check. `evictable_bytes`
    /// count as free, so that a slow bucket costs the other logs no records.
    pub(super) fn check(
        &mut self,
        mut logs: Vec<Arc<LocalLog>>,
        evictable_bytes: u64,
        readers: &Readers,
        WorkQueues { removals, retention, .. }: &WorkQueues,
    ) -> io::Result<Vec<ExpendableLog>> {
        // The oldest segment may belong to a topic that the broker has not opened yet.
        let knows_all = logs.iter().all(|log| log.is_deleted() || log.has_settings());
        let (mut bytes, sealed) = (LogBytes::default(), &self.files.sealed);
        let (sealing, sealed_files) = (sealed.sealing.lock(), sealed.list());
        logs.retain(|log| bytes.add(log));
        let (unneeded, dead) = bytes.dead_in(&sealed_files, &sealed.space);
        // The temporary bytes can grow or shrink while the disk is asked.
        let (disk, root) = (self.files.disk(), self.files.root());
        let (before, plan) = (removals.temporary_bytes(), DiskUsage::of(disk.space(root)?));
        let removed = before.max(removals.temporary_bytes());
        drop(sealing);
        let temporary = removed + unneeded + dead;
        if plan.size == 0 {
            return Err(io::Error::other("the file system does not report its size"));
        }
        self.conditions.clear(&RETENTION_FAILS, SETTING);
        let Levels { limit, tolerance, step, newest } = plan.levels(self.percent, FILE_LEN);
        let (now, used) = (self.clock.monotonic(), plan.size.saturating_sub(plan.free));
        if used + bytes.pending > limit {
            removals.hurry();
        }
        let other_bytes = used.saturating_sub(bytes.stored);
        self.recent.take_if(|recent| now >= recent.until);
        let unreported = self.recent.as_ref().map_or(0, |recent| {
            other_bytes.saturating_sub(temporary + recent.other_bytes).min(recent.bytes).min(tolerance)
        });
        // The disk will hold this much when the flusher, the remover and eviction have done their work.
        let expected =
            (used + bytes.pending).saturating_sub(temporary + bytes.deleted + unreported + evictable_bytes);
        // Sorting could put all unsorted records on the disk twice before the next regular checkpoint.
        let is_near = expected + dead + step + bytes.unsorted_bytes() > limit && !sealed_files.is_empty();
        sealed.space.copy_bytes_max.store(if is_near { step } else { 0 }, Ordering::Release);
        sealed.space.is_wanted.store(expected.min(limit - step) + dead > limit, Ordering::Release);
        let space = limit.saturating_sub(expected.saturating_sub(bytes.expendable)).max(newest);
        let sizes = SegmentSizes::new(space, logs.len(), disk.inodes(root).map(|(_, all)| all));
        retention.limit_growth(step, knows_all.then_some(sizes));
        if !knows_all {
            return Ok(Vec::new());
        }
        if expected + step <= limit {
            self.report(0);
            return Ok(Vec::new());
        }

        // Quiet logs keep their few records. Together, these take at most a sixteenth of the space.
        let spared_bytes = (space / 16 / logs.len().max(1) as u64).min(EMPTIED_BYTES);
        let mut logs = Vec::from_iter(logs.into_iter().map(|log| ExpendableLog::of(log, spared_bytes)));
        let copy_bytes = plan.copy_bytes_max(removed);
        let files_at_once = (step / 4 / sealed_files.last().map_or(1, |file| file.len.max(1))).max(1);
        let oldest =
            Oldest { readers, files: &self.files, now: self.clock.wall(), sizes, copy_bytes, files_at_once };
        let is_waiting = logs.iter().any(|log| oldest.waits_for_transaction(log));
        // The other logs must not fill the disk while a transaction stays open.
        if expected > limit + tolerance && plan.can_wait() {
            logs.retain(|log| !oldest.waits_for_transaction(log));
        }
        let (available, mut freed) = (logs.iter().map(|log| log.bytes).sum::<u64>(), 0);
        oldest.choose(&mut logs, |more| {
            let left = expected.saturating_sub(freed);
            // The newest records may lie in a large segment, and find no space for their copy. It must not fill the disk.
            let is_urgent = more > newest && left > limit + tolerance;
            let goes = left + step > limit && (freed + more + newest <= available || is_urgent);
            freed += if goes { more } else { 0 };
            goes
        });
        if freed > 0 {
            let first = RecentDeletions { until: now + FREEING_DELAY, bytes: 0, other_bytes };
            self.recent.get_or_insert(first).bytes += freed;
        }
        // Another check follows a copy, and may delete more.
        if is_waiting {
            self.report(expected.saturating_sub(bytes.pending + limit));
        } else if logs.iter().all(|log| log.shortened.is_none()) {
            self.report(expected.saturating_sub(freed + bytes.pending + limit));
        }
        Ok(logs)
    }

    /// Publishes by how many bytes the disk stays above the limit.
    fn report(&self, excess: u64) {
        let case = || {
            let (mib, percent) = (excess.div_ceil(1 << 20), self.percent);
            Case::of_broker(&format_args!("the disk is {mib} MiB above its limit of {percent} %"))
        };
        self.conditions.set(&DISK_LIMIT, Vec::from_iter((excess > 0).then(case)));
    }

    /// Publishes that a check has failed.
    pub(super) fn report_error(&self, error: &io::Error) {
        self.conditions.raise(&RETENTION_FAILS, Case::new(SETTING, error));
        self.conditions.set_unknown(&DISK_LIMIT, error);
    }
}
