//! Aborts the undecided transactions if a repair loses records. Otherwise a producer could commit a transaction that lacks some.
//!
//! The producers of lost batches are unknown, so all undecided transactions are aborted. Only the state database changes. The
//! next start writes the markers, as it does after a crash.

use std::collections::HashSet;

use ottla_records::{Outcome, ProducerInstance, TimestampMs};
use ottla_storage::TransactionRow;
use ottla_storage_local::formats::SegmentFiles;

use super::rebuild;
use crate::repair::{error::RepairError, log::LogPlan};

/// The new rows of the ids that have an undecided transaction. The caller must still raise the epochs of their producers.
pub(in crate::repair) fn abort_undecided(
    files: &SegmentFiles,
    logs: &[LogPlan],
    rows: &[TransactionRow],
    now: TimestampMs,
) -> Result<Vec<TransactionRow>, RepairError> {
    let mut open = HashSet::new();
    for log in logs.iter().filter(|_| !rows.is_empty()) {
        open.extend(rebuild(files, log)?.open.iter().map(|it| (it.producer.id, it.producer.epoch)));
    }
    let is_in_logs = |producer: ProducerInstance| open.contains(&(producer.id, producer.epoch));
    Ok(rows.iter().filter_map(|row| aborted_row(row, &is_in_logs, now)).collect())
}

/// The new row of an id, if it has an undecided transaction. `is_in_logs` tells whether a log has one open for a producer.
pub(crate) fn aborted_row(
    row: &TransactionRow,
    is_in_logs: &dyn Fn(ProducerInstance) -> bool,
    now: TimestampMs,
) -> Option<TransactionRow> {
    let is_stored_open = row.started_at.is_some() && row.outcome.is_none();
    // A young transaction may be only in the logs. But a decision that has kept the epoch applies to these records.
    let is_decided = row.outcome.is_some() && row.previous.is_none();
    if !is_stored_open && (is_decided || !is_in_logs(row.producer)) {
        return None;
    }
    // The previous transaction has lost a marker, and still needs its decision. A start aborts the records of an epoch
    // that is neither the decided nor the current one.
    if row.outcome.is_some() && row.previous.is_some_and(is_in_logs) {
        return Some(TransactionRow { updated_at: now, ..row.clone() });
    }
    Some(TransactionRow {
        previous: Some(row.producer),
        is_previous_fenced: false,
        started_at: row.started_at.filter(|_| is_stored_open).or(Some(now)),
        outcome: Some(Outcome::Abort),
        updated_at: now,
        ..row.clone()
    })
}
