//! Reads the records that a consumer would see: no markers, and no records of aborted transactions. All calls block.

use std::ops::Range;

use hyper::StatusCode;
use ottla_engine::Topic;
use ottla_records::{BatchError, Batches, ConvertError, Offset, Record, RecordBatch, convert::BatchFilter};
use ottla_storage::{AbortedSearch, Budget, ReadError, ReadRequest, Reservation};
use tokio::runtime::Handle;

use crate::{api::reserve, reply::Error};

/// The least and the most bytes that one read asks for.
const READ_BYTES: (u64, u64) = (16 << 10, 1 << 20);
/// The memory that the codecs get at first. It doubles when a batch needs more.
const CODEC_BYTES: usize = 1 << 20;
/// The most aborted transactions in one read.
const ABORTED_MAX: usize = 256;

/// Reads from the partitions of a topic.
pub(super) struct Reader<'a> {
    topic: &'a Topic,
    uncommitted: bool,
    memory: &'a Budget,
    codecs: BatchFilter,
    codec_memory: Reservation,
}

/// The offsets and bytes that a read has covered.
pub(super) struct Covered {
    /// It starts with the first batch, which may be before the wanted offsets. It ends within them, and after their start.
    pub(super) offsets: Range<i64>,
    /// The stored size of the batches.
    pub(super) bytes: usize,
}

impl<'a> Reader<'a> {
    pub(super) fn new(topic: &'a Topic, uncommitted: bool, memory: &'a Budget) -> Result<Self, Error> {
        Ok(Self {
            topic,
            uncommitted,
            memory,
            codecs: BatchFilter::new(CODEC_BYTES),
            codec_memory: reserve(memory, CODEC_BYTES)?,
        })
    }

    /// Reads some batches from the start of `wanted`, and calls `each` with all their records.
    pub(super) fn read(
        &mut self,
        partition: usize,
        wanted: Range<i64>,
        each: &mut dyn FnMut(&Record<'_>),
    ) -> Result<Covered, Error> {
        let (runtime, bounds) = (Handle::current(), self.topic.partitions[partition].bounds());
        let nothing_before = |end: i64| Ok(Covered { offsets: wanted.start..end.min(wanted.end), bytes: 0 });
        if wanted.start < bounds.log_start.0 {
            return nothing_before(bounds.log_start.0);
        }
        // This comes first. Afterwards, retention could have removed the index of records that were read.
        let mut search = AbortedSearch::new(Offset(wanted.start)..Offset(wanted.end), ABORTED_MAX);
        if !self.uncommitted {
            search = runtime.block_on(self.topic.partitions[partition].clone().find_aborted(search))?;
        }
        let end = search.range().end.0.min(wanted.end);
        let record_bytes = self.topic.partitions[partition].size()
            / (bounds.high_watermark.0 - bounds.log_start.0).max(1) as u64
            + 1;
        let max_bytes = (record_bytes + record_bytes / 8)
            .saturating_mul((end - wanted.start) as u64)
            .clamp(READ_BYTES.0, READ_BYTES.1);
        let read = match runtime.block_on(
            self.topic.partitions[partition]
                .read_now_or_later(ReadRequest::new(Offset(wanted.start), max_bytes as usize)),
        ) {
            Err(ReadError::OutOfRange { offset, bounds }) if offset < bounds.log_start => {
                return nothing_before(bounds.log_start.0);
            }
            // Compaction has removed the rest.
            Ok(read) if read.pieces.is_empty() => return nothing_before(end),
            read => read?,
        };
        let _held = reserve(self.memory, read.bytes())?;
        let (mut aborted, mut covered) =
            (search.into_found(), Covered { offsets: wanted.start..wanted.start, bytes: 0 });
        for batch in Batches::new(read.load(usize::MAX)?) {
            let batch = match batch {
                Err(BatchError::Torn { .. }) if covered.offsets.end > wanted.start => break,
                batch => batch.map_err(|error| unreadable(partition, covered.offsets.end, &error.into()))?,
            };
            let header = batch.header();
            covered.offsets =
                covered.offsets.start.min(header.base_offset.0)..end.min(header.next_offset().0);
            if header.base_offset.0 >= end {
                break;
            }
            covered.bytes += header.length;
            let includes_batch =
                |&(first, id): &(Offset, _)| id == header.producer_id && first <= header.last_offset();
            if header.is_control() {
                aborted.retain(|it| !includes_batch(it));
            } else if header.record_count != 0
                && !(header.is_transactional() && aborted.iter().any(includes_batch))
            {
                self.records(partition, &batch, each)?;
            }
        }
        Ok(covered)
    }

    fn records(
        &mut self,
        partition: usize,
        batch: &RecordBatch,
        each: &mut dyn FnMut(&Record<'_>),
    ) -> Result<(), Error> {
        let mut next = batch.header().base_offset.0;
        loop {
            // Another attempt skips the records that the caller has seen.
            let read = self.codecs.for_each(batch, &mut |record| {
                if record.offset.0 >= next {
                    next = record.offset.0 + 1;
                    each(record);
                }
            });
            if read != Err(ConvertError::Memory) || self.codec_memory.bytes() > self.memory.total() / 4 {
                return read.map_err(|error| unreadable(partition, next, &error));
            }
            self.codec_memory.merge(reserve(self.memory, self.codec_memory.bytes())?);
            self.codecs = BatchFilter::new(self.codec_memory.bytes());
        }
    }
}

fn unreadable(partition: usize, offset: i64, error: &ConvertError) -> Error {
    let why = match error {
        ConvertError::Memory => "the record needs a larger memory.budget".into(),
        error => error.to_string(),
    };
    Error::new(
        StatusCode::INTERNAL_SERVER_ERROR,
        format!("cannot read offset {offset} of partition {partition}: {why}"),
    )
}
