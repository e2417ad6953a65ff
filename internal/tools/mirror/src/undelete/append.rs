//! Appends the restored records that cannot keep their offsets, while producers write to the same partitions.
//!
//! The batches get a producer id that follows from the id of the deleted topic, and sequence numbers that count their offsets. So the
//! broker takes each batch once and in order, whichever run sends it, and the log itself tells how far the runs have come.

use std::{
    cell::Cell,
    ops::Range,
    time::{Duration, Instant},
};

use bytes::BytesMut;
use ottla_cli_shared::{
    failure::{Exit, Failure, Result},
    terminal,
};
use ottla_records::{
    ProducerEpoch, ProducerId, RecordBatch, Sequence,
    copied::{BATCHES_MAX, OFFSETS_MAX, UNDELETE_PRODUCERS_FROM, header_of_copy},
};
use tokio::time::sleep;

use super::{
    batches::Batches,
    copy::{self, EVICTION_MAX},
    placement::{self, Placement, length},
    space,
};
use crate::{
    mirror::{Mirror, in_source},
    pack::REQUEST_BYTES,
    read::{self, Edge},
    topic::Topic,
};

const RETRY_PAUSE: Duration = Duration::from_millis(250);
const EVICTION_PAUSE: Duration = Duration::from_secs(2);
/// The disk is measured before each request, so the requests are small.
const WRITE_BYTES: usize = REQUEST_BYTES / 4;

pub struct Appender<'a> {
    pub mirror: &'a Mirror,
    pub topic: &'a Topic,
    is_tiered: bool,
    /// The producer of the restored records, and that of the repeated ones.
    producers: [ProducerId; 2],
    bytes: Cell<u64>,
}

/// Batches for one request.
pub struct Request {
    producer: ProducerId,
    /// Counts the offsets of the producer, from the start of this request to its end.
    offsets: Range<i64>,
    bytes: BytesMut,
    batches: usize,
}

impl Request {
    fn new(producer: ProducerId, written: i64) -> Self {
        Self { producer, offsets: written..written, bytes: BytesMut::new(), batches: 0 }
    }

    pub fn is_empty(&self) -> bool {
        self.batches == 0
    }

    pub fn has_space_for(&self, batch: &RecordBatch) -> bool {
        self.is_empty()
            || (self.bytes.len() + batch.bytes().len() <= WRITE_BYTES
                && self.batches < BATCHES_MAX
                && self.offsets.end - self.offsets.start + offsets_of(batch) <= OFFSETS_MAX)
    }

    pub fn push(&mut self, batch: &RecordBatch) {
        let header = header_of_copy(batch.header()).with_producer(
            self.producer,
            ProducerEpoch(0),
            sequence(self.offsets.end),
        );
        self.bytes.extend_from_slice(&header.to_bytes());
        self.bytes.extend_from_slice(batch.payload());
        self.offsets.end += offsets_of(batch);
        self.batches += 1;
    }
}

impl<'a> Appender<'a> {
    pub fn new(mirror: &'a Mirror, topic: &'a Topic, is_tiered: bool) -> Self {
        let id = u128::from_be_bytes(topic.source.id.unwrap_or_default());
        let first = UNDELETE_PRODUCERS_FROM + 2 * ((id ^ (id >> 64)) as u64 >> 8) as i64;
        Self { mirror, topic, is_tiered, producers: [first, first + 1].map(ProducerId), bytes: Cell::new(0) }
    }

    /// Appends the records of the `old` offsets that the partition lacks. `points` ascend, and get their ranks.
    pub async fn restore(
        &self,
        number: i32,
        old: Range<i64>,
        points: &[i64],
        placement: &mut Placement,
    ) -> Result {
        let mirror = self.mirror;
        let partition = (self.topic.source.name.clone(), number);
        self.scan(number, placement).await?;
        let mut request = Request::new(self.producers[0], length(&placement.appended));
        let mut batches = Batches::of(&mirror.source, partition, old, copy::patience(mirror))?;
        let mut points = points.iter().peekable();
        let mut rank = 0;
        while let Some(batch) = batches.next().await.map_err(in_source)? {
            let (start, end) = (batch.header().base_offset.0, batch.header().next_offset().0);
            while let Some(point) = points.next_if(|it| **it < end) {
                placement.ranks.insert(*point, rank + (point - start).max(0));
            }
            rank += end - start;
            if rank <= request.offsets.start {
                continue;
            }
            if !request.has_space_for(&batch) {
                let next = Request::new(request.producer, request.offsets.end);
                self.write(number, std::mem::replace(&mut request, next)).await?;
            }
            request.push(&batch);
        }
        placement.ranks.extend(points.map(|it| (*it, rank)));
        self.write(number, request).await?;
        self.scan(number, placement).await?;
        if length(&placement.appended) == rank { Ok(()) } else { Err(self.lacks_records(number)) }
    }

    /// An empty request for records that are written again.
    pub fn repetition(&self, placement: &Placement) -> Request {
        Request::new(self.producers[1], length(&placement.repeated))
    }

    /// Finds the command's batches up to the present end of a partition.
    pub async fn scan(&self, number: i32, placement: &mut Placement) -> Result {
        let offsets = self.offsets_from(number, placement.scanned).await?;
        let mirror = self.mirror;
        let partition = self.topic.copy_of(number);
        let mut batches = Batches::of(&mirror.target, partition, offsets.clone(), copy::patience(mirror))?;
        let mut written = [length(&placement.appended), length(&placement.repeated)];
        while let Some(batch) = batches.next().await? {
            let header = batch.header();
            if let Some(at) = self.producers.iter().position(|it| *it == header.producer_id) {
                if header.base_sequence != sequence(written[at]) {
                    return Err(self.lacks_records(number));
                }
                written[at] += offsets_of(&batch);
                let ranges = if at == 0 { &mut placement.appended } else { &mut placement.repeated };
                placement::extend(ranges, header.base_offset.0..header.next_offset().0);
            }
            placement.scanned = header.next_offset().0;
        }
        placement.scanned = placement.scanned.max(offsets.end);
        Ok(())
    }

    /// The offsets that a partition of the running broker has, from this one on.
    pub async fn offsets_from(&self, number: i32, from: i64) -> Result<Range<i64>> {
        let partition = [self.topic.copy_of(number)];
        let start = read::offsets(&self.mirror.target, &partition, Edge::Start).await?.remove(0)?;
        Ok(start.max(from)..read::offsets(&self.mirror.target, &partition, Edge::End).await?.remove(0)?)
    }

    pub async fn write(&self, number: i32, request: Request) -> Result {
        let admin = self.mirror.target.admin();
        let name = &self.topic.target.name;
        let bytes = request.bytes.len() as u64;
        if request.is_empty() {
            return Ok(());
        }
        let began = Instant::now();
        while space::measure(&admin, name).await?.is_some_and(|it| it.room == 0) {
            if !self.is_tiered || began.elapsed() > EVICTION_MAX {
                return Err(copy::disk_is_full(name));
            }
            terminal::progress(copy::AWAITS_EVICTION);
            sleep(EVICTION_PAUSE).await;
        }
        if copy::is_replaced(self.mirror, self.topic).await? {
            return Err(Failure::new(Exit::NeedsAttention, format!("a client has deleted topic {name}")));
        }
        let batches = [(self.topic.copy_of(number), request.bytes.freeze())].into();
        admin.write_batches(&batches, true).await?.into_values().try_for_each(|it| it.map(drop))?;
        self.bytes.update(|it| it + bytes);
        terminal::progress(&format!("copying: {} MiB appended behind new records", self.bytes.get() >> 20));
        Ok(())
    }

    /// Repeats an attempt after each error, until nothing has been written for a long time.
    pub async fn persist<T>(&self, mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
        let mut first_failure = None::<(Instant, u64)>;
        loop {
            match attempt().await {
                Err(failure) if ![Exit::NeedsAttention, Exit::Denied].contains(&failure.exit) => {
                    self.mirror.notes.problem(&failure.message);
                }
                outcome => return outcome,
            }
            first_failure.take_if(|(_, bytes)| *bytes < self.bytes.get());
            let (since, _) = first_failure.get_or_insert((Instant::now(), self.bytes.get()));
            let is_gone = copy::is_replaced(self.mirror, self.topic).await.unwrap_or(false);
            if is_gone || since.elapsed() > copy::patience(self.mirror) {
                return Err(copy::stands_still(self.mirror, &self.topic.target.name));
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    fn lacks_records(&self, number: i32) -> Failure {
        let partition = read::name(&self.topic.copy_of(number));
        Failure::new(
            Exit::NeedsAttention,
            format!("restored records have been deleted again from {partition}"),
        )
        .hint(format!("To get all records, use --as {}-restored", self.topic.target.name))
    }
}

fn offsets_of(batch: &RecordBatch) -> i64 {
    i64::from(batch.header().last_offset_delta) + 1
}

fn sequence(written: i64) -> Sequence {
    Sequence((written & i64::from(i32::MAX)) as i32)
}
