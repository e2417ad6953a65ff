//! [`DiskUsage::plan`] decides what to sort, evict, delete or refuse. There is no I/O, lock or clock here.
//!
//! The table shows what happens as a disk of 100 GiB fills, with a *limit* (`log.retention.disk.percent`) of 90.
//! Other sizes and limits change it. Without a limit, eviction assumes 100, and the rows with * do not apply.
//! A *step* is 1/16 of the space above the limit. *Dead* bytes in sealed files are those that no log needs.
//!
//! | free | rule | what happens |
//! |---|---|---|
//! | varies | sealed files hold more dead bytes than live ones, or than are free | Sorting becomes urgent, and producers wait for it. |
//! | 32.5 GiB | 75 % of the limit is used | Eviction removes the oldest tiered segments that the bucket has. Deleted records wait only a minute for their cut. |
//! | 15 GiB | 5 % of the disk before the limit, or earlier at 1/5 of the disk (4 GiB at most) | Downloads stop. |
//! | varies * | a copy of the unsorted records would reach the next row | Sorting copies one step at a time. |
//! | 11.3 GiB | two steps before the limit, but at least 2 GiB, or 1/4 of a small disk | The built-in retention stops waiting for readers. |
//! | 10.6 GiB * | one step before the limit | Retention deletes the oldest expendable records. |
//! | 10 GiB * | the limit | The remover hurries, and sorting frees dead records. The topics with the largest backlogs take no records. |
//! | 5 GiB * | half of the space above the limit | A large segment is shortened even with the newest records. Other logs stop waiting for a transaction or a backlog. |
//! | 3.1 GiB * | 1/32 of the disk | A large segment no longer waits for its open transaction. |
//! | 1 GiB * | or 1/32 of a small disk | Retention no longer waits an hour for new files of other programs. Until here, they raise the limit. |
//! | 1 GiB | 128 WAL files | The flusher postpones no log, and sorting is urgent. |
//! | 1 GiB | fixed | No WAL file is held for a backup. |
//! | 64 MiB | or 1/16 of a small disk | Compaction stops. Retention's copies stop at 1/8 of that. |
//! | 32 MiB | 4 WAL files | A first start skips the small WAL file that speeds up the first record. |
//! | varies | the record and one WAL file | A record that needs a WAL file of its own is refused. |
//! | 0 | a write or the reserve finds no space or inode | The disk is full: records and new topics are refused. Dead letters may use the first quarter of the reserve, groups its first half, and deletions all. Sorting has its own part. |
//!
//! The disk takes records again when the reserve is complete, and [`Plan::reserve_bytes`] and a few inodes are free besides.

use ottla_storage_files::wal::{FILE_LEN, RING_BYTES_MAX};

/// The smallest reserve: enough for the state database to mark topics as deleted, and for the checkpoint of a start.
pub(super) const RESERVE_MIN: u64 = 4 << 20;
pub(super) const RESERVE_MAX: u64 = 16 << 20;
/// Sorting may add at most this many bytes to the reserve.
pub(super) const SORTING_MAX: u64 = 512 << 20;
/// How many bytes of the reserve are released at a time.
pub(super) const RESERVE_STEP: u64 = 1 << 20;
/// The reserve has space for this many files: for copies whose files are not free yet, for a directory, and for the ring.
const RESERVE_FILES: u64 = 8;
/// This many steps of the newest records stay even above the limit, so that consumers get them.
const NEWEST_STEPS: u64 = 2;
/// Eviction never closes a smaller segment, even if space is short. This is also the least growth between two checks of eviction.
pub(crate) const URGENT_BYTES_MIN: u64 = 64 << 10;

/// All that the plan depends on, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct DiskUsage {
    pub(crate) free: u64,
    pub(crate) size: u64,
    /// Removed files and copies that will soon be free.
    pub(crate) freeing: u64,
    pub(crate) wal_file_len: u64,
    /// `log.retention.disk.percent`.
    pub(crate) percent: Option<u8>,
    /// Only retention counts the logs. Without this, the plan deletes nothing.
    pub(crate) records: Option<RecordUsage>,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct RecordUsage {
    /// The space that the tails will need in segments.
    pub(crate) pending: u64,
    /// Stored or pending, in the logs whose records may be deleted.
    pub(crate) expendable: u64,
    /// Deleted logs, unneeded sealed files, and segments that wait for their eviction.
    pub(crate) leaving: u64,
    /// Recent deletions that the file system may still report as used.
    pub(crate) unreported: u64,
    /// The live records in sealed files; `None` without such files.
    pub(crate) unsorted: Option<u64>,
    /// The rest of those files, which only sorting can free.
    pub(crate) dead: u64,
    /// The growth of other programs' files within the last hour.
    pub(crate) new_foreign: u64,
}

pub(crate) struct Plan {
    pub(crate) sort: SortPlan,
    pub(crate) evict: EvictionPlan,
    pub(crate) waiting: WaitingPlan,
    pub(crate) delete: Option<DeletionPlan>,
    /// Whether the limit may wait for a transaction or a compaction.
    pub(crate) can_wait: bool,
    /// The free bytes that compaction leaves to producers. Retention only copies on a nearly full disk, so it leaves less.
    pub(crate) compaction_free_min: u64,
    pub(crate) retention_free_min: u64,
    pub(crate) download_bytes_max: u64,
    pub(crate) holds_for_backup: bool,
    /// Whether deleted batches may wait long for their cut.
    pub(crate) holds_backlog: bool,
    /// The most that the moments of a backlog set aside.
    pub(crate) kept_pages_max: u64,
    pub(crate) fits_short_file: bool,
    /// A record that needs a longer WAL file of its own is refused.
    pub(crate) large_file_max: u64,
    pub(crate) default_ring_bytes: u64,
    /// The length of the reserve, without the part for sorting.
    pub(super) reserve_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SortPlan {
    pub(crate) may_postpone: bool,
    /// Sorting is urgent if sealed files hold more dead bytes.
    pub(crate) dead_max: u64,
    pub(crate) window_bytes: u64,
    pub(crate) works_without_reserve: bool,
}

/// The amounts for eviction, in bytes.
pub(crate) struct EvictionPlan {
    /// This much must leave the disk.
    pub(crate) excess: u64,
    /// The space for new records. Tiered logs may briefly exceed the limit, since retention keeps the disk just below it.
    room: u64,
    /// The next check comes when the logs have grown by this much.
    pub(crate) step_bytes: u64,
    /// A base is urgent if more than this waits for it.
    pub(crate) waiting_max: u64,
    /// The remover hurries if temporary files hold more than this.
    pub(crate) temporary_max: u64,
}

/// When the built-in retention stops waiting for readers, in bytes.
pub(crate) struct WaitingPlan {
    /// This much must become free.
    pub(crate) missing_bytes: u64,
    /// The logs with the fewest awaited records keep this much together, because their deletion would not help.
    pub(crate) spared_bytes: u64,
    /// The next check comes when the logs have grown by this much.
    pub(crate) step_bytes: u64,
}

/// How to keep `log.retention.disk.percent`, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct DeletionPlan {
    /// New files of other programs raise it.
    pub(crate) limit: u64,
    /// Deletion becomes urgent this far above the limit.
    tolerance: u64,
    /// The disk is measured each time that the logs have grown by this much. It stays this far below the limit.
    pub(crate) step: u64,
    /// This much of the newest records stays.
    pub(crate) newest: u64,
    /// The disk will hold this much when the flusher, the remover and eviction have done their work.
    pub(crate) expected: u64,
    pub(crate) is_due: bool,
    pub(crate) hurries_remover: bool,
    pub(crate) sorts_in_steps: bool,
    pub(crate) sorts_dead_records: bool,
    /// Whether younger records go while a transaction holds the oldest ones.
    pub(crate) passes_transactions: bool,
    /// The space that the expendable logs share.
    pub(crate) log_space: u64,
    /// How much of large segments retention may copy. Producers get the rest of the free space meanwhile.
    pub(crate) copy_bytes_max: u64,
}

impl DiskUsage {
    /// Takes the result of `Disk::space`. The caller adds what else it knows.
    pub(crate) fn of((free, size): (u64, u64)) -> Self {
        Self { free, size, freeing: 0, wal_file_len: FILE_LEN, percent: None, records: None }
    }

    pub(crate) fn plan(self) -> Plan {
        let Self { free, size, wal_file_len, percent, records, .. } = self;
        let above_limit =
            percent.map_or(0, |it| (size / 100).saturating_mul(105_u8.saturating_sub(it).into()));
        let compaction_free_min = (size / 16).min(64 << 20);
        let evict = self.eviction();
        let plan = Plan {
            sort: SortPlan {
                may_postpone: free >= 128 * wal_file_len,
                dead_max: free,
                window_bytes: free / 8,
                works_without_reserve: free >= RESERVE_FILES / 2 * wal_file_len,
            },
            holds_backlog: size > 0 && evict.excess == 0,
            kept_pages_max: (free / 16).min(256 << 20),
            evict,
            waiting: self.waiting(),
            delete: None,
            can_wait: free > size / 32,
            compaction_free_min,
            retention_free_min: compaction_free_min / 8,
            download_bytes_max: free.saturating_sub((size / 5).min(4 << 30).max(above_limit)),
            holds_for_backup: free >= 1 << 30,
            fits_short_file: free >= 4 * wal_file_len,
            large_file_max: free.saturating_sub(wal_file_len),
            default_ring_bytes: (size / 20).clamp(32 << 20, RING_BYTES_MAX),
            reserve_bytes: (size / 64).clamp(RESERVE_MIN, RESERVE_MAX).next_multiple_of(RESERVE_STEP),
        };
        let known = percent.zip(records).filter(|_| size > 0);
        Plan { delete: known.map(|(percent, records)| self.deletion(percent, records, &plan)), ..plan }
    }

    /// If the file system reports no size, only local retention applies.
    fn eviction(self) -> EvictionPlan {
        let limit =
            if self.size == 0 { u64::MAX / 2 } else { self.size / 100 * self.percent.map_or(100, u64::from) };
        let used = self.size.saturating_sub(self.free).saturating_sub(self.freeing);
        let room = limit.saturating_sub(used).max(self.free / 4);
        // The last quarter takes new records while the bucket is behind.
        let excess = used.saturating_sub(limit / 100 * 75);
        let step_bytes = (room / 16).max(URGENT_BYTES_MIN);
        EvictionPlan { excess, room, step_bytes, waiting_max: room / 4, temporary_max: self.free / 4 }
    }

    fn waiting(self) -> WaitingPlan {
        let margin = (self.size / 4).min(2 << 30);
        let limit = self.size / 100 * self.percent.map_or(100, u64::from);
        let above_limit = self.size.saturating_sub(limit);
        let free_min = margin.max(above_limit + limit.min(above_limit) / 8);
        let free = self.free.saturating_add(self.freeing);
        WaitingPlan {
            missing_bytes: free_min.saturating_sub(free),
            spared_bytes: margin / 64,
            step_bytes: (free.saturating_sub(free_min) / 2).max(margin / 8).max(URGENT_BYTES_MIN),
        }
    }

    fn deletion(self, percent: u8, records: RecordUsage, plan: &Plan) -> DeletionPlan {
        let RecordUsage { pending, expendable, leaving, unreported, unsorted, dead, new_foreign } = records;
        let wanted = u64::try_from(u128::from(self.size) * u128::from(percent) / 100).unwrap_or(u64::MAX);
        // With less free space, a disk that was full once would never take records again.
        let free_min = (2 * plan.reserve_bytes + self.wal_file_len).min(self.size / 4);
        let lasting = wanted.min(self.size - free_min);
        // Producers need some space while retention works.
        let highest = self.size - free_min.max((self.size / 32).min(1 << 30));
        let limit = lasting.saturating_add(new_foreign).min(highest).max(lasting);
        let step = lasting.min(self.size - limit) / 16;
        let newest = NEWEST_STEPS * (lasting.min(self.size - lasting) / 16);
        let tolerance = (self.size - limit) / 2;
        let used = self.size.saturating_sub(self.free) + pending;
        let expected = used.saturating_sub(self.freeing + leaving + dead + unreported.min(tolerance));
        DeletionPlan {
            limit,
            tolerance,
            step,
            newest,
            expected,
            is_due: expected + step > limit,
            hurries_remover: used > limit,
            // Sorting could put all unsorted records on the disk twice before the next regular checkpoint.
            sorts_in_steps: unsorted.is_some_and(|unsorted| expected + dead + step + unsorted > limit),
            sorts_dead_records: expected.min(limit - step) + dead > limit,
            passes_transactions: expected > limit + tolerance && plan.can_wait,
            log_space: limit.saturating_sub(expected.saturating_sub(expendable)).max(newest),
            copy_bytes_max: (self.free + self.freeing) / 3 * 2,
        }
    }
}

impl DeletionPlan {
    /// This much must go.
    pub(crate) fn needed_bytes(&self) -> u64 {
        (self.expected + self.step).saturating_sub(self.limit)
    }

    /// Whether this many used bytes take half of the space above the limit.
    pub(crate) fn is_urgent(&self, used: u64) -> bool {
        used > self.limit + self.tolerance
    }

    /// Whether `more` bytes go too, after `freed` of the `available` ones.
    pub(crate) fn deletes(&self, more: u64, freed: u64, available: u64) -> bool {
        let left = self.expected.saturating_sub(freed);
        let newest = self.newest;
        // The newest records may lie in a large segment, and find no space for their copy. It must not fill the disk.
        let is_urgent = more > newest && self.is_urgent(left);
        left + self.step > self.limit && (freed + more + newest <= available || is_urgent)
    }
}

impl EvictionPlan {
    /// The most that the active segments of tiered logs hold together, if these logs have `local_bytes` on the disk.
    pub(crate) fn active_bytes_max(&self, local_bytes: u64) -> u64 {
        (self.room + local_bytes) / 4
    }
}

/// Whether a broker with this limit deletes records from a disk with these free bytes and this size.
pub fn reaches_disk_limit(space: (u64, u64), percent: u8) -> bool {
    let usage =
        DiskUsage { percent: Some(percent), records: Some(RecordUsage::default()), ..DiskUsage::of(space) };
    usage.plan().delete.is_some_and(|it| it.is_due)
}

/// The space that sorting needs on a full disk. Each log may need the files of a new segment.
pub(crate) fn sorting_reserve_bytes(file_len: u64, logs: usize, longest_file: u64) -> u64 {
    (RESERVE_FILES - 1) * file_len + longest_file + logs as u64 * (32 << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_applies_from_its_threshold() {
        const M: u64 = 1 << 20;
        let large = |free| DiskUsage::of((free, 102_400 * M));
        let small = DiskUsage::of((50 * M, 100 * M));
        let least =
            |holds: fn(Plan) -> bool| (0..4000).map(|it| it * M).find(|it| holds(large(*it).plan())).unwrap();
        let limited = |usage, percent| {
            DiskUsage { percent: Some(percent), records: Some(RecordUsage::default()), ..usage }.plan()
        };
        let eviction =
            limited(DiskUsage { freeing: 2_000_000, ..DiskUsage::of((20_000_000, 100_000_000)) }, 90).evict;
        for (name, found, expected) in [
            ("excess", eviction.excess, 10_500_000),
            ("eviction step", eviction.step_bytes, 750_000),
            ("waiting", eviction.waiting_max, 3_000_000),
            ("temporary", eviction.temporary_max, 5_000_000),
            ("active", eviction.active_bytes_max(4_000_000), 4_000_000),
            ("no size", limited(DiskUsage::of((0, 0)), 90).evict.excess, 0),
            ("download, limit", limited(large(15_361 * M), 90).download_bytes_max, M),
            ("download", large(4097 * M).plan().download_bytes_max, M),
            ("download, small", small.plan().download_bytes_max, 30 * M),
            ("step", limited(large(0), 90).delete.unwrap().step, 640 * M),
            ("tolerance", limited(large(0), 90).delete.unwrap().tolerance, 5120 * M),
            ("limit, small", limited(small, 99).delete.unwrap().limit, 84 * M),
            (
                "copy",
                limited(DiskUsage { freeing: 10 * M, ..small }, 90).delete.unwrap().copy_bytes_max,
                40 * M,
            ),
            ("wait", least(|it| it.can_wait), 3201 * M),
            ("postpone", least(|it| it.sort.may_postpone), 1024 * M),
            ("window", large(80).plan().sort.window_bytes, 10),
            ("sort", least(|it| it.sort.works_without_reserve), 32 * M),
            ("backup", least(|it| it.holds_for_backup), 1024 * M),
            ("short file", least(|it| it.fits_short_file), 32 * M),
            ("large file", least(|it| it.large_file_max >= 9 * M), 17 * M),
            ("ring", DiskUsage::of((0, 2000 * M)).plan().default_ring_bytes, 100 * M),
            ("reserve", DiskUsage::of((0, 600 * M)).plan().reserve_bytes, 10 * M),
            ("compaction", DiskUsage::of((0, 2048 * M)).plan().compaction_free_min, 64 * M),
            ("retention", DiskUsage::of((0, 128 * M)).plan().retention_free_min, M),
            ("sorting reserve", sorting_reserve_bytes(8 * M, 32, 9 * M), 66 * M),
        ] {
            assert_eq!(found, expected, "{name}");
        }
    }

    /// The disk has 1,600 MiB. So the limit is 1,440 MiB, a step has 10 MiB, and the tolerance is 80 MiB.
    #[test]
    fn records_are_deleted_only_if_nothing_else_frees_the_space() {
        const M: u64 = 1 << 20;
        let usage = |used: u64, records| DiskUsage {
            percent: Some(90),
            records,
            ..DiskUsage::of(((1600 - used) * M, 1600 * M))
        };
        let none = RecordUsage::default();
        for (used, records, expected) in [
            (1430, none, ""),
            (1431, none, "delete"),
            (1441, none, "delete hurry"),
            (1400, RecordUsage { pending: 31 * M, ..none }, "delete"),
            (1500, RecordUsage { leaving: 70 * M, ..none }, "hurry"),
            (1510, RecordUsage { unreported: 500 * M, ..none }, "hurry"),
            (1511, RecordUsage { unreported: 500 * M, ..none }, "delete hurry"),
            (1400, RecordUsage { unsorted: Some(31 * M), ..none }, "steps"),
            (1500, RecordUsage { unsorted: Some(M), dead: 70 * M, ..none }, "hurry steps sort"),
            (1521, none, "delete hurry pass"),
            (1550, none, "delete hurry"),
            (1493, RecordUsage { new_foreign: 60 * M, ..none }, ""),
            (1494, RecordUsage { new_foreign: 60 * M, ..none }, "delete"),
            (1546, RecordUsage { new_foreign: 900 * M, ..none }, ""),
            (1547, RecordUsage { new_foreign: 900 * M, ..none }, "delete"),
        ] {
            let plan = usage(used, Some(records)).plan().delete.unwrap();
            let actions = [
                (plan.is_due, "delete"),
                (plan.hurries_remover, "hurry"),
                (plan.sorts_in_steps, "steps"),
                (plan.sorts_dead_records, "sort"),
                (plan.passes_transactions, "pass"),
            ];
            assert_eq!(
                Vec::from_iter(actions.iter().filter(|it| it.0).map(|it| it.1)).join(" "),
                expected,
                "{used}"
            );
        }
        assert!(usage(1600, None).plan().delete.is_none());
        assert!(DiskUsage { size: 0, ..usage(1600, Some(none)) }.plan().delete.is_none());
    }
}
