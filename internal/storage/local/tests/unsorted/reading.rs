//! Every way to read a log works on unsorted records, also while they move.

use std::{path::Path, sync::Arc, time::Duration};

use ottla_conformance as conformance;
use ottla_records::{
    BatchBuilder, BatchHeader, LogId, Marker, NewRecord, Offset, Outcome, ProducerInstance, TimestampMs,
};
use ottla_storage::{AbortedSearch, Log, Produced, ReadError, ReadRequest, Stamp, TimeQuery};
use ottla_storage_local::{KnownLogs, LocalLog, Options, Sorting};
use ottla_testing_internal::SimDisk;
use parking_lot::Mutex;

use super::{
    ROOT, count_files, open, options,
    reader_disk::{ReaderDisk, WalReads},
};
use crate::{
    fixture::transactions,
    harness::{Store, batch, settle, simulated},
};

/// The batches of log 1, and the time of each record. Each batch has two records.
#[derive(Default)]
struct Written {
    batches: Vec<Vec<u8>>,
    times: Vec<i64>,
}

impl Written {
    /// Appends small and large batches with times in no order, between those of another log.
    async fn append(&mut self, store: &mut Store, count: usize) {
        let log = store.log(1);
        let other = store.log(2);
        for _ in 0..count {
            let mut builder = BatchBuilder::new();
            let value = vec![7; [10, 30, 9000][self.batches.len() % 3]];
            for _ in 0..2 {
                let time = 1000 + self.times.len() as i64 * 38 % 101;
                builder
                    .push(&NewRecord {
                        timestamp: TimestampMs(time),
                        value: Some(&value),
                        ..NewRecord::default()
                    })
                    .unwrap();
                self.times.push(time);
            }
            let mut bytes = builder.build().unwrap().to_vec();
            let base = store.append(&log, bytes.clone().into()).await.unwrap().base_offset;
            bytes[..8].copy_from_slice(&base.0.to_be_bytes());
            bytes[12..16].copy_from_slice(&store.store.epoch().0.to_be_bytes());
            self.batches.push(bytes);
            store.append(&other, batch("other", 1)).await.unwrap();
        }
    }

    /// Adds two groups of batches, which the store has time to flush or seal.
    async fn store(&mut self, disk: &SimDisk, sorting: Sorting) {
        let mut store = open(disk, 2, &options(sorting));
        for _ in 0..2 {
            self.append(&mut store, 6).await;
            settle().await;
        }
        store.close();
    }

    async fn check_fetch(&self, log: &Arc<LocalLog>, first: usize) {
        let mut bytes = Vec::new();
        let mut next = first;
        while next < self.batches.len() {
            let read =
                log.clone().read(ReadRequest::new(Offset(2 * next as i64 + 1), 1 << 20)).await.unwrap();
            assert!(read.bytes() > 0);
            bytes.extend(conformance::bytes(&read));
            next = (next..).find(|end| self.batches[first..*end].concat().len() >= bytes.len()).unwrap();
            assert_eq!(read.more, next < self.batches.len());
        }
        assert!(bytes == self.batches[first..].concat(), "from batch {first}");
    }

    async fn check_read_again(&self, log: &Arc<LocalLog>, first: usize, step: usize) {
        let all = self.batches[first..].concat();
        let origin = Offset(2 * first as i64);
        let mut done = 0;
        while done < all.len() {
            let read = log.clone().read_again(origin.into(), done as u64, step).await.unwrap();
            assert!((1..=step).contains(&read.len()) && all[done..].starts_with(&read), "{first}, {done}");
            done += read.len();
        }
        let behind = log.clone().read_again(origin.into(), done as u64, step).await;
        assert!(matches!(behind, Err(ReadError::OutOfRange { .. })), "{behind:?}");
    }

    async fn check_search(&self, log: &Arc<LocalLog>, query: TimeQuery) {
        let mut kept = (0..).zip(self.times.iter().copied()).skip(log.bounds().log_start.0 as usize);
        let least = match query {
            TimeQuery::AtOrAfter(time) => time.0,
            TimeQuery::Greatest => kept.clone().map(|it| it.1).max().unwrap(),
        };
        let found = log.clone().find_by_time(query).await.unwrap();
        assert_eq!(found.map(|it| (it.offset.0, it.timestamp.0)), kept.find(|it| it.1 >= least), "{query:?}");
    }
}

/// Opens a store with the logs 1 to 16 on a [`ReaderDisk`].
fn watched(disk: &SimDisk, options: &Options) -> (Store, Arc<Mutex<WalReads>>) {
    let known = KnownLogs { live: (1..=16).map(LogId).collect(), ..KnownLogs::default() };
    let reads = Arc::default();
    let disk = Arc::new(ReaderDisk(disk.clone(), Arc::clone(&reads)));
    (Store::on(disk, Path::new(ROOT), &known, options).unwrap(), reads)
}

async fn filled(parts: &[Sorting]) -> (SimDisk, Written) {
    let disk = SimDisk::recording(Path::new(ROOT));
    let mut written = Written::default();
    for sorting in parts {
        written.store(&disk, *sorting).await;
    }
    assert!(count_files(&disk, "directory") >= 2);
    (disk, written)
}

#[test]
fn reads_and_searches_cross_segments_unsorted_records_and_the_tail() {
    simulated(async || {
        let (disk, mut written) = filled(&[Sorting::ByLoad, Sorting::Never]).await;
        let mut store = open(
            &disk,
            2,
            &Options { checkpoint_interval: Duration::from_secs(60), ..options(Sorting::Never) },
        );
        written.append(&mut store, 2).await;
        let log = store.log(1);
        assert_eq!(log.memory().records, written.batches[24..].concat().len());
        assert_eq!(
            log.clone().segments().await.unwrap(),
            [(Offset(0), TimestampMs(*written.times.iter().max().unwrap()))]
        );
        for first in 0..written.batches.len() {
            written.check_fetch(&log, first).await;
            written.check_read_again(&log, first, [7001, usize::MAX][first % 2]).await;
        }
        let ending = ReadRequest { end: Offset(28), ..ReadRequest::new(Offset(24), 1 << 20) };
        let read = log.clone().read(ending).await.unwrap();
        assert!(conformance::bytes(&read) == written.batches[12..14].concat() && !read.more);

        for start in [0, 23, 24, 31, 38, 46, 47, 49] {
            store.store.delete_records(&log, Offset(start)).await.unwrap();
            written.check_search(&log, TimeQuery::Greatest).await;
            for time in 1000..=1101 {
                written.check_search(&log, TimeQuery::AtOrAfter(TimestampMs(time))).await;
            }
        }
        store.close();
    });
}

#[test]
fn a_read_goes_on_in_the_segment_when_its_sealed_files_vanish() {
    simulated(async || {
        let (disk, written) = filled(&[Sorting::Never]).await;
        for case in 0..12 {
            let disk = SimDisk::from_image(disk.image());
            disk.hold_writes(&Path::new(ROOT).join("logs"));
            let (store, reads) = watched(&disk, &options(Sorting::ByLoad));
            let [log, _] = [1, 2].map(|id| store.log(id));
            reads.lock().slow_after = Some(case / 4);
            let read = async {
                match case % 4 {
                    0 => written.check_fetch(&log, 0).await,
                    1 => written.check_read_again(&log, 0, 30_000).await,
                    2 => written.check_search(&log, TimeQuery::AtOrAfter(TimestampMs(1090))).await,
                    _ => written.check_search(&log, TimeQuery::Greatest).await,
                }
            };
            tokio::join!(read, async {
                settle().await;
                disk.release_writes();
            });
            assert_eq!((reads.lock().slow_after, count_files(&disk, "directory")), (None, 0), "case {case}");
            assert_eq!(store.store.damage().damage, []);
            store.close();
        }
    });
}

#[test]
fn neither_a_denied_read_nor_a_deletion_is_damage() {
    simulated(async || {
        let (disk, written) = filled(&[Sorting::Never]).await;
        let (store, reads) = watched(&disk, &options(Sorting::Never));
        let [log, other] = [1, 2].map(|id| store.log(id));
        let fetch = || log.clone().read(ReadRequest::new(Offset(0), 1 << 20));
        reads.lock().are_denied = true;
        assert!(matches!(fetch().await, Err(ReadError::Failed(_))));
        assert!(matches!(log.clone().read_again(Offset(0).into(), 0, 1).await, Err(ReadError::Failed(_))));
        assert!(matches!(log.clone().find_by_time(TimeQuery::Greatest).await, Err(ReadError::Failed(_))));
        reads.lock().are_denied = false;
        written.check_fetch(&log, 0).await;

        reads.lock().slow_after = Some(0);
        let (read, ()) = tokio::join!(fetch(), async {
            settle().await;
            store.delete(&other).await;
            store.store.delete_records(&log, log.bounds().high_watermark).await.unwrap();
        });
        assert!(matches!(read, Err(ReadError::OutOfRange { .. })), "{read:?}");
        assert_eq!(store.store.damage().damage, []);
        store.close();
    });
}

#[test]
fn an_aborted_transaction_is_found_before_and_after_it_is_sorted() {
    simulated(async || {
        let disk = SimDisk::recording(Path::new(ROOT));
        let producer = ProducerInstance::new(5, 0);
        let mut store = open(&disk, 1, &options(Sorting::Never));
        let log = store.log(1);
        store.append(&log, transactions::batch(producer, 0)).await.unwrap();
        let bytes = Marker { producer, outcome: Outcome::Abort }.to_batch(TimestampMs(1), 0);
        let header = BatchHeader::parse(&bytes).unwrap();
        store
            .store
            .append_marker(&log, Produced { header, bytes, stamp: Stamp::Keep, order_view: None })
            .await
            .unwrap();
        settle().await;
        store.close();
        for sorting in [Sorting::Never, Sorting::ByLoad] {
            let store = open(&disk, 1, &options(sorting));
            let log = store.log(1);
            tokio::time::sleep(Duration::from_secs(2)).await;
            assert_eq!(store.store.sorting_metrics().unsorted_bytes > 0, sorting == Sorting::Never);
            let search = log.find_aborted(AbortedSearch::new(Offset(0)..Offset(2), 10)).await.unwrap();
            assert_eq!(search.into_found(), [(Offset(0), producer.id)]);
            store.close();
        }
    });
}

#[test]
fn only_readers_of_several_logs_load_whole_files() {
    simulated(async || {
        let options = Options { wal_file_bytes: 1 << 20, ..options(Sorting::Never) };
        let (mut store, reads) = watched(&SimDisk::recording(Path::new(ROOT)), &options);
        let logs = Vec::from_iter((1..=16).map(|id| store.log(id)));
        let bytes = batch(&"v".repeat(16_000), 1);
        for log in logs.iter().cycle().take(3 * 16) {
            store.append(log, bytes.clone()).await.unwrap();
        }
        settle().await;
        for _ in 0..4 {
            store.read_all(&logs[0]).await;
        }
        assert_eq!(reads.lock().loads, [bytes.len() as u64; 12]);
        for log in &logs {
            store.read_all(log).await;
        }
        reads.lock().loads.retain(|len| *len > bytes.len() as u64);
        assert_eq!(reads.lock().loads, [256 << 10; 4]);
        store.close();
    });
}

#[test]
fn a_large_batch_is_not_verified_again_for_each_part() {
    simulated(async || {
        let disk = SimDisk::recording(Path::new(ROOT));
        let bytes = batch(&"abcdefg".repeat(200_000), 1);
        for sorting in [Sorting::Never, Sorting::ByLoad] {
            let mut store = open(&disk, 1, &options(sorting));
            let log = store.log(1);
            if sorting == Sorting::Never {
                store.append(&log, bytes.clone()).await.unwrap();
            }
            tokio::time::sleep(Duration::from_secs(3)).await;
            assert_eq!(store.store.sorting_metrics().unsorted_bytes > 0, sorting == Sorting::Never);
            store.close();

            // This disk cannot tell what is cached, so no range of a segment is trusted.
            let (store, reads) = watched(&disk, &options(sorting));
            reads.lock().include_segments = true;
            let log = store.log(1);
            let mut all = Vec::new();
            while all.len() < bytes.len() {
                all.extend(
                    log.clone().read_again(Offset(0).into(), all.len() as u64, 150_000).await.unwrap(),
                );
            }
            assert!(all[16..] == bytes[16..]);
            let passes = reads.lock().bytes / bytes.len();
            assert!((1..5).contains(&passes), "{sorting:?}: {passes}");
            store.close();
        }
    });
}
