//! The largest record that the broker opens, the memory that guarantees it, and the error for a larger record.

use std::io;

use ottla_records::{BatchHeader, ConvertError, Offset};
use thiserror::Error;

/// Readers open records that exceed the limit by this much, because a dead letter adds headers to its record.
pub const HEADROOM_BYTES: usize = 64 << 10;
/// A decoder usually needs no more than this. The Java client gives zstd a window of 2 MiB.
pub const DECODER_BYTES: usize = 3 * MIB;

const MIB: usize = 1 << 20;
/// The format of a batch allows no more bytes.
const SIZE_MAX: usize = i32::MAX as usize;
/// The budget is this many times the largest record.
const BUDGET_PER_RECORD: usize = 8;
/// The budget is at least this many times the largest batch.
const BUDGET_PER_BATCH: usize = 4;
/// A window of 8 MiB, the tables of an encoder, and the headroom.
const CODEC_BYTES: usize = 16 * MIB;

/// The sizes of the workers' pools, in bytes. Nothing is allocated in advance.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct WorkerLimits {
    /// The largest record that the broker decompresses, with its key and headers. An uncompressed batch needs no buffer for
    /// its records, so only the size of a batch limits them.
    pub record_bytes_max: usize,
    /// The reserve for small jobs that keep no memory after their end.
    pub small: usize,
    /// For jobs that run side by side.
    pub ordinary: usize,
    /// For one job at a time. It holds the largest batch, the largest record, a copy of that record, and the codecs.
    pub large: usize,
}

impl WorkerLimits {
    /// The limits for a `memory.budget`.
    pub fn of(budget_bytes: usize) -> Self {
        let record_bytes_max = (budget_bytes / BUDGET_PER_RECORD).clamp(8 * MIB, SIZE_MAX);
        Self {
            record_bytes_max,
            small: 4 * MIB,
            ordinary: record_bytes_max,
            large: (budget_bytes / BUDGET_PER_BATCH).min(SIZE_MAX) + 2 * record_bytes_max + CODEC_BYTES,
        }
    }

    /// The most memory that all jobs can take together.
    pub fn total(&self) -> usize {
        (self.small + self.ordinary).saturating_add(self.large)
    }

    /// The error for a batch that the largest job cannot open. A codec does not say how much memory it lacks, so this
    /// at least doubles the largest record.
    pub fn batch_too_large(&self, header: &BatchHeader) -> RecordTooLarge {
        let bytes =
            header.length.div_ceil(BUDGET_PER_RECORD / BUDGET_PER_BATCH).max(2 * self.record_bytes_max);
        RecordTooLarge { next: header.next_offset(), ..RecordTooLarge::new(header.base_offset, bytes) }
    }

    /// The error for a batch on which a codec has failed.
    pub fn unreadable(&self, header: &BatchHeader, error: ConvertError) -> UnreadableBatch {
        match error {
            ConvertError::Memory => UnreadableBatch::TooLarge(self.batch_too_large(header)),
            error => UnreadableBatch::Invalid(header.base_offset, error),
        }
    }
}

impl Default for WorkerLimits {
    fn default() -> Self {
        Self::of(256 * MIB)
    }
}

/// The broker cannot open a record with its memory budget.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("the record at offset {offset} needs a memory.budget of at least {} MiB", budget_bytes / MIB)]
pub struct RecordTooLarge {
    /// The record's offset.
    pub offset: Offset,
    /// A reader that skips the record continues here.
    pub next: Offset,
    /// The budget that it needs, rounded up to whole MiB.
    pub budget_bytes: usize,
}

impl RecordTooLarge {
    /// The error for a record of this uncompressed size.
    pub fn new(offset: Offset, record_bytes: usize) -> Self {
        let budget_bytes = record_bytes.div_ceil(MIB / BUDGET_PER_RECORD).saturating_mul(MIB);
        Self { offset, next: offset.plus(1), budget_bytes }
    }
}

/// The broker cannot open a stored batch.
#[derive(Clone, Debug, Error)]
pub enum UnreadableBatch {
    /// The batch needs more memory.
    #[error(transparent)]
    TooLarge(RecordTooLarge),
    /// The batch at this offset is invalid.
    #[error("the batch at offset {0} cannot be read: {1}")]
    Invalid(Offset, ConvertError),
}

impl From<UnreadableBatch> for io::Error {
    fn from(error: UnreadableBatch) -> Self {
        Self::other(error)
    }
}
