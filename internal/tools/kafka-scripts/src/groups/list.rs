//! `kafka-consumer-groups --list`.

use ottla_client::{Admin, admin::GroupListing};

use crate::{
    args::Args,
    error::{Result, capitalised, usage},
    output::{Width::Fixed, cells, line, table},
};

const STATES: &[&str] =
    &["Assigning", "CompletingRebalance", "Dead", "Empty", "PreparingRebalance", "Reconciling", "Stable"];
const TYPES: &[&str] = &["Classic", "Consumer"];

pub async fn run(admin: &Admin, args: &Args) -> Result {
    let states = chosen(args, "state", STATES)?;
    let types = chosen(args, "type", TYPES)?;
    let groups = consumer_groups(admin).await?;
    if !args.has("state type") {
        return groups.iter().try_for_each(|it| line(&it.id));
    }
    let rows = Vec::from_iter(groups.iter().filter_map(|group| {
        let kind = capitalised(group.group_type.as_deref().unwrap_or("Unknown"));
        let state = group.state.as_deref().unwrap_or("Unknown");
        let is_chosen =
            (types.is_empty() || types.contains(&&*kind)) && (states.is_empty() || states.contains(&state));
        is_chosen.then(|| cells![group.id, kind, state])
    }));
    let longest = rows.iter().map(|row| row[0].chars().count()).fold(15, usize::max);
    let columns = [
        ("GROUP", Fixed(longest + 10)),
        ("TYPE", Fixed(20).only_if(args.has("type"))),
        ("STATE", Fixed(20).only_if(args.has("state"))),
    ];
    table(&columns, &rows)
}

/// All groups except those of queues, Streams, Connect and the like.
pub async fn consumer_groups(admin: &Admin) -> Result<Vec<GroupListing>> {
    let mut list = admin.list_groups().await?;
    if let Some((_, error)) = list.failures.pop() {
        return Err(error.into());
    }
    list.groups.retain(|it| matches!(&*it.protocol_type, "" | "consumer"));
    Ok(list.groups)
}

fn chosen(args: &Args, flag: &str, known: &[&'static str]) -> Result<Vec<&'static str>> {
    let list = args.value(flag).unwrap_or_default();
    let find = |word: &str| known.iter().copied().find(|it| it.eq_ignore_ascii_case(word.trim()));
    let found: Option<_> = list.split_terminator(',').map(find).collect();
    found.ok_or_else(|| {
        usage(format!("Invalid {flag} list '{list}'. Valid {flag}s are: {}", known.join(", ")))
    })
}
