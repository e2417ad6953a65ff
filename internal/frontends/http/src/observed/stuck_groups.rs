//! Finds the groups that commit nothing while their lag grows. In a cluster, each broker judges its own partitions.
//!
//! For each group and topic, it follows the sum of all partitions, and the partition that is furthest behind. So the memory does not
//! grow with the partitions, and a single one that is stuck still shows when its lag has overtaken the others.
//!
//! The sum includes the partitions without a commit, because most clients commit only where they have read a record. A group without
//! any commit in the topic is left out: it may keep its offsets elsewhere.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    time::Duration,
};

use ottla_engine::{Broker, delivery::MARK_PREFIX, queues::has_begun_jobs};
use ottla_lean::SortedMap;
use ottla_storage::{
    GroupKind,
    conditions::{Case, Named},
};

use crate::{causes::GROUP_STUCK, lag::LagSnapshot};

#[derive(Default)]
pub(crate) struct StuckGroups {
    /// By the hash of the group and the topic, because the id of a group can have 32 KiB.
    pairs: HashMap<u64, [Progress; 2]>,
    hasher: RandomState,
    /// The groups that alerts have reported as stuck, each with the detail of its case. After a restart or a move, a group stays stuck
    /// until it commits in the topic of that detail.
    pub(crate) reported: SortedMap<String, String>,
}

/// A group in some partitions of a topic.
#[derive(Clone, Copy)]
struct Progress {
    partitions: u32,
    committed: u64,
    has_committed: bool,
    /// The least lag since the last commit, and since when it has been higher.
    least_lag: i64,
    grows_since: Option<Duration>,
}

impl StuckGroups {
    /// Compares a snapshot with the earlier ones, and sets the condition.
    pub(crate) fn measure(&mut self, broker: &Broker, lag: &LagSnapshot, patience: Duration) {
        let (before, mut stuck) = (std::mem::take(&mut self.pairs), SortedMap::new());
        for (group, topic) in lag.committed_pairs().filter(|(group, _)| !group.id.starts_with(MARK_PREFIX)) {
            let (key, is_queue) =
                (self.hasher.hash_one((&*group.id, &*topic.name)), group.kind == GroupKind::Share);
            let waiting = topic.led.saturating_add(topic.led_uncommitted);
            let readings = [(topic.own_partitions, (topic.committed, waiting)), (1, topic.furthest_behind)];
            let known = before.get(&key).copied().filter(|[all, _]| all.partitions == topic.own_partitions);
            let mut pair = known.unwrap_or(
                readings.map(|(partitions, (committed, lag))| Progress::new(partitions, committed, lag)),
            );
            let was_reported =
                self.reported.get(&*group.id).is_some_and(|it| it.starts_with(&detail_start(&topic.name)));
            let mut is_stuck = false;
            for (progress, (partitions, (committed, records))) in pair.iter_mut().zip(readings) {
                // A consumer does not commit the marker that ends a transaction.
                let margin = if is_queue { 0 } else { partitions.into() };
                progress.follow(committed, records, margin, lag.taken);
                // Records without a commit count only if they grow, because the consumer may have started after them.
                let still_lags = was_reported && !progress.has_committed && records.min(topic.led) > margin;
                is_stuck |= still_lags
                    || progress.grows_since.is_some_and(|since| lag.taken.saturating_sub(since) >= patience);
            }
            if is_stuck && is_queue && is_excused(broker, &group.id) {
                pair.iter_mut().for_each(|it| it.grows_since = None);
            } else if is_stuck {
                let most = stuck.entry(&group.id).or_insert((0, &topic.name));
                *most = (waiting, &topic.name).max(*most);
            }
            self.pairs.insert(key, pair);
        }
        let cases = stuck.into_iter().map(|(group, (records, topic))| {
            let case = Case::new(group, &format_args!("{}{records}", detail_start(topic)));
            case.with_argument(group)
                .naming(Named::Group(group.to_string()))
                .naming(Named::Topic(topic.to_string()))
        });
        broker.conditions().set(&GROUP_STUCK, cases.collect());
    }

    pub(crate) fn bytes(&self) -> usize {
        self.pairs.capacity() * size_of::<(u64, [Progress; 2])>()
    }
}

fn detail_start(topic: &str) -> String {
    format!("records that wait in topic {topic}: ")
}

/// A queue finishes nothing while it is paused, while a long job runs, or while its jobs wait for their next attempts.
fn is_excused(broker: &Broker, queue: &str) -> bool {
    broker.live_settings().queue_settings(queue).is_paused || has_begun_jobs(broker.queues(), queue)
}

impl Progress {
    fn new(partitions: u32, committed: u64, lag: i64) -> Self {
        Self { partitions, committed, has_committed: false, least_lag: lag, grows_since: None }
    }

    fn follow(&mut self, committed: u64, lag: i64, margin: i64, now: Duration) {
        if committed != self.committed {
            *self = Self { has_committed: true, ..Self::new(self.partitions, committed, lag) };
        }
        self.least_lag = self.least_lag.min(lag);
        // Retention can keep the lag of a stuck group level, so only an empty backlog ends the growth.
        self.grows_since = match self.grows_since {
            _ if lag <= margin => None,
            None => (lag > self.least_lag.saturating_add(margin)).then_some(now),
            since => since,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_counts_from_the_first_growth_after_the_last_commit() {
        let mut pair = Progress::new(2, 100, 0);
        let samples =
            [(100, 0), (100, 2), (100, 3), (100, 90), (100, 50), (101, 60), (101, 60), (101, 63), (101, 0)];
        let seen = Vec::from_iter((0..).zip(samples).map(|(second, (committed, lag))| {
            pair.follow(committed, lag, 2, Duration::from_secs(second));
            pair.grows_since.map(|it| it.as_secs())
        }));
        assert_eq!(seen, [None, None, Some(2), Some(2), Some(2), None, None, Some(7), None]);
    }
}
