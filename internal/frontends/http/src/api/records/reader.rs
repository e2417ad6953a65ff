//! Decodes the records that a consumer would see, within the memory budget. All calls block.

use std::{cell::Cell, ops::Range};

use futures_util::future::join_all;
use hyper::StatusCode;
use ottla_engine::{
    Topic,
    read::{Isolation, VisibleRead, is_aborted, read_visible},
};
use ottla_records::{BatchHeader, ConvertError, Offset, Record, RecordBatch, convert::BatchFilter};
use ottla_storage::{Budget, ReadError, Reservation, as_own_holder};
use tokio::runtime::Handle;

use super::room::{Room, too_large};
use crate::{
    api::{reserve, try_reserve},
    reply::Error,
};

/// The least and the most bytes that one read asks for.
const READ_BYTES: (u64, u64) = (16 << 10, 1 << 20);
/// The assumed size of a record until one has been read.
const RECORD_BYTES: u64 = 1024;
/// The memory that the codecs get at first. It doubles when a batch needs more.
const CODEC_BYTES: usize = 1 << 20;
/// The most bytes that a read ahead asks for.
const AHEAD_BYTES: usize = 128 << 10;

/// Reads from the partitions of a topic.
pub(crate) struct Reader<'a> {
    topic: &'a Topic,
    isolation: Isolation,
    memory: &'a Budget,
    codecs: BatchFilter,
    codec_memory: Reservation,
    /// The size of a record in the last read. Only its leader knows the size of a log.
    record_bytes: u64,
    /// Whether a batch that gets no memory because of its size is skipped, instead of being an error.
    pub(super) skips_large_batches: bool,
    pub(super) room: Room,
    pub(super) missed: Missed,
    ahead: Vec<ReadAhead>,
}

/// The records that reads have not found, or have left out.
#[derive(Default)]
pub(super) struct Missed {
    /// The partition and the offsets of the first records that were too large.
    pub(super) too_large: Option<(usize, Range<i64>)>,
    /// The first partition that has lost wanted offsets from its start.
    pub(super) deleted: Option<usize>,
    /// Whether a log lacked offsets, as it does after compaction.
    pub(super) has_gaps: bool,
}

/// The result for a later call of [`Reader::read`].
struct ReadAhead {
    wanted: (usize, Range<i64>),
    read: Result<VisibleRead, ReadError>,
    _held: Reservation,
}

/// The offsets and bytes that a read has covered.
pub(crate) struct Covered {
    /// It starts with the first batch, which may be before the wanted offsets. It ends within them, and after their start.
    pub(crate) offsets: Range<i64>,
    /// The stored size of the batches.
    pub(crate) bytes: usize,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(topic: &'a Topic, isolation: Isolation, memory: &'a Budget) -> Result<Self, Error> {
        Ok(Self {
            topic,
            isolation,
            memory,
            codecs: BatchFilter::new(CODEC_BYTES),
            codec_memory: reserve(memory, CODEC_BYTES)?,
            record_bytes: RECORD_BYTES,
            skips_large_batches: false,
            room: Room::new(false),
            missed: Missed::default(),
            ahead: Vec::new(),
        })
    }

    /// Reads some batches from the start of `wanted`, and calls `each` with all their records, their batches, and the room beside them.
    pub(crate) fn read(
        &mut self,
        partition: usize,
        wanted: Range<i64>,
        each: &mut dyn FnMut(&Record<'_>, &RecordBatch, Room),
    ) -> Result<Covered, Error> {
        let read = match self.ahead.iter().position(|it| it.wanted == (partition, wanted.clone())) {
            Some(at) => self.ahead.swap_remove(at).read,
            None => Handle::current().block_on(self.fetch(partition, &wanted, usize::MAX)),
        }?;
        if read.deleted() > 0 {
            self.missed.deleted.get_or_insert(partition);
        }
        // This read may need the memory that the codecs have taken for an earlier one.
        if read.bytes() as u64 > READ_BYTES.1 || self.has_largest_codecs() {
            self.codecs = BatchFilter::new(CODEC_BYTES);
            self.codec_memory.shrink(CODEC_BYTES);
        }
        let Some(held) = self.room_beside(0).reserve(self.memory, read.bytes())? else {
            // Such a read has only one batch.
            let first = read.first_offsets()?;
            if !first.is_empty() {
                self.skip(partition, first.start.0..first.end.0)?;
            }
            self.missed.has_gaps |= first.start.0 > wanted.start;
            return Ok(Covered { offsets: wanted.start..first.end.0, bytes: read.bytes() });
        };
        let mut batches = read.load()?;
        while let Some(batch) = batches.next() {
            let batch = batch.map_err(|error| unreadable(partition, batches.covered.end.0, &error.into()))?;
            self.records(partition, &batch, held.bytes(), each)?;
        }
        self.missed.has_gaps |= batches.has_gaps;
        let offsets = batches.covered.start.0..batches.covered.end.0;
        self.record_bytes = batches.stored_bytes as u64 / (offsets.end - offsets.start).max(1) as u64 + 1;
        Ok(Covered { offsets, bytes: batches.stored_bytes })
    }

    /// Makes the next reads at the same time, because each may wait for another broker and for the bucket. It keeps as many
    /// results as fit into a small part of the memory.
    pub(super) fn read_ahead(&mut self, wanted: Vec<(usize, Range<i64>)>) {
        self.ahead.clear();
        if wanted.len() < 2 {
            return;
        }
        let room = Cell::new(self.memory.total() / 8);
        let read = async |wanted: (usize, Range<i64>)| {
            let read = self.fetch(wanted.0, &wanted.1, AHEAD_BYTES).await;
            let bytes = read.as_ref().map_or(0, VisibleRead::bytes);
            room.set(room.get().checked_sub(bytes)?);
            Some(ReadAhead { wanted, read, _held: try_reserve(self.memory, bytes).ok()? })
        };
        let reads =
            Handle::current().block_on(join_all(wanted.into_iter().map(|it| as_own_holder(read(it)))));
        self.ahead.extend(reads.into_iter().flatten());
    }

    async fn fetch(
        &self,
        partition: usize,
        wanted: &Range<i64>,
        bytes_max: usize,
    ) -> Result<VisibleRead, ReadError> {
        let log = &self.topic.partitions[partition];
        let bounds = log.bounds();
        let record_bytes = match log.size() {
            0 => self.record_bytes,
            size => size / (bounds.high_watermark.0 - bounds.log_start.0).max(1) as u64 + 1,
        };
        let bytes = (record_bytes + record_bytes / 8)
            .saturating_mul((wanted.end - wanted.start) as u64)
            .clamp(READ_BYTES.0, READ_BYTES.1);
        read_visible(
            log,
            Offset(wanted.start)..Offset(wanted.end),
            bytes_max.min(bytes as usize),
            self.isolation,
        )
        .await
    }

    /// The room beside the codecs and the `loaded` bytes.
    fn room_beside(&self, loaded: usize) -> Room {
        self.room.beside(loaded + self.codec_memory.bytes())
    }

    fn has_largest_codecs(&self) -> bool {
        self.codec_memory.bytes() > self.memory.total() / 4
    }

    /// Leaves out records that are too large, if the caller allows that.
    fn skip(&mut self, partition: usize, offsets: Range<i64>) -> Result<(), Error> {
        if !self.skips_large_batches {
            return Err(too_large(self.topic, partition, offsets.start));
        }
        self.missed.too_large.get_or_insert((partition, offsets));
        Ok(())
    }

    fn records(
        &mut self,
        partition: usize,
        batch: &RecordBatch,
        loaded: usize,
        each: &mut dyn FnMut(&Record<'_>, &RecordBatch, Room),
    ) -> Result<(), Error> {
        let mut next = batch.header().base_offset.0;
        loop {
            let room = self.room_beside(loaded);
            // Another attempt skips the records that the caller has seen.
            let read = self.codecs.for_each(batch, &mut |record| {
                if record.offset.0 >= next {
                    next = record.offset.0 + 1;
                    each(record, batch, room);
                }
            });
            if read != Err(ConvertError::Memory) {
                return read.map_err(|error| unreadable(partition, next, &error));
            }
            let bytes = self.codec_memory.bytes();
            let more = if self.has_largest_codecs() { None } else { room.reserve(self.memory, bytes)? };
            let Some(more) = more else {
                return self.skip(partition, next..batch.header().next_offset().0);
            };
            self.codec_memory.merge(more);
            self.codecs = BatchFilter::new(self.codec_memory.bytes());
        }
    }
}

impl Missed {
    pub(super) fn add(&mut self, later: Self) {
        self.too_large = self.too_large.take().or(later.too_large);
        self.deleted = self.deleted.or(later.deleted);
        self.has_gaps |= later.has_gaps;
    }
}

/// A word for a batch that a consumer of committed records does not get.
pub(super) fn transaction_mark(
    topic: &Topic,
    partition: usize,
    batch: &BatchHeader,
) -> Result<Option<&'static str>, Error> {
    let log = &topic.partitions[partition];
    Ok(if !batch.is_transactional() {
        None
    } else if batch.base_offset >= log.bounds().last_stable {
        Some("pending")
    } else {
        Handle::current().block_on(is_aborted(log, batch))?.then_some("aborted")
    })
}

fn unreadable(partition: usize, offset: i64, error: &ConvertError) -> Error {
    Error::new(
        StatusCode::INTERNAL_SERVER_ERROR,
        format!("cannot read offset {offset} of partition {partition}: {error}"),
    )
}
