//! Rebuilds the open and aborted transactions of logs from their batches.
//!
//! Lost markers are written again first (`lost_markers`). Otherwise a transaction would merge with the next one of its
//! producer, both here and in consumers.

mod batches;
mod lost_markers;
mod recorded;
mod remote;
mod undecided;
mod without_id;

use std::collections::HashSet;

use ottla_records::{ProducerEpoch, ProducerId};
use ottla_storage_files::{checkpoint::LogTransactions, segment::Part};
use ottla_storage_local::formats::SegmentFiles;

pub(crate) use self::undecided::aborted_row;
pub(super) use self::{undecided::abort_undecided, without_id::end_without_id};
use super::{error::RepairError, log::LogPlan};
use crate::inspect::remote::RemoteList;

/// Transactions that have an epoch of their own, as with `transaction.version` 2. It identifies them in all partitions.
pub(super) type TransactionEpochs = HashSet<(ProducerId, ProducerEpoch)>;

/// Finds the missing and damaged indexes of a log.
pub(super) fn check_indexes(
    files: &SegmentFiles,
    remote: &RemoteList,
    log: &mut LogPlan,
) -> Result<(), RepairError> {
    let segments = log.segments();
    let mut damaged = Vec::new();
    for index in log.transactions.saved.indexes.iter().filter(|it| segments.contains_key(&it.base)) {
        // Compaction removes an index before the checkpoint forgets it.
        if index.base >= log.cleaned_end
            && !remote.contains(&files.path(log.id, index.base, Part::TxnIndex))
            && !recorded::is_intact(files, log.id, index)?
        {
            damaged.push(index.base);
        }
    }
    log.transactions.damaged = damaged;
    Ok(())
}

/// Plans the markers to write again. `committed` has the decisions in the state database.
pub(super) fn restore_markers(
    files: &SegmentFiles,
    logs: &mut [LogPlan],
    mut committed: TransactionEpochs,
) -> Result<(), RepairError> {
    logs.iter().try_for_each(|log| remote::recorded_start(files, log).map(drop))?;
    for log in logs.iter_mut().filter(|log| !log.lost.is_empty() || log.may_lack_end) {
        lost_markers::restore(files, log, &committed)?;
    }
    let unknown_outcomes = logs.iter().flat_map(|log| &log.transactions.unknown_outcomes);
    let wanted: TransactionEpochs = unknown_outcomes.map(|it| (it.producer.id, it.producer.epoch)).collect();
    if wanted.is_empty() {
        return Ok(());
    }
    // These transactions may still have their markers in other partitions.
    for log in logs.iter() {
        lost_markers::find_commits(files, log, &wanted, &mut committed)?;
    }
    let mut uncertain = logs.iter_mut().filter(|log| !log.transactions.unknown_outcomes.is_empty());
    uncertain.try_for_each(|log| lost_markers::restore(files, log, &committed))
}

/// The transactions of the repaired log. Only those up to the last remote segment are in an index.
pub(super) fn rebuild(files: &SegmentFiles, log: &LogPlan) -> Result<LogTransactions, RepairError> {
    let mut rebuilt = remote::recorded_start(files, log)?;
    batches::for_each(files, log, &log.transactions.markers, |header, outcome| {
        rebuilt.apply(header, outcome);
    })?;
    // A start must not replay deleted batches, whose markers may be lost.
    if log.batches.within(log.flushed_end..log.end).any(|batch| batch.is_transactional) {
        rebuilt.end = rebuilt.end.max(log.log_start);
    }
    Ok(rebuilt)
}
