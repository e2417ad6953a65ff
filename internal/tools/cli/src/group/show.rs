//! `ottla group list` and `describe`.

use std::{collections::HashMap, path::PathBuf};

use ottla_client::{
    Admin, ErrorKind,
    admin::{GroupDescription, GroupListing},
};

use super::{
    group_failure, is_missing,
    lag::{self, GroupProgress},
};
use crate::{
    context::{Context, Options},
    failure::Result,
    lookup,
    table::{Cell, Format, Table, row},
    terminal,
};

const NONE: &str = "There are no groups.";

/// Prints one line for each group.
pub async fn list(admin: &Admin, context: &Context) -> Result {
    let listed = all(admin, context).await?;
    let mut rows = Vec::new();
    for (listing, summary) in listed.iter().zip(lag::of_listed(admin, &listed).await?) {
        rows.push(match summary {
            Ok(it) => (
                row![&listing.id, it.group_type, it.state, it.members, total(&it.progress, context)],
                Some(it.progress),
            ),
            Err(error) => {
                // A group may be gone by now, and a user may list more groups than it may describe.
                if !is_missing(&error) && error.kind() != ErrorKind::Auth {
                    context.fail(error.into());
                }
                (
                    row![
                        &listing.id,
                        listing.group_type.as_ref(),
                        listing.state.as_ref(),
                        Cell::None,
                        Cell::None
                    ],
                    None,
                )
            }
        });
    }
    print(&["group", "type", "state", "members", "lag", "uncommitted"], rows, context)
}

/// The type and the lag of each group in the cluster that a file of client properties names. Profiles and variables do not apply.
pub async fn overview(properties: PathBuf) -> Result<Table> {
    let options = Options::one_of_two(None, None, Some(properties), None, Format::Table);
    let admin = Context::new(&options)?.admin().await?;
    let mut list = admin.list_groups().await?;
    list.groups.sort_by(|one, other| one.id.cmp(&other.id));
    let mut table = Table::new(&["group", "type", "lag"]);
    for (listing, summary) in list.groups.iter().zip(lag::of_listed(&admin, &list.groups).await?) {
        let summary = summary?;
        table.push(row![&listing.id, summary.group_type, lag::total(&summary.progress)]);
    }
    Ok(table)
}

/// Prints a section for each of these groups, or for all.
pub async fn describe(admin: &Admin, named: &[String], context: &Context) -> Result {
    let ids = match named {
        [] => all(admin, context).await?.into_iter().map(|it| it.id).collect(),
        _ => named.to_vec(),
    };
    let mut groups = Vec::new();
    for (id, group) in lag::describe(admin, lookup::distinct(&ids)).await? {
        match group {
            Ok(group) => groups.push((id, group)),
            Err(error) if named.is_empty() && is_missing(&error) => {}
            Err(error) => context.fail(group_failure(admin, &id, error).await),
        }
    }
    let progress = lag::of_described(admin, &groups).await?;
    let rows = groups.into_iter().zip(progress).map(|((id, group), progress)| {
        let progress = context.check(progress);
        let none = GroupProgress::new();
        let known = progress.as_ref().unwrap_or(&none);
        let lag = total(known, context);
        let members = members(&group);
        let offsets = offsets(&group, known);
        (row![id, group.group_type, group.state, group.assignor, lag, members, offsets], progress)
    });
    print(
        &["group", "type", "state", "assignor", "lag", "members", "offsets", "uncommitted"],
        rows.collect(),
        context,
    )
}

/// People never see an incomplete lag as 0. Scripts rely on the number, so they get it with a note.
fn total(progress: &GroupProgress, context: &Context) -> Option<i64> {
    lag::total(progress).filter(|lag| *lag > 0 || context.format != Format::Table || is_complete(progress))
}

fn is_complete(progress: &GroupProgress) -> bool {
    lag::uncommitted(progress) == Some(0)
}

/// Adds the last column, `uncommitted`, only if a lag is incomplete. Scripts count the columns of plain output, so it gets only the note.
fn print(
    columns: &'static [&'static str],
    rows: Vec<(Vec<Cell>, Option<GroupProgress>)>,
    context: &Context,
) -> Result {
    let incomplete = rows.iter().flat_map(|(_, progress)| progress).filter(|it| !is_complete(it)).count();
    let has_column = incomplete > 0 && context.format != Format::Plain;
    let rows = rows.into_iter().map(|(mut row, progress)| {
        row.extend(has_column.then(|| progress.as_ref().and_then(lag::uncommitted).into()));
        row
    });
    context.print_or(&Table::of(&columns[..columns.len() - usize::from(!has_column)], rows), NONE)?;
    if incomplete > 0 {
        terminal::note(&format!(
            "Groups with an incomplete lag: {incomplete}. It leaves out partitions without a commit, and topics that you may not describe."
        ));
    }
    Ok(())
}

async fn all(admin: &Admin, context: &Context) -> Result<Vec<GroupListing>> {
    let mut list = admin.list_groups().await?;
    list.failures.into_iter().for_each(|(_, error)| context.fail(error.into()));
    list.groups.sort_by(|one, other| one.id.cmp(&other.id));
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
