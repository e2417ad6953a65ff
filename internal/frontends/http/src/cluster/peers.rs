//! The other brokers of a cluster, and the errors for partitions and groups that they serve.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use hyper::StatusCode;
use ottla_engine::{Broker, Topic};
use ottla_storage::{ClusterView, Shard};

use crate::reply::Error;

/// How long a request waits for the next leader of a partition.
pub(crate) const TAKEOVER_PATIENCE: Duration = Duration::from_secs(15);

/// The cluster at one moment.
pub(crate) struct Peers {
    view: Arc<ClusterView>,
    me: i32,
    /// The brokers of version 0.2.0, which answer no calls.
    older: Vec<i32>,
    /// If leaders never change, the API leaves out the fields that name them.
    pub(crate) shows_leaders: bool,
}

impl Peers {
    pub(crate) fn of(broker: &Broker) -> Self {
        let view = broker.ownership().view();
        Self {
            older: broker.ownership().older_brokers(&view),
            view,
            me: broker.settings().node_id,
            shows_leaders: broker.capabilities().moves_shards,
        }
    }

    /// The node id of a shard's leader, if it is known.
    pub(crate) fn leader(&self, shard: Shard) -> Option<i32> {
        self.view.leader(shard).node.filter(|_| !self.view.is_outdated)
    }

    /// The same, unless it is this broker.
    pub(crate) fn other_leader(&self, shard: Shard) -> Option<i32> {
        self.leader(shard).filter(|id| *id != self.me)
    }

    /// The same, if it answers calls.
    pub(crate) fn callable_leader(&self, shard: Shard) -> Option<i32> {
        self.other_leader(shard).filter(|id| !self.older.contains(id))
    }

    pub(crate) fn has_older_leader(&self, shard: Shard) -> bool {
        self.other_leader(shard).is_some_and(|id| self.older.contains(&id))
    }

    /// The other brokers that lead partitions of these topics.
    pub(crate) fn other_leaders(&self, topics: &[Arc<Topic>]) -> Vec<i32> {
        let shards = topics.iter().flat_map(|it| &it.partitions).map(|log| Shard::of_log(log.id()));
        BTreeSet::from_iter(shards.filter_map(|it| self.other_leader(it))).into_iter().collect()
    }

    pub(crate) fn not_leader(&self, topic: &Topic, partition: usize) -> Error {
        self.misdirected(
            Shard::of_log(topic.partitions[partition].id()),
            &format!("leads partition {partition} of {:?}", topic.name),
        )
    }

    pub(crate) fn not_coordinator(&self, group: &str) -> Error {
        self.misdirected(Shard::of_name(group), &format!("coordinates the group {group:?}"))
    }

    pub(crate) fn not_transaction_coordinator(&self, id: &str) -> Error {
        self.misdirected(Shard::of_name(id), &format!("coordinates the transactional id {id:?}"))
    }

    fn misdirected(&self, shard: Shard, does: &str) -> Error {
        let Some(id) = self.other_leader(shard) else {
            return Error::unavailable(format!(
                "this broker does not know yet which broker {does}; try again"
            ));
        };
        if !self.older.contains(&id) {
            return Error::unavailable(format!("broker {id} {does}, but does not answer for it; try again"));
        }
        let endpoint = self.view.node(id).and_then(|node| node.endpoints.first());
        let host = endpoint.map(|it| format!(" on {}", it.host)).unwrap_or_default();
        Error::new(
            StatusCode::MISDIRECTED_REQUEST,
            format!(
                "broker {id}{host} {does}, and this is broker {}, which cannot pass requests to that older version",
                self.me
            ),
        )
    }
}
