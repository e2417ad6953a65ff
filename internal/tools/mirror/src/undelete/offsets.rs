//! Gives groups their offsets in the restored topic, so that none skips a record.
//!
//! Before the first record arrives, each group goes to the start of the topic. Afterwards, an offset only moves forward, and only
//! across restored records that the group had read before the deletion.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ottla_cli_shared::{
    failure::{Failure, Result},
    lookup::Partition,
    terminal::{self, quoted},
};
use ottla_client::{Error, ErrorKind, admin::Commit};
use tokio::time::sleep;

use super::{calls::Calls, mark::MARK_GROUP, placement::Placement};
use crate::{
    groups::{self, Occasion, Offsets},
    mirror::{Mirror, OBJECTS_PER_REQUEST},
    read::{self, Edge},
    selection::OWN_GROUP,
    share_groups,
    topic::Topic,
};

/// A member that has just found no offset gets this long to look up the end of its partition, before records move that end.
const MEMBERS_WAIT: Duration = Duration::from_secs(2);

/// Partitions, each with the offset of a group.
pub type Positions = Vec<(i32, i64)>;

/// The result for one group.
#[derive(PartialEq)]
pub enum Restored {
    Exactly,
    /// It reads some records again, because new ones come before them.
    WithRepeats,
    /// Its members keep it from getting its offsets.
    Refused,
}

/// The groups of the deleted topic, with their offsets.
pub async fn find(mirror: &Mirror, topic: &Topic) -> Result<BTreeMap<String, Offsets>> {
    let mut found = groups::find_in(mirror, &|it| it.0 == topic.source.name, Occasion::Following).await?;
    if mirror.notes.take_problem_count() > 0 {
        return Err(Failure::other("not all offsets of groups can be read from the backup"));
    }
    found.retain(|group, it| group != MARK_GROUP && !it.commits.is_empty());
    // With an offset in a topic of another name, the workers of a queue would run its jobs again.
    found.retain(|_, it| !it.is_share || topic.source.name == topic.target.name);
    Ok(found)
}

/// Moves the groups of the present topic back to its first records. An offset does not show that a group has read the records before
/// it: a consumer can keep its position from the deleted topic, or begin at the end. Returns the earlier offsets of stopped groups.
pub async fn restart(
    mirror: &Mirror,
    calls: &Calls,
    topic: &Topic,
    old: &BTreeMap<String, Offsets>,
) -> Result<BTreeMap<String, Positions>> {
    let partitions = Vec::from_iter((0..topic.target.partitions).map(|it| topic.copy_of(it)));
    let ends = read::offsets(&mirror.target, &partitions, Edge::End).await?;
    let ends = ends.into_iter().collect::<Result<Vec<_>, _>>()?;
    let mut stopped = BTreeMap::new();
    for (group, mut positions) in Readers::of(mirror, topic, old).await?.groups {
        let Some(had_members) = calls.restart(&group, &topic.target).await? else { continue };
        positions.retain(|(number, offset)| {
            ends.get(*number as usize).is_some_and(|end| (1..=*end).contains(offset))
        });
        let name = quoted(&group);
        if had_members {
            terminal::note(&format!(
                "The members of group {name} join again, and read the new records from the first one, because they may have skipped some."
            ));
        } else if !positions.is_empty() {
            terminal::note(&format!(
                "Group {name} goes back to the first new record, because it may have skipped some."
            ));
            stopped.insert(group, positions);
        }
    }
    Ok(stopped)
}

/// Without an offset, a consumer could begin at the end of a partition, behind the restored records. `filled` are the partitions
/// that get records.
pub async fn prepare(
    mirror: &Mirror,
    calls: &Calls,
    topic: &Topic,
    old: &BTreeMap<String, Offsets>,
    filled: &[i32],
) -> Result {
    let Readers { groups, queues, has_members } = Readers::of(mirror, topic, old).await?;
    for group in groups.keys() {
        calls.begin(group, false, &topic.target, filled).await?;
    }
    for (group, offsets) in old.iter().filter(|(group, it)| !it.is_share && !queues.contains(*group)) {
        calls
            .begin(group, false, &topic.target, &Vec::from_iter(offsets.commits.keys().map(|it| it.1)))
            .await?;
    }
    if has_members {
        sleep(MEMBERS_WAIT).await;
    }
    Ok(())
}

/// Moves a group to its first unread record in each partition.
pub async fn restore(
    mirror: &Mirror,
    topic: &Topic,
    (group, old): (&str, &Offsets),
    placements: &[Placement],
    cluster_flags: &str,
) -> Result<Restored> {
    let present = groups::read_one(&mirror.target, group, old.is_share, false).await?;
    let mut changes = Vec::<(Partition, Commit)>::new();
    let mut repeats = 0;
    for ((_, number), commit) in &old.commits {
        let partition = topic.copy_of(*number);
        let placement = &placements[*number as usize];
        let now = present.get(&partition);
        let (offset, ahead) = pass_read_records(placement, now.map_or(0, |it| it.offset), commit.offset);
        repeats += ahead;
        // Metadata can refer to the offsets around the committed one.
        let has_moved = offset != commit.offset || !placement.appended.is_empty();
        let new =
            Commit { offset, metadata: if has_moved { String::new() } else { commit.metadata.clone() } };
        if now.is_none_or(|it| it.offset < offset || (it.metadata.is_empty() && !new.metadata.is_empty())) {
            changes.push((partition, new));
        }
    }
    let name = quoted(group);
    if repeats > 0 {
        terminal::note(&format!(
            "Group {name} reads up to {repeats} restored records again, because new records come before them."
        ));
    }
    if write(mirror, group, old.is_share, &changes).await? {
        return Ok(if repeats > 0 { Restored::WithRepeats } else { Restored::Exactly });
    }
    mirror.notes.warn(format!("group {name} has members, so it may read restored records again"));
    terminal::note(&format!("To give group {name} its earlier offsets, stop its members, and run"));
    print_reset(topic, group, changes.iter().map(|(it, commit)| (it.1, commit.offset)), cluster_flags);
    Ok(Restored::Refused)
}

/// Prints how to undo the [`restart`] of a stopped group. The operator may know more than the broker.
pub fn offer_return(
    topic: &Topic,
    (group, old): (&str, Option<&Offsets>),
    before: &Positions,
    placements: &[Placement],
    cluster_flags: &str,
) {
    let offsets = before.iter().map(|&(number, offset)| {
        let commit = old.and_then(|it| it.commits.get(&(topic.source.name.clone(), number)));
        (number, pass_read_records(&placements[number as usize], offset, commit.map_or(0, |it| it.offset)).0)
    });
    terminal::note(&format!(
        "If you know that group {} has skipped no new record, this spares it the repeats:",
        quoted(group)
    ));
    print_reset(topic, group, offsets, cluster_flags);
}

/// The groups of the running broker.
#[derive(Default)]
struct Readers {
    /// The consumer groups that read the topic, or that have members and have read the deleted one.
    groups: BTreeMap<String, Positions>,
    /// All share groups.
    queues: BTreeSet<String>,
    /// Whether one of `groups` has members.
    has_members: bool,
}

impl Readers {
    async fn of(mirror: &Mirror, topic: &Topic, old: &BTreeMap<String, Offsets>) -> Result<Self> {
        let admin = mirror.target.admin();
        let name = &topic.target.name;
        let mut readers = Self::default();
        let mut ids = Vec::new();
        let mut listed = admin.list_groups().await?;
        listed.failures.pop().map_or(Ok(()), |(_, error)| Err(error))?;
        for group in listed.groups.into_iter().filter(|it| ![MARK_GROUP, OWN_GROUP].contains(&&*it.id)) {
            if group.group_type.as_deref() == Some("share") {
                readers.queues.insert(group.id);
            } else {
                ids.push(group.id);
            }
        }
        for ids in ids.chunks(OBJECTS_PER_REQUEST) {
            for (group, commits) in admin.read_commits_of_groups(ids, false).await? {
                let commits = commits?;
                let own = commits.iter().filter(|(it, _)| it.0 == *name);
                let positions = Positions::from_iter(own.map(|(it, commit)| (it.1, commit.offset)));
                if !positions.is_empty() {
                    readers.groups.insert(group, positions);
                }
            }
            for (group, described) in admin.describe_groups(ids).await? {
                let members = match described {
                    Err(error) if error.code_name() == Some("GROUP_ID_NOT_FOUND") => continue,
                    described => described?.members,
                };
                let is_assigned = members.iter().flat_map(|it| &it.assignment).any(|it| it.0 == *name);
                if is_assigned || (!members.is_empty() && old.contains_key(&group)) {
                    readers.has_members = true;
                    readers.groups.entry(group).or_default();
                }
            }
        }
        Ok(readers)
    }
}

/// Moves an offset across the restored records that come before the `old` commit, up to the next other record. The second result
/// counts those that remain ahead.
fn pass_read_records(placement: &Placement, mut offset: i64, old: i64) -> (i64, i64) {
    let mut ahead = 0;
    for read in placement.translate(0..old) {
        if read.contains(&offset) {
            offset = read.end;
        } else if offset < read.start {
            ahead += read.end - read.start;
        }
    }
    (offset, ahead)
}

fn print_reset(topic: &Topic, group: &str, offsets: impl Iterator<Item = (i32, i64)>, cluster_flags: &str) {
    let lines = offsets.map(|(number, offset)| format!(" {},{number},{offset}", topic.target.name));
    terminal::note(&format!(
        "  printf '%s\\n'{} | ottla group reset-offsets {} --from-file /dev/stdin --yes{cluster_flags}",
        String::from_iter(lines),
        quoted(group)
    ));
}

/// Returns `false` if the group has members.
async fn write(
    mirror: &Mirror,
    group: &str,
    is_share: bool,
    changes: &[(Partition, Commit)],
) -> Result<bool> {
    let is_in_use = |it: &Error| it.kind() == ErrorKind::Fenced || it.code_name() == Some("NON_EMPTY_GROUP");
    for changes in changes.chunks(OBJECTS_PER_REQUEST) {
        let written = match is_share {
            true => share_groups::write(mirror, group, changes).await,
            false => mirror.target.admin().write_commits(group, &changes.iter().cloned().collect()).await,
        };
        match written.and_then(|refused| refused.into_values().next().map_or(Ok(()), Err)) {
            Err(error) if is_in_use(&error) => return Ok(false),
            written => written?,
        }
    }
    Ok(true)
}
