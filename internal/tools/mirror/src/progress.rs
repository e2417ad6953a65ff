//! Finds out how far partitions are copied.
//!
//! The mirror commits its progress in the target, as the metadata of its own group; `commit_text.rs` has the format. If the
//! target keeps offsets, the end of its partition replaces the committed [`OffsetMap`].

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use ottla_cli_shared::{
    failure::Result,
    lookup::{ORDER_TOPIC, ORDER_VIEW, Partition, SCHEDULE_TARGET},
    position,
};
use ottla_client::admin::ConfigResource;

use crate::{
    compare,
    mirror::{Mirror, OBJECTS_PER_REQUEST, in_source, in_target},
    offset_map::OffsetMap,
    partition::{Progress, Progresses},
    read::{self, Edge},
    selection::OWN_GROUP,
    settings::is_set,
    strangers,
    topic::Topics,
};

/// Finds the progress of partitions of `topics`. Those that fail are reported and left out.
pub async fn find(mirror: &Mirror, topics: &Topics, partitions: &[Partition]) -> Result<Progresses> {
    let copies = Vec::from_iter(partitions.iter().map(|(name, number)| topics[name].copy_of(*number)));
    // A mirror may be running. In this order, no end is ahead of the one that it follows.
    let mut commits = BTreeMap::new();
    for copies in copies.chunks(OBJECTS_PER_REQUEST) {
        commits.extend(
            mirror.target.admin().read_commits(OWN_GROUP, Some(copies), false).await.map_err(in_target)?,
        );
    }
    let targets = bounds(&mirror.target, &copies).await.map_err(in_target)?;
    let sources = bounds(&mirror.source, partitions).await.map_err(in_source)?;
    let ends = sources.iter().map(|it| it.as_ref().map_or(0, |it| it.end));
    let gaps = position::gaps(&mirror.source.admin(), partitions, ends).await.map_err(in_source)?;
    let unfit = unfit_targets(mirror, topics, partitions).await?;

    let mut all = Progresses::new();
    for (((partition, copy), (source, target)), gaps) in
        partitions.iter().zip(&copies).zip(sources.into_iter().zip(targets)).zip(gaps)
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
            gaps,
            missed: 0,
            is_resumed: false,
            saved_end: 0,
            conflict: None,
            has_stranger: false,
        };
        let conflict = progress.restore(commits.get(copy), mirror.keeps_offsets).err();
        progress.conflict = unfit.get(&*copy.0).copied().or(conflict).map(String::from);
        // The last copied offset has no record in the source any more.
        let last = progress.position() - 1;
        if progress.is_resumed && progress.gaps.pass(last) > progress.position() {
            progress.warn_of_restore(mirror);
        }
        all.insert(partition.clone(), progress);
    }
    if mirror.keeps_offsets {
        compare::last_records(mirror, &mut all).await?;
    } else {
        compare::last_renumbered(mirror, &mut all).await?;
        if !mirror.consent.accept_other_producers {
            strangers::find(mirror, &mut all).await?;
        }
    }
    Ok(all)
}

/// The copies of these partitions whose settings rule a mirror out, by their names in the target, each with its conflict.
async fn unfit_targets<'a>(
    mirror: &Mirror,
    topics: &'a Topics,
    partitions: &[Partition],
) -> Result<BTreeMap<&'a str, &'static str>> {
    const CONFLICTS: [(&str, &str); 3] = [
        (ORDER_VIEW, "the target is an ordered topic, which cannot keep the offsets of the source"),
        (ORDER_TOPIC, "the target is the read-only view of an ordered topic"),
        (SCHEDULE_TARGET, "the target has a schedule.target too, which would deliver all records again"),
    ];
    // Only Ottla has such topics.
    let names = BTreeSet::from_iter(partitions.iter().filter(|_| mirror.keeps_offsets).map(|it| &it.0));
    let admin = mirror.target.admin();
    let mut found = BTreeMap::new();
    for topics in Vec::from_iter(names.into_iter().map(|name| &topics[name])).chunks(OBJECTS_PER_REQUEST) {
        let copies = Vec::from_iter(topics.iter().map(|it| ConfigResource::topic(&*it.target.name)));
        let described = admin.describe_named_configs(copies, &CONFLICTS.map(|it| it.0)).await;
        for (&topic, (_, settings)) in topics.iter().zip(described.map_err(in_target)?) {
            // Copying the settings reports a topic that cannot be described.
            let Ok(settings) = settings else { continue };
            // If only the target has a schedule, it delivers each record once.
            let has_schedule = topic.settings.behaviour.schedule_target.is_some();
            let applies = |name| is_set(&settings, name) && (name != SCHEDULE_TARGET || has_schedule);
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
