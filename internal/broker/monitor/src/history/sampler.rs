//! The task that reads the counters each second. While no client does anything, it does so once a minute.

use std::{
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};

use ottla_engine::Broker;
use ottla_storage::ClusterView;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{disk, facts};
use crate::{
    observed::{gauges::Gauges, history::Sample, rates::traffic},
    services::Services,
};

/// The time between two samples of an idle broker.
const IDLE_STEP: Duration = Duration::from_secs(60);

/// Takes samples until the services are dropped.
pub(crate) async fn sample(services: Weak<Services>) {
    let Some(broker) = services.upgrade().map(|services| services.broker().clone()) else { return };
    let clock = broker.clock();
    let mut last = clock.monotonic();
    loop {
        // Each sample is taken just after a whole second, so that none is skipped.
        sleep(Duration::from_millis((1005 - clock.monotonic().subsec_millis()).into())).await;
        let Some(running) = services.upgrade() else { return };
        if !take(running, &mut last).await {
            let _ = timeout(IDLE_STEP, activity(&broker)).await;
            last = Duration::from_secs(clock.monotonic().as_secs());
            if let Some(running) = services.upgrade() {
                running.observed.history.borrow_mut().wake(last.as_secs());
                running.observed.trends.borrow_mut().wake(last);
            }
        }
    }
}

/// Waits until a client does something. Batches that another broker relays pass only through the storage, which wakes nobody.
async fn activity(broker: &Broker) {
    let relayed = async {
        let commits = || broker.env().storage_metrics().wal_commits.counts;
        let before = commits();
        while commits() == before {
            sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::select! {
        biased;
        () = broker.metrics().activity() => {}
        () = relayed, if broker.capabilities().moves_shards => {}
    }
}

/// Takes a sample and notes its time. Returns whether the broker is busy.
async fn take(services: Rc<Services>, last: &mut Duration) -> bool {
    let lag = facts::lag(&services).await;
    count_topics(&services);
    let gauges = Gauges::of(services.broker());
    let now = services.broker().clock().monotonic();
    let is_busy = services.rates.advance((now - *last).as_secs_f64(), &gauges.connections);
    *last = now;
    let topics = services.broker().topics();
    let plan = services.broker().settings().memory;
    services.observed.trends.borrow_mut().record(now, &plan, &topics, &services.rates, lag.as_deref());
    let stored = topics.all().flat_map(|topic| &topic.partitions).map(|log| log.local_size()).sum();
    let sample = Sample::of(&gauges, services.rates.total(), lag.as_deref(), stored);
    services.observed.history.borrow_mut().record(now.as_secs(), sample, !is_busy);
    disk::measure_growth(services.broker(), &services.observed.history.borrow());
    is_busy
}

/// Brings the series of the topics up to date.
pub(super) fn count_topics(services: &Services) {
    let topics = services.broker().topics();
    services.rates.count(&Vec::from_iter(topics.all().map(|topic| (topic.id, &topic.name, traffic(topic)))));
}

/// Notes when brokers leave, until the services are dropped.
pub(crate) async fn note_departures(services: Weak<Services>, mut views: watch::Receiver<Arc<ClusterView>>) {
    let mut before = views.borrow().clone();
    while views.changed().await.is_ok() {
        let (Some(services), view) = (services.upgrade(), views.borrow().clone()) else { return };
        if view.is_outdated {
            continue;
        }
        if before.nodes.iter().any(|node| view.node(node.id).is_none()) {
            services.observed.broker_left.set(Some(services.broker().clock().wall().0));
        }
        before = view;
    }
}
