//! Answers who waits for the records of each log. Retention, compaction and the disk limit all use this answer.
//!
//! | reader | its first record | any retention and compaction wait | the disk limit waits |
//! |---|---|---|---|
//! | a queue | its first unfinished job | with `retention.wait.for.queues` | yes |
//! | the dead letters of a queue | the first open one | no | yes |
//! | a group that has read the topic within a week | its commit | if `retention.wait.for.groups` names it | if it had a member in the last 25 hours |
//! | the same without a commit there, after its members have left | the first that had not expired when the group began | the same | no |
//! | a mirror | the commit of its group | the same | no |
//! | the sessions of MQTT | the first unacknowledged message | no | no |
//!
//! The built-in retention, and a tombstone under it, waits for all of them. The stored rows tell when a group has last read,
//! so that survives a restart.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    sync::Arc,
    time::Duration,
};

use ottla_health::{
    consumers::{MIRROR_SOURCE_GROUP, WARNING_MS},
    shortened,
};
use ottla_records::{LogId, Offset, TimestampMs, TopicId};
use ottla_storage::{GroupKind, GroupListing, StateStoreError, limit_of_age, reader_position};

use super::{
    group_positions::{GroupPosition, Members, PositionKind},
    reviewer::Reviewer,
};
use crate::{
    Topic, Topics,
    consumers::{history::PairKey, stored_interests},
    groups::{Subscription, last_member_left_at},
    settings::WaitLimits,
};

const LIVE_TIME: Duration = Duration::from_millis(WARNING_MS as u64);

#[derive(Clone)]
pub(super) enum Reader {
    Group(Arc<str>),
    Queue(Arc<str>),
    DeadLetters(Arc<str>),
    MqttSessions,
}

/// The readers of all logs.
#[derive(Default)]
pub(super) struct Readers(HashMap<LogId, Waiting>);

/// The first offsets that the readers of a log wait for.
#[derive(Default)]
pub(super) struct Waiting {
    pub(super) any: Option<Offset>,
    /// Among those that the topic's settings name.
    pub(super) named: Option<Offset>,
    /// Among those that the disk limit spares.
    pub(super) live: Option<(Offset, Reader)>,
    /// Among those whose position is known. The others wait for all records, although they may need none.
    pub(super) known: Option<(Offset, Reader)>,
    /// The age of the oldest group that has left without a commit. It waits for the records that had not expired when it began.
    pub(super) uncommitted_for: Option<Duration>,
}

/// When a group has last read a topic.
struct LastRead<'a> {
    topic: &'a Arc<Topic>,
    member_at: Option<TimestampMs>,
    committed_at: Option<TimestampMs>,
}

impl Reader {
    pub(super) fn group(&self) -> Option<&Arc<str>> {
        match self {
            Self::Group(id) | Self::Queue(id) | Self::DeadLetters(id) => Some(id),
            Self::MqttSessions => None,
        }
    }
}

impl fmt::Display for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Group(id) => write!(f, "group {} has not read them", shortened(id)),
            Self::Queue(id) => write!(f, "queue {} has not finished them", shortened(id)),
            Self::DeadLetters(id) => write!(f, "they are open dead letters of queue {}", shortened(id)),
            Self::MqttSessions => f.write_str("an MQTT session has not acknowledged them"),
        }
    }
}

impl Readers {
    pub(super) fn of(&self, log: LogId) -> Option<&Waiting> {
        self.0.get(&log)
    }

    /// A reader without a position waits for all records.
    fn add(&mut self, log: LogId, position: Option<Offset>, reader: &Reader, is_live: bool) {
        let waiting = self.0.entry(log).or_default();
        let offset = position.unwrap_or(Offset::ZERO);
        waiting.any = Some(waiting.any.map_or(offset, |it| it.min(offset)));
        for (first, applies) in [(&mut waiting.live, is_live), (&mut waiting.known, position.is_some())] {
            if applies && first.as_ref().is_none_or(|(known, _)| offset < *known) {
                *first = Some((offset, reader.clone()));
            }
        }
    }

    fn add_uncommitted(&mut self, log: LogId, group_age: Duration) {
        let oldest = &mut self.0.entry(log).or_default().uncommitted_for;
        *oldest = Some(group_age).max(*oldest);
    }

    fn add_named(&mut self, log: LogId, position: Option<Offset>) {
        let named = &mut self.0.entry(log).or_default().named;
        *named = Some(position.unwrap_or(Offset::ZERO).min(named.unwrap_or(Offset(i64::MAX))));
    }
}

impl Reviewer<'_> {
    /// The readers that need no stored group: MQTT's sessions, and those that the settings of topics name.
    pub(super) async fn readers_beside_groups(&self, topics: &Topics) -> Result<Readers, StateStoreError> {
        let mut readers = Readers::default();
        for (log, position) in self.broker.env().mqtt_backlogs.positions(topics) {
            readers.add(log, position, &Reader::MqttSessions, false);
        }
        let add = &mut |topic: &Topic, positions: &[Option<Offset>]| {
            for (log, position) in topic.partitions.iter().zip(positions) {
                readers.add_named(log.id(), *position);
            }
        };
        self.broker.queues.visit_named_readers(topics, add).await?;
        Ok(readers)
    }

    /// Adds a group with these positions. Returns whether the disk limit waits for it.
    pub(super) async fn add_reader(
        &self,
        group: &GroupListing,
        positions: &[GroupPosition],
        readers: &mut Readers,
    ) -> Result<bool, StateStoreError> {
        if group.kind == Some(GroupKind::Share) {
            return self.add_queue(&group.id, readers).await.map(|()| true);
        }
        let env = self.broker.env();
        let topics = self.broker.topics();
        let member_at = self.last_member_at(group, positions).await?;
        let members = Members::load(self.broker, &self.settings, group).await?;
        let mut read = BTreeMap::<TopicId, LastRead<'_>>::new();
        for position in positions {
            let topic = &position.topic;
            let last = read.entry(topic.id).or_insert(LastRead { topic, member_at, committed_at: None });
            last.committed_at = last.committed_at.max(position.committed_at());
        }
        if let Some(Members { subscription: Subscription::Topics(names), .. }) = &members {
            // In a topic to which no member subscribes, the last commit is the last sign of a member.
            read.values_mut().for_each(|it| it.member_at = it.committed_at);
            let subscribed = names.iter().filter_map(|it| topics.named(it));
            read.extend(
                subscribed.map(|topic| (topic.id, LastRead { topic, member_at, committed_at: None })),
            );
        }

        // A fetch may be that of another consumer. So it counts only in a group that would otherwise keep everything for ever.
        let commits = positions.iter().any(|it| it.committed_at().is_some());
        let fetchers = members.filter(|_| !commits).map(|it| it.fetchers).unwrap_or_default();
        let known = positions.iter().filter(|it| !commits || it.committed_at().is_some());
        let offsets: HashMap<_, _> =
            known.filter_map(|it| Some((it.log().id(), self.next_offset(group, it)?))).collect();
        let limits = WaitLimits::built_in();
        let idle_max =
            if group.id.starts_with(MIRROR_SOURCE_GROUP) { limits.idle + limits.max } else { limits.idle };
        let reader = Reader::Group(group.id.clone());
        // A consumer that fails on its first record leaves only its interest in the topic.
        if self.is_within(member_at, idle_max) && !(group.has_members && commits) {
            let interests = stored_interests(self.broker.storage().groups(), &group.id).await?;
            let age = interests.lifetime_ms(env.clock.wall().0);
            let age = age.map_or(limits.max, |it| Duration::from_millis(it.max(0) as u64));
            let left = interests.left_after(limit_of_age(self.broker.time(), idle_max).0);
            let names = interests.names().filter(|_| !group.has_members).chain(left);
            let uncommitted = names.filter_map(|it| topics.named(it)).filter(|it| !read.contains_key(&it.id));
            uncommitted.flat_map(|it| &it.partitions).for_each(|log| readers.add_uncommitted(log.id(), age));
        }
        let now = env.clock.monotonic();
        for LastRead { topic, member_at, committed_at } in read.into_values() {
            let is_live = self.is_within(member_at, LIVE_TIME);
            // Members read all partitions. A consumer that assigns its partitions itself may read only some.
            let reads_all = is_live || self.is_within(member_at, idle_max);
            if topic.is_internal || !(reads_all || self.is_within(committed_at, idle_max)) {
                continue;
            }
            for log in &topic.partitions {
                let fetched = || env.fetch_positions.furthest(log.id(), &fetchers, now, &|_| true);
                let offset = offsets.get(&log.id()).copied().or_else(fetched);
                if reads_all || offset.is_some() {
                    let position = reader_position(offset, None, log.bounds().high_watermark);
                    readers.add(log.id(), position, &reader, is_live);
                }
            }
        }
        Ok(self.is_within(member_at, LIVE_TIME))
    }

    /// A partition that the queue has not begun keeps everything.
    async fn add_queue(&self, id: &Arc<str>, readers: &mut Readers) -> Result<(), StateStoreError> {
        let topics = self.broker.topics();
        let reader = Reader::Queue(id.clone());
        let rows = self.broker.storage().groups().shares(id, None).await?;
        for rows in rows.chunk_by(|one, other| one.key.partition.topic == other.key.partition.topic) {
            let Some(topic) = topics.with_id(rows[0].key.partition.topic) else { continue };
            let mut rows = rows.iter().peekable();
            for (partition, log) in (0..).zip(&topic.partitions) {
                let start = rows.next_if(|it| it.key.partition.partition.0 == partition).map(|it| it.start);
                readers.add(
                    log.id(),
                    reader_position(start, None, log.bounds().high_watermark),
                    &reader,
                    true,
                );
                if topic.settings.waits_for_queues {
                    readers.add_named(log.id(), start);
                }
            }
        }
        let letters = Reader::DeadLetters(id.clone());
        for (log, first) in self.broker.delivery().first_open_letters(id).await? {
            readers.add(log, first, &letters, true);
        }
        Ok(())
    }

    /// `None` if the group has never had a member.
    async fn last_member_at(
        &self,
        group: &GroupListing,
        positions: &[GroupPosition],
    ) -> Result<Option<TimestampMs>, StateStoreError> {
        let now = self.broker.clock().wall();
        if group.has_members {
            return Ok(Some(now));
        }
        if group.protocol_type.is_empty() {
            return Ok(None);
        }
        let stored = self.broker.storage().groups().load_group(&group.id).await?;
        let commits = positions.iter().filter_map(GroupPosition::committed_at);
        // Release 0.6 has not stored the time for KIP-848 groups.
        Ok(stored.map(|stored| {
            let left_at = last_member_left_at(&stored.row).or_else(|| commits.max());
            left_at.filter(|_| stored.members.is_empty()).unwrap_or(now)
        }))
    }

    fn is_within(&self, time: Option<TimestampMs>, age: Duration) -> bool {
        time.is_some_and(|it| it > limit_of_age(self.broker.time(), age))
    }

    /// A committed position counts from the next record on. Otherwise a transaction's marker would hold its whole segment.
    fn next_offset(&self, group: &GroupListing, position: &GroupPosition) -> Option<Offset> {
        match position.kind {
            PositionKind::Committed { offset, .. } => {
                let known = self.tracked.get(&PairKey::of_log(&group.id, position.log().id()));
                let unmoved = known.filter(|it| it.wait.work() == offset.0);
                Some(unmoved.map_or(offset, |it| offset.max(Offset(it.empty_until))))
            }
            PositionKind::Fetching(offset)
            | PositionKind::Fetched(offset)
            | PositionKind::Queue { start: offset, .. } => Some(offset),
            PositionKind::Uncommitted { .. } => None,
        }
    }
}
