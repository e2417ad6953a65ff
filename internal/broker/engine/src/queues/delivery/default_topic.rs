//! The *default topic*: the dead-letter topic of a share group whose settings name none. The broker creates it for the first letter.
//!
//! Two settings of the topic name its group and its *sources*. To read it, a client needs `Read` on all sources. Clients can add to
//! these settings, so that a copy of the topic stays protected, but they can remove nothing.
//!
//! Invariants:
//! - A letter waits on a route that names its job's topic, and no target. So it never reaches another topic of the same name.
//! - A source gets a partition only after it is listed. So a read that was permitted before cannot return its letters.
//! - That also holds for the letters of a group that names such a topic.

use std::{collections::BTreeMap, fmt::Write, sync::Arc};

use aws_lc_rs::digest::{SHA256, digest};
use ottla_health::queues::Obstacle;
use ottla_storage::{PendingRecord, QueueChange, Route, RouteRow, StateStoreError};
use thiserror::Error;

use super::{context::Delivery, letter};
use crate::{
    AddPartitionsError, AlterError, CreateError, Topic, TopicRequest, Topics,
    metadata::route_sources::JobTopic,
    names,
    settings::{
        DEAD_LETTERS_ENABLE, LETTER_GROUP, LETTER_SOURCES, LETTER_TOPICS_MAX, SettingChange, SettingChanges,
    },
};

/// A longer id gets a digest as its label, because its escaped form might not fit into a setting.
const ESCAPED_ID_BYTES_MAX: usize = 6000;
/// The hexadecimal digits at the end of an alternative name.
const SUFFIX_LEN: usize = 8;

/// The topic for the dead letters of a group.
pub struct LetterTopic {
    pub name: Arc<str>,
    /// `None` if it does not exist.
    pub topic: Option<Arc<Topic>>,
    /// Whether the broker chooses and creates it.
    pub is_default: bool,
}

#[derive(Debug, Error)]
pub(super) enum PrepareError {
    #[error(transparent)]
    Create(#[from] CreateError),
    #[error(transparent)]
    Alter(#[from] AlterError),
    #[error(transparent)]
    AddPartitions(#[from] AddPartitionsError),
    #[error(transparent)]
    Store(#[from] StateStoreError),
    #[error("a dead letter does not name the topic of its job")]
    UnknownSource,
}

impl Delivery {
    /// `None` if the group keeps no dead letters.
    pub fn letter_topic(&self, group: &str) -> Option<LetterTopic> {
        let settings = self.env.live_settings.queue_settings(group);
        match settings.dead_letters {
            Some(name) => {
                let topic = self.catalog.topics().named(&name).cloned();
                Some(LetterTopic { name, topic, is_default: false })
            }
            None => settings.rules.has_dead_letters.then(|| self.default_topic(group)),
        }
    }

    /// Without a topic, the name is the first free one, if there is any.
    pub fn default_topic(&self, group: &str) -> LetterTopic {
        let topics = self.catalog.topics();
        let label = label_of(group);
        let names = possible_names(&self.env.settings().queues.dead_letter_prefix, group);
        // The view of an ordered topic would show the letters to others.
        let is_own = |topic: &&Arc<Topic>| {
            topic.given.letter_group() == Some(&label)
                && topic.given.view_name().is_none()
                && !topic.is_view()
        };
        let topic = names.iter().filter_map(|name| topics.named(name)).find(is_own).cloned();
        let free = || names.iter().find(|name| is_free(&topics, name)).unwrap_or(&names[0]).as_str().into();
        LetterTopic { name: topic.as_ref().map_or_else(free, |it| it.name.clone()), topic, is_default: true }
    }

    /// The group whose letters a topic gets if a client gives it this value of [`LETTER_GROUP`]. The client needs `AlterConfigs` on that
    /// group, as if it named the topic there. `None` if nothing changes. A digest stands for all groups.
    pub fn claimed_group(&self, topic: &str, label: Option<&str>) -> Option<Arc<str>> {
        let topics = self.catalog.topics();
        let own = topics.named(topic).and_then(|it| it.given.letter_group());
        label.filter(|it| Some(*it) != own).map(|it| group_of(it).unwrap_or_else(|| "*".into()))
    }

    /// The groups that have a default topic, except those whose label is a digest.
    pub(super) fn groups_with_default_topics(&self) -> Vec<Arc<str>> {
        self.catalog.topics().all().filter_map(|it| group_of(it.given.letter_group()?)).collect()
    }

    /// The topic and the partition for the letters of these jobs. [`Obstacle::Missing`] means that the broker has yet to
    /// [prepare](Self::prepare_default_topic) them.
    pub(super) fn default_partition(
        &self,
        group: &str,
        jobs: &JobTopic,
    ) -> Result<(Arc<Topic>, i32), Obstacle> {
        let sources = self.sources_of(jobs)?;
        let LetterTopic { name, topic, .. } = self.default_topic(group);
        let Some(topic) = topic else { return Err(self.obstacle_to_creation(&name)) };
        self.check_target(&name, Some(&topic), true, false)?;
        let partition = partition_of(&topic, &sources).filter(|it| *it < topic.partitions.len());
        partition.map(|it| (topic, it as i32)).ok_or(Obstacle::Missing)
    }

    /// Takes the next step towards a partition for the letters of a route: it creates the topic, lists the source, or adds the partition.
    pub(super) async fn prepare_default_topic(&self, route: &Route) -> Result<(), PrepareError> {
        self.controller.catch_up().await?;
        let Some(jobs) = JobTopic::of(route) else { return Ok(()) };
        let (Err(Obstacle::Missing), Ok(sources)) =
            (self.default_partition(&route.source, &jobs), self.sources_of(&jobs))
        else {
            return Ok(());
        };
        let LetterTopic { name, topic, .. } = self.default_topic(&route.source);
        let retention = Retention::of_source(self.catalog.topics().named(&jobs.name));
        let Some(topic) = topic else {
            let own = [
                (DEAD_LETTERS_ENABLE, "true".into()),
                (LETTER_GROUP, label_of(&route.source)),
                (LETTER_SOURCES, sources.join(",")),
                ("cleanup.policy", "delete".into()),
            ];
            let settings = own.into_iter().chain(retention.settings());
            let request = TopicRequest {
                name: name.to_string(),
                partitions: Some(sources.len() as i32),
                replication_factor: None,
                settings: settings.map(|(name, value)| (name.into(), Some(value))).collect(),
            };
            return Ok(self.controller.create(request).await.map(drop)?);
        };
        self.admit(&topic, sources, Some(retention.or_longer(Retention::of(&topic)))).await
    }

    /// Keeps the letters of a group that names a topic with sources out of the partitions that are older than their own source. It
    /// moves them to the route of the right partition, or takes the next step towards one. Returns `false` if all may be appended.
    pub(super) async fn redirect_unprotected(
        &self,
        route: &Route,
        topic: &Topic,
        partition: i32,
        letters: &[(i64, PendingRecord)],
    ) -> Result<bool, PrepareError> {
        if !route.has_dead_letters()
            || JobTopic::of(route).is_some()
            || topic.given.letter_sources().is_empty()
        {
            return Ok(false);
        }
        let mut numbers = Vec::new();
        let mut moved = BTreeMap::<_, Vec<_>>::new();
        for (number, letter) in letters {
            let sources = letter::sources(&letter.batch).ok_or(PrepareError::UnknownSource)?;
            let Some(own) = partition_of(topic, &sources).filter(|it| *it < topic.partitions.len()) else {
                self.controller.catch_up().await?;
                let current = self.catalog.topics().with_id(topic.id).cloned();
                if let Some(current) = current {
                    self.admit(&current, sources, None).await?;
                }
                self.waiting.changed.notify_one();
                return Ok(true);
            };
            if own as i32 > partition {
                numbers.push(*number);
                moved
                    .entry(RouteRow { partition: own as i32, ..route.to_row() })
                    .or_default()
                    .push(letter.clone());
            }
        }
        if numbers.is_empty() {
            return Ok(false);
        }
        let mut changes = vec![QueueChange::Take(route.to_row(), numbers)];
        changes.extend(moved.into_iter().map(|(row, letters)| QueueChange::Add(row, letters)));
        self.env.storage.groups().change_queues(changes).await?;
        self.waiting.changed.notify_one();
        Ok(true)
    }

    /// Lists new sources, and sets the retention with them. If they are listed already, it adds their partition.
    async fn admit(
        &self,
        topic: &Topic,
        sources: Vec<String>,
        retention: Option<Retention>,
    ) -> Result<(), PrepareError> {
        match partition_of(topic, &sources) {
            Some(partition) if partition < topic.partitions.len() => return Ok(()),
            Some(last) => {
                return Ok(self.controller.add_partitions(&topic.name, last as i32 + 1, false).await?);
            }
            None => {}
        }
        // Somebody may be reading the partitions that clients have added, so no source gets them.
        let unused = (topic.given.letter_sources().len()..topic.partitions.len()).map(|it| format!("#{it}"));
        let added = SettingChange::Append(Vec::from_iter(unused.chain(sources)).join(","));
        let limits = retention.into_iter().flat_map(Retention::settings);
        let changes = limits.map(|(name, value)| (name, SettingChange::Set(value)));
        let changes = changes.chain([(LETTER_SOURCES, added)]);
        let changes = SettingChanges::Some(changes.map(|(name, change)| (name.into(), change)).collect());
        Ok(self.controller.alter_topic(&topic.name, changes, false).await?)
    }

    /// All topics on which a reader of these jobs needs `Read`.
    fn sources_of(&self, jobs: &JobTopic) -> Result<Vec<String>, Obstacle> {
        let mut sources = vec![jobs.name.clone()];
        if let Some(id) = jobs.id {
            let topics = self.catalog.topics();
            let why = "the topic of the jobs is deleted, so the broker cannot tell who may read them";
            let topic = topics.with_id(id).ok_or_else(|| Obstacle::ReadOnly(why.into()))?;
            for origin in topic.given.origins() {
                if sources.iter().all(|it| it != origin) {
                    sources.push(origin.into());
                }
            }
        }
        Ok(sources)
    }

    fn obstacle_to_creation(&self, name: &str) -> Obstacle {
        let topics = self.catalog.topics();
        let most = self.env.settings().queues.letter_topics_max;
        if !is_free(&topics, name) {
            Obstacle::ReadOnly("other topics have all names that the broker could choose".into())
        } else if topics.letter_topics() >= most {
            Obstacle::ReadOnly(format!(
                "the limit of {most} default dead-letter topics is reached, so delete those that you no longer need, or raise {LETTER_TOPICS_MAX}"
            ))
        } else {
            Obstacle::Missing
        }
    }
}

/// The limits of a partition. `u64::MAX` stands for none.
#[derive(Clone, Copy)]
struct Retention {
    ms: u64,
    bytes: u64,
}

impl Retention {
    fn of(topic: &Topic) -> Self {
        Self {
            ms: topic.settings.retention_age.map_or(u64::MAX, |it| it.as_millis() as u64),
            bytes: topic.settings.retention_bytes.unwrap_or(u64::MAX),
        }
    }

    /// One partition takes the letters of all partitions of a source. The limits of a deleted source are unknown.
    fn of_source(topic: Option<&Arc<Topic>>) -> Self {
        let Some(topic) = topic else { return Self { ms: u64::MAX, bytes: u64::MAX } };
        let Self { ms, bytes } = Self::of(topic);
        Self { ms, bytes: bytes.saturating_mul(topic.partitions.len() as u64) }
    }

    fn or_longer(self, other: Self) -> Self {
        Self { ms: self.ms.max(other.ms), bytes: self.bytes.max(other.bytes) }
    }

    fn settings(self) -> [(&'static str, String); 2] {
        [("retention.ms", self.ms), ("retention.bytes", self.bytes)]
            .map(|(name, limit)| (name, i64::try_from(limit).unwrap_or(-1).to_string()))
    }
}

/// The partition of the source that was listed last. `None` if one is not listed.
fn partition_of(topic: &Topic, sources: &[String]) -> Option<usize> {
    let listed = topic.given.letter_sources();
    sources
        .iter()
        .try_fold(0, |last: usize, source| Some(last.max(listed.iter().position(|it| it == source)?)))
}

fn is_free(topics: &Topics, name: &str) -> bool {
    topics.named(name).is_none() && topics.with_metric_name(&names::metric_name(name)).is_none()
}

/// The names that a group's default topic can have, the best first. There is at least one.
fn possible_names(prefix: &str, group: &str) -> Vec<String> {
    let plain =
        Some([prefix, group].concat()).filter(|it| names::validate(it).is_ok() && !it.starts_with("__"));
    let allowed = |it: char| if it.is_ascii_alphanumeric() || ".-".contains(it) { it } else { '_' };
    let stem_len = names::NAME_LEN_MAX.saturating_sub(prefix.len() + 1 + SUFFIX_LEN);
    let stem = String::from_iter(group.chars().map(allowed).take(stem_len));
    let digest = digest_of(group);
    let others = (0..digest.len())
        .step_by(SUFFIX_LEN)
        .map(|at| format!("{prefix}{stem}-{}", &digest[at..at + SUFFIX_LEN]));
    plain.into_iter().chain(others).collect()
}

/// The value of [`LETTER_GROUP`]: the group's id with percent-encoding, because a setting cannot hold every text.
fn label_of(group: &str) -> String {
    if group.len() > ESCAPED_ID_BYTES_MAX {
        return format!("#{}", digest_of(group));
    }
    let mut label = String::new();
    for byte in group.bytes() {
        if byte.is_ascii_alphanumeric() || b"._-".contains(&byte) {
            label.push(byte.into());
        } else {
            let _ = write!(label, "%{byte:02X}");
        }
    }
    label
}

fn group_of(label: &str) -> Option<Arc<str>> {
    let mut parts = label.split('%');
    let mut bytes = Vec::from(parts.next().filter(|it| !it.starts_with('#'))?);
    for part in parts {
        let (code, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(code, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok().map(Into::into)
}

fn digest_of(group: &str) -> String {
    let mut text = String::new();
    for byte in digest(&SHA256, group.as_bytes()).as_ref() {
        let _ = write!(text, "{byte:02x}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_group_has_valid_names_and_a_label_of_its_own() {
        let long = "x".repeat(246);
        let longest = "ä".repeat(16_000);
        for group in ["a", "a b", "a%20b", " a,\0/ä ", "#1", &long, &longest] {
            let possible = possible_names("dlq.", group);
            assert_eq!(possible.len(), if group == "a" { 9 } else { 8 });
            assert!(possible.iter().all(|it| names::validate(it).is_ok() && it.starts_with("dlq.")));
            assert_eq!(group_of(&label_of(group)).as_deref(), Some(group).filter(|it| *it != longest));
        }
        assert_ne!(label_of(&longest), label_of(&format!("{longest}x")));
    }

    /// The broker finds the topics of earlier releases by these names.
    #[test]
    fn the_names_stay_the_same() {
        assert_eq!(possible_names("dlq.", "abc")[..3], ["dlq.abc", "dlq.abc-ba7816bf", "dlq.abc-8f01cfea"]);
        assert_eq!(label_of("a b"), "a%20b");
    }
}
