//! Continues the recorded transactions of a log whose earlier batches are only in the bucket.

use ottla_records::{ProducerEpoch, ProducerInstance};
use ottla_storage::OpenTransaction;
use ottla_storage_files::checkpoint::LogTransactions;
use ottla_storage_local::formats::SegmentFiles;

use super::recorded::RecordedTransactions;
use crate::repair::{error::RepairError, log::LogPlan};

/// The transactions at the end of the last remote segment. An open one that commits later needs no entry.
///
/// # Errors
/// If a lost index or marker may belong to a transaction with remote batches.
pub(super) fn recorded_start(files: &SegmentFiles, log: &LogPlan) -> Result<LogTransactions, RepairError> {
    let saved = &log.transactions.saved;
    let end = log.remote_end;
    let segments = log.segments();
    if end <= log.cleaned_end || saved.end <= log.log_start {
        return Ok(LogTransactions::default());
    }
    let recorded = RecordedTransactions::read(files, log)?;
    // The epoch does not matter, because the marker follows.
    let aborted = recorded.aborted_across(end).map(|(id, first)| OpenTransaction {
        producer: ProducerInstance { id, epoch: ProducerEpoch(0) },
        first,
    });
    let mut start = LogTransactions {
        end: saved.end.min(end),
        open: saved.open.iter().filter(|it| it.first < end).chain(aborted).collect(),
        ..saved.clone()
    };
    start.indexes.retain(|it| it.first < end && it.base >= log.cleaned_end && it.last >= log.log_start);
    let lacks_index = start.unindexed.drain(..).any(|it| (log.log_start..end).contains(&it.last))
        || start
            .indexes
            .iter()
            .any(|it| log.transactions.damaged.contains(&it.base) || !segments.contains_key(&it.base));
    let has_open = start.open.first().is_some();
    if lacks_index || (has_open && log.may_lack_end) || log.lost.iter().any(|it| has_open || it.from < end) {
        let what = format!("the damage affects transactions of {} that are partly in the bucket", log.name);
        return Err(RepairError::NeedsBucket { what });
    }
    start.indexes.retain(|it| it.base < end);
    Ok(start)
}
