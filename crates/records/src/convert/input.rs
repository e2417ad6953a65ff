//! The input of a conversion, which is read piece by piece: [`Input`].

use super::ConvertError;
use crate::batch::Compression;
use crate::compression::{DecompressError, Decompressor, Lz4Checksum, Pieces};
use crate::memory::Memory;

/// The minimum size of the pieces to decompress.
const PIECE_SIZE: usize = 64 << 10;
/// The memory of a decoder apart from its blocks and windows. Most of it is the state of gzip.
const DECODER_SIZE: usize = 64 << 10;

/// Records, decompressed if necessary.
pub(super) enum Input<'a> {
    Plain(&'a [u8]),
    Compressed(Decompressed<'a>),
}

/// Bytes that are decompressed but not converted yet. The buffer is as large as the largest record so far.
pub(super) struct Decompressed<'a> {
    pieces: Pieces<'a>,
    memory: &'a Memory,
    /// The memory that is currently counted for the blocks and windows of the decoder, in bytes.
    decoder: usize,
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    at_end: bool,
}

impl<'a> Input<'a> {
    pub(super) fn compressed(
        decompressor: &'a mut Decompressor,
        compression: Compression,
        checksum: Lz4Checksum,
        records: &'a [u8],
        memory: &'a Memory,
    ) -> Result<Self, ConvertError> {
        memory.take(DECODER_SIZE)?;
        let pieces = decompressor.all_pieces(compression, checksum, records)?;
        let buffer = Vec::new();
        let input = Decompressed { pieces, memory, decoder: 0, buffer, start: 0, end: 0, at_end: false };
        Ok(Self::Compressed(input))
    }

    /// Returns the next bytes: at least `size` bytes, unless the input ends earlier.
    #[inline]
    pub(super) fn peek(&mut self, size: usize) -> Result<&[u8], ConvertError> {
        match self {
            Self::Plain(bytes) => Ok(bytes),
            Self::Compressed(input) => {
                if input.end - input.start < size {
                    input.fill(size)?;
                }
                Ok(&input.buffer[input.start..input.end])
            }
        }
    }

    /// Skips bytes that [`Input::peek`] has returned.
    #[inline]
    pub(super) fn skip(&mut self, size: usize) {
        match self {
            Self::Plain(bytes) => *bytes = &bytes[size..],
            Self::Compressed(input) => input.start += size,
        }
    }
}

impl Decompressed<'_> {
    /// Decompresses until `size` bytes are available. The buffer grows with the data that is really present.
    fn fill(&mut self, size: usize) -> Result<(), ConvertError> {
        self.buffer.copy_within(self.start..self.end, 0);
        (self.start, self.end) = (0, self.end - self.start);
        while self.end < size && !self.at_end {
            if self.end == self.buffer.len() {
                self.memory.grow(&mut self.buffer, PIECE_SIZE, size)?;
                let capacity = self.buffer.capacity();
                self.buffer.resize(capacity, 0);
            }
            self.read()?;
        }
        Ok(())
    }

    fn read(&mut self) -> Result<(), ConvertError> {
        self.memory.give_back(self.decoder);
        let piece = &mut self.buffer[self.end..];
        let count = self.pieces.read_within(self.memory.left(), piece).map_err(|error| match error {
            // Memory is the only limit here.
            DecompressError::TooLarge { .. } => ConvertError::Memory,
            error => error.into(),
        })?;
        self.at_end = count < piece.len();
        self.end += count;
        self.decoder = self.pieces.allocated();
        Ok(self.memory.take(self.decoder)?)
    }
}
