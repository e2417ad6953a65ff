//! Spreads shards over brokers. These are pure functions, in which shards and brokers are indexes.
//!
//! Traffic comes first, then partitions, then the number of shards, which stands for groups and transactional ids. A later
//! goal never makes the traffic need another move.

use std::cmp::Reverse;

/// A step must gain at least this fraction of the load that it moves, except for a swap that evens out partitions.
const GAIN_FRACTION: u64 = 32;

/// The work that a shard gives its owner.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct ShardLoad {
    /// Produced and consumed bytes per second.
    pub(crate) traffic: u64,
    pub(crate) partitions: u64,
    /// Whether it must stay with its owner. All pinned shards have the same one.
    pub(crate) is_pinned: bool,
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Measure {
    Traffic,
    Partitions,
    Shards,
}

impl ShardLoad {
    fn weight(&self, measure: Measure) -> u64 {
        match measure {
            Measure::Traffic => self.traffic,
            Measure::Partitions => self.partitions,
            Measure::Shards => 1,
        }
    }
}

/// The shards of each broker. There is at least one broker.
pub(crate) struct Spread<'a> {
    loads: &'a [ShardLoad],
    owners: Vec<usize>,
    shards: Vec<Vec<usize>>,
    /// For each measure, the total of each broker.
    totals: [Vec<u64>; 3],
}

impl<'a> Spread<'a> {
    /// Gives each shard without an owner to the broker with the least load, the heaviest first. The others stay.
    ///
    /// Each broker computes this for a takeover, so the result must be the same in all releases.
    pub(crate) fn new(loads: &'a [ShardLoad], owners: &[Option<usize>], brokers: usize) -> Self {
        let totals = std::array::from_fn(|_| vec![0; brokers]);
        let mut spread =
            Self { loads, owners: vec![0; loads.len()], shards: vec![Vec::new(); brokers], totals };
        let mut free = Vec::new();
        for (shard, owner) in owners.iter().enumerate() {
            match owner {
                Some(owner) => spread.add(shard, *owner),
                None => free.push(shard),
            }
        }
        free.sort_by_key(|shard| Reverse((loads[*shard].traffic, loads[*shard].partitions)));
        let traffic_goal = goal(spread.plain_bound());
        for shard in free {
            let load = loads[shard];
            let [traffic, partitions, shards] = &spread.totals;
            let cost = |&broker: &usize| {
                let excess = (traffic[broker] + load.traffic).saturating_sub(traffic_goal);
                (excess * load.traffic.min(1), partitions[broker] * load.partitions.min(1), shards[broker])
            };
            spread.add(shard, (0..brokers).min_by_key(cost).unwrap_or(0));
        }
        spread
    }

    pub(crate) fn owners(&self) -> &[usize] {
        &self.owners
    }

    /// Whether the busiest broker provably has at most 1.25 times the traffic of the best spread, and no broker has more than
    /// one partition above its share.
    pub(crate) fn is_good(&self) -> bool {
        self.most(Measure::Partitions) <= self.partitions_limit() && self.overload().is_none()
    }

    /// Moves shards until the spread is clearly better than [good](Self::is_good), as far as their sizes allow.
    pub(crate) fn improve(&mut self) {
        if let Some((bound, capacity)) = self.overload() {
            let goal = goal(bound).max(capacity);
            self.level(Measure::Traffic, goal, u64::MAX, |_| true);
            if self.most(Measure::Traffic) > limit(bound) {
                // A small shard always fits on the broker with the least traffic.
                let is_small = |load: &ShardLoad| load.traffic <= bound / 10;
                self.repack(capacity, is_small);
                self.level(Measure::Traffic, goal, u64::MAX, is_small);
            }
        }
        let traffic_max = self.most(Measure::Traffic).max(goal(self.plain_bound()));
        self.level(Measure::Partitions, 0, traffic_max, |_| true);
        self.level(Measure::Shards, 0, traffic_max, |load| load.partitions == 0);
    }

    fn total(&self, measure: Measure, broker: usize) -> u64 {
        self.totals[measure as usize][broker]
    }

    fn most(&self, measure: Measure) -> u64 {
        self.totals[measure as usize].iter().copied().max().unwrap_or(0)
    }

    fn partitions_limit(&self) -> u64 {
        self.totals[Measure::Partitions as usize].iter().sum::<u64>() / self.shards.len() as u64 + 1
    }

    fn add(&mut self, shard: usize, broker: usize) {
        self.owners[shard] = broker;
        self.shards[broker].push(shard);
        for measure in [Measure::Traffic, Measure::Partitions, Measure::Shards] {
            self.totals[measure as usize][broker] += self.loads[shard].weight(measure);
        }
    }

    fn move_to(&mut self, shard: usize, broker: usize) {
        let old = self.owners[shard];
        self.shards[old].retain(|it| *it != shard);
        for measure in [Measure::Traffic, Measure::Partitions, Measure::Shards] {
            self.totals[measure as usize][old] -= self.loads[shard].weight(measure);
        }
        self.add(shard, broker);
    }

    /// Relieves the brokers above a goal, the heaviest first. Each step lowers the sum of the squared totals, so this ends.
    fn level(
        &mut self,
        measure: Measure,
        goal: u64,
        traffic_max: u64,
        may_move: impl Fn(&ShardLoad) -> bool,
    ) {
        let mut brokers = Vec::from_iter(0..self.shards.len());
        // A broker that finds no step waits until the others are done.
        let mut is_stuck = vec![false; brokers.len()];
        let mut has_moved = false;
        loop {
            brokers.sort_by_key(|broker| (self.total(measure, *broker), *broker));
            let Some(&from) = brokers.iter().rfind(|it| !is_stuck[**it] && self.total(measure, **it) > goal)
            else {
                if !std::mem::take(&mut has_moved) {
                    return;
                }
                is_stuck.fill(false);
                continue;
            };
            let may_swap = match measure {
                Measure::Traffic => true,
                Measure::Partitions => self.total(measure, from) > self.partitions_limit(),
                Measure::Shards => false,
            };
            let find = |is_swap| {
                let step = |to| {
                    let gap = self
                        .total(measure, from)
                        .checked_sub(self.total(measure, to))
                        .filter(|gap| *gap > 1)?;
                    self.best_step(measure, (from, to), gap, is_swap, traffic_max, &may_move)
                };
                brokers.iter().find_map(|to| Some((*to, step(*to)?)))
            };
            match find(false).or_else(|| may_swap.then(|| find(true))?) {
                Some((to, step)) => {
                    self.exchange((from, to), step);
                    has_moved = true;
                }
                None if may_swap
                    && measure == Measure::Partitions
                    && self.pass_on(from, brokers[0], traffic_max) =>
                {
                    has_moved = true
                }
                None => is_stuck[from] = true,
            }
        }
    }

    fn exchange(&mut self, (from, to): (usize, usize), (given, taken): (usize, Option<usize>)) {
        self.move_to(given, to);
        taken.into_iter().for_each(|taken| self.move_to(taken, from));
    }

    /// Shifts one partition's worth through a third broker, for two whose shards do not match. Returns whether that was possible.
    fn pass_on(&mut self, from: usize, to: usize, traffic_max: u64) -> bool {
        let shift_one = |this: &Self, pair| {
            [false, true].into_iter().find_map(|is_swap| {
                this.best_step(Measure::Partitions, pair, 2, is_swap, traffic_max, &|_| true)
            })
        };
        for third in (0..self.shards.len()).filter(|it| ![from, to].contains(it)) {
            let Some(first) = shift_one(self, (third, to)) else { continue };
            self.exchange((third, to), first);
            if let Some(second) = shift_one(self, (from, third)) {
                self.exchange((from, third), second);
                return true;
            }
            self.exchange((to, third), first);
        }
        false
    }

    /// The shard to give, and in a swap the one to take, that best close this gap between two brokers.
    fn best_step(
        &self,
        measure: Measure,
        (from, to): (usize, usize),
        gap: u64,
        is_swap: bool,
        traffic_max: u64,
        may_move: &impl Fn(&ShardLoad) -> bool,
    ) -> Option<(usize, Option<usize>)> {
        let movable = |broker: usize| {
            let shards = self.shards[broker].iter().map(|shard| (*shard, self.loads[*shard]));
            shards.filter(|(_, load)| !load.is_pinned && load.weight(measure) > 0 && may_move(load))
        };
        let returns = if is_swap {
            movable(to).map(|(shard, load)| (Some(shard), load)).collect()
        } else {
            vec![(None, ShardLoad::default())]
        };
        let traffic_from = self.total(Measure::Traffic, from);
        let traffic_to = self.total(Measure::Traffic, to);
        let takes_any_gain = is_swap && measure == Measure::Partitions;
        let mut best = None;
        for (given, out) in movable(from) {
            for &(taken, back) in &returns {
                let returned = if is_swap { back.weight(measure) } else { 0 };
                let shift = out.weight(measure).saturating_sub(returned);
                let gain = shift.min(gap.saturating_sub(shift));
                if gain == 0 || (!takes_any_gain && gain * GAIN_FRACTION < out.weight(measure) + returned) {
                    continue;
                }
                let busier =
                    (traffic_from + back.traffic - out.traffic).max(traffic_to + out.traffic - back.traffic);
                if busier <= traffic_max {
                    best = best.max(Some(((gain, Reverse(busier), Reverse(shift)), (given, taken))));
                }
            }
        }
        best.map(|(_, step)| step)
    }

    /// The traffic of each shard that has any, the most first. `None` stands for all pinned shards.
    fn busy_shards(&self) -> Vec<(u64, Option<usize>)> {
        let pinned = self.loads.iter().filter(|it| it.is_pinned).map(|it| it.traffic).sum();
        let others = self.loads.iter().enumerate().filter(|(_, it)| !it.is_pinned && it.traffic > 0);
        let mut busy =
            Vec::from_iter(others.map(|(shard, it)| (it.traffic, Some(shard))).chain([(pinned, None)]));
        busy.sort_by_key(|(traffic, _)| Reverse(*traffic));
        busy
    }

    /// The busiest broker has at least the mean, and at least the busiest shard.
    fn plain_bound(&self) -> u64 {
        let traffic = || self.loads.iter().map(|it| it.traffic);
        traffic().sum::<u64>().div_ceil(self.shards.len() as u64).max(traffic().max().unwrap_or(0))
    }

    /// If the busiest broker may be beyond the limit: a lower bound for the best spread, and a capacity with which
    /// [`first_fit`] succeeds.
    ///
    /// This is the algorithm MULTIFIT. First fit succeeds with any capacity from 13/11 of the best one on. So a capacity that
    /// fails gives a bound.
    fn overload(&self) -> Option<(u64, u64)> {
        let plain = self.plain_bound();
        let most = self.most(Measure::Traffic);
        if most <= limit(plain) {
            return None;
        }
        let busy = self.busy_shards();
        let mut failing = plain - 1;
        let mut fitting = plain * self.shards.len() as u64;
        while fitting - failing > 1 + failing / 1000 {
            let capacity = failing.midpoint(fitting);
            match first_fit(&busy, self.shards.len(), capacity) {
                Some(_) => fitting = capacity,
                None => failing = capacity,
            }
        }
        let bound = plain.max(((failing + 1) * 11).div_ceil(13));
        (most > limit(bound)).then_some((bound, fitting))
    }

    /// Places the large shards as first fit does. Each bin goes to a broker that already has a part of it, if one is left.
    fn repack(&mut self, capacity: u64, is_small: impl Fn(&ShardLoad) -> bool) {
        let busy = self.busy_shards();
        let brokers = self.shards.len();
        let Some(bins) = first_fit(&busy, brokers, capacity) else { return };
        let pinned = self.loads.iter().position(|it| it.is_pinned);
        let mut large = Vec::from_iter(
            busy.iter().zip(bins).filter_map(|((_, shard), bin)| Some((shard.or(pinned)?, bin))),
        );
        large.retain(|(shard, _)| Some(*shard) == pinned || !is_small(&self.loads[*shard]));
        large.sort_by_key(|(shard, _)| Some(*shard) != pinned);
        let mut broker_of = vec![None; brokers];
        let mut unused = Vec::from_iter((0..brokers).map(Some));
        for &(shard, bin) in &large {
            broker_of[bin] = broker_of[bin].or_else(|| unused[self.owners[shard]].take());
        }
        let mut unused = unused.into_iter().flatten();
        for (shard, bin) in large {
            broker_of[bin] = broker_of[bin].or_else(|| unused.next());
            broker_of[bin].into_iter().for_each(|broker| self.move_to(shard, broker));
        }
    }
}

/// Shards move when a broker has more traffic than this.
fn limit(bound: u64) -> u64 {
    bound + bound / 4
}

/// They stop moving at this traffic. The distance to the limit absorbs noise.
fn goal(bound: u64) -> u64 {
    bound + bound / 10
}

/// Puts each shard into the first bin with space. `None` if one finds no space.
fn first_fit(busy: &[(u64, Option<usize>)], bins: usize, capacity: u64) -> Option<Vec<usize>> {
    let mut space = vec![capacity; bins];
    busy.iter()
        .map(|(traffic, _)| space.iter().position(|it| it >= traffic).inspect(|bin| space[*bin] -= traffic))
        .collect()
}

#[cfg(test)]
mod tests {
    use ottla_storage::{Random, SHARDS, SeededRandom};

    use super::*;
    use crate::assignment::{assign, log_shards};

    fn cases(mut check: impl FnMut(&dyn Fn(usize) -> usize)) {
        for seed in 0..std::env::var("OTTLA_BALANCE_CASES").map_or(500, |it| it.parse().unwrap()) {
            let random = SeededRandom::new(seed);
            check(&|limit| random.next_u64() as usize % limit);
        }
    }

    fn load(traffic: usize, partitions: usize) -> ShardLoad {
        ShardLoad { traffic: traffic as u64, partitions: partitions as u64, is_pinned: false }
    }

    /// Also checks that pinned shards stay, and that a second pass moves nothing.
    fn improved<'a>(loads: &'a [ShardLoad], owners: &[Option<usize>], brokers: usize) -> Spread<'a> {
        let mut spread = Spread::new(loads, owners, brokers);
        spread.improve();
        let after = Vec::from_iter(spread.owners.iter().copied().map(Some));
        assert!((0..loads.len()).all(|it| !loads[it].is_pinned || after[it] == owners[it]));
        let mut again = Spread::new(loads, &after, brokers);
        again.improve();
        assert_eq!(again.owners, spread.owners, "{loads:?} {owners:?}");
        spread
    }

    /// Tries every spread that has the pinned shards on the first broker.
    fn best(loads: &[ShardLoad], totals: &mut [u64]) -> u64 {
        let Some((load, rest)) = loads.split_first() else { return *totals.iter().max().unwrap() };
        let brokers = if load.is_pinned { 1 } else { totals.iter().take_while(|it| **it > 0).count() + 1 };
        let with = (0..brokers.min(totals.len())).map(|broker| {
            totals[broker] += load.traffic;
            let most = best(rest, totals);
            totals[broker] -= load.traffic;
            most
        });
        with.min().unwrap()
    }

    #[test]
    fn the_busiest_broker_is_within_a_quarter_of_the_best_of_all_spreads() {
        cases(|below| {
            let brokers = 1 + below(4);
            let pinned = below(3);
            let range = [4, 12, 1000][below(3)];
            let unit = [1, 999][below(2)];
            let shard =
                |it| ShardLoad { is_pinned: it < pinned, ..load((1 + below(range)) * unit, 1 + below(3)) };
            let loads = Vec::from_iter((0..1 + below(9)).map(shard));
            let owner = |it: &ShardLoad| {
                if it.is_pinned { Some(brokers - 1) } else { below(brokers + 1).checked_sub(1) }
            };
            let owners = Vec::from_iter(loads.iter().map(owner));
            let best = best(&loads, &mut vec![0; brokers]);
            let (before, after) = (Spread::new(&loads, &owners, brokers), improved(&loads, &owners, brokers));
            assert!(
                !before.is_good() || before.most(Measure::Traffic) * 4 <= best * 5,
                "{loads:?} {owners:?}"
            );
            assert!(after.most(Measure::Traffic) * 4 <= best * 5, "{loads:?} {owners:?}");
        });
    }

    #[test]
    fn the_heirs_of_an_absent_broker_never_change() {
        let loads = [(50, 1), (10, 5), (40, 1), (5, 1), (0, 3), (0, 1), (0, 0)]
            .map(|(traffic, partitions)| load(traffic, partitions));
        let owners = [Some(0), Some(1), None, None, None, None, None];
        assert_eq!(Spread::new(&loads, &owners, 2).owners, [0, 1, 1, 0, 0, 0, 1]);
    }

    #[test]
    fn a_spread_that_no_move_or_swap_improves_is_packed_anew() {
        // The first broker could give up a shard only in exchange for many small ones.
        let loads = Vec::from_iter([1000; 2].into_iter().chain([20; 50]).map(|it| load(it, 1)));
        let owners = Vec::from_iter((0..loads.len()).map(|it| Some(usize::from(it >= 2))));
        assert_eq!(improved(&loads, &owners, 2).most(Measure::Traffic), 1500);
    }

    #[test]
    fn even_traffic_gives_even_partitions_and_shards_with_the_fewest_moves() {
        cases(|below| {
            let old = 1 + below(6);
            let new = 1 + below(8);
            let partitions = below(40);
            let traffic = below(2);
            let shard = |it| if it < partitions { load(traffic * (990 + below(20)), 1) } else { load(0, 0) };
            let loads = Vec::from_iter((0..64).map(shard));
            let owners = Vec::from_iter((0..64).map(|it| Some(it % old).filter(|it| *it < new)));
            let spread = improved(&loads, &owners, new);
            for totals in &spread.totals[1..] {
                assert!(totals.iter().max().unwrap() - totals.iter().min().unwrap() <= 1, "{totals:?}");
            }
            let mut moved =
                (0..partitions).filter(|it| owners[*it].is_some_and(|old| old != spread.owners[*it]));
            assert!(moved.all(|it| spread.owners[it] >= old), "a partition moved between old brokers");
        });
    }

    /// Creates topics on the first number of brokers, and scales to each of the others.
    fn check_scaling(topics: &[usize], brokers: &[usize], traffic: usize) {
        let nodes = assign(&Vec::from_iter(0..brokers[0] as i32));
        let mut counts = [0; SHARDS];
        let total = topics
            .iter()
            .fold(0, |total, it| total + log_shards(&nodes, &mut counts, total as u64, 0).take(*it).count());
        let loads = counts.map(|it| load(it as usize * traffic, it as usize));
        let mut owners = Vec::from_iter(nodes.iter().map(|it| *it as usize));
        for &count in brokers {
            let staying = Vec::from_iter(owners.iter().map(|it| Some(*it).filter(|it| *it < count)));
            let spread = improved(&loads, &staying, count);
            let most = spread.most(Measure::Partitions) as usize;
            assert!(most <= total / count + 1, "one of {count} brokers leads {most}: {topics:?} {brokers:?}");
            owners = spread.owners;
        }
    }

    #[test]
    fn no_broker_leads_more_than_one_partition_above_its_share_after_scaling() {
        for partitions in [2048, 3072, 4096, 5000] {
            check_scaling(&[partitions], &[4, 12, 7, 3], 1000);
        }
        // Two brokers end up with shards of two partitions only.
        check_scaling(&[156, 481, 670], &[7, 10, 12], 0);
        check_scaling(&[100_000], &[90, 100, 101, 80], 1000);
        cases(|below| {
            // These cases are slower than the others.
            if below(50) == 0 {
                let count = 1 + below(8);
                let topics = Vec::from_iter((0..count).map(|_| 1 + below(5000 / count)));
                check_scaling(&topics, &[(); 3].map(|()| 3 + below(10)), below(2) * 1000);
            }
        });
    }

    #[test]
    fn equal_shards_spread_to_within_one_shard() {
        for (partitions, old, new, excess) in [(1500, 3, 7, 1), (5000, 5, 6, 1), (100_000, 90, 100, 98)] {
            let loads = Vec::from_iter(
                (0..SHARDS).map(|it| (partitions + it) / SHARDS).map(|it| load(it * 1000, it)),
            );
            let spread = improved(&loads, &Vec::from_iter((0..SHARDS).map(|it| Some(it % old))), new);
            assert!(
                spread.most(Measure::Partitions) as usize <= partitions / new + excess,
                "{:?}",
                spread.totals
            );
        }
    }
}
