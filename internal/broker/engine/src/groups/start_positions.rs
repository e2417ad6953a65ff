//! Tells consumers where their group starts in the partitions without a valid commit. [`crate::consumers::start_positions`] has the rules.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_records::{LogId, Offset, PartitionIndex, TopicId};
use ottla_storage::{Log, OffsetKey, PeerService, Shard};
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use super::{error::GroupError, group::Group, handle::Groups, step::Step};
use crate::{
    Topic,
    consumers::start_positions::{
        Assignee, CREATOR_CALL, Consumer, NEWS_CALL, News, POSITION_BYTES, Start, WATCH_CALL, WatchRequest,
        WatchedPartition,
    },
    topics::{
        losses::{COUNT_TIMEOUT, follow},
        read::{Unread, first_unread},
    },
};

/// A group that has never committed keeps a position for this long after records have arrived. Otherwise it would repeat them all
/// at each rebalance.
const UNCOMMITTED_MS_MAX: i64 = 60_000;
/// The most partitions or news in one call to another broker.
const CALL_ITEMS_MAX: usize = 2000;
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// A partition without a commit.
#[derive(Clone)]
struct Partition {
    topic: Arc<Topic>,
    index: i32,
}

/// The membership of a request's sender, and the group's start in each requested partition.
struct Lookup {
    /// `None` if the sender is no member.
    member: Option<Assignee>,
    has_committed: bool,
    asked: Vec<(Partition, Start)>,
}

/// The answers to a request for offsets, and the changes that it causes.
#[derive(Default)]
struct Plan {
    answers: Vec<(OffsetKey, Offset)>,
    /// The partitions in which the sender gets no offset, so that its `auto.offset.reset` applies.
    told: Vec<Partition>,
    watched: Vec<WatchedPartition>,
    /// The topics in which it gets the first record of a younger partition.
    begun: Vec<Arc<Topic>>,
    /// The topics in which it has found an empty partition.
    with_empty: Vec<Arc<Topic>>,
    ended: Vec<Partition>,
}

impl Partition {
    fn log(&self) -> &Arc<dyn Log> {
        &self.topic.partitions[self.index as usize]
    }
}

impl Plan {
    fn add(&mut self, partition: Partition, start: Start) {
        let key = partition.topic.offset_key(partition.index);
        let bounds = partition.log().bounds();
        let first_record = bounds.log_start.max(Offset::ZERO);
        let watch = |offset: Offset, is_position| WatchedPartition {
            topic: key.topic.0,
            partition: partition.index,
            log: partition.log().id().0,
            offset: offset.0,
            is_position,
        };
        match start {
            Start::FirstRecord => {
                self.begun.push(partition.topic);
                return self.answers.push((key, first_record));
            }
            Start::Position { offset, .. } if offset <= first_record => {
                return self.answers.push((key, first_record));
            }
            // A member with `earliest` would skip the records before it, so it only replaces the end.
            Start::Position { offset, .. } => self.watched.push(watch(offset, true)),
            // The leader has not answered.
            Start::Open if bounds.high_watermark.0 < 0 => return,
            Start::Open if bounds.last_stable <= bounds.log_start => {
                self.with_empty.push(partition.topic.clone())
            }
            Start::Open => self.watched.push(watch(bounds.last_stable, false)),
        }
        self.told.push(partition);
    }
}

impl Groups {
    /// The offsets at which the group starts in these partitions, which have no commit. If a member asks, the brokers watch its start in the others.
    ///
    /// `has_commits` tells whether the caller has found commits in other partitions.
    pub async fn fetch_positions(
        &self,
        group: &str,
        consumer: Consumer,
        keys: Vec<OffsetKey>,
        has_commits: bool,
    ) -> Result<Vec<(OffsetKey, Offset)>, GroupError> {
        let Lookup { member, has_committed, asked } = self.look_up(group, consumer, keys).await?;
        let env = &self.parts().env;
        let _followed = follow(env, asked.iter().map(|it| it.0.log()).collect()).await;
        let (now, deadline, mut plan) = (env.clock.wall().0, Instant::now() + COUNT_TIMEOUT, Plan::default());
        for (partition, mut start) in asked {
            if !has_committed
                && !has_commits
                && timeout_at(deadline, has_old_records(partition.log(), start, now)).await.unwrap_or(false)
            {
                plan.ended.push(partition.clone());
                start = Start::Open;
            }
            plan.add(partition, start);
        }
        let Plan { mut answers, told, watched, mut begun, mut with_empty, ended } = plan;
        let Some(member) = member else { return Ok(answers) };
        begun.dedup_by_key(|it| it.id);
        with_empty.dedup_by_key(|it| it.id);
        if !begun.is_empty() || !with_empty.is_empty() || !ended.is_empty() {
            let empty = self.empty_partitions(&with_empty).await;
            self.change(group, move |group, step| group.change_positions(&ended, &begun, &empty, step))
                .await?;
        }
        if !self.watch_starts(group, consumer, &watched).await {
            // The member's question for the end may reach a broker without a watch.
            let key = |it: &WatchedPartition| OffsetKey {
                topic: TopicId(it.topic),
                partition: PartitionIndex(it.partition),
            };
            answers.extend(watched.iter().filter(|it| it.is_position).map(|it| (key(it), Offset(it.offset))));
        } else if !told.is_empty() {
            let noted = self.run_short(group, move |group, _| {
                told.iter().for_each(|it| group.interests.note_told(&it.topic, it.index, member));
                Ok(())
            });
            noted.await?;
        }
        Ok(answers)
    }

    /// The positions of a group that has committed, by topic. A commit in the same partition wins.
    pub async fn list_positions(
        &self,
        group: &str,
    ) -> Result<Vec<(Arc<Topic>, Vec<(i32, Offset)>)>, GroupError> {
        self.run_short(group, |group, parts| {
            let topics = parts.catalog.topics();
            let interests = &group.interests;
            let names = interests.names().filter(|_| interests.has_committed());
            let known = names.filter_map(|it| topics.named(it)).filter(|it| !it.is_internal);
            Ok(known.map(|it| (it.clone(), interests.positions_in(it).collect())).collect())
        })
        .await
    }

    /// The first records of the partitions in which these commits of a member lie before them.
    ///
    /// Some clients compare their commit with the bounds themselves, and would go to the end without a fetch.
    pub async fn raise_commits(
        &self,
        group: &str,
        consumer: Consumer,
        commits: Vec<(OffsetKey, Offset)>,
    ) -> Result<Vec<(OffsetKey, Offset)>, GroupError> {
        if !self.run_short(group, move |group, _| Ok(group.machine.has_client(consumer.fetcher))).await? {
            return Ok(Vec::new());
        }
        let env = &self.parts().env;
        let topics = self.parts().catalog.topics();
        let log = |key: &OffsetKey| topics.with_id(key.topic)?.partition(key.partition.0);
        let _followed = follow(env, commits.iter().filter_map(|it| log(&it.0)).collect()).await;
        let raise = |(key, offset): &(OffsetKey, Offset)| {
            Some((*key, log(key)?.bounds().log_start)).filter(|it| it.1 > *offset)
        };
        Ok(commits.iter().filter_map(raise).collect())
    }

    /// Tells all brokers that a client has created a topic after this log. If it is a consumer, it will soon join at any of them.
    pub async fn announce_creator(&self, consumer: Consumer, newest_log: LogId) {
        let env = &self.parts().env;
        env.consumer_watch.creators.add(consumer.fetcher, newest_log, env.clock.monotonic());
        let view = env.ownership.view();
        let body = call(CREATOR_CALL, &(consumer.fetcher, newest_log.0));
        let others = view.nodes.iter().filter(|it| it.id != env.settings().node_id);
        let ask = |node| env.ownership.peers().ask(node, PeerService::Engine, body.clone(), CALL_TIMEOUT);
        join_all(Vec::from_iter(others.map(|it| ask(it.id)))).await;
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
            let has_committed = group.interests.has_committed();
            let partition = |key: &OffsetKey| {
                let index = key.partition.0;
                let topic = topics
                    .with_id(key.topic)
                    .filter(|it| !it.is_internal && it.partition(index).is_some())?;
                let start = group.interests.start(topic, index, member)?;
                // Nothing would ever end the position of a consumer that neither joins nor commits.
                let applies = member.is_some() || (has_committed && start != Start::Open);
                applies.then(|| (Partition { topic: topic.clone(), index }, start))
            };
            Ok(Lookup { member, has_committed, asked: keys.iter().filter_map(partition).collect() })
        })
        .await
    }

    /// All empty partitions of these topics, so that one write gives them their positions. sarama asks for each one separately.
    async fn empty_partitions(&self, topics: &[Arc<Topic>]) -> Vec<Partition> {
        let _followed =
            follow(&self.parts().env, topics.iter().flat_map(|it| &it.partitions).collect()).await;
        let all = topics.iter().flat_map(|topic| {
            (0..topic.partitions.len() as i32).map(|index| Partition { topic: topic.clone(), index })
        });
        all.filter(|it| (Offset::ZERO..=it.log().bounds().log_start).contains(&it.log().bounds().last_stable))
            .collect()
    }

    /// Lets all brokers watch where a member begins, because it may not fetch from the leaders. Returns whether they all do.
    async fn watch_starts(&self, group: &str, consumer: Consumer, partitions: &[WatchedPartition]) -> bool {
        let env = &self.parts().env;
        let view = env.ownership.view();
        let own_id = env.settings().node_id;
        let mut calls = Vec::new();
        let mut is_watched = true;
        for partitions in partitions.chunks(CALL_ITEMS_MAX) {
            let request = WatchRequest {
                group: group.into(),
                fetcher: consumer.fetcher,
                partitions: partitions.into(),
            };
            is_watched &= env.consumer_watch.starts.watch(&request, env.clock.monotonic());
            for node in view.nodes.iter().filter(|it| it.id != own_id) {
                let body = call(WATCH_CALL, &request);
                calls.push(env.ownership.peers().ask(node.id, PeerService::Engine, body, CALL_TIMEOUT));
            }
        }
        join_all(calls).await.iter().all(|it| it.as_ref().is_ok_and(Bytes::is_empty)) && is_watched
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
                let _ = env.ownership.peers().ask(node, PeerService::Engine, body, CALL_TIMEOUT).await;
            }
        }
    }
}

impl Group {
    fn change_positions(
        &mut self,
        ended: &[Partition],
        begun: &[Arc<Topic>],
        empty: &[Partition],
        step: &mut Step<'_>,
    ) {
        if self.follow_topics(step) {
            return;
        }
        let now = step.context.parts.env.clock.wall().0;
        ended.iter().for_each(|it| self.interests.end(&it.topic, it.index));
        begun.iter().for_each(|topic| self.interests.begin(topic, now));
        if Self::has_room(step, empty.len() * POSITION_BYTES) {
            empty.iter().for_each(|it| self.interests.set(&it.topic, it.index, Offset::ZERO, now));
        }
    }

    fn apply_news(&mut self, news: Vec<News>, step: &mut Step<'_>) {
        if !Self::has_room(step, news.len() * POSITION_BYTES) {
            return;
        }
        let topics = step.context.parts.catalog.topics();
        let now = step.context.parts.env.clock.wall().0;
        for news in news {
            match news {
                News::MissingTopic(name) => self.interests.note_missing(&name, None, now),
                News::AllTopics { .. } if self.has_members() => {}
                News::AllTopics { fetcher, newest_log } => {
                    let env = &step.context.parts.env;
                    env.consumer_watch.patterns.add(
                        &self.id,
                        fetcher,
                        LogId(newest_log),
                        env.clock.monotonic(),
                    );
                }
                News::Began { topic, partition, offset } => {
                    if let Some(topic) = topics.with_id(TopicId(topic)) {
                        self.interests.set(topic, partition, Offset(offset), now);
                    }
                }
            }
        }
    }
}

/// Whether a member has had the position, and records after it, for longer than a group without commits keeps it.
async fn has_old_records(log: &Arc<dyn Log>, start: Start, now: i64) -> bool {
    let Start::Position { offset, assigned_at } = start else { return false };
    let is_old = |time: i64| time < now - UNCOMMITTED_MS_MAX;
    let bounds = log.bounds();
    is_old(assigned_at)
        && matches!(
            first_unread(log, offset.max(bounds.log_start)..bounds.last_stable).await,
            Unread::At(_, time) if is_old(time.0)
        )
}

fn call(name: &[u8], content: &impl Serialize) -> Bytes {
    [name, &serde_json::to_vec(content).unwrap_or_default()].concat().into()
}
