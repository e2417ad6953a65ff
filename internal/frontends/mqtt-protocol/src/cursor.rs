//! Reads and writes the numbers and strings of a packet.

use thiserror::Error;

use crate::{names::is_text, types::Reason};

/// A packet breaks the rules. The server must close the connection.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("{why}")]
pub struct DecodeError {
    /// The code for the client.
    pub reason: Reason,
    /// The broken rule.
    pub why: &'static str,
}

pub(crate) fn malformed(why: &'static str) -> DecodeError {
    DecodeError { reason: Reason::MALFORMED_PACKET, why }
}

pub(crate) fn forbidden(why: &'static str) -> DecodeError {
    DecodeError { reason: Reason::PROTOCOL_ERROR, why }
}

/// The unread bytes of a packet.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cursor<'a>(pub(crate) &'a [u8]);

impl<'a> Cursor<'a> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn take(&mut self, len: usize) -> Result<&'a [u8], DecodeError> {
        self.0.split_off(..len).ok_or(malformed("the packet ends too early"))
    }

    pub(crate) fn u8(&mut self) -> Result<u8, DecodeError> {
        Ok(self.take(1)?[0])
    }

    pub(crate) fn u16(&mut self) -> Result<u16, DecodeError> {
        Ok(u16::from_be_bytes([self.u8()?, self.u8()?]))
    }

    pub(crate) fn u32(&mut self) -> Result<u32, DecodeError> {
        Ok(u32::from(self.u16()?) << 16 | u32::from(self.u16()?))
    }

    /// A variable byte integer. `None` if the bytes end within it.
    pub(crate) fn partial_varint(&mut self) -> Result<Option<u32>, DecodeError> {
        let mut number = 0;
        for shift in [0, 7, 14, 21] {
            let Ok(byte) = self.u8() else { return Ok(None) };
            number |= u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(Some(number));
            }
        }
        Err(malformed("a variable integer has more than four bytes"))
    }

    /// A variable byte integer. It may have more bytes than it needs, as before MQTT 5.
    pub(crate) fn padded_varint(&mut self) -> Result<u32, DecodeError> {
        self.partial_varint()?.ok_or(malformed("the packet ends too early"))
    }

    /// A variable byte integer of MQTT 5.
    pub(crate) fn varint(&mut self) -> Result<u32, DecodeError> {
        let before = self.0.len();
        let number = self.padded_varint()?;
        if before - self.0.len() > varint_len(number as usize) {
            return Err(malformed("a variable integer has more bytes than it needs"));
        }
        Ok(number)
    }

    pub(crate) fn binary(&mut self) -> Result<&'a [u8], DecodeError> {
        let len = self.u16()?;
        self.take(len.into())
    }

    pub(crate) fn text(&mut self) -> Result<&'a str, DecodeError> {
        let text = str::from_utf8(self.binary()?).ok().filter(|text| is_text(text));
        text.ok_or(malformed("a string is not UTF-8, or has a control character"))
    }

    pub(crate) fn packet_id(&mut self) -> Result<u16, DecodeError> {
        Some(self.u16()?).filter(|id| *id != 0).ok_or(forbidden("a packet id is 0"))
    }

    /// Checks that nothing is left.
    pub(crate) fn end(&self) -> Result<(), DecodeError> {
        if self.is_empty() { Ok(()) } else { Err(malformed("the packet has bytes after its end")) }
    }
}

pub(crate) fn put_binary(out: &mut Vec<u8>, bytes: &[u8]) {
    debug_assert!(bytes.len() <= usize::from(u16::MAX));
    out.extend_from_slice(&(bytes.len() as u16).to_be_bytes());
    out.extend_from_slice(bytes);
}

pub(crate) fn put_varint(out: &mut Vec<u8>, mut number: usize) {
    debug_assert!(number < 1 << 28);
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

pub(crate) fn varint_len(number: usize) -> usize {
    1 + number.max(1).ilog2() as usize / 7
}
