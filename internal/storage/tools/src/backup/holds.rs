//! Finds how far the readers have come for which a topic waits, in the state database of a copy.
//!
//! A running broker finds the same offsets in the engine's `lag/review/readers.rs`. A reader without a position keeps everything.

use std::collections::{BTreeMap, BTreeSet};

use ottla_health::retention::{WAIT_FOR_GROUPS, WAIT_FOR_QUEUES, elements, is_on};
use ottla_records::{Offset, PartitionIndex, TopicId};
use ottla_storage::{OffsetKey, TopicRow, reader_position};
use ottla_storage_state::{GroupPart, ReadOnlyStateDb, StateError};

const SCHEDULE_TARGET: &str = "schedule.target";
/// The share group whose rows are the positions of schedules.
const SCHEDULES: &str = "";

/// The positions of the awaited readers.
#[derive(Default)]
pub(super) struct Holds {
    committed: BTreeMap<(String, OffsetKey), Offset>,
    /// The first unfinished jobs.
    starts: BTreeMap<(String, OffsetKey), Offset>,
    /// The share groups of the topics that wait for all of theirs.
    queues: BTreeMap<TopicId, BTreeSet<String>>,
}

impl Holds {
    pub(super) fn read(db: &ReadOnlyStateDb, topics: &[TopicRow]) -> Result<Self, StateError> {
        let mut holds = Self::default();
        let named = BTreeMap::from_iter(topics.iter().map(|topic| (topic.id, named_readers(topic))));
        let is_named = |group: &str, topic| named.get(&topic).is_some_and(|it| it.contains(&group));
        let mut group = String::new();
        db.groups::<StateError>(|part| {
            match part {
                GroupPart::Group(id, _) => group = id.into(),
                GroupPart::Offset(row) if group != SCHEDULES && is_named(&group, row.key.topic) => {
                    holds.committed.insert((group.clone(), row.key), row.offset);
                }
                GroupPart::Offset(_) | GroupPart::Member(_) => {}
            }
            Ok(())
        })?;
        let waiting = BTreeSet::from_iter(topics.iter().filter(|it| waits_for_queues(it)).map(|it| it.id));
        db.shares::<StateError>(|group, rows| {
            for row in rows {
                let key = row.key.partition;
                let is_awaited_queue = group != SCHEDULES && waiting.contains(&key.topic);
                if is_awaited_queue {
                    holds.queues.entry(key.topic).or_default().insert(group.into());
                }
                if is_awaited_queue || is_named(group, key.topic) {
                    holds.starts.insert((group.into(), key), row.start);
                }
            }
            Ok(())
        })?;
        Ok(holds)
    }

    /// The first offset that a held partition must keep. `end` is its high watermark.
    pub(super) fn kept_from(&self, topic: &TopicRow, partition: usize, end: Offset) -> Offset {
        let key = OffsetKey { topic: topic.id, partition: PartitionIndex(partition as i32) };
        let start = |group: &str| self.starts.get(&(group.to_owned(), key)).copied();
        let committed = |group: &str| self.committed.get(&(group.to_owned(), key)).copied();
        let position = |group| reader_position(committed(group), start(group), end);
        let named = named_readers(topic).into_iter().map(position);
        let queues = self.queues.get(&topic.id).into_iter().flatten().map(|group| start(group));
        let all = named.chain(queues).chain(waits_for_queues(topic).then_some(Some(end)));
        all.min().flatten().unwrap_or(Offset::ZERO)
    }
}

/// The groups that a topic names, and its schedule.
fn named_readers(topic: &TopicRow) -> BTreeSet<&str> {
    let mut readers = elements(topic.settings.get(WAIT_FOR_GROUPS).map_or("", String::as_str));
    if topic.settings.get(SCHEDULE_TARGET).is_some_and(|target| !target.trim().is_empty()) {
        readers.insert(SCHEDULES);
    }
    readers
}

fn waits_for_queues(topic: &TopicRow) -> bool {
    is_on(topic.settings.get(WAIT_FOR_QUEUES).map(String::as_str))
}
