//! The high levels of LZ4: they search more of the earlier data for repetitions than the fast level does.
//!
//! A compressed block is a series of sequences: a token with two lengths, literal bytes, and a match, which
//! repeats earlier data. The match is the distance (2 bytes, little endian) and the length of that data. The
//! last sequence has no match.

/// The minimum length of a match. Lengths are stored without it.
const MATCH_MIN: usize = 4;
/// A match starts at least this many bytes before the end of its block.
const START_MARGIN: usize = 12;
/// A match ends at least this many bytes before the end of its block.
const END_MARGIN: usize = 5;
/// The largest length that fits into a token. The rest follows in bytes of up to 255.
const TOKEN_MAX: usize = 15;
const HASH_BITS: u32 = 15;
/// The maximum size of a block. All positions in it fit into 16 bits.
const BLOCK_MAX: usize = 64 << 10;
/// Levels above this one search no more than this one.
const LEVEL_MAX: i32 = 9;

/// The memory for the tables of a [`Searcher`], in bytes.
pub(super) const TABLES_SIZE: usize = (2 << HASH_BITS) + 2 * BLOCK_MAX;

/// Finds repetitions in a block. Positions in its tables are one higher than in the block; 0 means "none".
pub(super) struct Searcher {
    /// The number of earlier positions to try for each match.
    attempts: usize,
    /// The last position whose four bytes have this hash.
    last: Vec<u16>,
    /// For each position, the previous one with the same hash.
    previous: Vec<u16>,
    /// The number of positions in the tables.
    known: usize,
}

#[derive(Clone, Copy)]
struct Match {
    distance: usize,
    length: usize,
}

impl Searcher {
    pub(super) fn new(level: i32) -> Self {
        let attempts = 1 << level.clamp(1, LEVEL_MAX);
        Self { attempts, last: vec![0; 1 << HASH_BITS], previous: vec![0; BLOCK_MAX], known: 0 }
    }

    /// Compresses a block of at most [`BLOCK_MAX`] bytes and appends the result to `out`.
    pub(super) fn compress(&mut self, block: &[u8], out: &mut Vec<u8>) {
        self.last.fill(0);
        self.known = 0;
        let mut literals_at = 0;
        let mut at = 0;
        while at + START_MARGIN <= block.len() {
            let Some(mut found) = self.find(block, at) else {
                at += 1;
                continue;
            };
            // Often a longer match starts one byte later.
            while at + 1 + START_MARGIN <= block.len() {
                match self.find(block, at + 1) {
                    Some(next) if next.length > found.length => found = next,
                    _ => break,
                }
                at += 1;
            }
            write_sequence(&block[literals_at..at], Some(found), out);
            at += found.length;
            literals_at = at;
        }
        write_sequence(&block[literals_at..], None, out);
    }

    /// Finds the longest match for the bytes at a position.
    fn find(&mut self, block: &[u8], at: usize) -> Option<Match> {
        self.learn(block, at);
        let end = block.len() - END_MARGIN;
        let mut best = Match { distance: 0, length: MATCH_MIN - 1 };
        let mut candidate = self.last[hash(block, at)];
        for _ in 0..self.attempts {
            let Some(from) = usize::from(candidate).checked_sub(1) else { break };
            // Most candidates are no better, which a single byte often shows.
            if block[from + best.length] == block[at + best.length] {
                let length = common_length(&block[from..], &block[at..end]);
                if length > best.length {
                    best = Match { distance: at - from, length };
                    if at + length == end {
                        break;
                    }
                }
            }
            candidate = self.previous[from];
        }
        (best.distance > 0).then_some(best)
    }

    /// Adds all positions before `end` to the tables.
    fn learn(&mut self, block: &[u8], end: usize) {
        for at in self.known..end {
            let last = &mut self.last[hash(block, at)];
            self.previous[at] = *last;
            // Positions near the end of a block are never added, so this fits.
            *last = at as u16 + 1;
        }
        self.known = self.known.max(end);
    }
}

/// The hash of the four bytes at a position.
fn hash(block: &[u8], at: usize) -> usize {
    let bytes: [u8; 4] = std::array::from_fn(|byte| block[at..at + 4][byte]);
    (u32::from_le_bytes(bytes).wrapping_mul(0x9e37_79b1) >> (u32::BITS - HASH_BITS)) as usize
}

/// The number of equal bytes at the start of both.
fn common_length(one: &[u8], other: &[u8]) -> usize {
    let mut length = 0;
    while let (Some(one), Some(other)) = (one[length..].first_chunk(), other[length..].first_chunk()) {
        let differ = u64::from_le_bytes(*one) ^ u64::from_le_bytes(*other);
        if differ != 0 {
            return length + (differ.trailing_zeros() / u8::BITS) as usize;
        }
        length += 8;
    }
    length + one[length..].iter().zip(&other[length..]).take_while(|(one, other)| one == other).count()
}

fn write_sequence(literals: &[u8], found: Option<Match>, out: &mut Vec<u8>) {
    let repeated = found.map_or(0, |found| found.length - MATCH_MIN);
    out.push((literals.len().min(TOKEN_MAX) << 4 | repeated.min(TOKEN_MAX)) as u8);
    write_rest_of_length(literals.len(), out);
    out.extend_from_slice(literals);
    if let Some(found) = found {
        out.extend_from_slice(&(found.distance as u16).to_le_bytes());
        write_rest_of_length(repeated, out);
    }
}

/// Writes the part of a length that does not fit into the token.
fn write_rest_of_length(length: usize, out: &mut Vec<u8>) {
    let Some(rest) = length.checked_sub(TOKEN_MAX) else { return };
    out.extend(std::iter::repeat_n(u8::MAX, rest / 255));
    out.push((rest % 255) as u8);
}

#[cfg(test)]
mod tests {
    use lz4_flex::block::get_maximum_output_size;
    use proptest::prelude::*;

    use super::*;

    /// Compresses a block, and checks that the library of LZ4 itself reads it again. Returns its size.
    fn check(searcher: &mut Searcher, block: &[u8]) -> usize {
        let mut out = Vec::new();
        searcher.compress(block, &mut out);
        let size_max = get_maximum_output_size(block.len());
        assert!(out.len() <= size_max, "{} of at most {size_max} bytes", out.len());
        let read = lz4::block::decompress(&out, Some(block.len() as i32)).unwrap();
        assert!(read == block);
        out.len()
    }

    #[test]
    fn blocks_of_every_kind_and_size_are_read_again() {
        let mut searcher = Searcher::new(17);
        let mixed = |at: usize| (at as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40;
        for size in (1..300).chain([BLOCK_MAX - 13, BLOCK_MAX - 1, BLOCK_MAX]) {
            check(&mut searcher, &vec![7; size]);
            let noise: Vec<u8> = (0..size).map(|at| mixed(at) as u8).collect();
            check(&mut searcher, &noise);
            let far: Vec<u8> = (0..size).map(|at| mixed(at % 65_000) as u8).collect();
            check(&mut searcher, &far);
        }
    }

    #[test]
    fn a_higher_level_finds_longer_repetitions() {
        let words: Vec<String> = (0..20_000_u64).map(|at| format!("{} ", at * at % 9973 % 500)).collect();
        let text = words.concat();
        let sizes =
            [1, 4, 8, 17].map(|level| check(&mut Searcher::new(level), &text.as_bytes()[..BLOCK_MAX]));
        assert!(sizes[0] > sizes[1] && sizes[1] >= sizes[2], "{sizes:?}");
    }

    proptest! {
        #[test]
        fn any_block_is_read_again(
            level in 1..=17,
            blocks in prop::collection::vec((prop::collection::vec(0..4_u8, 0..200), 1..20_usize), 1..4),
        ) {
            let mut searcher = Searcher::new(level);
            for (bytes, times) in blocks.iter().filter(|(bytes, _)| !bytes.is_empty()) {
                check(&mut searcher, &bytes.repeat(*times));
            }
        }
    }
}
