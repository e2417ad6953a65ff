//! `kafka-consumer-groups --describe`.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use ottla_cli::group::lag::{self, GroupProgress};
use ottla_cli_shared::{lookup::Partition, terminal};
use ottla_client::{
    Admin,
    admin::{GroupDescription, MemberDescription},
};

use crate::{
    args::Args,
    error::{Exception, Result},
    output::{
        Width::{AtLeast, Fixed},
        cells, joined, or_dash, say, table,
    },
};

pub async fn run(admin: &Admin, ids: Vec<&str>, args: &Args) -> Result {
    let view = args.at_most_one_of("members offsets state")?.unwrap_or("offsets");
    let is_verbose = args.has("verbose");
    let mut groups = Vec::new();
    for (id, group) in lag::describe(admin, ids).await? {
        match group {
            Err(error) if ottla_cli::group::is_missing(&error) => {
                return Err(Exception::from(error)
                    .with_message(format!("Consumer group '{id}' does not exist."))
                    .into());
            }
            other => groups.push((id, other?)),
        }
    }
    if view == "offsets" {
        for ((id, group), progress) in groups.iter().zip(lag::of_described(admin, &groups).await?) {
            note_state(id, group);
            print_offsets(admin, id, group, &progress?, is_verbose).await?;
        }
        return Ok(());
    }
    for (id, group) in &groups {
        note_state(id, group);
        say!()?;
        match view {
            "members" => print_members(id, group, is_verbose)?,
            _ => print_state(admin, id, group, is_verbose).await?,
        }
    }
    Ok(())
}

fn note_state(id: &str, group: &GroupDescription) {
    let note = match &*group.state {
        "Stable" => return,
        "Empty" => format!("Consumer group '{id}' has no active members."),
        _ => format!("Warning: Consumer group '{id}' is rebalancing."),
    };
    terminal::note("");
    terminal::note(&note);
}

async fn print_offsets(
    admin: &Admin,
    id: &str,
    group: &GroupDescription,
    progress: &GroupProgress,
    is_verbose: bool,
) -> Result {
    let epochs =
        BTreeMap::from_iter(if is_verbose { admin.committed_leader_epochs(id).await? } else { Vec::new() });
    let row = |partition: &Partition, member: Option<&MemberDescription>| {
        let progress = progress.get(partition).cloned().unwrap_or_default();
        cells![
            id,
            partition.0,
            partition.1,
            or_dash(epochs.get(partition)),
            or_dash(progress.committed),
            or_dash(progress.bounds.map(|(_, end)| end)),
            or_dash(progress.lag()),
            or_dash(member.map(|it| &it.member_id)),
            or_dash(member.map(|it| &it.client_host)),
            or_dash(member.map(|it| &it.client_id)),
        ]
    };
    let mut members = Vec::from_iter(&group.members);
    members.sort_by_key(|it| Reverse(it.assignment.len()));
    let mut rows = Vec::new();
    for member in &members {
        rows.extend(member.assignment.iter().map(|it| row(it, Some(member))));
    }
    let assigned = BTreeSet::from_iter(members.iter().flat_map(|it| &it.assignment));
    let unassigned =
        progress.iter().filter(|(partition, it)| it.committed.is_some() && !assigned.contains(partition));
    rows.extend(unassigned.map(|(partition, _)| row(partition, None)));
    if rows.is_empty() {
        return Ok(());
    }
    let columns = [
        ("GROUP", AtLeast(15)),
        ("TOPIC", AtLeast(15)),
        ("PARTITION", Fixed(10)),
        ("LEADER-EPOCH", Fixed(15).only_if(is_verbose)),
        ("CURRENT-OFFSET", Fixed(15)),
        ("LOG-END-OFFSET", Fixed(15)),
        ("LAG", Fixed(15)),
        ("CONSUMER-ID", AtLeast(15)),
        ("HOST", AtLeast(15)),
        ("CLIENT-ID", Fixed(0)),
    ];
    say!()?;
    table(&columns, &rows)
}

fn print_members(id: &str, group: &GroupDescription, is_verbose: bool) -> Result {
    let columns = [
        ("GROUP", AtLeast(15)),
        ("CONSUMER-ID", AtLeast(15)),
        ("GROUP-INSTANCE-ID", AtLeast(17).only_if(group.members.iter().any(|it| it.instance_id.is_some()))),
        ("HOST", AtLeast(15)),
        ("CLIENT-ID", AtLeast(15)),
        ("#PARTITIONS", Fixed(if is_verbose { 15 } else { 16 })),
        ("CURRENT-EPOCH", Fixed(15).only_if(is_verbose)),
        ("CURRENT-ASSIGNMENT", AtLeast(20).only_if(is_verbose)),
        ("TARGET-EPOCH", Fixed(15).only_if(is_verbose)),
        ("TARGET-ASSIGNMENT", AtLeast(20).only_if(is_verbose)),
    ];
    let rows = group.members.iter().map(|member| {
        cells![
            id,
            member.member_id,
            member.instance_id.as_deref().unwrap_or_default(),
            member.client_host,
            member.client_id,
            member.assignment.len(),
            or_dash(member.epoch),
            assignment(&member.assignment),
            or_dash(group.assignment_epoch),
            assignment(member.target_assignment.as_deref().unwrap_or_default()),
        ]
    });
    table(&columns, &Vec::from_iter(rows))
}

async fn print_state(admin: &Admin, id: &str, group: &GroupDescription, is_verbose: bool) -> Result {
    let coordinator = admin.group_coordinator(id).await?;
    let broker = admin.describe_cluster().await?.brokers.into_iter().find(|it| it.id == coordinator);
    let columns = [
        ("GROUP", AtLeast(15)),
        ("COORDINATOR (ID)", AtLeast(25)),
        ("ASSIGNMENT-STRATEGY", Fixed(20)),
        ("STATE", Fixed(20)),
        ("GROUP-EPOCH", Fixed(15).only_if(is_verbose)),
        ("TARGET-ASSIGNMENT-EPOCH", Fixed(25).only_if(is_verbose)),
        ("#MEMBERS", Fixed(0)),
    ];
    let row = cells![
        id,
        format!("{}  ({coordinator})", or_dash(broker.map(|it| it.address))),
        or_dash(Some(&group.assignor).filter(|it| !it.is_empty())),
        group.state,
        or_dash(group.epoch),
        or_dash(group.assignment_epoch),
        group.members.len(),
    ];
    table(&columns, &[row])
}

/// For example, `bills:0;orders:0,1`.
fn assignment(partitions: &[Partition]) -> String {
    let topics = partitions.chunk_by(|one, other| one.0 == other.0);
    let topics = topics.map(|all| format!("{}:{}", all[0].0, joined(all.iter().map(|it| it.1), ",")));
    or_dash((!partitions.is_empty()).then(|| joined(topics, ";")))
}
