//! Each fault raises its condition, and no other. The condition ends with the fault.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use async_trait::async_trait;
use futures_util::future::try_join_all;
use ottla_records::{Offset, ProducerInstance};
use ottla_storage::{LogSettings, PeerService, ReadRequest, Storage};
use ottla_storage_cluster::{
    Environment, Options,
    meta::{Database, Lost, Meta},
    objects::IncarnationId,
};
use ottla_storage_sim::{Faults, SimHost};
use tokio::time::{advance, sleep};

use super::{
    broker::{Broker, LARGE, batch, build, builder, cluster, millis, options, seconds, tiny},
    upkeep::fill,
    warnings,
};

#[tokio::test(start_paused = true)]
async fn a_rolling_restart_raises_nothing() {
    for has_bucket in [true, false] {
        warnings::collect();
        let (cluster, topic) = cluster(16).await;
        let cluster = if has_bucket { cluster } else { cluster.without_bucket() };
        cluster.set_faults(Faults { latency: millis(10), ..Faults::default() });
        let mut brokers = Vec::<Broker>::new();
        for id in [1, 2, 3, 1, 2, 3] {
            if brokers.len() == 3 {
                brokers.remove(0).storage.close().await.unwrap();
            }
            brokers.push(Broker::start(&cluster, &topic, tiny(id)).await);
            for (number, log) in topic.logs.iter().enumerate() {
                // A log can be between two owners.
                let _ = brokers[0].append_anywhere(*log, batch(number, 900)).await;
            }
        }
        sleep(seconds(20)).await;
        assert_eq!(Vec::from_iter(brokers.iter().map(Broker::conditions)), [""; 3]);
        assert_eq!(warnings::count(""), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_without_the_database_shows_on_both_sides() {
    let (cluster, topic) = cluster(1).await;
    let cut = Broker::start(&cluster, &topic, options(1)).await;
    let other = Broker::start(&cluster, &topic, options(2)).await;
    cut.host.set_reaches_database(false);
    other.await_conditions("broker-lost").await;
    cut.await_conditions("left-cluster").await;
    cut.host.set_reaches_database(true);
    other.await_conditions("").await;
    assert_eq!(cut.conditions(), "left-cluster", "the error may come back at once");
    cut.await_conditions("").await;
}

#[tokio::test(start_paused = true)]
async fn uploads_that_fail_show_although_the_tests_succeed() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    cluster.set_faults(Faults { damage: 1.0, ..Faults::default() });
    let stuck = broker.append(topic.logs[0], batch(1, LARGE));
    broker.await_conditions("bucket-fails").await;
    stuck.await.unwrap_err();
    cluster.set_faults(Faults::default());
    broker.await_conditions("").await;
    broker.write(topic.logs[0], batch(1, LARGE)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn credentials_that_are_not_renewed_show_before_the_bucket_fails() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    for (fails, expected) in [(true, "bucket-credentials-not-renewed"), (false, "")] {
        broker.host.set_fails_renewals(fails);
        broker.await_conditions(expected).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_segment_shows_until_it_returns_or_its_records_are_deleted() {
    for is_restored in [true, false] {
        let (cluster, topic) = cluster(1).await;
        let broker = Broker::start(&cluster, &topic, tiny(1)).await;
        let log = topic.logs[0];
        fill(&broker, log).await;
        sleep(seconds(15)).await;
        broker.storage.close().await.unwrap();
        let broker = Broker::start(&cluster, &topic, tiny(1)).await;
        let key = &cluster.keys()[0];
        let bytes = cluster.replace_object(key, None);
        broker.read(log, ReadRequest::new(Offset(0), 1)).await.unwrap_err();
        sleep(seconds(30)).await;
        assert_eq!(broker.conditions(), "objects-damaged");
        if is_restored {
            cluster.replace_object(key, bytes);
        } else {
            broker.storage.delete_records(&broker.logs[&log], Offset(20)).await.unwrap();
        }
        broker.await_conditions("").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_object_shows_without_a_reader() {
    // A row has a copy of its directory, so only a merge misses the object.
    for partitions in [1, 400] {
        let (cluster, topic) = cluster(partitions).await;
        let uploading = Options { inline_bytes_per_second: 0, ..options(1) };
        let broker = Broker::start(&cluster, &topic, uploading).await;
        for number in 0..2 {
            try_join_all(topic.logs.iter().map(|log| broker.append(*log, batch(number, 10)))).await.unwrap();
        }
        sleep(seconds(2)).await;
        broker.storage.close().await.unwrap();
        let key = cluster.keys().pop().unwrap();
        let bytes = cluster.replace_object(&key, None);
        let broker = Broker::start(&cluster, &topic, tiny(1)).await;
        broker.await_conditions("objects-damaged").await;
        if let [log] = &topic.logs[..] {
            broker.logs[log]
                .set_settings(LogSettings { retention_age: Some(seconds(1)), ..LogSettings::default() });
            broker.await_conditions("objects-damaged retention-fails").await;
        }
        cluster.replace_object(&key, bytes);
        broker.await_conditions("").await;
    }
}

#[tokio::test(start_paused = true)]
async fn calls_that_keep_timing_out_show_until_an_answer_comes() {
    let (cluster, topic) = cluster(1).await;
    let caller = Broker::start(&cluster, &topic, options(1)).await;
    let other = Broker::start(&cluster, &topic, options(2)).await;
    for (loses_calls, expected) in [(true, ""), (true, "broker-does-not-answer"), (false, "")] {
        other.host.set_loses_calls(loses_calls);
        // Nobody serves this call, but a refusal is an answer too.
        caller.cluster().ask(2, PeerService::Engine, "".into(), seconds(10)).await.unwrap_err();
        sleep(seconds(1)).await;
        assert_eq!(caller.conditions(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_and_forgotten_producers_end_with_time() {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let backup = cluster.backup();
    broker.storage.close().await.unwrap();
    cluster.restore(backup);
    let broker = Broker::start(&cluster, &topic, Options { memory_bytes: 200_000, ..options(1) }).await;
    broker.cluster().set_takeover_code(super::identity::code(&broker).as_deref());
    broker.await_conditions("database-restored").await;
    for id in (0..).take_while(|_| broker.storage.metrics().forgotten_producers == 0) {
        broker.write(topic.logs[0], build(builder(ProducerInstance::new(id, 0), 0), 0, 10, 1)).await.unwrap();
    }
    broker.storage.close().await.unwrap();
    for (time, expected) in
        [(0, "database-restored too-many-producers"), (600, "database-restored"), (25 * 3600, "")]
    {
        advance(seconds(time)).await;
        assert_eq!(broker.conditions(), expected);
    }
}

/// A database with the troubles that only Postgres has.
#[derive(Debug)]
struct TroubledDatabase {
    host: SimHost,
    is_troubled: AtomicBool,
}

#[async_trait]
impl Database for TroubledDatabase {
    fn servers(&self) -> usize {
        1
    }

    fn is_full(&self) -> bool {
        self.is_troubled.load(Ordering::Relaxed)
    }

    fn absent_standby(&self) -> Option<Lost> {
        self.is_full().then(|| Lost::absent_standby("*"))
    }

    fn has_long_queue(&self) -> bool {
        self.is_full()
    }

    async fn keep_reserve(&self) -> Result<(), Lost> {
        if self.is_full() { Err(Lost("permission denied".into())) } else { Ok(()) }
    }

    async fn connect_to(&self, server: usize, id: IncarnationId) -> Result<Option<Arc<dyn Meta>>, Lost> {
        self.host.connect_to(server, id).await
    }
}

#[tokio::test(start_paused = true)]
async fn the_troubles_of_the_database_show_while_they_last() {
    let (cluster, topic) = cluster(1).await;
    let host = cluster.without_bucket().host();
    let database = Arc::new(TroubledDatabase { host: host.clone(), is_troubled: true.into() });
    let environment = Environment { database: database.clone(), ..host.environment() };
    let broker = Broker::with(host, environment, &topic, options(1)).await.unwrap();
    broker
        .await_conditions(
            &["bucket-fails", "database-lacks-reserve", "database-lacks-standby", "database-queue-grows"]
                .join(" "),
        )
        .await;
    database.is_troubled.store(false, Ordering::Relaxed);
    broker.await_conditions("").await;
}
