//! Measures the CPU time of the WAL's thread and of the state database's thread at full load. Each exists once, so the inverse
//! is the ceiling of a broker with any number of cores:
//! `cargo bench -p ottla-storage-local --bench ceilings -- [SECONDS]`
//!
//! Clients on a small machine cannot cause such a load, so this program calls the store itself, with thousands of requests at
//! a time. The data lies below the target directory, or in the directory that `OTTLA_BENCH_DIR` names. On a file system in memory,
//! the figures would include copies that a disk does by itself.

use std::{env, fs, sync::Arc, time::Duration};

use ottla_records::{
    BatchBuilder, BatchHeader, LeaderEpoch, LogId, NewRecord, Offset, PartitionIndex, ProducerEpoch,
    ProducerId, Sequence, TimestampMs, TopicId,
};
use ottla_storage::{
    Appender, Clock, LogSettings, OffsetKey, OffsetRow, OffsetStore, Produced, SeededRandom, Stamp,
    SystemClock,
};
use ottla_storage_local::{Environment, KnownLogs, LogStore, Options, RealDisk, StateDb};
use tempfile::TempDir;
use tokio::task::JoinSet;

/// The number of partitions.
const LOGS: u64 = 64;

/// A load of appends.
struct Appends {
    name: &'static str,
    value_bytes: usize,
    /// How many batches are in flight.
    at_once: u64,
    is_idempotent: bool,
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    // Cargo passes an argument of its own.
    let length =
        Duration::from_secs(env::args().skip(1).find_map(|argument| argument.parse().ok()).unwrap_or(3));
    for (name, value_bytes, at_once, is_idempotent) in [
        ("100 B", 100, 8192, false),
        ("100 B, idempotent", 100, 8192, true),
        ("16 KiB, idempotent", 16 << 10, 768, true),
        ("1 MB, idempotent", 1_000_000, 32, true),
    ] {
        append(&Appends { name, value_bytes, at_once, is_idempotent }, length).await;
    }
    commit_offsets(length).await;
}

async fn append(load: &Appends, length: Duration) {
    let dir = new_dir();
    let clock = Arc::new(SystemClock::new());
    let environment = Environment {
        disk: Arc::new(RealDisk::probe(dir.path()).unwrap()),
        clock: clock.clone(),
        random: Arc::new(SeededRandom::new(1)),
        faults: Arc::new(|fault: &str| panic!("{fault}")),
    };
    let store =
        LogStore::open(environment, dir.path(), &KnownLogs::default(), &Options::default(), Box::new(drop))
            .unwrap();
    let logs = Vec::from_iter((1..=LOGS).map(|id| store.open_log(LogId(id), LogSettings::default())));
    let (appender, mut deliveries) = store.appender();
    let value = vec![7; load.value_bytes];
    let end = clock.monotonic() + length;
    let mut count = 0;
    while clock.monotonic() < end {
        let batches = Vec::from_iter((count..count + load.at_once).map(|number| load.batch(number, &value)));
        appender.ready(load.value_bytes * batches.len()).await;
        let in_turn = logs.iter().cycle().skip((count % LOGS) as usize);
        let tickets = Vec::from_iter(in_turn.zip(batches).map(|(log, it)| appender.append(log.clone(), it)));
        let mut unanswered = tickets.len();
        while unanswered > 0 {
            let answers = deliveries.recv().await.unwrap().answers;
            assert!(answers.iter().all(|(_, answer)| answer.as_ref().is_ok_and(|it| !it.duplicate)));
            unanswered -= answers.len();
        }
        count += load.at_once;
    }
    let each = cpu_time("wal").as_secs_f64() / count as f64;
    let gb_per_s = load.batch(0, &value).bytes.len() as f64 / each / 1e9;
    println!("wal, {}: {:.2} us each, {:.0}/s, {gb_per_s:.2} GB/s", load.name, each * 1e6, 1.0 / each);
    store.close();
}

impl Appends {
    /// The batches go to the logs in turn. 16 producers take turns in each.
    fn batch(&self, number: u64, value: &[u8]) -> Produced {
        let mut builder = BatchBuilder::new();
        let in_log = i32::try_from(number / LOGS).unwrap();
        if self.is_idempotent {
            builder =
                builder.producer(ProducerId((in_log % 16).into()), ProducerEpoch(0), Sequence(in_log / 16));
        }
        builder
            .push(&NewRecord { timestamp: TimestampMs(1), value: Some(value), ..NewRecord::default() })
            .unwrap();
        let bytes = builder.build().unwrap();
        Produced { header: BatchHeader::parse(&bytes).unwrap(), bytes, stamp: Stamp::Keep, order_view: None }
    }
}

/// Each of 1,024 groups commits one offset at a time.
async fn commit_offsets(length: Duration) {
    let dir = new_dir();
    let clock = SystemClock::new();
    let db = StateDb::open(&dir.path().join("state.db"), Arc::new(|fault: &str| panic!("{fault}"))).unwrap();
    let groups = Vec::from_iter((0..1024).map(|number| format!("payments-service-{number:05}")));
    let end = clock.monotonic() + length;
    let mut count = 0;
    while clock.monotonic() < end {
        let row = OffsetRow {
            key: OffsetKey { topic: TopicId([1; 16]), partition: PartitionIndex(0) },
            topic_name: "payments".into(),
            offset: Offset(count),
            leader_epoch: LeaderEpoch(3),
            metadata: String::new(),
            committed_at: clock.wall(),
            expires_at: None,
        };
        let commits =
            JoinSet::from_iter(groups.iter().map(|group| db.commit_offsets(group, vec![row.clone()])));
        for committed in commits.join_all().await {
            committed.unwrap();
            count += 1;
        }
    }
    let each = cpu_time("state").as_secs_f64() / count as f64;
    println!("state, one offset: {:.2} us each, {:.0}/s", each * 1e6, 1.0 / each);
    db.close();
}

fn new_dir() -> TempDir {
    tempfile::tempdir_in(env::var("OTTLA_BENCH_DIR").unwrap_or_else(|_| env!("CARGO_TARGET_TMPDIR").into()))
        .unwrap()
}

/// The CPU time of the thread with this name.
fn cpu_time(name: &str) -> Duration {
    let mut threads = fs::read_dir("/proc/self/task").unwrap().map(|thread| thread.unwrap().path());
    let thread =
        threads.find(|it| fs::read_to_string(it.join("comm")).is_ok_and(|it| it.trim_end() == name)).unwrap();
    let statistics = fs::read_to_string(thread.join("schedstat")).unwrap();
    Duration::from_nanos(statistics.split(' ').next().unwrap().parse().unwrap())
}
