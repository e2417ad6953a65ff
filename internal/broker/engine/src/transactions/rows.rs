//! The records of transactional ids as rows of the store, and back.

use std::{sync::Arc, time::Duration};

use ottla_coordinator::{
    assignor::TopicPartition,
    transaction::{Change, Now, Phase, Previous, Record, State, Transaction},
};
use ottla_storage::{GroupStore, OffsetKey, StateStoreError, TransactionChange, TransactionRow};

/// How many rows are read at a time.
const PAGE: usize = 250;

/// Records with their ids.
type Page = Vec<(Arc<str>, Record)>;

/// Reads all records, sorted by id.
#[derive(Default)]
pub(super) struct Pages {
    next: String,
}

impl Pages {
    /// The next records; `None` at the end.
    pub(super) async fn next(&mut self, store: &dyn GroupStore) -> Result<Option<Page>, StateStoreError> {
        let rows = store.load_transactions(&self.next, PAGE).await?;
        let Some(last) = rows.last() else { return Ok(None) };
        self.next = format!("{}\0", last.id);
        Ok(Some(rows.iter().map(|row| (row.id.clone(), to_record(row))).collect()))
    }
}

/// The stored state of one id.
pub(super) async fn restore(
    store: &dyn GroupStore,
    id: &str,
    now: Now,
) -> Result<Option<Transaction>, StateStoreError> {
    let rows = store.load_transactions(id, 1).await?;
    let Some(record) = rows.iter().find(|row| *row.id == *id).map(to_record) else { return Ok(None) };
    let partitions = if record.state() == State::Ongoing { partitions(store, id).await? } else { Vec::new() };
    Ok(Some(Transaction::restore(record, partitions, now)))
}

/// The stored partitions of an open transaction.
pub(super) async fn partitions(
    store: &dyn GroupStore,
    id: &str,
) -> Result<Vec<TopicPartition>, StateStoreError> {
    Ok(store
        .transaction_partitions(id)
        .await?
        .iter()
        .map(|key| TopicPartition::new(key.topic, key.partition))
        .collect())
}

pub(super) fn to_stored(id: &Arc<str>, Change { record, partitions, .. }: &Change) -> TransactionChange {
    let row = TransactionRow {
        id: id.clone(),
        producer: record.producer,
        previous: record.previous.map(|it| it.producer),
        is_previous_fenced: record.previous.is_some_and(|it| it.is_fenced),
        timeout_ms: i32::try_from(record.timeout.as_millis()).unwrap_or(i32::MAX),
        started_at: record.started_at(),
        outcome: record.marker().map(|marker| marker.outcome),
        updated_at: record.updated_at,
    };
    let partitions =
        partitions.iter().map(|it| OffsetKey { topic: it.topic, partition: it.partition }).collect();
    TransactionChange { row, partitions, offsets: None }
}

pub(super) fn to_record(row: &TransactionRow) -> Record {
    Record {
        producer: row.producer,
        previous: row.previous.map(|producer| Previous { producer, is_fenced: row.is_previous_fenced }),
        timeout: Duration::from_millis(row.timeout_ms.unsigned_abs().into()),
        phase: match (row.started_at, row.outcome) {
            (None, _) => Phase::Empty,
            (Some(started_at), None) => Phase::Open { started_at },
            (Some(started_at), Some(outcome)) => Phase::Ended { started_at, outcome },
        },
        updated_at: row.updated_at,
    }
}
