//! Converts between record batches (format 2) and Kafka's older message formats 0 and 1.
//!
//! Clients that are older than Kafka 0.11 write and read these formats. The broker only stores batches.
//! [`upgrade`] converts messages from producers to a batch, and [`downgrade`] converts a batch to messages
//! for consumers. [`recompress`] changes the codec of a batch to one that a consumer can read, and
//! [`recompress_produced`] to the one of the topic that a producer writes to. [`FetchedMessages`] lets a client
//! read the old logs of other brokers.
//!
//! | module | contents |
//! |---|---|
//! | `message` | the layout of a message and its checks |
//! | `up`, `down`, `recompress`, `produced`, `fetched` | the five conversions |
//! | `filter` | removes records from a batch |
//! | `input`, `decompressed` | decompress the input piece by piece, or record by record |
//! | `output` | compresses the output piece by piece |
//!
//! Architecture invariants: a conversion holds some pieces, at most one record, the state of its codecs and the
//! result, whatever the decompressed size of the records. All of this stays within the `memory_max` of the
//! call; otherwise the conversion fails with [`ConvertError::Memory`]. Its time grows with the decompressed
//! size. Checksums are verified before new ones are computed, so damaged data never becomes valid.

pub(crate) mod decompressed;
mod down;
mod fetched;
mod filter;
mod input;
mod message;
mod output;
mod produced;
mod recompress;
mod repack;
mod up;

use thiserror::Error;

use crate::batch::{BatchError, COMPRESSION_MASK, Compression, MAGIC_AT, RecordFault};
use crate::compression::{CompressError, DecompressError, EncodeFault};
use crate::memory::OutOfMemory;

pub use down::downgrade;
pub use fetched::FetchedMessages;
pub use filter::{BatchFilter, RecordKey};
pub use message::MessageFault;
pub use produced::{
    DECOMPRESSED_MAX, FAULTS_MAX, check_all_records, read_produced, recompress_produced,
    usual_recompression_memory,
};
pub use recompress::recompress;
pub use repack::{Repacked, Repacker};
pub use up::upgrade;

/// The formats before record batches. The numbers are Kafka's magic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum MessageFormat {
    /// Messages without timestamps.
    V0 = 0,
    /// Messages with timestamps (KIP-32, Kafka 0.10).
    V1 = 1,
}

/// Whether records from a producer are in format 0 or 1, so that they need [`upgrade`].
#[must_use]
pub fn is_message_set(bytes: &[u8]) -> bool {
    matches!(bytes.get(MAGIC_AT), Some(0 | 1))
}

/// Whether the messages of a set are compressed. Only the first one is checked: [`upgrade`] rejects any
/// message after a compressed one.
#[must_use]
pub fn is_compressed(messages: &[u8]) -> bool {
    messages.get(MAGIC_AT + 1).is_some_and(|attributes| i16::from(*attributes) & COMPRESSION_MASK != 0)
}

/// The `memory_max` that usually suffices to convert `size` bytes. Records that compress very well need more.
#[must_use]
pub fn usual_memory(size: usize) -> usize {
    // Most of the constant is for the tables of gzip and the window of zstd.
    (1 << 20) + size.saturating_mul(4)
}

/// Why records could not be converted.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ConvertError {
    /// The conversion needs more than `memory_max`. It can be repeated with more.
    #[error("converting the records needs more memory than the limit allows")]
    Memory,
    /// The message set is empty.
    #[error("there are no messages")]
    NoMessages,
    /// A message is invalid.
    #[error("the message at index {index} is invalid: {fault}")]
    Message {
        /// The index of the message, starting with 0. For compressed messages, it is the index inside the
        /// wrapper.
        index: u32,
        /// The reason.
        fault: MessageFault,
    },
    /// The message that contains the compressed ones is invalid.
    #[error("the message that contains the compressed ones is invalid: {fault}")]
    Wrapper {
        /// The reason.
        fault: MessageFault,
    },
    /// The batch is invalid.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// Records of a compressed batch are invalid.
    #[error("{} records of the batch are invalid, the first one at index {}", .0.len(), .0.first().map_or(0, |(index, _)| *index))]
    Records(Vec<(u32, RecordFault)>),
    /// The records could not be decompressed.
    #[error(transparent)]
    Decompress(#[from] DecompressError),
    /// The records could not be compressed.
    #[error(transparent)]
    Compress(#[from] CompressError),
    /// The records have too many bytes when they are not compressed.
    #[error("without compression, the records have more than {limit} bytes, which is the maximum")]
    Decompressed {
        /// The maximum size of the uncompressed records in bytes.
        limit: usize,
    },
    /// The result would exceed the maximum of its length field.
    #[error("the converted records would be larger than their format allows")]
    TooLarge,
}

impl From<OutOfMemory> for ConvertError {
    fn from(_: OutOfMemory) -> Self {
        Self::Memory
    }
}

impl ConvertError {
    fn encode(compression: Compression, fault: EncodeFault) -> Self {
        match fault {
            EncodeFault::Memory => Self::Memory,
            EncodeFault::Failed(reason) => CompressError::Failed { compression, reason }.into(),
        }
    }
}
