//! Copies the transactional ids.
//!
//! A transaction that was decided gets its missing markers. An open one stays open if the broker has stopped cleanly. Any other
//! directory may be a snapshot that lacks some of its records. The transaction then ends as after its time-out: it is aborted, and
//! its producer gets a new epoch.

use std::collections::{HashMap, HashSet};

use ottla_records::{LogId, Marker, Outcome, PartitionIndex, ProducerInstance, TimestampMs};
use ottla_storage::{OffsetKey, TransactionChange, TransactionRow, TransactionStore};
use ottla_storage_cluster::ImportedLog;

use super::{Result, copier::Copier, logs::Partition, say};

#[derive(Default)]
pub(super) struct Transactions {
    /// The marker of each transactional id's last decision, by the producer that wrote the transaction.
    decided: HashMap<(i64, i16), Marker>,
    /// The producers that may continue a transaction, each with the logs in which it is open.
    continuing: HashMap<(i64, i16), Vec<LogId>>,
    /// The producers whose transactions this import has aborted in a log.
    aborted: HashSet<(i64, i16)>,
}

impl Copier<'_> {
    /// Must precede the logs.
    pub(super) fn read_decisions(&mut self) -> Result {
        let source = self.source;
        source.transactions(|row| -> Result {
            if let Some(outcome) = row.outcome {
                let marker = Marker { producer: row.previous.map_or(row.producer, raised), outcome };
                self.transactions.decided.insert(key(row.previous.unwrap_or(row.producer)), marker);
            }
            if source.has_stopped_cleanly {
                self.transactions.continuing.insert(key(row.producer), Vec::new());
            }
            Ok(())
        })
    }

    /// Appends the missing markers after the last batch of a log.
    pub(super) fn end_transactions(&mut self, partition: &Partition, log: &mut ImportedLog) -> Result {
        for producer in log.open_transactions() {
            let marker = if let Some(marker) = self.transactions.decided.get(&key(producer)) {
                *marker
            } else if let Some(logs) = self.transactions.continuing.get_mut(&key(producer)) {
                logs.push(partition.from);
                continue;
            } else {
                self.transactions.aborted.insert(key(producer));
                Marker { producer: raised(producer), outcome: Outcome::Abort }
            };
            self.runtime.block_on(self.import.end_transaction(log, marker))?;
            let what = match marker.outcome {
                Outcome::Commit => "completed the commit",
                Outcome::Abort => "aborted the open transaction",
            };
            say(&format!("note: {}: {what} of producer {}", partition.name, producer.id));
        }
        Ok(())
    }

    /// Returns the first unused producer id.
    pub(super) fn copy_transactions(&mut self) -> Result<i64> {
        let source = self.source;
        let mut next_producer_id = source.next_producer_id;
        let mut keys = HashMap::new();
        for topic in &source.topics {
            let key = |index| OffsetKey { topic: topic.id, partition: PartitionIndex(index) };
            keys.extend(topic.logs.iter().copied().zip((0..).map(key)));
        }
        let mut open = HashMap::new();
        source.transactions(|row| -> Result {
            let mut row = row.clone();
            let mut partitions = Vec::new();
            let logs = self.transactions.continuing.remove(&key(row.producer)).unwrap_or_default();
            // A young transaction may be known only from its records.
            let is_open = open_since(&row).is_some()
                || !logs.is_empty()
                || self.transactions.aborted.contains(&key(row.producer));
            if is_open && source.has_stopped_cleanly {
                row =
                    TransactionRow { started_at: open_since(&row).or(Some(self.now)), outcome: None, ..row };
                partitions = source.transaction_partitions(&row.id)?;
                partitions.extend(logs.iter().filter_map(|log| keys.get(log)));
                open.insert(row.id.clone(), row.clone());
            } else if is_open {
                say(&format!("note: aborted the open transaction of {:?}", row.id));
                row = aborted(row, &mut next_producer_id, self.now);
            }
            let bytes = row.id.len() + size_of_val(&*partitions);
            self.change_transaction(bytes, TransactionChange { row, partitions, offsets: None })
        })?;
        // These follow the committed offsets, which would remove them.
        let topics: HashSet<_> = source.topics.iter().map(|topic| topic.id).collect();
        source.pending_offsets(|id, group, offset| -> Result {
            let Some(row) = open.get(id).filter(|_| topics.contains(&offset.key.topic)) else {
                return Ok(());
            };
            let bytes = id.len() + group.len() + offset.metadata.len();
            let offsets = Some((group.into(), vec![offset]));
            self.change_transaction(
                bytes,
                TransactionChange { row: row.clone(), partitions: Vec::new(), offsets },
            )
        })?;
        Ok(next_producer_id)
    }

    fn change_transaction(&mut self, bytes: usize, change: TransactionChange) -> Result {
        let stored = self.import.stores().change_transaction(change);
        Ok(self.runtime.block_on(self.import.queue(bytes, stored))?)
    }
}

/// The row after a time-out. With its old epoch, the producer could commit the rest of the transaction.
fn aborted(row: TransactionRow, next_producer_id: &mut i64, now: TimestampMs) -> TransactionRow {
    let mut producer = raised(row.producer);
    // The last epoch is only for markers.
    if producer.epoch.0 == i16::MAX {
        producer = ProducerInstance::new(*next_producer_id, 0);
        *next_producer_id += 1;
    }
    TransactionRow {
        producer,
        previous: Some(row.producer),
        is_previous_fenced: false,
        started_at: open_since(&row).or(Some(now)),
        outcome: Some(Outcome::Abort),
        updated_at: now,
        ..row
    }
}

fn open_since(row: &TransactionRow) -> Option<TimestampMs> {
    row.started_at.filter(|_| row.outcome.is_none())
}

fn raised(producer: ProducerInstance) -> ProducerInstance {
    ProducerInstance::new(producer.id.0, producer.epoch.0.saturating_add(1))
}

fn key(producer: ProducerInstance) -> (i64, i16) {
    (producer.id.0, producer.epoch.0)
}
