//! Gzip (RFC 1952), using flate2 with zlib-rs.

use std::io::{self, Read};

use flate2::bufread::GzDecoder;
use flate2::{Compress, FlushCompress, Status};

use super::{Decode, DecodeLimits, Encode, EncodeFault, Fault, Level};
use crate::memory::Memory;

/// The window size that every gzip reader supports: 2^15 bytes.
const WINDOW_BITS: u8 = 15;
/// The first bytes of each gzip member.
const MAGIC: [u8; 2] = [0x1f, 0x8b];
/// The minimum space for compressed bytes, in addition to half the size of the remaining input.
const SPARE_BYTES_MIN: usize = 256;

pub(super) struct Encoder(Compress);

impl Encoder {
    pub(super) fn new(level: Level) -> Self {
        let level = level.number().and_then(|number| u32::try_from(number).ok());
        Self(Compress::new_gzip(level.map(flate2::Compression::new).unwrap_or_default(), WINDOW_BITS))
    }
}

impl Encoder {
    /// Compresses the start of `part`, appends the result to `out`, and removes the consumed bytes from
    /// `part`.
    fn run(
        &mut self,
        part: &mut &[u8],
        flush: FlushCompress,
        out: &mut Vec<u8>,
        memory: &Memory,
    ) -> Result<Status, EncodeFault> {
        memory.reserve(out, SPARE_BYTES_MIN + part.len() / 2)?;
        let before = self.0.total_in();
        let status = self.0.compress_vec(part, out, flush);
        // This is at most the length of the part.
        *part = &part[(self.0.total_in() - before) as usize..];
        status.map_err(|_| EncodeFault::Failed("the state of deflate is not valid"))
    }
}

impl Encode for Encoder {
    fn start(&mut self, _: &mut Vec<u8>, _: &Memory) -> Result<(), EncodeFault> {
        self.0.reset();
        Ok(())
    }

    fn write(&mut self, mut part: &[u8], out: &mut Vec<u8>, memory: &Memory) -> Result<(), EncodeFault> {
        while !part.is_empty() {
            self.run(&mut part, FlushCompress::None, out, memory)?;
        }
        Ok(())
    }

    fn finish(&mut self, mut part: &[u8], out: &mut Vec<u8>, memory: &Memory) -> Result<(), EncodeFault> {
        while self.run(&mut part, FlushCompress::Finish, out, memory)? != Status::StreamEnd {}
        Ok(())
    }
}

pub(super) struct Decoder<'a>(GzDecoder<&'a [u8]>);

impl<'a> Decoder<'a> {
    pub(super) fn new(records: &'a [u8]) -> Self {
        Self(GzDecoder::new(records))
    }
}

impl Decode for Decoder<'_> {
    fn decode(&mut self, piece: &mut [u8], _: DecodeLimits) -> Result<usize, Fault> {
        loop {
            let count = self.0.read(piece).map_err(fault)?;
            let rest = *self.0.get_ref();
            if count > 0 || rest.is_empty() {
                return Ok(count);
            }
            if !rest.starts_with(&MAGIC) {
                return Err(Fault::Trailing(rest.len()));
            }
            self.0.reset(rest);
        }
    }

    fn allocated(&self) -> usize {
        0
    }
}

fn fault(error: io::Error) -> Fault {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => Fault::CutOff,
        _ => Fault::Damaged(error.to_string()),
    }
}
