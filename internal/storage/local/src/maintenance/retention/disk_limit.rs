//! The limit for the whole disk: measures the disk, and carries out the plan.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_storage::{
    BLOCK, Clock, Log,
    conditions::{
        Case, Conditions,
        catalogue::{DISK_LIMIT_EXCEEDED, RETENTION_FAILS},
    },
};
use ottla_storage_files::sealed::{SealedFile, Unsorted, needed_files};

use super::{
    EMPTIED_BYTES, SETTING,
    backlog::refuse_large_backlogs,
    foreign_files::{ForeignFiles, own_bytes_beside_segments},
    oldest::{ExpendableLog, Oldest},
};
use crate::{
    log::{LocalLog, Readers},
    segment::SegmentFiles,
    space::{DeletionPlan, DiskUsage, RecordUsage, SegmentSizes},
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
    pub(super) percent: u8,
    clock: Arc<dyn Clock>,
    conditions: Conditions,
    recent: Option<RecentDeletions>,
    foreign: ForeignFiles,
    /// The last result of [`own_bytes_beside_segments`]. The limit must also hold while no file can be opened.
    beside_segments: u64,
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
    usage: RecordUsage,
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
            self.usage.leaving += stored;
            return false;
        }
        self.usage.pending += pending;
        let is_expendable = is_expendable(&log.settings());
        self.usage.expendable += if is_expendable { stored + pending } else { 0 };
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
        Self {
            files,
            percent,
            clock,
            conditions,
            recent: None,
            foreign: ForeignFiles::default(),
            beside_segments: 0,
        }
    }

    /// Chooses the segments that must go, and tells retention's queue how the logs may grow until the next check. `evictable_bytes`
    /// count as free, so that a slow bucket costs the other logs no records.
    pub(super) fn check(
        &mut self,
        all: Vec<Arc<LocalLog>>,
        evictable_bytes: u64,
        readers: &Readers,
        WorkQueues { removals, retention, .. }: &WorkQueues,
    ) -> io::Result<Vec<ExpendableLog>> {
        // The oldest segment may belong to a topic that the broker has not opened yet.
        let knows_all = all.iter().all(|log| log.is_deleted() || log.has_settings());
        let mut bytes = LogBytes::default();
        let sealed = &self.files.sealed;
        if let Ok(listed) = own_bytes_beside_segments(&self.files) {
            self.beside_segments = listed.saturating_sub(removals.sealed_bytes());
        }
        let sealing = sealed.sealing.lock();
        let sealed_files = sealed.list();
        let logs = Vec::from_iter(all.iter().filter(|log| bytes.add(log)).cloned());
        let (unneeded, dead) = bytes.dead_in(&sealed_files, &sealed.space);
        // The temporary bytes can grow or shrink while the disk is asked.
        let before = removals.temporary_bytes();
        let usage = self.files.usage()?;
        let freeing = before.max(removals.temporary_bytes());
        drop(sealing);

        let now = self.clock.monotonic();
        let other_bytes = usage.size.saturating_sub(usage.free).saturating_sub(bytes.stored);
        self.recent.take_if(|recent| now >= recent.until);
        let unreported = self.recent.as_ref().map_or(0, |recent| {
            other_bytes.saturating_sub(freeing + unneeded + dead + recent.other_bytes).min(recent.bytes)
        });
        let leaving = bytes.usage.leaving + unneeded + evictable_bytes;
        let unsorted = (!sealed_files.is_empty()).then(|| bytes.unsorted_bytes());
        let plan_with = |new_foreign| {
            let records = RecordUsage { leaving, unreported, unsorted, dead, new_foreign, ..bytes.usage };
            let usage = DiskUsage { freeing, percent: Some(self.percent), records: Some(records), ..usage };
            usage.plan().delete.ok_or_else(|| io::Error::other("the file system does not report its size"))
        };
        let strict = plan_with(0)?;
        let own = bytes.stored - bytes.unsorted_bytes() + self.beside_segments + freeing + unreported;
        let foreign = usage.size.saturating_sub(usage.free).wrapping_sub(own).cast_signed();
        let plan =
            plan_with(self.foreign.new_bytes(&self.files, foreign, strict.expected > strict.limit, now))?;
        self.conditions.clear(&RETENTION_FAILS, SETTING);

        let DeletionPlan { step, expected, log_space, copy_bytes_max: copy_bytes, .. } = plan;
        if plan.hurries_remover {
            removals.hurry();
        }
        sealed.space.copy_bytes_max.store(if plan.sorts_in_steps { step } else { 0 }, Ordering::Release);
        sealed.space.is_wanted.store(plan.sorts_dead_records, Ordering::Release);
        let inodes = self.files.disk().inodes(self.files.root()).map(|(_, all)| all);
        let sizes = SegmentSizes::new(log_space, logs.len(), inodes);
        retention.limit_growth(step, knows_all.then_some(sizes));
        if !knows_all {
            return Ok(Vec::new());
        }
        let held = expected.saturating_sub(bytes.usage.pending);
        if !plan.is_due {
            refuse_large_backlogs(&all, &plan, expected);
            self.report(held, strict.limit, plan.limit);
            return Ok(Vec::new());
        }

        // Quiet logs keep their few records. Together, these take at most a sixteenth of the space.
        let spared_bytes = (log_space / 16 / logs.len().max(1) as u64).min(EMPTIED_BYTES);
        let mut logs = Vec::from_iter(logs.into_iter().map(|log| ExpendableLog::of(log, spared_bytes)));
        let files_at_once = (step / 4 / sealed_files.last().map_or(1, |file| file.len.max(1))).max(1);
        let oldest = Oldest {
            readers,
            files: &self.files,
            now: self.clock.wall(),
            sizes,
            copy_bytes,
            files_at_once,
            // Smaller topics do not make room for a backlog, unless the disk would fill up.
            passed_backlog_max: if plan.is_urgent(expected) { u64::MAX } else { plan.newest },
        };
        let is_waiting = logs.iter().any(|log| oldest.waits_for_transaction(log));
        // The other logs must not fill the disk while a transaction stays open.
        if plan.passes_transactions {
            logs.retain(|log| !oldest.waits_for_transaction(log));
        }
        let available = logs.iter().map(|log| log.bytes).sum::<u64>();
        let mut freed = 0;
        oldest.choose(&mut logs, plan.needed_bytes(), |more, held_bytes| {
            let goes = plan.deletes(more, freed, available.saturating_sub(held_bytes));
            freed += if goes { more } else { 0 };
            goes
        });
        refuse_large_backlogs(&all, &plan, expected.saturating_sub(freed));
        if freed > 0 {
            let first = RecentDeletions { until: now + FREEING_DELAY, bytes: 0, other_bytes };
            self.recent.get_or_insert(first).bytes += freed;
        }
        // Another check follows a copy, and may delete more.
        if is_waiting {
            self.report(held, strict.limit, plan.limit);
        } else if logs.iter().all(|log| log.shortened.is_none()) {
            self.report(held.saturating_sub(freed), strict.limit, plan.limit);
        }
        Ok(logs)
    }

    /// Publishes by how many bytes the disk stays above the limit. New files of other programs have `raised` that for now.
    fn report(&self, held: u64, limit: u64, raised: u64) {
        let excess = held.saturating_sub(limit);
        let case = || {
            let mib = excess.div_ceil(1 << 20);
            let percent = self.percent;
            let cause = match held <= raised {
                true => {
                    ", because other files have grown; within an hour, the broker deletes records for them"
                }
                false => "",
            };
            Case::of_broker(&format_args!("the disk is {mib} MiB above its limit of {percent} %{cause}"))
        };
        self.conditions.set(&DISK_LIMIT_EXCEEDED, Vec::from_iter((excess > 0).then(case)));
    }

    /// Publishes that a check has failed.
    pub(super) fn report_error(&self, error: &io::Error) {
        self.conditions.raise(&RETENTION_FAILS, Case::new(SETTING, error));
        self.conditions.set_unknown(&DISK_LIMIT_EXCEEDED, error);
    }
}
