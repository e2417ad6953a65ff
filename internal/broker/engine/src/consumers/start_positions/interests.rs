//! Rule 1: the topics that a group reads, and how many of their partitions it knows. The group's row stores them.
//!
//! An interest belongs to a topic's name. So a change of the topic needs to store nothing for its groups, and no crash can separate
//! the two. Each partition that the interest does not know yet is younger, and gets the offset 0.

use std::{
    collections::{BTreeMap, HashSet},
    mem,
    sync::Arc,
};

use ottla_health::consumers::DAY_MS;
use ottla_records::{LogId, Offset, TopicId};
use ottla_storage::{OffsetKey, OffsetRow};
use serde::{Deserialize, Serialize};

use super::notices::Asker;
use crate::{Topic, Topics};

/// About how much memory an interest takes without its name.
pub(crate) const INTEREST_BYTES: usize = 160;
/// How long an idle interest lasts.
const IDLE_MS_MAX: i64 = DAY_MS;
/// A consumer that keeps asking for a missing topic renews the stored interest only this often.
const RENEWAL_MS: i64 = 3_600_000;
/// The most idle interests of a group.
const IDLE_MAX: usize = 10_000;

/// Times are in milliseconds since 1970. `docs/internals/formats/state.md` describes the JSON.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Interests {
    topics: BTreeMap<Arc<str>, Interest>,
    /// The topics that members have read without a commit, and when that ended. They give no offsets, but the built-in retention waits there.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    left_topics: BTreeMap<Arc<str>, i64>,
    /// Whether a client has committed for the group.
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
    /// How many partitions of that topic are older than the interest, or have got their offset.
    #[serde(rename = "older_partitions")]
    known_partitions: usize,
    /// Set until a member subscribes to a topic that a connection has only asked for. The group gets no offsets there before.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_unconfirmed: bool,
    /// Until the group commits: the first of the partitions that have got the offset 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    given_from: Option<i32>,
    /// Since when one of these has records. A new partition restarts the time.
    #[serde(skip_serializing_if = "Option::is_none")]
    records_since: Option<i64>,
    /// Since when neither a member nor an offset needs the interest.
    #[serde(skip_serializing_if = "Option::is_none")]
    idle_since: Option<i64>,
    /// Set while only this connection has asked for the topic.
    #[serde(skip)]
    asker: Option<Asker>,
    /// Only in rows of release 0.7: the positions that have yet to become offsets, or -1 if a client has ended one.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    positions: BTreeMap<i32, i64>,
}

impl Interests {
    pub(crate) fn is_empty(&self) -> bool {
        self.topics.is_empty() && self.left_topics.is_empty()
    }

    pub(crate) fn has_committed(&self) -> bool {
        self.has_committed
    }

    /// Whether the group has offsets, but only from rule 1. Its consumers may never commit.
    pub(crate) fn has_only_given_offsets(&self) -> bool {
        self.topics.values().any(|it| it.given_from.is_some())
    }

    pub(crate) fn empty_since(&self) -> Option<i64> {
        self.empty_since
    }

    /// For how long the group has existed at this time.
    pub(crate) fn lifetime_ms(&self, at: i64) -> Option<i64> {
        self.began_at.map(|it| at.saturating_sub(it))
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.topics.keys()
    }

    pub(crate) fn left_after(&self, time: i64) -> impl Iterator<Item = &Arc<str>> {
        self.left_topics.iter().filter(move |(_, at)| **at > time).map(|(name, _)| name)
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.topics.keys().chain(self.left_topics.keys()).map(|name| INTEREST_BYTES + name.len()).sum()
    }

    /// Whether they must be stored. The next call returns `false` unless they change again.
    pub(crate) fn take_change(&mut self) -> bool {
        mem::take(&mut self.is_changed)
    }

    /// Ends the interest in a topic.
    pub(crate) fn forget(&mut self, name: &str) {
        self.is_changed |= self.topics.remove(name).is_some();
    }

    /// Notes that the group has read a topic without a commit until this time.
    pub(crate) fn note_left(&mut self, name: Arc<str>, at: i64) {
        if self.left_topics.len() < IDLE_MAX {
            self.left_topics.insert(name, at);
            self.is_changed = true;
        }
    }

    pub(crate) fn clear(&mut self) {
        *self = Self { is_changed: self.is_changed || !self.is_empty(), ..Self::default() };
    }

    /// Whether a commit of these offsets changes nothing here, and no offset of rule 1 can overtake it.
    pub(crate) fn knows(&self, offsets: &[OffsetRow]) -> bool {
        let is_known = |rows: &[OffsetRow]| {
            self.topics.get(&rows[0].topic_name).is_some_and(|it| {
                it.id == Some(rows[0].key.topic.0)
                    && it.positions.is_empty()
                    && rows.iter().all(|row| (row.key.partition.0 as usize) < it.known_partitions)
            })
        };
        self.has_committed
            && self.empty_since.is_none()
            && offsets.chunk_by(|one, other| one.key.topic == other.key.topic).all(is_known)
    }

    /// Begins an interest in a topic in which the group has a commit. `now` is `None` for an old commit.
    pub(crate) fn note_commit(&mut self, topic: &Topic, now: Option<i64>) {
        if self.is_empty() {
            self.began_at = now;
        }
        if self.topics.get(&topic.name).is_none_or(|it| it.is_unconfirmed) {
            self.topics.insert(topic.name.clone(), Interest::in_existing(topic));
            self.is_changed = true;
        }
        if !self.has_committed || self.empty_since.is_some() {
            self.topics.values_mut().for_each(|it| (it.given_from, it.records_since) = (None, None));
            self.has_committed = true;
            self.empty_since = None;
            self.is_changed = true;
        }
    }

    /// Whether the group has its offset in this partition from rule 1, and has never committed.
    pub(crate) fn is_given(&self, row: &OffsetRow) -> bool {
        let given_from = self.topics.get(&row.topic_name).and_then(|it| it.given_from);
        row.offset == Offset::ZERO && given_from.is_some_and(|it| row.key.partition.0 >= it)
    }

    /// Notes that a partition with a given offset has records. Returns since when the topic has had such records.
    pub(crate) fn note_records(&mut self, topic: &Topic, now: i64) -> Option<i64> {
        let interest =
            self.topics.get_mut(&topic.name).filter(|it| it.given_from.is_some() && !it.is_behind(topic))?;
        self.is_changed |= interest.records_since.is_none();
        Some(*interest.records_since.get_or_insert(now))
    }

    /// Begins or renews an interest in a topic that a connection has not found.
    pub(crate) fn note_missing(&mut self, name: &str, asker: Asker, now: i64) {
        if let Some(interest) = self.topics.get_mut(name) {
            interest.asker.take_if(|it| *it != asker);
            if interest.idle_since.is_some_and(|it| now.saturating_sub(it) >= RENEWAL_MS) {
                interest.idle_since = Some(now);
                self.is_changed = true;
            }
        } else {
            self.add_idle(
                name,
                now,
                Interest { is_unconfirmed: true, asker: Some(asker), ..Interest::default() },
            );
        }
    }

    /// Call it for a group that never had members. Release 0.7 has not marked the topics that a connection has only asked for.
    pub(crate) fn note_no_subscription(&mut self) {
        self.topics.values_mut().for_each(|it| it.is_unconfirmed |= !self.has_committed);
    }

    /// Ends the interests that only this connection has begun.
    pub(crate) fn note_no_consumer(&mut self, asker: Asker) {
        let ended = self.topics.extract_if(.., |_, it| it.is_unconfirmed && it.asker == Some(asker));
        self.is_changed |= ended.count() > 0;
    }

    /// Begins an interest in a topic that the group was reading until its deletion.
    pub(crate) fn note_deleted_topic(&mut self, name: &str, id: TopicId, at: i64) {
        if !self.topics.contains_key(name) {
            self.add_idle(name, at, Interest { id: Some(id.0), is_unconfirmed: true, ..Interest::default() });
        }
    }

    /// Whether the group has yet to follow a change of this topic.
    pub(crate) fn is_behind_in(&self, topic: &Topic) -> bool {
        self.topics.get(&topic.name).is_some_and(|it| it.is_behind(topic))
    }

    /// The same for any topic.
    pub(crate) fn is_behind(&self, topics: &Topics) -> bool {
        self.topics.iter().any(|(name, it)| topics.named(name).is_some_and(|topic| it.is_behind(topic)))
    }

    /// Adopts the topics that were created since the interest began. Returns the names that belonged to other topics before.
    pub(crate) fn follow_topics(&mut self, topics: &Topics) -> Vec<Arc<str>> {
        let mut recreated = Vec::new();
        for (name, interest) in &mut self.topics {
            let Some(topic) = topics.named(name).filter(|it| interest.is_behind(it)) else { continue };
            self.is_changed = true;
            if interest.id != Some(topic.id.0) {
                recreated.extend(interest.id.map(|_| name.clone()));
                let Interest { idle_since, is_unconfirmed, asker, .. } = *interest;
                *interest = Interest {
                    id: Some(topic.id.0),
                    idle_since,
                    is_unconfirmed,
                    asker,
                    ..Interest::default()
                };
            }
        }
        recreated
    }

    /// The offsets that the group must get, unless it has others there. Store them before the interests.
    pub(crate) fn take_new_offsets(&mut self, topics: &Topics) -> Vec<(OffsetKey, Offset)> {
        let mut offsets = Vec::new();
        for (name, interest) in self.topics.iter_mut().filter(|(_, it)| !it.is_unconfirmed) {
            let Some(topic) = topics.named(name).filter(|it| interest.id == Some(it.id.0)) else { continue };
            let mut new = mem::take(&mut interest.positions);
            // Without a commit, nothing shows that the group has begun at these positions.
            new.retain(|_, offset| self.has_committed || *offset < 0);
            for partition in interest.known_partitions..topic.partitions.len() {
                new.entry(partition as i32).or_insert(0);
            }
            interest.known_partitions = interest.known_partitions.max(topic.partitions.len());
            new.retain(|partition, offset| *offset >= 0 && topic.partition(*partition).is_some());
            if let Some(first) = new.keys().next().filter(|_| !self.has_committed) {
                interest.given_from.get_or_insert(*first);
                interest.records_since = None;
            }
            offsets.extend(new.into_iter().map(|(partition, it)| (topic.offset_key(partition), Offset(it))));
        }
        offsets
    }

    /// Begins an interest in each subscribed topic, and ends those that the group no longer needs. Returns how many idle ones had to go early.
    ///
    /// The logs after `newest_log` are younger than all members. A member that adds such a topic has probably waited for it with a pattern.
    /// It forgets the topics that the group had left by `idle_limit`.
    pub(crate) fn follow_subscription(
        &mut self,
        subscribed: &HashSet<Arc<str>>,
        topics: &Topics,
        newest_log: LogId,
        now: i64,
        idle_limit: i64,
    ) -> usize {
        for name in subscribed {
            if let Some(interest) = self.topics.get_mut(name) {
                self.is_changed |= mem::take(&mut interest.is_unconfirmed);
                continue;
            }
            let is_older =
                |it: &Topic| it.is_internal || it.partitions.first().is_some_and(|it| it.id() <= newest_log);
            let interest = match topics.named(name) {
                Some(topic) if is_older(topic) => Interest::in_existing(topic),
                topic => Interest { id: topic.map(|it| it.id.0), ..Interest::default() },
            };
            self.topics.insert(name.clone(), interest);
            self.began_at = self.began_at.or(Some(now));
            self.is_changed = true;
        }
        if !subscribed.is_empty() {
            self.note_empty(false, now);
        }
        let mut left = Vec::new();
        self.topics.retain(|name, interest| {
            let topic = topics.named(name);
            let has_offsets = self.has_committed || interest.given_from.is_some();
            let is_needed = subscribed.contains(name) || (has_offsets && topic.is_some());
            let idle_since = if is_needed { None } else { interest.idle_since.or(Some(now)) };
            let is_awaited = interest.is_unconfirmed || topic.is_none_or(|it| interest.is_behind(it));
            let stays = idle_since.is_none_or(|it| is_awaited && now.saturating_sub(it) <= IDLE_MS_MAX);
            self.is_changed |= mem::replace(&mut interest.idle_since, idle_since) != idle_since || !stays;
            left.extend((!stays && !is_awaited).then(|| name.clone()));
            stays
        });
        left.into_iter().for_each(|name| self.note_left(name, now));
        let over = self.left_topics.extract_if(.., |name, at| {
            *at <= idle_limit || subscribed.contains(name) || topics.named(name).is_none()
        });
        self.is_changed |= over.count() > 0;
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

    fn add_idle(&mut self, name: &str, since: i64, interest: Interest) {
        if self.topics.len() < IDLE_MAX {
            self.topics.insert(name.into(), Interest { idle_since: Some(since), ..interest });
            self.is_changed = true;
        }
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

impl Interest {
    fn in_existing(topic: &Topic) -> Self {
        Self { id: Some(topic.id.0), known_partitions: topic.partitions.len(), ..Self::default() }
    }

    fn is_behind(&self, topic: &Topic) -> bool {
        let lacks_offsets = self.known_partitions < topic.partitions.len() || !self.positions.is_empty();
        self.id != Some(topic.id.0) || (lacks_offsets && !self.is_unconfirmed)
    }
}
