//! Disk space: the plan for what happens as the disk fills, and the reserve for a full disk.

mod plan;
mod reserve;
mod segment_sizes;
mod watched_disk;

pub(crate) use self::{
    plan::{DiskUsage, EvictionPlan, Levels, URGENT_BYTES_MIN, cleaner_free_min, sorting_reserve_bytes},
    reserve::Space,
    segment_sizes::SegmentSizes,
    watched_disk::WatchedDisk,
};
