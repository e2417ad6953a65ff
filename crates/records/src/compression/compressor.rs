//! Creates compressed batches: [`Compressor`].

use std::fmt;

use bytes::Bytes;

use super::{CompressError, Encode, EncodeFault, Level, Lz4Checksum};
use crate::batch::{BatchHeader, COMPRESSION_MASK, Compression, HEADER_SIZE, SIZE_MAX, seal};
use crate::memory::Memory;

/// Compresses batches, one after the other.
///
/// It keeps the tables of its codec and a buffer for the largest batch so far. So reusing a compressor is
/// faster than creating one for each batch.
pub struct Compressor {
    level: Level,
    encoder: Box<dyn Encode>,
    /// The batch in progress. Its contents are meaningless between two calls.
    batch: Vec<u8>,
}

impl Compressor {
    /// Creates a compressor for a [`Level`], or for a [`Compression`] at its default level.
    ///
    /// # Errors
    ///
    /// [`CompressError::FeatureOff`] if this build does not include the codec.
    pub fn new(level: impl Into<Level>) -> Result<Self, CompressError> {
        let level = level.into();
        Ok(Self { level, encoder: encoder(level, Lz4Checksum::Standard)?, batch: Vec::new() })
    }

    /// The codec and its level.
    #[must_use]
    pub fn level(&self) -> Level {
        self.level
    }

    /// Compresses `records`, the uncompressed records of a batch with this header, and returns the new batch.
    /// Its header has a new length, codec and CRC; all other fields stay the same.
    ///
    /// Like Kafka's clients, this uses the compressed form even if it is larger.
    ///
    /// # Errors
    ///
    /// [`CompressError::TooLarge`] if the result is too large for a batch, and [`CompressError::Failed`] if
    /// the library could not allocate memory.
    pub fn compress(&mut self, header: &BatchHeader, records: &[u8]) -> Result<Bytes, CompressError> {
        let compression = self.level.compression();
        self.batch.clear();
        self.batch.resize(HEADER_SIZE, 0);
        let memory = Memory::unlimited();
        self.encoder
            .start(&mut self.batch, &memory)
            .and_then(|()| self.encoder.finish(records, &mut self.batch, &memory))
            .map_err(|fault| CompressError::new(compression, fault))?;
        if self.batch.len() > SIZE_MAX {
            return Err(CompressError::TooLarge { size: self.batch.len() });
        }
        let attributes = (header.attributes & !COMPRESSION_MASK) | compression as i16;
        seal(BatchHeader { attributes, ..*header }, &mut self.batch);
        // The copy has no spare capacity, and its cost is small compared to the compression.
        Ok(Bytes::copy_from_slice(&self.batch))
    }
}

impl fmt::Debug for Compressor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Compressor").field("level", &self.level).finish_non_exhaustive()
    }
}

/// Creates the encoder of a codec.
#[cfg_attr(not(feature = "lz4"), allow(unused_variables, reason = "only lz4 uses it"))]
pub(crate) fn encoder(level: Level, checksum: Lz4Checksum) -> Result<Box<dyn Encode>, CompressError> {
    match level.compression() {
        Compression::None => Ok(Box::new(Plain)),
        #[cfg(feature = "gzip")]
        Compression::Gzip => Ok(Box::new(super::gzip::Encoder::new(level))),
        #[cfg(feature = "snappy")]
        Compression::Snappy => Ok(Box::new(super::snappy::Encoder::new())),
        #[cfg(feature = "lz4")]
        Compression::Lz4 => Ok(Box::new(super::lz4::Encoder::new(level, checksum))),
        #[cfg(feature = "zstd")]
        Compression::Zstd => Ok(Box::new(super::zstd::Encoder::new(level)?)),
        #[allow(unreachable_patterns, reason = "unreachable if all features are enabled")]
        compression => Err(CompressError::FeatureOff { compression }),
    }
}

/// Like [`encoder`], but with tables that fit into `bytes_max`, if the codec can work with smaller ones.
/// [`encoder_size`] with the same arguments is their size.
#[cfg_attr(not(feature = "zstd"), allow(unused_variables, reason = "only zstd uses it"))]
pub(crate) fn encoder_within(
    level: Level,
    checksum: Lz4Checksum,
    bytes_max: usize,
) -> Result<Box<dyn Encode>, CompressError> {
    match level.compression() {
        #[cfg(feature = "zstd")]
        Compression::Zstd => Ok(Box::new(super::zstd::Encoder::within(level, bytes_max)?)),
        _ => encoder(level, checksum),
    }
}

/// The memory for the tables of a codec, including its window, in bytes. It exceeds `bytes_max` only if the codec
/// cannot work with less.
#[cfg_attr(not(feature = "zstd"), allow(unused_variables, reason = "only zstd uses it"))]
pub(crate) fn encoder_size(level: Level, bytes_max: usize) -> usize {
    match level.compression() {
        Compression::Gzip => 384 << 10,
        Compression::Snappy => 64 << 10,
        #[cfg(feature = "lz4")]
        Compression::Lz4 => super::lz4::Encoder::size(level),
        #[cfg(feature = "zstd")]
        Compression::Zstd => super::zstd::Tables::within(level, bytes_max).size,
        #[allow(unreachable_patterns, reason = "unreachable if all features are enabled")]
        Compression::None | Compression::Lz4 | Compression::Zstd => 0,
    }
}

/// No compression.
struct Plain;

impl Encode for Plain {
    fn start(&mut self, _: &mut Vec<u8>, _: &Memory) -> Result<(), EncodeFault> {
        Ok(())
    }

    fn write(&mut self, part: &[u8], out: &mut Vec<u8>, memory: &Memory) -> Result<(), EncodeFault> {
        memory.reserve(out, part.len())?;
        out.extend_from_slice(part);
        Ok(())
    }

    fn finish(&mut self, part: &[u8], out: &mut Vec<u8>, memory: &Memory) -> Result<(), EncodeFault> {
        self.write(part, out, memory)
    }
}
