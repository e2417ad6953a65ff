//! Finds out how far partitions are copied.
//!
//! The mirror commits its progress in the target, as the metadata of its own group; `commit_text.rs` has the format. If the
//! target keeps offsets, the end of its partition replaces the committed [`OffsetMap`].

use std::{ops::Range, rc::Rc};

use ottla_cli_base::{
    failure::Result,
    lookup::{ORDER_TOPIC, ORDER_VIEW, Partition},
};
use ottla_client::admin::{Commit, ConfigResource};
use ottla_lean::{SortedMap, SortedSet};

use super::{
    Mirror, OBJECTS_PER_REQUEST,
    commit_text::{self, Outcome},
    compare, in_source, in_target,
    offset_map::OffsetMap,
    read::{self, Edge},
    settings::{SCHEDULE_TARGET, is_set},
    topics::{Topic, Topics},
};

/// The group in which the mirror commits.
pub const OWN_GROUP: &str = "ottla-mirror";

/// The conflict after a truncation of the source.
pub const SOURCE_HAS_LOST: &str = "the source has lost records";

/// The progress of each partition of the source.
pub type Progresses = SortedMap<Partition, Progress>;

/// How far a partition is copied.
#[derive(Clone)]
pub struct Progress {
    pub topic: Rc<Topic>,
    pub map: OffsetMap,
    /// The offsets that the source had when this was found.
    pub source: Range<i64>,
    /// The same for the target.
    pub target: Range<i64>,
    /// How many offsets the source deleted before they were copied.
    pub missed: i64,
    /// Whether a mirror has committed for this partition before.
    pub is_resumed: bool,
    /// The end of the target according to the commit, or 0. A mirror has copied or compared the offsets before it.
    pub saved_end: i64,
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
            "{} is not copied, because {}. If topic {} is in use in the target, use --exclude or --rename. Otherwise delete it there",
            read::name(partition),
            self.conflict.as_ref()?,
            self.topic.target.name
        ))
    }

    /// Warns if the copy lacks records for good.
    pub fn warn_of_missed(&self, mirror: &Mirror, partition: &Partition) {
        if self.missed > 0 {
            mirror.notes.warn(format!(
                "{}: the source deleted {} offsets before they were copied",
                read::name(partition),
                self.missed
            ));
        }
    }

    /// The commit that stores it.
    pub fn to_commit(&self) -> Commit {
        let outcome = match &self.conflict {
            Some(conflict) => Outcome::Conflict(conflict),
            None => Outcome::Copied { missed: self.missed, map: self.map.clone() },
        };
        let metadata = commit_text::write(&source_id(&self.topic), &outcome);
        Commit { offset: self.map.end().target, metadata }
    }

    /// Takes the progress from a commit. The error is a conflict.
    fn restore<'a>(&mut self, commit: Option<&'a Commit>, keeps_offsets: bool) -> Result<(), &'a str> {
        // An upgrade to Kafka 2.8 gives a topic its id.
        let is_other = |id| id != "0" && id != source_id(&self.topic);
        match commit.map(|it| commit_text::parse(&it.metadata)) {
            None if keeps_offsets || self.target.is_empty() => {}
            None => return Err("the target has records, but no progress of a mirror"),
            Some(Some((id, _))) if is_other(id) && self.target.end == 0 => {}
            Some(Some((id, _))) if is_other(id) => return Err("the target has the copy of another topic"),
            Some(Some((_, Some(Outcome::Conflict(conflict))))) => return Err(conflict),
            Some(Some((_, Some(Outcome::Copied { missed, map })))) => {
                (self.missed, self.map) = (missed, map);
                (self.is_resumed, self.saved_end) = (true, self.map.end().target);
            }
            Some(_) => return Err("this version cannot read the mirror's commit in the target"),
        }
        // The records of further partitions would never be compared.
        if !self.is_resumed && self.topic.target.partitions > self.topic.source.partitions {
            return Err("the topic has more partitions in the target");
        }
        if keeps_offsets {
            self.map = OffsetMap::identity(self.target.end);
        }
        match self.map.end() {
            end if end.source > self.source.end => Err("the target has records that the source lacks"),
            end if end.target > self.target.end => Err("the target has lost records"),
            _ => Ok(()),
        }
    }
}

/// Finds the progress of partitions of `topics`. Those that fail are reported and left out.
pub async fn find(mirror: &Mirror, topics: &Topics, partitions: &[Partition]) -> Result<Progresses> {
    let copies = Vec::from_iter(partitions.iter().map(|(name, number)| topics[name].copy_of(*number)));
    // A mirror may be running. In this order, no end is ahead of the one that it follows.
    let mut commits = SortedMap::new();
    for copies in copies.chunks(OBJECTS_PER_REQUEST) {
        commits.extend(
            mirror.target.admin().read_commits(OWN_GROUP, Some(copies), false).await.map_err(in_target)?,
        );
    }
    let targets = bounds(&mirror.target, &copies).await.map_err(in_target)?;
    let sources = bounds(&mirror.source, partitions).await.map_err(in_source)?;
    let unfit = unfit_targets(mirror, topics, partitions).await?;

    let mut all = Progresses::new();
    for ((partition, copy), (source, target)) in
        partitions.iter().zip(&copies).zip(sources.into_iter().zip(targets))
    {
        let Some(source) = mirror.notes.check(source.map_err(in_source)) else { continue };
        let Some(target) = mirror.notes.check(target.map_err(in_target)) else { continue };
        let topic = topics[&partition.0].clone();
        let map = OffsetMap::starting_at(source.start, target.end);
        let mut progress = Progress {
            topic,
            map,
            source,
            target,
            missed: 0,
            is_resumed: false,
            saved_end: 0,
            conflict: None,
        };
        let conflict = progress.restore(commits.get(copy), mirror.keeps_offsets).err();
        progress.conflict = unfit.get(&*copy.0).copied().or(conflict).map(String::from);
        all.insert(partition.clone(), progress);
    }
    if mirror.keeps_offsets {
        compare::last_records(mirror, &mut all).await?;
    } else {
        compare::last_renumbered(mirror, &mut all).await?;
    }
    Ok(all)
}

/// The copies of these partitions whose settings rule a mirror out, by their names in the target, each with its conflict.
async fn unfit_targets<'a>(
    mirror: &Mirror,
    topics: &'a Topics,
    partitions: &[Partition],
) -> Result<SortedMap<&'a str, &'static str>> {
    const CONFLICTS: [(&str, &str); 3] = [
        (ORDER_VIEW, "the target is an ordered topic, which cannot keep the offsets of the source"),
        (ORDER_TOPIC, "the target is the read-only view of an ordered topic"),
        (SCHEDULE_TARGET, "the target has a schedule.target too, which would deliver all records again"),
    ];
    // Only Ottla has such topics.
    let names = SortedSet::from_iter(partitions.iter().filter(|_| mirror.keeps_offsets).map(|it| &it.0));
    let (admin, mut found) = (mirror.target.admin(), SortedMap::new());
    for topics in Vec::from_iter(names.into_iter().map(|name| &topics[name])).chunks(OBJECTS_PER_REQUEST) {
        let copies = Vec::from_iter(topics.iter().map(|it| ConfigResource::topic(&*it.target.name)));
        let described = admin.describe_named_configs(copies, &CONFLICTS.map(|it| it.0)).await;
        for (&topic, (_, settings)) in topics.iter().zip(described.map_err(in_target)?) {
            // Copying the settings reports a topic that cannot be described.
            let Ok(settings) = settings else { continue };
            // If only the target has a schedule, it delivers each record once.
            let applies =
                |name| is_set(&settings, name) && (name != SCHEDULE_TARGET || topic.settings.has_schedule);
            found
                .extend(CONFLICTS.into_iter().find(|it| applies(it.0)).map(|it| (&*topic.target.name, it.1)));
        }
    }
    Ok(found)
}

async fn bounds(kafka: &ottla_client::Kafka, partitions: &[Partition]) -> Result<Vec<Result<Range<i64>>>> {
    let starts = read::offsets(kafka, partitions, Edge::Start).await?;
    let ends = read::offsets(kafka, partitions, Edge::End).await?;
    Ok(starts.into_iter().zip(ends).map(|(start, end)| Ok(start?..end?)).collect())
}

fn source_id(topic: &Topic) -> String {
    format!("{:x}", u128::from_be_bytes(topic.source.id.unwrap_or_default()))
}
