//! A record as a line of a file.
//!
//! In JSON, a key or value is a string if it is UTF-8. Otherwise, or if it was decoded, a field whose name ends in `_base64`
//! has its bytes. `ottla produce --json` sends those bytes, so a copy is always exact. A field whose name ends in `_hash` lets it
//! notice an edit of the JSON beside them. A CSV file is exact unless it says otherwise.

use std::io::{self, Write};

use base64::{display::Base64Display, prelude::BASE64_STANDARD};
use jiff::Timestamp;
use ottla_text::amounts::counted;
use serde::Serialize;

use crate::{Headers, JsonHash, Record};

/// The first line of a CSV file. Its byte-order mark tells spreadsheets that the file is UTF-8.
pub const CSV_HEAD: &str = "\u{feff}partition,offset,timestamp,key,value,headers,time\r\n";

/// The start of the error in the last line of a file that lacks records.
pub const INCOMPLETE: &str = "the file is incomplete";
/// The start of the warning after the records of a file, if a record has two readings.
pub const AMBIGUOUS: &str = "at least one record is ambiguous";

/// Marks a cell of a CSV file that has Base64.
const BASE64_MARK: &str = "base64:";

/// The key and the value of a record, if they were decoded. For [`json`], they must be JSON.
#[derive(Debug, Default)]
pub struct Decoded {
    pub key: Option<String>,
    pub value: Option<String>,
}

pub fn json<'a>(
    out: &mut impl Write,
    topic: &str,
    record: &Record<'a, impl Headers<'a>>,
    decoded: &Decoded,
) -> io::Result<()> {
    write_after(out, "{\"topic\":", topic)?;
    write_after(out, ",\"partition\":", record.partition)?;
    write_after(out, ",\"offset\":", record.offset)?;
    write_after(out, ",\"timestamp\":", record.timestamp)?;
    for (name, bytes, json) in [("key", record.key, &decoded.key), ("value", record.value, &decoded.value)] {
        if write_bytes(out, name, bytes, json.as_deref())? {
            write!(out, ",\"{name}_hash\":\"{}\"", JsonHash::of(json.as_deref().unwrap_or_default()))?;
        }
    }
    out.write_all(b",\"headers\":")?;
    write_headers(out, record.headers.clone())?;
    out.write_all(b"}\n")
}

/// Bytes that are not UTF-8 become Base64, and the headers are JSON. Returns whether it has added apostrophes, which the file
/// must then admit with [`guard_warning`].
pub fn csv<'a>(
    out: &mut impl Write,
    record: &Record<'a, impl Headers<'a>>,
    decoded: &Decoded,
) -> io::Result<bool> {
    let mut is_guarded = false;
    write!(out, "{},{},{}", record.partition, record.offset, record.timestamp)?;
    for (bytes, decoded) in [(record.key, &decoded.key), (record.value, &decoded.value)] {
        out.write_all(b",")?;
        match decoded.as_deref().map(str::as_bytes).or(bytes).map(|it| (it, str::from_utf8(it))) {
            Some((_, Ok(text))) if !text.starts_with(BASE64_MARK) => is_guarded |= csv_cell(out, text)?,
            Some((bytes, _)) => write!(out, "{BASE64_MARK}{}", Base64Display::new(bytes, &BASE64_STANDARD))?,
            None => {}
        }
    }
    out.write_all(b",\"")?;
    let mut cell = Cell::new(out);
    write_headers(&mut cell, record.headers.clone())?;
    is_guarded |= cell.is_guarded;
    out.write_all(b"\",")?;
    // A record without a timestamp has -1.
    if let (0.., Ok(time)) = (record.timestamp, Timestamp::from_millisecond(record.timestamp)) {
        write!(out, "{time:.3}")?;
    }
    out.write_all(b"\r\n").map(|()| is_guarded)
}

/// Writes a text in quotes. Returns whether it has added apostrophes.
pub fn csv_cell(out: &mut impl Write, text: &str) -> io::Result<bool> {
    out.write_all(b"\"")?;
    let mut cell = Cell { could_start_formula: !is_negative_number(text), ..Cell::new(out) };
    cell.write_all(text.as_bytes())?;
    let is_guarded = cell.is_guarded;
    out.write_all(b"\"").map(|()| is_guarded)
}

/// The warning after the records of a CSV file, if some are not exact. The partition and the offset are those of the first.
pub fn guard_warning(count: u64, partition: usize, offset: i64) -> String {
    let records = counted(count, "record");
    format!(
        "the file is not exact: to guard against formulas, it adds an apostrophe before some of the signs = + - @ \
         in {records}, first at offset {offset} of partition {partition}. JSON Lines has the exact text"
    )
}

/// Whether the whole text is a number such as `-12`, `-0,5` or `-1.5e-3`. A plus sign stays text, as in a phone number.
fn is_negative_number(text: &str) -> bool {
    let are_digits = |it: &str| !it.is_empty() && it.bytes().all(|byte| byte.is_ascii_digit());
    text.strip_prefix('-').is_some_and(|rest| {
        let (digits, exponent) = rest.split_once(['e', 'E']).unwrap_or((rest, "0"));
        digits.splitn(2, ['.', ',']).all(are_digits)
            && are_digits(exponent.strip_prefix(['-', '+']).unwrap_or(exponent))
    })
}

/// Doubles each quote, and puts an apostrophe before what a spreadsheet could take for a formula.
///
/// In some languages, spreadsheets split lines at semicolons, and then ignore these quotes. So a formula could start there too.
struct Cell<'a, W> {
    out: &'a mut W,
    could_start_formula: bool,
    is_guarded: bool,
}

impl<'a, W> Cell<'a, W> {
    fn new(out: &'a mut W) -> Self {
        Self { out, could_start_formula: true, is_guarded: false }
    }
}

impl<W: Write> Write for Cell<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = str::from_utf8(bytes).map_err(io::Error::other)?;
        let mut written = 0;
        let mut at = 0;
        loop {
            // Other characters matter only where a formula could start.
            if !self.could_start_formula {
                let is_plain = |byte: &&u8| !matches!(byte, b'"' | b';' | b'\t' | b'\r' | b'\n');
                at += bytes[at..].iter().take_while(is_plain).count();
            }
            let Some(letter) = text[at..].chars().next() else { break };
            let is_formula = self.could_start_formula && "=+-@＝＋－＠".contains(letter);
            self.is_guarded |= is_formula;
            if is_formula || letter == '"' {
                self.out.write_all(&bytes[written..at])?;
                self.out.write_all(if is_formula { b"'" } else { b"\"" })?;
                written = at;
            }
            let is_skipped =
                || letter.is_whitespace() || letter.is_control() || "\"\u{feff}".contains(letter);
            self.could_start_formula =
                matches!(letter, ';' | '\t' | '\r' | '\n') || self.could_start_formula && is_skipped();
            at += letter.len_utf8();
        }
        self.out.write_all(&bytes[written..]).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write_headers<'a>(out: &mut impl Write, headers: impl Headers<'a>) -> io::Result<()> {
    out.write_all(b"[")?;
    for (index, (name, value)) in headers.enumerate() {
        write_after(out, if index == 0 { "{\"name\":" } else { ",{\"name\":" }, &*name)?;
        write_bytes(out, "value", value, None)?;
        out.write_all(b"}")?;
    }
    out.write_all(b"]")
}

fn write_after(out: &mut impl Write, prefix: &str, value: impl Serialize) -> io::Result<()> {
    out.write_all(prefix.as_bytes())?;
    Ok(serde_json::to_writer(out, &value)?)
}

/// Returns whether it has written Base64.
fn write_bytes(
    out: &mut impl Write,
    name: &str,
    bytes: Option<&[u8]>,
    decoded: Option<&str>,
) -> io::Result<bool> {
    if let Some(json) = decoded {
        write!(out, ",\"{name}\":{json}")?;
    } else if let Ok(text) = bytes.map(str::from_utf8).transpose() {
        write!(out, ",\"{name}\"")?;
        return write_after(out, ":", text).map(|()| false);
    }
    write!(out, ",\"{name}_base64\":\"{}\"", Base64Display::new(bytes.unwrap_or_default(), &BASE64_STANDARD))
        .map(|()| true)
}
