//! Control records, with which brokers end a transaction (KIP-98). They are stored between the records of
//! clients.
//!
//! Key: version (2 bytes, 0), type (2 bytes: 0 abort, 1 commit). Value: version (2 bytes, 0), epoch of the
//! transaction coordinator (4 bytes). A control record is the only record of its batch, which has the control
//! flag. Later versions can only append fields, so readers ignore additional bytes.

use bytes::Bytes;
use thiserror::Error;

use crate::batch::{BatchHeader, HEADER_SIZE};
use crate::builder::{BatchBuilder, BuildError, NewRecord};
use crate::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use crate::walk::{Record, Records};

/// The version to write in keys and values.
const VERSION: i16 = 0;
const ABORT: i16 = 0;
const COMMIT: i16 = 1;

/// How a transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Its records and offsets count.
    Commit,
    /// Consumers of committed records skip its records, and its offsets are dropped.
    Abort,
}

impl Outcome {
    /// The outcome in a marker. `None` for any other batch.
    #[must_use]
    pub fn of(header: &BatchHeader, batch: &[u8]) -> Option<Self> {
        let payload = batch.get(HEADER_SIZE..header.length).filter(|_| header.is_control())?;
        let record = Records::new(header, payload).ok()?.next()?.ok()?;
        match ControlRecord::parse(&record).ok()? {
            ControlRecord::Commit { .. } => Some(Self::Commit),
            ControlRecord::Abort { .. } => Some(Self::Abort),
            ControlRecord::Other { .. } => None,
        }
    }
}

/// A producer in one epoch. A higher epoch fences the lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerInstance {
    /// The producer id.
    pub id: ProducerId,
    /// The epoch.
    pub epoch: ProducerEpoch,
}

impl ProducerInstance {
    /// The producer with this id and epoch.
    #[must_use]
    pub fn new(id: i64, epoch: i16) -> Self {
        Self { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
    }

    /// The producer that wrote a batch.
    #[must_use]
    pub fn of(header: &BatchHeader) -> Self {
        Self { id: header.producer_id, epoch: header.producer_epoch }
    }
}

/// Ends a producer's transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The producer.
    pub producer: ProducerInstance,
    /// How the transaction ends.
    pub outcome: Outcome,
}

impl Marker {
    /// The marker as a batch at offset 0.
    #[must_use]
    pub fn to_batch(self, timestamp: TimestampMs, coordinator_epoch: i32) -> Bytes {
        let batch = if self.outcome == Outcome::Commit { commit_batch } else { abort_batch };
        batch(
            Offset::ZERO,
            LeaderEpoch::NONE,
            timestamp,
            (self.producer.id, self.producer.epoch),
            coordinator_epoch,
        )
    }
}

/// A control record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControlRecord {
    /// Aborts the transaction of this producer.
    Abort {
        /// The epoch of the transaction coordinator that decided this. It fences off earlier epochs.
        coordinator_epoch: i32,
    },
    /// Commits the transaction of this producer.
    Commit {
        /// The epoch of the transaction coordinator that decided this. It fences off earlier epochs.
        coordinator_epoch: i32,
    },
    /// A record of another type, for example from the log of a KRaft controller. Consumers skip it.
    Other {
        /// The type: at least 2, or negative.
        type_id: i16,
    },
}

/// Why a record in a control batch is not a control record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ControlError {
    /// The key is missing or too short.
    #[error("the key of a control record has {size} bytes, which is too short for a version and a type")]
    Key {
        /// The size of the key in bytes; 0 if there is none.
        size: usize,
    },
    /// The record ends a transaction, but its value is missing or too short.
    #[error(
        "the value of a transaction marker has {size} bytes, which is too short for a version and an epoch"
    )]
    Value {
        /// The size of the value in bytes; 0 if there is none.
        size: usize,
    },
    /// The version of the key or value is negative.
    #[error("the version of a control record is {version}")]
    Version {
        /// The version.
        version: i16,
    },
}

impl ControlRecord {
    /// Reads a record of a control batch.
    ///
    /// # Errors
    ///
    /// [`ControlError`] if the key or the value is too short or has a negative version.
    pub fn parse(record: &Record<'_>) -> Result<Self, ControlError> {
        let key = record.key.unwrap_or_default();
        let Some(&[v0, v1, t0, t1]) = key.first_chunk() else {
            return Err(ControlError::Key { size: key.len() });
        };
        check_version(i16::from_be_bytes([v0, v1]))?;
        match i16::from_be_bytes([t0, t1]) {
            ABORT => Ok(Self::Abort { coordinator_epoch: coordinator_epoch(record)? }),
            COMMIT => Ok(Self::Commit { coordinator_epoch: coordinator_epoch(record)? }),
            type_id => Ok(Self::Other { type_id }),
        }
    }
}

/// The batch that aborts a producer's transaction in one partition.
///
/// `offset` is the offset of the marker, and `timestamp` is the time of the coordinator's decision.
#[must_use]
pub fn abort_batch(
    offset: Offset,
    leader_epoch: LeaderEpoch,
    timestamp: TimestampMs,
    producer: (ProducerId, ProducerEpoch),
    coordinator_epoch: i32,
) -> Bytes {
    marker_batch(offset, leader_epoch, timestamp, producer, ABORT, coordinator_epoch)
}

/// The batch that commits a producer's transaction in one partition.
///
/// `offset` is the offset of the marker, and `timestamp` is the time of the coordinator's decision.
#[must_use]
pub fn commit_batch(
    offset: Offset,
    leader_epoch: LeaderEpoch,
    timestamp: TimestampMs,
    producer: (ProducerId, ProducerEpoch),
    coordinator_epoch: i32,
) -> Bytes {
    marker_batch(offset, leader_epoch, timestamp, producer, COMMIT, coordinator_epoch)
}

fn marker_batch(
    offset: Offset,
    leader_epoch: LeaderEpoch,
    timestamp: TimestampMs,
    (producer_id, producer_epoch): (ProducerId, ProducerEpoch),
    type_id: i16,
    coordinator_epoch: i32,
) -> Bytes {
    let key = [VERSION.to_be_bytes(), type_id.to_be_bytes()].concat();
    let value = [&VERSION.to_be_bytes()[..], &coordinator_epoch.to_be_bytes()].concat();
    let mut batch = BatchBuilder::new()
        .base_offset(offset)
        .leader_epoch(leader_epoch)
        // Markers have no sequence numbers, because clients cannot lose or repeat them.
        .producer(producer_id, producer_epoch, Sequence::NONE)
        .transactional()
        .control();
    let marker = NewRecord { timestamp, key: Some(&key), value: Some(&value), headers: &[] };
    let built: Result<Bytes, BuildError> = batch.push(&marker).and_then(|()| batch.build());
    built.expect("one record of 17 bytes fits into a batch")
}

fn coordinator_epoch(record: &Record<'_>) -> Result<i32, ControlError> {
    let value = record.value.unwrap_or_default();
    let Some(&[v0, v1, e0, e1, e2, e3]) = value.first_chunk() else {
        return Err(ControlError::Value { size: value.len() });
    };
    check_version(i16::from_be_bytes([v0, v1]))?;
    Ok(i32::from_be_bytes([e0, e1, e2, e3]))
}

fn check_version(version: i16) -> Result<(), ControlError> {
    if version < VERSION { Err(ControlError::Version { version }) } else { Ok(()) }
}
