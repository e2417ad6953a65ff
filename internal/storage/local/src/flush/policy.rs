//! Decides whether the flusher postpones logs, and how fast it sorts. There is no I/O here.

use ottla_storage::Random;

use crate::{options::Sorting, schedule::Urgency, space::SortPlan};

/// Dead records in up to this many files are no reason to slow producers down.
const DEAD_FILES_MIN: u64 = 16;
/// The arena has this many bytes for each sealed file, and for each aborted transaction in them. Memory holds lists of both.
const ARENA_BYTES_PER_ITEM: u64 = 1024;
/// Consumers of unsorted records need this many files in the page cache. With fewer, they would read each batch from the disk.
const CACHED_FILES_MIN: u64 = 64;
/// Up to this many bytes stay unsorted to keep commits quick on a disk with known limits. Beyond that, sorting must catch up.
const QUICK_BACKLOG_MAX: u64 = 2 << 30;

/// The limits for sealed files.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Policy {
    pub(crate) sorting: Sorting,
    /// The length of an ordinary WAL file.
    pub(crate) file_len: u64,
    /// The part of `wal.max` for sealed files.
    pub(crate) max_bytes: u64,
    pub(crate) arena_bytes: u64,
    pub(crate) page_cache_bytes: u64,
}

/// The state of the store at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    pub(super) is_saturated: bool,
    /// Whether the disk's limits leave room for a flush of the new records. `None` unless they are known.
    pub(super) has_room: Option<bool>,
    /// See [`Precedence`](super::precedence::Precedence).
    pub(super) consumers_go_first: bool,
    pub(super) is_space_wanted: bool,
    pub(super) is_full: bool,
    /// See [`Policy::has_reached_max`].
    pub(super) has_reached_max: bool,
    /// Whether records were deleted since the disk became nearly full.
    pub(super) has_deletions: bool,
    /// For the file system of the segments.
    pub(super) plan: SortPlan,
    /// Set while the disk is near `log.retention.disk.percent`.
    pub(super) copy_bytes_max: Option<u64>,
    /// The sealed files that are still needed. A long one counts several times.
    pub(super) files: u64,
    /// The length of the batches that logs have in them.
    pub(super) live_bytes: u64,
    /// The aborted transactions that wait for a segment.
    pub(super) aborted: u64,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Decision {
    /// Whether further logs may be postponed.
    pub(super) postpones: bool,
    /// Whether the flusher sorts whenever it has nothing else to do.
    pub(super) has_time: bool,
    pub(super) urgency: Urgency,
    /// For 100 new bytes, sorting must read or write this many, even if producers wait for that.
    pub(super) percent: u64,
}

impl Decision {
    /// Sorting reads and writes each byte, so this is faster than the producers.
    const URGENT: u64 = 300;
    /// Enough to move quiet logs out of the files of busy ones.
    const SLOW: u64 = 6;
}

impl Policy {
    pub(super) fn decide(&self, load: &Load, random: &dyn Random) -> Decision {
        let by_test = |postpones, has_time: bool| Decision {
            postpones,
            has_time: has_time || load.is_space_wanted || load.is_full,
            urgency: Urgency::AWAITED,
            percent: 0,
        };
        match self.sorting {
            Sorting::ByLoad | Sorting::WhenNeeded => self.by_load(load),
            Sorting::Never => by_test(true, false),
            Sorting::Random => {
                by_test(!random.next_u64().is_multiple_of(4), random.next_u64().is_multiple_of(4))
            }
        }
    }

    /// Whether this heavy load has used up `wal.max`. All its records are then sorted, because staying at the limit would cost two
    /// writes and a read for each byte.
    pub(super) fn has_reached_max(&self, load: &Load, before: &Load) -> bool {
        load.files * self.file_len >= self.max_bytes
            || (before.has_reached_max && (load.is_saturated || load.files > 0))
    }

    pub(super) fn is_space_short(&self, load: &Load) -> bool {
        load.is_full || !load.plan.may_postpone
    }

    /// How many files may be sorted together. Their records lie on the disk twice until the files are removed,
    /// and must stay in the page cache until all are copied.
    pub(super) fn window_files_max(&self, load: &Load) -> usize {
        let bytes = load.plan.window_bytes.min(load.copy_bytes_max.unwrap_or(u64::MAX));
        let bytes = bytes.min(self.page_cache_bytes / 4);
        usize::try_from(bytes / self.file_len.max(1)).unwrap_or(usize::MAX).max(1)
    }

    /// Whether sorting goes on although the disk is full. Another program may take each byte that leaves the reserve, so
    /// sorting must gain space, or not depend on the reserve.
    pub(super) fn sorts_on_full_disk(&self, load: &Load) -> bool {
        let gains_space = load.has_deletions || load.live_bytes < load.files * self.file_len / 8 * 7;
        load.is_full && (gains_space || load.plan.works_without_reserve)
    }

    fn by_load(&self, load: &Load) -> Decision {
        let bytes = load.files * self.file_len;
        let is_at_limit = load.has_reached_max
            || load.files + load.aborted > self.arena_bytes / ARENA_BYTES_PER_ITEM
            || self.is_space_short(load);
        let dead = bytes.saturating_sub(load.live_bytes + DEAD_FILES_MIN * self.file_len);
        // If most bytes are dead, sorting the others costs less than a second write of all would have.
        let is_urgent = is_at_limit || load.is_space_wanted || dead > load.live_bytes.min(load.plan.dead_max);
        let percent = if is_urgent {
            Decision::URGENT
        } else if dead > bytes / 8 {
            Decision::SLOW
        } else {
            0
        };
        let may_postpone = self.page_cache_bytes >= CACHED_FILES_MIN * self.file_len;
        let is_busy = (may_postpone && load.is_saturated) || load.consumers_go_first;
        let has_room = load.has_room.filter(|_| bytes < QUICK_BACKLOG_MAX);
        Decision {
            postpones: may_postpone && (load.is_saturated || has_room == Some(false)) && !is_at_limit,
            has_time: !is_busy || is_urgent,
            urgency: match has_room {
                _ if is_urgent => Urgency::AWAITED,
                Some(_) => Urgency::NONE,
                None => Urgency::CATCH_UP,
            },
            percent,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::space::DiskUsage;

    #[test]
    fn a_load_that_has_used_up_wal_max_is_not_postponed_again() {
        let policy = Policy { file_len: 10, max_bytes: 100, ..Policy::default() };
        let mut before = Load::default();
        let reached = [(9, true), (10, true), (5, false), (0, true), (0, false), (1, true)].map(
            |(files, is_saturated)| {
                before.has_reached_max =
                    policy.has_reached_max(&Load { files, is_saturated, ..before }, &before);
                before.has_reached_max
            },
        );
        assert_eq!(reached, [false, true, true, true, false, false]);
    }

    #[test]
    fn a_limited_disk_postpones_what_it_has_no_room_for_until_the_backlog_is_large() {
        let policy = Policy {
            file_len: 1 << 20,
            arena_bytes: 96 << 20,
            page_cache_bytes: 1 << 30,
            ..Policy::default()
        };
        let plan = DiskUsage::of((1 << 40, 1 << 40)).plan().sort;
        for (has_room, files, expected) in [
            (None, 100, (false, Urgency::CATCH_UP)),
            (Some(true), 100, (false, Urgency::NONE)),
            (Some(false), 100, (true, Urgency::NONE)),
            (Some(false), 2048, (false, Urgency::CATCH_UP)),
        ] {
            let load = Load { has_room, files, live_bytes: files << 20, plan, ..Load::default() };
            let Decision { postpones, has_time, urgency, .. } = policy.by_load(&load);
            assert!(has_time && (postpones, urgency) == expected, "{load:?}");
        }
    }

    #[test]
    fn a_saturated_disk_sorts_only_for_space_or_memory() {
        let policy = Policy {
            sorting: Sorting::ByLoad,
            file_len: 10,
            max_bytes: 20_000,
            arena_bytes: 4 << 20,
            page_cache_bytes: 640,
        };
        let with_free = |free| DiskUsage { wal_file_len: 10, ..DiskUsage::of((free, 1 << 30)) }.plan().sort;
        let busy = Load {
            is_saturated: true,
            plan: with_free(1 << 20),
            files: 1000,
            live_bytes: 9500,
            ..Load::default()
        };
        for (load, expected) in [
            (busy, (true, false, 0)),
            (Load { is_saturated: false, ..busy }, (false, true, 0)),
            (Load { is_saturated: false, consumers_go_first: true, ..busy }, (false, false, 0)),
            (Load { live_bytes: 7000, ..busy }, (true, false, 6)),
            (Load { live_bytes: 4000, ..busy }, (true, true, 300)),
            (Load { live_bytes: 7000, plan: with_free(2000), ..busy }, (true, true, 300)),
            (Load { is_space_wanted: true, ..busy }, (true, true, 300)),
            (Load { plan: with_free(1000), ..busy }, (false, true, 300)),
            (Load { aborted: 4000, ..busy }, (false, true, 300)),
            (Load { has_reached_max: true, ..busy }, (false, true, 300)),
        ] {
            let Decision { postpones, has_time, percent, .. } = policy.by_load(&load);
            assert_eq!((postpones, has_time, percent), expected, "{load:?}");
        }
        let small_host = Policy { page_cache_bytes: 639, ..policy };
        let sorts = Decision { postpones: false, has_time: true, urgency: Urgency::CATCH_UP, percent: 0 };
        assert_eq!(small_host.by_load(&busy), sorts);
        assert_eq!(small_host.window_files_max(&busy), 15);
    }
}
