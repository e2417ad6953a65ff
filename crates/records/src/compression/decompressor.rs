//! Decompresses records within limits: [`Decompressor`].

use std::fmt;

use thiserror::Error;

use super::{Decode, DecodeLimits, Fault, Lz4Checksum};
use crate::batch::Compression;

/// The maximum size of the pieces in [`Decompressor::decompress`].
const PIECE_MAX: usize = 64 << 10;
/// The minimum size of these pieces, unless the limit is lower.
const PIECE_MIN: usize = 1 << 10;

/// Decompresses the records of batches, one batch after the other.
///
/// It keeps buffers and the state of zstd, at most 8 MiB. So reusing a decompressor is faster than creating
/// one for each batch.
#[derive(Default)]
pub struct Decompressor {
    #[cfg(any(feature = "snappy", feature = "lz4"))]
    block: Vec<u8>,
    #[cfg(feature = "zstd")]
    zstd: super::zstd::Context,
}

impl Decompressor {
    /// A decompressor for all codecs in this build.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Decompresses `records`, the [payload] of a batch, piece by piece. The result may have at most `limit`
    /// bytes.
    ///
    /// [payload]: crate::RecordBatch::payload
    ///
    /// # Errors
    ///
    /// [`DecompressError::FeatureOff`] if this build does not include the codec.
    pub fn pieces<'a>(
        &'a mut self,
        compression: Compression,
        records: &'a [u8],
        limit: usize,
    ) -> Result<Pieces<'a>, DecompressError> {
        let pieces = self.all_pieces(compression, Lz4Checksum::Standard, records)?;
        Ok(Pieces { limit, ..pieces })
    }

    /// Like [`Decompressor::pieces`], but without a limit, and with a choice of the lz4 checksum.
    pub(crate) fn all_pieces<'a>(
        &'a mut self,
        compression: Compression,
        checksum: Lz4Checksum,
        records: &'a [u8],
    ) -> Result<Pieces<'a>, DecompressError> {
        let decoder = self.decoder(compression, checksum, records)?;
        Ok(Pieces { compression, decoder, limit: usize::MAX, memory: usize::MAX, size: 0, failed: None })
    }

    /// Decompresses `records`, the [payload] of a batch, and appends the result to `out`: at most `limit`
    /// bytes. Returns the number of appended bytes.
    ///
    /// `out` grows with the data that is really present. To read the records from the appended bytes, use
    /// [`Records::new`] with the header of the batch.
    ///
    /// [payload]: crate::RecordBatch::payload
    /// [`Records::new`]: crate::Records::new
    ///
    /// # Errors
    ///
    /// The errors of [`Decompressor::pieces`] and [`Pieces::read`]. `out` is then unchanged.
    pub fn decompress(
        &mut self,
        compression: Compression,
        records: &[u8],
        limit: usize,
        out: &mut Vec<u8>,
    ) -> Result<usize, DecompressError> {
        let start = out.len();
        // Most batches expand to less than eight times their size. One byte more than the result is needed to
        // detect its end.
        let piece = records.len().saturating_mul(8).clamp(PIECE_MIN, PIECE_MAX).min(limit.saturating_add(1));
        let result = self.pieces(compression, records, limit).and_then(|pieces| pieces.append_to(out, piece));
        if result.is_err() {
            out.truncate(start);
        }
        result
    }

    #[cfg_attr(not(feature = "lz4"), allow(unused_variables, reason = "only lz4 uses it"))]
    fn decoder<'a>(
        &'a mut self,
        compression: Compression,
        checksum: Lz4Checksum,
        records: &'a [u8],
    ) -> Result<Box<dyn Decode + 'a>, DecompressError> {
        match compression {
            Compression::None => Ok(Box::new(Plain(records))),
            #[cfg(feature = "gzip")]
            Compression::Gzip => Ok(Box::new(super::gzip::Decoder::new(records))),
            #[cfg(feature = "snappy")]
            Compression::Snappy => Ok(Box::new(super::snappy::Decoder::new(records, &mut self.block))),
            #[cfg(feature = "lz4")]
            Compression::Lz4 => Ok(Box::new(super::lz4::Decoder::new(records, checksum, &mut self.block))),
            #[cfg(feature = "zstd")]
            Compression::Zstd => Ok(Box::new(super::zstd::Decoder::new(records, &mut self.zstd))),
            #[allow(unreachable_patterns, reason = "unreachable if all features are enabled")]
            compression => Err(DecompressError::FeatureOff { compression }),
        }
    }
}

impl fmt::Debug for Decompressor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Decompressor").finish_non_exhaustive()
    }
}

/// The uncompressed bytes of a batch's records, which are decoded on demand.
///
/// If a read returns fewer bytes than requested, the records have ended. As far as the codec can detect, they
/// were then complete and undamaged.
pub struct Pieces<'a> {
    compression: Compression,
    decoder: Box<dyn Decode + 'a>,
    limit: usize,
    /// The maximum memory for blocks and windows, in bytes.
    memory: usize,
    size: usize,
    failed: Option<DecompressError>,
}

impl Pieces<'_> {
    /// The number of bytes returned so far.
    #[must_use]
    pub fn size(&self) -> usize {
        self.size
    }

    /// The memory for its blocks and windows, in bytes.
    pub(crate) fn allocated(&self) -> usize {
        self.decoder.allocated()
    }

    /// Like [`Pieces::read`], but with at most `memory` bytes for blocks and windows. If they need more, it
    /// returns [`DecompressError::TooLarge`].
    pub(crate) fn read_within(&mut self, memory: usize, piece: &mut [u8]) -> Result<usize, DecompressError> {
        self.memory = memory;
        self.read(piece)
    }

    /// Fills `piece` with the next bytes and returns their number. It is less than the length of `piece` only
    /// at the end of the records, and 0 after that.
    ///
    /// # Errors
    ///
    /// [`DecompressError::TooLarge`] if the result exceeds the limit. [`DecompressError::CutOff`],
    /// [`DecompressError::Damaged`] and [`DecompressError::Trailing`] if the compressed bytes are invalid.
    /// [`DecompressError::Failed`] if the library could not allocate memory. After an error, the contents of
    /// `piece` are meaningless, and every further read returns the same error.
    pub fn read(&mut self, piece: &mut [u8]) -> Result<usize, DecompressError> {
        match &self.failed {
            Some(error) => Err(error.clone()),
            None => self.fill(piece).map_err(|fault| {
                let error = self.error(fault);
                self.failed = Some(error.clone());
                error
            }),
        }
    }

    fn append_to(mut self, out: &mut Vec<u8>, piece: usize) -> Result<usize, DecompressError> {
        loop {
            let end = out.len();
            out.resize(end + piece, 0);
            let count = self.read(&mut out[end..])?;
            out.truncate(end + count);
            if count < piece {
                return Ok(self.size);
            }
        }
    }

    fn fill(&mut self, piece: &mut [u8]) -> Result<usize, Fault> {
        let mut filled = 0;
        while filled < piece.len() {
            let left = self.limit - self.size;
            let count = if left == 0 {
                self.decode_past_limit()?
            } else {
                let end = piece.len().min(filled.saturating_add(left));
                let limits = DecodeLimits { output: left, memory: self.memory };
                self.decoder.decode(&mut piece[filled..end], limits)?
            };
            if count == 0 {
                break;
            }
            filled += count;
            self.size += count;
        }
        Ok(filled)
    }

    /// At the limit, the compressed data must end without an error.
    fn decode_past_limit(&mut self) -> Result<usize, Fault> {
        match self.decoder.decode(&mut [0], DecodeLimits { output: 1, memory: self.memory })? {
            0 => Ok(0),
            _ => Err(Fault::TooLarge),
        }
    }

    fn error(&self, fault: Fault) -> DecompressError {
        let Self { compression, limit, size, .. } = *self;
        match fault {
            Fault::TooLarge => DecompressError::TooLarge { compression, limit, size },
            Fault::CutOff => DecompressError::CutOff { compression, size },
            Fault::Damaged(reason) => DecompressError::Damaged { compression, size, reason },
            Fault::Trailing(extra) => DecompressError::Trailing { compression, size, extra },
            Fault::Failed(reason) => DecompressError::Failed { compression, reason },
        }
    }
}

impl fmt::Debug for Pieces<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { compression, limit, size, failed, .. } = self;
        f.debug_struct("Pieces")
            .field("compression", compression)
            .field("limit", limit)
            .field("size", size)
            .field("failed", failed)
            .finish_non_exhaustive()
    }
}

/// Why records could not be decompressed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DecompressError {
    /// This build does not include the codec.
    #[error(
        "the records are compressed with {compression}, but this program was built without it: enable the feature `{compression}`"
    )]
    FeatureOff {
        /// The codec. The feature has the same name.
        compression: Compression,
    },
    /// The decompressed records exceed the limit.
    #[error(
        "the records, compressed with {compression}, exceed the limit of {limit} decompressed bytes after {size} bytes: raise the limit or skip the batch"
    )]
    TooLarge {
        /// The codec.
        compression: Compression,
        /// The maximum number of decompressed bytes.
        limit: usize,
        /// The number of bytes that were decompressed before.
        size: usize,
    },
    /// The compressed data is incomplete.
    #[error("the records, compressed with {compression}, are truncated after {size} decompressed bytes")]
    CutOff {
        /// The codec.
        compression: Compression,
        /// The number of bytes that were decompressed before.
        size: usize,
    },
    /// The compressed data is invalid.
    #[error(
        "the records, compressed with {compression}, are damaged after {size} decompressed bytes: {reason}"
    )]
    Damaged {
        /// The codec.
        compression: Compression,
        /// The number of bytes that were decompressed before.
        size: usize,
        /// The reason.
        reason: String,
    },
    /// More bytes follow the compressed data.
    #[error(
        "{extra} bytes follow the records, which are compressed with {compression} and have {size} decompressed bytes"
    )]
    Trailing {
        /// The codec.
        compression: Compression,
        /// The number of bytes that were decompressed before.
        size: usize,
        /// The number of bytes after the compressed data.
        extra: usize,
    },
    /// The library failed. The only possible cause is a lack of memory.
    #[error("{compression} could not decompress the records: {reason}")]
    Failed {
        /// The codec.
        compression: Compression,
        /// The operation that failed.
        reason: &'static str,
    },
}

/// No compression.
struct Plain<'a>(&'a [u8]);

impl Decode for Plain<'_> {
    fn decode(&mut self, piece: &mut [u8], _: DecodeLimits) -> Result<usize, Fault> {
        let (taken, rest) = self.0.split_at(piece.len().min(self.0.len()));
        piece[..taken.len()].copy_from_slice(taken);
        self.0 = rest;
        Ok(taken.len())
    }

    fn allocated(&self) -> usize {
        0
    }
}
