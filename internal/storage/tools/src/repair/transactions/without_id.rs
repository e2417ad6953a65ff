//! Ends the open transactions whose transactional ids are lost. They would hold back consumers for ever.
//!
//! Each gets a new id with a decision, so the next start writes its markers. A transaction is committed if any partition shows
//! its commit, and aborted otherwise.

use std::collections::{BTreeMap, BTreeSet};

use ottla_records::{Outcome, ProducerId, TimestampMs};
use ottla_storage::TransactionRow;
use ottla_storage_local::formats::SegmentFiles;

use super::{TransactionEpochs, lost_markers::find_commits, rebuild};
use crate::repair::{
    error::{RepairError, failed},
    log::LogPlan,
    wal_batches::WalBatch,
};

/// The rows of the new ids. The caller must still raise the epochs of their producers. `last_markers` has the markers after which
/// their producers have written nothing.
pub(in crate::repair) fn end_without_id(
    files: &SegmentFiles,
    logs: &[LogPlan],
    rows: &[TransactionRow],
    mut committed: TransactionEpochs,
    last_markers: &BTreeMap<ProducerId, WalBatch>,
    now: TimestampMs,
) -> Result<Vec<TransactionRow>, RepairError> {
    let with_id = BTreeSet::from_iter(
        rows.iter().flat_map(|row| [row.producer.id, row.previous.unwrap_or(row.producer).id]),
    );
    // A start aborts the transactions of a producer's earlier epochs.
    let mut latest = BTreeMap::new();
    for log in logs {
        for open in rebuild(files, log)?.open.iter().filter(|it| !with_id.contains(&it.producer.id)) {
            let producer = latest.entry(open.producer.id).or_insert(open.producer);
            producer.epoch = producer.epoch.max(open.producer.epoch);
        }
    }
    let wanted: TransactionEpochs = latest.values().map(|it| (it.id, it.epoch)).collect();
    for log in logs.iter().filter(|_| !wanted.is_empty()) {
        find_commits(files, log, &wanted, &mut committed)?;
    }
    let mut ended = Vec::new();
    for mut producer in latest.into_values() {
        let mut outcome = committed.contains(&(producer.id, producer.epoch)).then_some(Outcome::Commit);
        // A producer's next transaction begins only after all markers are written. So its last marker is of the open one.
        if let Some(marker) = last_markers.get(&producer.id) {
            let (header, bytes) = marker.read().map_err(failed(&files.root().with_file_name("wal")))?;
            outcome = outcome.or(Outcome::of(&header, &bytes));
        }
        // The table accepts no other epochs.
        producer.epoch.0 = producer.epoch.0.clamp(0, i16::MAX - 1);
        ended.push(TransactionRow {
            id: format!("recovered-{}", producer.id).into(),
            producer,
            previous: Some(producer),
            is_previous_fenced: true,
            timeout_ms: 1,
            started_at: Some(now),
            outcome: outcome.or(Some(Outcome::Abort)),
            updated_at: now,
        });
    }
    Ok(ended)
}
