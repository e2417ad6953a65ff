//! Chooses the partitions for a tombstone in a compacted topic. The caller reads and writes the records.
//!
//! A tombstone goes where any record with its key would go. A *copy* of it goes to each other partition that may have the key.
//! A needless copy deletes nothing while it stays in its partition, so every doubt leads to a copy: a partition that was not read to
//! its end gets them all. A pipeline that merges the partitions can put an old copy after a newer value of its key.

use std::{
    collections::HashSet,
    hash::{DefaultHasher, Hasher},
    ops::Range,
};

use crate::Placement;

/// How many bits of the filter stand for a key in a partition.
const BITS_PER_KEY: u64 = 5;
/// The most keys with unconfirmed copies.
const PENDING_MAX: usize = 1 << 16;

/// A key with a value outside of the partition that its hash chooses.
#[derive(Clone, Copy, Debug)]
pub struct StrayKey {
    partition: usize,
    fingerprint: u64,
}

impl StrayKey {
    /// `placement` must be that of the [`KeyIndex`].
    pub fn new(placement: Placement, partition: usize, key: &[u8]) -> Option<Self> {
        (placement.partition(key) != partition).then(|| Self { partition, fingerprint: fingerprint(key) })
    }

    fn bits(self, count: usize) -> impl Iterator<Item = usize> {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.fingerprint);
        hasher.write_usize(self.partition);
        let first = hasher.finish();
        let step = first.rotate_left(32) | 1;
        (0..BITS_PER_KEY).map(move |at| (first.wrapping_add(step.wrapping_mul(at)) % count as u64) as usize)
    }
}

/// Knows which partitions may have a key, from one pass through a topic. Later updates read only the new records.
///
/// It keeps only the stray keys, in a Bloom filter of a fixed size. Too many of them cause needless copies, but no missing ones.
pub struct KeyIndex {
    placement: Placement,
    logs: Vec<IndexedLog>,
    /// Empty until there is a stray key.
    filter: Vec<u8>,
    filter_bytes: usize,
}

#[derive(Clone, Default)]
struct IndexedLog {
    /// The first offset that was not read.
    next: i64,
    /// The end at the last update, if the partition was readable.
    end: Option<i64>,
    has_strays: bool,
}

impl KeyIndex {
    /// How often an update asks for the [unread](Self::unread) records. During the first pass, a producer may write a key again,
    /// and compaction may remove the older record.
    pub const PASSES: usize = 2;

    /// Until its first update, all partitions may have every key.
    pub fn new(placement: Placement, filter_bytes: usize) -> Self {
        Self { placement, logs: Vec::new(), filter: Vec::new(), filter_bytes: filter_bytes.max(1) }
    }

    pub fn placement(&self) -> Placement {
        self.placement
    }

    /// Takes the current offsets of the partitions that can be read. Returns those whose keys the caller must [add](Self::add).
    pub fn unread(&mut self, logs: &[Option<Range<i64>>]) -> Vec<(usize, Range<i64>)> {
        self.logs.resize(self.logs.len().max(logs.len()), IndexedLog::default());
        let mut unread = Vec::new();
        for (partition, log) in self.logs.iter_mut().enumerate() {
            let offsets = logs.get(partition).cloned().flatten();
            log.end = offsets.as_ref().map(|it| it.end);
            let Some(offsets) = offsets else { continue };
            // A log that has lost its end uses those offsets again.
            log.next = if log.next > offsets.end { offsets.start } else { log.next.max(offsets.start) };
            if log.next < offsets.end {
                unread.push((partition, log.next..offsets.end));
            }
        }
        unread
    }

    /// Notes a key that was read, or that the caller writes itself.
    pub fn add(&mut self, key: StrayKey) {
        if self.filter.is_empty() {
            self.filter = vec![0; self.filter_bytes];
        }
        self.log(key.partition).has_strays = true;
        for bit in key.bits(8 * self.filter_bytes) {
            self.filter[bit / 8] |= 1 << (bit % 8);
        }
    }

    /// Notes that the keys before this offset have been added.
    pub fn advance(&mut self, partition: usize, next: i64) {
        self.log(partition).next = next;
    }

    /// The partitions for the copies of a tombstone. `current` places the tombstone itself. It differs from the placement of
    /// the index if the topic has grown.
    pub fn copies(&self, key: &[u8], current: Placement) -> Vec<usize> {
        let own = current.partition(key);
        let usual = self.placement.partition(key);
        let fingerprint = fingerprint(key);
        let is_stray = |partition| {
            let mut bits = StrayKey { partition, fingerprint }.bits(8 * self.filter_bytes);
            bits.all(|bit| self.filter[bit / 8] & (1 << (bit % 8)) != 0)
        };
        let may_have = |partition: usize| match self.logs.get(partition) {
            Some(log) if log.end.is_some_and(|end| log.next >= end) => {
                partition == usual || (log.has_strays && is_stray(partition))
            }
            _ => true,
        };
        (0..current.partitions).filter(|it| *it != own && may_have(*it)).collect()
    }

    fn log(&mut self, partition: usize) -> &mut IndexedLog {
        self.logs.resize(self.logs.len().max(partition + 1), IndexedLog::default());
        &mut self.logs[partition]
    }
}

/// The keys of tombstones whose copies may not be stored yet.
///
/// Partitions have no common order. A copy that arrived after the next value of its key would delete that value in the view of an
/// ordered topic, and could get a later timestamp.
#[derive(Default)]
pub struct PendingCopies(HashSet<u64>);

impl PendingCopies {
    pub fn insert(&mut self, key: &[u8]) {
        self.0.insert(fingerprint(key));
    }

    /// Whether all earlier records must be stored before this one is sent. If so, their copies no longer count as pending.
    pub fn must_wait(&mut self, key: &[u8], has_value: bool) -> bool {
        let must_wait = !self.0.is_empty()
            && (self.0.len() >= PENDING_MAX || (has_value && self.0.contains(&fingerprint(key))));
        if must_wait {
            self.0.clear();
        }
        must_wait
    }
}

fn fingerprint(key: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KeyHash;

    const FOUR: Placement = Placement { hash: KeyHash::Murmur2, partitions: 4 };

    #[test]
    fn a_partition_gets_all_copies_until_it_is_read_to_its_end() {
        let key = (0..=u8::MAX).map(|it| [it]).find(|it| FOUR.partition(it) == 0).unwrap();
        let mut index = KeyIndex::new(FOUR, 4096);
        assert_eq!(index.copies(&key, FOUR), [1, 2, 3]);
        assert_eq!(index.unread(&[Some(0..0), Some(2..5), None, Some(0..0)]), [(1, 2..5)]);
        assert_eq!(index.copies(&key, FOUR), [1, 2]);
        index.advance(1, 5);
        assert_eq!(index.copies(&key, FOUR), [2]);
        assert_eq!(index.unread(&[Some(0..0), Some(2..7), Some(0..0), Some(0..0)]), [(1, 5..7)]);
        index.advance(1, 7);
        index.add(StrayKey::new(FOUR, 3, &key).unwrap());
        assert_eq!(index.copies(&key, FOUR), [3]);
        assert_eq!(index.unread(&[None, Some(2..4)]), [(1, 2..4)], "the log has lost its end");
    }

    #[test]
    fn a_full_filter_and_new_partitions_lose_no_key() {
        let grown = Placement { partitions: 7, ..FOUR };
        for (filter_bytes, is_exact) in [(16, false), (1 << 20, true)] {
            let mut index = KeyIndex::new(FOUR, filter_bytes);
            index.unread(&vec![Some(0..0); 7]);
            let keys = (0..1000_usize).map(|it| (it % 4, it.to_be_bytes()));
            keys.clone().filter_map(|(at, key)| StrayKey::new(FOUR, at, &key)).for_each(|it| index.add(it));
            for (partition, key) in keys {
                let copies = index.copies(&key, grown);
                assert_eq!(copies.contains(&partition), grown.partition(&key) != partition);
                assert!(!is_exact || copies.iter().all(|it| [partition, FOUR.partition(&key)].contains(it)));
            }
        }
    }

    #[test]
    fn only_a_value_of_the_same_key_waits_for_copies() {
        let mut pending = PendingCopies::default();
        pending.insert(b"a");
        let records = [(b"b", true), (b"a", false), (b"a", true), (b"a", true)];
        assert_eq!(
            records.map(|(key, has_value)| pending.must_wait(key, has_value)),
            [false, false, true, false]
        );
    }
}
