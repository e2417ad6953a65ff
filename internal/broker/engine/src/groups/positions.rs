//! Tells consumers where their group starts in the partitions without a valid commit. [`crate::positions`] has the rules.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_lean::boxed;
use ottla_records::{Offset, TopicId};
use ottla_storage::{Log, OffsetKey, PeerService, Shard};
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use super::{error::GroupError, group::Group, handle::Groups, step::Step};
use crate::{
    Topic,
    losses::{PATIENCE, follow},
    positions::{
        Assignee, Consumer, NEWS_CALL, News, POSITION_BYTES, Start, WATCH_CALL, WatchRequest,
        WatchedPartition,
    },
    read::{Unread, first_unread},
};

/// A group that has never committed keeps a position for this long after records have arrived. Otherwise it would repeat them all
/// at each rebalance.
const UNCOMMITTED_MS_MAX: i64 = 60_000;
/// The most partitions or news in one call to another broker.
const CALL_ITEMS_MAX: usize = 2000;
const CALL_PATIENCE: Duration = Duration::from_secs(2);

/// A partition without a commit.
struct Partition {
    topic: Arc<Topic>,
    index: i32,
    start: Start,
}

/// What a group knows about the sender of a request, and about its partitions.
struct Lookup {
    /// `None` if the sender is no member.
    member: Option<Assignee>,
    has_committed: bool,
    partitions: Vec<Partition>,
}

/// The change that a member's request makes to the position in a partition.
enum Change {
    /// The member gets the first record of a younger partition.
    Begin,
    /// The member has found the partition empty.
    BeginEmpty,
    End,
}

impl Partition {
    fn log(&self) -> &Arc<dyn Log> {
        &self.topic.partitions[self.index as usize]
    }
}

impl Groups {
    /// The group's positions in these partitions, which have no commit. If a member asks, the group gets positions in the others.
    ///
    /// `has_commits` tells whether the caller has found commits in other partitions.
    #[boxed]
    pub async fn fetch_positions(
        &self,
        group: &str,
        consumer: Consumer,
        keys: Vec<OffsetKey>,
        has_commits: bool,
    ) -> Result<Vec<(OffsetKey, Offset)>, GroupError> {
        let Lookup { member, has_committed, partitions } = self.look_up(group, consumer, keys).await?;
        let env = &self.parts().env;
        let _followed = follow(env, partitions.iter().map(Partition::log).collect()).await;
        let (now, deadline) = (env.clock.wall().0, Instant::now() + PATIENCE);
        let (mut positions, mut changes, mut watched) = (Vec::new(), Vec::new(), Vec::new());
        for partition in partitions {
            let (key, bounds) = (partition.topic.offset_key(partition.index), partition.log().bounds());
            let is_outdated = !has_committed
                && !has_commits
                && timeout_at(deadline, has_old_records(&partition, now)).await.unwrap_or(false);
            let mut change = is_outdated.then_some(Change::End);
            match partition.start {
                Start::FirstRecord => {
                    positions.push((key, bounds.log_start.max(Offset::ZERO)));
                    change = Some(Change::Begin);
                }
                Start::Position { offset, .. } if !is_outdated => {
                    positions.push((key, offset.max(bounds.log_start)))
                }
                // The leader has not answered.
                _ if bounds.high_watermark.0 < 0 => {}
                _ if bounds.last_stable <= bounds.log_start => change = Some(Change::BeginEmpty),
                _ => watched.push(WatchedPartition {
                    topic: key.topic.0,
                    partition: partition.index,
                    log: partition.log().id().0,
                    end: bounds.last_stable.0,
                }),
            }
            changes.extend(change.map(|it| (partition, it)));
        }
        if let Some(member) = member {
            if !changes.is_empty() {
                self.change(group, move |group, step| group.change_positions(member, changes, step)).await?;
            }
            self.watch_starts(group, consumer, &watched).await;
        }
        Ok(positions)
    }

    /// The first records of the partitions in which these commits of a member lie before them.
    ///
    /// Some clients compare their commit with the bounds themselves, and would go to the end without a fetch.
    #[boxed]
    pub async fn raise_commits(
        &self,
        group: &str,
        consumer: Consumer,
        commits: Vec<(OffsetKey, Offset)>,
    ) -> Result<Vec<(OffsetKey, Offset)>, GroupError> {
        if !self.run_short(group, move |group, _| Ok(group.machine.has_client(consumer.fetcher))).await? {
            return Ok(Vec::new());
        }
        let (env, topics) = (&self.parts().env, self.parts().catalog.topics());
        let log = |key: &OffsetKey| topics.with_id(key.topic)?.partition(key.partition.0);
        let _followed = follow(env, commits.iter().filter_map(|it| log(&it.0)).collect()).await;
        let raise = |(key, offset): &(OffsetKey, Offset)| {
            Some((*key, log(key)?.bounds().log_start)).filter(|it| it.1 > *offset)
        };
        Ok(commits.iter().filter_map(raise).collect())
    }

    /// Returns when the change is durable.
    async fn change(
        &self,
        group: &str,
        change: impl FnOnce(&mut Group, &mut Step<'_>) + Send + 'static,
    ) -> Result<(), GroupError> {
        let changed = self.run(group, |group, step| {
            change(group, step);
            Ok(())
        });
        changed.await
    }

    async fn look_up(
        &self,
        group: &str,
        consumer: Consumer,
        keys: Vec<OffsetKey>,
    ) -> Result<Lookup, GroupError> {
        self.run_short(group, move |group, parts| {
            let epoch =
                group.row.as_ref().map(|it| it.epoch).filter(|_| group.machine.has_client(consumer.fetcher));
            let member = epoch.map(|epoch| Assignee { connection: consumer.connection, epoch });
            let topics = parts.catalog.topics();
            let partition = |key: &OffsetKey| {
                let index = key.partition.0;
                let topic = topics
                    .with_id(key.topic)
                    .filter(|it| !it.is_internal && it.partition(index).is_some())?;
                let start = group.interests.start(topic, index, member)?;
                (member.is_some() || start != Start::Open).then(|| Partition {
                    topic: topic.clone(),
                    index,
                    start,
                })
            };
            let partitions = keys.iter().filter_map(partition).collect();
            Ok(Lookup { member, has_committed: group.interests.has_committed(), partitions })
        })
        .await
    }

    /// Lets all brokers watch where a member begins. In a cluster with zones, it may not fetch from the leaders.
    async fn watch_starts(&self, group: &str, consumer: Consumer, partitions: &[WatchedPartition]) {
        let env = &self.parts().env;
        let (view, own_id, mut calls) = (env.ownership.view(), env.settings().node_id, Vec::new());
        for partitions in partitions.chunks(CALL_ITEMS_MAX) {
            let request = WatchRequest {
                group: group.into(),
                fetcher: consumer.fetcher,
                partitions: partitions.into(),
            };
            env.consumer_watch.starts.watch(&request, env.clock.monotonic());
            for node in view.nodes.iter().filter(|it| it.id != own_id) {
                let body = call(WATCH_CALL, &request);
                calls.push(env.ownership.peers().ask(node.id, PeerService::Engine, body, CALL_PATIENCE));
            }
        }
        join_all(calls).await;
    }

    /// Takes the news of this broker to their groups, as long as the owner runs.
    pub(super) async fn deliver_news(&self) -> ! {
        loop {
            let batch = self.parts().env.consumer_watch.outbox.take().await;
            join_all(Vec::from_iter(batch.into_iter().map(|(group, news)| self.deliver(group, news)))).await;
        }
    }

    /// If this fails, the group lacks a position, and the review reports a skip. A failure of the store has its own condition.
    async fn deliver(&self, group: Arc<str>, news: Vec<News>) {
        let env = &self.parts().env;
        if env.ownership.coordinates(&group) {
            let _ = self.change(&group, move |group, step| group.apply_news(news, step)).await;
        } else if let Some(node) = env.ownership.view().leader(Shard::of_name(&group)).node
            && node != env.settings().node_id
        {
            for news in news.chunks(CALL_ITEMS_MAX) {
                let body = call(NEWS_CALL, &(&group, news));
                let _ = env.ownership.peers().ask(node, PeerService::Engine, body, CALL_PATIENCE).await;
            }
        }
    }
}

impl Group {
    fn change_positions(&mut self, member: Assignee, changes: Vec<(Partition, Change)>, step: &mut Step<'_>) {
        if self.follow_topics(step) || !Self::has_room(step, changes.len() * POSITION_BYTES) {
            return;
        }
        let now = step.context.parts.env.clock.wall().0;
        for (Partition { topic, index, .. }, change) in changes {
            match change {
                Change::Begin => self.interests.set(&topic, index, Offset::ZERO, None, now),
                Change::BeginEmpty => self.interests.set(&topic, index, Offset::ZERO, Some(member), now),
                Change::End => self.interests.end(&topic, index),
            }
        }
    }

    fn apply_news(&mut self, news: Vec<News>, step: &mut Step<'_>) {
        let has_room = Self::has_room(step, news.len() * POSITION_BYTES);
        let (topics, now) = (step.context.parts.catalog.topics(), step.context.parts.env.clock.wall().0);
        for news in news {
            match news {
                News::MissingTopic(name) if has_room => self.interests.note_missing(&name, None, now),
                News::MissingTopic(_) => {}
                News::Began { topic, partition, offset } => {
                    let Some(topic) = topics.with_id(TopicId(topic)) else { continue };
                    match offset {
                        Some(offset) if has_room => {
                            self.interests.set(topic, partition, Offset(offset), None, now)
                        }
                        Some(_) => {}
                        None => self.interests.end(topic, partition),
                    }
                }
            }
        }
    }
}

/// Whether a member has had the position, and records after it, for longer than a group without commits keeps it.
async fn has_old_records(partition: &Partition, now: i64) -> bool {
    let Start::Position { offset, assigned_at } = partition.start else { return false };
    let (is_old, bounds) =
        (|time: i64| (0..now - UNCOMMITTED_MS_MAX).contains(&time), partition.log().bounds());
    is_old(assigned_at)
        && matches!(
            first_unread(partition.log(), offset.max(bounds.log_start)..bounds.last_stable).await,
            Unread::At(_, time) if is_old(time.0)
        )
}

fn call(name: &[u8], content: &impl Serialize) -> Bytes {
    [name, &serde_json::to_vec(content).unwrap_or_default()].concat().into()
}
