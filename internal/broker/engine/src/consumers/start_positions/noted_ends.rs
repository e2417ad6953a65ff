//! Rule 2: the ends that a group's partitions had when its members first found no commit there. Only the coordinator's memory has them.
//!
//! A member that commits beyond such an end, while nobody has fetched the older records, does not start at the beginning. The
//! group then gets the noted end of each other partition in which the [requests](Seen) show a start at the end.
//!
//! Invariant: a note is older than the first fetch of any member in its partition. So a partition gets only one note until all
//! members have gone, and none if the members were reading its topic before this broker loaded the group.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_records::{LeaderEpoch, Offset, TopicId};
use ottla_storage::{OffsetKey, OffsetRow};

use super::{Seen, Watch};

/// About how much memory a partition takes here.
pub(crate) const NOTE_BYTES: usize = 128;

#[derive(Clone, Debug)]
pub(crate) struct Note {
    /// The last stable offset.
    pub(crate) end: Offset,
    /// `None` if the partition was empty. Its end is then right for `earliest` too.
    pub(crate) watch: Option<Watch>,
    pub(crate) leader_epoch: LeaderEpoch,
    /// The brokers that have the watch.
    pub(crate) brokers: Arc<[i32]>,
    /// Whether the client can have another `auto.offset.reset` for each topic.
    pub(crate) resets_by_topic: bool,
}

/// The partitions whose watches the coordinator must read before it answers a commit.
pub(crate) struct Question {
    /// The partitions of the commit, and whether a member has committed beyond the noted end.
    pub(crate) committed: Vec<(OffsetKey, Note, bool)>,
    /// The partitions that still lack an offset. It is empty unless they may get one now.
    pub(crate) open: Vec<(OffsetKey, Note)>,
}

#[derive(Default)]
pub(crate) struct NotedEnds {
    /// Each with whether a commit has shown that the group does not start at the beginning.
    open: BTreeMap<OffsetKey, (Note, bool)>,
    /// The partitions that get no further note.
    closed: BTreeSet<OffsetKey>,
    closed_topics: BTreeSet<TopicId>,
    /// The commits of members since the last note.
    commits: u64,
}

impl NotedEnds {
    pub(crate) fn held_bytes(&self) -> usize {
        (self.open.len() + self.closed.len() + self.closed_topics.len()) * NOTE_BYTES
    }

    pub(crate) fn lacks(&self, key: &OffsetKey) -> bool {
        !self.open.contains_key(key) && !self.closed.contains(key) && !self.closed_topics.contains(&key.topic)
    }

    /// `None` means that the note has failed.
    pub(crate) fn add(&mut self, key: OffsetKey, note: Option<Note>) {
        match note {
            _ if !self.lacks(&key) => {}
            Some(note) => {
                let is_proved = note.watch.is_none();
                self.open.insert(key, (note, is_proved));
                self.commits = 0;
            }
            None => _ = self.closed.insert(key),
        }
    }

    /// Call it if members may begin in a topic without a note.
    pub(crate) fn close_topic(&mut self, topic: TopicId) {
        self.closed_topics.insert(topic);
    }

    pub(crate) fn retain_topics(&mut self, is_read: impl Fn(TopicId) -> bool) {
        self.open.retain(|key, _| is_read(key.topic));
        self.closed.retain(|key| is_read(key.topic));
        self.closed_topics.retain(|topic| is_read(*topic));
    }

    /// Closes the partitions of a commit. Returns the partitions whose watches matter now.
    pub(crate) fn note_commit(&mut self, offsets: &[OffsetRow], is_of_member: bool) -> Option<Question> {
        if self.open.is_empty() {
            return None;
        }
        let mut committed = Vec::new();
        for row in offsets {
            if let Some(note) = self.close(&row.key) {
                let is_beyond = is_of_member && note.watch.is_some() && row.offset > note.end;
                committed.push((row.key, note, is_beyond));
            }
        }
        // A paused partition stays open, so later commits look at it ever more rarely.
        self.commits += u64::from(is_of_member);
        let is_due = is_of_member && self.commits.is_power_of_two();
        let may_prove = committed.iter().any(|(.., is_beyond)| *is_beyond);
        let mut open = Vec::new();
        if may_prove || is_due {
            let asked = self.open.iter().filter(|(_, (_, is_proved))| may_prove || *is_proved);
            open.extend(asked.map(|(key, (note, _))| (*key, note.clone())));
        }
        (!committed.is_empty() || !open.is_empty()).then_some(Question { committed, open })
    }

    /// Returns the partitions that get their noted ends. `seen` has the requests in the question's partitions, unless they are in doubt.
    pub(crate) fn conclude(
        &mut self,
        question: &Question,
        seen: &BTreeMap<OffsetKey, Seen>,
    ) -> Vec<(OffsetKey, Offset)> {
        let proofs =
            question.committed.iter().filter(|(key, _, is_beyond)| *is_beyond && seen.contains_key(key));
        let proved_topics = BTreeSet::from_iter(proofs.clone().map(|(key, ..)| key.topic));
        let proves_all = proofs.into_iter().any(|(_, note, _)| !note.resets_by_topic);
        let mut starts = Vec::new();
        for (key, asked) in &question.open {
            let Some((note, is_proved)) = self.open.get_mut(key).filter(|it| it.0.watch == asked.watch)
            else {
                continue;
            };
            *is_proved |= proved_topics.contains(&key.topic) || (proves_all && !note.resets_by_topic);
            let is_start = note.watch.is_none() || seen.get(key).is_some_and(|it| it.shows_start_at_end());
            if is_start && *is_proved {
                starts.push((*key, note.end));
                self.close(key);
            } else if !seen.contains_key(key) {
                self.close(key);
            }
        }
        starts
    }

    pub(crate) fn into_watches(self) -> Vec<Watch> {
        self.open.into_values().filter_map(|(note, _)| note.watch).collect()
    }

    pub(crate) fn is_open(&self, key: &OffsetKey) -> bool {
        self.open.contains_key(key)
    }

    fn close(&mut self, key: &OffsetKey) -> Option<Note> {
        let (note, _) = self.open.remove(key)?;
        self.closed.insert(*key);
        Some(note)
    }
}
