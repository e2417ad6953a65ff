//! A seeded sample of ordinary use with our own client. `compat/ordinary-use` has all clients and sizes.
//!
//! In each case all records arrive, a bystander gets its metadata, and the broker keeps to its budget.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use ottla_client::{Kafka, Record, admin::NewTopic, block_on, config::Compression, consumer::StartAt};
use ottla_protocol::messages::{
    fetch::{FetchPartition, FetchRequest, FetchTopic},
    metadata::MetadataRequest,
};
use ottla_storage::{Clock, Random, SeededRandom, SystemClock};
use ottla_sweep::amount;
use ottla_testing_internal::{TestClient, request_frame, time_limit};

use super::{
    process::{Ottla, dir},
    produce,
};

/// More than the memory for responses at the smallest budget, three times over.
const BYTES: usize = 26_000_000;
/// A debug build cannot move more small records in time.
const RECORDS_MAX: usize = 10_000;
const PATIENCE: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug)]
struct Case {
    budget_mib: usize,
    partitions: usize,
    record_bytes: usize,
    codec: Compression,
    clients: usize,
    is_behind: bool,
    has_suspended_peers: bool,
}

/// Consumers that catch up on fresh records used to wait for each other's memory.
#[test]
fn consumers_catch_up_at_the_smallest_budget() {
    let partitions = 100;
    let record_bytes = 100_000;
    let codec = Compression::None;
    Case {
        budget_mib: 32,
        partitions,
        record_bytes,
        codec,
        clients: 1,
        is_behind: true,
        has_suspended_peers: true,
    }
    .run();
}

#[test]
fn random_cases() {
    let cases = amount("OTTLA_ORDINARY_CASES", 1, 3);
    for seed in 0..cases {
        let random = SeededRandom::new(seed);
        let pick = |count: usize| random.next_u64() as usize % count;
        let codecs =
            [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
        let case = Case {
            budget_mib: [32, 128, 256][pick(3)],
            partitions: [1, 100, 1000][pick(3)],
            record_bytes: [100, 10_000, 1_000_000][pick(3)],
            codec: codecs[pick(5)],
            clients: [1, 5, 20][pick(3)],
            is_behind: pick(2) == 0,
            has_suspended_peers: pick(2) == 0,
        };
        case.run();
    }
}

impl Case {
    fn run(self) {
        let dir = dir();
        let broker = Ottla::start(dir.path(), &["--memory", &format!("{}MiB", self.budget_mib)]);
        let kafka = || Kafka::builder([broker.addresses[0].to_string()]).build().unwrap();
        let topic = NewTopic::new("load").partitions(self.partitions as i32);
        block_on(kafka().admin().create_topics([topic])).unwrap().remove(0).1.unwrap();
        let is_over = AtomicBool::new(false);
        let (slowest, peak) = thread::scope(|scope| {
            let bystander = scope.spawn(|| watch(&broker, &is_over));
            let load = scope.spawn(|| {
                thread::scope(|scope| {
                    let producers = Vec::from_iter(
                        (0..self.clients).map(|it| scope.spawn(move || self.produce(&kafka(), it))),
                    );
                    if self.is_behind {
                        producers.into_iter().for_each(|producer| producer.join().unwrap());
                    }
                    let _peers = self.has_suspended_peers.then(|| self.suspended_peers(&broker));
                    let readers = (0..self.clients.min(self.partitions))
                        .map(|it| scope.spawn(move || self.read(&kafka(), it)));
                    Vec::from_iter(readers).into_iter().for_each(|reader| reader.join().unwrap());
                });
            });
            let load = load.join();
            is_over.store(true, Ordering::Relaxed);
            assert!(load.is_ok(), "{self:?}");
            bystander.join().unwrap()
        });
        assert!(slowest < time_limit(Duration::from_secs(1)), "{self:?}: Metadata took {slowest:?}");
        // The pages of a debug binary are not counted.
        assert!(peak < (self.budget_mib + 16) << 20, "{self:?}: the broker took {peak} bytes");
    }

    fn records(self) -> usize {
        (BYTES / self.record_bytes).min(RECORDS_MAX)
    }

    fn value(self, number: usize) -> Vec<u8> {
        format!("{number:010}").repeat(self.record_bytes / 10).into()
    }

    /// Sends the records of one client. Record `n` goes to partition `n` modulo their number.
    fn produce(self, kafka: &Kafka, client: usize) {
        let producer = kafka.producer().compression(self.codec).build().unwrap();
        let deliveries = (client..self.records()).step_by(self.clients).map(|number| {
            let record =
                Record::new("load").partition((number % self.partitions) as i32).value(self.value(number));
            block_on(producer.enqueue(record)).unwrap()
        });
        Vec::from_iter(deliveries).into_iter().for_each(|delivery| drop(block_on(delivery).unwrap()));
    }

    /// Reads the partitions of one client, until each of their records has arrived.
    fn read(self, kafka: &Kafka, client: usize) {
        let is_own = |number: &usize| number % self.partitions % self.clients == client;
        let mut consumer = kafka.consumer().build().unwrap();
        consumer.assign((0..self.partitions).filter(is_own).map(|it| ("load", it as i32, StartAt::Earliest)));
        let expected = Vec::from_iter((0..self.records()).filter(is_own));
        let mut numbers = Vec::new();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        while numbers.len() < expected.len() {
            let record = runtime.block_on(async { tokio::time::timeout(PATIENCE, consumer.recv()).await });
            let record = record.expect("the consumer hangs").unwrap();
            let value = record.value().unwrap();
            let number = str::from_utf8(&value[..10]).unwrap().parse().unwrap();
            assert!(value == self.value(number), "record {number} is damaged");
            numbers.push(number);
        }
        numbers.sort();
        assert_eq!(numbers, expected);
    }

    /// Connections that stop within a request, or never read their response.
    fn suspended_peers(self, broker: &Ottla) -> Vec<TestClient> {
        let from =
            |partition| FetchPartition { partition, partition_max_bytes: 1 << 20, ..Default::default() };
        let partitions = (0..self.partitions as i32).map(from).collect();
        let topics = vec![FetchTopic { topic: "load".into(), partitions, ..FetchTopic::default() }];
        let fetch =
            request_frame(1, 4, &FetchRequest { max_bytes: 50 << 20, topics, ..FetchRequest::default() });
        let upload = request_frame(1, 9, &produce("other", &[&"x".repeat(1_000_000)]));
        let peer = |bytes: &&[u8]| {
            let mut client = broker.client();
            client.write(bytes);
            client
        };
        [&fetch[..], &upload[..20_000]].repeat(3).iter().map(peer).collect()
    }
}

/// Asks for metadata until the load is over. Returns the longest wait, and the broker's peak of anonymous memory.
fn watch(broker: &Ottla, is_over: &AtomicBool) -> (Duration, usize) {
    let mut client = broker.client();
    let clock = SystemClock::new();
    let mut slowest = Duration::ZERO;
    let mut peak = 0;
    while !is_over.load(Ordering::Relaxed) {
        let begun = clock.monotonic();
        let metadata = client.call(9, &MetadataRequest { topics: None, ..Default::default() });
        assert!(metadata.topics.iter().any(|topic| topic.name.as_deref() == Some("load")));
        slowest = slowest.max(clock.monotonic() - begun);
        if cfg!(target_os = "linux") {
            peak = peak.max(broker.anonymous_bytes());
        }
        thread::park_timeout(Duration::from_millis(100));
    }
    (slowest, peak)
}
