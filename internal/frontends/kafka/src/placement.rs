//! The clients' view of the brokers, of the leader and the replicas of each partition, and of the coordinators.
//!
//! A broker that runs alone has everything. In a cluster, the records are in a bucket, so replicas have no meaning. Each
//! partition still lists as many replicas as its topic was created with, all in sync, because tools compare that number
//! with the one they requested. The replicas in other zones [serve the readers there](crate::followers).

use std::sync::Arc;

use ottla_engine::Topic;
use ottla_protocol::{ErrorCode, Str};
use ottla_records::LeaderEpoch;
use ottla_storage::{ClusterView, Leader, Log, Node, Shard};

use crate::{
    context::Context,
    followers::Followers,
    zone::{Reachable, has_shards, shown_leader},
};

/// The leader and the replicas of a partition.
pub(crate) struct Leadership {
    pub(crate) error_code: ErrorCode,
    /// -1 if it has no leader.
    pub(crate) leader: i32,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) replicas: Vec<i32>,
}

/// The leaders of all partitions at one moment.
pub(crate) struct Placement {
    /// The brokers that have the client's listener, sorted by id. Vanished brokers, and withdrawn ones without shards, are left out.
    pub(crate) brokers: Vec<Reachable>,
    /// The brokers that the client takes for the leaders of all partitions: those of its zone, or a single one.
    stand_ins: Vec<i32>,
    pub(crate) followers: Followers,
    view: Arc<ClusterView>,
}

impl Context {
    pub(crate) fn placement(&self) -> Placement {
        let view = self.broker().ownership().view();
        let mut brokers = Vec::from_iter(view.nodes.iter().filter_map(|node| self.reachable(node)));
        // Admin clients ask every listed broker, and fail if one is unreachable.
        let mut hidden = self.broker().ownership().peers().withdrawn_brokers();
        hidden.retain(|node| !has_shards(&view, *node));
        hidden.extend(self.broker().ownership().vanished_brokers().borrow().iter().flatten());
        if brokers.iter().any(|broker| !hidden.contains(&broker.node_id)) {
            brokers.retain(|broker| !hidden.contains(&broker.node_id));
        }
        for at in 0..brokers.len() {
            brokers[at].replicas = replicas(&brokers, at);
        }
        let followers = Followers::among(self.broker(), &brokers);
        Placement { followers, stand_ins: self.stand_ins(&view, &brokers), brokers, view }
    }

    /// The same with [one leader](crate::one_leader) for all partitions.
    pub(crate) fn placement_with_one_leader(&self) -> Placement {
        let placement = self.placement();
        let leader = self.one_leader(&placement.view, &placement.brokers, &placement.stand_ins);
        Placement { stand_ins: Vec::from_iter(leader), ..placement }
    }

    /// `None` if the broker lacks the client's listener.
    fn reachable(&self, node: &Node) -> Option<Reachable> {
        let listener = self.session.listener_name();
        let (host, port) = match node.endpoints.iter().find(|it| it.listener.eq_ignore_ascii_case(listener)) {
            Some(endpoint) => (endpoint.host.as_str().into(), endpoint.port.into()),
            None if node.endpoints.is_empty() && node.id == self.identity.node_id => self.advertised(),
            None => return None,
        };
        let rack = node.zone.as_deref().map(Str::from);
        Some(Reachable { node_id: node.id, host, port, rack, replicas: Vec::new() })
    }
}

impl Placement {
    /// The broker to which clients send changes of topics. Any other one would take them too.
    pub(crate) fn controller(&self) -> i32 {
        self.brokers.first().map_or(-1, |broker| broker.node_id)
    }

    /// The number of replicas to show for a topic that was created with this replication factor.
    pub(crate) fn replication_factor(&self, asked: Option<i16>) -> usize {
        ClusterView::shown_replicas(asked, self.brokers.len()).max(self.followers.zones())
    }

    pub(crate) fn partition(&self, topic: &Topic, log: &Arc<dyn Log>) -> Leadership {
        let shard = Shard::of_log(log.id());
        let Leader { node, epoch } = self.view.leader(shard);
        // The last known leader may be on a dead host, where a client would wait for its time-outs.
        let node = node.filter(|_| !self.view.is_outdated);
        let shown = |leader: &Reachable| {
            let mut replicas =
                leader.replicas[..ClusterView::shown_replicas(topic.replicas, self.brokers.len())].to_vec();
            self.followers.add_to(&mut replicas, log.id());
            replicas
        };
        // Only its leader has the records of an internal topic.
        let stand_ins = if topic.is_internal { &[][..] } else { &self.stand_ins };
        match node.and_then(|node| self.broker(shown_leader(stand_ins, shard, node))) {
            Some(it) => {
                Leadership { error_code: ErrorCode::NONE, leader: it.node_id, epoch, replicas: shown(it) }
            }
            None => {
                let replicas = self.brokers.first().map(shown).unwrap_or_default();
                Leadership { error_code: ErrorCode::LEADER_NOT_AVAILABLE, leader: -1, epoch, replicas }
            }
        }
    }

    /// Whether the client sees a stand-in in place of a log's leader.
    pub(crate) fn hides_leader(&self, log: &Arc<dyn Log>) -> bool {
        self.hides_owner(Shard::of_log(log.id()))
    }

    /// Whether that can be so for any log.
    pub(crate) fn hides_leaders(&self) -> bool {
        Shard::all().any(|shard| self.hides_owner(shard))
    }

    fn hides_owner(&self, shard: Shard) -> bool {
        self.view.leader(shard).node.is_some_and(|node| shown_leader(&self.stand_ins, shard, node) != node)
    }

    /// The coordinator of a group or a transactional id.
    pub(crate) fn coordinator(&self, name: &str) -> Option<&Reachable> {
        self.broker(self.view.leader(Shard::of_name(name)).node?)
    }

    /// Whether a client may name these brokers as the replicas of a partition. That decides nothing.
    pub(crate) fn accepts(&self, replicas: &[i32]) -> bool {
        let is_first =
            |(at, node): (usize, &i32)| self.broker(*node).is_some() && !replicas[..at].contains(node);
        (1..=self.brokers.len()).contains(&replicas.len()) && replicas.iter().enumerate().all(is_first)
    }

    fn broker(&self, node: i32) -> Option<&Reachable> {
        self.brokers.binary_search_by_key(&node, |broker| broker.node_id).ok().map(|at| &self.brokers[at])
    }
}

/// The leader at this index, and the brokers that follow it. Those in other zones come first.
fn replicas(brokers: &[Reachable], leader: usize) -> Vec<i32> {
    let mut rest = Vec::from_iter(brokers[leader..].iter().chain(&brokers[..leader]));
    let mut chosen: Vec<&Reachable> = Vec::new();
    while chosen.len() < ClusterView::REPLICAS_MAX && !rest.is_empty() {
        let elsewhere = rest.iter().position(|broker| chosen.iter().all(|it| it.rack != broker.rack));
        chosen.push(rest.remove(elsewhere.unwrap_or(0)));
    }
    chosen.iter().map(|broker| broker.node_id).collect()
}
