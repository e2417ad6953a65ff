//! The contents of the consumer history. `docs/internals/formats/state.md` describes its JSON.

use std::collections::BTreeMap;

use ottla_health::{
    Weight, by_importance,
    consumers::{DAY_MS, UsualPause, WARNING_MS, Wait},
};
use ottla_records::{LogId, TimestampMs, TopicId, crc::crc32c};
use serde::{Deserialize, Serialize};

/// The name under which the contents are stored.
pub(super) const NOTE: &str = "consumers";
/// The most entries of each kind. Together they take less than 2 MiB.
const LOSSES_MAX: usize = 300;
const ENTRIES_MAX: usize = 1000;
const LOG_STARTS_MAX: usize = 10_000;
const DELETED_TOPICS_MAX: usize = 200;
/// A loss is remembered for this long, so that the next one of a stopped group is no news.
const LOSS_MEMORY_MS: i64 = 8 * DAY_MS;

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Contents {
    /// The latest comes last.
    pub(crate) losses: Vec<Loss>,
    /// For each cause, the latest loss that did not fit into `losses`. While it is news, that list is incomplete.
    pub(crate) omitted_losses: Vec<Loss>,
    /// The time of the latest loss that did not fit, whether it was news or not.
    last_omitted_at: Option<i64>,
    /// For each log in which a group stands before the start: the start up to which the losses are counted.
    pub(crate) counted: BTreeMap<u64, i64>,
    /// By group and log. Of each topic, a broker stores only the partition with the oldest fault.
    pub(crate) faults: BTreeMap<PairKey, Tracked>,
    /// By group and topic.
    #[serde(rename = "habits")]
    pub(crate) usual_pauses: BTreeMap<PairKey, UsualPause>,
    /// The topics that a backup still has. The latest deletion comes last.
    pub(crate) deleted_topics: Vec<Deletion>,
    /// On a single broker, the CRC-32C of each name whose topic was deleted, with the time. The latest deletion comes last.
    deleted_names: Vec<(u32, i64)>,
    /// Only release 0.6 adds them. A group takes its entries over when it is loaded.
    pub(crate) readers: Vec<Reader>,
}

/// A group whose members were reading a topic at its deletion. It must begin the next topic of that name at the first record.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Reader {
    pub(crate) group: String,
    pub(crate) topic: String,
    /// The id of the deleted topic.
    pub(crate) topic_id: [u8; 16],
    pub(crate) at: i64,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Deletion {
    pub(crate) name: String,
    pub(crate) at: i64,
    #[serde(default)]
    pub(crate) id: [u8; 16],
    /// The sum of the end offsets of its partitions.
    #[serde(default)]
    pub(crate) ends: u64,
    #[serde(default)]
    pub(crate) partitions: Option<i32>,
    /// Whether an undelete has brought the topic back under its name.
    #[serde(default)]
    pub(crate) is_restored: bool,
}

/// A group with a log or a topic. It has no name, because the id of a group can have 32 KiB.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) struct PairKey(u128);

/// The part of a [`PairKey`] that stands for its group.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) struct GroupKey(u32);

/// A group in a partition.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Tracked {
    pub(crate) wait: Wait,
    /// The group has nothing to read between its position and this offset.
    pub(crate) empty_until: i64,
    /// The timestamp of the record there, once the broker has found one. It is negative if that is unknown.
    pub(crate) timestamp: Option<i64>,
    /// The least age by such a timestamp since the group last kept up.
    pub(crate) least_age_ms: Option<i64>,
    pub(crate) basis: Basis,
}

/// The source from which the broker knows a group's position.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) enum Basis {
    /// A commit within the log, or the state of a queue.
    Commit,
    /// The group has no such commit, so its next consumer may start at the end.
    Nothing,
    Fetch,
}

/// The records that a group has lost in a topic by one cause.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Loss {
    /// `None` for a loss of the topic itself: by the disk limit in a protected topic, by an undelete, or by a client's old position.
    pub(crate) group: Option<String>,
    pub(crate) topic: String,
    pub(crate) topic_id: [u8; 16],
    pub(crate) cause: LossCause,
    pub(crate) records: u64,
    /// Whether the number leaves out partitions whose leader has not answered.
    pub(crate) is_partial: bool,
    pub(crate) at: i64,
    /// The time and the number of the last loss that was news.
    pub(crate) reported_at: i64,
    pub(crate) reported_records: u64,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LossCause {
    Retention,
    DiskLimit,
    Request,
    /// One of the first three.
    Unknown,
    Expiry,
    DeletedTopic,
    /// The same, after an undelete has brought the topic back under its name.
    RestoredTopic,
    /// A consumer without a valid offset has started at the end.
    Skip,
    /// A client that was fetching from a deleted topic has left out the first records of the next topic of that name.
    OldPosition,
    /// The restore point of an undelete lacks the last records of the topic.
    Undelete,
}

#[derive(Clone, Debug)]
pub(crate) enum Change {
    /// With the time of the group's last commit.
    Lost(Loss, i64),
    /// Removes the losses that are too old at this time.
    Age(i64),
    /// Removes the losses of a topic whose deletion has failed, or is undone.
    Survived(TopicId),
    Counted(u64, Option<i64>),
    Fault(PairKey, Option<Tracked>),
    UsualPause(PairKey, Option<UsualPause>),
    DeletedTopic(Deletion),
    /// The name of a topic, and the time of its deletion.
    DeletedName(String, i64),
    Restored(TopicId),
}

impl GroupKey {
    pub(crate) fn of(group: &str) -> Self {
        Self(crc32c(group.as_bytes()))
    }

    pub(crate) fn in_log(self, log: LogId) -> PairKey {
        PairKey(u128::from(log.0) << 32 | u128::from(self.0))
    }
}

impl PairKey {
    pub(crate) fn of_log(group: &str, log: LogId) -> Self {
        GroupKey::of(group).in_log(log)
    }

    pub(crate) fn of_topic(group: &str, topic: TopicId) -> Self {
        Self(u128::from_be_bytes(topic.0) << 32 | u128::from(GroupKey::of(group).0))
    }

    pub(crate) fn group(self) -> GroupKey {
        GroupKey(self.0 as u32)
    }

    /// The log of a key from [`of_log`](Self::of_log).
    pub(crate) fn log(self) -> LogId {
        LogId((self.0 >> 32) as u64)
    }
}

impl Loss {
    /// A loss that is news, and whose number is complete.
    pub(crate) fn new(
        group: Option<&str>,
        topic: &str,
        id: TopicId,
        cause: LossCause,
        records: u64,
        at: i64,
    ) -> Self {
        Self {
            group: group.map(|it| ottla_health::shortened(it).into()),
            topic: topic.into(),
            topic_id: id.0,
            cause,
            records,
            is_partial: false,
            at,
            reported_at: at,
            reported_records: records,
        }
    }

    pub(crate) fn is_forgotten(&self, now: i64) -> bool {
        now.saturating_sub(self.at) > LOSS_MEMORY_MS
    }

    pub(crate) fn is_news(&self, now: i64) -> bool {
        now.saturating_sub(self.reported_at) < WARNING_MS
    }
}

impl Reader {
    /// A topic that comes later than this is no replacement.
    pub(crate) fn is_forgotten(&self, now: i64) -> bool {
        now.saturating_sub(self.at) > DAY_MS
    }
}

impl Contents {
    pub(crate) fn has_no_losses(&self) -> bool {
        self.losses.is_empty() && self.counted.is_empty()
    }

    /// Whether a group has recently lost records in a topic. `None` if the list has no such loss, but is incomplete.
    pub(crate) fn has_lost(&self, group: &str, topic: TopicId, now: i64) -> Option<bool> {
        let is_recent = |at: i64| now.saturating_sub(at) < WARNING_MS;
        let is_own =
            |it: &Loss| it.topic_id == topic.0 && it.group.as_deref() == Some(ottla_health::shortened(group));
        let is_listed = self.losses.iter().any(|it| is_own(it) && is_recent(it.at));
        (is_listed || !self.last_omitted_at.is_some_and(is_recent)).then_some(is_listed)
    }

    /// When a topic of this name was last deleted. Clients may carry its sequences and offsets over to the next one.
    pub(crate) fn last_deletion(&self, name: &str) -> Option<TimestampMs> {
        let key = crc32c(name.as_bytes());
        self.deleted_names.iter().find(|it| it.0 == key).map(|it| TimestampMs(it.1))
    }

    pub(super) fn read(text: Option<&str>) -> serde_json::Result<Self> {
        text.map_or_else(|| Ok(Self::default()), serde_json::from_str)
    }

    pub(super) fn apply(&mut self, change: &Change) {
        match change {
            Change::Lost(loss, committed_at) => self.add_loss(loss.clone(), *committed_at),
            Change::Age(now) => {
                self.retain_losses(&|it| !it.is_forgotten(*now));
                self.readers.retain(|it| !it.is_forgotten(*now));
            }
            Change::Survived(topic) => {
                self.retain_losses(&|it| it.cause != LossCause::DeletedTopic || it.topic_id != topic.0)
            }
            Change::Counted(log, start) => put(&mut self.counted, *log, *start, LOG_STARTS_MAX),
            Change::Fault(key, tracked) => put(&mut self.faults, *key, *tracked, ENTRIES_MAX),
            Change::UsualPause(key, usual_pause) => {
                put(&mut self.usual_pauses, *key, *usual_pause, 4 * ENTRIES_MAX)
            }
            Change::DeletedTopic(deletion) => {
                push(&mut self.deleted_topics, deletion.clone(), DELETED_TOPICS_MAX)
            }
            Change::DeletedName(name, at) => {
                let key = crc32c(name.as_bytes());
                self.deleted_names.retain(|it| it.0 != key);
                push(&mut self.deleted_names, (key, *at), ENTRIES_MAX);
            }
            Change::Restored(topic) => {
                self.deleted_topics
                    .iter_mut()
                    .filter(|it| it.id == topic.0)
                    .for_each(|it| it.is_restored = true);
                let is_undone =
                    |it: &&mut Loss| it.cause == LossCause::DeletedTopic && it.topic_id == topic.0;
                self.losses.iter_mut().filter(is_undone).for_each(|it| it.cause = LossCause::RestoredTopic);
            }
        }
    }

    fn add_loss(&mut self, mut loss: Loss, committed_at: i64) {
        let is_same =
            |it: &Loss| (&it.group, it.topic_id, it.cause) == (&loss.group, loss.topic_id, loss.cause);
        let earlier = self.losses.iter().position(is_same).map(|at| self.losses.remove(at));
        match earlier.filter(|_| loss.cause != LossCause::DeletedTopic) {
            // The group has been stopped ever since, so this is the same fault.
            Some(earlier) if committed_at < earlier.reported_at => {
                loss = Loss { records: earlier.records.saturating_add(loss.records), at: loss.at, ..earlier };
            }
            Some(earlier) if earlier.is_news(loss.at) => {
                loss.records = loss.records.saturating_add(earlier.records);
                loss.reported_records = loss.records;
                loss.is_partial = loss.is_partial || earlier.is_partial;
            }
            _ => {}
        }
        let now = loss.at;
        self.losses.push(loss);
        if self.losses.len() > LOSSES_MAX {
            self.omit_least_loss(now);
        }
    }

    fn omit_least_loss(&mut self, now: i64) {
        let weight = |it: &Loss| Weight {
            size: if it.is_news(now) { it.reported_records } else { 0 },
            began: it.reported_at,
        };
        let Some(least) = by_importance(&Vec::from_iter(self.losses.iter().map(weight))).pop() else {
            return;
        };
        let loss = self.losses.remove(least);
        self.last_omitted_at = self.last_omitted_at.max(Some(loss.at));
        self.omitted_losses.retain(|it| it.cause != loss.cause || it.reported_at > loss.reported_at);
        if loss.is_news(now) && self.omitted_losses.iter().all(|it| it.cause != loss.cause) {
            self.omitted_losses.push(loss);
        }
    }

    fn retain_losses(&mut self, stays: &dyn Fn(&Loss) -> bool) {
        self.losses.retain(stays);
        self.omitted_losses.retain(stays);
    }
}

fn put<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>, len_max: usize) {
    map.remove(&key);
    if let Some(value) = value.filter(|_| map.len() < len_max) {
        map.insert(key, value);
    }
}

fn push<T>(list: &mut Vec<T>, item: T, len_max: usize) {
    list.push(item);
    list.drain(..list.len().saturating_sub(len_max));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_that_version_0_6_has_stored_is_usual_once_it_recurs() {
        let contents =
            Contents::read(Some(r#"{"habits": {"7": {"pause_ms": 600000, "returned_at": 0}}}"#)).unwrap();
        let usual_pause = contents.usual_pauses[&PairKey(7)];
        assert_eq!(usual_pause.usual_ms(), None);
        assert_eq!(UsualPause::after_return(Some(usual_pause), 700_000, DAY_MS).usual_ms(), Some(600_000));
    }

    #[test]
    fn a_full_list_keeps_the_large_and_the_new_losses_and_first_drops_those_that_are_no_news() {
        let mut contents = Contents::default();
        let mut lose = |group: &str, records, at| {
            let loss = Loss::new(Some(group), "t", TopicId([1; 16]), LossCause::Retention, records, at);
            contents.apply(&Change::Lost(loss, i64::MAX));
        };
        lose("old", 9000, 0);
        lose("payments", 3000, 2 * DAY_MS);
        (1..1000).for_each(|it| lose(&format!("ci-{it}"), 2, 2 * DAY_MS + it));
        lose("new", 1, 2 * DAY_MS + 1000);
        let has = |group| contents.losses.iter().any(|it| it.group.as_deref() == Some(group));
        assert_eq!(["old", "payments", "new"].map(has), [false, true, true]);
        assert_eq!((contents.losses.len(), contents.omitted_losses.len()), (LOSSES_MAX, 1));
        let has_lost = |group, days| contents.has_lost(group, TopicId([1; 16]), days * DAY_MS);
        assert_eq!(
            [has_lost("payments", 3), has_lost("other", 3), has_lost("other", 4)],
            [Some(true), None, Some(false)]
        );
    }

    #[test]
    fn the_losses_of_a_stopped_group_are_news_once_and_those_of_a_running_one_each_time() {
        let lose = |contents: &mut Contents, at, committed_at| {
            let loss = Loss::new(Some("g"), "t", TopicId([1; 16]), LossCause::Retention, 10, at);
            contents.apply(&Change::Lost(loss, committed_at));
            *contents = serde_json::from_str(&serde_json::to_string(contents).unwrap()).unwrap();
            let [loss] = &contents.losses[..] else { panic!("{contents:?}") };
            (loss.records, loss.reported_records, loss.is_news(at))
        };
        let mut contents = Contents::default();
        let usual_pause = UsualPause::after_return(Some(UsualPause::after_return(None, 10, 10)), 8, 20);
        contents.apply(&Change::UsualPause(PairKey::of_topic("g", TopicId([255; 16])), Some(usual_pause)));
        assert_eq!(lose(&mut contents, 100, 0), (10, 10, true));
        assert_eq!(lose(&mut contents, 200, 150), (20, 20, true));
        assert_eq!(lose(&mut contents, 2 * DAY_MS, 150), (30, 20, false));
        assert_eq!(lose(&mut contents, 4 * DAY_MS, 3 * DAY_MS), (10, 10, true));
        assert_eq!(Vec::from_iter(contents.usual_pauses.into_values()), [usual_pause]);
    }
}
