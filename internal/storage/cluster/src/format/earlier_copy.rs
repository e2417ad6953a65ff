//! The note with which an import continues the copy of a log that an earlier run has begun.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use ottla_records::Offset;
use ottla_storage::OpenTransaction;

use super::{FormatError, decode, encode, get_list, get_open, put_list, put_open};

/// The batches of a log that an unfinished import has stored.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct EarlierCopy {
    /// A segment ends where they end.
    pub offsets: Range<Offset>,
    /// The transactions that are open at that end.
    pub open: Vec<OpenTransaction>,
    /// The source recognises these batches by them.
    pub fingerprints: Vec<[u8; 24]>,
}

impl EarlierCopy {
    /// Its bytes.
    pub fn encode(&self) -> Bytes {
        encode(|out| {
            out.put_i64(self.offsets.start.0);
            out.put_i64(self.offsets.end.0);
            put_list(out, &self.open, put_open);
            put_list(out, &self.fingerprints, |out, fingerprint| out.put_slice(fingerprint));
        })
    }

    /// Reads a note.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        decode(bytes, |input| {
            Ok(Self {
                offsets: Offset(input.try_get_i64()?)..Offset(input.try_get_i64()?),
                open: get_list(input, get_open)?,
                fingerprints: get_list(input, |input| {
                    let mut fingerprint = [0; 24];
                    input.try_copy_to_slice(&mut fingerprint)?;
                    Ok(fingerprint)
                })?,
            })
        })
    }
}
