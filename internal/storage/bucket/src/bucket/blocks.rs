//! The stored form of an object: blocks of [`BLOCK_BYTES`], each followed by a CRC-32C.
//!
//! The CRC also covers the key and the block's number, so bytes from another place fail. The last block is always shorter than
//! the others, and may be empty, so a truncated object fails too.

use std::ops::Range;

use bytes::Bytes;
use ottla_records::crc::{crc32c, crc32c_append};

/// The content of a full block. A read downloads whole blocks.
pub const BLOCK_BYTES: usize = 64 << 10;
const CRC_BYTES: usize = 4;
const STORED_BYTES: usize = BLOCK_BYTES + CRC_BYTES;

/// The pieces to store. They share the memory of `content`.
pub(super) fn encode(key: &str, content: &Bytes) -> Vec<Bytes> {
    let block = |number: usize| {
        let block = content.slice(number * BLOCK_BYTES..content.len().min((number + 1) * BLOCK_BYTES));
        let crc = Bytes::copy_from_slice(&checksum(key, number as u64, &block));
        [block, crc]
    };
    (0..=content.len() / BLOCK_BYTES).flat_map(block).filter(|piece| !piece.is_empty()).collect()
}

/// The numbers of the blocks that have this range of the content.
pub(super) fn covering(content: &Range<u64>) -> Range<u64> {
    content.start / BLOCK_BYTES as u64..content.end.div_ceil(BLOCK_BYTES as u64)
}

/// The position of these blocks in the stored object.
pub(super) fn stored_range(blocks: &Range<u64>) -> Range<u64> {
    blocks.start.saturating_mul(STORED_BYTES as u64)..blocks.end.saturating_mul(STORED_BYTES as u64)
}

/// The content of these blocks, which is shorter if the object ends there. `None` if they are damaged.
pub(super) fn decode(key: &str, blocks: Range<u64>, stored: Bytes) -> Option<Bytes> {
    let mut bytes = Vec::from(stored);
    let mut len = 0;
    for (number, start) in blocks.zip((0..).step_by(STORED_BYTES)) {
        let (block, crc) = bytes.get(start..bytes.len().min(start + STORED_BYTES))?.split_last_chunk()?;
        if checksum(key, number, block) != *crc {
            return None;
        }
        let block_len = block.len();
        bytes.copy_within(start..start + block_len, len);
        len += block_len;
        if block_len < BLOCK_BYTES {
            break;
        }
    }
    bytes.truncate(len);
    Some(bytes.into())
}

fn checksum(key: &str, number: u64, block: &[u8]) -> [u8; CRC_BYTES] {
    crc32c_append(crc32c_append(crc32c(key.as_bytes()), &number.to_le_bytes()), block).to_le_bytes()
}
