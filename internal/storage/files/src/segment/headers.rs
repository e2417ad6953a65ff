//! Reads the headers of consecutive batches without their records.

use std::io::{self, ErrorKind};

use ottla_lean::resize_zeroed;
use ottla_records::{BatchHeader, Offset, batch::HEADER_SIZE};
use ottla_storage::DiskFile;

use super::walk::may_follow;

/// How many bytes to read at a time.
const WINDOW: usize = 16 << 10;

/// The headers of a `.log` file from a position on.
pub struct Headers<'a> {
    file: &'a dyn DiskFile,
    at: u64,
    end: u64,
    /// The offset of the next batch; `None` before the first one.
    expected: Option<Offset>,
    has_gaps: bool,
    window: Vec<u8>,
    window_at: u64,
}

impl<'a> Headers<'a> {
    /// Begins at position `at`, where a batch must begin, and ends at position `end`.
    pub fn new(file: &'a dyn DiskFile, at: u64, end: u64) -> Self {
        Self { file, at, end, expected: None, has_gaps: false, window: Vec::new(), window_at: 0 }
    }

    /// Sets whether offsets may be missing between batches.
    pub fn with_gaps(self, has_gaps: bool) -> Self {
        Self { has_gaps, ..self }
    }

    /// The position and the header of the next batch; `None` at the end.
    ///
    /// # Errors
    /// `InvalidData` if no batch with the expected offset begins here. Other errors come from the disk.
    pub fn next(&mut self) -> io::Result<Option<(u64, BatchHeader)>> {
        let at = self.at;
        if at >= self.end {
            return Ok(None);
        }
        let (left, expected, has_gaps) = (self.end - at, self.expected, self.has_gaps);
        let follows = |header: &BatchHeader| {
            header.length as u64 <= left
                && header.last_offset_delta >= 0
                && expected.is_none_or(|expected| may_follow(expected, header.base_offset, has_gaps))
        };
        let header = BatchHeader::parse(self.bytes(at)?).ok();
        let Some(header) = header.filter(follows) else {
            return Err(io::Error::new(ErrorKind::InvalidData, "no batch follows here"));
        };
        self.at = at + header.length as u64;
        self.expected = Some(header.next_offset());
        Ok(Some((at, header)))
    }

    /// The bytes from `at` on, enough for a header unless the file ends first.
    fn bytes(&mut self, at: u64) -> io::Result<&[u8]> {
        let skip = |window: &Self| {
            let skip = usize::try_from(at.checked_sub(window.window_at)?).ok()?;
            (skip.checked_add(HEADER_SIZE)? <= window.window.len()).then_some(skip)
        };
        if let Some(skip) = skip(self) {
            return Ok(&self.window[skip..]);
        }
        resize_zeroed(&mut self.window, WINDOW);
        let read = self.file.read_at(&mut self.window, at)?;
        self.window.truncate(read);
        self.window_at = at;
        Ok(&self.window)
    }
}
