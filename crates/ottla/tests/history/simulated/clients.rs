//! Applications that use `ottla-client`, and record what they ask for and see. No outage is as long as the client's time-outs,
//! so every error is an anomaly.

use std::{
    cell::Cell,
    collections::BTreeMap,
    error::Error,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use futures_util::future::{FutureExt, join_all};
use ottla_client::{
    Kafka, Record,
    config::IsolationLevel,
    consumer::StartAt,
    producer::{Delivery, ProducerBuilder},
};
use ottla_storage::{Clock, SystemClock};
use tokio::{
    runtime::Builder,
    time::{sleep, timeout},
};

use super::network::Network;
use crate::history::{
    connection::Target,
    events::{Batch, Event, History, Isolation, Partition, Poll, RecordId, TxnId},
    run::{Dice, Run},
    workload::{PARTITIONS, READABLE, conclude, create_topics},
};

type Outcome = Result<(), Box<dyn Error>>;

/// The numbers of the producers without transactions, and with them.
const IDEMPOTENT: [u32; 3] = [0, 1, 2];
const TRANSACTIONAL: [u32; 2] = [3, 4];

/// The applications send old data, which a broker would delete without [`KEEP_RECORDS`].
const RECORD_AGE_MS: i64 = 10 * 24 * 3_600_000;
pub const KEEP_RECORDS: &str = "log.retention.ms=-1";

struct Application<'a> {
    network: &'a Arc<Network>,
    history: &'a History,
    dice: Dice,
    is_over: &'a AtomicBool,
    /// Counts the records that it has sent.
    records: Cell<u32>,
}

pub fn prepare(target: Target<'_>) {
    let connection = &mut target.connect();
    connection.set("log.cleaner.backoff.ms", "500").unwrap();
    create_topics(connection);
}

/// Runs the applications until `faults` returns, and until each record has its outcome.
pub fn load<T>(network: &Arc<Network>, history: &History, dice: &Dice, faults: impl FnOnce() -> T) -> T {
    let is_over = &AtomicBool::new(false);
    let own_dice = Dice::new(dice.seed());
    let applications = async move || {
        let start = || Application {
            network,
            history,
            dice: Dice::new(own_dice.seed()),
            is_over,
            records: Cell::new(0),
        };
        let mut all = Vec::from(IDEMPOTENT.map(|number| start().produce(number).boxed_local()));
        all.extend(TRANSACTIONAL.map(|number| start().transact(number).boxed_local()));
        all.extend(
            [Isolation::Committed, Isolation::Uncommitted].map(|it| start().consume(it).boxed_local()),
        );
        for error in join_all(all).await.into_iter().filter_map(Result::err) {
            history.record(Event::WrongAnswer(error.to_string()));
        }
    };
    thread::scope(|scope| {
        scope.spawn(move || {
            Builder::new_current_thread().enable_time().build().unwrap().block_on(applications())
        });
        let result = faults();
        is_over.store(true, Ordering::Relaxed);
        result
    })
}

/// Reads everything, and checks the history.
pub fn check(case: &str, seed: u64, target: Target<'_>, history: History) {
    conclude(&mut target.connect(), &history);
    let events = history.into_events();
    Run::of_seed(seed).check(case, &events);
    assert!(events.iter().any(|event| matches!(event, Event::Written { .. })), "nothing was written");
}

impl Application<'_> {
    async fn goes_on(&self) -> bool {
        sleep(self.dice.time(200)).await;
        !self.is_over.load(Ordering::Relaxed)
    }

    /// A new client, which may ask any broker first.
    fn kafka(&self) -> Result<Kafka, ottla_client::Error> {
        let mut seeds = self.network.seeds();
        let first = self.dice.below(seeds.len());
        seeds.rotate_left(first);
        Kafka::builder(seeds).dialer(self.network.dialer()).build()
    }

    /// With small batches, several are in flight for one partition.
    fn producer(&self, kafka: &Kafka) -> ProducerBuilder {
        kafka.producer().linger(self.dice.time(2)).batch_size(self.dice.pick(&[100, 100, 16 << 10]))
    }

    /// Starts new producers often, because a log treats the first batch of a producer differently.
    async fn produce(self, number: u32) -> Outcome {
        let mut kafka = self.kafka()?;
        let mut producer = self.producer(&kafka).build()?;
        while self.goes_on().await {
            if self.dice.one_in(6) {
                kafka = self.kafka()?;
            }
            if self.dice.one_in(2) {
                producer = self.producer(&kafka).build()?;
            }
            self.send(number, None, |record| producer.try_send(record).map_err(Into::into)).await?;
        }
        Ok(())
    }

    async fn transact(self, number: u32) -> Outcome {
        let mut producer = self
            .producer(&self.kafka()?)
            .transactional_id(format!("p{number}"))
            .build_transactional()
            .await?;
        let mut id = TxnId { producer: number, number: 0 };
        while self.goes_on().await {
            id.number += 1;
            let transaction = producer.begin().await?;
            self.send(number, Some(id), |record| transaction.try_send(record).map_err(Into::into)).await?;
            if self.dice.one_in(4) {
                transaction.abort().await?;
                self.history.record(Event::Aborted(id));
            } else {
                self.history.record(Event::Committing(id));
                transaction.commit().await?;
                self.history.record(Event::Committed(id));
            }
        }
        Ok(producer.close().await?)
    }

    /// The largest records go to the bucket of a cluster.
    fn padding(&self) -> usize {
        if self.dice.one_in(40) { 70_000 } else { self.dice.pick(&[100, 100, 100, 3000]) }
    }

    /// Sends some records to two partitions, and waits for all of them.
    async fn send(
        &self,
        producer: u32,
        txn: Option<TxnId>,
        send: impl Fn(Record) -> Result<Delivery, Box<dyn Error>>,
    ) -> Outcome {
        let partitions = [(); 2].map(|()| self.dice.pick(&PARTITIONS));
        let mut sent = Vec::new();
        for _ in 0..=self.dice.below(6) {
            let id = RecordId { producer, number: self.records.replace(self.records.get() + 1) };
            let partition = self.dice.pick(&partitions);
            let padding = self.padding();
            let batch = Batch { partition, txn, records: vec![id], padding };
            let mut record = Record::new(partition.0)
                .partition(partition.1)
                .key(id.key().to_vec())
                .header("id", id.to_header());
            record = record.timestamp(SystemClock::new().wall().0 - RECORD_AGE_MS);
            record.value = (!batch.is_tombstone(id)).then(|| vec![b'.'; padding].into());
            self.history.record(Event::Sending(batch.clone()));
            sent.push((batch, send(record)?));
            sleep(self.dice.time(self.dice.pick(&[0, 3, 3, 300]))).await;
        }
        let mut last = BTreeMap::new();
        for (batch, delivery) in sent {
            let offset = delivery.await?.offset.ok_or("a record has no offset")?;
            if let Some(earlier) = last.insert(batch.partition, offset).filter(|earlier| *earlier >= offset) {
                self.history.record(Event::WrongAnswer(format!(
                    "{batch:?} at {offset} has overtaken the record at {earlier}"
                )));
            }
            self.history.record(Event::Written { batch, offset });
        }
        Ok(())
    }

    async fn consume(self, isolation: Isolation) -> Outcome {
        let level = match isolation {
            Isolation::Committed => IsolationLevel::ReadCommitted,
            Isolation::Uncommitted => IsolationLevel::ReadUncommitted,
        };
        let mut consumer = self.kafka()?.consumer().isolation_level(level).build()?;
        consumer.assign(READABLE.map(|(topic, index)| (topic, index, StartAt::Earliest)));
        let mut positions = BTreeMap::<Partition, i64>::new();
        while !self.is_over.load(Ordering::Relaxed) {
            let Ok(received) = timeout(Duration::from_millis(500), consumer.recv_batch()).await else {
                continue;
            };
            let received = received?;
            let partition =
                READABLE.into_iter().find(|it| *it == (&**received.topic(), received.partition())).unwrap();
            let records = received.iter().map(|record| {
                (record.offset(), RecordId::from_header(record.headers().next().unwrap().value.unwrap()))
            });
            let passed =
                positions.insert(partition, received.next_offset()).unwrap_or(0)..received.next_offset();
            self.history.record(Event::Polled(Poll {
                partition,
                isolation,
                passed,
                records: records.collect(),
            }));
        }
        Ok(())
    }
}
