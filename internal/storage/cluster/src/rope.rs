//! Bytes in pieces, so that an object is made of its batches without copying the large ones.

use std::{mem, ops::Range};

use bytes::Bytes;

/// Shorter pieces are copied together, because each piece costs an entry here and a write to the socket.
const PIECE_MIN: usize = 32 << 10;

/// Consecutive bytes in several pieces.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rope {
    /// Each piece with the position after it.
    pieces: Vec<(usize, Bytes)>,
}

impl Rope {
    pub(crate) fn len(&self) -> usize {
        self.pieces.last().map_or(0, |(end, _)| *end)
    }

    pub(crate) fn pieces(&self) -> impl Iterator<Item = Bytes> {
        self.pieces.iter().map(|(_, piece)| piece.clone())
    }

    /// These bytes, which keep no other bytes alive. `None` if the rope ends earlier.
    pub(crate) fn extract(&self, range: Range<usize>) -> Option<Bytes> {
        let (end, piece) = self.pieces.get(self.pieces.partition_point(|(end, _)| *end <= range.start))?;
        if (end - piece.len()..*end) == range {
            return Some(piece.clone());
        }
        let mut bytes = Vec::with_capacity(range.len());
        self.parts(range.clone()).for_each(|part| bytes.extend_from_slice(part));
        (bytes.len() == range.len()).then(|| bytes.into())
    }

    /// The parts of the pieces that lie in a range.
    fn parts(&self, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
        let first = self.pieces.partition_point(|(end, _)| *end <= range.start);
        self.pieces[first..].iter().map_while(move |(end, piece)| {
            let start = end - piece.len();
            (start < range.end)
                .then(|| &piece[range.start.saturating_sub(start)..range.end.min(*end) - start])
        })
    }

    fn push(&mut self, piece: Bytes) {
        if !piece.is_empty() {
            self.pieces.push((self.len() + piece.len(), piece));
        }
    }

    fn push_joined(&mut self, short: Vec<Bytes>) {
        self.push(match <[Bytes; 1]>::try_from(short) {
            Ok([only]) => only,
            Err(several) => several.concat().into(),
        });
    }
}

impl FromIterator<Bytes> for Rope {
    fn from_iter<I: IntoIterator<Item = Bytes>>(pieces: I) -> Self {
        let mut rope = Self::default();
        let mut short = Vec::new();
        let mut short_len = 0;
        for piece in pieces {
            if piece.len() >= PIECE_MIN || short_len >= 2 * PIECE_MIN {
                rope.push_joined(mem::take(&mut short));
                short_len = 0;
            }
            if piece.len() >= PIECE_MIN {
                rope.push(piece);
            } else {
                short_len += piece.len();
                short.push(piece);
            }
        }
        rope.push_joined(short);
        rope
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_range_has_the_bytes_of_the_whole() {
        let whole = Bytes::from_iter((0..400_000_u32).map(|number| (number % 251) as u8));
        let cuts = [0, 10, 10, 500, 40_000, 70_000, 100_000, 130_000, 160_000, 399_999, 400_000];
        let rope: Rope = cuts.windows(2).map(|cut| whole.slice(cut[0]..cut[1])).collect();
        assert_eq!(rope.pieces().collect::<Vec<_>>().concat(), whole);
        for start in [0, 9, 500, 39_999, 40_000, 160_000] {
            for end in [160_001, 399_999, 400_000] {
                assert_eq!(rope.extract(start..end).unwrap(), whole.slice(start..end));
            }
        }
        assert_eq!(rope.extract(5..400_001), None);
    }
}
