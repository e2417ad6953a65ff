//! The history of each topic and each group.
//!
//! The lag is kept for each pair of a group and a topic, so that a report adds up only what its user may see.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    time::Duration,
};

use ottla_budget::MemoryPlan;
use ottla_engine::{Topic, Topics, rules::ResourceKind};
use ottla_storage::Clock;

use super::{
    plots::{Plots, rounded},
    rates::{Rates, traffic},
    samples::date_of_start,
    tracks::{Measure, Need, Reading, STEP_SECONDS, Span, Tracks},
};
use crate::{Visible, lag::LagSnapshot};

/// How long a topic or group counts as watched after a request.
const WATCH_TIME: Duration = Duration::from_secs(120);
/// Watched tracks may take this fraction of the number of pairs, so that requests cannot push out all others.
const WATCHED_SHARE: usize = 4;

/// The topic or the group of a request. With both, the subject is the group in that topic.
pub struct Subject<'a> {
    pub topic: Option<&'a Topic>,
    pub group: Option<&'a str>,
    pub visible: Visible<'a>,
}

pub(crate) struct Trends {
    /// Bytes in, bytes out and records in. A topic that never had traffic needs no track.
    topics: Tracks<3>,
    /// The committed offsets, and the lag.
    pairs: Tracks<2>,
    /// The keys that requests have asked for, and when.
    watched: HashMap<u64, Duration>,
    /// Keys are hashes, because the id of a group can have 32 KiB.
    hasher: RandomState,
    watched_max: usize,
}

impl Default for Trends {
    fn default() -> Self {
        Self {
            topics: Tracks::new([Measure::Rate; 3]),
            pairs: Tracks::new([Measure::Rate, Measure::Level]),
            watched: HashMap::new(),
            hasher: RandomState::new(),
            watched_max: 0,
        }
    }
}

impl Trends {
    pub(crate) fn bytes(&self) -> usize {
        self.topics.bytes() + self.pairs.bytes()
    }

    /// Takes a sample.
    pub(crate) fn record(
        &mut self,
        now: Duration,
        plan: &MemoryPlan,
        topics: &Topics,
        rates: &Rates,
        lag: Option<&LagSnapshot>,
    ) {
        let topics_max = plan.topic_history / Tracks::<3>::TRACK_BYTES;
        let pairs_max = plan.lag_history / Tracks::<2>::TRACK_BYTES;
        self.watched_max = pairs_max / WATCHED_SHARE;
        self.watched.retain(|_, asked| now < *asked + WATCH_TIME);
        let watched = &self.watched;
        let hasher = &self.hasher;
        let need = |key: u64, is_active: bool| match is_active {
            _ if watched.contains_key(&key) => Need::Watched,
            true => Need::Active,
            false => Need::Idle,
        };
        let mut readings =
            topics.all().map(|it| (it.id, traffic(it))).filter(|(_, values)| *values != [0; 3]).map(
                |(id, values)| {
                    let key = hasher.hash_one(id);
                    Reading { key, need: need(key, rates.of_topic(id) != (0.0, 0.0)), basis: 0, values }
                },
            );
        self.topics.record(now, topics_max, &mut readings);

        let Some(lag) = lag else { return };
        let mut readings = lag.own_pairs().map(|(group, topic)| {
            let key = hasher.hash_one((&*group.id, &*topic.name));
            let values = [topic.committed, topic.led as u64];
            Reading { key, need: need(key, group.members > 0), basis: topic.own_partitions, values }
        });
        self.pairs.record(lag.taken, pairs_max, &mut readings);
    }

    /// Fills the time for which the sampler has slept.
    pub(crate) fn wake(&mut self, now: Duration) {
        self.topics.rest(now);
        self.pairs.rest(now);
    }

    pub(crate) fn report(
        &mut self,
        subject: &Subject<'_>,
        span: Span,
        topics: &Topics,
        lag: Option<&LagSnapshot>,
        clock: &dyn Clock,
    ) -> Plots {
        let mut pair_keys = Vec::new();
        let mut read = Vec::from_iter(subject.topic);
        let mut lag_incomplete = false;
        for group in lag.into_iter().flat_map(|it| &it.groups) {
            let id = &*group.overview.id;
            for topic in group.topics.iter().filter(|it| subject.includes(id, &it.name)) {
                let is_visible = (subject.visible)(ResourceKind::Group, id)
                    && (subject.visible)(ResourceKind::Topic, &topic.name);
                lag_incomplete |= !is_visible || topic.led_uncommitted > 0;
                if !is_visible {
                    continue;
                }
                pair_keys
                    .extend((topic.own_partitions > 0).then(|| self.hasher.hash_one((id, &*topic.name))));
                read.extend(topics.named(&topic.name).filter(|_| subject.topic.is_none()).map(|it| &**it));
            }
        }
        read.retain(|topic| traffic(topic) != [0; 3]);
        let topic_keys = Vec::from_iter(read.iter().map(|topic| self.hasher.hash_one(topic.id)));
        self.watch(&topic_keys, clock.monotonic());
        self.watch(&pair_keys, clock.monotonic());

        let is_cut_off =
            lag.is_none_or(|lag| lag.is_incomplete && !subject.group.is_some_and(|id| lag.has(id)));
        let is_incomplete = is_cut_off
            || topic_keys.iter().any(|key| self.topics.lacks(*key))
            || pair_keys.iter().any(|key| self.pairs.lacks(*key));
        let (end, start) = (self.topics.end(), date_of_start(clock));
        let last_of = |step: u64| ((step + 1) * span.stride() - 1).min(end);
        let time = span.steps(end).map(|step| start + (last_of(step) * STEP_SECONDS * 1000) as i64);
        let of_topics =
            |at| sums(span, end, &topic_keys, 0.0, &|key, step| self.topics.value(key, at, span, step));
        let of_pairs =
            |at| sums(span, end, &pair_keys, f64::NAN, &|key, step| self.pairs.value(key, at, span, step));
        let series = [
            ("bytes_in", of_topics(0)),
            ("bytes_out", of_topics(1)),
            ("records_in", of_topics(2)),
            ("records_committed", of_pairs(0)),
            ("lag", of_pairs(1)),
        ];
        Plots {
            step_ms: (span.stride() * STEP_SECONDS * 1000) as i64,
            time: time.collect(),
            series: series.into_iter().map(|(name, values)| (name.into(), values)).collect(),
            incomplete: Some(is_incomplete),
            lag_incomplete: lag_incomplete || is_cut_off,
            broker_left: None,
        }
    }

    /// Gives these keys tracks from the next step on. A sum needs all of them, so it is all or none.
    fn watch(&mut self, keys: &[u64], now: Duration) {
        let new = keys.iter().filter(|key| !self.watched.contains_key(key)).count();
        if self.watched.len() + new <= self.watched_max {
            self.watched.extend(keys.iter().map(|key| (*key, now)));
        }
    }
}

impl Subject<'_> {
    fn includes(&self, group: &str, topic: &str) -> bool {
        self.group.is_none_or(|it| it == group) && self.topic.is_none_or(|it| &*it.name == topic)
    }
}

/// The sum over the keys in each step. It is `empty` if none has a value, and null if one is unknown.
fn sums(
    span: Span,
    end: u64,
    keys: &[u64],
    empty: f64,
    value: &dyn Fn(u64, u64) -> Option<f32>,
) -> Vec<Option<f64>> {
    let sum = |step| {
        let mut sum = None;
        for value in keys.iter().filter_map(|key| value(*key, step)) {
            if value.is_nan() {
                return f64::NAN;
            }
            *sum.get_or_insert(0.0) += f64::from(value);
        }
        sum.unwrap_or(empty)
    };
    span.steps(end).map(sum).map(rounded).collect()
}
