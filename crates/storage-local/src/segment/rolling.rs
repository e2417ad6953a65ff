//! When a log begins a new segment: at the limits of size, offsets and age that the topic's settings give.

use std::time::Duration;

use ottla_records::{Offset, TimestampMs};
use ottla_storage::LogSettings;

use crate::segment::ActiveSegment;

/// A batch that is about to be written into a segment.
#[derive(Debug)]
pub(crate) struct UnflushedBatch<'a> {
    pub(crate) base: Offset,
    pub(crate) next: Offset,
    pub(crate) max_timestamp: TimestampMs,
    pub(crate) bytes: &'a [u8],
}

/// Whether `batch` must begin a new segment instead of being appended to `active`.
pub(crate) fn needs_new_segment(
    active: &ActiveSegment,
    settings: &LogSettings,
    batch: &UnflushedBatch<'_>,
) -> bool {
    if active.len == 0 {
        return false;
    }
    let too_large = active.len + batch.bytes.len() as u64 > u64::from(settings.segment_bytes);
    let too_far = batch.next.0 - active.base.0 > i64::from(i32::MAX);
    let age = batch.max_timestamp.0.saturating_sub(active.first_timestamp.0);
    let too_old = u64::try_from(age).is_ok_and(|ms| Duration::from_millis(ms) > settings.segment_age);
    too_large || too_far || too_old
}

/// How many of `batches` fit into the segment at `active`.
pub(crate) fn count_fitting(
    active: &ActiveSegment,
    settings: &LogSettings,
    batches: &[UnflushedBatch<'_>],
) -> usize {
    let mut reached = *active;
    let fits = |batch: &&UnflushedBatch<'_>| {
        let fits = !needs_new_segment(&reached, settings, batch);
        if reached.len == 0 {
            reached.first_timestamp = batch.max_timestamp;
        }
        reached.len += batch.bytes.len() as u64;
        fits
    };
    batches.iter().take_while(fits).count()
}
