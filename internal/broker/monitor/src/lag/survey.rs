//! The figures of all partitions and groups, which lists and findings share. They ignore permissions.
//!
//! Brokers report each partition by itself, so one that moves meanwhile cannot count twice. They report no lag: this broker reads
//! the offsets from the store, and needs only the ends. So the size of a survey does not grow with groups times partitions.
//!
//! Like a snapshot of the lag, a survey lasts longer the more it costs.

use std::{
    cell::Cell,
    collections::{HashMap, HashSet},
    ops::Range,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use ottla_engine::{
    Broker, Topic,
    groups::GroupOverview,
    lag::{GroupLag, PeerFigures, UNKNOWN_STATE, group_bytes},
};
use ottla_storage::{GroupKind, Log};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::Mutex,
    time::{Instant, timeout},
};

use super::{Extent, LIFETIME_IGNORED, Lag, LagSnapshot};
use crate::{
    Monitor,
    answers::{Missing, PEER_TIMEOUT, other_nodes},
};

/// Each broker, and each partition or group, makes a survey last this much longer.
const LIFETIME_PER_BROKER: Duration = Duration::from_millis(10);
const LIFETIME_PER_ITEM: Duration = Duration::from_micros(40);
/// The states of groups with members.
const STATES: [&str; 6] =
    ["Stable", "PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling", "NotReady"];

/// The latest survey.
pub struct Surveys {
    /// Locked while the brokers are asked.
    latest: Mutex<Option<Cached>>,
    is_outdated: Cell<bool>,
    /// The lag with the ends of all partitions. A broker that runs alone does not need it.
    lag: Lag,
}

struct Cached {
    others: Rc<Others>,
    expiry: Instant,
    /// The number of changes to topics before it.
    topic_changes: u64,
}

#[derive(Default)]
pub struct Survey {
    pub others: Rc<Others>,
    pub lag: Rc<LagSnapshot>,
}

/// The figures of the other brokers.
#[derive(Default)]
pub struct Others {
    /// By the id of the log.
    logs: HashMap<u64, Extent>,
    /// By the id of a topic's first log.
    rates: HashMap<u64, (f64, f64)>,
    /// The groups with members.
    pub groups: Vec<GroupOverview>,
    /// By group: the topics that its members read without any commit.
    pub assigned: HashMap<Arc<str>, Vec<Arc<str>>>,
    pub missing: Missing,
}

/// One broker's part of [`Others`].
#[derive(Default, Deserialize, Serialize)]
pub struct Share {
    logs: Vec<(u64, Extent)>,
    rates: Vec<(u64, f32, f32)>,
    /// The id, the kind, the state and the number of members.
    groups: Vec<(Arc<str>, String, String, usize)>,
    assigned: Vec<(Arc<str>, Vec<Arc<str>>)>,
}

impl Monitor {
    /// A recent survey. Callers that wait at the same time share one.
    pub async fn survey(&self) -> Survey {
        let Self { broker, lag: own_lag, surveys, .. } = self;
        let asked = Instant::now();
        if !broker.capabilities().moves_shards {
            return Survey { others: Rc::default(), lag: own_lag.snapshot().await };
        }
        let (topic_changes, needs_new) =
            (*broker.catalog().topic_changes().borrow(), surveys.is_outdated.get());
        let mut latest = surveys.latest.lock().await;
        let is_outdated = needs_new && surveys.is_outdated.take();
        let others = match &*latest {
            Some(it) if asked < it.expiry && it.topic_changes >= topic_changes && !is_outdated => {
                it.others.clone()
            }
            _ => {
                *latest = None;
                let topic_changes = *broker.catalog().topic_changes().borrow();
                let others = Rc::new(Others::ask(self).await);
                // Older ends would make the lag too small.
                surveys.lag.renew_if_expired(Some(others.clone()), others.missing.clone());
                let items = others.logs.len() + others.groups.len();
                let lifetime = LIFETIME_PER_BROKER * broker.ownership().view().nodes.len() as u32
                    + LIFETIME_PER_ITEM * items as u32;
                let expiry = Instant::now() + lifetime.saturating_sub(LIFETIME_IGNORED);
                *latest = Some(Cached { others: others.clone(), expiry, topic_changes });
                others
            }
        };
        drop(latest);
        Survey { others, lag: surveys.lag.latest(PEER_TIMEOUT / 4).await }
    }

    /// Whether each queue has workers. It comes with its number of members. `None` means unknown.
    ///
    /// An HTTP worker is no member, and only the leaders that it calls know of it.
    /// A broker in `missing` gets no second chance to delay the request.
    pub async fn has_workers(
        &self,
        queues: &[(Arc<str>, Option<usize>)],
        missing: &Missing,
    ) -> Vec<Option<bool>> {
        let broker = &self.broker;
        let has_own = |(id, members): &&(Arc<str>, Option<usize>)| {
            *members > Some(0) || broker.queues().has_http_workers(id)
        };
        let open = Vec::from_iter(queues.iter().filter(|it| !has_own(it)).map(|(id, _)| id.clone()));
        let is_asked = |node: &i32| !open.is_empty() && missing.brokers().all(|(silent, _)| silent != *node);
        let nodes = other_nodes(broker);
        let asked = Vec::from_iter(nodes.iter().copied().filter(is_asked));
        let answers = self.ask(|it| it.http_workers(broker, &asked, &open)).await;
        let is_complete = answers.parts.len() == nodes.len() && broker.ownership().is_in_touch();
        let mut idle: HashSet<_> = open.iter().collect();
        for id in answers.parts.iter().flat_map(|(_, part)| part) {
            idle.remove(id);
        }
        let answer = |(id, members): &(Arc<str>, Option<usize>)| {
            let has_some = !idle.contains(id);
            (has_some || (is_complete && members.is_some())).then_some(has_some)
        };
        queues.iter().map(answer).collect()
    }
}

impl Surveys {
    pub(crate) fn new(lag: Lag) -> Self {
        Self { latest: Mutex::default(), is_outdated: Cell::default(), lag }
    }

    /// Makes the next survey show a change.
    pub fn outdate(&self) {
        self.is_outdated.set(true);
        self.lag.outdate();
    }
}

impl Survey {
    /// For a topic that has just been created.
    pub fn of_new(topic: &Topic) -> Self {
        let logs = topic.partitions.iter().map(|log| (log.id().0, Extent::default())).collect();
        Self { others: Rc::new(Others { logs, ..Others::default() }), lag: Rc::default() }
    }

    pub fn missing(&self) -> Missing {
        let mut missing = self.others.missing.clone();
        missing.extend(&self.lag.missing);
        if let Some(reason) = self.lag.gap() {
            missing.add(None, reason);
        }
        missing
    }
}

impl PeerFigures for Others {
    fn groups(&self) -> &[GroupOverview] {
        &self.groups
    }

    fn assigned(&self, group: &str) -> &[Arc<str>] {
        self.assigned.get(group).map_or(&[], Vec::as_slice)
    }

    fn offsets(&self, broker: &Broker, log: &Arc<dyn Log>) -> Option<Range<i64>> {
        self.extent(broker, log).map(|it| it.start..it.end)
    }
}

impl Others {
    /// Of any partition, also one of this broker.
    pub fn extent(&self, broker: &Broker, log: &Arc<dyn Log>) -> Option<Extent> {
        Extent::of(broker, log).or_else(|| self.logs.get(&log.id().0).copied())
    }

    /// The bytes in and out per second.
    pub fn rates(&self, topic: &Topic) -> (f64, f64) {
        topic.partitions.first().and_then(|log| self.rates.get(&log.id().0)).copied().unwrap_or_default()
    }

    async fn ask(monitor @ Monitor { broker, .. }: &Monitor) -> Self {
        let topics = broker.topics();
        let answers = monitor.ask(|it| it.survey(broker)).await;
        let mut all = Self { missing: answers.missing, ..Self::default() };
        let mut space = broker.settings().memory.lag;
        for (_, Share { logs, rates, groups, assigned }) in answers.parts {
            all.logs.extend(logs);
            for (topic, bytes_in, bytes_out) in rates {
                let sum = all.rates.entry(topic).or_default();
                *sum = (sum.0 + f64::from(bytes_in), sum.1 + f64::from(bytes_out));
            }
            all.groups.extend(groups.into_iter().map_while(|(id, kind, state, members)| {
                space = space.checked_sub(group_bytes(&id, ""))?;
                let kind = GroupKind::named(&kind).unwrap_or(GroupKind::Classic);
                let state = STATES.into_iter().find(|it| *it == state).unwrap_or(UNKNOWN_STATE);
                Some(GroupOverview { id, kind, protocol_type: String::new(), state, members })
            }));
            all.assigned.extend(assigned.into_iter().map_while(|(id, names)| {
                space = space.checked_sub(group_bytes(&id, "") + size_of_val(&*names))?;
                Some((id, names.iter().filter_map(|name| Some(topics.named(name)?.name.clone())).collect()))
            }));
        }
        if topics.all().flat_map(|it| &it.partitions).any(|log| all.extent(broker, log).is_none()) {
            all.missing.add_leaderless();
        }
        all
    }
}

impl Share {
    pub async fn of(Monitor { broker, lag: own_lag, rates, .. }: &Monitor) -> Self {
        let mut share = Self::default();
        // Without a snapshot, the other figures still help.
        let lag = timeout(PEER_TIMEOUT / 2, own_lag.snapshot()).await.unwrap_or_default();
        for GroupLag { overview: it, topics, .. } in
            lag.groups.iter().filter(|it| it.is_own && it.overview.members > 0)
        {
            share.groups.push((it.id.clone(), it.kind.name().into(), it.state.into(), it.members));
            let names = Vec::from_iter(topics.iter().filter(|it| !it.has_commits).map(|it| it.name.clone()));
            share.assigned.extend((!names.is_empty()).then(|| (it.id.clone(), names)));
        }
        for topic in broker.topics().listed() {
            share.logs.extend(
                topic.partitions.iter().filter_map(|log| Some((log.id().0, Extent::of(broker, log)?))),
            );
            let (bytes_in, bytes_out) = rates.of_topic(topic.id);
            if let Some(first) = topic.partitions.first().filter(|_| bytes_in + bytes_out > 0.0) {
                share.rates.push((first.id().0, bytes_in as f32, bytes_out as f32));
            }
        }
        share
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_partition_takes_50_bytes() {
        let extent =
            Extent { start: 9_000_000_000, end: 9_050_000_000, stable: 9_049_999_990, bytes: 50 << 30 };
        let share =
            Share { logs: (1_000_000..1_001_000).map(|id| (id, extent)).collect(), ..Share::default() };
        let text = serde_json::to_string(&share).unwrap();
        assert!(text.len() < 50_000, "{}", text.len());
        let (_, read) = serde_json::from_str::<Share>(&text).unwrap().logs[0];
        assert_eq!(
            [read.start, read.end, read.stable, read.bytes],
            [extent.start, extent.end, extent.stable, extent.bytes]
        );
    }
}
