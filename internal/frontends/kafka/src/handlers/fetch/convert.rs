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

use std::{rc::Rc, sync::Arc};

use bytes::Bytes;
use ottla_lean::resize_zeroed;
use ottla_protocol::ErrorCode;
use ottla_records::{
    BatchHeader, Batches, Compression, Offset,
    convert::{ConvertError, MessageFormat, downgrade, recompress, usual_memory},
};
use ottla_storage::{FileRange, Log, ReadError, ReadPiece, ReadRequest};
use thiserror::Error;

use super::{PartitionResult, Slot, failed};
use crate::{
    context::Context,
    conversion::{ConversionPermit, Input, Room, Unconverted},
    fetch_session::Fetching,
    reply::Part,
};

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
    Convert(#[from] Unconverted),
}

/// Converts the records of partitions whose first batch the client cannot read.
pub(super) async fn convert(context: &Context, readable: Readable, fetching: &Fetching, slots: &mut [Slot]) {
    let mut permit = context.conversions.permit().await;
    let mut room = context.conversions.answer_bytes_max();
    // Old clients list their partitions in the same order each time. Starting with a random one ensures that
    // each partition is served eventually.
    let first = context.broker().random().next_u64() as usize % slots.len();
    for index in (first..slots.len()).chain(0..first) {
        let slot = &mut slots[index];
        let (Ok(log), true) = (&slot.log, slot.result.to_convert) else { continue };
        if matches!(readable, Readable::Messages(_)) && !slot.may_convert {
            slot.result = slot.result.refused(ErrorCode::UNSUPPORTED_VERSION);
            continue;
        }
        let asked = &fetching.partitions[index].from;
        let offset = slot.skipped_to.unwrap_or(Offset(asked.fetch_offset));
        let partition_max = usize::try_from(asked.partition_max_bytes).unwrap_or(0);
        let bytes_max = partition_max.min(PARTITION_BYTES_MAX).min(room);
        let end = slot.result.aborted.as_ref().map_or(log.bounds().high_watermark, |list| list.end);
        let converted = match room {
            0 => Ok(Found::Nothing),
            _ => {
                Stored { log, readable, bytes_max, end }.convert(&mut permit, offset, slot.result.bytes).await
            }
        };
        slot.result = match converted {
            Ok(Found::Records(part)) => slot.result.converted(Some(part)),
            Ok(Found::Nothing) => slot.result.converted(None),
            Ok(Found::End) => {
                slot.skipped_to = Some(end);
                PartitionResult { more: false, ..slot.result.converted(None) }
            }
            Err(Failure::Read(error)) => failed(context, log, &error),
            Err(Failure::Convert(error @ Unconverted::Busy)) => {
                // The client will retry. There would be no memory for the other partitions either.
                room = 0;
                context.broker().failed("converting records for an old consumer", &error);
                slot.result.converted(None)
            }
            Err(Failure::Convert(Unconverted::Impossible(error))) => {
                let why = format!("offset {offset}: {error}");
                context.broker().failed_in(&log.name(), "converting records for an old consumer", &why);
                slot.result.refused(ErrorCode::CORRUPT_MESSAGE)
            }
        };
        room = room.saturating_sub(slot.result.bytes);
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
}

impl Stored<'_> {
    /// Converts records from `offset` on, where the first read found `size` bytes. Skips batches without
    /// records for consumers.
    async fn convert(
        &self,
        permit: &mut ConversionPermit,
        mut offset: Offset,
        mut size: usize,
    ) -> Result<Found, Failure> {
        loop {
            let request = ReadRequest::new(offset, size.min(PARTITION_BYTES_MAX));
            let read = self.log.read_now_or_later(ReadRequest { end: self.end, ..request }).await?;
            let (loaded, pieces) = (read.bytes(), Arc::new(read.pieces));
            let codec_memory = may_be_compressed(&pieces).then(|| usual_memory(loaded));
            let input = Input { size: loaded, codec_memory, loaded };
            let (readable, bytes_max) = (self.readable, self.bytes_max);
            let work = move |room| {
                let records = load(&pieces)?;
                convert_batches(&records, readable, offset, bytes_max, room)
            };
            let (Converted { bytes, next }, room) = permit.convert(input, work).await?;
            if !bytes.is_empty() {
                return Ok(Found::Records(part(bytes, room)));
            }
            if next == offset {
                return Ok(Found::Nothing);
            }
            if next >= self.end {
                return Ok(Found::End);
            }
            (offset, size) = (next, PARTITION_BYTES_MAX);
        }
    }
}

fn part(bytes: Bytes, mut room: Room) -> Part {
    room.shrink(bytes.len());
    Part::Converted { bytes, _room: Rc::new(room) }
}

/// Converted records.
struct Converted {
    bytes: Bytes,
    /// The offset after the last converted batch.
    next: Offset,
}

/// Converts batches one by one, up to `bytes_max` bytes but at least one batch. The last batch in `records`
/// may be truncated; it is then omitted.
fn convert_batches(
    records: &Bytes,
    readable: Readable,
    from: Offset,
    bytes_max: usize,
    room: usize,
) -> Result<Converted, ConvertError> {
    let (mut first, mut all, mut next) = (Bytes::new(), Vec::new(), from);
    for batch in Batches::new(records.clone()).map_while(Result::ok) {
        let used = first.len() + all.capacity();
        let converted = match readable {
            Readable::Messages(format) => downgrade(&batch, format, from, room.saturating_sub(used)),
            _ if batch.header().compression() == Ok(Compression::Zstd) => {
                recompress(&batch, Compression::Gzip, room.saturating_sub(used))
            }
            _ => Ok(batch.bytes().clone()),
        };
        let converted = match converted {
            Ok(converted) => converted,
            Err(error) if first.is_empty() => return Err(error),
            // The client will fetch this batch with its next request.
            Err(_) => break,
        };
        let size = first.len().max(all.len()) + converted.len();
        if first.is_empty() {
            first = converted;
        } else if size > bytes_max || used + 2 * size > room {
            break;
        } else {
            if all.is_empty() {
                all.extend_from_slice(&first);
            }
            all.extend_from_slice(&converted);
        }
        next = batch.header().next_offset();
    }
    Ok(Converted { bytes: if all.is_empty() { first } else { all.into() }, next })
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

/// Joins the bytes of all pieces.
fn load(pieces: &[ReadPiece]) -> Result<Bytes, ConvertError> {
    if let [ReadPiece::Memory(bytes)] = pieces {
        return Ok(bytes.clone());
    }
    let mut loaded = Vec::with_capacity(pieces.iter().map(ReadPiece::len).sum());
    for piece in pieces {
        match piece {
            ReadPiece::Memory(bytes) => loaded.extend_from_slice(bytes),
            ReadPiece::File(range) => {
                let at = loaded.len();
                resize_zeroed(&mut loaded, at + range.len as usize);
                let read = range.file.read_at(&mut loaded[at..], range.at).unwrap_or(0);
                loaded.truncate(at + read);
            }
        }
    }
    Ok(loaded.into())
}
