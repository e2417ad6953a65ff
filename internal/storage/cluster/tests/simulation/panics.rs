//! Bugs in a task of the storage, or in a peer.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use ottla_records::TimestampMs;
use ottla_storage::{AppendError, Clock, Produced, SHARDS, Storage};
use ottla_storage_cluster::Environment;
use ottla_storage_sim::SimHost;
use ottla_testing_internal::within;
use tokio::time::timeout;

use super::broker::{Broker, LARGE, batch, cluster, options, seconds};

/// Panics once, when it is told to.
#[derive(Debug)]
struct BrokenClock(SimHost, AtomicBool);

impl Clock for BrokenClock {
    fn wall(&self) -> TimestampMs {
        assert!(!self.1.swap(false, Ordering::SeqCst), "a bug");
        self.0.wall()
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }
}

#[tokio::test(start_paused = true)]
async fn a_panic_stops_the_broker_and_leaves_nobody_waiting() {
    let (cluster, topic) = cluster(1).await;
    let host = cluster.host();
    let log = topic.logs[0];
    let reason = Arc::new(std::sync::OnceLock::new());
    let clock = Arc::new(BrokenClock(host.clone(), false.into()));
    let noted = reason.clone();
    let faults = Arc::new(move |why: &str| drop(noted.set(why.to_owned())));
    let environment = Environment { clock: clock.clone(), faults, ..host.environment() };
    let broker = Broker::with(host, environment, &topic, options(1)).await.unwrap();
    broker.write(log, batch(0, 8)).await.unwrap();

    let pending = broker.append(log, batch(1, 8));
    clock.1.store(true, Ordering::SeqCst);
    assert_eq!(timeout(seconds(1), pending).await, Ok(Err(AppendError::Moved)));
    assert_eq!(reason.get().unwrap(), "a task of the storage has panicked: a bug");
    timeout(seconds(1), broker.storage.close()).await.unwrap().unwrap();

    let next = Broker::start(&cluster, &topic, options(2)).await;
    assert!(within(seconds(10), async || next.shards() == SHARDS).await);
    assert_eq!(next.numbers(log).await, [0]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_names_a_wrong_view_cannot_overtake_an_upload() {
    let (cluster, topic) = cluster(2).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    let log = topic.logs[0];
    let first = broker.append(log, batch(0, LARGE));
    let second = Produced { order_view: Some(broker.logs[&topic.logs[1]].clone()), ..batch(1, 8) };
    assert_eq!(broker.append(log, second).await, Err(AppendError::Moved));
    first.await.unwrap();
    assert_eq!(broker.numbers(log).await, [0]);
}
