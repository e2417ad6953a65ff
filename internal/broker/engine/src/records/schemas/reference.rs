//! Finds the schema that the key or the value of a record names.

use ottla_records::{NewRecord, Record};
use ottla_registry::{Framed, Part};

/// A record of a batch, or one that is about to join a batch.
pub trait RecordParts {
    fn key(&self) -> Option<&[u8]>;
    fn value(&self) -> Option<&[u8]>;
    /// A serializer adds its header after those that a program has copied from another record, so the last one counts.
    fn last_header(&self, name: &str) -> Option<&[u8]>;
}

/// A key or value names no schema.
pub(super) enum Unnamed {
    NoPrefix,
    InvalidHeader,
}

/// `None` if this part of the record is null.
#[inline(always)]
pub(super) fn reference(record: &impl RecordParts, part: Part) -> Result<Option<Framed<'_>>, Unnamed> {
    let bytes = match part {
        Part::Key => record.key(),
        Part::Value => record.value(),
    };
    let header = record.last_header(part.header());
    let fault = if header.is_some() { Unnamed::InvalidHeader } else { Unnamed::NoPrefix };
    bytes.map(|bytes| Framed::exactly(bytes, header).ok_or(fault)).transpose()
}

impl RecordParts for Record<'_> {
    fn key(&self) -> Option<&[u8]> {
        self.key
    }

    fn value(&self) -> Option<&[u8]> {
        self.value
    }

    #[inline(always)]
    fn last_header(&self, name: &str) -> Option<&[u8]> {
        // Most records have none, and this saves them a call.
        if self.headers.len() == 0 {
            return None;
        }
        self.headers.clone().filter(|it| it.key == name.as_bytes()).last()?.value
    }
}

impl RecordParts for NewRecord<'_> {
    fn key(&self) -> Option<&[u8]> {
        self.key
    }

    fn value(&self) -> Option<&[u8]> {
        self.value
    }

    fn last_header(&self, name: &str) -> Option<&[u8]> {
        self.headers.iter().rfind(|it| it.key == name)?.value
    }
}
