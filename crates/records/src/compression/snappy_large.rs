//! Decompresses a block of Snappy that does not fit into memory: [`LargeBlock`]. The library decodes only whole blocks, and
//! librdkafka writes a batch of any size as one block.
//!
//! A block is its decompressed size, followed by elements. An element is a literal, or a copy of earlier bytes. Nearly all
//! encoders copy only from the last 64 KiB, so a window of the recent bytes suffices.

use super::{Fault, take, take_array};

const WINDOW_MIN: usize = 64 << 10;
/// The maximum length of a copy.
const COPY_MAX: usize = 64;

/// A block that is decoded piece by piece.
pub(super) struct LargeBlock<'a> {
    input: &'a [u8],
    /// The bytes of the current literal that are not in `recent` yet.
    literal: &'a [u8],
    /// The last decoded bytes: between one and two windows.
    recent: Vec<u8>,
    window: usize,
    /// How many bytes of `recent` were returned.
    given: usize,
    size: usize,
    /// The length of all elements so far.
    decoded: usize,
}

impl<'a> LargeBlock<'a> {
    /// Starts a block whose header says that it has `size` bytes. The window takes a quarter of `memory`.
    pub(super) fn new(block: &'a [u8], size: usize, memory: usize) -> Result<Self, Fault> {
        let window = (memory / 8).max(WINDOW_MIN);
        if 2 * window > memory {
            return Err(Fault::TooLarge);
        }
        let header = block.iter().position(|byte| *byte < 0x80).ok_or(Fault::CutOff)?;
        let input = &block[header + 1..];
        let recent = Vec::with_capacity(2 * window);
        Ok(Self { input, literal: &[], recent, window, given: 0, size, decoded: 0 })
    }

    /// Writes the next bytes into `piece`, and returns their number: 0 only at the end of the block.
    pub(super) fn decode(&mut self, piece: &mut [u8]) -> Result<usize, Fault> {
        if self.given == self.recent.len() {
            self.recent.drain(..self.given.saturating_sub(self.window));
            self.given = self.recent.len();
            self.fill()?;
        }
        let count = piece.len().min(self.recent.len() - self.given);
        piece[..count].copy_from_slice(&self.recent[self.given..][..count]);
        self.given += count;
        Ok(count)
    }

    /// Its memory in bytes.
    pub(super) fn allocated(&self) -> usize {
        self.recent.capacity()
    }

    fn fill(&mut self) -> Result<(), Fault> {
        while self.recent.len() + COPY_MAX <= 2 * self.window {
            if !self.literal.is_empty() {
                let count = self.literal.len().min(2 * self.window - self.recent.len());
                self.recent.extend_from_slice(take(&mut self.literal, count)?);
            } else if !self.input.is_empty() {
                self.read_element()?;
            } else if self.decoded == self.size {
                break;
            } else {
                return Err(Fault::CutOff);
            }
        }
        Ok(())
    }

    /// The two lowest bits of an element's first byte are its kind. The others are part of its length or distance.
    fn read_element(&mut self) -> Result<(), Fault> {
        let [tag] = take_array(&mut self.input)?;
        let high = usize::from(tag >> 2);
        let (length, distance) = match tag & 3 {
            0 if high < 60 => (high + 1, None),
            0 => (self.read_number(high - 59)?.saturating_add(1), None),
            1 => ((high & 7) + 4, Some((high >> 3) << 8 | self.read_number(1)?)),
            2 => (high + 1, Some(self.read_number(2)?)),
            _ => (high + 1, Some(self.read_number(4)?)),
        };
        if length > self.size - self.decoded || distance.is_some_and(|it| it == 0 || it > self.decoded) {
            return Err(Fault::Damaged("an element lies outside its block".to_owned()));
        }
        self.decoded += length;
        let Some(distance) = distance else {
            self.literal = take(&mut self.input, length)?;
            return Ok(());
        };
        let from = self.recent.len().checked_sub(distance).ok_or(Fault::TooLarge)?;
        // A copy that is longer than its distance repeats itself.
        let end = self.recent.len() + length;
        while self.recent.len() < end {
            let count = (self.recent.len() - from).min(end - self.recent.len());
            self.recent.extend_from_within(from..from + count);
        }
        Ok(())
    }

    /// Reads a number of `size` bytes, the lowest first.
    fn read_number(&mut self, size: usize) -> Result<usize, Fault> {
        Ok(take(&mut self.input, size)?.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(block: &[u8], memory: usize) -> Result<Vec<u8>, Fault> {
        let size = snap::raw::decompress_len(block).map_err(|_| Fault::CutOff)?;
        let mut large = LargeBlock::new(block, size, memory)?;
        let mut piece = [0; 5000];
        let mut all = Vec::new();
        loop {
            assert!(large.allocated() <= memory);
            match large.decode(&mut piece)? {
                0 => return Ok(all),
                count => all.extend_from_slice(&piece[..count]),
            }
        }
    }

    /// Text, runs and noise, which give every kind of element that the library writes.
    fn content(bytes: usize) -> Vec<u8> {
        let mut content = Vec::new();
        let mut random = 1_u32;
        let mut next = || {
            random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            random >> 16
        };
        while content.len() < bytes {
            match next() % 50 {
                0 => content.extend((0..next() % 700).map(|_| next() as u8)),
                1 => content.extend(b"abc".repeat(next() as usize % 100)),
                _ => content.extend(format!("item {},", next() % 300).bytes()),
            }
        }
        content
    }

    #[test]
    fn a_block_is_decoded_within_a_small_window() {
        let content = content(600_000);
        let block = snap::raw::Encoder::new().compress_vec(&content).unwrap();
        assert!(decode(&block, 2 * WINDOW_MIN).unwrap() == content);
        assert!(matches!(decode(&block, WINDOW_MIN), Err(Fault::TooLarge)));
    }

    #[test]
    fn a_copy_from_before_the_window_needs_more_memory() {
        // 300,004 bytes: a literal of 300,000, and a copy of its first four.
        let mut block = vec![0xe4, 0xa7, 0x12, 62 << 2];
        block.extend(&299_999_u32.to_le_bytes()[..3]);
        block.extend(&content(300_000)[..300_000]);
        block.push(3 << 2 | 3);
        block.extend(300_000_u32.to_le_bytes());
        assert!(matches!(decode(&block, 2 * WINDOW_MIN), Err(Fault::TooLarge)));
        assert!(
            decode(&block, 4 << 20).unwrap() == snap::raw::Decoder::new().decompress_vec(&block).unwrap()
        );
    }

    #[test]
    fn damaged_blocks_give_what_the_library_gives() {
        let block = snap::raw::Encoder::new().compress_vec(&content(2000)).unwrap();
        for at in 2..block.len() {
            let mut changed = block.clone();
            changed[at] ^= 1 << (at % 8);
            for damaged in [&changed[..], &block[..at]] {
                let expected = snap::raw::Decoder::new().decompress_vec(damaged).ok();
                assert_eq!(decode(damaged, 1 << 20).ok(), expected, "byte {at}");
            }
        }
    }
}
