//! The record of what all members of a group have done, and the invariants on it.

use std::collections::{BTreeMap, BTreeSet};

use super::*;

/// Members are named by their client ids.
#[derive(Debug, Default)]
pub struct Ledger {
    /// The partitions and offsets of the records that no member has finished yet.
    pub unfinished: BTreeSet<(i32, i64)>,
    pub violations: Vec<String>,
    /// Each time that a member has owned a partition has a number. These are the current ones.
    owners: BTreeMap<(i32, String), usize>,
    /// By that number, whether the member has lost its membership in that time.
    lost: Vec<bool>,
    overlaps: Vec<(usize, usize)>,
}

impl Ledger {
    pub fn rebalance(&mut self, cluster: &Cluster, member: &str, rebalance: &Rebalance) {
        match rebalance {
            Rebalance::Assigned(all) => all.iter().for_each(|it| self.assign(cluster, member, it.1)),
            Rebalance::Revoking(all) | Rebalance::Lost(all) => {
                for number in all.iter().filter_map(|it| self.owners.remove(&(it.1, member.into()))) {
                    self.lost[number] |= matches!(rebalance, Rebalance::Lost(_));
                }
            }
            other => panic!("{other:?}"),
        }
    }

    pub fn start(&mut self, member: &str, record: &Record) {
        if !self.owners.contains_key(&(record.partition(), member.into())) {
            self.violations
                .push(format!("{member} reads partition {} without owning it", record.partition()));
        }
    }

    /// Call this just before the acknowledgement.
    pub fn finish(&mut self, cluster: &Cluster, record: &Record) {
        self.check_commit(cluster, record.partition());
        self.unfinished.remove(&(record.partition(), record.offset()));
    }

    pub fn check_commit(&mut self, cluster: &Cluster, partition: i32) {
        let committed = cluster.committed(GROUP, TOPIC, partition).unwrap_or(0);
        if let Some(passed) = self.unfinished.range((partition, 0)..(partition, committed)).next() {
            self.violations.push(format!("the commit of {committed} has passed {passed:?}"));
        }
    }

    /// Call this when all members have ended.
    pub fn check_owners(&self, may_lose: bool) {
        assert!(may_lose || !self.lost.contains(&true), "a member has lost its partitions without a cause");
        assert!(self.overlaps.iter().all(|it| self.lost[it.0] || self.lost[it.1]), "two owners: {self:?}");
    }

    fn assign(&mut self, cluster: &Cluster, member: &str, partition: i32) {
        let members = cluster.group_members(GROUP);
        let is_out = |name: &str| members.iter().all(|it| it.client_id != name);
        let number = self.lost.len();
        self.lost.push(is_out(member));
        for ((_, other), &earlier) in self.owners.iter().filter(|(key, _)| key.0 == partition) {
            self.lost[earlier] |= is_out(other);
            self.overlaps.push((earlier, number));
        }
        self.owners.insert((partition, member.into()), number);
    }
}
