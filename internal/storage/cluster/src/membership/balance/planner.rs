//! Decides when the plan changes. It does no I/O, and counts time in checks, of which there is one in each interval.
//!
//! A plan keeps the traffic that it was made for. Other traffic replaces that only when it has asked for moves in many
//! samples in a row. The plan also keeps that number, so a new planner is as patient as the last one.

use ottla_storage::SHARDS;

use crate::{
    assignment::targets::Targets,
    format::plan::{Plan, PlannedShard},
};

/// An absent broker keeps its shards in the plan for this many checks, so that a restart moves no other shard.
const ABSENCE_CHECKS: u32 = 5;
/// Each move for traffic multiplies the patience, until it outlasts the bursts. The most is 20 hours by default.
const PATIENCE_MIN: u16 = 5;
const PATIENCE_FACTOR: u16 = 3;
const PATIENCE_MAX: u16 = 1215;
/// The patience falls by a step when it was not needed for this many samples.
const CALM_SAMPLES: u32 = 1440;
/// The recent traffic is a moving mean over about this many samples.
const RECENT_SAMPLES: u64 = 10;
/// A cluster with fewer bytes per second counts as idle.
const TRAFFIC_MIN: u64 = 16 << 10;

/// The memory of the broker that plans. Losing it only delays the next plan.
#[derive(Default)]
pub(super) struct Planner {
    /// The brokers, and how many checks have found them unchanged.
    nodes: Vec<i32>,
    stable_checks: u32,
    recent: MeanTraffic,
    /// The latest samples, as far back as each has asked for moves.
    uneven: MeanTraffic,
    calm_samples: u32,
}

#[derive(Default)]
struct MeanTraffic {
    samples: u64,
    shards: Vec<u32>,
}

impl MeanTraffic {
    fn add(&mut self, sample: &[u32], samples_max: u64) {
        self.samples = samples_max.min(self.samples + 1);
        self.shards.resize(SHARDS, 0);
        for (mean, new) in self.shards.iter_mut().zip(sample) {
            *mean = ((u64::from(*mean) * (self.samples - 1) + u64::from(*new)) / self.samples) as u32;
        }
    }
}

impl Planner {
    /// Notes the brokers. Returns whether one of them waits for a place in the plan.
    pub(super) fn note_brokers(&mut self, targets: &Targets) -> bool {
        if self.nodes != targets.nodes {
            self.nodes = targets.nodes.clone();
            self.stable_checks = 0;
            self.uneven = MeanTraffic::default();
        }
        Plan::decode(&targets.plan).is_ok_and(|plan| self.nodes.iter().any(|it| !plan.nodes.contains(it)))
    }

    /// The plan after brokers have come or gone.
    pub(super) fn scale(&self, targets: &Targets, partitions: &[u32]) -> Plan {
        improved(targets, self.with_recent_traffic(current(targets, partitions)), PATIENCE_MIN)
    }

    /// The next plan, if it differs. `sample` is the traffic of the last interval, if that is known.
    pub(super) fn check(
        &mut self,
        targets: &Targets,
        partitions: &[u32],
        sample: Option<&[u32]>,
    ) -> Option<Plan> {
        self.stable_checks = self.stable_checks.saturating_add(1);
        sample.inspect(|sample| self.recent.add(sample, RECENT_SAMPLES));
        let shards = current(targets, partitions);
        let Ok(old) = Plan::decode(&targets.plan) else { return Some(self.scale(targets, partitions)) };
        if old.nodes != targets.nodes {
            return (self.stable_checks > ABSENCE_CHECKS).then(|| self.scale(targets, partitions));
        }
        let mut patience = old.patience.clamp(PATIENCE_MIN, PATIENCE_MAX);
        if shards != old.shards && needs_moves(targets, &shards) {
            self.uneven = MeanTraffic::default();
            return Some(improved(targets, self.with_recent_traffic(shards), patience));
        }
        // A pause says nothing about the traffic that will follow it.
        if let Some(sample) = sample.filter(|sample| !is_idle(sample)) {
            if needs_moves(targets, &with_traffic(shards.clone(), sample)) {
                self.uneven.add(sample, u64::MAX);
            } else {
                self.uneven = MeanTraffic::default();
            }
            let lower = (patience / PATIENCE_FACTOR).max(PATIENCE_MIN);
            self.calm_samples = if self.uneven.samples < lower.into() { self.calm_samples + 1 } else { 0 };
            if self.calm_samples >= CALM_SAMPLES {
                patience = lower;
                self.calm_samples = 0;
            }
        }
        if self.uneven.samples >= patience.into() {
            let measured = with_traffic(shards.clone(), &std::mem::take(&mut self.uneven).shards);
            if needs_moves(targets, &measured) {
                return Some(improved(targets, measured, (patience * PATIENCE_FACTOR).min(PATIENCE_MAX)));
            }
        }
        // A takeover uses the numbers of partitions.
        Some(Plan { patience, nodes: targets.nodes.clone(), shards }).filter(|new| *new != old)
    }

    fn with_recent_traffic(&self, shards: Vec<PlannedShard>) -> Vec<PlannedShard> {
        if self.recent.samples == 0 { shards } else { with_traffic(shards, &self.recent.shards) }
    }
}

/// Today's owners and partitions, with the traffic of the plan.
fn current(targets: &Targets, partitions: &[u32]) -> Vec<PlannedShard> {
    let shard = |(node, &partitions)| PlannedShard { node, partitions, traffic: 0 };
    let shards = targets.owners().into_iter().zip(partitions).map(shard).collect();
    let planned = Plan::decode(&targets.plan).into_iter().flat_map(|plan| plan.shards);
    with_traffic(shards, &Vec::from_iter(planned.map(|it| it.traffic)))
}

fn is_idle(traffic: &[u32]) -> bool {
    traffic.iter().copied().map(u64::from).sum::<u64>() < TRAFFIC_MIN
}

fn with_traffic(mut shards: Vec<PlannedShard>, traffic: &[u32]) -> Vec<PlannedShard> {
    let is_idle = is_idle(traffic);
    for (shard, traffic) in shards.iter_mut().zip(traffic) {
        shard.traffic = if is_idle || shard.partitions == 0 { 0 } else { *traffic };
    }
    shards
}

/// Whether the spread is not good, and moving partitions would improve it.
fn needs_moves(targets: &Targets, shards: &[PlannedShard]) -> bool {
    let owners = targets.spread(shards, targets.pinned.map(|it| it.1), |spread| {
        if !spread.is_good() {
            spread.improve();
        }
    });
    shards.iter().zip(owners).any(|(shard, node)| shard.partitions > 0 && shard.node != node)
}

fn improved(targets: &Targets, mut shards: Vec<PlannedShard>, patience: u16) -> Plan {
    let owners = targets.spread(&shards, targets.pinned.map(|it| it.1), |spread| spread.improve());
    shards.iter_mut().zip(owners).for_each(|(shard, node)| shard.node = node);
    Plan { patience, nodes: targets.nodes.clone(), shards }
}

#[cfg(test)]
mod tests {
    use ottla_storage::{Random, SeededRandom};

    use super::*;

    /// The checks at which twelve partitions on three brokers move. `factor` gets the check and a partition's first owner.
    fn moves(checks: u32, factor: impl Fn(u32, i32) -> u32) -> Vec<u32> {
        let mut targets = Targets { nodes: vec![1, 2, 3], ..Targets::default() };
        let random = SeededRandom::new(1);
        let mut planner = Planner::default();
        let partitions = Vec::from_iter((0..SHARDS).map(|it| u32::from(it < 12)));
        targets.plan = planner.scale(&targets, &partitions).encode();
        let first = targets.owners();
        let has_moves = |check: &u32| {
            let noisy = |node: &i32| factor(*check, *node) * (90_000 + random.next_u64() as u32 % 20_000);
            let mut sample = Vec::from_iter(first[..12].iter().map(noisy));
            sample.resize(SHARDS, 0);
            let Some(plan) = planner.check(&targets, &partitions, Some(&sample)) else { return false };
            // The planner dies after each plan.
            targets.plan = plan.encode();
            planner = Planner::default();
            true
        };
        (0..checks).filter(has_moves).collect()
    }

    #[test]
    fn noise_and_short_bursts_move_nothing() {
        assert_eq!(moves(40, |check, node| if check % 5 < 4 && node == 1 { 20 } else { 1 }), [0; 0]);
    }

    #[test]
    fn lasting_traffic_moves_partitions_once_even_if_it_pauses() {
        assert_eq!(moves(40, |_, node| if node == 1 { 20 } else { 1 }), [4]);
        assert_eq!(moves(60, |check, node| u32::from(check % 2 == 0 && node == 1)), [8]);
    }

    #[test]
    fn long_bursts_do_not_move_partitions_back_and_forth() {
        assert_eq!(moves(100, |check, node| if check % 20 < 10 && node == 1 { 20 } else { 1 }), [4]);
    }
}
