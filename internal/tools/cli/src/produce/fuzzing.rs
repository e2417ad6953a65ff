//! The input and the spool of `produce`, for the fuzz targets.

use std::io::Read;

use bytes::Bytes;

pub use super::spool::fuzzing::has_spooled_lines;
use super::{
    Flags,
    input::{Next, Splitter},
    parser::Parser,
};

/// Whether all lines are records. The sizes of the reads must not change the lines.
pub fn has_records(flags: &Flags, input: &[u8]) -> bool {
    let all = lines(flags, input, u64::MAX);
    assert_eq!(all, lines(flags, input, 1));
    let parser = Parser::new(flags, Some(3), Vec::new());
    all.is_some_and(|all| all.into_iter().all(|line| parser.record(line).is_ok()))
}

fn lines(flags: &Flags, mut input: &[u8], read_bytes: u64) -> Option<Vec<Bytes>> {
    let mut splitter = Splitter::lines(flags.delimiter.as_ref(), flags.exact, usize::MAX);
    let mut lines = Vec::new();
    loop {
        match splitter.next().ok()? {
            Next::Piece(line) => lines.push(line),
            Next::NeedsInput => splitter.fill(&mut input.by_ref().take(read_bytes)).ok()?,
            Next::End => return Some(lines),
        }
    }
}
