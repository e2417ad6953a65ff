//! `ottla group`: its flags, and the commands that remove groups, offsets and members.

pub mod lag;
pub mod offsets_file;
pub mod portions;
pub mod reset;
mod show;

use std::{collections::HashMap, str::FromStr};

use ottla_client::{
    Admin,
    admin::{GroupDescription, MemberToRemove},
};
use ottla_health::queues::{MARKS_IN_USE, marked_queue};

pub use self::show::overview;
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    lookup, position,
    table::{Table, row},
    terminal::Consent,
};

/// The subcommands of `ottla group`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List the groups with their state and lag
    List,
    /// Show members, offsets and lag
    Describe {
        /// The groups [default: all]
        #[arg(value_name = "GROUP")]
        groups: Vec<String>,
    },
    /// Move the offsets of a group that has no members. Shows the result first
    #[command(after_help = position::HELP)]
    ResetOffsets(reset::Flags),
    /// Delete a group's offsets in topics that it no longer reads
    DeleteOffsets {
        /// The group
        group: String,
        /// A topic, or some of its partitions as in orders:0,2. Can be repeated
        #[arg(long, short, required = true)]
        topic: Vec<Selection>,
        #[command(flatten)]
        consent: Consent,
    },
    /// Remove members without waiting for their sessions to end. A member that still runs joins again
    RemoveMembers {
        /// The group
        group: String,
        /// Member ids, or instance ids of static members
        #[arg(value_name = "MEMBER", required_unless_present = "all")]
        members: Vec<String>,
        /// Remove all members
        #[arg(long, conflicts_with = "members")]
        all: bool,
    },
    /// Delete groups that have no members, with their offsets
    Delete {
        /// The groups
        #[arg(value_name = "GROUP", required = true)]
        groups: Vec<String>,
        #[command(flatten)]
        consent: Consent,
    },
}

/// Partitions of a topic.
#[derive(Clone, Debug)]
pub struct Selection {
    pub topic: String,
    /// Empty for all.
    partitions: Vec<i32>,
}

impl FromStr for Selection {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (topic, partitions) = match text.split_once(':') {
            Some((topic, list)) => (topic, list.split(',').map(str::parse).collect()),
            None => (text, Ok(Vec::new())),
        };
        Ok(Self { topic: topic.into(), partitions: partitions.map_err(|_| "write TOPIC, or TOPIC:0,2")? })
    }
}

/// Runs a subcommand.
pub async fn run(command: Command, context: &Context) -> Result {
    let admin = &context.admin().await?;
    match command {
        Command::List => show::list(admin, context).await,
        Command::Describe { groups } => show::describe(admin, &groups, context).await,
        Command::ResetOffsets(flags) => reset::run(admin, flags, context).await,
        Command::DeleteOffsets { group, topic, consent } => {
            delete_offsets(admin, &group, &topic, consent, context).await
        }
        Command::RemoveMembers { group, members, .. } => {
            remove_members(admin, &group, &members, context).await
        }
        Command::Delete { groups, consent } => delete(admin, &groups, consent, context).await,
    }
}

/// Refuses to change the group with the marks of an existing queue. Its next retry would run finished jobs again.
async fn check_has_no_marks(admin: &Admin, id: &str) -> Result {
    let Some(queue) = marked_queue(id) else { return Ok(()) };
    match admin.describe_share_groups([queue]).await?.remove(0).1 {
        Ok(_) => Err(Failure::other(format!("{id}: {MARKS_IN_USE}"))
            .hint("`ottla queue retry` and `ottla queue discard` handle the letters.")),
        Err(error) if is_missing(&error) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

async fn delete(admin: &Admin, ids: &[String], consent: Consent, context: &Context) -> Result {
    let ids = lookup::distinct(ids);
    for id in &ids {
        check_has_no_marks(admin, id).await?;
    }
    consent.ask(&format!("Delete {} with all offsets?", ids.join(", ")))?;
    let mut table = Table::new(&["group"]);
    for (id, result) in portions::ask(ids, |ids| admin.delete_groups(ids)).await? {
        match result {
            Ok(()) => table.push(row![id]),
            Err(error) if error.code_name() == Some("POLICY_VIOLATION") => context.fail(
                Failure::from(error)
                    .hint("The finished jobs of a work queue would run again. Use `ottla queue delete`."),
            ),
            Err(error) => context.fail(group_failure(admin, &id, error).await),
        }
    }
    context.print_changes(&table, |row| format!("Deleted group {}.", row[0]))
}

async fn delete_offsets(
    admin: &Admin,
    id: &str,
    topics: &[Selection],
    consent: Consent,
    context: &Context,
) -> Result {
    check_has_no_marks(admin, id).await?;
    let is_share = find(admin, id).await?.is_share_group();
    if is_share && let Some(Selection { topic, .. }) = topics.iter().find(|it| !it.partitions.is_empty()) {
        let failure = Failure::usage("a share group can delete only the offsets of whole topics");
        return Err(failure.hint(format!("Write --topic {topic}.")));
    }
    let known = lag::offsets(admin, &[(id, is_share)]).await?.remove(0)?;
    let mut partitions = selected(admin, topics).await?;
    partitions.retain(|it| known.contains_key(it));
    if partitions.is_empty() {
        return Err(Failure::new(Exit::NotFound, format!("group {id} has no offsets in these partitions"))
            .hint("`ottla group describe` lists its offsets."));
    }
    let effect = if is_share { " Its finished jobs in these topics can then run again." } else { "" };
    consent.ask(&format!("Delete {} of the offsets of group {id}?{effect}", partitions.len()))?;
    let deleted: Vec<lookup::Partition> = if is_share {
        let topics = Vec::from_iter(partitions.chunk_by(|one, other| one.0 == other.0));
        let results = admin.delete_share_group_offsets(id, topics.iter().map(|it| &it[0].0)).await?;
        let deleted =
            topics.into_iter().zip(results).filter_map(|(all, (_, it))| context.check(it).map(|()| all));
        deleted.flatten().cloned().collect()
    } else {
        let results = admin.delete_group_offsets(id, partitions).await?.into_iter();
        results.filter_map(|(topic, number, it)| context.check(it).map(|()| (topic, number))).collect()
    };
    let table =
        Table::of(&["topic", "partition"], deleted.into_iter().map(|(topic, number)| row![topic, number]));
    context.print_changes(&table, |row| format!("Deleted the offset of {}:{}.", row[0], row[1]))
}

/// Removes the named members, or all if none is named.
async fn remove_members(admin: &Admin, id: &str, names: &[String], context: &Context) -> Result {
    let group = find(admin, id).await?;
    if group.is_share_group() {
        let failure = Failure::usage(format!("the members of share group {id} cannot be removed"));
        return Err(failure.hint("A member that has died leaves after share.session.timeout.ms."));
    }
    let named = |name: &str| {
        let member =
            group.members.iter().find(|it| it.member_id == name || it.instance_id.as_deref() == Some(name));
        member.ok_or_else(|| {
            Failure::new(Exit::NotFound, format!("group {id} has no member {name}"))
                .hint("`ottla group describe` lists its members.")
        })
    };
    let members: Vec<_> = match names {
        [] => group.members.iter().collect(),
        _ => lookup::distinct(names).into_iter().map(named).collect::<Result<_>>()?,
    };
    let mut table = Table::new(&["member"]);
    if members.is_empty() {
        return context.print_or(&table, "The group has no members.");
    }
    let requests = members.iter().map(|it| match &it.instance_id {
        Some(instance) => MemberToRemove::InstanceId(instance.clone()),
        None => MemberToRemove::MemberId(it.member_id.clone()),
    });
    for (member, (_, result)) in members.iter().zip(admin.remove_members(id, requests).await?) {
        if context.check(result).is_some() {
            table.push(row![member.instance_id.as_ref().unwrap_or(&member.member_id)]);
        }
    }
    context.print_changes(&table, |row| format!("Removed member {}.", row[0]))
}

/// The selected partitions, sorted and each once.
pub async fn selected(admin: &Admin, selections: &[Selection]) -> Result<Vec<lookup::Partition>> {
    let names: Vec<_> = selections.iter().map(|it| it.topic.clone()).collect();
    let topics = lookup::topics(admin, &names).await?;
    let topics: HashMap<_, _> = topics.iter().map(|it| (&it.name, it)).collect();
    let mut partitions = Vec::new();
    for selection in selections {
        partitions.extend(lookup::partitions(topics[&selection.topic], &selection.partitions)?);
    }
    partitions.sort();
    partitions.dedup();
    Ok(partitions)
}

async fn find(admin: &Admin, id: &str) -> Result<GroupDescription> {
    match admin.describe_groups([id]).await?.remove(0).1 {
        Ok(group) => Ok(group),
        Err(error) => Err(group_failure(admin, id, error).await),
    }
}

/// Whether an error says that a group does not exist.
pub fn is_missing(error: &ottla_client::Error) -> bool {
    error.code_name() == Some("GROUP_ID_NOT_FOUND")
}

/// Converts an error about a group. If the group is missing, the failure suggests a similar one.
async fn group_failure(admin: &Admin, id: &str, error: ottla_client::Error) -> Failure {
    if !is_missing(&error) {
        return error.into();
    }
    let groups = admin.list_groups().await.map(|it| it.groups).unwrap_or_default();
    let hint = lookup::suggestion(id, groups.iter().map(|group| &group.id));
    Failure::new(Exit::NotFound, format!("there is no consumer group {id}"))
        .hint(hint.unwrap_or_else(|| "`ottla group list` lists the groups.".into()))
}
