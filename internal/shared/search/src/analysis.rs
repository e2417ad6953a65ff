//! The sizes and the keys of a topic's records, and the skew between its partitions. The memory does not grow with the records.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hasher},
};

use serde::Serialize;

use crate::{Encoding, Record};

/// The count of keys is exact below this. Above, its standard error is 1.6 %.
const HASHES_MAX: usize = 4096;
/// A count of a key's records is too low by at most the records with keys, divided by this.
const COUNTERS_MAX: usize = 1024;
const TOP_KEYS: usize = 10;
/// Of a longer key, only the start is shown.
const KEY_BYTES_MAX: usize = 100;
/// A size keeps this many leading bits, so a percentile is too low by less than 1 %.
const SIZE_BITS: u32 = 8;

/// Counts the records that it is given.
#[derive(Debug)]
pub struct Analysis {
    partitions: BTreeMap<i32, PartitionReport>,
    without_key: u64,
    tombstones: u64,
    key_sizes: Sizes,
    value_sizes: Sizes,
    /// The smallest hashes of keys. How closely they lie tells how many keys there are.
    hashes: BTreeSet<u64>,
    /// The frequent keys by their hashes, as Misra and Gries count them.
    counters: BTreeMap<u64, (u64, Vec<u8>)>,
    has_exact_counters: bool,
}

#[derive(Debug, Serialize)]
pub struct Report {
    pub records: u64,
    /// Of keys and values, without compression.
    pub bytes: u64,
    pub without_key: u64,
    pub tombstones: u64,
    pub keys: u64,
    pub keys_exact: bool,
    pub key_size: Option<SizeReport>,
    pub value_size: Option<SizeReport>,
    /// The records of the largest partition, divided by the mean.
    pub skew: Option<f64>,
    pub top_keys: Vec<KeyReport>,
    /// If not, each key has at least its count.
    pub top_keys_exact: bool,
    pub partitions: Vec<PartitionReport>,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct PartitionReport {
    pub partition: i32,
    pub records: u64,
    pub bytes: u64,
}

#[derive(Debug, Serialize)]
pub struct SizeReport {
    pub min: usize,
    pub median: usize,
    pub p99: usize,
    pub max: usize,
}

#[derive(Debug, Serialize)]
pub struct KeyReport {
    pub key: String,
    pub records: u64,
}

#[derive(Debug, Default)]
struct Sizes {
    /// By the rounded size.
    counts: BTreeMap<usize, u64>,
    extremes: Option<(usize, usize)>,
}

impl Analysis {
    pub fn new(partitions: impl IntoIterator<Item = i32>) -> Self {
        let empty = |partition| (partition, PartitionReport { partition, records: 0, bytes: 0 });
        Self {
            partitions: partitions.into_iter().map(empty).collect(),
            without_key: 0,
            tombstones: 0,
            key_sizes: Sizes::default(),
            value_sizes: Sizes::default(),
            hashes: BTreeSet::new(),
            counters: BTreeMap::new(),
            has_exact_counters: true,
        }
    }

    /// The most memory that it takes, together with its report as JSON.
    pub fn memory(&self) -> usize {
        (1 << 20) + 1024 * self.partitions.len()
    }

    pub fn add<H>(&mut self, record: &Record<'_, H>) {
        let Some(partition) = self.partitions.get_mut(&record.partition) else { return };
        partition.records += 1;
        partition.bytes += (record.key.map_or(0, <[u8]>::len) + record.value.map_or(0, <[u8]>::len)) as u64;
        match record.value {
            Some(value) => self.value_sizes.add(value.len()),
            None => self.tombstones += 1,
        }
        match record.key {
            Some(key) => self.add_key(key),
            None => self.without_key += 1,
        }
    }

    fn add_key(&mut self, key: &[u8]) {
        self.key_sizes.add(key.len());
        let mut hasher = DefaultHasher::new();
        hasher.write(key);
        let hash = hasher.finish();
        if self.hashes.len() < HASHES_MAX {
            self.hashes.insert(hash);
        } else if Some(&hash) < self.hashes.last() && self.hashes.insert(hash) {
            self.hashes.pop_last();
        }
        if self.counters.len() < COUNTERS_MAX || self.counters.contains_key(&hash) {
            self.counters.entry(hash).or_insert_with(|| (0, key[..key.len().min(KEY_BYTES_MAX)].into())).0 +=
                1;
        } else {
            self.has_exact_counters = false;
            self.counters.retain(|_, (count, _)| {
                *count -= 1;
                *count > 0
            });
        }
    }

    /// Keys are shown in the encoding if they have it, or else as text, or else as hex.
    pub fn report(&self, key_encoding: Option<Encoding>) -> Report {
        let partitions = Vec::from_iter(self.partitions.values().copied());
        let records: u64 = partitions.iter().map(|it| it.records).sum();
        let largest = partitions.iter().map(|it| it.records).max().filter(|it| *it > 0);
        let bound = self.hashes.last().filter(|_| self.hashes.len() == HASHES_MAX);
        let estimate = bound.map(|it| ((HASHES_MAX - 1) as f64 * u64::MAX as f64 / *it as f64) as u64);
        // A count of 1 says nothing about a key if counters were dropped.
        let is_telling = |(count, _): &&(u64, _)| self.has_exact_counters || *count > 1;
        let mut frequent = Vec::from_iter(self.counters.values().filter(is_telling));
        frequent.sort_by_key(|(count, key)| (Reverse(*count), key));
        let shown =
            |(records, key): &(u64, Vec<u8>)| KeyReport { key: show(key, key_encoding), records: *records };
        Report {
            records,
            bytes: partitions.iter().map(|it| it.bytes).sum(),
            without_key: self.without_key,
            tombstones: self.tombstones,
            keys: estimate.map_or(self.hashes.len() as u64, |it| it.min(records - self.without_key)),
            keys_exact: estimate.is_none(),
            key_size: self.key_sizes.report(),
            value_size: self.value_sizes.report(),
            skew: largest
                .map(|it| (100.0 * it as f64 * partitions.len() as f64 / records as f64).round() / 100.0),
            top_keys: frequent.into_iter().take(TOP_KEYS).map(shown).collect(),
            top_keys_exact: self.has_exact_counters,
            partitions,
        }
    }
}

fn show(key: &[u8], encoding: Option<Encoding>) -> String {
    let is_cut = key.len() == KEY_BYTES_MAX;
    // The cut may have split the last character.
    let is_text = str::from_utf8(key).map_or_else(|it| is_cut && it.error_len().is_none(), |_| true)
        && !key.iter().any(u8::is_ascii_control);
    let encodings = [encoding, is_text.then_some(Encoding::Raw), Some(Encoding::Hex)];
    let (text, _) = encodings.into_iter().flatten().find_map(|it| it.show(key).ok()).unwrap_or_default();
    if is_cut { text + "…" } else { text }
}

impl Sizes {
    fn add(&mut self, size: usize) {
        let dropped = (usize::BITS - size.leading_zeros()).saturating_sub(SIZE_BITS);
        *self.counts.entry(size >> dropped << dropped).or_default() += 1;
        self.extremes = Some(self.extremes.map_or((size, size), |(min, max)| (min.min(size), max.max(size))));
    }

    fn report(&self) -> Option<SizeReport> {
        let (min, max) = self.extremes?;
        let total = self.counts.values().sum::<u64>();
        let percentile = |percent: u64| {
            let mut seen = 0;
            let found = self.counts.iter().find(|(_, count)| {
                seen += **count;
                seen * 100 >= total * percent
            });
            found.map_or(max, |(size, _)| min.max(*size))
        };
        Some(SizeReport { min, median: percentile(50), p99: percentile(99), max })
    }
}
