//! Reads SQLite's journal, the -wal file. It has a header, and then frames with one page each.

use std::{collections::BTreeMap, io};

use super::trailer::{PAGE, Trailer, checksum};

/// Length of the file's header in bytes.
pub const HEADER: usize = 32;
/// Length of the header before each page, in bytes.
pub const FRAME_HEADER: usize = 24;
pub const FRAME: usize = FRAME_HEADER + PAGE;
/// The magic number of a journal whose checksums are little-endian.
const MAGIC: u32 = 0x377f_0682;
/// How many frames are read at a time.
const STEP: usize = 30;

const _: () =
    assert!(cfg!(target_endian = "little"), "SQLite computes checksums in the machine's byte order");

/// Fills a buffer from a position of a file. Returns fewer bytes only at the end of the file.
pub(crate) type ReadAt<'a> = &'a dyn Fn(&mut [u8], u64) -> io::Result<usize>;

/// The complete commits of a journal, up to its first invalid frame.
#[derive(Default)]
pub(crate) struct Journal {
    /// The last frame of each page.
    pub(crate) frames: BTreeMap<u32, Frame>,
    /// The number of the first commit.
    pub(super) first_commit: Option<u64>,
    /// Whether frames of a later commit than the wanted one follow.
    pub(crate) has_torn_end: bool,
}

#[derive(Clone, Copy)]
pub(crate) struct Frame {
    /// The position of the page in the journal.
    pub(crate) at: u64,
    pub(crate) trailer: Option<Trailer>,
}

impl Journal {
    /// Reads the commits up to the number `last`.
    pub(crate) fn read(file: ReadAt<'_>, last: u64) -> io::Result<Self> {
        let mut journal = Self::default();
        let mut header = [0; HEADER];
        if file(&mut header, 0)? < HEADER || !is_header(&header) {
            return Ok(journal);
        }
        let mut sums = [number(&header, 24), number(&header, 28)];
        let mut buf = vec![0; STEP * FRAME];
        let mut at = HEADER as u64;
        let mut uncommitted = Vec::new();
        loop {
            let len = file(&mut buf, at)?;
            for frame in buf[..len].as_chunks::<FRAME>().0 {
                let page = number(frame, 0);
                let bytes = &frame[FRAME_HEADER..];
                sums = checksum(checksum(sums, &frame[..8]), bytes);
                let has_salt = frame[8..16] == header[16..24];
                let is_valid = page > 0 && has_salt && sums == [number(frame, 16), number(frame, 20)];
                let trailer = Trailer::of(bytes, page);
                if !is_valid || trailer.is_some_and(|trailer| trailer.commit > last) {
                    // The frames of a rollback stay in the file, and have the number of a commit that has followed.
                    journal.has_torn_end = trailer.map_or(has_salt, |trailer| trailer.commit > last);
                    return Ok(journal);
                }
                uncommitted.push((page, Frame { at: at + FRAME_HEADER as u64, trailer }));
                if size_at_commit(frame).is_some() {
                    journal.frames.extend(uncommitted.drain(..));
                    journal.first_commit = journal.first_commit.or(trailer.map(|trailer| trailer.commit));
                }
                at += FRAME as u64;
            }
            if len < buf.len() {
                return Ok(journal);
            }
        }
    }

    pub(crate) fn last_commit(&self) -> Option<u64> {
        Some(self.frames.get(&1)?.trailer?.commit)
    }
}

pub(super) fn is_header(header: &[u8; HEADER]) -> bool {
    number(header, 0) == MAGIC && checksum([0; 2], &header[..24]) == [number(header, 24), number(header, 28)]
}

/// The number of pages in the database. Only the last frame of a commit has it.
pub(super) fn size_at_commit(frame: &[u8]) -> Option<u32> {
    Some(number(frame, 4)).filter(|pages| *pages > 0)
}

/// The number at a position of one of SQLite's headers.
pub fn number(header: &[u8], at: usize) -> u32 {
    u32::from_be_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]])
}
