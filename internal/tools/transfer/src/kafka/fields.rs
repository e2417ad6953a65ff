//! The fields of the records in Kafka's internal topics. They are encoded as in the protocol; "compact" is the encoding of
//! flexible versions (KIP-482).

/// The unread bytes of a key or value. Each method returns `None` if they are invalid.
pub(super) struct Fields<'a>(pub(super) &'a [u8]);

impl<'a> Fields<'a> {
    pub(super) fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        self.0.split_off(..len)
    }

    pub(super) fn i8(&mut self) -> Option<i8> {
        self.array().map(i8::from_be_bytes)
    }

    pub(super) fn i16(&mut self) -> Option<i16> {
        self.array().map(i16::from_be_bytes)
    }

    pub(super) fn i32(&mut self) -> Option<i32> {
        self.array().map(i32::from_be_bytes)
    }

    pub(super) fn i64(&mut self) -> Option<i64> {
        self.array().map(i64::from_be_bytes)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    pub(super) fn varint(&mut self) -> Option<usize> {
        let mut number = 0_u64;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.array()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return number.try_into().ok();
            }
        }
        None
    }

    /// Skips a compact null, and returns whether there was one.
    pub(super) fn null(&mut self) -> bool {
        self.0.first() == Some(&0) && self.take(1).is_some()
    }

    pub(super) fn string(&mut self) -> Option<String> {
        let len = self.i16()?.try_into().ok()?;
        Some(String::from_utf8_lossy(self.take(len)?).into())
    }

    pub(super) fn compact_bytes(&mut self) -> Option<&'a [u8]> {
        let len = self.varint()?.checked_sub(1)?;
        self.take(len)
    }

    pub(super) fn compact_string(&mut self) -> Option<String> {
        Some(String::from_utf8_lossy(self.compact_bytes()?).into())
    }

    /// A compact array of broker ids.
    pub(super) fn brokers(&mut self) -> Option<Vec<i32>> {
        let len = self.varint()?.checked_sub(1)?.checked_mul(4)?;
        Some(self.take(len)?.as_chunks().0.iter().copied().map(i32::from_be_bytes).collect())
    }

    /// Calls `each` with the tag and the content of each tagged field.
    pub(super) fn tagged(&mut self, each: &mut dyn FnMut(usize, Fields<'_>) -> Option<()>) -> Option<()> {
        for _ in 0..self.varint()? {
            let tag = self.varint()?;
            let len = self.varint()?;
            each(tag, Fields(self.take(len)?))?;
        }
        Some(())
    }
}

/// A field to write.
#[derive(Clone, Copy)]
pub(super) enum Field<'a> {
    I8(i8),
    I16(i16),
    I32(i32),
    I64(i64),
    Uuid([u8; 16]),
    Varint(usize),
    /// It is cut to 32,767 bytes, which is the limit of requests too.
    String(&'a str),
    /// Compact bytes, or a compact string.
    Compact(&'a [u8]),
    Brokers(&'a [i32]),
}

/// Encodes consecutive fields.
pub(super) fn encode(fields: &[Field<'_>]) -> Vec<u8> {
    let mut out = Vec::new();
    fields.iter().for_each(|field| put(*field, &mut out));
    out
}

fn put(field: Field<'_>, out: &mut Vec<u8>) {
    match field {
        Field::I8(number) => out.push(number.cast_unsigned()),
        Field::I16(number) => out.extend_from_slice(&number.to_be_bytes()),
        Field::I32(number) => out.extend_from_slice(&number.to_be_bytes()),
        Field::I64(number) => out.extend_from_slice(&number.to_be_bytes()),
        Field::Uuid(id) => out.extend_from_slice(&id),
        Field::Varint(number @ ..0x80) => out.push(number as u8),
        Field::Varint(number) => {
            out.push(number as u8 | 0x80);
            put(Field::Varint(number >> 7), out);
        }
        Field::String(text) => {
            let len = text.floor_char_boundary(i16::MAX as usize);
            put(Field::I16(len as i16), out);
            out.extend_from_slice(&text.as_bytes()[..len]);
        }
        Field::Compact(bytes) => {
            put(Field::Varint(bytes.len() + 1), out);
            out.extend_from_slice(bytes);
        }
        Field::Brokers(ids) => {
            put(Field::Varint(ids.len() + 1), out);
            ids.iter().for_each(|id| put(Field::I32(*id), out));
        }
    }
}
