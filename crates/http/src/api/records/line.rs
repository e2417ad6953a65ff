//! A record as a line of JSON.

use std::io::{self, Write};

use base64::{display::Base64Display, engine::general_purpose::STANDARD};
use bytes::Bytes;
use ottla_records::Record;
use ottla_storage::{Budget, Reservation};

use super::decoder::Decoder;
use crate::{api::reserve, reply::Error};

/// Longer data is cut, unless the client wants all of it.
const DATA_BYTES_MAX: usize = 16 << 10;
/// About the length of a line without its data.
const FRAME_BYTES: usize = 256;

/// About the length of a record's line.
pub(super) fn expected_len(record: &Record<'_>, full: bool) -> usize {
    let len =
        |data: Option<&[u8]>| data.map_or(0, <[u8]>::len).min(if full { usize::MAX } else { DATA_BYTES_MAX });
    let headers: usize =
        record.headers.clone().map(|it| FRAME_BYTES / 8 + it.key.len() + len(it.value)).sum();
    FRAME_BYTES + len(record.key) + len(record.value) + headers
}

/// The line of a record. It counts against `memory` until it is dropped.
pub(super) fn of(
    partition: usize,
    record: &Record<'_>,
    full: bool,
    decoder: &mut Decoder,
    memory: &Budget,
) -> Result<Bytes, Error> {
    let held = reserve(memory, expected_len(record, full))?;
    let data_max = if full { usize::MAX } else { DATA_BYTES_MAX };
    let mut line = Line { bytes: Vec::with_capacity(held.bytes()), held, memory: memory.clone(), data_max };
    line.record(partition, record, decoder).map_err(Error::unavailable)?;
    Ok(Bytes::from_owner(line))
}

/// A buffer that takes memory from the budget before it grows.
struct Line {
    bytes: Vec<u8>,
    held: Reservation,
    memory: Budget,
    data_max: usize,
}

impl Line {
    fn record(&mut self, partition: usize, record: &Record<'_>, decoder: &mut Decoder) -> io::Result<()> {
        let (offset, time) = (record.offset.0, record.timestamp.0);
        write!(self, r#"{{"type":"record","partition":{partition},"offset":{offset},"time":{time}"#)?;
        self.data("key", record.key, Some(decoder))?;
        self.data("value", record.value, Some(decoder))?;
        write!(self, r#","headers":["#)?;
        for (index, header) in record.headers.clone().enumerate() {
            write!(self, r#"{}{{"name":"#, if index > 0 { "," } else { "" })?;
            serde_json::to_writer(&mut *self, &*String::from_utf8_lossy(header.key))?;
            self.data("value", header.value, None)?;
            write!(self, "}}")?;
        }
        writeln!(self, "]}}")
    }

    fn data(&mut self, name: &str, data: Option<&[u8]>, decoder: Option<&mut Decoder>) -> io::Result<()> {
        let Some(bytes) = data else { return write!(self, r#","{name}":null"#) };
        write!(self, r#","{name}":{{"size":{}"#, bytes.len())?;
        let shown = &bytes[..bytes.len().min(self.data_max)];
        match str::from_utf8(bytes) {
            Ok(text) => self.text("text", text)?,
            Err(_) => write!(self, r#","base64":"{}""#, Base64Display::new(shown, &STANDARD))?,
        }
        let mut is_cut = bytes.len() > self.data_max;
        match decoder.and_then(|it| it.decode(bytes)) {
            Some(Ok(decoded)) => {
                is_cut |= decoded.json.len() > self.data_max;
                self.text("decoded", &decoded.json)?;
                write!(self, r#","schema":{{"id":{},"format":"{}"}}"#, decoded.id, decoded.format)?;
            }
            Some(Err(error)) => self.text("decode_error", &error.to_string())?,
            None => {}
        }
        write!(self, "{}}}", if is_cut { r#","cut":true"# } else { "" })
    }

    fn text(&mut self, name: &str, text: &str) -> io::Result<()> {
        write!(self, r#","{name}":"#)?;
        let shown = &text[..text.floor_char_boundary(self.data_max)];
        Ok(serde_json::to_writer(self, shown)?)
    }
}

impl Write for Line {
    fn write(&mut self, more: &[u8]) -> io::Result<usize> {
        if self.bytes.len() + more.len() > self.held.bytes() {
            let growth = more.len().max(self.bytes.len() / 4);
            self.held.merge(reserve(&self.memory, growth).map_err(|it| io::Error::other(it.message))?);
            self.bytes.reserve_exact(self.held.bytes() - self.bytes.len());
        }
        self.bytes.write(more)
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
