//! Converts records for consumers that cannot read the stored format.
//!
//! | version of Fetch | what its clients can read |
//! |---|---|
//! | 0 and 1 | messages of format 0 |
//! | 2 and 3 | messages of format 1 |
//! | 4 to 9 | record batches, except those compressed with zstd |
//! | 10 and later | everything |
//!
//! The first read only determines which records need a conversion, and keeps none of them in memory. They are
//! read again when their conversion starts.
//!
//! A response has at most 1 MiB of converted records per partition, or one batch if that is larger. The
//! converted records of all partitions together have a limit too. The client fetches the rest with its next
//! request.

use std::sync::Arc;

use bytes::Bytes;
use ottla_budget::{INLINE_BYTES, JobError, RecordTooLarge, UnreadableBatch, Worker, WorkerLimits};
use ottla_engine::MemoryFor;
use ottla_protocol::ErrorCode;
use ottla_records::{
    BatchHeader, Batches, Compression, Offset, RecordBatch,
    convert::{ConvertError, MessageFormat, usual_memory},
};
use ottla_storage::{FileRange, Log, Read, ReadError, ReadPiece, ReadRequest};
use thiserror::Error;

use super::{response::PartitionResult, slots::Slot};
use crate::{context::Context, reply::Part};

/// The maximum number of bytes to convert per partition and response, unless the first batch is larger.
pub(super) const PARTITION_BYTES_MAX: usize = 1 << 20;
/// How much of a file is read at a time to find zstd batches. Most batches are larger, so only their headers
/// are read.
const PEEK_BYTES: usize = 4 << 10;

/// The formats that the clients of a version can read.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Readable {
    Messages(MessageFormat),
    BatchesWithoutZstd,
    Everything,
}

impl Readable {
    pub(super) fn of(version: i16) -> Self {
        match version {
            ..=1 => Self::Messages(MessageFormat::V0),
            2 | 3 => Self::Messages(MessageFormat::V1),
            4..=9 => Self::BatchesWithoutZstd,
            10.. => Self::Everything,
        }
    }

    /// How many bytes of `pieces` the client can read without a conversion.
    pub(super) fn readable_bytes(self, pieces: &[ReadPiece]) -> usize {
        match self {
            Self::Messages(_) => 0,
            Self::BatchesWithoutZstd => bytes_before_zstd(pieces),
            Self::Everything => usize::MAX,
        }
    }
}

/// Why records were not converted.
#[derive(Debug, Error)]
enum Failure {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Convert(#[from] UnreadableBatch),
}

impl JobError for Failure {
    fn needs_memory(&self) -> bool {
        matches!(self, Self::Convert(error) if error.needs_memory())
    }
}

/// Converts the records of partitions whose first batch the client cannot read.
pub(super) async fn convert(context: &Context, readable: Readable, slots: &mut [Slot<'_>]) {
    let mut bytes_left = context.broker().settings().memory.converted_response;
    let mut may_wait = true;
    // Old clients list their partitions in the same order each time. Starting with a random one ensures that
    // each partition is served eventually.
    let first = context.broker().random().next_u64() as usize % slots.len();
    for index in (first..slots.len()).chain(0..first) {
        let slot = &mut slots[index];
        let (Ok(log), true) = (&slot.log, slot.result.to_convert) else { continue };
        if matches!(readable, Readable::Messages(_)) && !slot.may_convert {
            slot.result = PartitionResult::failed(ErrorCode::UNSUPPORTED_VERSION, slot.result.bounds);
            continue;
        }
        let bytes_max = slot.max_bytes().min(PARTITION_BYTES_MAX).min(bytes_left);
        let end = slot.result.aborted.as_ref().map_or(log.bounds().high_watermark, |list| list.end);
        let converted = match bytes_left {
            0 => Ok(Found::Nothing),
            _ => {
                Stored { log, readable, bytes_max, end, may_wait }
                    .convert(context, slot.offset, slot.result.bytes)
                    .await
            }
        };
        slot.result = match converted {
            Ok(Found::Records(part)) => slot.result.converted(Some(part)),
            Ok(Found::Nothing) => slot.result.converted(None),
            Ok(Found::End) => {
                slot.offset = end;
                PartitionResult { more: false, ..slot.result.converted(None) }
            }
            Err(Failure::Read(error)) => PartitionResult::of_read_error(context, log, &error),
            Err(Failure::Convert(error)) => {
                context.broker().failures().failed_in(
                    &log.name(),
                    "converting records for an old consumer",
                    &error,
                );
                PartitionResult::failed(ErrorCode::CORRUPT_MESSAGE, slot.result.bounds)
            }
        };
        may_wait &= slot.result.bytes == 0;
        bytes_left = bytes_left.saturating_sub(slot.result.bytes);
    }
}

/// The result of converting a partition.
enum Found {
    Records(Part),
    /// The client must ask again.
    Nothing,
    /// No batch up to the end has a record for the client.
    End,
}

/// Records of a log in a format that the client cannot read.
struct Stored<'a> {
    log: &'a Arc<dyn Log>,
    readable: Readable,
    bytes_max: usize,
    /// The client gets no record from here on.
    end: Offset,
    /// False if the response holds memory already.
    may_wait: bool,
}

impl Stored<'_> {
    /// Converts records from `offset` on, where the first read found `size` bytes. Skips batches without
    /// records for consumers.
    async fn convert(
        &self,
        context: &Context,
        mut offset: Offset,
        mut size: usize,
    ) -> Result<Found, Failure> {
        let memory = &context.memory;
        let workers = context.broker().workers();
        // This also covers the stored records, while they wait for a worker.
        let mut expected = 2 * size;
        loop {
            let mut held = match self.may_wait {
                true => {
                    context
                        .broker()
                        .env()
                        .wait_for_memory(MemoryFor::Responses, memory.reserve_converted(expected))
                        .await
                }
                false => memory.try_reserve_converted(expected),
            };
            if held.is_none() {
                return Ok(Found::Nothing);
            }
            let request = ReadRequest::new(offset, size.min(PARTITION_BYTES_MAX));
            let read = self.log.read_now_or_later(ReadRequest { end: self.end, ..request }).await?;
            let loaded = read.bytes();
            let readable = self.readable;
            let bytes_max = self.bytes_max;
            let mut job = Conversion { read, readable, from: offset, bytes_max, limits: workers.limits() };
            let Converted { bytes, next } = if loaded <= INLINE_BYTES && !may_be_compressed(&job.read.pieces)
            {
                job.run(&mut Worker::inline())?
            } else {
                job.read.release_arena();
                workers.run(loaded + usual_memory(loaded), move |worker| job.run(worker)).await?
            };
            if bytes.len() > expected {
                drop(held);
                held = memory.try_reserve_converted(bytes.len());
                expected = bytes.len();
            }
            // A result without memory is dropped, and made again when the memory is free.
            let Some(mut held) = held else { continue };
            if !bytes.is_empty() {
                held.iter_mut().for_each(|it| it.shrink(bytes.len()));
                return Ok(Found::Records(Part::Converted { bytes, _memory: Box::new(held) }));
            }
            if next == offset {
                return Ok(Found::Nothing);
            }
            if next >= self.end {
                return Ok(Found::End);
            }
            offset = next;
            size = PARTITION_BYTES_MAX;
            expected = 2 * PARTITION_BYTES_MAX;
        }
    }
}

/// Converted records.
struct Converted {
    bytes: Bytes,
    /// The offset after the last converted batch.
    next: Offset,
}

/// The job that converts one read.
struct Conversion {
    read: Read,
    readable: Readable,
    from: Offset,
    bytes_max: usize,
    limits: WorkerLimits,
}

impl Conversion {
    /// Converts up to `bytes_max` bytes, but at least one batch. Omits a truncated last batch.
    fn run(&self, worker: &mut Worker) -> Result<Converted, Failure> {
        let mut parts = Vec::new();
        let mut size = 0;
        let mut next = self.from;
        for batch in Batches::new(self.load(worker)?).map_while(Result::ok) {
            let part = match self.convert(worker, &batch) {
                Ok(part) if size == 0 => part,
                Err(error) if size == 0 => return Err(self.limits.unreadable(batch.header(), error).into()),
                // Joining the parts copies them.
                Ok(part) if size + part.len() <= self.bytes_max.min(worker.bytes_left()) => part,
                // The client will fetch this batch with its next request.
                _ => break,
            };
            size += part.len();
            next = batch.header().next_offset();
            parts.extend((!part.is_empty()).then_some(part));
        }
        Ok(Converted {
            bytes: if let [only] = &parts[..] { only.clone() } else { parts.concat().into() },
            next,
        })
    }

    fn convert(&self, worker: &mut Worker, batch: &RecordBatch) -> Result<Bytes, ConvertError> {
        match self.readable {
            Readable::Messages(format) => worker.downgrade(batch, format, self.from),
            _ if batch.header().compression() == Ok(Compression::Zstd) => {
                worker.recompress(batch, Compression::Gzip.into())
            }
            _ => Ok(batch.bytes().clone()),
        }
    }

    /// Joins the bytes of all pieces.
    fn load(&self, worker: &mut Worker) -> Result<Bytes, Failure> {
        let size = self.read.bytes();
        worker.take(size).map_err(|_| UnreadableBatch::TooLarge(RecordTooLarge::new(self.from, size)))?;
        if let [ReadPiece::Memory(bytes)] = &self.read.pieces[..] {
            return Ok(bytes.clone());
        }
        let mut loaded = vec![0; size];
        ReadPiece::copy(&self.read.pieces, 0, &mut loaded)?;
        Ok(loaded.into())
    }
}

/// The number of bytes before the first zstd batch; `usize::MAX` if there is none.
fn bytes_before_zstd(pieces: &[ReadPiece]) -> usize {
    let mut before = 0;
    for piece in pieces {
        let mut at = 0;
        while at < piece.len() {
            let peeked = match piece {
                ReadPiece::Memory(bytes) => bytes.slice(at..),
                ReadPiece::File(range) => peek(range, at),
            };
            let begin = at;
            while let Some(Ok(header)) = peeked.get(at - begin..).map(BatchHeader::parse) {
                if header.compression() == Ok(Compression::Zstd) {
                    return before + at;
                }
                at += header.length;
            }
            if at == begin {
                // The last batch is truncated within its header.
                break;
            }
        }
        before += piece.len();
    }
    usize::MAX
}

/// Reads some bytes of a file range whose pages are in the page cache.
fn peek(range: &FileRange, at: usize) -> Bytes {
    let mut bytes = vec![0; PEEK_BYTES.min(range.len as usize - at)];
    let read = range.file.read_at(&mut bytes, range.at + at as u64).unwrap_or(0);
    bytes.truncate(read);
    bytes.into()
}

fn may_be_compressed(pieces: &[ReadPiece]) -> bool {
    pieces.iter().any(|piece| match piece {
        ReadPiece::Memory(bytes) => {
            let mut batches = Batches::new(bytes.clone()).map_while(Result::ok);
            batches.any(|batch| batch.header().compression() != Ok(Compression::None))
        }
        // Worker threads read files, so this does not look at their contents.
        ReadPiece::File(_) => true,
    })
}

impl PartitionResult {
    /// A copy with the records that were converted for the client. The partition may have more records after
    /// them.
    fn converted(&mut self, part: Option<Part>) -> Self {
        let parts = Vec::from_iter(part);
        Self {
            bounds: self.bounds,
            bytes: parts.iter().map(Part::len).sum(),
            parts,
            more: true,
            aborted: self.aborted.take(),
            ..Self::default()
        }
    }
}
