//! Compression of the records in a batch. [`Compressor`] writes them, [`Decompressor`] reads them.
//!
//! | codec | feature | written format | accepted formats |
//! |---|---|---|---|
//! | gzip | `gzip` | one member | one or more members |
//! | snappy | `snappy` | xerial's framing with blocks of 32 KiB, like Kafka's Java client | this framing, or a single block without it |
//! | lz4 | `lz4` | one frame with independent blocks of 64 KiB | one frame with independent or linked blocks |
//! | zstd | `zstd` | one frame with its content size | one or more frames, including skippable ones |
//!
//! If the feature of a codec is disabled, using the codec returns an error that names the feature. No feature
//! is enabled by default.
//!
//! Architecture invariants: decompression returns pieces into the caller's buffer and never exceeds the
//! caller's limit. Apart from that, a decompressor holds at most one snappy or lz4 block, or the window of
//! gzip or zstd. This memory is bounded by a constant plus the limit, and by the size that the compressed
//! bytes can really expand to. Sizes in frame headers alone allocate nothing. The time is bounded in the same
//! way by the compressed bytes and the limit. Only a small part of the memory is kept between batches, and
//! only if the caller keeps the [`Decompressor`].
//!
//! Bytes after the last frame are an error. Kafka's Java client ignores them after gzip and lz4, librdkafka
//! rejects them after lz4, and no client is known to write them.

mod compressor;
mod decompressor;
#[cfg(feature = "gzip")]
mod gzip;
pub(crate) mod head;
mod level;
#[cfg(feature = "lz4")]
mod lz4;
#[cfg(feature = "snappy")]
mod snappy;
#[cfg(feature = "snappy")]
mod snappy_large;
#[cfg(feature = "zstd")]
mod zstd;

pub use compressor::Compressor;
pub(crate) use compressor::{encoder_size, encoder_within};
pub use decompressor::{DecompressError, Decompressor, Pieces};
pub use level::{Level, LevelError};

use thiserror::Error;

use crate::{
    batch::Compression,
    memory::{Memory, OutOfMemory},
};

/// The encoder of a codec. It keeps its tables between batches.
///
/// The records of a batch come in one or more parts. The size of each part except the last is a multiple of
/// [`PART_SIZE`]. So codecs that compress in blocks need no buffer of their own.
pub(crate) trait Encode: Send {
    /// Starts a new batch, whatever the state of the previous one.
    fn start(&mut self, out: &mut Vec<u8>, memory: &Memory) -> Result<(), EncodeFault>;

    /// Compresses a part of the records and appends the result to `out`. Some of it may be appended with the
    /// next part.
    fn write(&mut self, part: &[u8], out: &mut Vec<u8>, memory: &Memory) -> Result<(), EncodeFault>;

    /// Compresses and appends the last part, which may be empty, and the end of the format.
    fn finish(&mut self, part: &[u8], out: &mut Vec<u8>, memory: &Memory) -> Result<(), EncodeFault>;
}

/// The size unit of the parts for an [`Encode`]: the size of the largest blocks that any codec writes.
pub(crate) const PART_SIZE: usize = 64 << 10;

/// Why an [`Encode`] failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(dead_code, reason = "not every codec fails")]
pub(crate) enum EncodeFault {
    /// The output needs more memory than the limit allows.
    Memory,
    /// The library failed for this reason.
    Failed(&'static str),
}

impl From<OutOfMemory> for EncodeFault {
    fn from(_: OutOfMemory) -> Self {
        Self::Memory
    }
}

/// Why a batch could not be compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CompressError {
    /// This build does not include the codec.
    #[error(
        "this program was built without {compression}: enable the feature `{compression}`, or use another codec"
    )]
    FeatureOff {
        /// The codec. The feature has the same name.
        compression: Compression,
    },
    /// The batch would exceed the maximum of its length field.
    #[error("the compressed record batch would have {size} bytes, which is too large: make smaller batches")]
    TooLarge {
        /// The size that the batch would have, in bytes.
        size: usize,
    },
    /// The library failed. The only possible cause is a lack of memory.
    #[error("{compression} could not compress the record batch: {reason}")]
    Failed {
        /// The codec.
        compression: Compression,
        /// The error message of the library.
        reason: &'static str,
    },
}

impl CompressError {
    fn new(compression: Compression, fault: EncodeFault) -> Self {
        let reason = match fault {
            EncodeFault::Failed(reason) => reason,
            EncodeFault::Memory => "there is not enough memory for the result",
        };
        Self::Failed { compression, reason }
    }
}

/// The decoder of a codec, which reads the bytes that it was created with.
trait Decode: Send {
    /// Writes the next bytes into `piece` and returns their number: 0 only after the last byte. `piece` has
    /// at least one byte, and at most `limits.output`.
    fn decode(&mut self, piece: &mut [u8], limits: DecodeLimits) -> Result<usize, Fault>;

    /// The memory for its blocks and windows in bytes; 0 if they never exceed 32 KiB.
    fn allocated(&self) -> usize;
}

/// An error of a [`Decode`].
#[derive(Debug)]
#[cfg_attr(
    not(all(feature = "gzip", feature = "snappy", feature = "lz4", feature = "zstd")),
    allow(dead_code, reason = "not every codec reports all of them")
)]
enum Fault {
    /// The result does not fit into the limits.
    TooLarge,
    /// The data is incomplete.
    CutOff,
    /// The data is invalid.
    Damaged(String),
    /// The number of bytes after the end of the data.
    Trailing(usize),
    /// The library failed for this reason.
    Failed(&'static str),
}

/// The limits for a [`Decode`].
#[derive(Clone, Copy, Debug)]
#[allow(dead_code, reason = "not every codec needs it")]
struct DecodeLimits {
    /// The maximum number of bytes that it may still return.
    output: usize,
    /// The maximum memory for its blocks and windows, in bytes.
    memory: usize,
}

/// The bytes that the checksum of an lz4 frame descriptor covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Lz4Checksum {
    /// The descriptor, as the format specifies.
    #[default]
    Standard,
    /// The descriptor and the magic before it. Kafka's clients did this in messages of format 0. Other
    /// clients wrote the correct checksum there, so it is not checked.
    Format0,
}

/// The memory that a [`Decompressor`] keeps between batches: at most this many bytes for a block, and the
/// same for zstd. That suffices for the window of the usual zstd levels.
#[cfg(any(feature = "snappy", feature = "lz4", feature = "zstd"))]
const KEPT_MAX: usize = 4 << 20;

/// The last decompressed block of a codec with blocks, while its bytes are returned.
#[cfg(any(feature = "snappy", feature = "lz4"))]
struct Block<'a> {
    bytes: &'a mut Vec<u8>,
    given: usize,
    end: usize,
}

#[cfg(any(feature = "snappy", feature = "lz4"))]
impl<'a> Block<'a> {
    /// Starts without a block. `bytes` is the buffer for the blocks; its contents are ignored.
    fn new(bytes: &'a mut Vec<u8>) -> Self {
        Self { bytes, given: 0, end: 0 }
    }

    /// Replaces the block. `decode` writes it into a buffer of `size` bytes and returns its length.
    fn fill<E>(
        &mut self,
        size: usize,
        decode: impl FnOnce(&mut [u8]) -> Result<usize, E>,
    ) -> Result<&[u8], E> {
        self.given = 0;
        self.end = 0;
        if self.bytes.len() < size {
            // Free the old block first, so that there are never two.
            *self.bytes = Vec::new();
            *self.bytes = vec![0; size];
        }
        self.end = decode(&mut self.bytes[..size])?;
        Ok(&self.bytes[..self.end])
    }

    fn allocated(&self) -> usize {
        self.bytes.capacity()
    }

    /// Copies the next bytes of the block into `piece`, as many as fit, and returns their number.
    fn give(&mut self, piece: &mut [u8]) -> usize {
        let size = piece.len().min(self.end - self.given);
        piece[..size].copy_from_slice(&self.bytes[self.given..self.given + size]);
        self.given += size;
        size
    }
}

#[cfg(any(feature = "snappy", feature = "lz4"))]
impl Drop for Block<'_> {
    fn drop(&mut self) {
        if self.bytes.capacity() > KEPT_MAX {
            *self.bytes = Vec::new();
        }
    }
}

/// Removes the first `size` bytes from `input` and returns them.
#[cfg(any(feature = "snappy", feature = "lz4"))]
fn take<'a>(input: &mut &'a [u8], size: usize) -> Result<&'a [u8], Fault> {
    let (taken, rest) = input.split_at_checked(size).ok_or(Fault::CutOff)?;
    *input = rest;
    Ok(taken)
}

/// Removes the first `SIZE` bytes from `input` and returns them.
#[cfg(any(feature = "snappy", feature = "lz4"))]
fn take_array<const SIZE: usize>(input: &mut &[u8]) -> Result<[u8; SIZE], Fault> {
    let mut array = [0; SIZE];
    array.copy_from_slice(take(input, SIZE)?);
    Ok(array)
}
