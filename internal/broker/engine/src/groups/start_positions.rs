//! Applies the rules of [`crate::consumers::start_positions`] to the requests of a group.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_records::{LeaderEpoch, Offset, TopicId};
use ottla_storage::{ClusterView, Log, OffsetKey, OffsetRow, PeerService, Shard, StateStoreError};
use serde::Serialize;
use tokio::time::timeout;

use super::{
    error::GroupError,
    group::Group,
    handle::Groups,
    step::{Event, Step},
};
use crate::{
    Env, Topic, Topics,
    consumers::StoredGroups,
    consumers::start_positions::{
        INTEREST_BYTES, NOTE_BYTES, NOTICE_CALL, Note, Notice, Question, Seen, WATCH_CALL, Watch, WatchCall,
    },
    topics::losses::follow,
};

/// The most watches or notices in one call to another broker.
const CALL_ITEMS_MAX: usize = 2000;
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// How many groups are listed at a time. An id can have 32 KiB.
const GROUP_PAGE: usize = 64;
/// KafkaJS commits this offset to reset a partition to its end.
const LATEST: Offset = Offset(-1);

impl Groups {
    /// Rule 1: gives the group its offsets in new partitions, so that a read finds them. `keys` limits the topics that matter.
    pub(super) async fn catch_up(&self, group: &str, keys: Option<&[OffsetKey]>) -> Result<(), GroupError> {
        let mut wanted = keys.map(|keys| Vec::from_iter(keys.iter().map(|it| it.topic)));
        wanted.iter_mut().for_each(Vec::dedup);
        let is_behind = self.run_short(group, move |group, parts| {
            let topics = parts.catalog.topics();
            Ok(match wanted {
                Some(ids) => {
                    ids.iter().filter_map(|id| topics.with_id(*id)).any(|it| group.interests.is_behind_in(it))
                }
                None => group.interests.is_behind(&topics),
            })
        });
        match is_behind.await {
            Ok(true) => self.follow_topics(group).await,
            // The owner reports an unreadable group, whose offsets are still right.
            Ok(false) | Err(GroupError::Unreadable(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    pub(super) async fn follow_topics(&self, group: &str) -> Result<(), GroupError> {
        self.change(group, |group, step| _ = group.follow_topics(step)).await
    }

    /// Rule 2: notes the ends of partitions in which a client has found no commit. Call it before the client learns that.
    ///
    /// `resets_by_topic` tells whether the client can have another `auto.offset.reset` for each topic.
    pub async fn note_ends(
        &self,
        group: &str,
        mut keys: Vec<OffsetKey>,
        resets_by_topic: bool,
    ) -> Result<(), GroupError> {
        let keys = self.run_short(group, |group, _| {
            keys.retain(|key| group.has_members() && group.noted_ends.lacks(key));
            Ok(keys)
        });
        let mut keys = keys.await?;
        if !keys.is_empty() {
            // A lag monitor asks for all topics.
            let subscribed = self.run(group, |group, step| {
                let topics = step.context.parts.catalog.topics();
                let subscription = group.machine.subscription(&step.context.settings);
                let is_read = |topic: &Topic| !topic.is_internal && subscription.may_have(&topic.name);
                keys.retain(|key| topics.with_id(key.topic).is_some_and(|it| is_read(it)));
                Ok(keys)
            });
            keys = subscribed.await?;
        }
        if keys.is_empty() {
            return Ok(());
        }
        let env = &self.parts().env;
        let topics = self.parts().catalog.topics();
        let logs = Vec::from_iter(keys.into_iter().filter_map(|key| Some((key, log_of(&topics, &key)?))));
        let view = env.ownership.view();
        let _followed = follow(env, logs.iter().map(|it| it.1).collect()).await;
        let brokers = brokers_in(&view);
        let id = env.random.next_u64();
        let note = |log: &Arc<dyn Log>| {
            // Without an answer of its leader, a log has no bounds.
            let bounds = Some(log.bounds()).filter(|it| it.high_watermark.0 >= 0)?;
            let end = bounds.last_stable;
            let watch = (end > bounds.log_start).then(|| Watch { id, log: log.id().0, end: end.0 });
            Some(Note {
                end,
                watch,
                leader_epoch: leader_epoch(&view, log),
                brokers: brokers.clone(),
                resets_by_topic,
            })
        };
        let notes = Vec::from_iter(logs.into_iter().map(|(key, log)| (key, note(log))));
        // A broker that misses the call has no watch to report.
        ask_brokers(env, WatchCall::Begin, notes.iter().filter_map(|(_, it)| it.as_ref()?.watch).collect())
            .await;
        self.change(group, |group, step| group.add_notes(notes, step)).await
    }

    /// Rule 2: gives the group the noted ends at which it has provably begun. After a failure, it starts there as in Kafka.
    pub(super) async fn commit_noted_ends(&self, group: &str, question: Question) {
        let committed = question.committed.iter().map(|(key, note, _)| (*key, note));
        let notes = Vec::from_iter(committed.chain(question.open.iter().map(|(key, note)| (*key, note))));
        let seen = if question.open.is_empty() { BTreeMap::new() } else { self.requests_since(&notes).await };
        let watches = Vec::from_iter(notes.into_iter().filter_map(|(key, note)| Some((key, note.watch?))));
        let concluded = self.change(group, move |group, step| {
            step.outcome.new_offsets.extend(group.noted_ends.conclude(&question, &seen));
            let ended = watches.into_iter().filter(|(key, _)| !group.noted_ends.is_open(key));
            end_watches(ended.map(|it| it.1).collect(), step);
        });
        let _ = concluded.await;
    }

    /// Rule 3: the first records of the partitions in which these commits lie before them.
    pub async fn first_records_after(&self, commits: Vec<(OffsetKey, Offset)>) -> Vec<(OffsetKey, Offset)> {
        let topics = self.parts().catalog.topics();
        let _followed =
            follow(&self.parts().env, commits.iter().filter_map(|it| log_of(&topics, &it.0)).collect()).await;
        let raise = |(key, offset): &(OffsetKey, Offset)| {
            Some((*key, log_of(&topics, key)?.bounds().log_start)).filter(|it| it.1 > *offset)
        };
        commits.iter().filter_map(raise).collect()
    }

    /// Rule 3: a member that gives up a commit whose records are gone commits the first record instead.
    pub(super) async fn redirect_resets(
        &self,
        group: &str,
        offsets: &mut [OffsetRow],
    ) -> Result<(), GroupError> {
        let keys = Vec::from_iter(offsets.iter().filter(|it| it.offset == LATEST).map(|it| it.key));
        if !keys.is_empty() {
            let replaced = self.store().read_offsets(group, keys).await?;
            let commits = replaced.into_iter().filter(|it| it.offset.0 >= 0).map(|it| (it.key, it.offset));
            let starts = BTreeMap::from_iter(self.first_records_after(commits.collect()).await);
            for row in offsets.iter_mut().filter(|it| it.offset == LATEST) {
                row.offset = starts.get(&row.key).copied().unwrap_or(LATEST);
            }
        }
        Ok(())
    }

    /// Rule 3: whether a group may have one of these offsets in a topic. A fetch there is then no position of a deleted topic.
    pub async fn is_any_committed(&self, topic: TopicId, offsets: &BTreeMap<OffsetKey, Offset>) -> bool {
        let search = async {
            let mut readers = StoredGroups::of_topic(self.store(), topic, GROUP_PAGE);
            while let Some(group) = readers.next().await? {
                let rows = self.store().read_offsets(&group.id, offsets.keys().copied().collect()).await?;
                if rows.iter().any(|row| offsets.get(&row.key) == Some(&row.offset)) {
                    return Ok(true);
                }
            }
            Ok::<_, StateStoreError>(false)
        };
        !matches!(timeout(CALL_TIMEOUT, search).await, Ok(Ok(false)))
    }

    /// Takes the notices of this broker to their groups, as long as the owner runs.
    pub(super) async fn deliver_notices(&self) -> ! {
        loop {
            let batch = self.parts().env.consumer_watch.outbox.take().await;
            join_all(Vec::from_iter(batch.into_iter().map(|(group, all)| self.deliver(group, all)))).await;
        }
    }

    /// If this fails, the group starts as in Kafka. A failure of the store has its own condition.
    async fn deliver(&self, group: Arc<str>, notices: Vec<Notice>) {
        let env = &self.parts().env;
        if env.ownership.coordinates(&group) {
            let _ = self.change(&group, move |group, step| group.apply_notices(notices, step)).await;
        } else if let Some(node) = env.ownership.view().leader(Shard::of_name(&group)).node
            && node != env.settings().node_id
        {
            for notices in notices.chunks(CALL_ITEMS_MAX) {
                let body = call(NOTICE_CALL, &(&group, notices));
                let _ = env.ownership.peers().ask(node, PeerService::Engine, body, CALL_TIMEOUT).await;
            }
        }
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

    /// The requests in the partitions that still have older records, if nobody has fetched any of them. Any doubt leaves a partition out.
    async fn requests_since(&self, notes: &[(OffsetKey, &Note)]) -> BTreeMap<OffsetKey, Seen> {
        let env = &self.parts().env;
        let topics = self.parts().catalog.topics();
        let view = env.ownership.view();
        let brokers = brokers_in(&view);
        let watched = notes.iter().filter_map(|(key, note)| {
            let log = log_of(&topics, key)?;
            let has_moved = note.leader_epoch != leader_epoch(&view, log) || note.brokers != brokers;
            Some((*key, log, note.watch.filter(|_| !has_moved)?))
        });
        let watched = Vec::from_iter(watched);
        let seen = ask_brokers(env, WatchCall::Report, watched.iter().map(|it| it.2).collect()).await;
        let _followed = follow(env, watched.iter().map(|it| it.1).collect()).await;
        let with_records = watched.iter().zip(seen).filter(|((_, log, watch), _)| {
            let bounds = log.bounds();
            bounds.high_watermark.0 >= 0 && bounds.log_start.0 < watch.end
        });
        with_records.filter_map(|((key, ..), seen)| Some((*key, seen?))).collect()
    }
}

impl Group {
    fn add_notes(&mut self, notes: Vec<(OffsetKey, Option<Note>)>, step: &mut Step<'_>) {
        let has_room = Self::has_room(step, notes.len() * NOTE_BYTES);
        for (key, note) in notes {
            match has_room {
                true => self.noted_ends.add(key, note),
                false => self.noted_ends.close_topic(key.topic),
            }
        }
    }

    fn apply_notices(&mut self, notices: Vec<Notice>, step: &mut Step<'_>) {
        let now = step.context.parts.env.clock.wall().0;
        for notice in notices {
            match notice {
                Notice::MissingTopic(asker, name) if Self::has_room(step, INTEREST_BYTES + name.len()) => {
                    self.interests.note_missing(&name, asker, now);
                }
                Notice::NoConsumer(asker) => self.interests.note_no_consumer(asker),
                Notice::MissingTopic(..) | Notice::NewPartitions => {}
            }
        }
        self.follow_topics(step);
    }
}

/// Returns for each watch what all brokers together have seen, if each has it. A member need not fetch from the leader.
async fn ask_brokers(env: &Env, kind: WatchCall, watches: Vec<Watch>) -> Vec<Option<Seen>> {
    let view = env.ownership.view();
    let own_id = env.settings().node_id;
    let ask = async |node, watches: &[Watch]| {
        let body = call(WATCH_CALL, &(kind, watches));
        let answer = env.ownership.peers().ask(node, PeerService::Engine, body, CALL_TIMEOUT).await.ok()?;
        serde_json::from_slice::<Vec<Option<Seen>>>(&answer).ok()
    };
    let mut all = Vec::new();
    for watches in watches.chunks(CALL_ITEMS_MAX) {
        let mut sums = env.consumer_watch.fetches.answer(kind, watches);
        let others = view.nodes.iter().filter(|it| it.id != own_id);
        for answer in join_all(Vec::from_iter(others.map(|it| ask(it.id, watches)))).await {
            let mut answer = answer.into_iter().flatten();
            sums.iter_mut()
                .for_each(|sum| *sum = sum.zip(answer.next().flatten()).map(|(sum, it)| sum.and(it)));
        }
        all.extend(sums);
    }
    all
}

pub(super) fn end_watches(watches: Vec<Watch>, step: &Step<'_>) {
    if watches.is_empty() {
        return;
    }
    let env = step.context.parts.env.clone();
    step.context.start(async move {
        ask_brokers(&env, WatchCall::End, watches).await;
        Event::Done
    });
}

fn log_of<'a>(topics: &'a Topics, key: &OffsetKey) -> Option<&'a Arc<dyn Log>> {
    topics.with_id(key.topic)?.partition(key.partition.0)
}

fn leader_epoch(view: &ClusterView, log: &Arc<dyn Log>) -> LeaderEpoch {
    view.leader(Shard::of_log(log.id())).epoch
}

fn brokers_in(view: &ClusterView) -> Arc<[i32]> {
    view.nodes.iter().map(|it| it.id).collect()
}

fn call(name: &[u8], content: &impl Serialize) -> Bytes {
    [name, &serde_json::to_vec(content).unwrap_or_default()].concat().into()
}
