//! The rules by which a storage erases the bytes of deleted and expired records within a day.
//!
//! A log's *head* is its stored records before the log start. A storage erases it by rewriting the segment that has the log start.
//! That waits for [`ERASURE_DELAY`], because most segments go as a whole before then, and because some clients delete all the time.
//! Just before each rewrite, the log start moves over the [expired](is_expired) batches.

use std::time::Duration;

use ottla_budget::UnreadableBatch;
use ottla_records::{BatchHeader, Offset, RecordBatch, TimestampMs};

use crate::{LogSettings, compaction::RecordFilter};

/// How long deleted bytes wait for their erasure. The last hour of the day is for the intervals of checks, and for the work itself.
pub const ERASURE_DELAY: Duration = Duration::from_hours(23);
/// A segment whose timestamps span at most this time expires as a whole before its head is due.
const WHOLE_SPAN: Duration = Duration::from_hours(22);
/// For each week of retention, a segment may have this many bytes and still span more. Each segment costs memory while it is kept.
const REWRITTEN_BYTES_PER_WEEK: u64 = 1 << 20;
const WEEK: Duration = Duration::from_hours(7 * 24);
/// A time that lies further ahead comes from a wrong clock.
const AHEAD_MS_MAX: i64 = 600_000;

/// Whether a head must be erased now. `deleted_at` is the time of its oldest deletion, and `erased_at` that of the log's last rewrite.
/// An unknown time, or one in the future, delays nothing.
pub fn is_head_due(
    deleted_at: Option<TimestampMs>,
    erased_at: Option<TimestampMs>,
    now: TimestampMs,
) -> bool {
    let waits = |at: TimestampMs| (-AHEAD_MS_MAX..delay_ms()).contains(&now.0.saturating_sub(at.0));
    !deleted_at.is_some_and(waits) && !erased_at.is_some_and(waits)
}

/// Whether a batch with this greatest timestamp has expired. `limit` comes from [`limit_of_age`](crate::limit_of_age).
/// A batch without timestamps expires only with its segment. The log start stops at the first batch that has not expired, and at
/// [`LogSettings::cleanable_end`].
pub fn is_expired(max_timestamp: TimestampMs, limit: TimestampMs) -> bool {
    max_timestamp != TimestampMs::NONE && max_timestamp < limit
}

/// Whether a log's first batch has been expired for so long that it cannot wait for the rest of its segment.
pub fn is_overdue(max_timestamp: TimestampMs, limit: TimestampMs) -> bool {
    is_expired(max_timestamp, TimestampMs(limit.0.saturating_sub(delay_ms())))
}

/// The time that the timestamps of a segment with this many bytes may span. It is `segment.ms`, or less if retention would otherwise
/// rewrite a large segment, or one that is only in the bucket.
pub fn segment_span(settings: &LogSettings, bytes: u64) -> Duration {
    let is_costly = |retention: Duration| {
        let weeks = (retention.as_secs() / WEEK.as_secs()).max(1);
        settings.tiering.is_some() || bytes / REWRITTEN_BYTES_PER_WEEK >= weeks
    };
    if settings.retention_age.is_some_and(is_costly) {
        settings.segment_age.min(WHOLE_SPAN.saturating_sub(settings.arrival_delay()).max(WHOLE_SPAN / 2))
    } else {
        settings.segment_age
    }
}

/// Whether a batch begins before the log start, and so may have deleted records.
pub fn may_have_deleted(header: &BatchHeader, log_start: Offset) -> bool {
    header.base_offset < log_start && header.record_count > 0
}

/// A batch without its records before the log start. It keeps its offsets and its sequence. `None` if no record stays.
///
/// # Errors
/// If the batch lies across the log start, and cannot be opened.
pub fn without_deleted(
    batch: RecordBatch,
    log_start: Offset,
    filter: &mut RecordFilter,
) -> Result<Option<RecordBatch>, UnreadableBatch> {
    if batch.header().next_offset() <= log_start {
        return Ok(None);
    }
    if !may_have_deleted(batch.header(), log_start) {
        return Ok(Some(batch));
    }
    let mut kept = Vec::new();
    filter.for_each(&batch, &mut |record| kept.push(record.offset >= log_start))?;
    match (kept.contains(&true), kept.contains(&false)) {
        (false, _) => Ok(None),
        (true, false) => Ok(Some(batch)),
        (true, true) => filter.retain(&batch, &kept, None).map(Some),
    }
}

fn delay_ms() -> i64 {
    ERASURE_DELAY.as_secs().cast_signed() * 1000
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    #[test]
    fn a_head_waits_for_its_deletion_and_for_the_last_rewrite() {
        for (deleted, erased, is_due) in [
            (None, None, true),
            (Some(22), None, false),
            (Some(23), None, true),
            (Some(100), Some(22), false),
            (None, Some(0), false),
            (None, Some(23), true),
            // The clock was set back.
            (Some(-1), Some(-1), true),
        ] {
            let ago = |hours: Option<i64>| hours.map(|it| TimestampMs((1000 - it) * HOUR_MS));
            let found = is_head_due(ago(deleted), ago(erased), TimestampMs(1000 * HOUR_MS));
            assert_eq!(found, is_due, "{deleted:?}, {erased:?}");
        }
    }

    #[test]
    fn only_small_segments_span_more_than_a_day_of_retention() {
        for (weeks, bytes, span) in [
            (None, 1 << 30, WEEK),
            (Some(1), (1 << 20) - 1, WEEK),
            (Some(1), 1 << 20, WHOLE_SPAN),
            (Some(52), 50 << 20, WEEK),
            (Some(52), 52 << 20, WHOLE_SPAN),
        ] {
            let settings = LogSettings { retention_age: weeks.map(|it| WEEK * it), ..LogSettings::default() };
            assert_eq!(segment_span(&settings, bytes), span, "{weeks:?}, {bytes}");
        }
    }
}
