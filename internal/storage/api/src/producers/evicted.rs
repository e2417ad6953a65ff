//! The last batches of producers that were evicted from the table, in a twentieth of the memory.
//!
//! They only serve to recognise retries, and are not stored. After a crash, only the latest writes can lack their
//! answers, and the table has those. A client that has lost its connection may instead retry half a minute later.

use std::{collections::HashMap, hash::BuildHasher, hash::BuildHasherDefault};

use ottla_records::{BatchHeader, LogId, Offset, ProducerInstance, Sequence};
use siphasher::sip::SipHasher13;

use super::{ProducerBatch, REMEMBERED_BATCHES};

/// How many batches a set holds. With fewer, single sets would overflow while the others are half empty.
const SET_BATCHES: usize = 64;

/// The memory for one batch, in bytes.
pub(super) const BATCH_BYTES: usize = size_of::<Batch>();

/// A hash table of fixed size. All batches of a producer in one log lie in the same set.
#[derive(Clone, Debug)]
pub(super) struct EvictedBatches {
    /// Empty until the first eviction. In a set, a producer's batches are adjacent, and the newest come first.
    sets: Vec<Vec<Batch>>,
    sets_max: usize,
    /// The number that stands for a log in hashes. A log that was dropped gets another, so its batches no longer match.
    log_numbers: HashMap<LogId, u64>,
    next_log_number: u64,
}

#[derive(Clone, Copy, Debug)]
struct Batch {
    /// The hash of log, producer id and epoch.
    producer: u64,
    first_sequence: Sequence,
    last_sequence: Sequence,
    base_offset: Offset,
}

impl EvictedBatches {
    pub(super) fn new(batches_max: usize) -> Self {
        let sets_max = batches_max.div_ceil(SET_BATCHES).max(1);
        Self { sets: Vec::new(), sets_max, log_numbers: HashMap::new(), next_log_number: 0 }
    }

    /// Its memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.sets.len() * SET_BATCHES * BATCH_BYTES
    }

    /// Adds a producer's batches, the oldest first. Returns how many other producers lost their last batch for them.
    pub(super) fn add(&mut self, log: LogId, producer: ProducerInstance, batches: &[ProducerBatch]) -> usize {
        let log_number = *self.log_numbers.entry(log).or_insert_with(|| {
            self.next_log_number += 1;
            self.next_log_number
        });
        let producer = hash(log_number, producer);
        self.sets.resize_with(self.sets_max, || Vec::with_capacity(SET_BATCHES));
        let set = &mut self.sets[producer as usize % self.sets_max];
        let new = batches.iter().rev().map(
            |&ProducerBatch { first_sequence, last_sequence, base_offset, .. }| Batch {
                producer,
                first_sequence,
                last_sequence,
                base_offset,
            },
        );
        let mut own = Vec::from_iter(new.chain(set.extract_if(.., |batch| batch.producer == producer)));
        own.truncate(REMEMBERED_BATCHES);
        let mut forgotten = 0;
        while set.len() + own.len() > SET_BATCHES {
            // A retry most likely repeats the newest batch of a producer, so the earlier batches of all go first.
            match set.windows(2).rposition(|pair| pair[0].producer == pair[1].producer) {
                Some(newer) => drop(set.remove(newer + 1)),
                None if own.len() > 1 => drop(own.pop()),
                None => forgotten += usize::from(set.pop().is_some()),
            }
        }
        set.splice(..0, own);
        forgotten
    }

    /// The offset at which this batch was written before.
    pub(super) fn find(&self, log: LogId, header: &BatchHeader) -> Option<Offset> {
        let producer = hash(*self.log_numbers.get(&log)?, ProducerInstance::of(header));
        let wanted = (producer, header.base_sequence, header.last_sequence());
        let mut set = self.sets.get(producer as usize % self.sets_max)?.iter();
        set.find(|it| (it.producer, it.first_sequence, it.last_sequence) == wanted).map(|it| it.base_offset)
    }

    pub(super) fn forget_log(&mut self, log: LogId) {
        self.log_numbers.remove(&log);
    }
}

fn hash(log_number: u64, producer: ProducerInstance) -> u64 {
    BuildHasherDefault::<SipHasher13>::default().hash_one((log_number, producer.id.0, producer.epoch.0))
}
