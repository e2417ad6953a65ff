//! A service whose producers and consumers share one client, and the rates that they reach in each partition.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_client::{
    Kafka, Producer, Record, TransactionalProducer,
    config::GroupProtocol,
    consumer::{self, StartAt},
};
use parking_lot::Mutex;
use tokio::{
    task::JoinSet,
    time::{interval, sleep},
};

/// One producer writes the first two topics, a second producer the third, and a transactional one the last.
pub const TOPICS: [&str; 4] = ["orders", "audit", "events", "payments"];
pub const PARTITIONS: i32 = 3;
/// Nobody writes this topic, so fetches for it wait at the brokers.
pub const IDLE_TOPIC: &str = "idle";
/// A single failed partition fills its part of this budget within 15 s.
pub const BUDGET: usize = 2 << 20;

/// Records per second and partition.
const RATE: u32 = 4;
static VALUE: [u8; 10_000] = [7; 10_000];

/// The choices of a service's author.
#[derive(Debug)]
pub struct Design {
    pub group: String,
    pub protocol: GroupProtocol,
    /// Whether a producer's task waits for memory, or drops its record.
    pub waits: bool,
    pub idle_consumers: u64,
    /// The only partition of "payments" that gets records.
    pub payments: i32,
    pub delivery_timeout: Duration,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Role {
    Producer,
    /// Each topic has its own consumer.
    Consumer,
    /// One member of a group reads all topics.
    Member,
}

/// The records of one partition that pass one role.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Flow {
    pub role: Role,
    pub topic: &'static str,
    pub partition: i32,
}

/// The number of delivered or received records of each flow.
pub type Totals = BTreeMap<Flow, u32>;

/// Dropping it ends its tasks.
pub struct Service {
    meter: Meter,
    tasks: JoinSet<()>,
}

#[derive(Clone, Default)]
struct Meter(Arc<Mutex<Totals>>);

impl Service {
    /// Returns when every flow has had a record, and a backlog of the start has had time to drain.
    pub async fn start(kafka: &Kafka, design: &Design) -> Self {
        let mut service = Self { meter: Meter::default(), tasks: JoinSet::new() };
        service.start_producers(kafka, design).await;
        service.start_consumers(kafka, design).await;
        for _ in 0..60 {
            let has_started = service.totals().values().all(|total| *total > 0);
            sleep(Duration::from_secs(1)).await;
            if has_started {
                return service;
            }
        }
        panic!("the service does not start: {:?}", service.totals());
    }

    pub fn totals(&self) -> Totals {
        self.meter.0.lock().clone()
    }

    async fn start_producers(&mut self, kafka: &Kafka, design: &Design) {
        let builder =
            || kafka.producer().delivery_timeout(design.delivery_timeout).drop_grace(Duration::ZERO);
        let transactional = builder().transactional_id(&design.group).build_transactional().await.unwrap();
        let flow = self.meter.add("payments", design.payments);
        self.tasks.spawn(transact(transactional, flow, self.meter.clone()));
        let first = builder().build().unwrap();
        let second = builder().build().unwrap();
        for (topic, producer) in TOPICS.into_iter().zip([&first, &first, &second]) {
            for partition in 0..PARTITIONS {
                let flow = self.meter.add(topic, partition);
                self.tasks.spawn(produce(producer.clone(), flow, design.waits, self.meter.clone()));
            }
        }
    }

    /// The consumers go on after an error, because a failed partition may cause one.
    async fn start_consumers(&mut self, kafka: &Kafka, design: &Design) {
        // A fetch has the same part of the budget as with the defaults.
        let builder = || kafka.consumer().fetch_max_bytes(BUDGET / 8).max_partition_fetch_bytes(BUDGET / 64);
        for topic in TOPICS.into_iter().chain((0..design.idle_consumers).map(|_| IDLE_TOPIC)) {
            let mut consumer = builder().build().unwrap();
            let meter = self.meter.clone();
            consumer.assign((0..PARTITIONS).map(|partition| (topic, partition, StartAt::Earliest)));
            self.tasks.spawn(async move {
                loop {
                    meter.receive(Role::Consumer, consumer.recv().await).await;
                }
            });
        }
        let member = builder().group_id(&design.group).group_protocol(design.protocol).auto_ack(true);
        let mut member = member.subscribe(TOPICS).unwrap();
        let meter = self.meter.clone();
        self.tasks.spawn(async move {
            loop {
                meter.receive(Role::Member, member.recv().await).await;
            }
        });
    }
}

/// The flows that had less than nine tenths of their rate between two totals, with their percentages.
pub fn slow_flows(before: &Totals, after: &Totals, seconds: u32) -> Vec<(Flow, u32)> {
    let percentages =
        after.iter().map(|(flow, total)| (*flow, 100 * (total - before[flow]) / (RATE * seconds)));
    percentages.filter(|(_, percentage)| *percentage < 90).collect()
}

impl Meter {
    /// Adds the flows of a partition, and returns that of its producer.
    fn add(&self, topic: &'static str, partition: i32) -> Flow {
        let flows =
            [Role::Producer, Role::Consumer, Role::Member].map(|role| Flow { role, topic, partition });
        self.0.lock().extend(flows.map(|flow| (flow, 0)));
        flows[0]
    }

    fn count(&self, flow: Flow) {
        *self.0.lock().get_mut(&flow).expect("only the service writes") += 1;
    }

    async fn receive(&self, role: Role, received: Result<consumer::Record, ottla_client::Error>) {
        let Ok(record) = received else { return sleep(Duration::from_millis(1)).await };
        let topic = TOPICS.into_iter().find(|topic| **topic == **record.topic()).expect("a known topic");
        self.count(Flow { role, topic, partition: record.partition() });
    }
}

impl Flow {
    fn record(self) -> Record {
        Record::new(self.topic).partition(self.partition).value(Bytes::from_static(&VALUE))
    }
}

async fn produce(producer: Producer, flow: Flow, waits: bool, meter: Meter) {
    let mut ticks = interval(Duration::from_secs(1) / RATE);
    loop {
        ticks.tick().await;
        let accepted =
            if waits { producer.enqueue(flow.record()).await } else { producer.try_send(flow.record()) };
        let (Ok(delivery), meter) = (accepted, meter.clone()) else { continue };
        tokio::spawn(async move {
            if delivery.await.is_ok() {
                meter.count(flow);
            }
        });
    }
}

/// Each transaction has the records that have become due since the last.
async fn transact(mut producer: TransactionalProducer, flow: Flow, meter: Meter) {
    let period = Duration::from_secs(1) / RATE;
    let mut due = tokio::time::Instant::now();
    while let Ok(transaction) = producer.begin().await {
        let mut accepted = 0;
        while due <= tokio::time::Instant::now() {
            due += period;
            accepted += u32::from(transaction.try_send(flow.record()).is_ok());
        }
        if transaction.commit().await.is_ok() {
            (0..accepted).for_each(|_| meter.count(flow));
        }
        tokio::time::sleep_until(due).await;
    }
}
