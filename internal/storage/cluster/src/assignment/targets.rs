//! The broker that should own each shard now. Every broker computes the same answer from the roster alone, so a takeover
//! never waits for the planner.

use bytes::Bytes;
use ottla_storage::Shard;

use super::{
    assign,
    spread::{ShardLoad, Spread},
};
use crate::{
    format::plan::{Plan, PlannedShard},
    meta::{Condition, Roster, ShardSet},
};

/// The parts of a roster that decide the owners.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Targets {
    /// The brokers that take shards, sorted.
    pub(crate) nodes: Vec<i32>,
    pub(crate) plan: Bytes,
    pub(crate) pinned: Option<(i32, ShardSet)>,
}

impl Targets {
    pub(crate) fn of(roster: &Roster) -> Self {
        let without = |is_out: fn(Condition) -> bool| {
            Vec::from_iter(roster.brokers.iter().filter(|row| !is_out(row.condition)).map(|row| row.node.id))
        };
        let mut nodes = without(|it| matches!(it, Condition::Withdrawn | Condition::Stopping));
        if nodes.is_empty() {
            nodes = without(|it| it == Condition::Stopping);
        }
        Self { nodes, plan: roster.plan.bytes.clone(), pinned: roster.together() }
    }

    /// The node for each shard. The result is empty without nodes.
    pub(crate) fn owners(&self) -> Vec<i32> {
        if self.nodes.is_empty() {
            return Vec::new();
        }
        let mut owners = match Plan::decode(&self.plan) {
            // The pinned shards do not count here, so that their move causes no other.
            Ok(plan) => self.spread(&plan.shards, None, |_| ()),
            Err(_) => assign(&self.nodes),
        };
        if let Some((node, shards)) = self.pinned {
            shards.iter().for_each(|shard| owners[shard.index()] = node);
        }
        owners
    }

    /// Finds owners for the shards of absent brokers, applies a change, and returns the node for each shard.
    pub(crate) fn spread(
        &self,
        shards: &[PlannedShard],
        pinned: Option<ShardSet>,
        change: impl FnOnce(&mut Spread<'_>),
    ) -> Vec<i32> {
        let load = |(shard, it): (Shard, &PlannedShard)| ShardLoad {
            traffic: it.traffic.into(),
            partitions: it.partitions.into(),
            is_pinned: pinned.is_some_and(|pinned| pinned.contains(shard)),
        };
        let loads = Vec::from_iter(Shard::all().zip(shards).map(load));
        let owners = Vec::from_iter(shards.iter().map(|it| self.nodes.binary_search(&it.node).ok()));
        let mut spread = Spread::new(&loads, &owners, self.nodes.len());
        change(&mut spread);
        spread.owners().iter().map(|owner| self.nodes[*owner]).collect()
    }
}

/// The shards that this broker should have, computed anew when the targets change.
#[derive(Default)]
pub(crate) struct Wanted(Option<(Targets, ShardSet)>);

impl Wanted {
    pub(crate) fn of(&mut self, roster: &Roster, me: i32) -> ShardSet {
        let targets = Targets::of(roster);
        self.0.take_if(|(known, _)| *known != targets);
        let compute = || {
            let own = Shard::all().zip(targets.owners()).filter(|(_, node)| *node == me);
            (targets, own.map(|(shard, _)| shard).collect())
        };
        // A command such as a repair has a negative node id, and borrows the shards of its offer.
        let commands = roster.brokers.iter().filter(|row| row.node.id < 0);
        commands.fold(self.0.get_or_insert_with(compute).1, |own, row| own.without(&row.together))
    }
}
