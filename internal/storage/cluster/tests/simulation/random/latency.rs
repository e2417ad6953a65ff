//! After any disturbance, the latency of a steady producer returns to its earlier value. These runs have the default sizes.

use std::{cell::Cell, collections::VecDeque, time::Duration};

use ottla_records::{LogId, ProducerInstance};
use ottla_storage::{Produced, Random, SeededRandom, Ticket};
use ottla_storage_sim::SimHost;
use tokio::time::{Instant, sleep};

use super::neighbours::{TROUBLES, Trouble, trouble};
use crate::simulation::broker::{Broker, build, builder, cluster, millis, options, seconds};

const UPLOAD_TIME: Duration = millis(100);
const BATCH_BYTES_MAX: f64 = 1e6;
const RECOVERY_MAX: Duration = seconds(60);
const OUTAGES: &[Trouble] = &[
    ("the database is away", |host, is_on| host.set_reaches_database(!is_on)),
    ("the bucket is away", |host, is_on| host.set_reaches_bucket(!is_on)),
    ("the broker is frozen", SimHost::set_frozen),
];

/// The records for one log, which the application creates at a steady rate.
struct Partition {
    log: LogId,
    bytes_per_second: f64,
    /// The time of the first record that is in no batch yet.
    unsent_since: Instant,
    sequence: i32,
}

struct Request {
    log: LogId,
    batch: Produced,
    /// The time of its first record.
    created_at: Instant,
}

/// Idempotent librdkafka: five requests in flight, each with all that one partition has gathered.
struct Producer<'a> {
    broker: &'a Broker,
    partitions: VecDeque<Partition>,
    window: VecDeque<(Request, Ticket)>,
}

impl Producer<'_> {
    /// Produces for a second, and returns the median latency.
    async fn median(&mut self) -> Duration {
        let began = Instant::now();
        let mut latencies = Vec::new();
        while began.elapsed() < seconds(1) {
            while self.window.len() < 5 {
                let request = self.next_request();
                self.send(request).await;
            }
            if (&mut self.window[0].1).await.is_ok() {
                latencies.extend(self.window.pop_front().map(|(request, _)| request.created_at.elapsed()));
                continue;
            }
            sleep(millis(100)).await;
            for (request, _) in std::mem::take(&mut self.window) {
                self.send(request).await;
            }
        }
        latencies.sort();
        latencies.get(latencies.len() / 2).copied().unwrap_or(Duration::MAX)
    }

    fn next_request(&mut self) -> Request {
        self.partitions.rotate_left(1);
        let Partition { log, bytes_per_second, unsent_since, sequence } = &mut self.partitions[0];
        let created_at = *unsent_since;
        let bytes = (created_at.elapsed().as_secs_f64() * *bytes_per_second).min(BATCH_BYTES_MAX);
        let batch = build(builder(ProducerInstance::new(1, 0), *sequence), 0, bytes as usize, 2);
        *unsent_since += Duration::from_secs_f64(bytes / *bytes_per_second);
        *sequence += batch.header.record_count;
        Request { log: *log, batch, created_at }
    }

    async fn send(&mut self, request: Request) {
        self.broker.appender.ready(request.batch.bytes.len()).await;
        let ticket = self.broker.append(request.log, request.batch.clone());
        self.window.push_back((request, ticket));
    }
}

/// Fails with a description if the latency stays high.
pub(super) async fn run(seed: u64) -> Result<(), String> {
    let random = SeededRandom::new(seed);
    let pick = |choices: [u32; 3]| choices[random.next_u64() as usize % 3];
    let count = pick([8, 30, 100]);
    let megabytes = pick([3, 5, 8]);
    let skew = pick([1, 2, 5]);
    let time = pick([2, 5, 14]);
    let fault = *OUTAGES.iter().chain(TROUBLES).cycle().nth(seed as usize).unwrap();
    let (cluster, topic) = cluster(count).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    broker.host.set_object_delay(UPLOAD_TIME);
    let weights = Vec::from_iter((0..count).map(|_| f64::from(pick([1, 1, skew]))));
    let unit = f64::from(megabytes) * 1e6 / weights.iter().sum::<f64>();
    let partition = |(log, weight): (&LogId, f64)| Partition {
        log: *log,
        bytes_per_second: weight * unit,
        unsent_since: Instant::now(),
        sequence: 0,
    };
    let partitions = topic.logs.iter().zip(weights).map(partition).collect();
    let mut producer = Producer { broker: &broker, partitions, window: VecDeque::new() };
    let normal = producer.median().await;
    let ended_at = Cell::new(None);

    let disturb = async {
        trouble(std::slice::from_ref(&broker.host), fault, seconds(time.into())).await;
        broker.host.set_object_delay(UPLOAD_TIME);
        ended_at.set(Some(Instant::now()));
    };
    let recover = async {
        let mut good_seconds = 0;
        while good_seconds < 3 {
            let median = producer.median().await;
            let Some(ended_at) = ended_at.get() else { continue };
            good_seconds = if median <= normal * 3 / 2 { good_seconds + 1 } else { 0 };
            if ended_at.elapsed() > RECOVERY_MAX {
                let load = format!("{megabytes} MB/s to {count} partitions");
                return Err(format!("{load}, {} for {time} s: {median:?} instead of {normal:?}", fault.0));
            }
        }
        Ok(())
    };
    let ((), outcome) = tokio::join!(disturb, recover);
    broker.host.kill();
    outcome
}
