//! Splits a Protobuf message into its fields and writes fields, without a schema.

use prost::encoding::encode_varint;

use crate::{
    error::Invalid,
    input::{Input, deeper},
};

pub(super) const MISMATCH: &str = "a field has another type than in the schema";

#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    Varint(u64),
    Fixed32(u32),
    Fixed64(u64),
    /// A value with a length, or the content of a group.
    Bytes(&'a [u8]),
}

/// One occurrence of a field.
pub(super) struct Entry<'a> {
    pub number: u32,
    pub position: u32,
    pub value: Value<'a>,
}

/// The entries of a message, ordered by field number and then by position.
pub(super) struct Entries<'a>(Vec<Entry<'a>>);

/// The steps that one record may still take. It limits the time and memory spent on fields that write no output.
pub(super) struct Budget(usize);

impl Budget {
    /// An entry takes 32 bytes of memory, so all entries of a record take at most 64 MiB.
    const ENTRY: usize = 16;

    pub fn new() -> Self {
        Self(Self::ENTRY << 21)
    }

    pub fn spend(&mut self, steps: usize) -> Result<(), Invalid> {
        self.0 = self.0.checked_sub(steps).ok_or("it has too many fields")?;
        Ok(())
    }
}

impl<'a> Entry<'a> {
    pub fn of(value: Value<'a>) -> Self {
        Self { number: 0, position: 0, value }
    }
}

impl<'a> Entries<'a> {
    /// A message that occurs several times is the concatenation of these parts.
    pub fn read(parts: &[Entry<'a>], budget: &mut Budget) -> Result<Self, Invalid> {
        let mut entries = Vec::new();
        for part in parts {
            let Value::Bytes(bytes) = part.value else { return Err(MISMATCH.into()) };
            let mut input = Input(bytes);
            while !input.0.is_empty() {
                budget.spend(Budget::ENTRY)?;
                let (number, value) = next_field(&mut input, budget)?;
                entries.push(Entry { number, position: entries.len() as u32, value });
            }
        }
        entries.sort_unstable_by_key(|it| (it.number, it.position));
        Ok(Self(entries))
    }

    pub fn get(&self, number: u32) -> &[Entry<'a>] {
        let rest = &self.0[self.0.partition_point(|it| it.number < number)..];
        &rest[..rest.partition_point(|it| it.number == number)]
    }

    /// The occurrences of each field.
    pub fn by_field(&self) -> impl Iterator<Item = &[Entry<'a>]> {
        self.0.chunk_by(|a, b| a.number == b.number)
    }

    pub fn integer(&self, number: u32) -> Result<i64, Invalid> {
        match self.get(number).last().map(|it| it.value) {
            None => Ok(0),
            Some(Value::Varint(value)) => Ok(value as i64),
            Some(_) => Err(MISMATCH.into()),
        }
    }

    pub fn bytes(&self, number: u32) -> Result<&'a [u8], Invalid> {
        match self.get(number).last().map(|it| it.value) {
            None => Ok(&[]),
            Some(Value::Bytes(bytes)) => Ok(bytes),
            Some(_) => Err(MISMATCH.into()),
        }
    }
}

impl<'a> Value<'a> {
    pub fn is_zero(self) -> bool {
        matches!(self, Self::Varint(0) | Self::Fixed32(0) | Self::Fixed64(0) | Self::Bytes([]))
    }

    pub fn wire_type(self) -> u64 {
        match self {
            Self::Varint(_) => 0,
            Self::Fixed64(_) => 1,
            Self::Bytes(_) => 2,
            Self::Fixed32(_) => 5,
        }
    }

    pub fn write(self, number: u32, out: &mut Vec<u8>) {
        encode_varint(u64::from(number) << 3 | self.wire_type(), out);
        self.write_untagged(out);
    }

    pub fn write_untagged(self, out: &mut Vec<u8>) {
        match self {
            Self::Varint(it) => encode_varint(it, out),
            Self::Fixed32(it) => out.extend(it.to_le_bytes()),
            Self::Fixed64(it) => out.extend(it.to_le_bytes()),
            Self::Bytes(it) => {
                encode_varint(it.len() as u64, out);
                out.extend(it);
            }
        }
    }

    /// Reads a value that has the same wire type as this one.
    pub fn read_same(self, input: &mut Input<'a>) -> Result<Self, Invalid> {
        match self {
            Self::Varint(_) => input.varint().map(Self::Varint),
            Self::Fixed32(_) => input.array().map(u32::from_le_bytes).map(Self::Fixed32),
            Self::Fixed64(_) => input.array().map(u64::from_le_bytes).map(Self::Fixed64),
            Self::Bytes(_) => input.varint().and_then(|length| input.take(length)).map(Self::Bytes),
        }
    }
}

pub(super) fn write_group(number: u32, content: &[u8], out: &mut Vec<u8>) {
    encode_varint(u64::from(number) << 3 | 3, out);
    out.extend(content);
    encode_varint(u64::from(number) << 3 | 4, out);
}

pub(super) fn next_field<'a>(
    input: &mut Input<'a>,
    budget: &mut Budget,
) -> Result<(u32, Value<'a>), Invalid> {
    let (number, value) = field(input, budget, 0)?;
    Ok((number, value.ok_or("a group ends that has not begun")?))
}

/// Reads a field's number and value. The end of a group has no value.
fn field<'a>(
    input: &mut Input<'a>,
    budget: &mut Budget,
    depth: usize,
) -> Result<(u32, Option<Value<'a>>), Invalid> {
    let tag = u32::try_from(input.varint()?).ok().filter(|&it| it >= 8).ok_or("a field number is invalid")?;
    let number = tag >> 3;
    let start = input.0;
    let wire_type = match tag & 7 {
        0 => Value::Varint(0),
        1 => Value::Fixed64(0),
        2 => Value::Bytes(&[]),
        3 => loop {
            budget.spend(1)?;
            let content = &start[..start.len() - input.0.len()];
            match field(input, budget, deeper(depth)?)? {
                (_, Some(_)) => {}
                (end, None) if end == number => return Ok((number, Some(Value::Bytes(content)))),
                (_, None) => return Err("a group ends that has not begun".into()),
            }
        },
        4 => return Ok((number, None)),
        5 => Value::Fixed32(0),
        _ => return Err("a wire type is invalid".into()),
    };
    Ok((number, Some(wire_type.read_same(input)?)))
}
