//! Producers that write numbered records to every broker, and consumers that follow them.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use ottla_client::{Kafka, Record, consumer::StartAt};
use ottla_testing_internal::{PATIENCE, eventually};
use tokio::{runtime::Builder, time::sleep};

use super::deployment::Deployment;

/// Each topic with the size of its values, and the pause between two of them. Large ones go to the bucket.
const TOPICS: [(&str, usize, Duration); 2] =
    [("small", 100, Duration::from_millis(50)), ("large", 100_000, Duration::from_millis(20))];
const PARTITIONS: i32 = 3;
/// A frozen broker gives no answer at all, so the client's time-out decides how long it waits for one.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// One partition.
struct PartitionLoad {
    topic: &'static str,
    partition: i32,
    size: usize,
    pause: Duration,
    acknowledged: AtomicU64,
    read: AtomicU64,
    /// The longest wait for an acknowledgement, in milliseconds.
    stall: AtomicU64,
}

pub struct Load {
    partition_loads: Arc<Vec<PartitionLoad>>,
    is_over: Arc<AtomicBool>,
    clients: JoinHandle<()>,
}

/// The longest waits for an acknowledgement.
#[derive(Clone, Copy, Debug)]
pub struct Stall {
    pub small: Duration,
    pub all: Duration,
}

impl Load {
    pub fn start(deployment: &Deployment) -> Self {
        let mut partition_loads = Vec::new();
        for (topic, size, pause) in TOPICS {
            deployment.ask(0, &format!("topic create {topic} --partitions {PARTITIONS}"));
            let zero = || AtomicU64::new(0);
            let partition_load = |partition| PartitionLoad {
                topic,
                partition,
                size,
                pause,
                acknowledged: zero(),
                read: zero(),
                stall: zero(),
            };
            partition_loads.extend((0..PARTITIONS).map(partition_load));
        }
        let partition_loads = Arc::new(partition_loads);
        let is_over = Arc::new(AtomicBool::new(false));
        let addresses = deployment.addresses();
        let clients = thread::spawn({
            let partition_loads = partition_loads.clone();
            let is_over = is_over.clone();
            move || {
                let each =
                    partition_loads.iter().map(|partition_load| partition_load.run(&addresses, &is_over));
                Builder::new_current_thread().enable_all().build().unwrap().block_on(join_all(each));
            }
        });
        let load = Self { partition_loads, is_over, clients };
        load.await_progress();
        load
    }

    /// Waits until each partition has carried a new record. Returns the stalls since the last call.
    pub fn await_progress(&self) -> Stall {
        for partition_load in self.partition_loads.iter() {
            let goal = partition_load.acknowledged.load(SeqCst) + 2;
            assert!(
                eventually(|| {
                    assert!(!self.clients.is_finished(), "a client has failed");
                    partition_load.read.load(SeqCst) >= goal
                }),
                "{}-{} carries records",
                partition_load.topic,
                partition_load.partition
            );
        }
        let stalls = Vec::from_iter(
            self.partition_loads
                .iter()
                .map(|partition_load| Duration::from_millis(partition_load.stall.swap(0, SeqCst))),
        );
        Stall {
            small: *stalls[..PARTITIONS as usize].iter().max().unwrap(),
            all: *stalls.iter().max().unwrap(),
        }
    }

    /// Stops the producers, and reads everything once more. Returns the number of records.
    pub fn finish(self) -> u64 {
        self.is_over.store(true, SeqCst);
        self.clients.join().unwrap();
        self.partition_loads.iter().map(|partition_load| partition_load.acknowledged.load(SeqCst)).sum()
    }
}

impl PartitionLoad {
    fn value(&self, number: u64) -> Vec<u8> {
        number.to_be_bytes().repeat(self.size / 8)
    }

    async fn run(&self, addresses: &[SocketAddr], is_over: &AtomicBool) {
        let client = || {
            let builder =
                Kafka::builder(addresses.iter().map(ToString::to_string)).request_timeout(REQUEST_TIMEOUT);
            builder.connect_timeout(REQUEST_TIMEOUT).on_current_runtime().build().unwrap()
        };
        let producer = client().producer().delivery_timeout(PATIENCE * 2).build().unwrap();
        let write = async {
            for number in (0..).take_while(|_| !is_over.load(SeqCst)) {
                let record = Record::new(self.topic).partition(self.partition);
                let began = Instant::now();
                let offset = producer.send(record.value(self.value(number))).await.unwrap().offset;
                assert_eq!(offset, Some(number as i64), "a record of {} is missing or doubled", self.topic);
                self.stall.fetch_max(began.elapsed().as_millis() as u64, SeqCst);
                self.acknowledged.store(number + 1, SeqCst);
                sleep(self.pause).await;
            }
        };
        tokio::select! {
            () = write => {}
            () = self.read(client(), u64::MAX) => {}
        }
        self.read(client(), self.acknowledged.load(SeqCst)).await;
    }

    /// Reads this many records from the start.
    async fn read(&self, client: Kafka, count: u64) {
        let mut consumer = client.consumer().build().unwrap();
        consumer.assign([(self.topic, self.partition, StartAt::Earliest)]);
        for number in 0..count {
            let record = consumer.recv_timeout(PATIENCE).await.unwrap().expect("a record is missing");
            assert_eq!(record.offset(), number as i64);
            assert!(
                record.value() == Some(&self.value(number)),
                "record {number} of {} has changed",
                self.topic
            );
            self.read.store(number + 1, SeqCst);
        }
    }
}
