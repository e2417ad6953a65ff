//! Kafka record batches (format v2, "magic 2") over bytes, and the newtypes for offsets, ids and epochs that
//! all crates of Ottla share.
//!
//! | module | contents |
//! |---|---|
//! | [`ids`] | newtypes: [`Offset`], [`LeaderEpoch`], [`ProducerId`], [`TopicId`], … |
//! | [`batch`] | the layout of a batch, [`BatchHeader`], [`RecordBatch`] and [`BatchError`] |
//! | [`produced`] | [`check_produced`]: the checks of a broker before it accepts a batch from a client |
//! | [`copied`] | batches that a mirror copies with their offsets |
//! | [`patch`] | [`BatchMut`]: the changes of a broker to a batch that it has accepted |
//! | [`walk`] | iterators over the records of a batch and over the batches of a buffer |
//! | [`builder`] | [`BatchBuilder`]: builds batches |
//! | [`compression`] | [`Compressor`] and [`Decompressor`]: gzip, snappy, lz4 and zstd, each a feature |
//! | [`convert`] | the message formats before record batches: [`upgrade`], [`downgrade`] and [`recompress`] |
//! | `by_time` | [`find_by_time`] and [`greatest_timestamp`] |
//! | [`control`] | [`ControlRecord`]: the markers that end a transaction |
//! | [`crc`] | CRC-32C |
//! | [`key_hash`] | the hashes by which producers choose partitions |
//!
//! Architecture invariants: this crate does no I/O and reads no clock. Lengths and counts from clients or
//! files never determine an allocation or cause a panic: each is checked against the bytes that are present.
//! Parsing copies nothing; its results borrow from the batch.

#![warn(missing_docs)]

pub mod batch;
pub mod builder;
mod by_time;
pub mod compression;
pub mod control;
pub mod convert;
pub mod copied;
pub mod crc;
pub mod ids;
pub mod key_hash;
mod memory;
pub mod patch;
pub mod produced;
mod varint;
pub mod walk;

pub use batch::{BatchError, BatchHeader, Compression, RecordBatch, RecordFault, TimestampType};
pub use builder::{BatchBuilder, BuildError, NewHeader, NewRecord};
pub use by_time::{find_by_time, greatest_timestamp};
pub use compression::{CompressError, Compressor, DecompressError, Decompressor, Level, LevelError, Pieces};
pub use control::{ControlError, ControlRecord, Marker, Outcome, ProducerInstance};
pub use convert::{
    ConvertError, FetchedMessages, MessageFault, MessageFormat, downgrade, is_message_set, recompress,
    recompress_produced, upgrade,
};
pub use ids::{
    LeaderEpoch, LogId, Offset, ParseTopicIdError, PartitionIndex, ProducerEpoch, ProducerId, Sequence,
    TimestampMs, TopicId,
};
pub use patch::BatchMut;
pub use produced::{Checked, ProduceLimits, check_produced, check_produced_with, invalid_records};
pub use walk::{Batches, Header, Headers, Mark, Record, Records};
