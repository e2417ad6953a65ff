//! The plan for disk space: what to sort, evict, delete or refuse. There is no I/O, lock or clock here.
//!
//! The table shows what happens as a disk of 100 GiB fills, with a *limit* (`log.retention.disk.percent`) of 90.
//! Other sizes and limits change it. Without a limit, eviction assumes 100, and the rows with * do not apply.
//!
//! | free | rule | what happens |
//! |---|---|---|
//! | varies | sealed files hold more dead bytes than are free | Sorting becomes urgent, and producers wait for it. |
//! | 32.5 GiB | 75 % of the limit is used | Eviction removes the oldest tiered segments that the bucket has. |
//! | 15 GiB | 5 % of the disk before the limit, or earlier at 1/5 of the disk (4 GiB at most) | Downloads stop. |
//! | varies * | a copy of the unsorted records would reach the next row | Sorting copies one step at a time. |
//! | 10.6 GiB * | one step before the limit | Retention deletes the oldest expendable records. |
//! | 10 GiB * | the limit | The remover hurries, and sorting frees dead records. |
//! | 5 GiB * | half of the space above the limit | A large segment goes even with the newest records. Other logs stop waiting for a transaction, until the next row. |
//! | 3.1 GiB * | 1/32 of the disk | A large segment that is too busy to shorten can only go as a whole. |
//! | 1 GiB | 128 WAL files | The flusher postpones no log, and sorting is urgent. |
//! | 1 GiB | fixed | No WAL file is held for a backup. |
//! | 64 MiB | or 1/16 of a small disk | Compaction stops. Retention's copies stop at 1/8 of that. |
//! | 32 MiB | 4 WAL files | An empty ring begins without a short file. |
//! | varies | the record and one WAL file | A record that needs a WAL file of its own is refused. |
//! | 0 | a write or the reserve finds no space or inode | The disk is full: records and new topics are refused. Dead letters may use 1/4 of the reserve, groups 1/2, and deletions all. Sorting has its own part. |
//!
//! The disk takes records again when the reserve is complete, and [`DiskUsage::reserve_bytes`] are free besides.

/// The smallest reserve: enough for the state database to mark topics as deleted, and for the checkpoint of a start.
pub(super) const RESERVE_MIN: u64 = 4 << 20;
pub(super) const RESERVE_MAX: u64 = 16 << 20;
/// Sorting may add at most this many bytes to the reserve.
pub(super) const SORTING_MAX: u64 = 512 << 20;
/// How many bytes of the reserve are released at a time.
pub(super) const STEP: u64 = 1 << 20;
/// The reserve has space for this many files: for copies whose files are not free yet, for a directory, and for the ring.
const RESERVE_FILES: u64 = 8;
/// Eviction never closes a smaller segment, even if space is short. This is also the least growth between two checks of eviction.
pub(crate) const URGENT_BYTES_MIN: u64 = 64 << 10;

/// One measurement of a file system, in bytes. Its methods derive the limits from it; `file_len` is the length of a WAL file.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DiskUsage {
    pub(crate) free: u64,
    pub(crate) size: u64,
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

/// The thresholds that follow from `log.retention.disk.percent`, in bytes.
pub(crate) struct Levels {
    pub(crate) limit: u64,
    /// Deletion becomes urgent this far above the limit.
    pub(crate) tolerance: u64,
    /// The disk is measured each time that the logs have grown by this much. It stays this far below the limit.
    pub(crate) step: u64,
    /// This much of the newest records stays even above the limit, so that consumers get them.
    pub(crate) newest: u64,
}

impl DiskUsage {
    /// Takes the result of `Disk::space`.
    pub(crate) fn of((free, size): (u64, u64)) -> Self {
        Self { free, size }
    }

    /// `freeing` bytes count as free. If the file system reports no size, only local retention applies.
    pub(crate) fn eviction(self, percent: u64, freeing: u64) -> EvictionPlan {
        let limit = if self.size == 0 { u64::MAX / 2 } else { self.size / 100 * percent };
        let used = self.size.saturating_sub(self.free + freeing);
        let room = limit.saturating_sub(used).max(self.free / 4);
        // The last quarter takes new records while the bucket is behind.
        let excess = used.saturating_sub(limit / 100 * 75);
        let step_bytes = (room / 16).max(URGENT_BYTES_MIN);
        EvictionPlan { excess, room, step_bytes, waiting_max: room / 4, temporary_max: self.free / 4 }
    }

    pub(crate) fn download_bytes_max(self, percent: Option<u8>) -> u64 {
        let for_limit = percent.map_or(0, |percent| self.size / 100 * 105_u64.saturating_sub(percent.into()));
        self.free.saturating_sub((self.size / 5).min(4 << 30).max(for_limit))
    }

    pub(crate) fn levels(self, percent: u8, file_len: u64) -> Levels {
        let wanted = u64::try_from(u128::from(self.size) * u128::from(percent) / 100).unwrap_or(u64::MAX);
        // With less free space, a disk that was full once would never take records again.
        let limit = wanted.min(self.size - (2 * self.reserve_bytes() + file_len).min(self.size / 4));
        let step = limit.min(self.size - limit) / 16;
        Levels { limit, tolerance: (self.size - limit) / 2, step, newest: 2 * step }
    }

    /// How much of large segments retention may copy. Producers get the rest of the free space meanwhile.
    pub(crate) fn copy_bytes_max(self, freeing: u64) -> u64 {
        (self.free + freeing) / 3 * 2
    }

    /// Whether the limit may wait for a transaction or a compaction.
    pub(crate) fn can_wait(self) -> bool {
        self.free > self.size / 32
    }

    pub(crate) fn may_postpone(self, file_len: u64) -> bool {
        self.free >= 128 * file_len
    }

    pub(crate) fn sorting_window_bytes(self) -> u64 {
        self.free / 8
    }

    pub(crate) fn sorts_without_reserve(self, file_len: u64) -> bool {
        self.free >= RESERVE_FILES / 2 * file_len
    }

    pub(crate) fn holds_for_backup(self) -> bool {
        self.free >= 1 << 30
    }

    pub(crate) fn fits_short_file(self, file_len: u64, ring_bytes: u64) -> bool {
        self.free.min(ring_bytes) >= 4 * file_len
    }

    pub(crate) fn fits_large_file(self, len: u64, file_len: u64) -> bool {
        self.free >= len + file_len
    }

    pub(crate) fn default_ring_bytes(self, bytes_max: u64) -> u64 {
        (self.size / 20).clamp(32 << 20, bytes_max)
    }

    /// The length of the reserve, without the part for sorting.
    pub(super) fn reserve_bytes(self) -> u64 {
        (self.size / 64).clamp(RESERVE_MIN, RESERVE_MAX).next_multiple_of(STEP)
    }
}

impl EvictionPlan {
    /// The most that the active segments of tiered logs hold together, if these logs have `local_bytes` on the disk.
    pub(crate) fn active_bytes_max(&self, local_bytes: u64) -> u64 {
        (self.room + local_bytes) / 4
    }
}

/// The free bytes that the cleaner leaves to producers. Retention only copies on a nearly full disk, so it leaves less.
pub(crate) fn cleaner_free_min(size: u64, is_retention: bool) -> u64 {
    (size / 16).min(64 << 20) / if is_retention { 8 } else { 1 }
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
            |holds: fn(DiskUsage) -> bool| (0..4000).map(|it| it * M).find(|it| holds(large(*it))).unwrap();
        let eviction = DiskUsage::of((20_000_000, 100_000_000)).eviction(90, 2_000_000);
        for (name, found, expected) in [
            ("excess", eviction.excess, 10_500_000),
            ("eviction step", eviction.step_bytes, 750_000),
            ("waiting", eviction.waiting_max, 3_000_000),
            ("temporary", eviction.temporary_max, 5_000_000),
            ("active", eviction.active_bytes_max(4_000_000), 4_000_000),
            ("no size", DiskUsage::of((0, 0)).eviction(90, 0).excess, 0),
            ("download, limit", large(15_361 * M).download_bytes_max(Some(90)), M),
            ("download", large(4097 * M).download_bytes_max(None), M),
            ("download, small", small.download_bytes_max(None), 30 * M),
            ("step", large(0).levels(90, 8 * M).step, 640 * M),
            ("tolerance", large(0).levels(90, 8 * M).tolerance, 5120 * M),
            ("limit, small", small.levels(99, 8 * M).limit, 84 * M),
            ("copy", small.copy_bytes_max(10 * M), 40 * M),
            ("wait", least(DiskUsage::can_wait), 3201 * M),
            ("postpone", least(|it| it.may_postpone(8 * M)), 1024 * M),
            ("window", large(80).sorting_window_bytes(), 10),
            ("sort", least(|it| it.sorts_without_reserve(8 * M)), 32 * M),
            ("backup", least(DiskUsage::holds_for_backup), 1024 * M),
            ("short file", least(|it| it.fits_short_file(8 * M, 32 * M)), 32 * M),
            ("large file", least(|it| it.fits_large_file(9 * M, 8 * M)), 17 * M),
            ("ring", DiskUsage::of((0, 2000 * M)).default_ring_bytes(1024 * M), 100 * M),
            ("reserve", DiskUsage::of((0, 600 * M)).reserve_bytes(), 10 * M),
            ("compaction", cleaner_free_min(2048 * M, false), 64 * M),
            ("retention", cleaner_free_min(128 * M, true), M),
            ("sorting reserve", sorting_reserve_bytes(8 * M, 32, 9 * M), 66 * M),
        ] {
            assert_eq!(found, expected, "{name}");
        }
    }
}
