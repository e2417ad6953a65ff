//! The other brokers of a cluster, and the errors for partitions and groups that they serve.

use std::sync::Arc;

use hyper::StatusCode;
use ottla_engine::{Broker, Topic};
use ottla_storage::{ClusterView, LogBounds, Shard};

use super::partitions;
use crate::reply::Error;

/// The cluster at one moment.
pub(super) struct Peers {
    /// `None` if the broker runs alone.
    view: Option<Arc<ClusterView>>,
    me: i32,
}

impl Peers {
    pub(super) fn of(broker: &Broker) -> Self {
        Self { view: broker.cluster().map(|cluster| cluster.view()), me: broker.settings().node_id }
    }

    pub(super) fn is_cluster(&self) -> bool {
        self.view.is_some()
    }

    /// The node id of a shard's leader, if it is known.
    pub(super) fn leader(&self, shard: Shard) -> Option<i32> {
        self.view.as_ref().filter(|view| !view.is_outdated)?.leader(shard).node
    }

    /// The bounds of a partition, which this broker must lead.
    pub(super) fn bounds(&self, topic: &Topic, partition: usize) -> Result<LogBounds, Error> {
        partitions::led_bounds(topic, partition).ok_or_else(|| self.not_leader(topic, partition))
    }

    pub(super) fn not_leader(&self, topic: &Topic, partition: usize) -> Error {
        self.misdirected(
            Shard::of_log(topic.partitions[partition].id()),
            &format!("leads partition {partition} of {:?}", topic.name),
        )
    }

    pub(super) fn not_coordinator(&self, group: &str) -> Error {
        self.misdirected(Shard::of_name(group), &format!("coordinates the group {group:?}"))
    }

    fn misdirected(&self, shard: Shard, does: &str) -> Error {
        let Some(id) = self.leader(shard).filter(|id| *id != self.me) else {
            return Error::unavailable(format!(
                "this broker does not know yet which broker {does}; try again"
            ));
        };
        let endpoint = self.view.as_ref().and_then(|view| view.node(id)?.endpoints.first());
        let host = endpoint.map(|it| format!(" on {}", it.host)).unwrap_or_default();
        Error::new(
            StatusCode::MISDIRECTED_REQUEST,
            format!("broker {id}{host} {does}, and this is broker {}", self.me),
        )
    }
}
