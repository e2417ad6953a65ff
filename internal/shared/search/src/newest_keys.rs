//! Finds the hash that the producers of a topic use, from a sample of its newest keys. The caller reads the records.

use std::{cmp::Reverse, ops::Range};

use crate::KeyHash;

/// The most partitions and keys in a sample.
const PARTITIONS_MAX: usize = 16;
const KEYS_MAX: usize = 64;
/// How far back from the end of a partition each round of reads goes, in offsets. Only tombstones cause later rounds.
const DEPTHS: [i64; 3] = [32, 1024, 32_768];
/// With this many keys that have values, no further round follows.
const KEYS_WANTED: usize = 8;
/// A hash must place this share of the keys, in percent. Somebody may have chosen the partitions of the others.
const PLACED_PERCENT_MIN: usize = 90;
/// Keys count only if the odds against an unrelated hash that places them are this high.
const ODDS_MIN: usize = 1000;

/// A record with a key, without its bytes.
#[derive(Clone, Copy, Debug)]
pub struct SeenKey {
    partition: usize,
    /// The timestamp and the offset.
    recency: (i64, i64),
    hashes: [u32; 3],
    has_value: bool,
}

impl SeenKey {
    /// `None` for a missing or empty key, which librdkafka sends to any partition.
    pub fn new(
        partition: usize,
        offset: i64,
        timestamp: i64,
        key: Option<&[u8]>,
        has_value: bool,
    ) -> Option<Self> {
        let key = key.filter(|it| !it.is_empty())?;
        let hashes = KeyHash::ALL.map(|it| it.of(key));
        Some(Self { partition, recency: (timestamp, offset), hashes, has_value })
    }
}

/// A sample of a topic.
pub struct NewestKeys {
    partitions: usize,
    /// The sampled partitions with their offsets, the highest partition first.
    logs: Vec<(usize, Range<i64>)>,
    rounds: usize,
    /// Distinct keys, the newest first.
    values: Vec<SeenKey>,
    /// These count only if there are no values, because a tombstone may have gone to all partitions.
    tombstones: Vec<SeenKey>,
}

impl NewestKeys {
    /// Takes the offsets of each partition, or `None` if the partition cannot be read.
    pub fn new(logs: &[Option<Range<i64>>]) -> Self {
        let filled = logs.iter().enumerate().rev();
        let filled = filled.filter_map(|(at, log)| Some((at, log.clone().filter(|it| !it.is_empty())?)));
        let step = filled.clone().count().div_ceil(PARTITIONS_MAX).max(1);
        Self {
            partitions: logs.len(),
            logs: filled.step_by(step).collect(),
            rounds: 0,
            values: Vec::new(),
            tombstones: Vec::new(),
        }
    }

    /// The partitions and the offsets whose records the caller must [add](Self::add) next. `None` if the sample is complete.
    pub fn next_reads(&mut self) -> Option<Vec<(usize, Range<i64>)>> {
        if self.rounds > 0 && (self.tombstones.is_empty() || self.values.len() >= KEYS_WANTED) {
            return None;
        }
        let depth = *DEPTHS.get(self.rounds)?;
        let done = self.rounds.checked_sub(1).map_or(0, |last| DEPTHS[last]);
        self.rounds += 1;
        let reads = self.logs.iter().map(|(at, log)| (*at, (log.end - depth).max(log.start)..log.end - done));
        Some(Vec::from_iter(reads.filter(|it| !it.1.is_empty()))).filter(|it| !it.is_empty())
    }

    pub fn add(&mut self, key: SeenKey) {
        let keys = if key.has_value { &mut self.values } else { &mut self.tombstones };
        match keys.iter_mut().find(|it| it.hashes == key.hashes) {
            Some(same) if same.recency < key.recency => *same = key,
            Some(_) => return,
            None => keys.push(key),
        }
        keys.sort_by_key(|it| Reverse(it.recency));
        keys.truncate(KEYS_MAX);
    }

    /// The number of keys on which [`hash`](Self::hash) is based.
    pub fn count(&self) -> usize {
        self.keys().len()
    }

    /// The hash that explains the most of the newest keys. Java's wins a tie. `None` if no hash explains any.
    pub fn hash(&self) -> Option<KeyHash> {
        // The partitions after the last one with records may have been added since.
        let earlier_count = self.logs.first().map_or(0, |it| it.0 + 1);
        let explained = |at| self.explained(at, self.partitions).max(self.explained(at, earlier_count));
        let best = KeyHash::ALL.into_iter().enumerate().min_by_key(|(at, _)| Reverse(explained(*at)));
        best.filter(|it| explained(it.0) > 0).map(|it| it.1)
    }

    fn keys(&self) -> &[SeenKey] {
        if self.values.is_empty() { &self.tombstones } else { &self.values }
    }

    /// How many of the newest keys the hash with this index places among `count` partitions. Older keys may be from another
    /// producer, or from before the topic grew.
    fn explained(&self, hash: usize, count: usize) -> usize {
        let mut placed = 0;
        let mut explained = 0;
        for (seen, key) in (1..).zip(self.keys()) {
            placed += usize::from(key.hashes[hash] as usize % count == key.partition);
            if 100 * placed >= PLACED_PERCENT_MIN * seen && count.saturating_pow(placed as u32) >= ODDS_MIN {
                explained = placed;
            }
        }
        explained
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{KeyHash::*, Placement};

    /// The partition and the key of a record, and whether it has a value.
    type Written = (usize, String, bool);

    fn written(hash: KeyHash, partitions: usize, keys: Range<usize>) -> Vec<Written> {
        let keys = keys.map(|it| format!("customer-{it}"));
        keys.map(|key| (Placement { hash, partitions }.partition(key.as_bytes()), key, true)).collect()
    }

    /// The records are in the order of their time.
    fn hash_of(partitions: usize, records: &[Written]) -> KeyHash {
        let log = |partition| (0..).zip(records).filter(move |(_, it)| it.0 == partition);
        let mut sample =
            NewestKeys::new(&Vec::from_iter((0..partitions).map(|it| Some(0..log(it).count() as i64))));
        while let Some(reads) = sample.next_reads() {
            for (partition, offsets) in reads {
                for (offset, (time, record)) in (0..).zip(log(partition)).filter(|it| offsets.contains(&it.0))
                {
                    sample.add(
                        SeenKey::new(partition, offset, time, Some(record.1.as_bytes()), record.2).unwrap(),
                    );
                }
            }
        }
        sample.hash().unwrap_or_default()
    }

    #[test]
    fn the_hash_of_the_newest_keys_wins() {
        for hash in KeyHash::ALL {
            for partitions in [2, 6, 100] {
                assert_eq!(hash_of(partitions, &written(hash, partitions, 0..500)), hash);
            }
            assert_eq!(hash_of(1000, &written(hash, 1000, 0..1)), hash);
            let old = written(hash, 6, 0..500);
            assert_eq!(hash_of(13, &old), hash, "the topic has grown");
            assert_eq!(hash_of(13, &[old.clone(), written(hash, 13, 500..505)].concat()), hash);
            assert_eq!(hash_of(6, &[old.clone(), written(Murmur2, 6, 500..502)].concat()), hash);
            assert_eq!(hash_of(6, &[old.clone(), written(Fnv1a, 6, 500..530)].concat()), Fnv1a);
            let deleted = (0..600).map(|it| (it % 6, format!("customer-{}", it / 6), false));
            assert_eq!(hash_of(6, &[old, deleted.collect()].concat()), hash, "tombstones went everywhere");
        }
    }

    #[test]
    fn javas_hash_stays_if_none_explains_the_keys() {
        assert_eq!(hash_of(6, &[]), Murmur2);
        for hash in KeyHash::ALL {
            assert_eq!(hash_of(3, &written(hash, 3, 0..6)), Murmur2, "so few keys can fit by chance");
        }
        for count in 20..60 {
            assert_eq!(
                hash_of(6, &Vec::from_iter((0..count).map(|it| (it % 6, format!("k{it}"), true)))),
                Murmur2
            );
        }
    }
}
