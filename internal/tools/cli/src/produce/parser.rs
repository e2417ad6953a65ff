//! Makes a record of a line or a file.

use bytes::{Buf, Bytes};
use memchr::memmem::Finder;
use ottla_client::{Record, producer::Header};
use ottla_schema::Part;

use super::{ConsoleSyntax, Flags, encode::Encoder, json_record};
use crate::{
    failure::{Exit, Failure, Result},
    terminal,
};

/// The layout of the input.
pub struct Parser<'a> {
    flags: &'a Flags,
    /// The parts that the flags give every record.
    pub fixed: Record,
    key_separator: Option<Finder<'a>>,
    header_separator: Option<Finder<'a>>,
    partition_count: Option<i32>,
    encoders: Vec<Encoder>,
}

impl<'a> Parser<'a> {
    /// The number of partitions is `None` if the topic does not exist yet.
    pub fn new(flags: &'a Flags, partition_count: Option<i32>, encoders: Vec<Encoder>) -> Self {
        let bytes = |text: &str| flags.unless_null(text.to_owned().into());
        let header = |text: &String| match text.split_once('=') {
            Some((name, value)) => Header { name: name.into(), value: bytes(value) },
            None => Header { name: text.as_str().into(), value: None },
        };
        let fixed = Record {
            partition: flags.partition,
            key: flags.key.as_deref().and_then(bytes),
            headers: flags.header.iter().map(header).collect(),
            ..Record::new(&flags.topic)
        };
        let [key_separator, header_separator] = [&flags.key_separator, &flags.header_separator]
            .map(|it| it.as_ref().map(|it| Finder::new(&it.0)));
        Self { flags, fixed, key_separator, header_separator, partition_count, encoders }
    }

    pub fn has_schema(&self) -> bool {
        !self.encoders.is_empty()
    }

    fn encodes(&self, part: Part) -> bool {
        self.encoders.iter().any(|it| it.writer.part == part)
    }

    /// Returns `None` for an empty line, if lines must have several parts or be JSON.
    pub fn record(&self, mut line: Bytes) -> Result<Option<Record>> {
        if self.flags.json {
            if let Some(warning) = json_record::warning(&line) {
                terminal::note(&format!("ottla: warning: in the file, {warning}"));
                return Ok(None);
            }
            return (!line.trim_ascii().is_empty()).then(|| self.json(&line)).transpose();
        }
        if line.is_empty() && (self.key_separator.is_some() || self.header_separator.is_some()) {
            return Ok(None);
        }
        if self.encodes(Part::Value)
            && line.trim_ascii().is_empty()
            && self.flags.unless_null(line.clone()).is_some()
        {
            return Ok(None);
        }
        let mut record = self.fixed.clone();
        let allows_missing_parts = self.flags.console.as_ref().is_some_and(|it| it.allows_missing_parts);
        if let Some(separator) = &self.header_separator {
            let list = take_before(&mut line, separator)
                .or(allows_missing_parts.then(Bytes::new))
                .ok_or_else(|| {
                    Failure::usage("the header separator is missing")
                        .hint("A line without headers starts with the separator.")
                })?;
            let list = self.flags.unless_null(list).unwrap_or_default();
            if let Some(syntax) = &self.flags.console {
                record.headers.extend(self.console_headers(list, syntax)?);
            } else {
                for header in list.split(|byte| *byte == b',').filter(|it| !it.is_empty()) {
                    record.headers.push(self.header(list.slice_ref(header))?);
                }
            }
        }
        match self.key_separator.as_ref().map(|separator| take_before(&mut line, separator)) {
            Some(Some(key)) => record.key = self.flags.unless_null(key),
            Some(None) if self.flags.key.is_none() && !allows_missing_parts => {
                return Err(Failure::usage("the key separator is missing").hint(match self.flags.console {
                    Some(_) => "Add --property ignore.error=true to send such lines without a key.",
                    None => "Add --key to give such lines a key.",
                }));
            }
            _ => {}
        }
        record.value = self.flags.unless_null(line);
        self.encoders.iter().try_for_each(|it| it.encode(&mut record))?;
        Ok(Some(record))
    }

    /// Reads `name=value` as kcat prints it, or `name:value` as Kafka's tools do.
    fn header(&self, text: Bytes) -> Result<Header> {
        let end = memchr::memchr2(b'=', b':', &text);
        self.header_of(&text[..end.unwrap_or(text.len())], end.map(|end| text.slice(end + 1..)))
    }

    fn console_headers(&self, mut list: Bytes, syntax: &ConsoleSyntax) -> Result<Vec<Header>> {
        let [between, after_name] =
            [&syntax.between_headers, &syntax.after_header_name].map(|it| Finder::new(&it.0));
        let mut headers = Vec::new();
        while !list.is_empty() {
            let mut text = take_before(&mut list, &between).unwrap_or_else(|| std::mem::take(&mut list));
            headers.push(match take_before(&mut text, &after_name) {
                Some(name) => self.header_of(&name, Some(text))?,
                None if syntax.allows_missing_parts => self.header_of(&text, None)?,
                None => return Err(Failure::usage("a header lacks the separator after its name")),
            });
        }
        Ok(headers)
    }

    fn header_of(&self, name: &[u8], value: Option<Bytes>) -> Result<Header> {
        let name = str::from_utf8(name);
        Ok(Header {
            name: name.map_err(|_| Failure::usage("the name of a header is not UTF-8"))?.into(),
            value: value.and_then(|it| self.flags.unless_null(it)),
        })
    }

    fn json(&self, line: &[u8]) -> Result<Record> {
        let (mut record, edited) =
            json_record::read(line, self.fixed.topic.clone(), Part::ALL.map(|it| self.encodes(it))).map_err(
                |error| {
                    if let Some(error) = json_record::incomplete(line) {
                        return Failure::usage(error).hint("Remove the cause, and download the file again.");
                    }
                    Failure::usage(error).hint(
                        r#"Write lines like {"key":"k","value":"v"}. Without --json, each line is a value."#,
                    )
                },
            )?;
        if let Some(part) = edited {
            return Err(edit_refusal(part));
        }
        if !self.flags.keep_partition {
            record.partition = self.fixed.partition;
        } else if let (Some(partition), Some(count)) = (record.partition, self.partition_count)
            && !(0..count).contains(&partition)
        {
            let failure =
                Failure::new(Exit::NotFound, format!("topic {} has no partition {partition}", record.topic));
            return Err(failure.hint("Leave out --keep-partition, or run `ottla topic add-partitions`."));
        }
        record.key = record.key.or_else(|| self.fixed.key.clone());
        record.headers.extend_from_slice(&self.fixed.headers);
        self.encoders.iter().try_for_each(|it| it.encode(&mut record))?;
        Ok(record)
    }
}

impl Flags {
    fn unless_null(&self, bytes: Bytes) -> Option<Bytes> {
        self.null.as_ref().is_none_or(|null| bytes != *null).then_some(bytes)
    }
}

/// Removes the first part of a line, and the separator after it.
fn take_before(line: &mut Bytes, separator: &Finder<'_>) -> Option<Bytes> {
    let part = line.split_to(separator.find(line)?);
    line.advance(separator.needle().len());
    Some(part)
}

fn edit_refusal(part: Part) -> Failure {
    let name = part.name();
    let flag = if part == Part::Key { "--key-schema" } else { "--schema" };
    let why = format!(
        r#"the field "{name}" may differ from "{name}_base64": it was edited or rounded, or "{name}_hash" is missing"#
    );
    Failure::usage(why).hint(format!(
        r#"Remove "{name}_base64" to send "{name}" as text or as null, or add {flag} to encode it. Remove "{name}" to send the bytes."#
    ))
}
