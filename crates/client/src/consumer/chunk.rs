//! The fetched data of one partition. Its batches are checked, decompressed within the memory budget, and
//! filtered for the reader.
//!
//! Batches are opened one at a time, when the reader gets to them. So only the data that is read next is
//! decompressed, and the reader's thread does the work. Messages of the formats 0 and 1 become batches at the
//! same point.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use ottla_records::{
    BatchError, BatchHeader, Compression, ConvertError, DecompressError, Decompressor, FetchedMessages,
    RecordBatch, batch::HEADER_SIZE, is_message_set, walk::Mark,
};

use super::{
    aborted::Aborted,
    partition::{Key, Position},
    progress::Reporter,
    record::{Batch, Open, Record},
    stored::StoredBatches,
};
use crate::{
    budget::{Consuming, Reservation},
    error::{Error, ErrorKind},
    metrics::{Counters, Row, TopicMetrics},
};

/// How many bytes to decompress per step.
const PIECE: usize = 64 << 10;
/// The expected decompressed size of a batch: this many times the compressed size, within the following
/// bounds.
const GROWTH: usize = 4;
const GUESS_MAX: usize = 1 << 20;
const GUESS_MIN: usize = 4 << 10;

/// The batches of one partition from one response.
#[derive(Debug)]
pub(super) struct Chunk {
    key: Key,
    generation: u64,
    size: usize,
    /// The batches that were not opened yet.
    batches: Bytes,
    /// A batch that was taken from `batches` but needs more memory to be opened.
    waiting: Option<RecordBatch>,
    aborted: Option<Aborted>,
    /// The batch that is being read.
    open: Option<Open>,
    /// The position after all opened batches.
    opened_to: Position,
    /// The position of the next record for the reader.
    position: Position,
    charge: Arc<Reservation>,
    /// Looked up when the first batch is opened.
    metrics: Option<Row<TopicMetrics>>,
    /// `None` outside of a group.
    pub(super) progress: Option<Reporter>,
}

/// The resources that a consumer needs to open batches.
pub(super) struct Opener {
    consuming: Arc<Consuming>,
    counters: Arc<Counters>,
    check_crcs: bool,
    decompressor: Decompressor,
}

/// The reason why a batch was not opened.
#[derive(Debug)]
pub(super) enum OpenError {
    /// It needs this many bytes. It can be opened after the caller has reserved them.
    NeedsSpace(usize),
    /// It cannot be read.
    Bad(Error),
}

/// The complete batches at the start of the fetched data.
#[derive(Debug)]
pub(super) struct Complete {
    /// The bytes of the batches.
    pub(super) bytes: Bytes,
    /// The position after them.
    pub(super) next: Position,
    /// The error, if invalid data follows.
    pub(super) fault: Option<BatchError>,
    /// The size of the first batch, if it is incomplete.
    pub(super) cut_off: Option<usize>,
}

/// Checks the headers of the fetched data, which starts at position `start`.
pub(super) fn complete(fetched: Bytes, start: Position) -> Complete {
    let mut end = 0;
    let mut next = start;
    let mut fault = None;
    let mut cut_off = None;
    while end < fetched.len() && fault.is_none() && cut_off.is_none() {
        match measure(&fetched[end..]) {
            Ok((size, after)) => {
                end += size;
                next = Position { offset: next.offset.max(after.offset), ..after };
            }
            // The last batch of a response may be incomplete.
            Err(BatchError::Torn { expected, .. }) => cut_off = Some(expected),
            Err(error) => fault = Some(error),
        }
    }
    Complete { bytes: fetched.slice(..end), next, fault, cut_off: cut_off.filter(|_| end == 0) }
}

/// The leader epoch of each of these complete batches that has one, and the offset after the batch before it.
pub(super) fn leader_epochs(mut batches: &[u8], mut offset: i64) -> impl Iterator<Item = (i32, i64)> {
    let next = move || {
        let (size, after) = measure(batches).ok()?;
        batches = &batches[size..];
        let first = offset;
        offset = offset.max(after.offset);
        Some(after.epoch.map(|epoch| (epoch, first)))
    };
    std::iter::from_fn(next).flatten()
}

/// The size of the first batch or message, and the position after it.
fn measure(fetched: &[u8]) -> Result<(usize, Position), BatchError> {
    if is_message_set(fetched) {
        let messages = FetchedMessages::new(fetched)?;
        return Ok((messages.first_size(), Position::at(messages.offset_after_first().0)));
    }
    let header = BatchHeader::parse(fetched)?;
    if header.length > fetched.len() {
        return Err(BatchError::Torn { size: fetched.len(), expected: header.length });
    }
    Ok((header.length, behind(header.next_offset().0, header.leader_epoch.0)))
}

impl Chunk {
    /// `batches` must be complete batches that were fetched from `start`.
    pub(super) fn new(
        key: Key,
        generation: u64,
        start: Position,
        batches: Bytes,
        aborted: Option<Aborted>,
        charge: Arc<Reservation>,
    ) -> Self {
        let size = batches.len();
        Self {
            key,
            generation,
            size,
            batches,
            waiting: None,
            aborted,
            open: None,
            opened_to: start,
            position: start,
            charge,
            metrics: None,
            progress: None,
        }
    }

    pub(super) fn key(&self) -> &Key {
        &self.key
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    pub(super) fn set_generation(&mut self, generation: u64) {
        self.generation = generation;
    }

    /// The position of the next record for the reader. If the data has to be fetched again, fetching starts
    /// here.
    pub(super) fn position(&self) -> Position {
        self.position
    }

    /// Tells the group how far the reader has come.
    pub(super) fn report_position(&self) {
        if let Some(progress) = &self.progress {
            progress.reach(self.position);
        }
    }

    /// The size of the batches in bytes.
    pub(super) fn size(&self) -> usize {
        self.size
    }

    /// The size of the response, which stays in memory as long as any of its records.
    pub(super) fn response_size(&self) -> usize {
        self.charge.bytes()
    }

    /// Whether nothing is left for the reader.
    pub(super) fn is_read(&self) -> bool {
        self.batches.is_empty() && self.waiting.is_none() && !self.has_open_records()
    }

    /// Whether the open batch has unread records.
    pub(super) fn has_open_records(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.left > 0)
    }

    /// Whether this continues a chunk that was read to its end, without a seek or a reset between them.
    pub(super) fn follows(&self, before: &Self) -> bool {
        (self.generation, self.position.offset) == (before.generation, before.position.offset)
            && before.progress.as_ref().is_none_or(Reporter::is_current)
    }

    /// The next record of the open batch.
    #[inline]
    pub(super) fn next_record(&mut self) -> Option<Record> {
        let record = self.open.as_mut()?.next()?;
        self.position = behind(record.offset().saturating_add(1), record.leader_epoch());
        Some(record)
    }

    /// Removes and returns the rest of the open batch, up to `limit` records. They then count as read.
    pub(super) fn take_open(&mut self, limit: usize) -> Option<Open> {
        if let Some(open) = self.open.as_ref().filter(|open| open.left > limit) {
            let part = Open { left: limit, ..open.clone() };
            (0..limit).for_each(|_| drop(self.next_record()));
            return Some(part);
        }
        let open = self.open.take().filter(|open| open.left > 0)?;
        self.position = self.opened_to;
        Some(open)
    }

    /// Opens the next batch with visible records. Returns `false` if there is none.
    pub(super) fn open_next(
        &mut self,
        opener: &mut Opener,
        granted: &mut Option<Reservation>,
    ) -> Result<bool, OpenError> {
        // The previous batch was read completely.
        self.open = None;
        self.position = self.opened_to;
        self.open = self.next_open(opener, granted)?;
        let records = self.open.as_ref().map_or(0, |open| open.left as u64);
        opener.counters.read(records);
        let metrics = self.metrics.get_or_insert_with(|| opener.counters.topics.row(&self.key.topic));
        metrics.lock().records_read += records;
        Ok(self.open.is_some())
    }

    /// Takes the next batches without opening them. `None` if there are no more. Old messages come one batch at a time,
    /// because their conversion decompresses them.
    pub(super) fn take_stored(&mut self, opener: &Opener) -> Result<Option<StoredBatches>, Error> {
        if self.batches.is_empty() {
            return Ok(None);
        }
        let mut batches = Vec::new();
        let mut is_converted = false;
        while !self.batches.is_empty() && !is_converted {
            is_converted = is_message_set(&self.batches);
            let batch = if is_converted {
                self.take_messages(opener.consuming.most())?
            } else {
                self.take_batch(true).map_err(|error| self.damaged(&error))?
            };
            let header = *batch.header();
            if (!self.is_hidden(&batch) || header.is_control()) && header.record_count > 0 {
                batches.push(batch);
            }
            self.position = behind(self.position.offset.max(header.next_offset().0), header.leader_epoch.0);
        }
        let partition = self.key.to_pair();
        let next_offset = self.position.offset;
        Ok(Some(StoredBatches { partition, batches, next_offset, _charge: Some(self.charge.clone()) }))
    }

    fn take_messages(&mut self, memory_max: usize) -> Result<RecordBatch, Error> {
        let messages = FetchedMessages::new(&self.batches).map_err(|error| self.damaged(&error))?;
        let (batch, converted) =
            messages.to_batch(memory_max).map_err(|error| damaged(&self.key, self.position.offset, error))?;
        self.batches.advance(converted);
        Ok(batch)
    }

    fn next_open(
        &mut self,
        opener: &mut Opener,
        granted: &mut Option<Reservation>,
    ) -> Result<Option<Open>, OpenError> {
        loop {
            let (opened, next) = match self.waiting.take() {
                Some(batch) => self.open_if_visible(batch, opener, granted)?,
                None if self.batches.is_empty() => return Ok(None),
                None if is_message_set(&self.batches) => self.open_messages(opener, granted)?,
                None => {
                    let batch = self
                        .take_batch(opener.check_crcs)
                        .map_err(|error| OpenError::Bad(self.damaged(&error)))?;
                    self.open_if_visible(batch, opener, granted)?
                }
            };
            if next.offset > self.opened_to.offset {
                self.opened_to = next;
            }
            if opened.is_some() {
                return Ok(opened);
            }
            self.position = self.opened_to;
        }
    }

    fn take_batch(&mut self, check_crc: bool) -> Result<RecordBatch, BatchError> {
        let (size, _) = measure(&self.batches)?;
        let batch = RecordBatch::parse(self.batches.split_to(size))?;
        if check_crc {
            batch.check_crc()?;
        }
        Ok(batch)
    }

    /// Returns the visible records of a batch, and the position after it.
    fn open_if_visible(
        &mut self,
        batch: RecordBatch,
        opener: &mut Opener,
        granted: &mut Option<Reservation>,
    ) -> Result<(Option<Open>, Position), OpenError> {
        let next = behind(batch.header().next_offset().0, batch.header().leader_epoch.0);
        let opened = if self.is_hidden(&batch) { None } else { self.open(batch, opener, granted)? };
        Ok((opened, next))
    }

    /// The same for the next messages of format 0 or 1. If their memory does not suffice, this starts again with twice as
    /// much.
    fn open_messages(
        &mut self,
        opener: &Opener,
        granted: &mut Option<Reservation>,
    ) -> Result<(Option<Open>, Position), OpenError> {
        let messages =
            FetchedMessages::new(&self.batches).map_err(|error| OpenError::Bad(self.damaged(&error)))?;
        let limit = opener.consuming.most().saturating_sub(self.charge.bytes());
        let mut bytes = messages.usual_memory().min(limit);
        let error = loop {
            let space = granted.take().or_else(|| opener.consuming.try_reserve(bytes));
            let mut space = space.ok_or(OpenError::NeedsSpace(bytes))?;
            match messages.to_batch(space.bytes()) {
                Ok((batch, converted)) => {
                    let next = batch.header().next_offset().max(messages.offset_after_first());
                    self.batches.advance(converted);
                    space.shrink_to(batch.bytes().len());
                    let opened =
                        self.visible(*batch.header(), batch.bytes().slice(HEADER_SIZE..), Some(space))?;
                    return Ok((opened, Position::at(next.0)));
                }
                Err(ConvertError::Memory) if space.bytes() < limit => {
                    bytes = space.bytes().saturating_mul(2).max(GUESS_MIN).min(limit)
                }
                Err(ConvertError::Memory) => {
                    let how = format!("needs more than {limit} bytes");
                    break too_large(&self.key, self.position.offset, &how, None);
                }
                Err(ConvertError::Decompress(error)) => break self.failed(error, limit),
                Err(error) => break damaged(&self.key, self.position.offset, error),
            }
        };
        Err(OpenError::Bad(error))
    }

    /// Whether the reader must not see the batch.
    fn is_hidden(&mut self, batch: &RecordBatch) -> bool {
        let header = batch.header();
        if header.is_control() {
            if let Some(aborted) = &mut self.aborted {
                aborted.control(batch);
            }
            return true;
        }
        let is_aborted = self.aborted.as_mut().is_some_and(|aborted| aborted.has(header));
        is_aborted || header.next_offset().0 <= self.position.offset
    }

    fn open(
        &mut self,
        batch: RecordBatch,
        opener: &mut Opener,
        granted: &mut Option<Reservation>,
    ) -> Result<Option<Open>, OpenError> {
        let compression =
            batch.header().compression().map_err(|error| OpenError::Bad(self.damaged(&error)))?;
        let (payload, space) = match compression {
            Compression::None => (batch.bytes().slice(HEADER_SIZE..), None),
            compression => {
                let limit = opener.consuming.most().saturating_sub(self.charge.bytes());
                match opener.decompress(compression, batch.payload(), limit, granted.take()) {
                    Ok((payload, space)) => (payload, Some(space)),
                    Err(NotDecompressed::NeedsSpace(bytes)) => {
                        self.waiting = Some(batch);
                        return Err(OpenError::NeedsSpace(bytes));
                    }
                    Err(NotDecompressed::Failed(error)) => {
                        return Err(OpenError::Bad(self.failed(error, limit)));
                    }
                }
            }
        };
        self.visible(*batch.header(), payload, space)
    }

    /// Checks uncompressed records, and returns those from the position on. `space` is their memory, unless they are part of
    /// the response.
    fn visible(
        &self,
        header: BatchHeader,
        payload: Bytes,
        space: Option<Reservation>,
    ) -> Result<Option<Open>, OpenError> {
        let own_bytes = space.as_ref().map_or(0, Reservation::bytes);
        let charge = space.map_or_else(|| self.charge.clone(), Arc::new);
        let Key { topic, partition } = self.key.clone();
        let mut batch = Batch { topic, partition, header, payload, _charge: Some(charge), acks: None };
        let (mark, left, end) = first_to_see(&batch, self.position.offset).map_err(|error| match error {
            Some(error) => OpenError::Bad(self.damaged(&error)),
            None => OpenError::Bad(self.out_of_order()),
        })?;
        let Some(mark) = mark else { return Ok(None) };
        batch.acks = self.progress.as_ref().map(|progress| progress.open(behind(end, header.leader_epoch.0)));
        Ok(Some(Open { batch: Arc::new(batch), mark, left, own_bytes }))
    }

    fn damaged(&self, error: &BatchError) -> Error {
        damaged(&self.key, self.position.offset, error.clone())
    }

    fn out_of_order(&self) -> Error {
        let what = format!(
            "a batch of {} at offset {} has records whose offsets are out of order; seek past it to continue",
            self.key, self.position.offset
        );
        Error::new(ErrorKind::DataCorruption, what)
    }

    fn failed(&self, error: DecompressError, limit: usize) -> Error {
        let Self { key, position: Position { offset: position, .. }, .. } = self;
        let (kind, what) = match &error {
            DecompressError::TooLarge { .. } => {
                return too_large(key, *position, &format!("becomes more than {limit} bytes"), Some(error));
            }
            DecompressError::FeatureOff { compression } => (
                ErrorKind::UnsupportedVersion,
                format!(
                    "a batch of {key} at offset {position} is compressed with {compression}; enable the \
                     feature {compression} of ottla-client"
                ),
            ),
            _ => (
                ErrorKind::DataCorruption,
                format!(
                    "a batch of {key} at offset {position} cannot be decompressed; seek past it to continue"
                ),
            ),
        };
        Error::because(kind, what, error)
    }
}

/// The position after a record. A negative epoch means that the broker does not report epochs.
fn behind(offset: i64, epoch: i32) -> Position {
    Position { offset, epoch: Some(epoch).filter(|epoch| *epoch >= 0) }
}

/// The error for a batch that is damaged.
pub(super) fn damaged(
    key: &Key,
    offset: i64,
    cause: impl std::error::Error + Send + Sync + 'static,
) -> Error {
    let what = format!("a batch of {key} at offset {offset} is damaged; seek past it to continue");
    Error::because(ErrorKind::DataCorruption, what, cause)
}

/// The error for a batch that exceeds the memory of all consumers.
pub(super) fn too_large(key: &Key, offset: i64, how: &str, cause: Option<DecompressError>) -> Error {
    let what = format!(
        "a batch of {key} at offset {offset} {how}, which is more than memory_budget (buffer.memory) allows \
         for consumers; raise it, or seek past the batch"
    );
    match cause {
        Some(cause) => Error::because(ErrorKind::Config, what, cause),
        None => Error::new(ErrorKind::Config, what),
    }
}

/// Checks every record of a batch. Returns the mark of the first record from `position` on, and the number of
/// records from there. The error is `None` if the offsets are out of order.
/// The third value is the offset after the last record.
fn first_to_see(batch: &Batch, position: i64) -> Result<(Option<Mark>, usize, i64), Option<BatchError>> {
    let mut walk = ottla_records::Records::new(&batch.header, &batch.payload).map_err(Some)?;
    let mut first = None;
    let mut left = 0;
    let mut least = batch.header.base_offset.0;
    let last = batch.header.last_offset().0;
    loop {
        let mark = walk.mark();
        let Some(record) = walk.next() else { return Ok((first, left, least)) };
        let offset = record.map_err(Some)?.offset.0;
        if offset < least || offset > last {
            return Err(None);
        }
        least = offset.saturating_add(1);
        if offset >= position {
            first.get_or_insert(mark);
            left += 1;
        }
    }
}

enum NotDecompressed {
    NeedsSpace(usize),
    Failed(DecompressError),
}

impl Opener {
    pub(super) fn new(consuming: Arc<Consuming>, counters: Arc<Counters>, check_crcs: bool) -> Self {
        Self { consuming, counters, check_crcs, decompressor: Decompressor::new() }
    }

    pub(super) fn consuming(&self) -> &Arc<Consuming> {
        &self.consuming
    }

    /// Decompresses `records` into at most `limit` bytes. Memory is reserved as needed, starting with
    /// `granted`.
    fn decompress(
        &mut self,
        compression: Compression,
        records: &[u8],
        limit: usize,
        granted: Option<Reservation>,
    ) -> Result<(Bytes, Reservation), NotDecompressed> {
        let Self { consuming, decompressor, .. } = self;
        let reserve =
            |bytes: usize, all: usize| consuming.try_reserve(bytes).ok_or(NotDecompressed::NeedsSpace(all));
        let mut space = match granted {
            Some(granted) => granted,
            None => {
                let guess = records.len().saturating_mul(GROWTH).clamp(GUESS_MIN, GUESS_MAX).min(limit);
                reserve(guess, guess)?
            }
        };
        let failed = NotDecompressed::Failed;
        let mut pieces = decompressor.pieces(compression, records, limit).map_err(failed)?;
        let mut out: Vec<u8> = Vec::with_capacity(space.bytes());
        loop {
            let filled = out.len();
            if filled == space.bytes() {
                if filled >= limit {
                    // The data must end here.
                    pieces.read(&mut [0]).map_err(failed)?;
                    break;
                }
                let more = filled.max(GUESS_MIN).min(limit - filled);
                space.join(reserve(more, filled + more)?);
                out.reserve_exact(more);
            }
            let piece = PIECE.min(space.bytes() - filled);
            out.resize(filled + piece, 0);
            let read = pieces.read(&mut out[filled..]).map_err(failed)?;
            out.truncate(filled + read);
            if read < piece {
                break;
            }
        }
        out.shrink_to_fit();
        space.shrink_to(out.capacity());
        Ok((out.into(), space))
    }
}
