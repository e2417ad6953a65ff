//! The state that a connection keeps between the fetches of an old client.

use std::{collections::HashMap, hash::BuildHasher, sync::Arc};

use ottla_budget::{Budget, Reservation};
use parking_lot::Mutex;

/// This many gaps are part of the memory of a connection.
const GAPS_INCLUDED: usize = 64;
/// The memory of a further gap.
const GAP_BYTES: usize = 128;

/// The state of a connection between fetches.
#[derive(Default)]
pub(crate) struct FetchHistory {
    pub(crate) count: usize,
    pub(crate) gaps: Arc<Mutex<Gaps>>,
}

/// For each partition, the last range of offsets that had no records for the client.
#[derive(Default)]
pub(crate) struct Gaps {
    /// The key is a hash of the topic and the partition with a secret seed, so all entries have one size.
    ranges: HashMap<u64, (i64, i64)>,
    pub(crate) memory: Vec<Reservation>,
}

impl Gaps {
    /// The end of the gap that starts at `offset`, or else `offset`.
    pub(crate) fn skip(&self, topic: &str, partition: i32, offset: i64) -> i64 {
        self.ranges
            .get(&self.key(topic, partition))
            .filter(|(start, _)| *start == offset)
            .map_or(offset, |(_, end)| *end)
    }

    pub(crate) fn insert(&mut self, topic: &str, partition: i32, range: (i64, i64), budget: &Budget) {
        if self.ranges.len() >= GAPS_INCLUDED * (1 + self.memory.len()) {
            match budget.try_reserve(GAPS_INCLUDED * GAP_BYTES) {
                Some(more) => self.memory.push(more),
                // Later fetches find the gaps again.
                None => self.ranges.clear(),
            }
        }
        self.ranges.insert(self.key(topic, partition), range);
    }

    pub(crate) fn remove(&mut self, topic: &str, partition: i32) {
        self.ranges.remove(&self.key(topic, partition));
    }

    fn key(&self, topic: &str, partition: i32) -> u64 {
        self.ranges.hasher().hash_one((topic, partition))
    }
}
