//! Reads the numbers and byte strings that Avro and Protobuf share. It never allocates.

use crate::error::Invalid;

const TRUNCATED: &str = "it ends too early";

/// The bytes that have not been read yet.
pub(crate) struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    pub fn take(&mut self, length: impl TryInto<usize>) -> Result<&'a [u8], Invalid> {
        let length = length.try_into().map_err(|_| "a length is out of range")?;
        Ok(self.0.split_off(..length).ok_or(TRUNCATED)?)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Invalid> {
        let (array, rest) = self.0.split_first_chunk().ok_or(TRUNCATED)?;
        self.0 = rest;
        Ok(*array)
    }

    pub fn varint(&mut self) -> Result<u64, Invalid> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            if shift == 63 && byte > 1 {
                break;
            }
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err("a number has more than 64 bits".into())
    }

    pub fn signed(&mut self) -> Result<i64, Invalid> {
        self.varint().map(zigzag)
    }

    /// Reads a signed index, and returns that item.
    pub fn choose<'t, T>(&mut self, items: &'t [T], noun: &str) -> Result<&'t T, Invalid> {
        let index = self.signed()?;
        let item = usize::try_from(index).ok().and_then(|index| items.get(index));
        item.ok_or_else(|| format!("the schema has no {noun} with index {index}").into())
    }
}

pub(crate) fn zigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

pub(crate) fn utf8(bytes: &[u8]) -> Result<&str, Invalid> {
    str::from_utf8(bytes).map_err(|_| "a string is not UTF-8".into())
}

/// The depth of a nested value. The limit protects the stack.
pub(crate) fn deeper(depth: usize) -> Result<usize, Invalid> {
    if depth < 200 { Ok(depth + 1) } else { Err("it is nested too deeply".into()) }
}
