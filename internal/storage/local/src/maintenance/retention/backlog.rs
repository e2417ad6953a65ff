//! The records that queues and live groups wait for. The disk limit spares them, and refuses the topics whose backlog fills the disk.

use std::{collections::HashMap, sync::Arc};

use ottla_records::Offset;
use ottla_storage::{Log, deletion_notes};

use super::{
    oldest::{SIZE_CLASS_FACTOR, topic_of},
    waiting::bytes_of,
};
use crate::{log::LocalLog, space::DeletionPlan};

/// The first offset that the limit must spare. While the broker has not said, that is the start of the log.
pub(super) fn hold(log: &LocalLog) -> Offset {
    deletion_notes(log).hold().unwrap_or(Offset::ZERO).max(log.bounds().log_start)
}

/// The size of the records from the hold on.
pub(super) fn backlog_bytes(log: &LocalLog) -> u64 {
    bytes_of(log, hold(log)..log.bounds().high_watermark)
}

/// Decides which logs take records, if `used` bytes stay on the disk.
pub(super) fn refuse_large_backlogs(logs: &[Arc<LocalLog>], plan: &DeletionPlan, used: u64) {
    if used <= plan.limit {
        return logs.iter().for_each(|log| deletion_notes(&**log).set_refused(false));
    }
    let mut by_topic = HashMap::<String, u64>::new();
    for log in logs.iter().filter(|log| is_kept_for_readers(log)) {
        *by_topic.entry(topic_of(log)).or_default() += backlog_bytes(log);
    }
    let total = by_topic.values().sum::<u64>();
    let largest = by_topic.values().copied().max().unwrap_or(0);
    // The newest records stay in any case, so a backlog of their size is not to blame.
    let fills_disk = |bytes: &u64| {
        (total > plan.newest && bytes.saturating_mul(SIZE_CLASS_FACTOR) > largest)
            || (*bytes > plan.newest && plan.is_urgent(used))
    };
    for log in logs {
        deletion_notes(&**log).set_refused(by_topic.get(&topic_of(log)).is_some_and(fills_disk));
    }
}

/// Whether readers are the reason that the backlog stays on the disk. A compacted or a tiered log would not shrink without them.
fn is_kept_for_readers(log: &LocalLog) -> bool {
    let settings = log.settings();
    (settings.is_expendable || (settings.kept_from.is_some() && settings.compaction.is_none()))
        && settings.tiering.is_none()
        && !log.is_deleted()
        && deletion_notes(log).hold().is_some()
}
