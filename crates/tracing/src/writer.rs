//! The interface for programs that write lines.

use std::{
    io::{self, Write},
    time::Duration,
};

use tracing::Level;

use crate::{
    clock,
    entry::Entry,
    own_events,
    sink::{FlushError, Sink},
};

impl Sink {
    /// A writer that turns each written line into an event of this level, without changing the text.
    pub fn writer(&self, level: Level) -> LineWriter {
        LineWriter::new(self.clone(), level)
    }
}

/// The end of a truncated line.
const MARK: &[u8] = b" [truncated]";

/// Turns written lines into events, without their line ends. Text is collected until the line is complete.
/// Empty lines are ignored.
///
/// `write` does not wait, except with [`Overflow::Block`](crate::Overflow::Block). `flush` sends an
/// incomplete last line and then waits like [`Sink::flush`], up to
/// [`Builder::flush_within`](crate::Builder::flush_within). Dropping the writer also sends an incomplete last
/// line.
#[derive(Debug)]
pub struct LineWriter {
    sink: Sink,
    level: Level,
    /// The incomplete line.
    line: Vec<u8>,
    /// Whether the line exceeds the maximum size of an event.
    is_cut: bool,
}

impl LineWriter {
    pub(crate) fn new(sink: Sink, level: Level) -> Self {
        Self { sink, level, line: Vec::new(), is_cut: false }
    }

    /// Sends an incomplete last line, and waits until all events of the sink have an outcome.
    ///
    /// # Errors
    /// The same as [`Sink::flush`].
    pub fn close(mut self, within: Duration) -> Result<(), FlushError> {
        self.end_line();
        self.sink.flush(within)
    }

    fn add(&mut self, part: &[u8]) {
        let space = self.sink.shared.encoder.max_event_bytes() - MARK.len() - self.line.len();
        if self.is_cut {
            return;
        }
        self.is_cut = part.len() > space;
        self.line.extend_from_slice(&part[..part.len().min(space)]);
    }

    fn end_line(&mut self) {
        if self.is_cut {
            cut_half_a_character(&mut self.line);
            self.line.extend_from_slice(MARK);
            self.sink.shared.encoder.count_truncated();
        }
        push(&self.sink, self.level, &self.line);
        self.line.clear();
        self.is_cut = false;
    }
}

impl Write for LineWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Logging about logging would never end.
        if own_events::is_own_thread() {
            return Ok(bytes.len());
        }
        let mut rest = bytes;
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            let part = &rest[..end];
            let after = &rest[end + 1..];
            rest = after;
            if self.line.is_empty() && part.len() <= self.sink.shared.encoder.max_event_bytes() - MARK.len() {
                push(&self.sink, self.level, part);
            } else {
                self.add(part);
                self.end_line();
            }
        }
        self.add(rest);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.end_line();
        self.sink.flush(self.sink.shared.flush_within).map_err(|error| {
            let kind = match error {
                FlushError::Timeout { .. } => io::ErrorKind::TimedOut,
                FlushError::Closed => io::ErrorKind::BrokenPipe,
                _ => io::ErrorKind::Other,
            };
            io::Error::new(kind, error)
        })
    }
}

impl Drop for LineWriter {
    fn drop(&mut self) {
        self.end_line();
    }
}

fn push(sink: &Sink, level: Level, line: &[u8]) {
    let value = line.strip_suffix(b"\r").unwrap_or(line);
    if value.is_empty() {
        return;
    }
    let timestamp = clock::milliseconds(clock::wall());
    sink.shared.take(Entry { level, timestamp, key: None, target: None, value });
}

/// Removes an incomplete UTF-8 character at the end.
fn cut_half_a_character(line: &mut Vec<u8>) {
    let continues = |byte: &u8| byte & 0b1100_0000 == 0b1000_0000;
    let Some(start) = line.iter().rposition(|byte| !continues(byte)) else { return };
    let whole = match line[start] {
        0..0x80 => 1,
        0xC0..0xE0 => 2,
        0xE0..0xF0 => 3,
        0xF0..0xF8 => 4,
        // This is not UTF-8.
        _ => return,
    };
    if line.len() - start < whole {
        line.truncate(start);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_character_is_removed() {
        for text in ["tea", "tée", "té", "日本", "🍵"] {
            for end in 1..=text.len() {
                let mut line = text.as_bytes()[..end].to_vec();
                cut_half_a_character(&mut line);
                let whole = (0..=end).rev().find(|end| text.is_char_boundary(*end)).unwrap();
                assert_eq!(line, &text.as_bytes()[..whole]);
            }
        }
        for other in [&b""[..], b"\xFF", b"\x80\x80", b"\xFF\x80"] {
            let mut line = other.to_vec();
            cut_half_a_character(&mut line);
            assert_eq!(line, other);
        }
    }
}
