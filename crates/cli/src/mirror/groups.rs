//! Copies the committed offsets of groups.
//!
//! A group may have moved to the target already. So the mirror writes an offset only if it has changed in the source, and
//! moves it back only if nobody else has changed it in the target.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};
use ottla_client::{ErrorKind, admin::Commit};

use super::{Mirror, OBJECTS_PER_REQUEST, in_source, in_target, progress::Progresses, read};
use crate::{failure::Result, lookup::Partition};

const GROUPS_AT_ONCE: usize = 16;

/// The committed offsets of a group.
pub type Commits = BTreeMap<Partition, Commit>;

/// Why offsets are copied.
#[derive(Clone, Copy, PartialEq)]
pub enum Occasion {
    /// The group goes on in the source. Its offsets in the target may be too early.
    Following,
    /// All groups move. Those that are ahead in the target stay there.
    Switch,
    /// This group moves. It gets the offsets of the source in any case.
    SwitchOfGroup,
}

/// For each partition of a group: its last copied commit, and the offset that this means in the target.
#[derive(Default)]
pub struct CopiedOffsets(BTreeMap<Partition, (Commit, i64)>);

/// The selected groups that have offsets in these partitions, with those offsets.
pub async fn find(
    mirror: &Mirror,
    progresses: &Progresses,
    occasion: Occasion,
) -> Result<BTreeMap<String, Commits>> {
    let listed = match mirror.source.admin().list_groups().await {
        Err(error) if error.kind() == ErrorKind::UnsupportedVersion => {
            mirror.notes.warn(format!("groups are not copied: {error}"));
            return Ok(BTreeMap::new());
        }
        listed => listed.map_err(in_source)?,
    };
    for (_, error) in listed.failures {
        mirror.notes.problem(&in_source(error).message);
    }
    let selected = listed.groups.into_iter().filter(|it| mirror.selection.has_group(&it.id));
    let mut results = stream::iter(selected)
        .map(|group| async move { (offsets_of(mirror, &group.id, progresses, occasion).await, group.id) })
        .buffer_unordered(GROUPS_AT_ONCE);
    let mut groups = BTreeMap::new();
    while let Some((commits, group)) = results.next().await {
        groups.extend(mirror.notes.check_one(commits)?.filter(|it| !it.is_empty()).map(|it| (group, it)));
    }
    Ok(groups)
}

/// The offsets that a group of the source has in these partitions.
async fn offsets_of(
    mirror: &Mirror,
    group: &str,
    progresses: &Progresses,
    occasion: Occasion,
) -> Result<Commits> {
    let mut commits = mirror
        .source
        .admin()
        .read_commits(group, None, occasion != Occasion::Following)
        .await
        .map_err(in_source)?;
    commits.retain(|partition, _| progresses.contains_key(partition));
    Ok(commits)
}

/// Copies the offsets of a group.
pub async fn copy(
    mirror: &Mirror,
    group: &str,
    mut commits: Commits,
    progresses: &Progresses,
    copied: &mut CopiedOffsets,
    occasion: Occasion,
) -> Result {
    copied.0.retain(|partition, _| commits.contains_key(partition));
    commits.retain(|partition, commit| {
        // After the end of the target, the group would reset its offset.
        commit.offset = commit.offset.min(progresses[partition].position());
        progresses[partition].conflict.is_none()
            && copied.0.get(partition).is_none_or(|(last, _)| last != commit)
    });
    if commits.is_empty() {
        return Ok(());
    }
    let offsets = translate(mirror, &commits, progresses, occasion).await?;
    let current = mirror.target.admin().read_commits(group, None, false).await.map_err(in_target)?;
    let mut changes = Vec::new();
    for (partition, commit) in &commits {
        let (copy, new) = (
            progresses[partition].topic.copy_of(partition.1),
            Commit { offset: offsets[partition], ..commit.clone() },
        );
        let follows_reset = |old: &Commit| {
            copied
                .0
                .get(partition)
                .is_some_and(|(last, offset)| commit.offset < last.offset && *offset == old.offset)
        };
        match current.get(&copy) {
            Some(old) if *old == new => {}
            Some(old)
                if old.offset > new.offset && !follows_reset(old) && occasion != Occasion::SwitchOfGroup =>
            {
                if occasion == Occasion::Switch {
                    mirror.notes.warn(format!("group {group} is ahead in the target, and stays there"));
                }
            }
            _ => changes.push((copy, new)),
        }
    }
    for changes in changes.chunks(OBJECTS_PER_REQUEST) {
        match mirror.target.admin().write_commits(group, &changes.iter().cloned().collect()).await {
            Err(error) if error.kind() == ErrorKind::Fenced && occasion != Occasion::SwitchOfGroup => {
                mirror
                    .notes
                    .warn(format!("group {group} has members in the target, so its offsets are not copied"));
            }
            result => result.map_err(in_target)?,
        }
    }
    copied.0.extend(
        commits
            .into_iter()
            .zip(offsets.into_values())
            .map(|((partition, commit), offset)| (partition, (commit, offset))),
    );
    Ok(())
}

/// The offsets in the target. For a switch, this counts the records since the nearest known point.
async fn translate(
    mirror: &Mirror,
    commits: &Commits,
    progresses: &Progresses,
    occasion: Occasion,
) -> Result<BTreeMap<Partition, i64>> {
    let (mut offsets, mut uncounted) = (BTreeMap::new(), BTreeMap::new());
    for (partition, commit) in commits {
        let translation = progresses[partition].map.translate(commit.offset);
        offsets.insert(partition.clone(), translation.target);
        if let Some(start) = translation.repeats_from.filter(|_| occasion != Occasion::Following) {
            uncounted.insert(partition.clone(), start..commit.offset);
        }
    }
    let failures = read::ranges(&mirror.source, uncounted, mirror.timeout, &mut |partition, _| {
        offsets.entry(partition.clone()).and_modify(|offset| *offset = offset.saturating_add(1));
    })
    .await?;
    failures.into_values().next().map_or(Ok(offsets), |failure| Err(in_source(failure)))
}
