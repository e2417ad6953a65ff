//! Chooses the broker of each zone that serves a partition's readers there.
//!
//! Java's consumer accepts a preferred replica only if Metadata lists it, and would otherwise ask the leader for ever. So a
//! partition has no more followers than it shows replicas.

use std::collections::BTreeMap;

use ottla_engine::Broker;
use ottla_records::LogId;
use ottla_storage::Shard;

use crate::zone::{Reachable, shown_leader};

#[derive(Default)]
pub(crate) struct Followers {
    /// The brokers of each zone. Empty if only leaders serve readers.
    by_zone: BTreeMap<String, Vec<i32>>,
    least_replicas: usize,
}

impl Followers {
    pub(crate) fn among(broker: &Broker, brokers: &[Reachable]) -> Self {
        let zones =
            broker.ownership().reading_zones(brokers.iter().map(|it| (it.node_id, it.rack.as_deref())));
        let (by_zone, least_replicas) = zones.unwrap_or_default();
        Self { by_zone, least_replicas }
    }

    /// The number of zones in which each partition must show a replica.
    pub(crate) fn zones(&self) -> usize {
        self.least_replicas
    }

    /// The follower in a zone, if a log that shows this many replicas has one there.
    pub(crate) fn in_zone(&self, zone: &str, log: LogId, leader: i32, replicas: usize) -> Option<i32> {
        let near = self.by_zone.get(zone)?;
        self.of(log, leader).take(replicas.saturating_sub(1)).find(|node| near.contains(node))
    }

    /// Puts the followers behind the leader, which is the first replica. The others stay as far as there is space.
    pub(crate) fn add_to(&self, replicas: &mut Vec<i32>, log: LogId) {
        let Some(&leader) = replicas.first().filter(|_| !self.by_zone.is_empty()) else { return };
        let followers = Vec::from_iter(self.of(log, leader));
        let count = replicas.len().max(self.least_replicas);
        replicas.retain(|node| !followers.contains(node));
        replicas.splice(1..1, followers);
        replicas.truncate(count);
    }

    /// One broker of each other zone, beginning behind the leader's zone.
    fn of(&self, log: LogId, leader: i32) -> impl Iterator<Item = i32> {
        let own = self.by_zone.values().position(|nodes| nodes.contains(&leader)).unwrap_or(0);
        let zones = self.by_zone.values().cycle().skip(own).take(self.by_zone.len());
        zones.filter(move |nodes| !nodes.contains(&leader)).map(move |nodes| choose(nodes, log))
    }
}

/// Clients that name their zone use the same broker, so one download serves both.
fn choose(nodes: &[i32], log: LogId) -> i32 {
    shown_leader(nodes, Shard::of_log(log), -1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_is_named_exactly_if_it_is_a_replica() {
        let by_zone = [("a".into(), vec![1, 2]), ("b".into(), vec![3, 4]), ("c".into(), vec![5])].into();
        let followers = Followers { by_zone, least_replicas: 0 };
        for (log, count) in (0..50).map(LogId).zip((1..=5).cycle()) {
            let mut replicas = [3, 5, 1, 4, 2][..count].to_vec();
            let far = choose(&[1, 2], log);
            followers.add_to(&mut replicas, log);
            assert_eq!((replicas.len(), &replicas[..count.min(3)]), (count, &[3, 5, far][..count.min(3)]));
            let named = ["b", "c", "a"].map(|zone| followers.in_zone(zone, log, 3, count));
            assert_eq!(named, [None, replicas.get(1).copied(), replicas.get(2).copied()]);
        }
    }
}
