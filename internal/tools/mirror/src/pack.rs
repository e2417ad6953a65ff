//! Turns the fetched batches of a partition into writes for the target.

use std::{collections::VecDeque, ops::Range};

use bytes::BytesMut;
use ottla_records::{
    BatchHeader, ConvertError, Offset, RecordBatch, TimestampMs, TimestampType,
    convert::{Repacked, Repacker},
    copied::{BATCHES_MAX, OFFSETS_MAX, gap, gap_marker, header_of_copy},
};
use thiserror::Error;

/// On a fast link, a request grows to this size, unless one batch is larger.
/// A larger request must have only one partition, because an Ottla broker splits it (`WHOLE_BYTES_MAX`).
pub const REQUEST_BYTES: usize = 4 << 20;
/// The size of a new batch before compression.
const BATCH_BYTES: usize = 512 << 10;
const REPACK_MEMORY_MAX: usize = 64 << 20;
/// A gap takes one request and one segment for each 2^31 offsets.
const GAP_MAX: i64 = 1 << 44;

/// The records of a partition in one request.
#[derive(Default)]
pub struct Write {
    /// Empty if the copy only passes offsets without records.
    pub bytes: BytesMut,
    pub batches: usize,
    pub records: u64,
    /// How many offsets it takes in the target.
    pub offsets: i64,
    /// The next offset to copy afterwards.
    pub source_end: i64,
}

/// Why batches cannot be copied.
#[derive(Debug, Error)]
pub enum PackError {
    #[error(transparent)]
    Convert(#[from] ConvertError),
    #[error("it skips more than {GAP_MAX} offsets")]
    Gap,
}

/// For a target that keeps offsets: the batches as they are, and empty ones for the other offsets.
pub fn with_offsets(
    batches: &[RecordBatch],
    offsets: Range<i64>,
    log_start: i64,
    request_bytes: usize,
) -> Result<VecDeque<Write>, PackError> {
    let bytes_left = batches.iter().map(|it| it.bytes().len()).sum();
    let time = batches.first().map(RecordBatch::header).map_or(TimestampMs::NONE, |first| {
        match first.timestamp_type() {
            TimestampType::CreateTime => first.base_timestamp.min(first.max_timestamp),
            TimestampType::AppendTime => first.max_timestamp,
        }
    });
    let mut writes =
        Contiguous { writes: VecDeque::new(), end: offsets.start, bytes_left, request_bytes, time };
    let skipped =
        batches.iter().map(|it| it.header().next_offset().0).fold(offsets.end, i64::max) - offsets.start;
    if skipped > GAP_MAX {
        return Err(PackError::Gap);
    }
    for batch in batches {
        from_offset(batch, Offset(writes.end.max(log_start)))?.iter().for_each(|it| writes.copy(it));
    }
    writes.skip_to(offsets.end);
    Ok(writes.writes)
}

/// The records of a batch from `start` on, with their offsets.
pub fn from_offset(batch: &RecordBatch, start: Offset) -> Result<Vec<RecordBatch>, ConvertError> {
    if batch.header().base_offset >= start {
        return Ok(vec![batch.clone()]);
    }
    if batch.header().is_control() {
        return Ok(Vec::new());
    }
    let mut repacker = Repacker::new(BATCH_BYTES, REPACK_MEMORY_MAX, true);
    repacker.push(batch, start)?;
    repacker.take()?.into_iter().map(|it| Ok(RecordBatch::parse(it.bytes)?)).collect()
}

/// For any other target. It takes one batch per request, with consecutive offsets, of at most `batch_bytes_max`.
pub fn renumbered(
    batches: &[RecordBatch],
    offsets: Range<i64>,
    log_start: i64,
    request_bytes: usize,
    batch_bytes_max: usize,
) -> Result<VecDeque<Write>, PackError> {
    // Compression can enlarge a batch.
    let size = BATCH_BYTES.min(request_bytes).min(batch_bytes_max / 2);
    let mut writes = VecDeque::new();
    let mut repacker = Repacker::new(size, REPACK_MEMORY_MAX, false);
    let start = Offset(offsets.start.max(log_start));
    for batch in batches.iter().filter(|it| !it.header().is_control()) {
        let header = batch.header();
        let is_as_produced = header.last_offset_delta == header.record_count - 1
            && header.timestamp_type() == TimestampType::CreateTime
            && !header.has_delete_horizon();
        let is_worth_a_request = batches.len() == 1 || header.length >= size / 2;
        if is_as_produced
            && is_worth_a_request
            && header.base_offset >= start
            && header.length <= batch_bytes_max
        {
            writes.extend(repacker.take()?.into_iter().map(produced));
            let mut write = produced(Repacked {
                bytes: batch.bytes().clone(),
                offsets: header.base_offset..header.next_offset(),
                records: header.record_count,
            });
            let head = BatchHeader { base_offset: Offset::ZERO, ..header_of_copy(header) }.to_bytes();
            write.bytes[..head.len()].copy_from_slice(&head);
            writes.push_back(write);
        } else {
            repacker.push(batch, start)?;
        }
    }
    writes.extend(repacker.take()?.into_iter().map(produced));
    match writes.back_mut() {
        Some(last) => last.source_end = offsets.end,
        None if offsets.is_empty() => {}
        None => writes.push_back(Write { source_end: offsets.end, ..Write::default() }),
    }
    Ok(writes)
}

fn produced(batch: Repacked) -> Write {
    let mut bytes = BytesMut::from(batch.bytes);
    // Kafka requires the base offset 0.
    bytes[..size_of::<i64>()].fill(0);
    Write {
        bytes,
        batches: 1,
        records: batch.records as u64,
        offsets: batch.records.into(),
        source_end: batch.offsets.end.0,
    }
}

/// Writes that cover all offsets up to `end`.
struct Contiguous {
    writes: VecDeque<Write>,
    end: i64,
    /// How many more bytes to expect.
    bytes_left: usize,
    request_bytes: usize,
    /// The time of a record beside the next gap. The gap is a moment older, so that it expires with that record.
    time: TimestampMs,
}

impl Contiguous {
    fn copy(&mut self, batch: &RecordBatch) {
        let header = header_of_copy(batch.header());
        self.skip_to(header.base_offset.0);
        self.time = header.max_timestamp;
        // Some consumers fail on a log that ends with an empty batch, and others show markers. So markers stay where they are.
        if header.is_control() {
            return self.add(&[&gap_marker(header.base_offset, self.time)], 0, header.base_offset.plus(1).0);
        }
        self.add(&[&header.to_bytes(), batch.payload()], header.record_count as u64, header.next_offset().0);
    }

    fn skip_to(&mut self, offset: i64) {
        while self.end < offset {
            let count = (offset - self.end).min(OFFSETS_MAX);
            self.add(
                &[&gap(Offset(self.end), count as i32, TimestampMs(self.time.0.max(0) - 1))],
                0,
                self.end + count,
            );
        }
    }

    fn add(&mut self, parts: &[&[u8]], records: u64, end: i64) {
        let size = parts.iter().map(|it| it.len()).sum::<usize>();
        let offsets = end - self.end;
        let fits = |it: &mut Write| {
            it.bytes.len() + size <= self.request_bytes
                && it.batches < BATCHES_MAX
                && it.offsets + offsets <= OFFSETS_MAX
        };
        let mut write = self.writes.pop_back_if(fits).unwrap_or_default();
        if records > 0 && write.records == 0 {
            // Growing step by step would copy the bytes again.
            write.bytes.reserve(self.bytes_left.min(self.request_bytes).min(size * BATCHES_MAX));
        }
        parts.iter().for_each(|part| write.bytes.extend_from_slice(part));
        self.bytes_left = self.bytes_left.saturating_sub(size);
        self.end = end;
        self.writes.push_back(Write {
            bytes: write.bytes,
            batches: write.batches + 1,
            records: write.records + records,
            offsets: write.offsets + offsets,
            source_end: end,
        });
    }
}
