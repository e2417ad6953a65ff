//! Open and aborted transactions of a log against a list of them, wherever the log keeps them.

use crate::fixture;

use std::{collections::BTreeMap, fs, sync::Arc, time::Duration};

use ottla_conformance as conformance;
use ottla_records::{
    BatchBuilder, BatchHeader, Batches, LogId, Marker, NewRecord, Offset, Outcome, ProducerId,
    ProducerInstance, Sequence, TimestampMs,
};
use ottla_storage::{
    AbortedSearch, Log, LogSettings, ManualClock, Produced, Random, ReadError, ReadRequest, SeededRandom,
    Stamp,
};
use ottla_storage_local::{KnownLogs, LocalLog, Options, RealDisk};
use ottla_testing_internal::{PATIENCE, within};

use crate::harness::Store;

#[derive(Default)]
struct Model {
    sequences: [i32; 4],
    open: BTreeMap<i64, Offset>,
    /// First offset, producer, and offset of the marker.
    aborted: Vec<(Offset, ProducerId, Offset)>,
}

impl Model {
    /// Appends a batch or a marker of a random producer.
    async fn step(&mut self, store: &mut Store, log: &Arc<LocalLog>, random: &SeededRandom) {
        let id = (random.next_u64() % 4) as i64;
        let producer = ProducerInstance::new(id, 0);
        // Producer 0 has long transactions.
        if !self.open.contains_key(&id) || (id == 0 && !random.next_u64().is_multiple_of(100)) {
            let sequence = &mut self.sequences[id as usize];
            let mut batch = BatchBuilder::new()
                .producer(producer.id, producer.epoch, Sequence(*sequence))
                .transactional();
            *sequence += 1;
            batch.push(&NewRecord { timestamp: TimestampMs(1), ..NewRecord::default() }).unwrap();
            self.open
                .entry(id)
                .or_insert(store.append(log, batch.build().unwrap()).await.unwrap().base_offset);
            return;
        }
        let outcome = if !random.next_u64().is_multiple_of(8) { Outcome::Abort } else { Outcome::Commit };
        let bytes = Marker { producer, outcome }.to_batch(TimestampMs(1), 0);
        let marker = Produced {
            header: BatchHeader::parse(&bytes).unwrap(),
            bytes,
            stamp: Stamp::Keep,
            order_view: None,
        };
        let last = store.store.append_marker(log, marker).await.unwrap().base_offset;
        let first = self.open.remove(&id).unwrap();
        self.aborted.extend((outcome == Outcome::Abort).then_some((first, producer.id, last)));
    }

    /// Reads as a consumer of committed records does.
    async fn check(&self, log: &Arc<LocalLog>, max: usize) {
        let bounds = log.bounds();
        assert_eq!(
            bounds.last_stable,
            self.open.values().min().map_or(bounds.high_watermark, |it| bounds.log_start.max(*it))
        );
        let mut at = bounds.log_start;
        while at < bounds.last_stable {
            let search =
                log.clone().find_aborted(AbortedSearch::new(at..bounds.last_stable, max)).await.unwrap();
            let end = search.range().end;
            let mut expected = Vec::from_iter(
                self.aborted.iter().filter(|it| it.2 >= at && it.0 < end).map(|it| (it.0, it.1)),
            );
            expected.sort();
            assert!(expected.len() <= max.max(4));
            assert_eq!(search.into_found(), expected, "{at}..{end}");
            let read = conformance::read(log.clone(), ReadRequest { end, ..ReadRequest::new(at, 1 << 20) })
                .await
                .unwrap();
            at = Batches::new(conformance::bytes(&read)).last().unwrap().unwrap().header().next_offset();
            assert!(at <= end && read.more == (at < end), "{at}..{end}");
        }
    }
}

#[tokio::test]
async fn aborted_transactions_survive_starts_and_deletions_and_damage_is_noticed() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let random = SeededRandom::new(1);
    let mut model = Model::default();
    let open = |segment_bytes| {
        let options = Options {
            run_bytes: 2000,
            wal_file_bytes: 1 << 20,
            checkpoint_interval: Duration::from_millis(50),
            ..Options::default()
        };
        let known = KnownLogs { live: [LogId(1)].into(), ..KnownLogs::default() };
        let store = Store::on(Arc::new(RealDisk::new(false)), dir.path(), &known, &options).unwrap();
        let log = store.store.open_log(LogId(1), LogSettings { segment_bytes, ..LogSettings::default() });
        (store, log)
    };
    for (segment_bytes, steps, log_start) in
        [(3000, 300, 0), (3000, 300, 150), (1 << 20, 2500, 333), (3000, 100, 0)]
    {
        let (mut store, log) = open(segment_bytes);
        model.check(&log, 1000).await;
        for _ in 0..steps {
            model.step(&mut store, &log, &random).await;
        }
        store.store.delete_records(&log, Offset(log_start)).await.unwrap();
        model.check(&log, 3).await;
        store.close();
    }

    let files = fs::read_dir(dir.path().join("logs/1")).unwrap().map(|entry| entry.unwrap().path());
    let index = files
        .filter(|path| path.extension().unwrap() == "txnindex")
        .max_by_key(|path| path.metadata().unwrap().len())
        .unwrap();
    let mut bytes = fs::read(&index).unwrap();
    bytes[9] ^= 1;
    // The damage arrives after a check.
    let (store, log) = open(3000);
    let search = || log.clone().find_aborted(AbortedSearch::new(Offset(1000)..Offset(1100), 9));
    search().await.unwrap();
    fs::write(&index, &bytes).unwrap();
    #[cfg(target_os = "linux")]
    crate::eviction::evict(&index, 0, 0);
    assert!(matches!(search().await, Err(ReadError::Damaged { .. })));
    assert!(index.ends_with(&store.store.damage().damage[0].file));
    store.close();
    for damage in [Some(&bytes[..]), Some(&[]), None] {
        damage.map_or_else(|| fs::remove_file(&index), |bytes| fs::write(&index, bytes)).unwrap();
        let (store, log) = open(3000);
        let found = log.clone().find_aborted(AbortedSearch::new(Offset(1000)..Offset(1100), 9)).await;
        assert!(matches!(found, Err(ReadError::Damaged { .. })), "{found:?}");
        store.close();
    }
}

#[tokio::test]
async fn retention_may_delete_the_start_of_an_open_or_aborted_transaction() {
    const NOW: i64 = 1_700_000_000_000;
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::at(NOW));
    // Each batch gets a segment of its own.
    let settings = LogSettings {
        segment_bytes: 100,
        retention_age: Some(Duration::from_secs(3600)),
        ..LogSettings::default()
    };
    let open = || {
        let options = Options {
            run_bytes: 1,
            wal_file_bytes: 1 << 20,
            retention_interval: Duration::from_secs(1),
            ..Options::default()
        };
        let known = KnownLogs { live: [LogId(1)].into(), ..KnownLogs::default() };
        let disk = Arc::new(RealDisk::new(false));
        let store =
            Store::beside(disk, clock.clone(), dir.path(), &known, &options, Box::new(|_| {})).unwrap();
        let log = store.store.open_log(LogId(1), settings.clone());
        (store, log)
    };
    let write = async |store: &mut Store, log: &Arc<LocalLog>, id, sequence, time| {
        let ProducerInstance { id, epoch } = ProducerInstance::new(id, 0);
        let mut batch = BatchBuilder::new().producer(id, epoch, Sequence(sequence)).transactional();
        batch.push(&NewRecord { timestamp: TimestampMs(time), ..NewRecord::default() }).unwrap();
        store.append(log, batch.build().unwrap()).await.unwrap();
    };
    let end = async |store: &Store, log: &Arc<LocalLog>, id, outcome| {
        let bytes = Marker { producer: ProducerInstance::new(id, 0), outcome }.to_batch(TimestampMs(NOW), 0);
        let marker = Produced {
            header: BatchHeader::parse(&bytes).unwrap(),
            bytes,
            stamp: Stamp::Keep,
            order_view: None,
        };
        store.store.append_marker(log, marker).await.unwrap();
    };
    let committed = async |log: &Arc<LocalLog>| {
        Vec::from_iter(
            fixture::transactions::committed(&(log.clone() as _)).await.iter().map(|it| it.base_offset.0),
        )
    };

    // Four transactions begin at the offsets 0 to 3, which are old, and go on at 4 to 7. Two of them end.
    let (mut store, log) = open();
    for (sequence, time) in [(0, 1), (1, NOW)] {
        for id in 0..4 {
            write(&mut store, &log, id, sequence, time).await;
        }
    }
    end(&store, &log, 0, Outcome::Abort).await;
    end(&store, &log, 1, Outcome::Commit).await;
    write(&mut store, &log, 0, 2, NOW).await;
    end(&store, &log, 0, Outcome::Commit).await;
    let is_deleted = async || {
        clock.advance(Duration::from_millis(200));
        log.bounds().log_start == Offset(4) && !dir.path().join(format!("logs/1/{:020}.log", 3)).exists()
    };
    assert!(within(PATIENCE, is_deleted).await);
    assert_eq!(log.bounds().last_stable, Offset(4));
    end(&store, &log, 2, Outcome::Abort).await;
    store.close();

    let (store, log) = open();
    assert_eq!(log.bounds().last_stable, Offset(4), "one transaction is still open");
    end(&store, &log, 3, Outcome::Commit).await;
    assert_eq!(committed(&log).await, [5, 7, 10]);
    store.close();

    let (store, log) = open();
    assert_eq!(committed(&log).await, [5, 7, 10]);
    store.close();
}
