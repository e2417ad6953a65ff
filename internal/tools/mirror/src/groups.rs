//! Copies the committed offsets of groups, and the start offsets of share groups.
//!
//! A group may have moved to the target already, and its offsets there must then stay. [`decide`] has the rules.

use std::{
    collections::BTreeMap,
    hash::{Hash, Hasher},
    ops::Range,
};

use futures_util::{StreamExt, stream};
use ottla_cli_shared::{
    failure::{Failure, Result},
    lookup::Partition,
    terminal::quoted,
};
use ottla_client::{Error, ErrorKind, Kafka, admin::Commit};
use tokio::sync::Mutex;

use crate::{
    mirror::{Mirror, OBJECTS_PER_REQUEST, in_source, in_target},
    partition::{Commits, Progresses},
    read, share_groups,
};

/// How many groups one call reads.
const GROUPS_PER_READ: usize = 2000;
/// How many groups are copied at once. OffsetCommit takes only one group.
const GROUPS_AT_ONCE: usize = 64;

/// Held while records are counted, because each consumer takes a share of the client's memory.
static COUNTING: Mutex<()> = Mutex::const_new(());

/// The offsets of a group in the source.
#[derive(Clone, PartialEq)]
pub struct Offsets {
    pub is_share: bool,
    pub commits: Commits,
}

/// Why offsets are copied.
#[derive(Clone, Copy, PartialEq)]
pub enum Occasion {
    /// The group goes on in the source. Its offsets in the target may be too early.
    Following,
    /// All groups move, unless they have moved before.
    Switch,
    /// This group moves, which fails if it has moved before.
    SwitchOfGroup,
}

/// For each partition of a group: its last copied commit, and the offset that this means in the target.
#[derive(Default)]
pub struct CopiedOffsets(BTreeMap<Partition, (Commit, i64)>);

impl Hash for CopiedOffsets {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.iter().for_each(|(partition, (commit, _))| (partition, commit.offset).hash(hasher));
    }
}

/// The selected groups that have offsets in these partitions, with those offsets.
pub async fn find(
    mirror: &Mirror,
    progresses: &Progresses,
    occasion: Occasion,
) -> Result<BTreeMap<String, Offsets>> {
    find_in(mirror, &|it| progresses.contains_key(it), occasion).await
}

/// The same for the partitions that a function chooses.
pub async fn find_in(
    mirror: &Mirror,
    is_copied: &dyn Fn(&Partition) -> bool,
    occasion: Occasion,
) -> Result<BTreeMap<String, Offsets>> {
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
    let (shares, selected): (Vec<_>, Vec<_>) =
        selected.partition(|it| it.group_type.as_deref() == Some("share"));
    let admin = mirror.source.admin();
    let mut groups = BTreeMap::new();
    for (group, starts) in
        admin.list_share_group_offsets(shares.iter().map(|it| &it.id)).await.map_err(in_source)?
    {
        if starts.as_ref().is_err_and(|error| share_groups::warn_if_unsupported(mirror, &group, error)) {
            continue;
        }
        let Some(starts) = mirror.notes.check_one(starts.map_err(in_source))? else { continue };
        let mut commits = share_groups::as_commits(starts);
        // A group that has not begun has only its settings.
        let is_new = commits.is_empty() && mirror.selection.is_whole_cluster();
        commits.retain(|it, _| is_copied(it));
        groups
            .extend((is_new || !commits.is_empty()).then_some((group, Offsets { is_share: true, commits })));
    }
    for ids in Vec::from_iter(selected.into_iter().map(|it| it.id)).chunks(GROUPS_PER_READ) {
        let read = admin.read_commits_of_groups(ids, occasion != Occasion::Following).await;
        for (group, commits) in read.map_err(in_source)? {
            let Some(commits) = mirror.notes.check_one(commits.map_err(in_source))? else { continue };
            let commits = Commits::from_iter(commits.iter().filter(|(it, _)| is_copied(it)).cloned());
            groups.extend((!commits.is_empty()).then_some((group, Offsets { is_share: false, commits })));
        }
    }
    Ok(groups)
}

/// The offsets of one group. `is_stable` waits for open transactions.
pub async fn read_one(kafka: &Kafka, group: &str, is_share: bool, is_stable: bool) -> Result<Commits, Error> {
    match is_share {
        true => share_groups::read(kafka, group).await,
        false => kafka.admin().read_commits(group, None, is_stable).await,
    }
}

/// Copies the offsets of many groups. A switch stops at the first failure.
pub async fn copy_all(
    mirror: &Mirror,
    mut groups: BTreeMap<String, Offsets>,
    progresses: &Progresses,
    copied: &mut BTreeMap<String, CopiedOffsets>,
    occasion: Occasion,
) -> Result {
    for group in groups.keys() {
        copied.entry(group.clone()).or_default();
    }
    let copies = copied.iter_mut().filter_map(|(group, copied)| {
        Some(copy(mirror, group, groups.remove(group)?, progresses, copied, occasion))
    });
    let mut results = stream::iter(copies).buffer_unordered(GROUPS_AT_ONCE);
    while let Some(result) = results.next().await {
        if occasion == Occasion::Following {
            mirror.notes.check_one(result)?;
        } else {
            result?;
        }
    }
    Ok(())
}

/// Copies the offsets of a group.
pub async fn copy(
    mirror: &Mirror,
    group: &str,
    Offsets { is_share, mut commits }: Offsets,
    progresses: &Progresses,
    copied: &mut CopiedOffsets,
    occasion: Occasion,
) -> Result {
    if is_share {
        share_groups::add_new_partitions(&mut commits, progresses);
    }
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
    let mut current = match read_one(&mirror.target, group, is_share, false).await {
        Err(error)
            if is_share
                && occasion != Occasion::SwitchOfGroup
                && share_groups::warn_if_unsupported(mirror, group, &error) =>
        {
            return Ok(());
        }
        current => current.map_err(in_target)?,
    };
    // Ottla gives these offsets to a group that has waited for the topic. It has read nothing there.
    if !is_share && current.values().all(|it| it.offset == 0 && it.metadata.is_empty()) {
        current.clear();
    }
    let is_new = commits.keys().any(|it| !copied.0.contains_key(it));
    let has_moved = is_new && !current.is_empty() && has_run_in_target(mirror, group).await?;
    let mut changes = Vec::new();
    for (partition, commit) in &commits {
        let copy = progresses[partition].topic.copy_of(partition.1);
        let new = Commit { offset: offsets[partition], ..commit.clone() };
        let decision = match current.get(&copy) {
            Some(old) if *old == new => Decision::Keep,
            // The target reports no start offset before its first record.
            Some(old)
                if is_share && (new.offset..=progresses[partition].target.start).contains(&old.offset) =>
            {
                Decision::Keep
            }
            Some(old) => {
                let is_reset = copied
                    .0
                    .get(partition)
                    .map(|(last, offset)| commit.offset < last.offset && *offset == old.offset);
                let is_ahead = old.offset > new.offset
                    && (occasion == Occasion::Following
                        || has_moved
                        || old.offset > latest(mirror, partition, commit.offset, progresses).await?);
                decide(occasion, has_moved, is_ahead, is_reset)
            }
            None => Decision::Write,
        };
        match decision {
            Decision::Write => changes.push((copy, new)),
            Decision::Keep => {}
            Decision::Warn => mirror.notes.warn(format!(
                "group {group} has run in the target, and keeps its offsets there, which is right if it has moved"
            )),
            Decision::Ask => {
                let state = if has_moved { "has run" } else { "is ahead" };
                return Err(Failure::other(format!("group {group} {state} in the target")).hint(format!(
                    "If it has moved, leave it out with --exclude-groups. To give it the source's offsets, run \
                     `ottla group delete {}` for the target, and repeat the command.",
                    quoted(group)
                )));
            }
        }
    }
    let is_in_use = |error: &Error| {
        (error.kind() == ErrorKind::Fenced || error.code_name() == Some("NON_EMPTY_GROUP"))
            && occasion != Occasion::SwitchOfGroup
    };
    let mut refused = BTreeMap::new();
    let mut has_members = false;
    for changes in changes.chunks(OBJECTS_PER_REQUEST) {
        let written = match is_share {
            true => share_groups::write(mirror, group, changes).await,
            false => mirror.target.admin().write_commits(group, &changes.iter().cloned().collect()).await,
        };
        match written {
            Err(error) if is_in_use(&error) => has_members = true,
            Ok(errors) if errors.values().any(is_in_use) => has_members = true,
            errors => refused.extend(errors.map_err(in_target)?),
        }
    }
    if has_members {
        mirror.notes.warn(format!("group {group} has members in the target, so its offsets are not copied"));
    }
    copied.0.extend(
        commits
            .into_iter()
            .zip(offsets.into_values())
            .map(|((partition, commit), offset)| (partition, (commit, offset)))
            .filter(|(partition, _)| {
                !refused.contains_key(&progresses[partition].topic.copy_of(partition.1))
            }),
    );
    refused.into_values().next().map_or(Ok(()), |error| Err(in_target(error)))
}

/// How the mirror treats an offset that differs in the target.
enum Decision {
    Write,
    Keep,
    /// Keep it, and say so.
    Warn,
    /// Only a person knows which side is right.
    Ask,
}

/// `is_reset` is set if this mirror has seen the source change. It tells whether the source went back while the target
/// kept the copied offset.
fn decide(occasion: Occasion, has_moved: bool, is_ahead: bool, is_reset: Option<bool>) -> Decision {
    match (occasion, is_reset) {
        (_, Some(true)) => Decision::Write,
        (Occasion::SwitchOfGroup, _) if has_moved => Decision::Ask,
        (Occasion::Switch, _) if has_moved => Decision::Warn,
        // The source was reset unseen, or the group has moved and left no trace of its members.
        (Occasion::Switch | Occasion::SwitchOfGroup, _) if is_ahead => Decision::Ask,
        (_, None) if has_moved => Decision::Keep,
        _ if is_ahead => Decision::Keep,
        _ => Decision::Write,
    }
}

/// Only members give a consumer group a protocol type. A share group shows no trace of its past members.
async fn has_run_in_target(mirror: &Mirror, group: &str) -> Result<bool> {
    match mirror.target.admin().describe_groups(vec![group]).await.map_err(in_target)?.remove(0).1 {
        Ok(described) if described.is_share_group() => Ok(!described.members.is_empty()),
        Ok(described) => Ok(!described.protocol_type.is_empty()),
        Err(error) if error.kind() == ErrorKind::UnsupportedVersion => Ok(false),
        // It has offsets, so it is of a kind that the client cannot describe.
        Err(error) if error.code_name() == Some("GROUP_ID_NOT_FOUND") => Ok(true),
        Err(error) => Err(in_target(error)),
    }
}

/// The offsets in the target. For a switch, this counts the records since the nearest known point.
async fn translate(
    mirror: &Mirror,
    commits: &Commits,
    progresses: &Progresses,
    occasion: Occasion,
) -> Result<BTreeMap<Partition, i64>> {
    let mut offsets = BTreeMap::new();
    let mut uncounted = BTreeMap::new();
    for (partition, commit) in commits {
        let translation = progresses[partition].map.translate(commit.offset);
        offsets.insert(partition.clone(), translation.target);
        if let Some(start) = translation.repeats_from.filter(|_| occasion != Occasion::Following) {
            uncounted.insert(partition.clone(), start..commit.offset);
        }
    }
    count(mirror, uncounted, &mut |partition| {
        offsets.entry(partition.clone()).and_modify(|offset| *offset = offset.saturating_add(1));
    })
    .await?;
    Ok(offsets)
}

/// The highest offset in the target that an offset of the source can map to. It exceeds the result of [`translate`]
/// if the map has forgotten duplicates nearby, or if the source has removed records there.
async fn latest(mirror: &Mirror, partition: &Partition, offset: i64, progresses: &Progresses) -> Result<i64> {
    let map = &progresses[partition].map;
    let Some(next) = map.end_of_inexact_section(offset) else { return Ok(map.translate(offset).target) };
    let rest = [(partition.clone(), offset..next.source)].into();
    let mut latest = next.target;
    count(mirror, rest, &mut |_| latest -= 1).await?;
    Ok(latest)
}

/// Calls `each` for every record of the source in these ranges.
async fn count(
    mirror: &Mirror,
    ranges: BTreeMap<Partition, Range<i64>>,
    each: &mut dyn FnMut(&Partition),
) -> Result {
    let _turn = COUNTING.lock().await;
    let failures =
        read::ranges(&mirror.source, ranges, mirror.timeout, &mut |partition, _| each(partition)).await?;
    failures.into_values().next().map_or(Ok(()), |failure| Err(in_source(failure)))
}
