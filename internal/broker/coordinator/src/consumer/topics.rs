//! The topics of the broker, and the subscriptions of a group's members.

use std::{collections::BTreeMap, sync::Arc};

use ottla_records::TopicId;

use super::stored::MemberRow;

/// The current id and size of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicInfo {
    pub id: TopicId,
    pub partitions: u32,
}

/// The current topics of the broker, which every input to a group needs. When a topic changes, the caller
/// tells each group that subscribes to it with [`topics_changed`](super::ConsumerGroup::topics_changed).
pub trait Topics {
    /// The topic with this name.
    fn topic(&self, name: &str) -> Option<TopicInfo>;

    /// The name of the topic with this id.
    fn name(&self, id: TopicId) -> Option<Arc<str>>;
}

/// The subscriptions of a group: all topics that members name or that their regular expressions match.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    /// For each topic, the number of members and regular expressions that select it.
    topics: BTreeMap<Arc<str>, usize>,
    patterns: BTreeMap<Arc<str>, MatchedTopics>,
}

/// The topics that a regular expression matches.
#[derive(Debug)]
struct MatchedTopics {
    /// Sorted, without duplicates.
    topics: Vec<Arc<str>>,
    /// How many members subscribe to it.
    members: usize,
}

impl Subscriptions {
    /// The names of all subscribed topics, including topics that do not exist.
    pub(super) fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.topics.keys()
    }

    /// Whether any member subscribes to a topic.
    pub(super) fn has(&self, name: &str) -> bool {
        self.topics.contains_key(name)
    }

    /// The regular expressions that members subscribe to.
    pub(super) fn patterns(&self) -> impl Iterator<Item = &Arc<str>> {
        self.patterns.keys()
    }

    /// The topics that a regular expression matches, if a member subscribes to it.
    pub(super) fn resolved(&self, pattern: &str) -> Option<&[Arc<str>]> {
        self.patterns.get(pattern).map(|matched| matched.topics.as_slice())
    }

    /// Whether a member subscribes to a topic.
    pub(super) fn subscribes(&self, member: &MemberRow, topic: &Arc<str>) -> bool {
        let named = |topics: &[Arc<str>]| topics.binary_search(topic).is_ok();
        named(&member.topics)
            || member.pattern.as_ref().and_then(|text| self.resolved(text)).is_some_and(named)
    }

    /// The names of the topics a member subscribes to. A topic that is selected both by name and by the
    /// regular expression occurs twice.
    pub(super) fn names_of<'a>(&'a self, member: &'a MemberRow) -> impl Iterator<Item = &'a Arc<str>> {
        let of_pattern = member.pattern.as_ref().and_then(|text| self.resolved(text)).unwrap_or_default();
        member.topics.iter().chain(of_pattern)
    }

    /// Replaces names by the group's own copies, so that each name is in memory once.
    pub(super) fn shared(&self, names: Vec<Arc<str>>) -> Vec<Arc<str>> {
        let shared =
            |name: Arc<str>| self.topics.get_key_value(&name).map_or(name, |(known, _)| known.clone());
        names.into_iter().map(shared).collect()
    }

    /// Adds a member's topics to the counters.
    pub(super) fn add_names(&mut self, names: &[Arc<str>]) {
        for name in names {
            *self.topics.entry(name.clone()).or_default() += 1;
        }
    }

    /// Removes a member's topics from the counters.
    pub(super) fn remove_names(&mut self, names: &[Arc<str>]) {
        for name in names {
            if let Some(count) = self.topics.get_mut(name) {
                *count -= 1;
                if *count == 0 {
                    self.topics.remove(name);
                }
            }
        }
    }

    /// Adds a member to the counter of a regular expression that matches `topics`. If other members already
    /// use the expression, its stored topics are kept.
    pub(super) fn add_pattern(&mut self, text: &Arc<str>, topics: Vec<Arc<str>>) {
        match self.patterns.get_mut(text) {
            Some(matched) => matched.members += 1,
            None => {
                self.add_names(&topics);
                self.patterns.insert(text.clone(), MatchedTopics { topics, members: 1 });
            }
        }
    }

    /// Removes a member from the counter of a regular expression. Returns whether it was the last one.
    pub(super) fn remove_pattern(&mut self, text: &Arc<str>) -> bool {
        let Some(matched) = self.patterns.get_mut(text) else { return false };
        matched.members -= 1;
        if matched.members > 0 {
            return false;
        }
        let topics = self.patterns.remove(text).map(|matched| matched.topics).unwrap_or_default();
        self.remove_names(&topics);
        true
    }

    /// Replaces the topics that a regular expression matches. Returns whether they have changed.
    pub(super) fn resolve(&mut self, text: &Arc<str>, topics: &[Arc<str>]) -> bool {
        let Some(matched) = self.patterns.get_mut(text) else { return false };
        if matched.topics == topics {
            return false;
        }
        let before = std::mem::replace(&mut matched.topics, topics.to_vec());
        self.remove_names(&before);
        self.add_names(topics);
        true
    }

    /// A hash of the subscribed topics that exist, with their ids and partition counts: 64-bit FNV-1a. It is
    /// stored, so the algorithm must not change.
    pub(super) fn hash(&self, topics: &dyn Topics) -> u64 {
        let mut hash = 0xcbf2_9ce4_8422_2325_u64;
        let mut add = |bytes: &[u8]| {
            for byte in bytes {
                hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
            }
        };
        for name in self.topics.keys() {
            let Some(topic) = topics.topic(name) else { continue };
            add(&(name.len() as u64).to_le_bytes());
            add(name.as_bytes());
            add(&topic.id.0);
            add(&topic.partitions.to_le_bytes());
        }
        hash
    }
}

/// Sorts names and removes duplicates.
pub(super) fn sorted(mut names: Vec<Arc<str>>) -> Vec<Arc<str>> {
    names.sort();
    names.dedup();
    names
}
