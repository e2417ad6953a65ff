//! Zstandard (RFC 8878), using the C library.
//!
//! A frame header contains the window size: how far back the blocks may refer. The library allocates a buffer
//! of that size, which can be 128 MiB for a few bytes of data. Honest producers cause this too: at level 22,
//! they always write the largest window. So this module reduces the window in the header to the amount of
//! data that may still follow, before the library reads it. This does not change the result for valid frames,
//! because blocks cannot refer to data before the start of the content.
//!
//! If there is not enough memory for the window, the frame is read with a smaller one, as far as that is
//! possible. Most frames with a large window have little content.

use zstd_safe::{
    CCtx, CParameter, DCtx, InBuffer, OutBuffer, ResetDirective, compress_bound, get_error_name,
    get_frame_content_size,
};

use super::{CompressError, Decode, DecodeLimits, Encode, EncodeFault, Fault, KEPT_MAX, Level};
use crate::batch::Compression;
use crate::memory::Memory;

const MAGIC: [u8; 4] = 0xfd2f_b528_u32.to_le_bytes();
/// Frames with a magic from 0x184d2a50 to 0x184d2a5f are skipped by readers.
const SKIPPABLE_MAGIC: u32 = 0x184d_2a50;
/// The size of the magic, the frame header descriptor and the window descriptor.
const HEAD_SIZE: usize = 6;
/// The flag in the frame header descriptor for frames without a window descriptor.
const SINGLE_SEGMENT_FLAG: u8 = 1 << 5;
/// The minimum window that a descriptor can specify is 2^10 bytes.
const WINDOW_LOG_MIN: u32 = 10;
/// The minimum space for compressed bytes if the records come in parts.
const SPARE_BYTES_MIN: usize = 1 << 10;
/// Windows are not reduced below 2^17 bytes. The window also limits the size of blocks, which can be that
/// large.
const WINDOW_LOG_KEPT: u32 = 17;
/// The maximum size of a block in bytes. It is also limited by the window.
const BLOCK_SIZE_MAX: u64 = 128 << 10;

pub(super) struct Encoder {
    context: CCtx<'static>,
    /// Whether a part of the batch was already written.
    in_parts: bool,
}

/// The limits for the memory of an encoder. Without them, high levels take hundreds of MiB for records that
/// come in parts.
///
/// With the larger tables, source code takes up to 6 % more space than without limits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tables {
    /// The highest level for these tables. A higher one would take more memory than is counted.
    level_max: i32,
    /// The logarithm of the window in bytes.
    window_log: u32,
    /// The logarithm of the number of entries in each table. `None` if the level has small ones.
    entries_log: Option<u32>,
    /// The maximum memory for all of it, in bytes.
    pub(crate) size: usize,
}

/// The highest level whose own tables are small.
const SMALL_LEVEL_MAX: i32 = 3;

impl Tables {
    const SMALL: Self = Self { level_max: 12, window_log: 18, entries_log: Some(17), size: 2 << 20 };
    const LARGE: Self = Self { level_max: i32::MAX, window_log: 20, entries_log: Some(19), size: 7 << 20 };

    /// The largest tables that fit into `bytes_max`, or else the smallest.
    pub(crate) fn within(level: Level, bytes_max: usize) -> Self {
        if level.number().is_none_or(|number| number <= SMALL_LEVEL_MAX) {
            let large = Self { entries_log: None, size: 3 << 20, ..Self::LARGE };
            return if large.size <= bytes_max { large } else { Self { entries_log: None, ..Self::SMALL } };
        }
        if Self::LARGE.size <= bytes_max { Self::LARGE } else { Self::SMALL }
    }
}

impl Encoder {
    pub(super) fn new(level: Level) -> Result<Self, CompressError> {
        Self::with(level.number().map(CParameter::CompressionLevel))
    }

    /// An encoder whose tables have the size of [`Tables::within`].
    pub(super) fn within(level: Level, bytes_max: usize) -> Result<Self, CompressError> {
        let Tables { level_max, window_log, entries_log, .. } = Tables::within(level, bytes_max);
        let tables = entries_log.map(|log| [CParameter::HashLog(log), CParameter::ChainLog(log)]);
        let level = level.number().map(|number| CParameter::CompressionLevel(number.min(level_max)));
        let window = [CParameter::WindowLog(window_log)];
        Self::with(level.into_iter().chain(window).chain(tables.into_iter().flatten()))
    }

    fn with(parameters: impl IntoIterator<Item = CParameter>) -> Result<Self, CompressError> {
        let failed = |reason| CompressError::Failed { compression: Compression::Zstd, reason };
        let mut context = CCtx::try_create().ok_or(failed("there is not enough memory for its context"))?;
        for parameter in parameters {
            context.set_parameter(parameter).map_err(|code| failed(get_error_name(code)))?;
        }
        Ok(Self { context, in_parts: false })
    }
}

impl Encode for Encoder {
    fn start(&mut self, _: &mut Vec<u8>, _: &Memory) -> Result<(), EncodeFault> {
        self.in_parts = false;
        self.context.reset(ResetDirective::SessionOnly).map_err(failed)?;
        Ok(())
    }

    fn write(&mut self, part: &[u8], out: &mut Vec<u8>, memory: &Memory) -> Result<(), EncodeFault> {
        self.in_parts = true;
        let mut input = InBuffer::around(part);
        while input.pos() < part.len() {
            memory.reserve(out, SPARE_BYTES_MIN)?;
            let end = out.len();
            self.context.compress_stream(&mut OutBuffer::around_pos(out, end), &mut input).map_err(failed)?;
        }
        Ok(())
    }

    /// If all records come in one part, the frame contains its content size. Such frames are faster to write
    /// and to read.
    fn finish(&mut self, part: &[u8], out: &mut Vec<u8>, memory: &Memory) -> Result<(), EncodeFault> {
        if self.in_parts {
            self.write(part, out, memory)?;
            return self.end_frame(out, memory);
        }
        let start = out.len();
        let size_max = compress_bound(part.len());
        memory.reserve(out, size_max)?;
        out.resize(start + size_max, 0);
        let size = self.context.compress2(&mut out[start..], part).map_err(failed)?;
        out.truncate(start + size);
        Ok(())
    }
}

impl Encoder {
    fn end_frame(&mut self, out: &mut Vec<u8>, memory: &Memory) -> Result<(), EncodeFault> {
        loop {
            memory.reserve(out, SPARE_BYTES_MIN)?;
            let end = out.len();
            let left = self.context.end_stream(&mut OutBuffer::around_pos(out, end)).map_err(failed)?;
            if left == 0 {
                return Ok(());
            }
        }
    }
}

fn failed(code: usize) -> EncodeFault {
    EncodeFault::Failed(get_error_name(code))
}

/// The maximum memory of a context for a frame with this window: its tables, the window and three blocks.
fn context_size(window: u64) -> u64 {
    (128 << 10) + window + 3 * window.min(BLOCK_SIZE_MAX)
}

/// The context that a decoder leaves for the next one. Creating one takes as long as decompressing some KiB.
#[derive(Default)]
pub(super) struct Context(Option<DCtx<'static>>);

impl Context {
    fn get(&mut self) -> Result<&mut DCtx<'static>, Fault> {
        if self.0.is_none() {
            self.0 = DCtx::try_create();
        }
        self.0.as_mut().ok_or(Fault::Failed("there is not enough memory for its context"))
    }
}

pub(super) struct Decoder<'a> {
    context: &'a mut Context,
    /// The input that the context has not read yet.
    input: &'a [u8],
    state: State,
    /// The number of bytes that remain in the frame, if it contains its content size.
    content_left: Option<u64>,
    /// The number of bytes that can still be read from the frame, if its window was reduced below the size
    /// that it may need.
    window_left: Option<usize>,
}

#[derive(PartialEq)]
enum State {
    Start,
    InFrame,
    AfterFrame,
}

impl<'a> Decoder<'a> {
    pub(super) fn new(records: &'a [u8], context: &'a mut Context) -> Self {
        // The previous decoder may have stopped anywhere.
        context.0.take_if(|context| context.reset(ResetDirective::SessionOnly).is_err());
        Self { context, input: records, state: State::Start, content_left: None, window_left: None }
    }

    /// Reads the header of the next frame.
    fn start_frame(&mut self, limits: DecodeLimits) -> Result<(), Fault> {
        // After a frame, the data may end. So anything that is not a frame is trailing data.
        let no_frame = |fault| match self.state {
            State::AfterFrame => Fault::Trailing(self.input.len()),
            _ => fault,
        };
        let magic = *self.input.first_chunk::<4>().ok_or_else(|| no_frame(Fault::CutOff))?;
        let skippable = u32::from_le_bytes(magic) & !0xf == SKIPPABLE_MAGIC;
        if magic != MAGIC && !skippable {
            return Err(no_frame(Fault::Damaged("this is not a zstd frame".to_owned())));
        }
        self.state = State::InFrame;
        self.window_left = None;
        // If the size cannot be read, the frame is truncated or damaged. The context will report which.
        self.content_left = get_frame_content_size(self.input).ok().flatten();
        // For a frame without a window, the context allocates the content size. A frame whose content exceeds
        // the limit is rejected here.
        if self.content_left.is_some_and(|size| size > limits.output as u64) {
            return Err(Fault::TooLarge);
        }
        if magic == MAGIC { self.lower_window(limits) } else { Ok(()) }
    }

    fn lower_window(&mut self, limits: DecodeLimits) -> Result<(), Fault> {
        let mut head = *self.input.first_chunk::<HEAD_SIZE>().ok_or(Fault::CutOff)?;
        let fits = |window: u64| context_size(window) <= limits.memory as u64;
        if head[4] & SINGLE_SEGMENT_FLAG != 0 {
            // The window is the whole content, and its size is always in the header.
            return if fits(self.content_left.unwrap_or_default()) { Ok(()) } else { Err(Fault::TooLarge) };
        }
        // The upper five bits of the descriptor are the logarithm. The lower three bits add eighths of that
        // size.
        let asked_log = WINDOW_LOG_MIN + u32::from(head[5] >> 3);
        let asked = (8 + u64::from(head[5] & 7)) << (asked_log - 3);
        let output = self.content_left.map_or(limits.output as u64, |size| size.min(limits.output as u64));
        let useful_log = (u64::BITS - output.leading_zeros()).max(WINDOW_LOG_KEPT);
        if asked_log < useful_log && fits(asked) {
            return Ok(());
        }
        let log_max = asked_log.min(useful_log);
        let log = (WINDOW_LOG_KEPT..=log_max).rev().find(|log| fits(1 << log)).ok_or(Fault::TooLarge)?;
        if log < useful_log {
            self.window_left = Some(1 << log);
        }
        head[5] = ((log - WINDOW_LOG_MIN) << 3) as u8;
        let (_, count) = self.run(&head, &mut [])?;
        if count != head.len() {
            return Err(Fault::Damaged("the frame header was only read in part".to_owned()));
        }
        self.input = &self.input[HEAD_SIZE..];
        Ok(())
    }

    /// Passes `input` to the context. Returns the number of bytes produced and the number consumed.
    fn run(&mut self, input: &[u8], piece: &mut [u8]) -> Result<(usize, usize), Fault> {
        let mut output = OutBuffer::around(piece);
        let mut input = InBuffer::around(input);
        let left = self
            .context
            .get()?
            .decompress_stream(&mut output, &mut input)
            .map_err(|code| Fault::Damaged(get_error_name(code).to_owned()))?;
        let produced = output.pos();
        let consumed = input.pos();
        self.count(produced, left == 0)?;
        Ok((produced, consumed))
    }

    /// Decodes the next piece. If the window of the frame was reduced, this stops before any data that could
    /// need the larger window.
    fn run_within_window(&mut self, piece: &mut [u8]) -> Result<(usize, usize), Fault> {
        let Some(left) = self.window_left else { return self.run(self.input, piece) };
        let end = piece.len().min(left.max(1));
        let (produced, consumed) = self.run(self.input, &mut piece[..end]).map_err(|_| Fault::TooLarge)?;
        self.window_left = Some(left.checked_sub(produced).ok_or(Fault::TooLarge)?);
        Ok((produced, consumed))
    }

    /// Updates the remaining size. If a frame ends with an empty block, the context does not detect that the
    /// content is shorter than the size in the header.
    fn count(&mut self, produced: usize, is_end: bool) -> Result<(), Fault> {
        let wrong = || Fault::Damaged("the content does not have the size in the frame header".to_owned());
        if let Some(left) = &mut self.content_left {
            *left = left.checked_sub(produced as u64).ok_or_else(wrong)?;
        }
        if is_end {
            self.state = State::AfterFrame;
            if self.content_left.is_some_and(|left| left > 0) {
                return Err(wrong());
            }
        }
        Ok(())
    }
}

impl Drop for Decoder<'_> {
    fn drop(&mut self) {
        self.context.0.take_if(|context| context.sizeof() > KEPT_MAX);
    }
}

impl Decode for Decoder<'_> {
    fn decode(&mut self, piece: &mut [u8], limits: DecodeLimits) -> Result<usize, Fault> {
        loop {
            if self.state != State::InFrame {
                if self.state == State::AfterFrame && self.input.is_empty() {
                    return Ok(0);
                }
                self.start_frame(limits)?;
            }
            let (produced, consumed) = self.run_within_window(piece)?;
            self.input = &self.input[consumed..];
            if produced > 0 {
                return Ok(produced);
            }
            if consumed == 0 && self.state == State::InFrame {
                return Err(Fault::CutOff);
            }
        }
    }

    fn allocated(&self) -> usize {
        self.context.0.as_ref().map_or(0, DCtx::sizeof)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compression::{PART_SIZE, encoder_size};

    /// A frame of level 22 that was written without knowing its size, like those of Kafka's Java client.
    fn frame_with_largest_window(content: &[u8]) -> Vec<u8> {
        let mut context = CCtx::create();
        // The frame header contains this window, but the tables for finding matches are small.
        for parameter in [CParameter::CompressionLevel(1), CParameter::WindowLog(27)] {
            context.set_parameter(parameter).unwrap();
        }
        let mut frame = vec![0; compress_bound(content.len()) + 64];
        let mut output = OutBuffer::around(&mut frame[..]);
        context.compress_stream(&mut output, &mut InBuffer::around(content)).unwrap();
        assert_eq!(context.end_stream(&mut output), Ok(0));
        let size = output.pos();
        frame.truncate(size);
        assert_eq!(frame[4] & SINGLE_SEGMENT_FLAG, 0);
        assert_eq!(frame[5] >> 3, 17, "2^27 bytes");
        frame
    }

    fn decode_all(decoder: &mut Decoder<'_>, limit: usize) -> Result<Vec<u8>, Fault> {
        let mut content = Vec::new();
        let mut piece = [0; 1000];
        loop {
            let limits = DecodeLimits { output: limit - content.len(), memory: usize::MAX };
            let end = piece.len().min(limits.output.max(1));
            match decoder.decode(&mut piece[..end], limits)? {
                0 => return Ok(content),
                count => content.extend_from_slice(&piece[..count]),
            }
        }
    }

    #[test]
    fn a_window_takes_no_more_memory_than_what_may_come() {
        // The second half repeats the first one, so its references reach back over half of the content.
        let half: Vec<u8> = (0..150_000_u32).map(|at| (at.wrapping_mul(at) >> 7) as u8).collect();
        let content = [&half[..], &half].concat();
        let frame = frame_with_largest_window(&content);
        let mut context = Context::default();
        assert!(decode_all(&mut Decoder::new(&frame, &mut context), content.len()).unwrap() == content);
        let size = context.get().unwrap().sizeof();
        assert!(size < 1 << 20, "{size} bytes");
    }

    /// The content is longer than the window that fits into memory, and refers to data before that window.
    #[test]
    fn a_frame_is_read_as_far_as_its_memory_goes() {
        let half: Vec<u8> = (0..3_000_000_u32).map(|at| (at.wrapping_mul(at) >> 9) as u8).collect();
        let content = [&half[..], &half].concat();
        let frame = frame_with_largest_window(&content);
        for (memory, readable) in [(0, 0), (1 << 20, 1 << 19), (3 << 20, 1 << 21), (1 << 28, content.len())] {
            let mut context = Context::default();
            let mut decoder = Decoder::new(&frame, &mut context);
            let mut read = Vec::new();
            let mut piece = vec![0; 50_000];
            let result = loop {
                match decoder.decode(&mut piece, DecodeLimits { output: usize::MAX, memory }) {
                    Ok(0) => break Ok(()),
                    Ok(count) => read.extend_from_slice(&piece[..count]),
                    Err(fault) => break Err(fault),
                }
            };
            assert_eq!(read.len(), readable, "{memory}: {result:?}");
            assert!(read == content[..readable]);
            assert_eq!(result.is_ok(), readable == content.len());
            assert!(decoder.allocated() <= memory, "{} bytes with {memory}", decoder.allocated());
        }
    }

    #[test]
    fn a_context_takes_no_more_than_is_counted_for_its_window() {
        let mut encoder = CCtx::create();
        for size in [0, 1, 1000, 100_000, 1 << 20, 5 << 20] {
            let content: Vec<u8> = (0..size).map(|at: u32| (at.wrapping_mul(at) >> 7) as u8).collect();
            let mut frame = vec![0; compress_bound(content.len())];
            let end = encoder.compress2(&mut frame[..], &content).unwrap();
            let mut context = Context::default();
            let mut decoder = Decoder::new(&frame[..end], &mut context);
            assert!(decode_all(&mut decoder, content.len()).unwrap() == content);
            let window = u64::from(size).min(1 << 21);
            let allocated = decoder.allocated() as u64;
            assert!(allocated <= context_size(window), "{size}: {allocated} bytes");
        }
    }

    #[test]
    fn records_in_parts_take_no_more_than_is_counted_for_the_codec() {
        let part: Vec<u8> = (0..PART_SIZE as u32).map(|at| (at.wrapping_mul(at) >> 7) as u8).collect();
        for number in (-10..=22).chain([-131_072]) {
            let level = Level::new(Compression::Zstd, number).unwrap();
            for bytes_max in [0, usize::MAX] {
                let mut encoder = Encoder::within(level, bytes_max).unwrap();
                let mut out = Vec::new();
                let memory = Memory::unlimited();
                encoder.start(&mut out, &memory).unwrap();
                for _ in 0..20 {
                    encoder.write(&part, &mut out, &memory).unwrap();
                }
                encoder.finish(&[], &mut out, &memory).unwrap();
                let size = encoder.context.sizeof();
                let counted = encoder_size(level, bytes_max);
                assert!(size <= counted, "level {number}: {size} bytes, but {counted} were counted");
            }
        }
    }

    /// Without a reduction of the window, a few bytes use this much memory. That memory is not kept.
    #[test]
    fn a_window_is_allocated_as_the_limit_allows() {
        let frame = frame_with_largest_window(b"hello");
        for (limit, least, most) in
            [(5, 0, 1 << 20), (1 << 24, 1 << 24, 1 << 26), (1 << 27, 1 << 27, 1 << 28)]
        {
            let mut context = Context::default();
            let mut decoder = Decoder::new(&frame, &mut context);
            assert_eq!(decode_all(&mut decoder, limit).unwrap(), b"hello");
            let size = decoder.context.get().unwrap().sizeof();
            assert!((least..most).contains(&size), "limit {limit}: {size} bytes");
            drop(decoder);
            assert_eq!(context.0.is_some(), size <= KEPT_MAX, "limit {limit}: {size} bytes");
        }
    }
}
