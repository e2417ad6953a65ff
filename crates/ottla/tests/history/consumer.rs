//! Reads records and committed offsets as a Kafka consumer does, and records what an application would get.

use std::collections::BTreeSet;

use ottla_protocol::{ErrorCode, Records, messages::fetch::PartitionData};
use ottla_records::{BatchError, Batches, ControlRecord, RecordBatch};

use super::{
    connection::{Connection, Failure, Outcome},
    events::{Event, History, Isolation, Partition, Poll, RecordId, TxnId},
    requests::{EARLIEST, LATEST},
};

/// A consumer of one partition.
pub struct Consumer {
    pub partition: Partition,
    pub isolation: Isolation,
    pub position: i64,
}

impl Consumer {
    pub fn poll(&mut self, connection: &mut Connection<'_>, history: &History, max_bytes: i32) -> Outcome {
        let Self { partition, isolation, position } = *self;
        match connection.fetch(partition, isolation, position, max_bytes) {
            Err(Failure::Refused(ErrorCode::OFFSET_OUT_OF_RANGE)) => {
                self.position = connection.list_offset(partition, isolation, EARLIEST)?;
                if self.position <= position {
                    history
                        .record(Event::WrongAnswer(format!("{position} of {partition:?} is out of range")));
                }
            }
            data => {
                let data = data?;
                let records = self.deliver(&data);
                let stored: i32 =
                    batches(&data.records).iter().map(|batch| batch.header().record_count).sum();
                if i64::from(stored) < self.position - position {
                    history.record(Event::Gap);
                }
                let passed = position..self.position;
                if !passed.is_empty() || !records.is_empty() {
                    history.record(Event::Polled(Poll { partition, isolation, passed, records }));
                }
            }
        }
        Ok(())
    }

    /// Polls up to the end of the partition, or until a poll makes no progress.
    pub fn drain(&mut self, connection: &mut Connection<'_>, history: &History) -> Outcome {
        let end = connection.list_offset(self.partition, Isolation::Uncommitted, LATEST)?;
        let mut before = -1;
        while before < self.position && self.position < end {
            before = self.position;
            self.poll(connection, history, 1 << 20)?;
        }
        Ok(())
    }

    /// Drops markers and aborted batches, and advances the position. Like Kafka's consumer, it knows an aborted
    /// batch only from the list in the same response.
    fn deliver(&mut self, data: &PartitionData) -> Vec<(i64, RecordId)> {
        let from = self.position;
        let mut ahead = data.aborted_transactions.clone().unwrap_or_default();
        let mut aborting = BTreeSet::new();
        let mut delivered = Vec::new();
        for batch in batches(&data.records) {
            batch.check_crc().unwrap();
            let header = batch.header();
            let producer = header.producer_id.0;
            let last = header.last_offset().0;
            self.position = self.position.max(last + 1);
            aborting.extend(ahead.extract_if(.., |txn| txn.first_offset <= last).map(|txn| txn.producer_id));
            let is_dropped = self.isolation == Isolation::Committed
                && header.is_transactional()
                && aborting.contains(&producer);
            for record in batch.records().unwrap().map(Result::unwrap) {
                // A fetch from the middle of a batch returns the whole batch.
                let is_before = record.offset.0 < from && from <= last;
                if header.is_control() {
                    if let ControlRecord::Abort { .. } = ControlRecord::parse(&record).unwrap() {
                        aborting.remove(&producer);
                    }
                } else if !is_dropped && !is_before {
                    let id = RecordId::from_header(record.headers.clone().next().unwrap().value.unwrap());
                    assert_eq!(record.key, Some(&id.key()[..]));
                    delivered.push((record.offset.0, id));
                }
            }
        }
        delivered
    }
}

/// Reads the offset of a producer's group. Returns false if a transaction with offsets is pending.
pub fn fetch_offset(
    connection: &mut Connection<'_>,
    history: &History,
    producer: u32,
    require_stable: bool,
) -> Outcome<bool> {
    let stable_since = require_stable.then(|| history.len());
    match connection.fetch_offset(producer, require_stable) {
        Err(Failure::Refused(ErrorCode::UNSTABLE_OFFSET_COMMIT)) if require_stable => Ok(false),
        number => {
            history
                .record(Event::OffsetFetched { offset: TxnId { producer, number: number? }, stable_since });
            Ok(true)
        }
    }
}

/// The whole batches. A response may end with a part of one.
pub fn batches(records: &Records) -> Vec<RecordBatch> {
    let Records::Bytes(bytes) = records else { return Vec::new() };
    Batches::new(bytes.clone())
        .filter(|batch| !matches!(batch, Err(BatchError::Torn { .. })))
        .map(Result::unwrap)
        .collect()
}
