//! Snappy, in the framing of the Java library by xerial, using snap.
//!
//! The framing starts with a header of 16 bytes: a magic of 8 bytes, and two numbers of 4 bytes, the version
//! and the minimum version that a reader needs. Then come the blocks, each after its compressed length (4
//! bytes, big endian). The header may be repeated before any block. Nothing marks the end, so data that is
//! truncated between two blocks looks complete. The CRC and the number of records in the header of the batch
//! detect that. Some clients write a single block without any framing.

use snap::raw;

use super::snappy_large::LargeBlock;
use super::{Block, Decode, DecodeLimits, Encode, EncodeFault, Fault, take, take_array};
use crate::memory::Memory;

const MAGIC: [u8; 8] = *b"\x82SNAPPY\0";
/// The version, and the minimum version that a reader needs. Both are 1.
const VERSIONS: [u8; 8] = [0, 0, 0, 1, 0, 0, 0, 1];
/// The default block size of xerial's library.
const BLOCK_SIZE: usize = 32 << 10;
/// The maximum number of decompressed bytes per byte of a block: a copy of 64 bytes takes three bytes.
const EXPANSION_MAX: usize = 22;

pub(super) struct Encoder(raw::Encoder);

impl Encoder {
    pub(super) fn new() -> Self {
        Self(raw::Encoder::new())
    }
}

impl Encode for Encoder {
    fn start(&mut self, out: &mut Vec<u8>, memory: &Memory) -> Result<(), EncodeFault> {
        memory.reserve(out, MAGIC.len() + VERSIONS.len())?;
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&VERSIONS);
        Ok(())
    }

    fn write(&mut self, part: &[u8], out: &mut Vec<u8>, memory: &Memory) -> Result<(), EncodeFault> {
        for block in part.chunks(BLOCK_SIZE) {
            let length_at = out.len();
            let block_at = length_at + 4;
            let size_max = raw::max_compress_len(block.len());
            memory.reserve(out, 4 + size_max)?;
            out.resize(block_at + size_max, 0);
            let size = self
                .0
                .compress(block, &mut out[block_at..])
                .map_err(|_| EncodeFault::Failed("a block is larger than snap can compress"))?;
            // The compressed size of a block of 32 KiB always fits into 32 bits.
            out[length_at..block_at].copy_from_slice(&(size as u32).to_be_bytes());
            out.truncate(block_at + size);
        }
        Ok(())
    }

    fn finish(&mut self, part: &[u8], out: &mut Vec<u8>, memory: &Memory) -> Result<(), EncodeFault> {
        self.write(part, out, memory)
    }
}

pub(super) struct Decoder<'a> {
    input: &'a [u8],
    /// Whether there was no input at all, not even a frame header.
    empty: bool,
    framed: bool,
    block: Block<'a>,
    /// Replaces `block` while the current block does not fit into memory.
    large: Option<LargeBlock<'a>>,
}

impl<'a> Decoder<'a> {
    pub(super) fn new(records: &'a [u8], block: &'a mut Vec<u8>) -> Self {
        Self {
            input: records,
            empty: records.is_empty(),
            framed: records.starts_with(&MAGIC),
            block: Block::new(block),
            large: None,
        }
    }

    /// Removes the next block from the input and returns it.
    fn next_block(&mut self) -> Result<&'a [u8], Fault> {
        if !self.framed {
            return Ok(std::mem::take(&mut self.input));
        }
        let length = i32::from_be_bytes(take_array(&mut self.input)?);
        let length = usize::try_from(length)
            .map_err(|_| Fault::Damaged(format!("a block has the length {length}")))?;
        take(&mut self.input, length)
    }

    /// Skips the headers before the next block.
    fn skip_headers(&mut self) -> Result<(), Fault> {
        while self.input.starts_with(&MAGIC) {
            take(&mut self.input, MAGIC.len())?;
            take(&mut self.input, VERSIONS.len())?;
        }
        Ok(())
    }
}

impl Decode for Decoder<'_> {
    fn decode(&mut self, piece: &mut [u8], limits: DecodeLimits) -> Result<usize, Fault> {
        if self.empty {
            return Err(Fault::CutOff);
        }
        loop {
            let given = match &mut self.large {
                Some(large) => large.decode(piece)?,
                None => self.block.give(piece),
            };
            if given > 0 {
                return Ok(given);
            }
            self.large = None;
            if self.framed {
                self.skip_headers()?;
            }
            if self.input.is_empty() {
                return Ok(0);
            }
            let block = self.next_block()?;
            let size = decompressed_size(block, limits.output)?;
            if size > limits.memory {
                self.large =
                    Some(LargeBlock::new(block, size, limits.memory.saturating_sub(self.allocated()))?);
                continue;
            }
            self.block.fill(size, |bytes| raw::Decoder::new().decompress(block, bytes)).map_err(fault)?;
        }
    }

    fn allocated(&self) -> usize {
        self.block.allocated() + self.large.as_ref().map_or(0, LargeBlock::allocated)
    }
}

/// The decompressed size of a block according to its header, if it is possible and within the limit.
fn decompressed_size(block: &[u8], bytes_max: usize) -> Result<usize, Fault> {
    let size = raw::decompress_len(block).map_err(fault)?;
    if size > block.len().saturating_mul(EXPANSION_MAX) {
        return Err(Fault::Damaged(format!(
            "a block of {} bytes cannot have {size} decompressed bytes",
            block.len()
        )));
    }
    if size > bytes_max { Err(Fault::TooLarge) } else { Ok(size) }
}

fn fault(error: snap::Error) -> Fault {
    Fault::Damaged(error.to_string())
}
