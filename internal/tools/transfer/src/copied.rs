//! The steps after copying batches, which are the same in both directions.

use std::collections::BTreeMap;

use ottla_records::{LeaderEpoch, Marker, Outcome, ProducerInstance, TopicId};
use ottla_storage_tools::offline::{GroupOffsets, LogWriter, WrittenLog};

use crate::{Job, Result, Summary, counted};

/// The logs that have been copied.
#[derive(Default)]
pub(crate) struct Copied {
    topics: BTreeMap<TopicId, Vec<WrittenLog>>,
    pub(crate) summary: Summary,
}

impl Copied {
    pub(crate) fn add(&mut self, job: &Job<'_>, name: &str, id: TopicId, logs: Vec<WrittenLog>) {
        let bytes: u64 = logs.iter().map(|log| log.bytes).sum();
        (job.print)(&format!("{name}: {}, {}", counted(logs.len(), "partition"), counted(bytes, "byte")));
        self.summary.topics += 1;
        self.summary.bytes += bytes;
        self.topics.insert(id, logs);
    }

    /// The logs of a topic. There are none if it was not copied.
    pub(crate) fn logs(&self, topic: TopicId) -> &[WrittenLog] {
        self.topics.get(&topic).map_or(&[], Vec::as_slice)
    }

    /// Keeps the offsets of the copied partitions, and makes sure that consumers can continue from them.
    pub(crate) fn fit_offsets(&mut self, job: &Job<'_>, offsets: &mut GroupOffsets) {
        offsets.retain(|group, rows| {
            rows.retain_mut(|row| {
                let logs = self.topics.get(&row.key.topic);
                let index = row.key.partition.0;
                let Some(log) = logs.and_then(|logs| logs.get(usize::try_from(index).ok()?)) else {
                    return false;
                };
                if row.offset > log.end {
                    job.note(&format!(
                        "{}-{index}: group {group:?} had committed offset {}, and continues at the end, {}",
                        row.topic_name, row.offset, log.end
                    ));
                    row.offset = log.end;
                }
                if !log.confirms(row.leader_epoch, row.offset) {
                    row.leader_epoch = LeaderEpoch::NONE;
                }
                // The group arrives without members, so an old commit would expire at once.
                row.committed_at = job.now;
                true
            });
            !rows.is_empty()
        });
        self.summary.groups = offsets.len() as u64;
    }
}

/// Ends the open transactions of a partition, which no coordinator would know, and finishes its log.
pub(crate) fn finish_log(
    job: &Job<'_>,
    partition: &str,
    mut log: LogWriter,
    is_committed: &dyn Fn(ProducerInstance) -> Result<bool>,
) -> Result<WrittenLog> {
    for producer in log.open_transactions() {
        let (outcome, what) = if is_committed(producer)? {
            (Outcome::Commit, "completed the commit")
        } else {
            (Outcome::Abort, "aborted the open transaction")
        };
        log.end_transaction(Marker { producer, outcome }, job.now)?;
        job.note(&format!("{partition}: {what} of producer {}", producer.id));
    }
    Ok(log.finish()?)
}
