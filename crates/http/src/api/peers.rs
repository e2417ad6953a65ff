//! The other brokers of a cluster, and the errors for partitions and groups that they serve.

use std::sync::Arc;

use hyper::StatusCode;
use ottla_engine::{Broker, Topic};
use ottla_storage::{ClusterView, LogBounds, Shard};

use super::partitions;
use crate::reply::Error;

/// The cluster at one moment.
pub(super) struct Peers {
    view: Arc<ClusterView>,
    me: i32,
    /// If leaders never change, the API leaves out the fields that name them.
    pub(super) shows_leaders: bool,
}

impl Peers {
    pub(super) fn of(broker: &Broker) -> Self {
        Self {
            view: broker.view(),
            me: broker.settings().node_id,
            shows_leaders: broker.capabilities().moves_shards,
        }
    }

    /// The node id of a shard's leader, if it is known.
    pub(super) fn leader(&self, shard: Shard) -> Option<i32> {
        self.view.leader(shard).node.filter(|_| !self.view.is_outdated)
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

    pub(super) fn not_transaction_coordinator(&self, id: &str) -> Error {
        self.misdirected(Shard::of_name(id), &format!("coordinates the transactional id {id:?}"))
    }

    fn misdirected(&self, shard: Shard, does: &str) -> Error {
        let Some(id) = self.leader(shard).filter(|id| *id != self.me) else {
            return Error::unavailable(format!(
                "this broker does not know yet which broker {does}; try again"
            ));
        };
        let endpoint = self.view.node(id).and_then(|node| node.endpoints.first());
        let host = endpoint.map(|it| format!(" on {}", it.host)).unwrap_or_default();
        Error::new(
            StatusCode::MISDIRECTED_REQUEST,
            format!("broker {id}{host} {does}, and this is broker {}", self.me),
        )
    }
}
