//! Predicts which records the next retention check would delete, for the plan of a change of settings.
//!
//! Retention deletes whole segments, with a few exceptions. If an exception may apply, the prediction is the greater loss.

use std::{sync::Arc, time::Duration};

use ottla_records::{Offset, TimestampMs};
use ottla_storage::{Capabilities, Log, ReadError, TimeQuery, erasure::ERASURE_DELAY};

use crate::Topic;

/// The first offset of a log that this broker leads, after a check that deletes the records which are older than `kept_since`, or
/// which lie before `by_size`.
///
/// # Errors
/// If the log cannot be read.
pub async fn start_after_check(
    storage: &Capabilities,
    topic: &Topic,
    log: &Arc<dyn Log>,
    kept_since: Option<TimestampMs>,
    by_size: Offset,
) -> Result<Offset, ReadError> {
    let bounds = log.bounds();
    let (start, end) = (bounds.log_start, bounds.high_watermark);
    let mut by_age = start;
    let mut is_overdue = false;
    if let Some(time) = kept_since {
        by_age = first_since(log, time, Duration::ZERO, end).await?;
        is_overdue = first_since(log, time, ERASURE_DELAY, end).await? > start;
    }
    let cut = by_age.max(by_size).min(end);
    if by_age >= end || cut <= start {
        return Ok(cut);
    }
    let segments = log.clone().segments().await?;
    let Some(at) = segments.iter().rposition(|(base, _)| *base <= cut) else { return Ok(cut) };
    let (base, newest) = segments[at];
    // A cluster deletes its newest records batch by batch. A single broker first divides them into segments of `segment.ms`.
    let span = Duration::from_millis(topic.settings.segment_ms);
    if at + 1 == segments.len() && (storage.moves_shards || first_since(log, newest, span, end).await? > base)
    {
        return Ok(cut);
    }
    // Records that have been expired for a day do not wait for the rest of their segment.
    Ok(if is_overdue { base.max(by_age) } else { base })
}

/// The offset of the first record that is at most `before` older than `time`, or else `end`.
async fn first_since(
    log: &Arc<dyn Log>,
    time: TimestampMs,
    before: Duration,
    end: Offset,
) -> Result<Offset, ReadError> {
    let before_ms = i64::try_from(before.as_millis()).unwrap_or(i64::MAX);
    let query = TimeQuery::AtOrAfter(TimestampMs(time.0.saturating_sub(before_ms).max(0)));
    Ok(log.clone().find_by_time(query).await?.map_or(end, |it| it.offset))
}
