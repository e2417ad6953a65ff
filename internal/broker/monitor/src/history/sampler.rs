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

use super::{gauges::Gauges, growth, rates::traffic, samples::Sample};
use crate::Monitor;

/// The time between two samples of an idle broker.
const IDLE_STEP: Duration = Duration::from_secs(60);

/// Takes samples until the monitor is dropped.
pub(crate) async fn sample(monitor: Weak<Monitor>) {
    let Some(broker) = monitor.upgrade().map(|monitor| monitor.broker.clone()) else { return };
    let clock = broker.clock();
    let mut last = clock.monotonic();
    loop {
        // Each sample is taken just after a whole second, so that none is skipped.
        sleep(Duration::from_millis((1005 - clock.monotonic().subsec_millis()).into())).await;
        let Some(running) = monitor.upgrade() else { return };
        if !take(running, &mut last).await {
            let _ = timeout(IDLE_STEP, activity(&broker)).await;
            last = Duration::from_secs(clock.monotonic().as_secs());
            if let Some(running) = monitor.upgrade() {
                running.history.borrow_mut().wake(last.as_secs());
                running.trends.borrow_mut().wake(last);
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
async fn take(monitor: Rc<Monitor>, last: &mut Duration) -> bool {
    // Without HTTP, only the growth of the topics has a reader.
    let has_plots = monitor.peers.is_some();
    let lag = if has_plots { monitor.lag.for_report().await } else { None };
    monitor.count_topics();
    let gauges = Gauges::of(&monitor.broker);
    let now = monitor.broker.clock().monotonic();
    let is_busy = monitor.rates.advance((now - *last).as_secs_f64(), &gauges.connections);
    *last = now;
    let topics = monitor.broker.topics();
    let plan = monitor.broker.settings().memory;
    if has_plots {
        monitor.trends.borrow_mut().record(now, &plan, &topics, &monitor.rates, lag.as_deref());
    }
    let stored = topics.all().flat_map(|topic| &topic.partitions).map(|log| log.local_size()).sum();
    let sample = Sample::of(&gauges, monitor.rates.total(), lag.as_deref(), stored);
    monitor.history.borrow_mut().record(now.as_secs(), sample, !is_busy);
    growth::measure_growth(&monitor.broker, &monitor.history.borrow());
    is_busy
}

impl Monitor {
    /// Brings the series of the topics up to date.
    pub(crate) fn count_topics(&self) {
        let topics = self.broker.topics();
        self.rates.count(&Vec::from_iter(topics.all().map(|topic| (topic.id, &topic.name, traffic(topic)))));
    }
}

/// Notes when brokers leave, until the monitor is dropped.
pub(crate) async fn note_departures(monitor: Weak<Monitor>, mut views: watch::Receiver<Arc<ClusterView>>) {
    let mut before = views.borrow().clone();
    while views.changed().await.is_ok() {
        let (Some(monitor), view) = (monitor.upgrade(), views.borrow().clone()) else { return };
        if view.is_outdated {
            continue;
        }
        if before.nodes.iter().any(|node| view.node(node.id).is_none()) {
            monitor.broker_left.set(Some(monitor.broker.clock().wall().0));
        }
        before = view;
    }
}
