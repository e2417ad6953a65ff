//! A message of format 0 or 1: its layout and its checks.
//!
//! | field | bytes | |
//! |---|---|---|
//! | offset | 8 | |
//! | size | 4 | counts the bytes after it |
//! | CRC-32 | 4 | of the bytes after it |
//! | magic | 1 | 0 or 1 |
//! | attributes | 1 | as in a batch: bits 0 to 2 are the codec, bit 3 is append time |
//! | timestamp | 8 | in format 1 only |
//! | key, value | 4 + n each | a length, -1 for none, and the bytes |
//!
//! A message that contains compressed messages is called the wrapper. Its value is a message set that was
//! compressed as a whole.

use thiserror::Error;

use super::{ConvertError, MessageFormat};
use crate::batch::{APPEND_TIME_FLAG, COMPRESSION_MASK, TimestampType};
use crate::compression::Lz4Checksum;
use crate::ids::TimestampMs;

/// The size of the first two fields of each message: offset and size.
pub(super) const HEAD_SIZE: usize = 12;
/// The position of the first byte that the CRC covers.
const CRC_COVERS_AT: usize = HEAD_SIZE + 4;

/// A message. Its fields borrow from the message set.
#[derive(Clone, Copy, Debug)]
pub(super) struct Message<'a> {
    pub(super) offset: i64,
    pub(super) format: MessageFormat,
    pub(super) attributes: u8,
    /// [`TimestampMs::NONE`] in format 0.
    pub(super) timestamp: TimestampMs,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
}

/// Why a message is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum MessageFault {
    /// The message is longer than the remaining bytes.
    #[error("it is truncated")]
    CutOff,
    /// The size is too small for the fields.
    #[error("its size field is {size}")]
    Size {
        /// The size field, which counts the bytes after it.
        size: i32,
    },
    /// The CRC does not match.
    #[error("it is damaged: its CRC is {computed:#010x}, but the message says {stored:#010x}")]
    Crc {
        /// The CRC in the message.
        stored: u32,
        /// The CRC of the bytes.
        computed: u32,
    },
    /// The message has a different format than the first message or the wrapper.
    #[error("its format is {magic}, but the first message or the message around it has a different format")]
    Magic {
        /// The magic.
        magic: i8,
    },
    /// The key and the value do not match the size of the message.
    #[error("its fields do not match its size")]
    Layout,
    /// The timestamp is negative, and is not -1, which means "none".
    #[error("its timestamp is {timestamp}")]
    Timestamp {
        /// The timestamp.
        timestamp: TimestampMs,
    },
    /// The codec is zstd, which these formats do not support, or it does not exist.
    #[error("its compression codec is {id}: use none, gzip, snappy or lz4")]
    Compression {
        /// The codec.
        id: u8,
    },
    /// The message is compressed, but there are other messages next to it or around it.
    #[error("it is compressed, but is not the only message of its set")]
    NotAlone,
    /// The message is compressed, but has no value.
    #[error("it is compressed, but has no value")]
    NoValue,
    /// The message is compressed, but contains no messages.
    #[error("it contains no messages")]
    NoMessages,
    /// The offset of a fetched message is negative, or not higher than the one before it.
    #[error("its offset {offset} is out of order")]
    OutOfOrder {
        /// The offset.
        offset: i64,
    },
    /// The offset of a wrapper is lower than that of the last message in it, and is not 0.
    #[error("its offset {offset} is lower than the last offset in it, {last}")]
    Offset {
        /// The offset of the wrapper.
        offset: i64,
        /// The offset of the last message in it.
        last: i64,
    },
}

impl MessageFormat {
    /// The size of a message without key and value, including [`HEAD_SIZE`], in bytes.
    pub(super) fn overhead(self) -> usize {
        match self {
            Self::V0 => 26,
            Self::V1 => 34,
        }
    }

    pub(super) fn lz4_checksum(self) -> Lz4Checksum {
        match self {
            Self::V0 => Lz4Checksum::Format0,
            Self::V1 => Lz4Checksum::Standard,
        }
    }
}

/// The size of the message that starts with `head`, including its head.
pub(super) fn size_of(head: &[u8]) -> Result<usize, MessageFault> {
    let (_, size) = head.split_at_checked(8).ok_or(MessageFault::CutOff)?;
    let size = i32::from_be_bytes(*size.first_chunk().ok_or(MessageFault::CutOff)?);
    match usize::try_from(size) {
        Ok(rest) if HEAD_SIZE + rest >= MessageFormat::V0.overhead() => Ok(HEAD_SIZE + rest),
        _ => Err(MessageFault::Size { size }),
    }
}

impl<'a> Message<'a> {
    /// Parses a message that has exactly the length of `bytes`, as returned by [`size_of`], and checks its
    /// CRC.
    pub(super) fn parse(bytes: &'a [u8]) -> Result<Self, MessageFault> {
        let mut rest = bytes;
        let offset = i64::from_be_bytes(take(&mut rest)?);
        let size = i32::from_be_bytes(take(&mut rest)?);
        let stored = u32::from_be_bytes(take(&mut rest)?);
        let covered = rest;
        let [magic, attributes] = take(&mut rest)?;
        let format = match magic {
            0 => MessageFormat::V0,
            1 => MessageFormat::V1,
            magic => return Err(MessageFault::Magic { magic: magic as i8 }),
        };
        let computed = crc32fast::hash(covered);
        if stored != computed {
            return Err(MessageFault::Crc { stored, computed });
        }
        if bytes.len() < format.overhead() {
            return Err(MessageFault::Size { size });
        }
        let timestamp = match format {
            MessageFormat::V0 => TimestampMs::NONE,
            MessageFormat::V1 => TimestampMs(i64::from_be_bytes(take(&mut rest)?)),
        };
        let key = take_nullable(&mut rest)?;
        let value = take_nullable(&mut rest)?;
        if !rest.is_empty() {
            return Err(MessageFault::Layout);
        }
        Ok(Self { offset, format, attributes, timestamp, key, value })
    }

    /// The codec of the messages inside; 0 if there is none.
    pub(super) fn codec(&self) -> u8 {
        self.attributes & COMPRESSION_MASK as u8
    }

    pub(super) fn timestamp_type(&self) -> TimestampType {
        match self.format {
            MessageFormat::V1 if self.attributes & APPEND_TIME_FLAG as u8 != 0 => TimestampType::AppendTime,
            _ => TimestampType::CreateTime,
        }
    }

    /// The number of bytes that [`Message::write`] appends.
    pub(super) fn size(&self) -> usize {
        let size = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
        self.format.overhead() + size(self.key) + size(self.value)
    }

    /// Appends the message.
    pub(super) fn write(&self, out: &mut Vec<u8>) -> Result<(), ConvertError> {
        let start = out.len();
        self.write_head(self.size(), out)?;
        for field in [self.key, self.value] {
            match field {
                None => out.extend_from_slice(&(-1_i32).to_be_bytes()),
                Some(field) => {
                    out.extend_from_slice(&(field.len() as i32).to_be_bytes());
                    out.extend_from_slice(field);
                }
            }
        }
        write_crc(&mut out[start..]);
        Ok(())
    }

    /// Writes everything except the value, which is already at the end of `message`.
    pub(super) fn write_around_value(&self, message: &mut [u8]) -> Result<(), ConvertError> {
        let value_at = self.format.overhead();
        let mut head = Vec::with_capacity(value_at);
        self.write_head(message.len(), &mut head)?;
        head.extend_from_slice(&(-1_i32).to_be_bytes());
        head.extend_from_slice(&((message.len() - value_at) as i32).to_be_bytes());
        message[..value_at].copy_from_slice(&head);
        write_crc(message);
        Ok(())
    }

    /// Appends the fields before the key, with empty space for the CRC.
    fn write_head(&self, size: usize, out: &mut Vec<u8>) -> Result<(), ConvertError> {
        let size = i32::try_from(size - HEAD_SIZE).map_err(|_| ConvertError::TooLarge)?;
        out.extend_from_slice(&self.offset.to_be_bytes());
        out.extend_from_slice(&size.to_be_bytes());
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&[self.format as u8, self.attributes]);
        if self.format == MessageFormat::V1 {
            out.extend_from_slice(&self.timestamp.0.to_be_bytes());
        }
        Ok(())
    }
}

fn write_crc(message: &mut [u8]) {
    let (head, covered) = message.split_at_mut(CRC_COVERS_AT);
    head[HEAD_SIZE..].copy_from_slice(&crc32fast::hash(covered).to_be_bytes());
}

fn take<const SIZE: usize>(bytes: &mut &[u8]) -> Result<[u8; SIZE], MessageFault> {
    let (taken, rest) = bytes.split_first_chunk().ok_or(MessageFault::Layout)?;
    *bytes = rest;
    Ok(*taken)
}

/// Takes a field with a length prefix. As in Kafka, any negative length means that there is no field.
fn take_nullable<'a>(bytes: &mut &'a [u8]) -> Result<Option<&'a [u8]>, MessageFault> {
    let Ok(length) = usize::try_from(i32::from_be_bytes(take(bytes)?)) else { return Ok(None) };
    let (field, rest) = bytes.split_at_checked(length).ok_or(MessageFault::Layout)?;
    *bytes = rest;
    Ok(Some(field))
}
