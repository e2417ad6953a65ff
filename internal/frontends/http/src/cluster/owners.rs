//! Which broker serves a partition or a group, and the errors if another one does.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use ottla_engine::{Broker, Topic};
use ottla_storage::{ClusterView, Shard};

use crate::reply::Error;

/// How long a request waits for the next leader of a partition.
pub(crate) const TAKEOVER_PATIENCE: Duration = Duration::from_secs(15);

/// The cluster at one moment.
pub(crate) struct Owners {
    view: Arc<ClusterView>,
    me: i32,
    /// If leaders never change, the API leaves out the fields that name them.
    pub(crate) shows_leaders: bool,
}

impl Owners {
    pub(crate) fn of(broker: &Broker) -> Self {
        Self {
            view: broker.ownership().view(),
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

    /// The other brokers that lead partitions of these topics.
    pub(crate) fn other_leaders(&self, topics: &[Arc<Topic>]) -> Vec<i32> {
        let shards = topics.iter().flat_map(|it| &it.partitions).map(|log| Shard::of_log(log.id()));
        BTreeSet::from_iter(shards.filter_map(|it| self.other_leader(it))).into_iter().collect()
    }

    pub(crate) fn not_leader(&self, topic: &Topic, partition: usize) -> Error {
        self.unserved(
            Shard::of_log(topic.partitions[partition].id()),
            &format!("leads partition {partition} of {:?}", topic.name),
        )
    }

    pub(crate) fn not_coordinator(&self, group: &str) -> Error {
        self.unserved(Shard::of_name(group), &format!("coordinates the group {group:?}"))
    }

    pub(crate) fn not_transaction_coordinator(&self, id: &str) -> Error {
        self.unserved(Shard::of_name(id), &format!("coordinates the transactional id {id:?}"))
    }

    fn unserved(&self, shard: Shard, does: &str) -> Error {
        Error::unavailable(match self.other_leader(shard) {
            Some(id) => format!("broker {id} {does}, but does not answer for it; try again"),
            None => format!("this broker does not know yet which broker {does}; try again"),
        })
    }
}
