//! Reads the input, and splits it into pieces that share one buffer of bounded size.

use std::{
    fs::File,
    io::{self, Read},
    os::fd::AsFd,
    path::Path,
};

use bytes::{Bytes, BytesMut};
use flate2::read::MultiGzDecoder;
use memchr::memmem::Finder;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::{
    escapes::Separator,
    failure::{Failure, Result},
};

/// The name of the standard input.
pub const STANDARD: &str = "-";
const READ_BYTES: usize = 256 << 10;
const MARKS: [(&[u8], Option<Unit>); 3] = [
    (b"\xef\xbb\xbf", None),
    (b"\xff\xfe", Some(u16::from_le_bytes)),
    (b"\xfe\xff", Some(u16::from_be_bytes)),
];

/// Reads a code unit of UTF-16.
type Unit = fn([u8; 2]) -> u16;

/// Opens a file, or the standard input without its buffer.
pub fn open(path: &Path) -> io::Result<File> {
    let file =
        if path == STANDARD { io::stdin().as_fd().try_clone_to_owned()?.into() } else { File::open(path)? };
    // A larger pipe needs fewer context switches. The call fails for other files.
    #[cfg(target_os = "linux")]
    let _ = rustix::pipe::fcntl_setpipe_size(&file, READ_BYTES);
    Ok(file)
}

/// Reads a file, and decompresses it if asked. A read fails with `WouldBlock` after a brief wait, so that the caller
/// notices signals and failures while there is no input.
pub fn reader(file: File, is_gzip: bool) -> Box<dyn Read> {
    if is_gzip { Box::new(MultiGzDecoder::new(Polled(file))) } else { Box::new(Polled(file)) }
}

struct Polled(File);

impl Read for Polled {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if becomes_readable(&self.0) { self.0.read(buffer) } else { Err(io::ErrorKind::WouldBlock.into()) }
    }
}

fn becomes_readable(file: &File) -> bool {
    let wait = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };
    !matches!(
        poll(&mut [PollFd::new(file, PollFlags::IN)], Some(&wait)),
        Ok(0) | Err(rustix::io::Errno::INTR)
    )
}

/// The result of [`Splitter::next`].
pub enum Next {
    /// A line without its end, or a whole file.
    Piece(Bytes),
    /// Call [`Splitter::fill`].
    NeedsInput,
    /// There are no more pieces.
    End,
}

/// Splits one file.
#[derive(Default)]
pub struct Splitter {
    /// `filled` bytes of input, and space for more.
    buffer: BytesMut,
    filled: usize,
    /// No delimiter starts before this index.
    searched: usize,
    delimiter: Option<Finder<'static>>,
    bytes_max: usize,
    utf16: Option<Unit>,
    expects_mark: bool,
    strips_return: bool,
    divides_long_lines: bool,
    is_all_read: bool,
    has_ended: bool,
}

impl Splitter {
    /// Makes one piece of the whole file, even if it is empty.
    pub fn whole(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// Makes a piece of each line.
    pub fn lines(delimiter: Option<&Separator>, is_exact: bool, bytes_max: usize) -> Self {
        Self {
            delimiter: Some(Finder::new(delimiter.map_or(&b"\n"[..], |it| &it.0)).into_owned()),
            expects_mark: !is_exact,
            strips_return: !is_exact && delimiter.is_none(),
            ..Self::whole(bytes_max)
        }
    }

    /// Like [`Splitter::lines`], but never fails: it converts no encoding, and makes several pieces of a long line.
    pub fn any_lines(delimiter: Option<&Separator>, is_exact: bool, bytes_max: usize) -> Self {
        Self { expects_mark: false, divides_long_lines: true, ..Self::lines(delimiter, is_exact, bytes_max) }
    }

    /// Reads once.
    pub fn fill(&mut self, file: &mut impl Read) -> io::Result<()> {
        if self.filled == self.buffer.len() {
            self.buffer.resize(self.filled + READ_BYTES, 0);
        }
        let count = file.read(&mut self.buffer[self.filled..])?;
        self.filled += count;
        self.is_all_read = count == 0;
        Ok(())
    }

    /// The input that is read but not yet taken.
    pub fn pending(&self) -> &[u8] {
        &self.buffer[..self.filled]
    }

    /// Takes the next piece.
    pub fn next(&mut self) -> Result<Next> {
        if self.expects_mark && !self.read_mark() {
            return Ok(Next::NeedsInput);
        }
        let found = self.find_delimiter();
        let (length, with_delimiter) = found.unwrap_or((self.filled, self.filled));
        if length / if self.utf16.is_some() { 2 } else { 1 } > self.bytes_max {
            if self.divides_long_lines {
                return Ok(self.divide(found.is_some() || self.is_all_read));
            }
            return Err(
                Failure::usage(format!("longer than {} bytes", self.bytes_max)).hint(super::LARGER_RECORDS)
            );
        }
        if found.is_none() {
            if !self.is_all_read {
                return Ok(Next::NeedsInput);
            }
            if std::mem::replace(&mut self.has_ended, true) || (length == 0 && self.delimiter.is_some()) {
                return Ok(Next::End);
            }
        }
        let mut piece = self.take(with_delimiter);
        piece.truncate(length);
        if let Some(unit) = self.utf16 {
            piece = to_utf8(&piece, unit)?;
        }
        if self.strips_return && piece.ends_with(b"\r") {
            piece.truncate(piece.len() - 1);
        }
        Ok(Next::Piece(piece))
    }

    /// Takes the start of a long line, and keeps its delimiter and its characters of UTF-8 whole.
    fn divide(&mut self, is_complete: bool) -> Next {
        if !is_complete && self.searched <= self.bytes_max {
            return Next::NeedsInput;
        }
        let end = (1..=self.bytes_max).rev().take(4).find(|at| self.buffer[*at] & 0xc0 != 0x80);
        Next::Piece(self.take(end.unwrap_or(self.bytes_max)))
    }

    fn take(&mut self, count: usize) -> Bytes {
        self.filled -= count;
        self.searched = 0;
        self.buffer.split_to(count).freeze()
    }

    /// The start and the end of the first delimiter.
    fn find_delimiter(&mut self) -> Option<(usize, usize)> {
        let delimiter = self.delimiter.as_ref()?;
        while let Some(distance) = delimiter.find(&self.buffer[self.searched..self.filled]) {
            let start = self.searched + distance;
            if self.utf16.is_none() || start.is_multiple_of(2) {
                return Some((start, start + delimiter.needle().len()));
            }
            self.searched = start + 1;
        }
        self.searched = self.filled.saturating_sub(delimiter.needle().len());
        None
    }

    /// Removes a byte-order mark, and adopts its encoding. Returns false if it needs more input to tell.
    fn read_mark(&mut self) -> bool {
        let start = &self.buffer[..self.filled];
        if let Some((mark, utf16)) = MARKS.into_iter().find(|(mark, _)| start.starts_with(mark)) {
            self.take(mark.len());
            self.utf16 = utf16;
        } else if !self.is_all_read && MARKS.iter().any(|(mark, _)| mark.starts_with(start)) {
            return false;
        }
        if let (Some(unit), Some(delimiter)) = (self.utf16, &mut self.delimiter) {
            let text = String::from_utf8_lossy(delimiter.needle());
            // Swapping bytes is its own inverse, so `unit` also encodes.
            let encoded: Vec<_> =
                text.encode_utf16().flat_map(|it| unit(it.to_le_bytes()).to_le_bytes()).collect();
            *delimiter = Finder::new(&encoded).into_owned();
        }
        self.expects_mark = false;
        true
    }
}

fn to_utf8(bytes: &[u8], unit: Unit) -> Result<Bytes> {
    let (pairs, rest) = bytes.as_chunks();
    match char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<String, _>>() {
        Ok(text) if rest.is_empty() => Ok(text.into()),
        _ => Err(Failure::usage("the input starts like UTF-16, but this line is not")
            .hint("Add --exact to send the bytes as they are.")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(input: &[u8], delimiter: Option<&str>, expected: &[&str]) {
        for size in 1..=input.len() + 1 {
            let mut splitter = Splitter::lines(delimiter.map(|it| it.parse().unwrap()).as_ref(), false, 100);
            let mut reads = input.chunks(size);
            let mut pieces = Vec::new();
            loop {
                match splitter.next().unwrap() {
                    Next::Piece(piece) => pieces.push(piece),
                    Next::NeedsInput => splitter.fill(&mut reads.next().unwrap_or_default()).unwrap(),
                    Next::End => break,
                }
            }
            assert_eq!(pieces, expected, "{input:?} in reads of {size}");
        }
    }

    #[test]
    fn lines_depend_neither_on_the_encoding_nor_on_the_size_of_reads() {
        // In UTF-16, these characters contain a newline at an odd index.
        let odd = "\u{a05}\u{100}\u{a05}😀";
        for (text, delimiter, expected) in [
            ("", None, &[][..]),
            (&format!("a\r\n\n{odd}\nz"), None, &["a", "", odd, "z"]),
            ("a\r\n--b\r---c---", Some("---"), &["a\r\n--b\r", "c"]),
        ] {
            let marked = format!("\u{feff}{text}");
            check(text.as_bytes(), delimiter, expected);
            check(marked.as_bytes(), delimiter, expected);
            for order in [u16::to_le_bytes, u16::to_be_bytes] {
                check(&Vec::from_iter(marked.encode_utf16().flat_map(order)), delimiter, expected);
            }
        }
    }
}
