//! A record as a line of the answer.

use std::{
    io::{self, ErrorKind, Write},
    sync::Arc,
};

use base64::{display::Base64Display, engine::general_purpose::STANDARD};
use bytes::Bytes;
use ottla_budget::{Budget, Reservation};
use ottla_records::Record;
use ottla_schema::SchemaName;
use ottla_search::{Scope, export};

use super::{decoder::UsedSchema, judge::Judge, options::Format};
use crate::{
    memory::{short_of_memory, try_reserve},
    record_view::view,
    reply::Error,
};

/// Longer data is cut, unless the client wants all of it.
const DATA_BYTES_MAX: usize = 16 << 10;
/// About the length of a line without its data.
const FRAME_BYTES: usize = 256;
/// Longer lines have their own pool, because a record can exceed the memory for responses.
const LARGE_BYTES: usize = 1 << 20;
/// Short lines go to the client in pieces of up to this size, because each piece has a fixed cost.
const PIECE_BYTES: usize = 32 << 10;

/// A record to send.
pub(super) struct Found<'a> {
    pub(super) topic: &'a str,
    pub(super) partition: usize,
    pub(super) record: &'a Record<'a>,
}

/// The pools for lines. Each line of a search has a reference to this until it is sent.
pub(super) struct LineMemory {
    pub(super) responses: Budget,
    pub(super) large: Budget,
}

fn data_max(format: Format) -> usize {
    if format == (Format::Stream { full: false }) { DATA_BYTES_MAX } else { usize::MAX }
}

/// About the length of a record's line.
pub(super) fn expected_len(record: &Record<'_>, format: Format) -> usize {
    let len = |data: Option<&[u8]>| data.map_or(0, <[u8]>::len).min(data_max(format));
    let headers: usize =
        record.headers.clone().map(|it| FRAME_BYTES / 8 + it.key.len() + len(it.value)).sum();
    FRAME_BYTES + len(record.key) + len(record.value) + headers
}

/// The line of a record. It counts against `memory` until it is dropped. If it is too large for that, a stream gets the line with
/// cut data, and a file gets none.
pub(super) fn of(
    found: &Found<'_>,
    format: Format,
    judge: &mut Judge,
    memory: &Arc<LineMemory>,
) -> Result<Option<Line>, Error> {
    match in_format(found, format, judge, memory)? {
        None if format == (Format::Stream { full: true }) => {
            in_format(found, Format::Stream { full: false }, judge, memory)
        }
        line => Ok(line),
    }
}

/// Joins short lines to pieces. A piece takes over the memory of its lines.
pub(super) fn joined(lines: impl Iterator<Item = Result<Line, Error>>) -> Result<Vec<Bytes>, Error> {
    let mut pieces = Vec::new();
    let mut piece = Vec::new();
    let mut bytes = 0;
    for line in lines {
        let line = line?;
        if bytes + line.memory_bytes() > PIECE_BYTES {
            pieces.extend(take_piece(&mut piece));
            bytes = 0;
        }
        bytes += line.memory_bytes();
        piece.push(line);
    }
    pieces.extend(take_piece(&mut piece));
    Ok(pieces)
}

/// If there are several lines, they must be short, so that their memory is from the same pool.
fn take_piece(lines: &mut Vec<Line>) -> Option<Bytes> {
    let len: usize = lines.iter().map(|it| it.bytes.len()).sum();
    let mut lines = lines.drain(..);
    let mut first = lines.next()?;
    first.bytes.reserve_exact(len - first.bytes.len());
    for line in lines {
        first.bytes.extend_from_slice(&line.bytes);
        if let (Some(held), Some(more)) = (&mut first.held, line.held) {
            held.merge(more);
        }
    }
    Some(Bytes::from_owner(first))
}

fn in_format(
    found: &Found<'_>,
    format: Format,
    judge: &mut Judge,
    memory: &Arc<LineMemory>,
) -> Result<Option<Line>, Error> {
    let mut line = Line::new(memory.clone(), data_max(format));
    let view = view(found.partition, found.record);
    judge.decoder.begin(found.record);
    let mut decoded = |scope, bytes: Option<&[u8]>| {
        let it = judge.decoder.shown(scope, bytes?)?.ok()?;
        Some(if it.is_json || format == Format::Csv { it.text } else { format!("\"{}\"", it.text) })
    };
    let mut decoded =
        || export::Decoded { key: decoded(Scope::Key, view.key), value: decoded(Scope::Value, view.value) };
    let written = match (line.grow(expected_len(found.record, format)), format) {
        (Err(error), _) => Err(error),
        (_, Format::JsonLines) => export::json(&mut line, found.topic, &view, &decoded()),
        (_, Format::Csv) => export::csv(&mut line, &view, &decoded())
            .map(|is_guarded| line.guarded_offset = is_guarded.then_some(view.offset)),
        (_, Format::Stream { .. }) => line.record(found, judge),
    };
    match written {
        Ok(()) => Ok(Some(line)),
        Err(error) if error.kind() == ErrorKind::OutOfMemory => Ok(None),
        Err(error) => Err(write_error(error)),
    }
}

fn write_error(error: io::Error) -> Error {
    if error.kind() == ErrorKind::ResourceBusy { short_of_memory() } else { Error::unavailable(error) }
}

/// A buffer that reserves memory before it grows. It never waits for memory, because it is written during a worker's job.
pub(super) struct Line {
    bytes: Vec<u8>,
    held: Option<Reservation>,
    memory: Arc<LineMemory>,
    data_max: usize,
    /// The offset of its record, if it is a line of CSV with apostrophes against formulas.
    pub(super) guarded_offset: Option<i64>,
}

impl Line {
    fn new(memory: Arc<LineMemory>, data_max: usize) -> Self {
        Self { bytes: Vec::new(), held: None, memory, data_max, guarded_offset: None }
    }

    /// Adds to a finished line of a stream why a consumer of committed records does not get its record.
    pub(super) fn mark_transaction(&mut self, word: &str) -> Result<(), Error> {
        self.bytes.truncate(self.bytes.len() - "}\n".len());
        writeln!(self, r#","transaction":"{word}"}}"#).map_err(write_error)
    }

    /// The bytes that it has reserved.
    pub(super) fn memory_bytes(&self) -> usize {
        self.held.as_ref().map_or(0, Reservation::bytes)
    }

    /// Fails with `OutOfMemory` if the line can never have this length, and with `ResourceBusy` if memory is short now.
    fn grow(&mut self, len: usize) -> io::Result<()> {
        let LineMemory { responses, large } = &*self.memory;
        if len > large.total() {
            return Err(ErrorKind::OutOfMemory.into());
        }
        let bytes = len.max(self.bytes.len() / 4 * 5).min(large.total());
        self.held = None;
        let held =
            if bytes > LARGE_BYTES { large.try_reserve(bytes) } else { try_reserve(responses, bytes).ok() };
        self.held = Some(held.ok_or(ErrorKind::ResourceBusy)?);
        self.bytes.reserve_exact(bytes - self.bytes.len());
        Ok(())
    }

    fn record(&mut self, found: &Found<'_>, judge: &mut Judge) -> io::Result<()> {
        let Found { partition, record, .. } = found;
        let offset = record.offset.0;
        let time = record.timestamp.0;
        write!(self, r#"{{"type":"record","partition":{partition},"offset":{offset},"time":{time}"#)?;
        self.data("key", Scope::Key, record.key, judge)?;
        self.data("value", Scope::Value, record.value, judge)?;
        write!(self, r#","headers":["#)?;
        for (index, header) in record.headers.clone().enumerate() {
            let name = String::from_utf8_lossy(header.key);
            write!(self, r#"{}{{"name":"#, if index > 0 { "," } else { "" })?;
            serde_json::to_writer(&mut *self, &*name)?;
            self.matches(Scope::Header, &name, judge)?;
            self.data("value", Scope::Header, header.value, judge)?;
            write!(self, "}}")?;
        }
        writeln!(self, "]}}")
    }

    fn data(&mut self, name: &str, scope: Scope, data: Option<&[u8]>, judge: &mut Judge) -> io::Result<()> {
        let Some(bytes) = data else { return write!(self, r#","{name}":null"#) };
        write!(self, r#","{name}":{{"size":{}"#, bytes.len())?;
        let shown = &bytes[..bytes.len().min(self.data_max)];
        let text = str::from_utf8(bytes);
        match text {
            Ok(text) => self.text("text", text)?,
            Err(_) => write!(self, r#","base64":"{}""#, Base64Display::new(shown, &STANDARD))?,
        }
        let mut is_cut = bytes.len() > self.data_max;
        match (scope != Scope::Header).then(|| judge.decoder.shown(scope, bytes)).flatten() {
            Some(Ok(decoded)) => {
                is_cut |= decoded.text.len() > self.data_max;
                self.text("decoded", &decoded.text)?;
                self.matches(scope, &decoded.text, judge)?;
                if let Some(UsedSchema { name, format, is_own, ambiguity }) = decoded.schema {
                    ambiguity.map_or(Ok(()), |it| self.text("decode_warning", &it))?;
                    match name {
                        SchemaName::Id(_) => write!(self, r#","schema":{{"id":{name}"#)?,
                        SchemaName::Guid(_) => write!(self, r#","schema":{{"guid":"{name}""#)?,
                    }
                    write!(self, r#","format":"{format}"{}}}"#, if is_own { r#","own":true"# } else { "" })?;
                }
            }
            failed => {
                failed.and_then(Result::err).map_or(Ok(()), |error| self.text("decode_error", &error))?;
                text.map_or(Ok(()), |text| self.matches(scope, text, judge))?;
            }
        }
        write!(self, "{}}}", if is_cut { r#","cut":true"# } else { "" })
    }

    /// Writes the ranges of bytes that match in a text.
    fn matches(&mut self, scope: Scope, text: &str, judge: &mut Judge) -> io::Result<()> {
        let ranges = judge.query.highlights(scope, text.as_bytes(), &mut judge.decoder);
        if !ranges.is_empty() {
            write!(self, r#","matches":"#)?;
            serde_json::to_writer(self, &Vec::from_iter(ranges.iter().map(|it| [it.start, it.end])))?;
        }
        Ok(())
    }

    fn text(&mut self, name: &str, text: &str) -> io::Result<()> {
        write!(self, r#","{name}":"#)?;
        let shown = &text[..text.floor_char_boundary(self.data_max)];
        Ok(serde_json::to_writer(self, shown)?)
    }
}

impl Write for Line {
    fn write(&mut self, more: &[u8]) -> io::Result<usize> {
        self.write_all(more).map(|()| more.len())
    }

    #[inline]
    fn write_all(&mut self, more: &[u8]) -> io::Result<()> {
        if self.bytes.len() + more.len() > self.bytes.capacity() {
            self.grow(self.bytes.len() + more.len())?;
        }
        self.bytes.extend_from_slice(more);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl AsRef<[u8]> for Line {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_lines_become_few_pieces_that_hold_their_memory() {
        let memory = Arc::new(LineMemory { responses: Budget::new(8 << 20), large: Budget::new(8 << 20) });
        let text = |number: usize| format!("{number}\n").repeat(if number == 500 { LARGE_BYTES } else { 1 });
        let lines = (0..1000).map(|number| {
            let mut line = Line::new(memory.clone(), usize::MAX);
            line.grow(FRAME_BYTES).unwrap();
            line.write_all(text(number).as_bytes()).unwrap();
            Ok(line)
        });
        let pieces = joined(lines).unwrap();
        assert_eq!((pieces.len(), memory.responses.used()), (9, 999 * FRAME_BYTES));
        assert!(pieces.concat() == String::from_iter((0..1000).map(text)).as_bytes());
        drop(pieces);
        assert_eq!([memory.responses.used(), memory.large.used(), Arc::strong_count(&memory)], [0, 0, 1]);
    }

    #[test]
    fn a_line_says_whether_waiting_for_memory_can_help() {
        let memory = Arc::new(LineMemory { responses: Budget::new(1024), large: Budget::new(2048) });
        let taken = memory.responses.try_reserve(1024).unwrap();
        let mut line = Line::new(memory, usize::MAX);
        let error = write_error(line.text("text", "tea").unwrap_err());
        assert!(error.is_short_of_memory && error.message.contains("raise memory.budget"), "{error:?}");
        drop(taken);
        line.text("text", "tea").unwrap();
        assert!(!write_error(line.grow(2049).unwrap_err()).is_short_of_memory);
    }
}
