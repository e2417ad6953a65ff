//! A compacted log, and everything that was written to it.

#![allow(clippy::disallowed_methods, reason = "the tests use the codecs as clients do")]

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use ottla_conformance as conformance;
use ottla_records::{
    BatchBuilder, BatchHeader, Batches, Compression, LogId, Marker, NewRecord, Offset, Outcome,
    ProducerInstance, RecordBatch, Sequence, TimestampMs, convert::BatchFilter, recompress,
};
use ottla_storage::{
    AbortedSearch, CleanerPace, Clock, Compaction, CompactionScope, Disk, Log, LogSettings, ManualClock,
    Produced, Random, ReadRequest, SeededRandom, Stamp,
};
use ottla_storage_local::{KnownLogs, LocalLog, Options};
use ottla_testing_internal::{PATIENCE, within};

use super::harness::Store;

pub const ROOT: &str = "/data";
pub const HOUR: Duration = Duration::from_secs(3600);
/// Cleans everything at once.
pub const EAGER: Compaction = Compaction {
    dirty_ratio: 0.0,
    min_lag: Duration::ZERO,
    max_lag: Some(Duration::ZERO),
    delete_retention: HOUR,
    scope: CompactionScope::AllRecords,
};

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Entry {
    pub key: Option<u8>,
    pub value: Option<u8>,
    pub time: TimestampMs,
}

pub type Entries = BTreeMap<Offset, Entry>;

pub struct Running {
    pub store: Store,
    pub log: Arc<LocalLog>,
    pub clock: Arc<ManualClock>,
}

impl Running {
    /// The cleaner has space for a dozen keys, and does not work yet.
    pub fn open(disk: impl Disk, clock: &Arc<ManualClock>) -> Self {
        Self::with_cleaners(disk, clock, 1, 300)
    }

    pub fn with_cleaners(
        disk: impl Disk,
        clock: &Arc<ManualClock>,
        cleaners: usize,
        cleaner_bytes: usize,
    ) -> Self {
        let known = KnownLogs { live: [LogId(1)].into(), ..KnownLogs::default() };
        let options = Options {
            cleaners,
            cleaner_bytes,
            wal_file_bytes: 64 << 10,
            wal_max: Some(256 << 10),
            run_bytes: 500,
            readers: 1,
            full_disk_pause: Duration::from_millis(5),
            checkpoint_interval: Duration::ZERO,
            ..Options::default()
        };
        let store =
            Store::beside(Arc::new(disk), clock.clone(), Path::new(ROOT), &known, &options, Box::new(|_| {}))
                .unwrap();
        store.store.set_cleaner_pace(CleanerPace { backoff: Duration::ZERO, bytes_per_second: f64::MAX });
        Self { log: store.store.open_log(LogId(1), settings(None)), store, clock: clock.clone() }
    }

    /// Goes on with another log.
    pub fn turn_to(&mut self, id: u64) {
        self.log = self.store.store.open_log(LogId(id), settings(None));
    }

    pub fn compact(&self, compaction: Compaction) {
        self.log.set_settings(settings(Some(compaction)));
    }

    /// The records that a consumer of committed records gets, and the number of markers that it passes.
    pub async fn read(&self) -> (Entries, usize) {
        self.read_from(Offset::ZERO).await
    }

    async fn read_from(&self, from: Offset) -> (Entries, usize) {
        let bounds = self.log.bounds();
        let mut found = Entries::new();
        let mut markers = 0;
        let mut at = bounds.log_start.max(from);
        while at < bounds.last_stable {
            let search =
                self.log.clone().find_aborted(AbortedSearch::new(at..bounds.last_stable, 1)).await.unwrap();
            let request = ReadRequest { end: search.range().end, ..ReadRequest::new(at, 400) };
            let mut aborted = search.into_found();
            for batch in
                Batches::new(conformance::bytes(&conformance::read(self.log.clone(), request).await.unwrap()))
                    .map_while(Result::ok)
            {
                let header = batch.header();
                batch.check_crc().unwrap();
                assert!(
                    header.next_offset() > at
                        && (header.record_count > 0 || header.next_offset() >= request.end)
                );
                let is_own = |(first, producer): &(Offset, _)| {
                    *producer == header.producer_id && *first <= header.base_offset
                };
                if header.is_control() {
                    aborted.retain(|it| !is_own(it));
                    markers += 1;
                } else if !aborted.iter().any(is_own) {
                    found.extend(entries(&batch).split_off(&at));
                }
                at = header.next_offset();
            }
        }
        (found, markers)
    }

    /// Lets time pass until the log has these records from an offset on.
    pub async fn reach_from(&self, from: Offset, expected: &Entries) {
        let is_reached = async || {
            self.clock.advance(Duration::from_secs(1));
            self.read_from(from).await.0 == *expected
        };
        assert!(within(PATIENCE, is_reached).await, "{:?}", self.read_from(from).await.0);
    }

    /// Waits until the log has these records, and checks every state on the way. Returns the number of markers.
    pub async fn reach(&self, model: &Model, expected: &Entries) -> usize {
        for _ in 0..3000 {
            let (found, markers) = self.read().await;
            model.check(&found);
            if found == *expected {
                return markers;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let found = self.read().await.0;
        panic!("{:?} is not {:?}", Vec::from_iter(found.keys()), Vec::from_iter(expected.keys()));
    }
}

pub fn settings(compaction: Option<Compaction>) -> LogSettings {
    LogSettings { segment_bytes: 1000, index_interval_bytes: 150, compaction, ..LogSettings::default() }
}

fn entries(batch: &RecordBatch) -> Entries {
    let mut found = Entries::new();
    let first = |bytes: &[u8]| bytes[0];
    BatchFilter::new(64 << 20)
        .for_each(batch, &mut |it| {
            found.insert(
                it.offset,
                Entry { key: it.key.map(first), value: it.value.map(first), time: it.timestamp },
            );
        })
        .unwrap();
    found
}

pub struct Model {
    random: SeededRandom,
    pub committed: Entries,
    /// For each transactional producer: its next sequence, and the records of its open transaction.
    producers: [(i32, Entries); 3],
}

impl Model {
    pub fn new(seed: u64) -> Self {
        Self { random: SeededRandom::new(seed), committed: Entries::new(), producers: Default::default() }
    }

    pub fn below(&self, limit: u8) -> u8 {
        (self.random.next_u64() % u64::from(limit)) as u8
    }

    /// Writes random batches, and ends all transactions.
    pub async fn write(&mut self, to: &mut Running, batches: usize) {
        for _ in 0..batches {
            let producer = self.below(6).into();
            self.append(to, producer).await;
            if self.below(2) == 0 {
                self.end(to, self.below(3).into()).await;
            }
        }
        for producer in 0..3 {
            self.end(to, producer).await;
        }
    }

    /// Producers from 3 on have no transactions.
    pub async fn append(&mut self, to: &mut Running, producer: usize) {
        let mut builder = BatchBuilder::new();
        let count = 1 + self.below(5);
        if let Some((sequence, _)) = self.producers.get_mut(producer) {
            let ProducerInstance { id, epoch } = ProducerInstance::new(producer as i64, 0);
            builder = builder.producer(id, epoch, Sequence(*sequence)).transactional();
            *sequence += i32::from(count);
        }
        let new = Vec::from_iter((0..count).map(|_| Entry {
            key: {
                let key = self.below(20);
                (self.below(60) > 0).then_some(key)
            },
            value: Some(self.below(250)).filter(|value| *value < 200),
            time: TimestampMs(to.clock.wall().0 - i64::from(self.below(200))),
        }));
        for Entry { key, value, time } in &new {
            builder
                .push(&NewRecord {
                    timestamp: *time,
                    key: key.map(|_| key.as_slice()),
                    value: value.map(|_| value.as_slice()),
                    headers: &[],
                })
                .unwrap();
        }
        let codec = Compression::from_attributes(self.below(10).saturating_sub(5).into()).unwrap();
        let batch =
            recompress(&RecordBatch::parse(builder.build().unwrap()).unwrap(), codec, 8 << 20).unwrap();
        let base = to.store.append(&to.log, batch).await.unwrap().base_offset;
        self.producers
            .get_mut(producer)
            .map_or(&mut self.committed, |it| &mut it.1)
            .extend((base.0..).map(Offset).zip(new));
    }

    async fn end(&mut self, to: &Running, producer: usize) {
        let outcome = [Outcome::Commit, Outcome::Abort][usize::from(self.below(2))];
        let bytes = Marker { producer: ProducerInstance::new(producer as i64, 0), outcome }
            .to_batch(to.clock.wall(), 0);
        let marker = Produced {
            header: BatchHeader::parse(&bytes).unwrap(),
            bytes,
            stamp: Stamp::Keep,
            order_view: None,
        };
        to.store.store.append_marker(&to.log, marker).await.unwrap();
        self.committed.extend(
            std::mem::take(&mut self.producers[producer].1)
                .into_iter()
                .filter(|_| outcome == Outcome::Commit),
        );
    }

    /// Checks the invariant: all records are genuine, and they give the right value for each key.
    pub fn check(&self, found: &Entries) {
        for (offset, entry) in found {
            assert_eq!(self.committed.get(offset), Some(entry), "at {offset}");
        }
        assert_eq!(values(found), values(&self.committed));
    }
}

/// The last record of each key, and all records without a key.
pub fn last(all: &Entries) -> Entries {
    BTreeMap::from_iter(all.iter().map(|(offset, entry)| (entry.key.ok_or(offset), (*offset, *entry))))
        .into_values()
        .collect()
}

/// The same without tombstones.
pub fn values(all: &Entries) -> Entries {
    last(all).into_iter().filter(|(_, it)| it.value.is_some() || it.key.is_none()).collect()
}
