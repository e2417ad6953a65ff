//! Chooses the size of each read of a search, reads ahead, and notes the records that the search misses. All calls block.

use std::{
    cell::Cell,
    ops::{ControlFlow, Range},
};

use futures_util::future::join_all;
use hyper::StatusCode;
use ottla_budget::{Reservation, Worker, as_own_holder};
use ottla_engine::{
    Broker, Topic,
    topics::read::{Covered, Isolation, VisibleRead, is_aborted, read_visible},
};
use ottla_records::{BatchHeader, Offset, Record, RecordBatch};
use ottla_storage::{
    ReadError, ReadRequest,
    gaps::{Gaps, gaps_of, records_in},
};
use tokio::runtime::Handle;

use crate::{
    kept_batches::KeptBatches,
    memory::{reserve, try_reserve},
    reply::Error,
};

/// The least and the most bytes that one read asks for.
const READ_BYTES: (u64, u64) = (16 << 10, 1 << 20);
/// The assumed size of a record until one has been read.
const RECORD_BYTES: u64 = 1024;
/// The least and the most memory of a step's own worker. A slow filter or schema registry then delays no other job.
const WORKER_BYTES: (usize, usize) = (2 << 20, 12 << 20);
/// The most bytes that a read ahead asks for.
const AHEAD_BYTES: usize = 128 << 10;

/// Reads from the partitions of a topic.
pub(super) struct Reader<'a> {
    topic: &'a Topic,
    isolation: Isolation,
    broker: &'a Broker,
    worker: Worker,
    _worker_memory: Reservation,
    /// The size of a record in the last read. Only its leader knows the size of a log.
    record_bytes: u64,
    pub(super) missed: Missed,
    ahead: Vec<ReadAhead>,
    /// If the search is likely to return to a batch in which a read begins.
    kept_batches: Option<KeptBatches>,
}

/// The records that reads have not found, or have left out.
#[derive(Default)]
pub(super) struct Missed {
    /// The first record that was too large, in words.
    pub(super) too_large: Option<String>,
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

impl<'a> Reader<'a> {
    pub(super) fn new(
        broker: &'a Broker,
        topic: &'a Topic,
        isolation: Isolation,
        kept_batches: Option<KeptBatches>,
    ) -> Result<Self, Error> {
        let bytes = (broker.memory().spare() / 4).clamp(WORKER_BYTES.0, WORKER_BYTES.1);
        Ok(Self {
            topic,
            isolation,
            broker,
            worker: broker.workers().dedicated(bytes),
            _worker_memory: reserve(broker.memory(), bytes)?,
            record_bytes: RECORD_BYTES,
            missed: Missed::default(),
            ahead: Vec::new(),
            kept_batches,
        })
    }

    /// Reads some batches from the start of `wanted`. Calls `each` with their records in `useful`, which includes `wanted`,
    /// until it breaks.
    pub(super) fn read(
        &mut self,
        partition: usize,
        wanted: Range<i64>,
        useful: Range<i64>,
        each: &mut dyn FnMut(&Record<'_>, &RecordBatch) -> ControlFlow<()>,
    ) -> Result<Covered, Error> {
        let read = match self.ahead.iter().position(|it| it.wanted == (partition, wanted.clone())) {
            Some(at) => self.ahead.swap_remove(at).read,
            None => Handle::current().block_on(self.fetch(partition, &wanted, usize::MAX)),
        }?;
        if read.deleted() > 0 {
            self.missed.deleted.get_or_insert(partition);
        }
        let log = &self.topic.partitions[partition];
        let useful = Offset(useful.start)..Offset(useful.end);
        let reader = self.broker.reader();
        let mut invalid = None;
        let mut plain_copy = |worker: &mut Worker, batch: &RecordBatch| {
            let begins_inside = batch.header().base_offset.0 < wanted.start;
            let bytes_max = if begins_inside { plenty(self.broker) } else { 0 };
            let place = (self.topic.id, partition);
            self.kept_batches.as_ref()?.plain_copy(place, batch, worker, self.broker.memory(), bytes_max)
        };
        let covered =
            reader.visit_blocking(&mut self.worker, log, read, useful, &mut plain_copy, &mut |found| {
                match found {
                    Ok((record, batch)) => return each(record, batch),
                    Err(it) if it.is_too_large() => _ = self.missed.too_large.get_or_insert(it.to_string()),
                    Err(it) => {
                        invalid = Some(it);
                        return ControlFlow::Break(());
                    }
                }
                ControlFlow::Continue(())
            })?;
        if let Some(invalid) = invalid {
            return Err(Error::new(StatusCode::INTERNAL_SERVER_ERROR, format!("cannot read {invalid}")));
        }
        self.missed.has_gaps |= covered.has_gaps;
        let count = records_in(&**log, covered.offsets.clone()).unsigned_abs();
        self.record_bytes = covered.stored_bytes as u64 / count.max(1) + 1;
        Ok(covered)
    }

    /// Makes the next reads at the same time, because each may wait for another broker and for the bucket. It keeps as many
    /// results as fit into a small part of the memory.
    pub(super) fn read_ahead(&mut self, wanted: Vec<(usize, Range<i64>)>) {
        self.ahead.clear();
        if wanted.len() < 2 {
            return;
        }
        let bytes_left = Cell::new(self.broker.settings().memory.search_read_ahead);
        let read = async |wanted: (usize, Range<i64>)| {
            let read = self.fetch(wanted.0, &wanted.1, AHEAD_BYTES).await;
            let bytes = read.as_ref().map_or(0, VisibleRead::bytes);
            bytes_left.set(bytes_left.get().checked_sub(bytes)?);
            Some(ReadAhead { wanted, read, _held: try_reserve(self.broker.memory(), bytes).ok()? })
        };
        let reads =
            Handle::current().block_on(join_all(wanted.into_iter().map(|it| as_own_holder(read(it)))));
        self.ahead.extend(reads.into_iter().flatten());
    }

    pub(super) fn gaps(&self, partition: usize) -> Gaps {
        gaps_of(&*self.topic.partitions[partition])
    }

    /// Announces a later [`read`](Self::read).
    pub(super) fn prepare(&self, partition: usize, wanted: &Range<i64>) {
        let request = ReadRequest::new(Offset(wanted.start), self.read_bytes(partition, wanted));
        self.topic.partitions[partition].prepare_read(request);
    }

    async fn fetch(
        &self,
        partition: usize,
        wanted: &Range<i64>,
        bytes_max: usize,
    ) -> Result<VisibleRead, ReadError> {
        let log = &self.topic.partitions[partition];
        let bytes = self.read_bytes(partition, wanted);
        read_visible(log, Offset(wanted.start)..Offset(wanted.end), bytes.min(bytes_max), self.isolation)
            .await
    }

    fn read_bytes(&self, partition: usize, wanted: &Range<i64>) -> usize {
        let log = &self.topic.partitions[partition];
        let bounds = log.bounds();
        let record_bytes = match log.size() {
            0 => self.record_bytes,
            size => size / records_in(&**log, bounds.log_start..bounds.high_watermark).max(1) as u64 + 1,
        };
        (record_bytes + record_bytes / 8)
            .saturating_mul((wanted.end - wanted.start) as u64)
            .clamp(READ_BYTES.0, READ_BYTES.1) as usize
    }
}

impl Missed {
    pub(super) fn add(&mut self, later: Self) {
        self.too_large = self.too_large.take().or(later.too_large);
        self.deleted = self.deleted.or(later.deleted);
        self.has_gaps |= later.has_gaps;
    }
}

/// The bytes that a search may take only to save work. All searches together leave the memory above the level that counts as low.
pub(super) fn plenty(broker: &Broker) -> usize {
    broker.memory().free().saturating_sub(broker.settings().memory.http_responses_low) / 3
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
