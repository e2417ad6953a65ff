//! Rules 1 and 2: the topics that a group reads, and its positions in their partitions. The group's row stores them.
//!
//! An interest belongs to a topic's name, and records which partitions existed at its beginning. So a change of the topic needs to
//! store nothing for its groups, and no crash can separate the two.

use std::{
    collections::{BTreeMap, HashSet},
    mem,
    sync::Arc,
};

use ottla_health::consumers::DAY_MS;
use ottla_records::{LogId, Offset, TopicId};
use ottla_storage::OffsetRow;
use serde::{Deserialize, Serialize};

use crate::{Topic, Topics};

/// About how much memory a position takes, and an interest without its name.
pub(crate) const POSITION_BYTES: usize = 32;
pub(crate) const INTEREST_BYTES: usize = 160;
/// How long an idle interest lasts.
const IDLE_MS_MAX: i64 = DAY_MS;
/// A consumer that keeps asking for a missing topic renews the stored interest only this often.
const RENEWAL_MS: i64 = 3_600_000;
/// Marks a younger partition whose position a client has ended.
const ENDED: i64 = -1;
/// The most idle interests of a group.
const IDLE_MAX: usize = 10_000;

/// Times are in milliseconds since 1970. `docs/internals/formats/state.md` describes the JSON.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Interests {
    topics: BTreeMap<Arc<str>, Interest>,
    /// Without a commit, the group loses its positions when its members have gone.
    has_committed: bool,
    /// When the group first had members or a commit. `None` if that is unknown.
    began_at: Option<i64>,
    /// Since when the group has neither members nor offsets.
    #[serde(skip_serializing_if = "Option::is_none")]
    empty_since: Option<i64>,
    #[serde(skip)]
    is_changed: bool,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
struct Interest {
    /// The last topic of this name that the group has seen.
    id: Option<[u8; 16]>,
    /// How many partitions of that topic are older than the interest.
    older_partitions: usize,
    /// How many it had when a member last got the first record of a younger one.
    begun_partitions: usize,
    /// All groups together can have millions.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    positions: BTreeMap<i32, i64>,
    /// When a member last got a position here.
    assigned_at: i64,
    /// Since when neither a member nor a commit needs the interest.
    #[serde(skip_serializing_if = "Option::is_none")]
    idle_since: Option<i64>,
    /// An epoch of the group, and the connections that have been told in it to find their own start, by partition.
    #[serde(skip)]
    told: (i32, BTreeMap<i32, u64>),
}

/// A member in one epoch of its group.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Assignee {
    pub(crate) connection: u64,
    pub(crate) epoch: i32,
}

/// Where a group starts in a partition without a commit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Start {
    /// The partition is younger than the interest, and no member has had it yet.
    FirstRecord,
    /// With the time at which a member last got a position in the topic.
    Position { offset: Offset, assigned_at: i64 },
    /// The next member decides.
    Open,
}

impl Interests {
    pub(crate) fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    pub(crate) fn has_committed(&self) -> bool {
        self.has_committed
    }

    pub(crate) fn empty_since(&self) -> Option<i64> {
        self.empty_since
    }

    /// For how long a group has run that stopped at this time.
    pub(crate) fn lifetime_ms(&self, stopped_at: i64) -> Option<i64> {
        self.began_at.map(|it| stopped_at.saturating_sub(it))
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.topics.keys()
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.topics
            .iter()
            .map(|(name, it)| {
                INTEREST_BYTES + name.len() + (it.positions.len() + it.told.1.len()) * POSITION_BYTES
            })
            .sum()
    }

    /// Whether they must be stored. The next call returns `false` unless they change again.
    pub(crate) fn take_change(&mut self) -> bool {
        mem::take(&mut self.is_changed)
    }

    /// `None` if the group has no interest in the topic, or if this member [has been told](Self::note_told) to find its own start.
    pub(crate) fn start(&self, topic: &Topic, partition: i32, member: Option<Assignee>) -> Option<Start> {
        let interest = self.topics.get(&topic.name)?;
        if interest.id != Some(topic.id.0) {
            return Some(Start::FirstRecord);
        }
        let (epoch, told) = &interest.told;
        if member.is_some_and(|it| it.epoch == *epoch && told.get(&partition) == Some(&it.connection)) {
            return None;
        }
        let at = |offset| Start::Position { offset: Offset(offset), assigned_at: interest.assigned_at };
        Some(match interest.positions.get(&partition) {
            Some(&offset) if offset != ENDED => at(offset),
            None if interest.is_younger(partition) && (partition as usize) < interest.begun_partitions => {
                at(0)
            }
            None if interest.is_younger(partition) => Start::FirstRecord,
            _ => Start::Open,
        })
    }

    /// Notes that a member has got no offset. A second question in the same epoch is no start, and gets none either.
    pub(crate) fn note_told(&mut self, topic: &Topic, partition: i32, member: Assignee) {
        if let Some(Interest { told: (epoch, told), .. }) = interest_in(&mut self.topics, topic) {
            if mem::replace(epoch, member.epoch) != member.epoch {
                told.clear();
            }
            told.insert(partition, member.connection);
        }
    }

    /// Notes that a member has got the first record of a younger partition.
    pub(crate) fn begin(&mut self, topic: &Topic, now: i64) {
        if let Some(interest) = interest_in(&mut self.topics, topic) {
            interest.begun_partitions = topic.partitions.len();
            interest.assigned_at = now;
            self.is_changed = true;
        }
    }

    /// The partitions of a topic in which the group has a position, with its offset.
    pub(crate) fn positions_in<'a>(&'a self, topic: &'a Topic) -> impl Iterator<Item = (i32, Offset)> + 'a {
        (0..topic.partitions.len() as i32).filter_map(|partition| {
            match self.start(topic, partition, None)? {
                Start::FirstRecord => Some((partition, Offset::ZERO)),
                Start::Position { offset, .. } => Some((partition, offset)),
                Start::Open => None,
            }
        })
    }

    /// Gives the group a position, unless it has one.
    pub(crate) fn set(&mut self, topic: &Topic, partition: i32, offset: Offset, now: i64) {
        if self.start(topic, partition, None) == Some(Start::Open)
            && let Some(interest) = interest_in(&mut self.topics, topic)
        {
            interest.positions.insert(partition, offset.0);
            interest.assigned_at = now;
            self.is_changed = true;
        }
    }

    /// Lets the next member decide where the group starts in a partition.
    pub(crate) fn end(&mut self, topic: &Topic, partition: i32) {
        if let Some(interest) = interest_in(&mut self.topics, topic) {
            interest.told.1.remove(&partition);
            self.is_changed |= match interest.is_younger(partition) {
                true => interest.positions.insert(partition, ENDED) != Some(ENDED),
                false => interest.positions.remove(&partition).is_some(),
            };
        }
    }

    /// Ends the interest in a topic.
    pub(crate) fn forget(&mut self, name: &str) {
        self.is_changed |= self.topics.remove(name).is_some();
    }

    pub(crate) fn clear(&mut self) {
        *self = Self { is_changed: self.is_changed || !self.is_empty(), ..Self::default() };
    }

    /// Whether a commit of these offsets changes nothing here.
    pub(crate) fn knows(&self, offsets: &[OffsetRow]) -> bool {
        let is_known = |row: &OffsetRow| {
            self.topics.get(&row.topic_name).is_some_and(|it| it.id == Some(row.key.topic.0))
        };
        self.has_committed
            && self.empty_since.is_none()
            && offsets.iter().all(|row| row.offset.0 >= 0)
            && offsets.chunk_by(|one, other| one.key.topic == other.key.topic).all(|rows| is_known(&rows[0]))
    }

    /// Begins an interest in a topic in which the group has a commit. `now` is `None` for an old commit.
    pub(crate) fn note_commit(&mut self, topic: &Topic, now: Option<i64>) {
        if !self.has_committed || self.empty_since.is_some() || !self.topics.contains_key(&topic.name) {
            if self.is_empty() {
                self.began_at = now;
            }
            self.topics.entry(topic.name.clone()).or_insert_with(|| Interest::in_existing(topic));
            self.has_committed = true;
            self.empty_since = None;
            self.is_changed = true;
        }
    }

    /// Frees a position that a stored commit has replaced.
    pub(crate) fn note_replaced(&mut self, topic: &Topic, partition: i32) {
        if let Some(interest) = interest_in(&mut self.topics, topic) {
            interest.told.1.remove(&partition);
            self.is_changed |= interest.positions.remove(&partition).is_some();
        }
    }

    /// Begins or renews an interest in a topic that a consumer has not found. `deleted` is the id that it has read before.
    pub(crate) fn note_missing(&mut self, name: &str, deleted: Option<TopicId>, now: i64) {
        if let Some(interest) = self.topics.get_mut(name) {
            if interest.idle_since.is_some_and(|it| now.saturating_sub(it) >= RENEWAL_MS) {
                interest.idle_since = Some(now);
                self.is_changed = true;
            }
        } else if self.topics.len() < IDLE_MAX {
            let interest =
                Interest { id: deleted.map(|it| it.0), idle_since: Some(now), ..Interest::default() };
            self.topics.insert(name.into(), interest);
            self.is_changed = true;
        }
    }

    /// Whether [`follow_topics`](Self::follow_topics) has something to do.
    pub(crate) fn lacks_topics(&self, topics: &Topics) -> bool {
        self.topics.iter().any(|(name, it)| topics.named(name).is_some_and(|topic| it.id != Some(topic.id.0)))
    }

    /// Adopts the topics that were created since the interest began. Returns the names that belonged to other topics before.
    pub(crate) fn follow_topics(&mut self, topics: &Topics) -> Vec<Arc<str>> {
        let mut recreated = Vec::new();
        for (name, interest) in &mut self.topics {
            if let Some(topic) = topics.named(name).filter(|it| interest.id != Some(it.id.0)) {
                recreated.extend(interest.id.map(|_| name.clone()));
                *interest =
                    Interest { id: Some(topic.id.0), idle_since: interest.idle_since, ..Interest::default() };
                self.is_changed = true;
            }
        }
        recreated
    }

    /// Begins an interest in each subscribed topic, and ends those that the group no longer needs. Returns how many idle ones had to go early.
    ///
    /// The logs after `newest_log` are younger than all members. A member that adds such a topic has probably waited for it with a pattern.
    pub(crate) fn follow_subscription(
        &mut self,
        subscribed: &HashSet<Arc<str>>,
        topics: &Topics,
        newest_log: LogId,
        now: i64,
    ) -> usize {
        for name in subscribed {
            if !self.topics.contains_key(name) {
                let interest = match topics.named(name) {
                    Some(topic)
                        if topic.is_internal
                            || topic.partitions.first().is_some_and(|it| it.id() <= newest_log) =>
                    {
                        Interest::in_existing(topic)
                    }
                    topic => Interest { id: topic.map(|it| it.id.0), ..Interest::default() },
                };
                self.topics.insert(name.clone(), interest);
                self.began_at = self.began_at.or(Some(now));
                self.is_changed = true;
            }
        }
        if !subscribed.is_empty() {
            self.note_empty(false, now);
        }
        let has_committed = self.has_committed;
        let is_changed = &mut self.is_changed;
        self.topics.retain(|name, interest| {
            let topic = topics.named(name);
            let is_needed = subscribed.contains(name) || (has_committed && topic.is_some());
            let idle_since = if is_needed { None } else { interest.idle_since.or(Some(now)) };
            let stays = idle_since
                .is_none_or(|it| interest.is_awaited(topic) && now.saturating_sub(it) <= IDLE_MS_MAX);
            *is_changed |= mem::replace(&mut interest.idle_since, idle_since) != idle_since || !stays;
            stays
        });
        if self.is_empty() {
            self.clear();
        }
        self.drop_oldest_idle()
    }

    /// Notes whether the group has neither members nor offsets.
    pub(crate) fn note_empty(&mut self, is_empty: bool, now: i64) {
        let since = if is_empty && self.has_committed { self.empty_since.or(Some(now)) } else { None };
        self.is_changed |= mem::replace(&mut self.empty_since, since) != since;
    }

    fn drop_oldest_idle(&mut self) -> usize {
        let idle = self.topics.iter().filter_map(|(name, it)| Some((it.idle_since?, name.clone())));
        let mut idle = Vec::from_iter(idle);
        let excess = idle.len().saturating_sub(IDLE_MAX);
        if excess > 0 {
            idle.sort();
            idle[..excess].iter().for_each(|(_, name)| self.forget(name));
        }
        excess
    }
}

fn interest_in<'a>(all: &'a mut BTreeMap<Arc<str>, Interest>, topic: &Topic) -> Option<&'a mut Interest> {
    all.get_mut(&topic.name).filter(|it| it.id == Some(topic.id.0))
}

impl Interest {
    fn in_existing(topic: &Topic) -> Self {
        Self { id: Some(topic.id.0), older_partitions: topic.partitions.len(), ..Self::default() }
    }

    fn is_younger(&self, partition: i32) -> bool {
        usize::try_from(partition).is_ok_and(|it| it >= self.older_partitions)
    }

    /// Whether the topic is missing, or so new that no member has begun it. A consumer may leave its group while it waits.
    fn is_awaited(&self, topic: Option<&Arc<Topic>>) -> bool {
        topic.is_none_or(|it| self.id != Some(it.id.0))
            || (self.older_partitions == 0 && self.begun_partitions == 0)
    }
}
