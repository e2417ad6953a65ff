//! Writes and reads the headers and the primitive types of Kafka's protocol.

const CLIENT_ID: &str = "ottla-bench";

/// A response is too short or does not have the expected form.
#[derive(Debug, PartialEq, Eq)]
pub struct Malformed;

impl std::fmt::Display for Malformed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the response does not match its schema")
    }
}

impl std::error::Error for Malformed {}

pub(super) struct Writer {
    pub(super) out: Vec<u8>,
}

impl Writer {
    /// Starts a frame with request header version 2. [`Writer::finish`] sets the length.
    pub(super) fn request(api: (i16, i16)) -> Writer {
        let mut w = Writer::old_request(api);
        w.tags();
        w
    }

    /// Starts a frame with request header version 1, as used before flexible versions.
    pub(super) fn old_request((key, version): (i16, i16)) -> Writer {
        let mut w = Writer { out: Vec::new() };
        w.i32(0);
        w.i16(key);
        w.i16(version);
        w.i32(0);
        w.old_string(CLIENT_ID);
        w
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        let length = (self.out.len() - 4) as i32;
        self.out[..4].copy_from_slice(&length.to_be_bytes());
        self.out
    }

    pub(super) fn i8(&mut self, value: i8) {
        self.out.push(value as u8);
    }

    pub(super) fn i16(&mut self, value: i16) {
        self.out.extend_from_slice(&value.to_be_bytes());
    }

    pub(super) fn i32(&mut self, value: i32) {
        self.out.extend_from_slice(&value.to_be_bytes());
    }

    pub(super) fn i64(&mut self, value: i64) {
        self.out.extend_from_slice(&value.to_be_bytes());
    }

    pub(super) fn uvarint(&mut self, value: u32) {
        put_uvarint(&mut self.out, value);
    }

    pub(super) fn array(&mut self, count: usize) {
        self.uvarint(count as u32 + 1);
    }

    pub(super) fn string(&mut self, value: &str) {
        self.uvarint(value.len() as u32 + 1);
        self.out.extend_from_slice(value.as_bytes());
    }

    /// A null string, or another null value with a compact length.
    pub(super) fn null_string(&mut self) {
        self.uvarint(0);
    }

    pub(super) fn bytes(&mut self, value: &[u8]) {
        self.uvarint(value.len() as u32 + 1);
        self.out.extend_from_slice(value);
    }

    /// A string in the encoding from before flexible versions.
    pub(super) fn old_string(&mut self, value: &str) {
        self.i16(value.len() as i16);
        self.out.extend_from_slice(value.as_bytes());
    }

    pub(super) fn tags(&mut self) {
        self.uvarint(0);
    }
}

pub(super) struct Reader<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) at: usize,
}

impl<'a> Reader<'a> {
    /// Skips the length of the frame and response header version 1.
    pub(super) fn response(bytes: &'a [u8]) -> Result<Reader<'a>, Malformed> {
        let mut r = Reader { bytes, at: 0 };
        r.skip(8)?;
        r.skip_tags()?;
        Ok(r)
    }

    pub(super) fn take<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let chunk = self.bytes.get(self.at..).and_then(|rest| rest.first_chunk::<N>()).ok_or(Malformed)?;
        self.at += N;
        Ok(*chunk)
    }

    pub(super) fn skip(&mut self, count: usize) -> Result<(), Malformed> {
        let end = self.at.checked_add(count).filter(|&end| end <= self.bytes.len()).ok_or(Malformed)?;
        self.at = end;
        Ok(())
    }

    pub(super) fn slice(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        self.skip(count)?;
        Ok(&self.bytes[self.at - count..self.at])
    }

    pub(super) fn i16(&mut self) -> Result<i16, Malformed> {
        self.take().map(i16::from_be_bytes)
    }

    pub(super) fn i32(&mut self) -> Result<i32, Malformed> {
        self.take().map(i32::from_be_bytes)
    }

    pub(super) fn i64(&mut self) -> Result<i64, Malformed> {
        self.take().map(i64::from_be_bytes)
    }

    pub(super) fn uvarint(&mut self) -> Result<u32, Malformed> {
        let mut value = 0_u64;
        for shift in (0..35).step_by(7) {
            let [byte] = self.take()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return u32::try_from(value).map_err(|_| Malformed);
            }
        }
        Err(Malformed)
    }

    /// A compact length. A null array counts as empty.
    pub(super) fn array(&mut self) -> Result<usize, Malformed> {
        Ok(self.uvarint()?.saturating_sub(1) as usize)
    }

    pub(super) fn expect_array(&mut self, count: usize) -> Result<(), Malformed> {
        if self.array()? == count { Ok(()) } else { Err(Malformed) }
    }

    pub(super) fn string(&mut self) -> Result<Option<String>, Malformed> {
        let Some(len) = (self.uvarint()? as usize).checked_sub(1) else { return Ok(None) };
        let start = self.at;
        self.skip(len)?;
        Ok(Some(String::from_utf8_lossy(&self.bytes[start..self.at]).into_owned()))
    }

    pub(super) fn skip_string(&mut self) -> Result<(), Malformed> {
        let len = self.array()?;
        self.skip(len)
    }

    pub(super) fn skip_tags(&mut self) -> Result<(), Malformed> {
        for _ in 0..self.uvarint()? {
            self.uvarint()?;
            let len = self.uvarint()? as usize;
            self.skip(len)?;
        }
        Ok(())
    }
}

pub(super) fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes[at..at + N].try_into().expect("a field inside the slice")
}

fn zigzag(value: i32) -> u32 {
    ((value << 1) ^ (value >> 31)) as u32
}

pub(super) fn put_varint(out: &mut Vec<u8>, value: i32) {
    put_uvarint(out, zigzag(value));
}

pub(super) fn varint_len(value: i32) -> usize {
    let bits = 32 - zigzag(value).leading_zeros();
    bits.div_ceil(7).max(1) as usize
}

fn put_uvarint(out: &mut Vec<u8>, mut value: u32) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}
