//! The templates of `--format`. They have kcat's fields, and `%d`.

use std::{io::Write, str::FromStr};

use jiff::Timestamp;
use ottla_client::consumer::Record;
use ottla_search::{Query, Scope, export::Decoded};

use super::matching;
use crate::{
    escapes::{Separator, unescaped},
    terminal::{self, Style},
};

/// Explains templates at the end of the help.
pub const HELP: &str = r"A TEMPLATE has text, the escapes \n \r \t \0 \\ \xNN %%, and these fields:
  %s value   %k key         %h headers
  %t topic   %p partition   %o offset
  %T, %d     the timestamp in milliseconds, and as a date in UTC
  %S, %K     the size of the value and of the key; -1 for null
  %R         the size of the value as four bytes, big-endian";

/// A parsed template.
#[derive(Clone, Debug)]
pub struct Template(pub Vec<Part>);

/// How the bytes of a record are shown.
#[derive(Clone, Copy)]
pub struct Appearance<'a> {
    /// The text for null.
    pub null: &'a str,
    /// Whether control characters and invalid UTF-8 must be escaped.
    pub is_terminal: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Part {
    Text(Vec<u8>),
    Value,
    Key,
    Headers,
    /// The headers as Kafka's console consumer prints them, with this text between them.
    ConsoleHeaders(Vec<u8>),
    /// The timestamp after the name of its type.
    ConsoleTimestamp,
    Topic,
    Partition,
    Offset,
    Timestamp,
    Date,
    ValueSize,
    KeySize,
    BinaryValueSize,
}

impl Template {
    /// A line with the value. With a separator, the key comes first.
    pub fn line(key_separator: Option<&Separator>) -> Self {
        let key = key_separator.into_iter().flat_map(|it| [Part::Key, Part::Text(it.0.clone())]);
        Self(key.chain([Part::Value, Part::Text(b"\n".into())]).collect())
    }

    /// Whether the key is printed.
    pub fn has_key(&self) -> bool {
        self.0.contains(&Part::Key)
    }

    /// Whether the value is printed.
    pub fn has_value(&self) -> bool {
        self.0.contains(&Part::Value)
    }

    /// Whether a binary size frames the value, as in a dump for another program.
    pub fn is_binary(&self) -> bool {
        self.0.contains(&Part::BinaryValueSize)
    }

    /// Appends a record.
    pub fn write(
        &self,
        out: &mut Vec<u8>,
        record: &Record,
        decoded: &Decoded,
        appearance: Appearance<'_>,
        query: &mut Query,
    ) {
        let size = |bytes: Option<&[u8]>| bytes.map_or(-1, |it| it.len() as i32);
        let key = || decoded.key.as_deref().map(str::as_bytes).or(record.key());
        let value = decoded.value.as_deref().map(str::as_bytes).or(record.value());
        let headers = |out: &mut Vec<u8>, between: &[u8], after_name: u8, query: &mut Query| {
            for (index, header) in record.headers().enumerate() {
                out.extend_from_slice(if index > 0 { between } else { b"" });
                appearance.write_matches(out, Some(header.name.as_bytes()), Scope::Header, query);
                out.push(after_name);
                appearance.write_matches(out, header.value, Scope::Header, query);
            }
        };
        for part in &self.0 {
            match part {
                Part::Text(text) => out.extend_from_slice(text),
                Part::Value => appearance.write_matches(out, value, Scope::Value, query),
                Part::Key => appearance.write_matches(out, key(), Scope::Key, query),
                Part::Headers => headers(out, b",", b'=', query),
                Part::ConsoleHeaders(_) if record.headers().len() == 0 => display(out, "NO_HEADERS"),
                Part::ConsoleHeaders(separator) => headers(out, separator, b':', query),
                Part::ConsoleTimestamp => {
                    let kind = if record.has_log_append_time() { "LogAppendTime" } else { "CreateTime" };
                    display(out, format_args!("{kind}:{}", record.timestamp()));
                }
                Part::Topic => appearance.write(out, Some(record.topic().as_bytes())),
                Part::Partition => display(out, record.partition()),
                Part::Offset => display(out, record.offset()),
                Part::Timestamp => display(out, record.timestamp()),
                Part::Date => match Timestamp::from_millisecond(record.timestamp()) {
                    Ok(time) if record.timestamp() >= 0 => display(out, format_args!("{time:.3}")),
                    _ => display(out, record.timestamp()),
                },
                Part::ValueSize => display(out, size(record.value())),
                Part::KeySize => display(out, size(record.key())),
                // This frames the value, so it counts the printed bytes.
                Part::BinaryValueSize => appearance.write(out, Some(&size(value).to_be_bytes())),
            }
        }
    }
}

impl FromStr for Template {
    type Err = &'static str;

    fn from_str(mut rest: &str) -> Result<Self, Self::Err> {
        let mut parts = Vec::new();
        while let Some((text, after)) = rest.split_once('%') {
            let mut chars = after.chars();
            let field = match chars.next() {
                Some('s') => Part::Value,
                Some('k') => Part::Key,
                Some('h') => Part::Headers,
                Some('t') => Part::Topic,
                Some('p') => Part::Partition,
                Some('o') => Part::Offset,
                Some('T') => Part::Timestamp,
                Some('d') => Part::Date,
                Some('S') => Part::ValueSize,
                Some('K') => Part::KeySize,
                Some('R') => Part::BinaryValueSize,
                Some('%') => Part::Text(b"%".into()),
                _ => return Err("the fields are %s %k %h %t %p %o %T %d %S %K %R, and %% is a percent sign"),
            };
            parts.extend([Part::Text(unescaped(text)?), field]);
            rest = chars.as_str();
        }
        if parts.is_empty() && rest == "json" {
            return Err("write -o json");
        }
        parts.push(Part::Text(unescaped(rest)?));
        Ok(Self(parts))
    }
}

impl Appearance<'_> {
    /// Highlights the matches on a terminal.
    fn write_matches(self, out: &mut Vec<u8>, bytes: Option<&[u8]>, scope: Scope, query: &mut Query) {
        let Some(bytes) = bytes.filter(|_| self.is_terminal) else { return self.write(out, bytes) };
        let mut written = 0;
        for range in matching::highlights(query, scope, bytes) {
            let mut found = Vec::new();
            self.write(out, Some(&bytes[written..range.start]));
            written = range.end;
            self.write(&mut found, Some(&bytes[range]));
            out.extend(terminal::styled(Style::Red, &String::from_utf8_lossy(&found)).bytes());
        }
        self.write(out, Some(&bytes[written..]));
    }

    fn write(self, out: &mut Vec<u8>, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) if self.is_terminal => {
                for chunk in bytes.utf8_chunks() {
                    out.extend_from_slice(terminal::escaped(chunk.valid()).as_bytes());
                    out.extend(chunk.invalid().escape_ascii());
                }
            }
            _ => out.extend_from_slice(bytes.unwrap_or(self.null.as_bytes())),
        }
    }
}

fn display(out: &mut Vec<u8>, value: impl std::fmt::Display) {
    let _ = write!(out, "{value}");
}
