//! The state of idempotent producers in each log (KIP-98, KIP-360, KIP-679).
//!
//! A producer numbers its records for each partition. For each producer of a log, the broker remembers the
//! epoch and the last five batches. With these it distinguishes a new batch from a retry, and from a batch
//! that leaves a gap.
//!
//! The memory for producers of all logs together is limited. When the table is full, the producer that has been
//! inactive longest is evicted. A smaller form of its batches stays in [`evicted`], so that a retry is still recognised.
//! Producers with an open transaction are pinned: they are never evicted. The coordinator limits their number.
//!
//! This is a pure state machine. Applied batches can be undone in reverse order.

mod evicted;
mod refusals;

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    ops::Bound,
};

use ottla_records::{
    BatchHeader, LogId, Offset, ProducerEpoch, ProducerId, ProducerInstance, Sequence, TimestampMs,
};

use self::evicted::EvictedBatches;
pub use self::refusals::{Refusals, Sender, follows};
use crate::AppendError;

/// How many batches of a producer are remembered: as many as a client may have in flight.
pub const REMEMBERED_BATCHES: usize = 5;

/// The memory for one producer of one log in the table, in bytes.
pub const PRODUCER_ENTRY_BYTES: usize = 320;

/// How many batches of evicted producers are kept for each place in the table.
const EVICTED_BATCHES_PER_ENTRY: usize = 12;

/// The most memory for one place in the table, in bytes: the entry, its copy while a checkpoint is written, and its share
/// of the evicted batches.
pub const PRODUCER_BYTES: usize = 2 * PRODUCER_ENTRY_BYTES + EVICTED_BATCHES_PER_ENTRY * evicted::BATCH_BYTES;

/// A batch written by a producer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ProducerBatch {
    /// The sequence number of its first record.
    pub first_sequence: Sequence,
    /// The sequence number of its last record.
    pub last_sequence: Sequence,
    /// The offset of its first record.
    pub base_offset: Offset,
    /// The time of the append, if the batch has it.
    pub append_time: Option<TimestampMs>,
}

/// A producer as stored in a checkpoint.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ProducerEntry {
    pub producer_id: ProducerId,
    /// The epoch of its last batch.
    pub producer_epoch: ProducerEpoch,
    /// When it last wrote, by the broker's clock.
    pub last_timestamp: TimestampMs,
    /// Its last batches, the oldest first. At most [`REMEMBERED_BATCHES`] are used. [`note_lost_batches`] puts a placeholder
    /// before them.
    pub batches: Vec<ProducerBatch>,
}

/// Notes that the producer may have written later batches, which are lost. A retry of a remembered batch is still a duplicate,
/// but the producer's next new batch may have any sequence number.
pub fn note_lost_batches(entry: &mut ProducerEntry) {
    if entry.batches.first() != Some(&NO_BATCH) {
        entry.batches.insert(0, NO_BATCH);
    }
}

/// How a batch of an idempotent producer relates to the log.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Sequenced {
    /// It follows the previous batch, or is the first one.
    New,
    /// It is already in the log.
    Duplicate {
        /// The offset of its first record.
        base_offset: Offset,
        /// The time of the append, if the batch has it.
        append_time: Option<TimestampMs>,
    },
}

/// A producer of a log.
type Key = (LogId, ProducerId);

/// The producers of all logs.
#[derive(Clone, Debug)]
pub struct Producers {
    known: BTreeMap<Key, Box<Producer>>,
    /// The same producers in the order of their last writes. Writes are numbered. Pinned ones may be missing.
    by_last_write: BTreeMap<u64, Key>,
    pinned: BTreeSet<Key>,
    evicted: EvictedBatches,
    next_write: u64,
    max: usize,
}

/// Undoes one [`Producers::apply`].
#[derive(Debug)]
#[must_use = "an apply that is not undone stays"]
pub struct UndoProducer {
    key: Key,
    written: u64,
    before: Option<Producer>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Producer {
    epoch: ProducerEpoch,
    last_timestamp: TimestampMs,
    /// The number of its last write.
    written: u64,
    /// The first `count` entries are used, the oldest first.
    batches: [ProducerBatch; REMEMBERED_BATCHES],
    count: usize,
    /// See [`note_lost_batches`].
    may_lack_batches: bool,
}

const NO_BATCH: ProducerBatch = ProducerBatch {
    first_sequence: Sequence::NONE,
    last_sequence: Sequence::NONE,
    base_offset: Offset::ZERO,
    append_time: None,
};

impl Producers {
    /// No producers yet. [`forget_excess`](Self::forget_excess) limits them to `max`.
    pub fn new(max: usize) -> Self {
        Self {
            known: BTreeMap::new(),
            by_last_write: BTreeMap::new(),
            pinned: BTreeSet::new(),
            evicted: EvictedBatches::new(max.saturating_mul(EVICTED_BATCHES_PER_ENTRY)),
            next_write: 0,
            max: max.max(1),
        }
    }

    /// Restores the producers stored in a checkpoint. Those in `pinned` have an open transaction.
    pub fn from_entries(
        entries: impl IntoIterator<Item = (LogId, ProducerEntry)>,
        pinned: impl IntoIterator<Item = (LogId, ProducerId)>,
        max: usize,
    ) -> Self {
        let mut producers = Self::new(max);
        producers.restore(entries, pinned);
        producers
    }

    /// Adds stored producers, like [`from_entries`](Self::from_entries).
    pub fn restore(
        &mut self,
        entries: impl IntoIterator<Item = (LogId, ProducerEntry)>,
        pinned: impl IntoIterator<Item = (LogId, ProducerId)>,
    ) {
        self.pinned.extend(pinned);
        let mut entries: Vec<_> = entries.into_iter().collect();
        entries.sort_by_key(|(_, entry)| entry.last_timestamp);
        for (log, entry) in entries {
            let mut producer = Producer::new(entry.producer_epoch);
            producer.last_timestamp = entry.last_timestamp;
            producer.written = self.next_write;
            producer.may_lack_batches = entry.batches.first() == Some(&NO_BATCH);
            let batches = entry.batches.into_iter().skip(producer.may_lack_batches.into());
            batches.for_each(|batch| producer.remember(batch));
            let key = (log, entry.producer_id);
            if let Some(same) = self.known.insert(key, Box::new(producer)) {
                self.by_last_write.remove(&same.written);
            }
            self.by_last_write.insert(self.next_write, key);
            self.next_write += 1;
        }
        self.forget_excess();
    }

    /// Up to `max` producers of a log, sorted by id, beginning after `after`.
    pub fn entries(&self, log: LogId, after: Option<ProducerId>, max: usize) -> Vec<ProducerEntry> {
        let first = Bound::Included((log, ProducerId(i64::MIN)));
        let from = after.map_or(first, |id| Bound::Excluded((log, id)));
        let to = Bound::Included((log, ProducerId(i64::MAX)));
        let known = self.known.range((from, to)).take(max);
        known
            .map(|((_, id), producer)| ProducerEntry {
                producer_id: *id,
                producer_epoch: producer.epoch,
                last_timestamp: producer.last_timestamp,
                batches: [producer.may_lack_batches.then_some(NO_BATCH).as_slice(), producer.batches()]
                    .concat(),
            })
            .collect()
    }

    /// The number of known producers. A producer counts once for each log it writes to.
    pub fn len(&self) -> usize {
        self.known.len()
    }

    /// Its memory, in bytes.
    pub fn bytes(&self) -> usize {
        self.known.len() * PRODUCER_ENTRY_BYTES + self.evicted.bytes()
    }

    /// Whether no producer is known.
    pub fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// The epoch of the producer's latest batch or marker, if the log remembers the producer.
    pub fn epoch(&self, log: LogId, producer: ProducerId) -> Option<ProducerEpoch> {
        self.known.get(&(log, producer)).map(|known| known.epoch)
    }

    /// Whether the producer has an open transaction in the log.
    pub fn is_pinned(&self, log: LogId, producer: ProducerId) -> bool {
        self.pinned.contains(&(log, producer))
    }

    /// Decides whether a batch for `log` is new or a duplicate. The first batch of an unknown producer may
    /// have any sequence number.
    ///
    /// # Errors
    /// [`AppendError::InTransaction`], [`AppendError::StaleProducerEpoch`] and [`AppendError::OutOfOrderSequence`].
    pub fn check(&self, log: LogId, header: &BatchHeader) -> Result<Sequenced, AppendError> {
        if !header.is_transactional() && self.pinned.contains(&(log, header.producer_id)) {
            return Err(AppendError::InTransaction);
        }
        let evicted = || {
            let base_offset = self.evicted.find(log, header)?;
            Some(Sequenced::Duplicate { base_offset, append_time: None })
        };
        let Some(producer) = self.known.get(&(log, header.producer_id)) else {
            return Ok(evicted().unwrap_or(Sequenced::New));
        };
        let out_of_order = |expected| AppendError::OutOfOrderSequence {
            producer: header.producer_id.0,
            expected,
            got: header.base_sequence,
        };
        if header.producer_epoch < producer.epoch {
            return Err(AppendError::StaleProducerEpoch {
                producer: header.producer_id.0,
                current: producer.epoch,
                got: header.producer_epoch,
            });
        }
        if header.producer_epoch > producer.epoch || producer.count == 0 {
            let begins = header.base_sequence == Sequence(0) || producer.may_lack_batches;
            return if begins { Ok(Sequenced::New) } else { Err(out_of_order(Sequence(0))) };
        }
        let same = |batch: &&ProducerBatch| {
            batch.first_sequence == header.base_sequence && batch.last_sequence == header.last_sequence()
        };
        if let Some(batch) = producer.batches().iter().rfind(same) {
            let ProducerBatch { base_offset, append_time, .. } = *batch;
            return Ok(Sequenced::Duplicate { base_offset, append_time });
        }
        match producer.batches().last() {
            _ if producer.may_lack_batches => Ok(evicted().unwrap_or(Sequenced::New)),
            Some(last) if last.last_sequence.plus(1) != header.base_sequence => {
                evicted().ok_or_else(|| out_of_order(last.last_sequence.plus(1)))
            }
            _ => Ok(Sequenced::New),
        }
    }

    /// Remembers a batch that has been appended. It must have passed [`check`](Self::check).
    pub fn apply(
        &mut self,
        log: LogId,
        header: &BatchHeader,
        base_offset: Offset,
        append_time: Option<TimestampMs>,
        now: TimestampMs,
    ) -> UndoProducer {
        let key = (log, header.producer_id);
        let written = self.next_write;
        self.next_write += 1;
        let (producer, before) = match self.known.entry(key) {
            Entry::Occupied(known) => {
                let producer = known.into_mut();
                let before = **producer;
                self.by_last_write.remove(&before.written);
                (producer, Some(before))
            }
            Entry::Vacant(new) => (new.insert(Box::new(Producer::new(header.producer_epoch))), None),
        };
        if producer.epoch != header.producer_epoch {
            **producer = Producer::new(header.producer_epoch);
        }
        producer.last_timestamp = now;
        producer.written = written;
        producer.may_lack_batches = false;
        producer.remember(ProducerBatch {
            first_sequence: header.base_sequence,
            last_sequence: header.last_sequence(),
            base_offset,
            append_time,
        });
        self.by_last_write.insert(written, key);
        UndoProducer { key, written, before }
    }

    /// Remembers a batch that is already in the log, unless a later batch of its producer is known. So it
    /// does not matter if a checkpoint is newer for some producers than for others.
    pub fn replay(
        &mut self,
        log: LogId,
        header: &BatchHeader,
        base_offset: Offset,
        append_time: Option<TimestampMs>,
        now: TimestampMs,
    ) {
        let last = self.known.get(&(log, header.producer_id)).and_then(|producer| producer.batches().last());
        if header.has_sequence() && last.is_none_or(|last| last.base_offset < base_offset) {
            let _stays = self.apply(log, header, base_offset, append_time, now);
            self.forget_excess();
        }
    }

    /// Pins the producer of a transactional batch that is durable. A marker releases it, and may raise its epoch.
    pub fn follow_transaction(&mut self, log: LogId, header: &BatchHeader) {
        let key = (log, header.producer_id);
        if header.is_control() {
            self.pinned.remove(&key);
            if let Some(producer) = self.known.get_mut(&key) {
                self.by_last_write.insert(producer.written, key);
                if header.producer_epoch > producer.epoch {
                    producer.epoch = header.producer_epoch;
                    producer.count = 0;
                }
            }
        } else if header.is_transactional() {
            self.pinned.insert(key);
        }
    }

    /// Undoes an [`apply`](Self::apply). The last one must be undone first.
    pub fn undo(&mut self, undo: UndoProducer) {
        self.by_last_write.remove(&undo.written);
        match undo.before {
            Some(before) => {
                self.by_last_write.insert(before.written, undo.key);
                self.known.insert(undo.key, Box::new(before));
            }
            None => {
                self.known.remove(&undo.key);
            }
        }
    }

    /// Evicts the producers that have been inactive longest, until the maximum is kept. An earlier
    /// [`apply`](Self::apply) can no longer be undone after this. Returns for how many producers it no longer
    /// recognises a retry.
    pub fn forget_excess(&mut self) -> usize {
        let mut forgotten = 0;
        while self.by_last_write.len() > self.max
            && let Some((_, key)) = self.by_last_write.pop_first()
        {
            if !self.pinned.contains(&key)
                && let Some(producer) = self.known.remove(&key)
            {
                let (log, id) = key;
                let instance = ProducerInstance { id, epoch: producer.epoch };
                forgotten += self.evicted.add(log, instance, producer.batches());
            }
        }
        forgotten
    }

    /// Drops the producers that have last written before this time.
    pub fn expire(&mut self, limit: TimestampMs) {
        while let Some(oldest) = self.by_last_write.first_entry() {
            let last_write = self.known.get(oldest.get()).map(|producer| producer.last_timestamp);
            if last_write.is_some_and(|last| last >= limit) {
                return;
            }
            let key = oldest.remove();
            if !self.pinned.contains(&key) {
                self.known.remove(&key);
            }
        }
    }

    /// Drops the producers of a deleted log.
    pub fn forget_log(&mut self, log: LogId) {
        let all = (log, ProducerId(i64::MIN))..=(log, ProducerId(i64::MAX));
        self.evicted.forget_log(log);
        self.pinned.extract_if(all.clone(), |_| true).for_each(drop);
        let gone: Vec<(Key, u64)> =
            self.known.range(all).map(|(key, producer)| (*key, producer.written)).collect();
        for (key, written) in gone {
            self.known.remove(&key);
            self.by_last_write.remove(&written);
        }
    }
}

impl Producer {
    fn new(epoch: ProducerEpoch) -> Self {
        Self {
            epoch,
            last_timestamp: TimestampMs::NONE,
            written: 0,
            batches: [NO_BATCH; REMEMBERED_BATCHES],
            count: 0,
            may_lack_batches: false,
        }
    }

    fn batches(&self) -> &[ProducerBatch] {
        &self.batches[..self.count]
    }

    fn remember(&mut self, batch: ProducerBatch) {
        if self.count == REMEMBERED_BATCHES {
            self.batches.rotate_left(1);
            self.count -= 1;
        }
        self.batches[self.count] = batch;
        self.count += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Clock, SystemClock};
    use ottla_records::{BatchBuilder, NewRecord, RecordBatch};

    fn header(id: i64, epoch: i16, sequence: i32, records: usize) -> BatchHeader {
        let mut builder =
            BatchBuilder::new().producer(ProducerId(id), ProducerEpoch(epoch), Sequence(sequence));
        for _ in 0..records {
            builder
                .push(&NewRecord { timestamp: TimestampMs(1), key: None, value: None, headers: &[] })
                .unwrap();
        }
        *RecordBatch::parse(builder.build().unwrap()).unwrap().header()
    }

    const LOG: LogId = LogId(7);

    fn write_to(log: LogId, producers: &mut Producers, header: &BatchHeader, at: i64) -> UndoProducer {
        assert_eq!(producers.check(log, header), Ok(Sequenced::New));
        producers.apply(log, header, Offset(at), None, TimestampMs(at))
    }

    fn write(producers: &mut Producers, header: &BatchHeader, at: i64) -> UndoProducer {
        write_to(LOG, producers, header, at)
    }

    fn all(producers: &Producers) -> Vec<(LogId, ProducerEntry)> {
        let of_log =
            |log| producers.entries(log, None, usize::MAX).into_iter().map(move |entry| (log, entry));
        (0..10).map(LogId).flat_map(of_log).collect()
    }

    fn expects(expected: i32) -> impl Fn(&Result<Sequenced, AppendError>) -> bool {
        move |result| matches!(result, Err(AppendError::OutOfOrderSequence { expected: e, .. }) if e.0 == expected)
    }

    #[test]
    fn sequences_follow_each_other() {
        let mut producers = Producers::new(10);
        let _ = write(&mut producers, &header(1, 0, 7, 3), 0);
        assert!(expects(10)(&producers.check(LOG, &header(1, 0, 11, 1))));
        assert!(expects(10)(&producers.check(LOG, &header(1, 0, 9, 1))));
        let _ = write(&mut producers, &header(1, 0, 10, 1), 3);
        let _ = write(&mut producers, &header(2, 0, 0, 1), 4);
    }

    #[test]
    fn a_producer_stays_while_its_transaction_is_open() {
        let mut producers = Producers::new(1);
        let open = BatchHeader { attributes: 0x10, ..header(1, 0, 0, 1) };
        let _ = write(&mut producers, &open, 0);
        producers.follow_transaction(LOG, &open);
        assert_eq!(producers.check(LOG, &header(1, 0, 1, 1)), Err(AppendError::InTransaction));
        let _ = [2, 3].map(|id| write(&mut producers, &header(id, 0, 0, 1), id));
        producers.forget_excess();
        assert_eq!(producers.len(), 2);
        producers.expire(TimestampMs(999));
        assert!(matches!(producers.check(LOG, &open), Ok(Sequenced::Duplicate { .. })));
        producers.follow_transaction(LOG, &BatchHeader { attributes: 0x30, ..open });
        producers.expire(TimestampMs(999));
        assert!(producers.is_empty());
    }

    #[test]
    fn sequences_wrap_to_zero() {
        let mut producers = Producers::new(10);
        let _ = write(&mut producers, &header(1, 0, i32::MAX - 1, 3), 0);
        let _ = write(&mut producers, &header(1, 0, 1, 1), 3);
    }

    #[test]
    fn the_last_five_are_recognised() {
        let mut producers = Producers::new(10);
        for i in 0..6 {
            let _ = write(&mut producers, &header(1, 0, 2 * i, 2), 10 * i64::from(i));
        }
        for i in 1..6 {
            let duplicate =
                Sequenced::Duplicate { base_offset: Offset(10 * i64::from(i)), append_time: None };
            assert_eq!(producers.check(LOG, &header(1, 0, 2 * i, 2)), Ok(duplicate));
        }
        assert!(expects(12)(&producers.check(LOG, &header(1, 0, 0, 2))));
        assert!(expects(12)(&producers.check(LOG, &header(1, 0, 10, 1))));
    }

    #[test]
    fn epochs_rise_and_begin_with_zero() {
        let mut producers = Producers::new(10);
        let _ = write(&mut producers, &header(1, 3, 0, 1), 0);
        assert!(matches!(
            producers.check(LOG, &header(1, 2, 1, 1)),
            Err(AppendError::StaleProducerEpoch { current: ProducerEpoch(3), got: ProducerEpoch(2), .. })
        ));
        assert!(expects(0)(&producers.check(LOG, &header(1, 4, 1, 1))));
        let _ = write(&mut producers, &header(1, 4, 0, 1), 1);
        assert!(expects(1)(&producers.check(LOG, &header(1, 4, 5, 1))));
    }

    #[test]
    fn the_longest_silent_of_all_logs_goes_first() {
        let mut producers = Producers::new(3);
        let logs = [LogId(1), LogId(2), LogId(1), LogId(3)];
        for (at, log) in (0..).zip(logs) {
            let _ = write_to(log, &mut producers, &header(at, 0, 0, 1), at);
        }
        let _ = write_to(LogId(1), &mut producers, &header(0, 0, 1, 1), 4);
        producers.forget_excess();
        let left: Vec<_> = all(&producers).iter().map(|(log, entry)| (log.0, entry.producer_id.0)).collect();
        assert_eq!(left, [(1, 0), (1, 2), (3, 3)]);
        producers.expire(TimestampMs(3));
        let left: Vec<_> = all(&producers).iter().map(|(log, entry)| (log.0, entry.producer_id.0)).collect();
        assert_eq!(left, [(1, 0), (3, 3)]);
        producers.forget_log(LogId(1));
        assert_eq!((producers.len(), producers.by_last_write.len()), (1, 1));
    }

    #[test]
    fn undo_restores_state_and_order() {
        let mut producers = Producers::new(2);
        for at in 0..2 {
            let _ = write(&mut producers, &header(at, 0, 0, 1), at);
        }
        let before = all(&producers);
        let undos = [
            write(&mut producers, &header(0, 0, 1, 1), 2),
            write(&mut producers, &header(5, 0, 0, 1), 3),
            write(&mut producers, &header(0, 1, 0, 1), 4),
        ];
        undos.into_iter().rev().for_each(|undo| producers.undo(undo));
        assert_eq!(all(&producers), before);
        let _ = write(&mut producers, &header(6, 0, 0, 1), 5);
        producers.forget_excess();
        assert_eq!(producers.epoch(LOG, ProducerId(0)), None);
    }

    /// The table has the size that the smallest budget gives it. One producer loses its connection, and the others go on.
    #[test]
    fn a_late_retry_is_recognised_beside_24_producers_on_1000_partitions() {
        let mut producers = Producers::new((4 << 20) / PRODUCER_BYTES);
        let mut forgotten = 0;
        for (sequence, id) in (0..4).flat_map(|sequence| (0..24).map(move |id| (sequence, id))) {
            let header = header(id, 0, sequence, 1);
            for log in (0..1000).filter(|_| id > 0 || sequence == 0) {
                let _ = write_to(LogId(log), &mut producers, &header, 100 * i64::from(sequence) + id);
                forgotten += producers.forget_excess();
            }
        }
        assert_eq!(forgotten, 0);
        assert!(producers.bytes() <= 4 << 20);
        let first = header(0, 0, 0, 1);
        let second = header(0, 0, 1, 1);
        for log in (0..1000).map(LogId) {
            let duplicate = Ok(Sequenced::Duplicate { base_offset: Offset(0), append_time: None });
            assert_eq!(producers.check(log, &first), duplicate);
            let _ = write_to(log, &mut producers, &second, 500);
            assert_eq!(producers.check(log, &first), duplicate, "the table has only the second batch");
        }
    }

    #[test]
    fn only_the_same_batch_of_an_evicted_producer_is_a_retry() {
        let mut producers = Producers::new(1);
        let _ = [1, 2].map(|id| write(&mut producers, &header(id, 0, 0, 2), id));
        producers.forget_excess();
        assert!(matches!(producers.check(LOG, &header(1, 0, 0, 2)), Ok(Sequenced::Duplicate { .. })));
        for other in [header(1, 0, 0, 1), header(1, 0, 2, 2), header(1, 1, 0, 2), header(3, 0, 0, 2)] {
            assert_eq!(producers.check(LOG, &other), Ok(Sequenced::New));
        }
        producers.forget_log(LOG);
        let _ = [4, 5].map(|id| write(&mut producers, &header(id, 0, 0, 2), id));
        producers.forget_excess();
        assert_eq!(producers.check(LOG, &header(1, 0, 0, 2)), Ok(Sequenced::New));
        let _ = (6..106).map(|id| write(&mut producers, &header(id, 0, 0, 2), id)).count();
        assert_eq!(producers.forget_excess(), 100 + 2 - 64, "two batches were evicted before");
    }

    #[test]
    fn entries_bring_everything_back_in_slices() {
        let mut producers = Producers::new(100);
        for i in 0..70 {
            let _ = write(&mut producers, &header(i % 10, 0, i as i32 / 10, 1), i);
        }
        let mut entries = producers.entries(LOG, None, 4);
        entries.extend(producers.entries(LOG, Some(ProducerId(3)), 4));
        entries.extend(producers.entries(LOG, Some(ProducerId(7)), 4));
        let mut again = Producers::from_entries(entries.into_iter().map(|entry| (LOG, entry)), [], 100);
        assert_eq!((again.len(), all(&again)), (10, all(&producers)));
        assert!(expects(7)(&again.check(LOG, &header(1, 0, 8, 1))));
        // The write-ahead log also contains the last batches.
        again.replay(LOG, &header(1, 0, 6, 1), Offset(61), None, TimestampMs(80));
        assert_eq!(all(&again), all(&producers));
        again.replay(LOG, &header(1, 0, 7, 1), Offset(71), None, TimestampMs(80));
        assert!(expects(8)(&again.check(LOG, &header(1, 0, 9, 1))));
    }

    /// `cargo test -p ottla-storage --release producers -- --ignored --nocapture`
    #[test]
    #[ignore = "prints what a write costs beside many producers"]
    fn cost_of_a_write() {
        for count in [100, 50_000] {
            let mut producers = Producers::new(count as usize);
            let headers: Vec<_> = (0..2 * count).map(|id| header(id, 0, 0, 1)).collect();
            let clock = SystemClock::new();
            let start = clock.monotonic();
            for (at, header) in (0..).zip(&headers) {
                let _ = write(&mut producers, header, at);
                producers.forget_excess();
            }
            println!(
                "{count} producers: {:?} for a write",
                (clock.monotonic() - start) / headers.len() as u32
            );
        }
    }
}
