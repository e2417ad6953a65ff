//! A scrape that is sent while it is written.

use std::{fmt::Display, mem, pin::Pin, sync::Arc};

use bytes::Bytes;
use ottla_engine::{Broker, Topics};
use ottla_storage::{ClusterView, Log, LogBounds};
use tokio::{sync::mpsc, task::yield_now};

use crate::{
    lag::led_bounds,
    metrics::exposition::{Exposition, Labels},
};

/// The text is sent whenever it has reached this length.
const PIECE_BYTES: usize = 32 << 10;

/// The future that writes a scrape, and the pieces of its text. The reader polls both, and drops them together.
pub type Streamed = (Pin<Box<dyn Future<Output = ()>>>, mpsc::Receiver<Bytes>);

/// The name of a gauge, its help, and its value for a partition.
pub(super) type PartitionGauge = (&'static str, &'static str, fn(&Partition<'_>) -> i64);

/// A partition that this broker leads.
pub(super) struct Partition<'a> {
    pub(super) log: &'a dyn Log,
    pub(super) bounds: LogBounds,
    pub(super) leader: i32,
    /// As many as clients see.
    pub(super) replicas: i64,
    /// Whether no other broker could take it over.
    pub(super) has_last_broker: bool,
}

pub(super) struct Scrape {
    /// The text that is not sent yet. Samples whose number has no small limit go through [`sample`](Self::sample).
    pub(super) out: Exposition,
    pub(super) broker: Arc<Broker>,
    pub(super) topics: Arc<Topics>,
    pub(super) view: Arc<ClusterView>,
    pieces: mpsc::Sender<Bytes>,
}

impl Scrape {
    pub(super) fn new(broker: &Arc<Broker>) -> (Self, mpsc::Receiver<Bytes>) {
        let (pieces, receiver) = mpsc::channel(1);
        let topics = broker.topics();
        let view = broker.ownership().view();
        (Self { out: Exposition::default(), broker: broker.clone(), topics, view, pieces }, receiver)
    }

    /// Whether this broker reports the figures of the whole cluster.
    pub(super) fn is_controller(&self) -> bool {
        let me = self.broker.settings().node_id;
        self.broker.ownership().is_in_touch() && self.view.nodes.first().is_some_and(|node| node.id == me)
    }

    /// Writes a sample, and waits if the client is behind.
    pub(super) async fn sample(&mut self, labels: Labels<'_>, value: &dyn Display) {
        self.out.sample(labels, value);
        if self.out.text.len() >= PIECE_BYTES {
            let _ = self.pieces.send(mem::take(&mut self.out.text).into()).await;
            // A fast client must not keep the thread from other requests.
            yield_now().await;
        }
    }

    /// Writes each gauge for all partitions that this broker leads.
    pub(super) async fn partitions(&mut self, gauges: &[PartitionGauge]) {
        let topics = self.topics.clone();
        let brokers = self.view.nodes.len();
        let leader = self.broker.settings().node_id;
        let zones = self.view.nodes.iter().map(|it| (it.id, it.zone.as_deref()));
        let (_, least_replicas) = self.broker.ownership().reading_zones(zones).unwrap_or_default();
        for (name, help, value) in gauges {
            self.out.gauge(name, help);
            for topic in topics.all() {
                let replicas =
                    ClusterView::shown_replicas(topic.replicas, brokers).max(least_replicas) as i64;
                for (index, log) in topic.partitions.iter().enumerate() {
                    let Some(bounds) = led_bounds(&self.broker, log) else { continue };
                    let partition =
                        Partition { log: &**log, bounds, leader, replicas, has_last_broker: brokers == 1 };
                    let index = index.to_string();
                    self.sample(&[("topic", &topic.name), ("partition", &index)], &value(&partition)).await;
                }
            }
        }
    }

    pub(super) async fn finish(self) {
        let _ = self.pieces.send(self.out.text.into()).await;
    }
}
