//! `ottla group list` and `describe`.

use std::collections::HashMap;

use ottla_client::{
    Admin, ErrorKind,
    admin::{GroupDescription, GroupListing},
};
use ottla_lean::LeanSort;

use super::{
    group_failure, is_missing,
    lag::{self, GroupProgress},
};
use crate::{
    context::Context,
    failure::Result,
    lookup,
    table::{Cell, Table, row},
};

const NONE: &str = "There are no groups.";

/// Prints one line for each group.
pub async fn list(admin: &Admin, context: &Context) -> Result {
    let listed = all(admin, context).await?;
    let ids: Vec<_> =
        listed.iter().map(|it| (&*it.id, it.group_type.as_deref() == Some("share"), Vec::new())).collect();
    let (described, progress) =
        tokio::join!(admin.describe_groups(listed.iter().map(|it| &it.id)), lag::of_groups(admin, &ids));
    let mut table = Table::new(&["group", "type", "state", "members", "lag"]);
    for ((listing, (_, group)), progress) in listed.iter().zip(described?).zip(progress?) {
        table.push(match group.and_then(|group| Ok((group, progress?))) {
            Ok((it, progress)) => {
                row![&listing.id, it.group_type, it.state, it.members.len(), lag::total(&progress)]
            }
            Err(error) => {
                // A group may be gone by now, and a user may list more groups than it may describe.
                if !is_missing(&error) && error.kind() != ErrorKind::Auth {
                    context.fail(error.into());
                }
                row![&listing.id, listing.group_type.as_ref(), listing.state.as_ref(), Cell::None, Cell::None]
            }
        });
    }
    context.print_or(&table, NONE)
}

/// Prints a section for each of these groups, or for all.
pub async fn describe(admin: &Admin, named: &[String], context: &Context) -> Result {
    let ids = match named {
        [] => all(admin, context).await?.into_iter().map(|it| it.id).collect(),
        _ => named.to_vec(),
    };
    let mut groups = Vec::new();
    for (id, group) in admin.describe_groups(lookup::distinct(&ids)).await? {
        match group {
            Ok(group) => groups.push((id, group)),
            Err(error) if named.is_empty() && is_missing(&error) => {}
            Err(error) => context.fail(group_failure(admin, &id, error).await),
        }
    }
    let assigned =
        |group: &GroupDescription| group.members.iter().flat_map(|it| it.assignment.clone()).collect();
    let assigned: Vec<_> =
        groups.iter().map(|(id, group)| (&**id, group.is_share_group(), assigned(group))).collect();
    let progress = lag::of_groups(admin, &assigned).await?;
    let rows = groups.into_iter().zip(progress).map(|((id, mut group), progress)| {
        let progress = context.check(progress).unwrap_or_default();
        group.members.lean_sort_by(|one, other| one.member_id.cmp(&other.member_id));
        let (members, offsets) = (members(&group), offsets(&group, &progress));
        row![id, group.group_type, group.state, group.assignor, lag::total(&progress), members, offsets]
    });
    context.print_or(
        &Table::of(&["group", "type", "state", "assignor", "lag", "members", "offsets"], rows),
        NONE,
    )
}

async fn all(admin: &Admin, context: &Context) -> Result<Vec<GroupListing>> {
    let mut list = admin.list_groups().await?;
    list.failures.into_iter().for_each(|(_, error)| context.fail(error.into()));
    list.groups.lean_sort_by(|one, other| one.id.cmp(&other.id));
    Ok(list.groups)
}

fn members(group: &GroupDescription) -> Table {
    let rows = group.members.iter().map(|it| {
        let host = it.client_host.trim_start_matches('/');
        row![&it.member_id, it.instance_id.as_ref(), &it.client_id, host, it.assignment.len()]
    });
    Table::of(&["member", "instance", "client", "host", "partitions"], rows)
}

fn offsets(group: &GroupDescription, progress: &GroupProgress) -> Table {
    // In a share group, a partition can have several members.
    let mut owners = HashMap::<_, Vec<&str>>::new();
    for member in &group.members {
        member.assignment.iter().for_each(|it| owners.entry(it).or_default().push(&member.member_id));
    }
    let rows = progress.iter().map(|(partition @ (topic, number), it)| {
        row![
            &**topic,
            *number,
            it.committed,
            it.bounds.map(|(_, end)| end),
            it.lag(),
            owners.get(partition).map(|it| it.join(","))
        ]
    });
    Table::of(&["topic", "partition", "committed", "end", "lag", "member"], rows)
}
