//! A fetch gets as much of a partition as it asks for, wherever the records are.

use std::{ops::Range, path::Path, sync::Arc};

use ottla_protocol::{
    ErrorCode, Records,
    messages::fetch::{FetchPartition, FetchRequest, FetchTopic},
};
use ottla_records::Batches;
use ottla_storage::{Clock, ManualClock, SeededRandom, SystemClock};
use ottla_storage_local::{Environment, LocalStorage, Options, RealDisk, Sorting};
use ottla_testing_internal::{Setup, TestBroker, TestClient, eventually};

use crate::support::{Topic, batch, create, produce};

/// 100 of them have a little less than 10 MiB.
const VALUE_BYTES: usize = 100_000;

/// Starts a broker, and writes 100 batches that all leave its memory.
fn filled(dir: &Path, sorting: Sorting, settings: &[&str]) -> (TestBroker, Topic) {
    let environment = Environment {
        disk: Arc::new(RealDisk::probe(dir).unwrap()),
        clock: Arc::new(SystemClock::new()),
        random: Arc::new(SeededRandom::new(1)),
        faults: Arc::new(|fault: &str| panic!("{fault}")),
    };
    let options = Options { sorting, run_bytes: 20_000, wal_file_bytes: 1 << 20, ..Options::default() };
    let storage = LocalStorage::open(environment, dir, &options).unwrap();
    // A fetch stops reading after three seconds. This clock stands still, so a slow machine gives the same response.
    let clock = Arc::new(ManualClock::at(SystemClock::new().wall().0));
    let broker = TestBroker::over(storage, &Setup { settings, clock, ..Setup::default() });
    let mut client = broker.client();
    let large = batch(&[&"x".repeat(VALUE_BYTES)]);
    let topic = create(&mut client, "t", 1);
    (0..100).for_each(|_| _ = produce(&mut client, 13, &topic, 0, &large));
    let log = broker.broker().topics().named("t").unwrap().partitions[0].clone();
    assert!(eventually(|| log.memory().records == 0));
    (broker, topic)
}

/// The base offsets of the whole batches in one response.
fn fetch(
    client: &mut TestClient,
    topic: &Topic,
    (offset, max_bytes): (i64, i32),
    isolation_level: i8,
) -> Vec<i64> {
    let from =
        FetchPartition { fetch_offset: offset, partition_max_bytes: max_bytes, ..FetchPartition::default() };
    let topics =
        vec![FetchTopic { topic: topic.name.into(), partitions: vec![from], ..FetchTopic::default() }];
    let response = client.call(12, &FetchRequest { topics, isolation_level, ..FetchRequest::default() });
    let data = &response.responses[0].partitions[0];
    let (ErrorCode::NONE, Records::Bytes(bytes)) = (data.error_code, &data.records) else {
        panic!("{data:?}")
    };
    assert!(bytes.len() <= max_bytes as usize);
    let whole = Batches::new(bytes.clone()).map_while(Result::ok).inspect(|it| it.check_crc().unwrap());
    whole.map(|it| it.header().base_offset.0).collect()
}

#[test]
fn one_response_has_the_records_of_segments_or_sealed_files_and_the_newest_ones() {
    for sorting in [Sorting::ByLoad, Sorting::Never] {
        let dir = tempfile::tempdir().unwrap();
        let (broker, topic) = filled(dir.path(), sorting, &[]);
        let mut client = broker.client();
        produce(&mut client, 13, &topic, 0, &batch(&["the newest"]));
        for isolation_level in [0, 1] {
            let mut expect = |offsets: Range<i64>, max_bytes| {
                let fetched = fetch(&mut client, &topic, (offsets.start, max_bytes), isolation_level);
                assert_eq!(fetched, Vec::from_iter(offsets), "{sorting:?}");
            };
            expect(2..64, 6 << 20);
            expect(0..101, 16 << 20);
            expect(98..101, 1 << 20);
        }
    }
}

#[test]
fn copies_end_where_the_memory_for_responses_ends() {
    let dir = tempfile::tempdir().unwrap();
    // A quarter of the budget is for responses.
    let (broker, topic) = filled(dir.path(), Sorting::Never, &["memory.budget=33554432"]);
    let offsets = fetch(&mut broker.client(), &topic, (0, 16 << 20), 0);
    assert!((40..90).contains(&offsets.len()), "{}", offsets.len());
    assert_eq!(offsets, Vec::from_iter(0..offsets.len() as i64));
}
