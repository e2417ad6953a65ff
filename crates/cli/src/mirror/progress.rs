//! Finds out how far partitions are copied.
//!
//! If the target keeps offsets, the end of its partition tells. In any other target, the mirror commits an [`OffsetMap`]
//! as the metadata of its own group: `1 TOPIC_ID MAP`, where 1 is the version of the format.

use std::{collections::BTreeMap, ops::Range, rc::Rc};

use ottla_client::admin::Commit;

use super::{
    Mirror, OBJECTS_PER_REQUEST, compare, in_source, in_target,
    offset_map::OffsetMap,
    read::{self, Edge},
    topics::{Topic, Topics},
};
use crate::{failure::Result, lookup::Partition};

/// The group in which the mirror commits.
pub const OWN_GROUP: &str = "ottla-mirror";

/// The progress of each partition of the source.
pub type Progresses = BTreeMap<Partition, Progress>;

/// How far a partition is copied.
#[derive(Clone)]
pub struct Progress {
    pub topic: Rc<Topic>,
    pub map: OffsetMap,
    /// The offsets that the source had when this was found.
    pub source: Range<i64>,
    /// The same for the target.
    pub target: Range<i64>,
    /// Why the target is no copy of the source. The mirror does not write to such a partition.
    pub conflict: Option<String>,
}

impl Progress {
    /// The next offset to copy.
    pub fn position(&self) -> i64 {
        self.map.end().source
    }

    /// The number of offsets to copy if the source ends at `end`. It is 0 only if nothing is left to write.
    pub fn lag(&self, end: i64) -> i64 {
        if self.position() >= end { 0 } else { (end - self.position().max(self.source.start)).max(1) }
    }

    /// The conflict as a message.
    pub fn explain_conflict(&self, partition: &Partition) -> Option<String> {
        Some(format!(
            "{} is not copied, because {}. If you have switched, stop the mirror. Otherwise delete topic {} in the target, or use --rename",
            read::name(partition),
            self.conflict.as_ref()?,
            self.topic.target.name
        ))
    }

    /// The commit that stores it in a target that does not keep offsets.
    pub fn to_commit(&self) -> Commit {
        Commit { offset: self.map.end().target, metadata: prefix(&self.topic) + &self.map.to_text() }
    }
}

/// Finds the progress of partitions of `topics`. Those that fail are reported and left out.
pub async fn find(mirror: &Mirror, topics: &Topics, partitions: &[Partition]) -> Result<Progresses> {
    let copies = Vec::from_iter(partitions.iter().map(|(name, number)| topics[name].copy_of(*number)));
    // A mirror may be running. In this order, no end is ahead of the one that it follows.
    let mut commits = BTreeMap::new();
    for copies in copies.chunks(OBJECTS_PER_REQUEST).filter(|_| !mirror.keeps_offsets) {
        commits.extend(
            mirror.target.admin().read_commits(OWN_GROUP, Some(copies), false).await.map_err(in_target)?,
        );
    }
    let targets = bounds(&mirror.target, &copies).await.map_err(in_target)?;
    let sources = bounds(&mirror.source, partitions).await.map_err(in_source)?;

    let mut all = Progresses::new();
    for ((partition, copy), (source, target)) in
        partitions.iter().zip(&copies).zip(sources.into_iter().zip(targets))
    {
        let Some(source) = mirror.notes.check(source.map_err(in_source)) else { continue };
        let Some(target) = mirror.notes.check(target.map_err(in_target)) else { continue };
        let topic = topics[&partition.0].clone();
        let map = match commits.get(copy) {
            _ if mirror.keeps_offsets => Ok(OffsetMap::identity(target.end)),
            Some(commit) => commit
                .metadata
                .strip_prefix(&prefix(&topic))
                .and_then(OffsetMap::parse)
                .ok_or("the target has the copy of another topic"),
            None if target.is_empty() => Ok(OffsetMap::starting_at(source.start, target.end)),
            None => Err("the target has records, but no progress of a mirror"),
        };
        let conflict = match map.as_ref().map(OffsetMap::end) {
            Err(why) => Some(*why),
            Ok(end) if end.source > source.end => Some("the target has records that the source lacks"),
            Ok(end) if end.target > target.end => Some("the target has lost records"),
            Ok(_) => None,
        };
        let map = map.unwrap_or_else(|_| OffsetMap::starting_at(source.start, target.end));
        all.insert(
            partition.clone(),
            Progress { topic, map, source, target, conflict: conflict.map(String::from) },
        );
    }
    if mirror.keeps_offsets {
        compare::last_records(mirror, &mut all).await?;
    }
    Ok(all)
}

async fn bounds(kafka: &ottla_client::Kafka, partitions: &[Partition]) -> Result<Vec<Result<Range<i64>>>> {
    let starts = read::offsets(kafka, partitions, Edge::Start).await?;
    let ends = read::offsets(kafka, partitions, Edge::End).await?;
    Ok(starts.into_iter().zip(ends).map(|(start, end)| Ok(start?..end?)).collect())
}

fn prefix(topic: &Topic) -> String {
    format!("1 {:x} ", u128::from_be_bytes(topic.source.id.unwrap_or_default()))
}
