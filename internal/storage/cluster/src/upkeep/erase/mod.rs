//! Erases the deleted and expired records at the head of each log, by the rules of [`ottla_storage::erasure`].
//!
//! | module | contents |
//! |---|---|
//! | `heads` | which logs need a visit |
//! | `segment` | reads a log's first segment, and replaces it |
//!
//! Only segments need this. Runs become segments within hours, and their objects go then.

mod heads;
mod segment;

use std::convert::Infallible;

use ottla_records::{LeaderEpoch, LogId, TimestampMs};
use ottla_storage::{
    Clock, DeletedBy, Log,
    conditions::Case,
    deletion_notes,
    erasure::{is_head_due, is_overdue},
    limit_of_age,
};
use tokio::time::sleep;

pub(crate) use self::heads::Heads;
use self::{
    heads::Head,
    segment::{EraseError, FirstSegment},
};
use super::{Upkeep, retention::expire_before};
use crate::{
    bucket::FetchError,
    incarnation::Incarnation,
    meta::{Lost, SegmentQuery, SegmentRow},
    read::ClusterLog,
};

/// Visits the logs that are not compacted. The cleaner calls [`erase_head`] for the others, between its rounds.
pub(super) async fn keep_erasing(upkeep: &Upkeep, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    loop {
        sleep(upkeep.options.retention_interval).await;
        for log in upkeep.heads.due_logs(upkeep) {
            let cleaned = upkeep.cleaning.logs.lock().await;
            if !cleaned.contains(&log) {
                erase_head(upkeep, incarnation, log).await?;
            }
        }
    }
}

/// Visits a log if that is due. Returns whether its first segment was replaced. No other task may replace its segments meanwhile.
pub(super) async fn erase_head(upkeep: &Upkeep, incarnation: &Incarnation, id: LogId) -> Result<bool, Lost> {
    let Some((log, mut head)) = upkeep.heads.begin_visit(upkeep, id) else { return Ok(false) };
    let outcome = visit(upkeep, incarnation, &log, &mut head).await;
    let failure = match &outcome {
        Err(EraseError::Fetch(FetchError::Lost(lost))) => return Err(lost.clone()),
        Err(EraseError::Unreadable(error)) => {
            Some(Case::of_log(&log.name(), &format_args!("cannot erase the deleted records: {error}")))
        }
        // Damage and a failing bucket have their own conditions.
        _ => None,
    };
    upkeep.heads.end_visit(id, Head { failure: failure.map(Box::new), ..head });
    Ok(outcome.unwrap_or(false))
}

async fn visit(
    upkeep: &Upkeep,
    incarnation: &Incarnation,
    log: &ClusterLog,
    head: &mut Head,
) -> Result<bool, EraseError> {
    let now = upkeep.time.wall();
    let mut start = log.bounds().log_start;
    let first = incarnation.meta.segments(&[SegmentQuery::after(log.id(), start)], 1).await?.pop();
    // After lost rows, no segment has the start.
    let Some(row) = first.filter(|row| row.base <= start && is_served(upkeep, log, head.epoch)) else {
        return Ok(false);
    };
    let since = Some(waits_since(&row));
    if !is_head_due(since, None, now) {
        head.waits_since = since;
        return Ok(false);
    }
    let settings = log.opened.settings.lock().clone();
    let limit = settings.retention_age.map(|age| limit_of_age(&upkeep.time, age));
    if row.base == start && limit.is_none() {
        head.note_erased(start, None, now);
        return Ok(false);
    }
    let segment = FirstSegment::open(upkeep, incarnation, row).await?;
    let (_, first_time) = segment.first_unexpired(start, None).await?;
    if !limit.is_some_and(|limit| is_overdue(first_time, limit)) && !segment.has_deleted(start).await? {
        head.note_erased(start, Some(first_time), now);
        return Ok(false);
    }
    if limit.is_some() {
        let (unexpired, _) = segment.first_unexpired(start, limit).await?;
        let end = settings.cleanable_end(log.bounds().last_stable);
        let end = end.min(settings.expirable_end(deletion_notes(log))).min(unexpired);
        if is_served(upkeep, log, head.epoch) {
            expire_before(upkeep, incarnation, vec![(log.clone(), end)], DeletedBy::Retention).await?;
        }
        start = start.max(log.bounds().log_start);
    }
    if start >= row.end || !is_served(upkeep, log, head.epoch) || !segment.has_deleted(start).await? {
        return Ok(false);
    }
    segment.replace(start, head.epoch, now).await?;
    head.waits_since = Some(now);
    Ok(true)
}

fn is_served(upkeep: &Upkeep, log: &ClusterLog, epoch: LeaderEpoch) -> bool {
    upkeep.state.read().epoch(log.id()) == Some(epoch)
}

/// A time before all deletions whose records a segment still has. A rewrite sets `written_at`, so the next owner waits too.
fn waits_since(row: &SegmentRow) -> TimestampMs {
    // A cut copies deleted records, but it comes much sooner after the oldest batch than a rewrite or a long join.
    let is_later_copy = is_head_due(Some(row.oldest_at), None, row.written_at);
    if is_later_copy { row.written_at } else { row.oldest_at }
}
