//! Counts the refused records of all protocols by topic and reason, and raises their conditions.
//! `reason` sorts the refusals, and `episode` decides when a condition begins and ends.
//!
//! Accepted records never come here. The offsets of a topic show later whether it takes records again.

mod episode;
mod reason;

use std::{collections::BTreeMap, fmt::Display, sync::Arc};

use ottla_storage::conditions::{Case, Named};
use parking_lot::Mutex;

use self::episode::Episode;
pub use self::reason::RefusedFor;
use crate::{Catalog, Env, names};

/// How many pairs of a topic and a reason have their own count, and how many have an episode.
const PAIRS_MAX: usize = 500;
/// The label of all further topics, and of those that are unknown or do not exist.
const OTHER: &str = "other";
/// Only the reason behind these words and a schema id can quote a key or a value.
pub(crate) const MISFIT: &str = "it does not fit schema";

/// Records that a producer could not write.
#[derive(Clone, Copy, Debug)]
pub struct Refused<'a> {
    /// The client's name for the topic. Empty if the broker has not read it.
    pub topic: &'a str,
    pub reason: RefusedFor,
    pub records: u64,
    /// Whether the producer usually recovers by itself. The refusal then raises a condition only if it persists.
    pub is_retried: bool,
}

pub struct RefusedRecords {
    env: Arc<Env>,
    catalog: Arc<Catalog>,
    refused: Mutex<Tally>,
}

#[derive(Default)]
struct Tally {
    counts: BTreeMap<(Arc<str>, RefusedFor), u64>,
    other_counts: [u64; RefusedFor::ALL.len()],
    episodes: BTreeMap<(Arc<str>, RefusedFor), Episode>,
}

impl<'a> Refused<'a> {
    pub fn new(topic: &'a str, reason: RefusedFor, records: u64) -> Self {
        Self { topic, reason, records, is_retried: reason == RefusedFor::Storage }
    }
}

impl RefusedRecords {
    pub(crate) fn new(env: Arc<Env>, catalog: Arc<Catalog>) -> Self {
        Self { env, catalog, refused: Mutex::default() }
    }

    /// Counts refused records, and raises their condition.
    #[cold]
    pub fn report_refused(&self, refused: Refused<'_>, why: &dyn Display) {
        self.count_refused(refused);
        let topic = if names::validate(refused.topic).is_ok() { refused.topic } else { "" };
        if self.continue_episode(Refused { topic, ..refused }) {
            let mut case = Case::new(&subject(topic), &without_record(&why.to_string()));
            case.names.extend((!topic.is_empty()).then(|| Named::Topic(topic.into())));
            self.env.conditions.raise(refused.reason.cause(), case);
        }
    }

    /// Only counts refused records. The caller raises a condition of its own.
    pub fn count_refused(&self, Refused { topic, reason, records, .. }: Refused<'_>) {
        let key =
            self.catalog.topics().named(topic).filter(|_| topic != OTHER).map(|it| (it.name.clone(), reason));
        let Tally { counts, other_counts, .. } = &mut *self.refused.lock();
        let count = match key.filter(|key| counts.len() < PAIRS_MAX || counts.contains_key(key)) {
            Some(key) => counts.entry(key).or_default(),
            None => &mut other_counts[reason as usize],
        };
        *count = count.saturating_add(records);
    }

    /// The counts since the start, by topic and reason.
    pub fn refused_records(&self) -> Vec<(Arc<str>, RefusedFor, u64)> {
        let refused = self.refused.lock();
        let others = RefusedFor::ALL.map(|it| (OTHER.into(), it, refused.other_counts[it as usize]));
        refused
            .counts
            .iter()
            .map(|((topic, reason), count)| (topic.clone(), *reason, *count))
            .chain(others)
            .collect()
    }

    /// Ends the conditions of topics that take records again.
    pub(crate) fn review_refused(&self) {
        let now = self.env.clock.monotonic();
        for ((topic, reason), episode) in self.refused.lock().episodes.iter_mut() {
            if episode.ends(now, &|| self.progress_of(topic)) {
                self.env.conditions.clear(reason.cause(), &subject(topic));
            }
        }
    }

    /// Drops the counts and all conditions of a deleted topic.
    pub(crate) fn forget_topic(&self, name: &Arc<str>) {
        self.env.conditions.forget(&Named::Topic(name.to_string()));
        let mut refused = self.refused.lock();
        for key in RefusedFor::ALL.map(|reason| (name.clone(), reason)) {
            refused.counts.remove(&key);
            refused.episodes.remove(&key);
        }
    }

    /// Returns whether the condition must be raised now.
    fn continue_episode(&self, Refused { topic, reason, is_retried, .. }: Refused<'_>) -> bool {
        let key = (topic.into(), reason);
        let episodes = &mut self.refused.lock().episodes;
        let now = self.env.clock.monotonic();
        if !episodes.contains_key(&key) {
            episodes.retain(|_, it| !it.is_over(now));
            // Invented names must leave entries for the topics that exist.
            let most = if self.catalog.topics().named(topic).is_some() { PAIRS_MAX } else { PAIRS_MAX / 2 };
            if episodes.len() >= most {
                return !is_retried;
            }
        }
        episodes.entry(key).or_default().add(now, is_retried, &|| self.progress_of(topic))
    }

    /// A number that changes when a topic takes records.
    fn progress_of(&self, topic: &str) -> i64 {
        let topics = self.catalog.topics();
        let logs = topics.named(topic).into_iter().flat_map(|it| &it.partitions);
        logs.fold(0, |sum, log| sum.wrapping_add(log.bounds().high_watermark.0))
    }
}

/// Cuts a text with a [`ValidationError`](crate::records::schemas::ValidationError) before it quotes the record. The rest suits users who may not read the topic.
pub fn without_record(text: &str) -> &str {
    let end = text.find(MISFIT).and_then(|at| Some(at + text[at..].find(':')?));
    &text[..end.unwrap_or(text.len())]
}

fn subject(topic: &str) -> String {
    if topic.is_empty() { String::new() } else { format!("topic {topic}") }
}
