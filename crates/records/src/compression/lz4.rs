//! LZ4 in its standard frame format (1.6). lz4_flex compresses the blocks at the default level, and
//! the C library at all others.
//!
//! A frame starts with a descriptor: flags, block size, optionally the content size, and one byte of the
//! descriptor's checksum. Then come the blocks, each after its length (4 bytes, little endian), and an empty
//! block. A checksum of the whole content may follow. The highest bit of a block's length means that the
//! block is not compressed. Checksums are xxHash32. Kafka's Java client writes independent blocks of 64 KiB
//! without checksums, and only reads independent blocks.
//!
//! This module reads and writes the frames itself, because the library would allocate the block size in the
//! descriptor, up to 12 MiB.

use std::hash::Hasher;

use lz4::block::{CompressionMode, compress_to_buffer};
use lz4_flex::block::{
    CompressTable, DecompressError, compress_into_with_table, decompress_into_with_dict,
    get_maximum_output_size,
};
use twox_hash::XxHash32;

use super::{Block, Decode, DecodeLimits, Encode, EncodeFault, Fault, Level, Lz4Checksum, take, take_array};
use crate::batch::Compression;
use crate::memory::Memory;

const MAGIC: [u8; 4] = 0x184d_2204_u32.to_le_bytes();
/// The version of the format, in the highest two bits of the flags.
const VERSION: u8 = 0b0100_0000;
const VERSION_MASK: u8 = 0b1100_0000;
const INDEPENDENT_FLAG: u8 = 0b0010_0000;
const BLOCK_CHECKSUM_FLAG: u8 = 0b0001_0000;
const CONTENT_SIZE_FLAG: u8 = 0b0000_1000;
const CONTENT_CHECKSUM_FLAG: u8 = 0b0000_0100;
/// Flags that a frame must not have: a reserved one, and the one for a dictionary.
const REFUSED_FLAGS: u8 = 0b0000_0011;
/// The code for blocks of 64 KiB, in the second byte of the descriptor. Each higher code means four times the
/// size.
const BLOCKS_OF_64_KIB: u8 = 4;
/// The bit in the length of a block that marks it as not compressed.
const STORED_FLAG: u32 = 1 << 31;

/// The maximum distance of a reference into previous blocks.
const WINDOW: usize = 64 << 10;
/// The maximum number of decompressed bytes per compressed byte. A byte that extends a match reaches it.
const EXPANSION_MAX: usize = 255;
/// Higher levels count as this one. They would need more memory and much more time, and save little.
const HIGH_LEVEL_MAX: i32 = 9;
/// The tables that the C library allocates while it compresses a block (`LZ4_STREAMHC_MINSIZE`).
const HIGH_TABLES_SIZE: usize = 262_200;

pub(super) struct Encoder {
    search: Search,
    checksum: Lz4Checksum,
}

/// How an encoder finds repetitions.
enum Search {
    Fast(CompressTable),
    High { level: i32 },
}

impl Encoder {
    pub(super) fn new(level: Level, checksum: Lz4Checksum) -> Self {
        let search = match high(level) {
            Some(number) => Search::High { level: number.min(HIGH_LEVEL_MAX) },
            None => Search::Fast(CompressTable::default()),
        };
        Self { search, checksum }
    }

    /// The memory for its tables, in bytes.
    pub(super) fn size(level: Level) -> usize {
        if high(level).is_some() { HIGH_TABLES_SIZE } else { 16 << 10 }
    }
}

/// The number of a level that is not the default. In Kafka, the default stands for the fast level.
fn high(level: Level) -> Option<i32> {
    level.number().filter(|_| level != Level::default_of(Compression::Lz4))
}

impl Encode for Encoder {
    fn start(&mut self, out: &mut Vec<u8>, memory: &Memory) -> Result<(), EncodeFault> {
        let [m0, m1, m2, m3] = MAGIC;
        let head = [m0, m1, m2, m3, VERSION | INDEPENDENT_FLAG, BLOCKS_OF_64_KIB << 4];
        let covered = match self.checksum {
            Lz4Checksum::Standard => &head[MAGIC.len()..],
            Lz4Checksum::Format0 => &head,
        };
        memory.reserve(out, head.len() + 1)?;
        out.extend_from_slice(&head);
        out.push(descriptor_checksum(covered));
        Ok(())
    }

    fn write(&mut self, part: &[u8], out: &mut Vec<u8>, memory: &Memory) -> Result<(), EncodeFault> {
        for block in part.chunks(block_size(BLOCKS_OF_64_KIB)) {
            let block_at = out.len() + 4;
            let size_max = get_maximum_output_size(block.len());
            memory.reserve(out, 4 + size_max)?;
            out.resize(block_at + size_max, 0);
            let space = &mut out[block_at..];
            let size = match &mut self.search {
                Search::Fast(table) => compress_into_with_table(block, space, table)
                    .map_err(|_| EncodeFault::Failed("a block is larger than lz4_flex says it can be"))?,
                Search::High { level } => {
                    compress_to_buffer(block, Some(CompressionMode::HIGHCOMPRESSION(*level)), false, space)
                        .map_err(|_| EncodeFault::Failed("the LZ4 library cannot compress a block"))?
                }
            };
            // The length of a block of 64 KiB does not use the highest bit.
            let length = if size < block.len() {
                out.truncate(block_at + size);
                size as u32
            } else {
                out.truncate(block_at);
                out.extend_from_slice(block);
                block.len() as u32 | STORED_FLAG
            };
            out[block_at - 4..block_at].copy_from_slice(&length.to_le_bytes());
        }
        Ok(())
    }

    fn finish(&mut self, part: &[u8], out: &mut Vec<u8>, memory: &Memory) -> Result<(), EncodeFault> {
        self.write(part, out, memory)?;
        memory.reserve(out, 4)?;
        out.extend_from_slice(&[0; 4]);
        Ok(())
    }
}

pub(super) struct Decoder<'a> {
    input: &'a [u8],
    checksum: Lz4Checksum,
    state: State,
    block: Block<'a>,
}

enum State {
    Start,
    InFrame(Frame),
    End,
}

/// The state of the current frame.
struct Frame {
    flags: u8,
    block_size: usize,
    /// The number of bytes that remain, if the frame contains its content size.
    content_left: Option<u64>,
    content_hash: XxHash32,
    /// The last part of the content so far, if blocks may refer to it.
    window: Vec<u8>,
}

impl<'a> Decoder<'a> {
    pub(super) fn new(records: &'a [u8], checksum: Lz4Checksum, block: &'a mut Vec<u8>) -> Self {
        Self { input: records, checksum, state: State::Start, block: Block::new(block) }
    }
}

impl Decode for Decoder<'_> {
    fn decode(&mut self, piece: &mut [u8], limits: DecodeLimits) -> Result<usize, Fault> {
        loop {
            let given = self.block.give(piece);
            if given > 0 {
                return Ok(given);
            }
            match &mut self.state {
                State::Start => {
                    let frame = Frame::start(&mut self.input, self.checksum, limits)?;
                    self.state = State::InFrame(frame);
                }
                State::InFrame(frame) => {
                    if !frame.read_block(&mut self.input, limits, &mut self.block)? {
                        self.state = State::End;
                    }
                }
                State::End if self.input.is_empty() => return Ok(0),
                State::End => return Err(Fault::Trailing(self.input.len())),
            }
        }
    }

    fn allocated(&self) -> usize {
        let window = match &self.state {
            State::InFrame(frame) => frame.window.capacity(),
            State::Start | State::End => 0,
        };
        self.block.allocated() + window
    }
}

impl Frame {
    /// Reads the part of the frame before the first block.
    fn start(input: &mut &[u8], expected: Lz4Checksum, limits: DecodeLimits) -> Result<Self, Fault> {
        if take_array(input)? != MAGIC {
            return Err(damaged("this is not an lz4 frame"));
        }
        let descriptor = *input;
        let [flags, block_size_code] = take_array(input)?;
        if flags & VERSION_MASK != VERSION {
            return Err(damaged("the version of the frame is unknown"));
        }
        if flags & REFUSED_FLAGS != 0 {
            return Err(damaged("the frame needs a dictionary or uses a reserved flag"));
        }
        let has_content_size = flags & CONTENT_SIZE_FLAG != 0;
        let content_left = if has_content_size { Some(u64::from_le_bytes(take_array(input)?)) } else { None };
        let descriptor = &descriptor[..descriptor.len() - input.len()];
        let [checksum] = take_array(input)?;
        if expected == Lz4Checksum::Standard && checksum != descriptor_checksum(descriptor) {
            return Err(damaged("the checksum of the frame's descriptor does not match"));
        }
        if !matches!(block_size_code, 0x40 | 0x50 | 0x60 | 0x70) {
            return Err(damaged("the block size of the frame is unknown"));
        }
        if content_left.is_some_and(|size| size > limits.output as u64) {
            return Err(Fault::TooLarge);
        }
        Ok(Self {
            flags,
            block_size: block_size(block_size_code >> 4),
            content_left,
            content_hash: XxHash32::with_seed(0),
            window: Vec::new(),
        })
    }

    /// Reads the next block into `block`. Returns false at the end of the frame.
    fn read_block(
        &mut self,
        input: &mut &[u8],
        limits: DecodeLimits,
        block: &mut Block<'_>,
    ) -> Result<bool, Fault> {
        let length = u32::from_le_bytes(take_array(input)?);
        if length == 0 {
            self.end(input)?;
            return Ok(false);
        }
        let size = (length & !STORED_FLAG) as usize;
        if size > self.block_size {
            return Err(damaged("a block is larger than the frame allows"));
        }
        let written = take(input, size)?;
        let bytes_max = limits.output.min(limits.memory.saturating_sub(self.window_size()));
        if self.has(BLOCK_CHECKSUM_FLAG) {
            check_hash(input, XxHash32::oneshot(0, written), "the checksum of a block does not match")?;
        }
        let content = if length & STORED_FLAG != 0 {
            store(written, bytes_max, block)?
        } else {
            let window = &self.window[self.window.len().saturating_sub(WINDOW)..];
            decompress(written, self.block_size, bytes_max, window, block)?
        };
        self.count(content)?;
        Ok(true)
    }

    /// The size of the window in bytes. The buffer has space for two windows, so its contents move only once
    /// per window.
    fn window_size(&self) -> usize {
        if self.has(INDEPENDENT_FLAG) { 0 } else { 2 * WINDOW }
    }

    /// Updates the remaining size, the checksum and the window with the content of a block.
    fn count(&mut self, content: &[u8]) -> Result<(), Fault> {
        if let Some(left) = &mut self.content_left {
            *left = left.checked_sub(content.len() as u64).ok_or_else(wrong_content_size)?;
        }
        if self.has(CONTENT_CHECKSUM_FLAG) {
            self.content_hash.write(content);
        }
        if !self.has(INDEPENDENT_FLAG) {
            let tail = &content[content.len().saturating_sub(WINDOW)..];
            if self.window.len() + tail.len() > 2 * WINDOW {
                self.window.drain(..self.window.len() - WINDOW);
            }
            self.window.reserve_exact(2 * WINDOW - self.window.len());
            self.window.extend_from_slice(tail);
        }
        Ok(())
    }

    /// Reads the part of the frame after the last block.
    fn end(&mut self, input: &mut &[u8]) -> Result<(), Fault> {
        if self.has(CONTENT_CHECKSUM_FLAG) {
            check_hash(input, self.content_hash.finish_32(), "the checksum of the content does not match")?;
        }
        if self.content_left.is_some_and(|left| left > 0) { Err(wrong_content_size()) } else { Ok(()) }
    }

    fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }
}

fn store<'b>(written: &[u8], bytes_max: usize, block: &'b mut Block<'_>) -> Result<&'b [u8], Fault> {
    if written.len() > bytes_max {
        return Err(Fault::TooLarge);
    }
    block.fill(written.len(), |bytes| {
        bytes.copy_from_slice(written);
        Ok(bytes.len())
    })
}

fn decompress<'b>(
    written: &[u8],
    block_size: usize,
    bytes_max: usize,
    window: &[u8],
    block: &'b mut Block<'_>,
) -> Result<&'b [u8], Fault> {
    let size_max = block_size.min(written.len().saturating_mul(EXPANSION_MAX));
    block.fill(size_max.min(bytes_max), |bytes| decompress_into_with_dict(written, bytes, window)).map_err(
        |error| match error {
            DecompressError::OutputTooSmall { .. } if bytes_max < size_max => Fault::TooLarge,
            error => Fault::Damaged(error.to_string()),
        },
    )
}

fn check_hash(input: &mut &[u8], computed: u32, reason: &str) -> Result<(), Fault> {
    if u32::from_le_bytes(take_array(input)?) == computed { Ok(()) } else { Err(damaged(reason)) }
}

fn descriptor_checksum(descriptor: &[u8]) -> u8 {
    (XxHash32::oneshot(0, descriptor) >> 8) as u8
}

/// The block size in bytes for a code from 4 to 7.
const fn block_size(code: u8) -> usize {
    (64 << 10) << (2 * (code - BLOCKS_OF_64_KIB))
}

fn damaged(reason: &str) -> Fault {
    Fault::Damaged(reason.to_owned())
}

fn wrong_content_size() -> Fault {
    damaged("the content does not have the size in the frame header")
}
