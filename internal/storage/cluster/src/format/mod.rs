//! The bytes of directories and of a log's state. `docs/internals/formats/cluster.md` describes them.
//!
//! Each document is a version byte, lists that begin with their counts, and a CRC-32C. Numbers are big-endian.

pub(crate) mod access;
mod directory;
mod earlier_copy;
mod finding;
mod log_state;
pub(crate) mod plan;
pub(crate) mod relayed;

use bytes::{Buf, BufMut, Bytes, TryGetError};
use ottla_records::{Offset, ProducerId, ProducerInstance, crc::crc32c};
use ottla_storage::{Aborted, OpenTransaction};
use thiserror::Error;

pub(crate) use self::finding::Finding;
pub use self::{
    directory::{Directory, Note, Run},
    earlier_copy::EarlierCopy,
    log_state::LogState,
};

const VERSION: u8 = 1;

/// The reasons why a document cannot be read.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum FormatError {
    /// Its bytes have changed.
    #[error("it is damaged")]
    Damaged,
    /// A later release wrote it.
    #[error("it has version {0}, which needs a newer release")]
    Version(u8),
}

impl From<TryGetError> for FormatError {
    fn from(_: TryGetError) -> Self {
        Self::Damaged
    }
}

fn encode(content: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut out = vec![VERSION];
    content(&mut out);
    out.put_u32(crc32c(&out));
    out.into()
}

fn decode<T>(
    bytes: &[u8],
    content: impl FnOnce(&mut &[u8]) -> Result<T, FormatError>,
) -> Result<T, FormatError> {
    let (mut input, crc) = bytes.split_last_chunk().ok_or(FormatError::Damaged)?;
    if crc32c(input) != u32::from_be_bytes(*crc) {
        return Err(FormatError::Damaged);
    }
    match input.try_get_u8()? {
        VERSION => content(&mut input)
            .and_then(|it| if input.is_empty() { Ok(it) } else { Err(FormatError::Damaged) }),
        other => Err(FormatError::Version(other)),
    }
}

fn put_list<T>(out: &mut Vec<u8>, items: &[T], put: impl Fn(&mut Vec<u8>, &T)) {
    out.put_u32(items.len() as u32);
    items.iter().for_each(|item| put(out, item));
}

/// The list grows with the items that were read, so a wrong count allocates nothing.
fn get_list<T>(
    input: &mut &[u8],
    mut get: impl FnMut(&mut &[u8]) -> Result<T, FormatError>,
) -> Result<Vec<T>, FormatError> {
    (0..input.try_get_u32()?).map(|_| get(input)).collect()
}

fn put_aborted(out: &mut Vec<u8>, aborted: &Aborted) {
    for number in [aborted.producer_id.0, aborted.first.0, aborted.last.0, aborted.last_stable.0] {
        out.put_i64(number);
    }
}

fn get_aborted(input: &mut &[u8]) -> Result<Aborted, FormatError> {
    Ok(Aborted {
        producer_id: ProducerId(input.try_get_i64()?),
        first: Offset(input.try_get_i64()?),
        last: Offset(input.try_get_i64()?),
        last_stable: Offset(input.try_get_i64()?),
    })
}

fn put_open(out: &mut Vec<u8>, open: &OpenTransaction) {
    out.put_i64(open.producer.id.0);
    out.put_i16(open.producer.epoch.0);
    out.put_i64(open.first.0);
}

fn get_open(input: &mut &[u8]) -> Result<OpenTransaction, FormatError> {
    let producer = ProducerInstance::new(input.try_get_i64()?, input.try_get_i16()?);
    Ok(OpenTransaction { producer, first: Offset(input.try_get_i64()?) })
}

#[cfg(test)]
mod tests;
