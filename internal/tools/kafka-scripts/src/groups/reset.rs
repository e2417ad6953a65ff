//! `kafka-consumer-groups --reset-offsets`. It plans the offsets of all groups before it commits any.

use std::path::Path;

use ottla_cli::group::{Selection, is_missing, lag, offsets_file, reset::selections, selected};
use ottla_cli_shared::{position::Position, terminal};
use ottla_client::{Admin, admin::GroupOffsets};

use super::print_error;
use crate::{
    args::{Args, parsed},
    error::{Result, usage},
    output::{
        Width::{AtLeast, Fixed},
        cells, joined, line, say, table,
    },
};

enum Target {
    Position(Position),
    Shift(i64),
    /// The committed offset, or the end if there is none.
    Current,
    File(offsets_file::Plans),
}

pub async fn run(admin: &Admin, ids: Vec<&str>, topics: &[Selection], args: &Args) -> Result {
    if !args.has("execute dry-run") {
        terminal::note("WARN: No action will be performed as the --execute option is missing.");
    }
    let target = target(args)?;
    if !args.has("from-file") {
        args.one_of("all-topics topic")?;
    }
    let has_groups = !ids.is_empty();
    let mut plans = Vec::new();
    for (id, group) in lag::describe(admin, ids).await? {
        match group {
            Ok(group) if !group.members.is_empty() => print_error(&format!(
                "Assignments can only be reset if the group '{id}' is inactive, but the current state is {}.",
                group.state
            ))?,
            Err(error) if !is_missing(&error) => return Err(error.into()),
            _ => {
                let plan = within_logs(admin, wanted(admin, &id, topics, &target).await?).await?;
                plans.push((id, plan));
            }
        }
    }
    let mut rows = Vec::new();
    for (id, plan) in plans {
        rows.extend(plan.iter().map(|((topic, number), offset)| cells![id, topic, number, offset]));
        if args.has("execute") {
            let offsets = plan.into_iter().map(|((topic, number), offset)| (topic, number, offset));
            admin.alter_group_offsets(&id, offsets).await?.into_iter().try_for_each(|(.., it)| it)?;
        }
    }
    if args.has("export") {
        let first_column = usize::from(args.values("group").len() == 1);
        rows.iter()
            .try_for_each(|row| line(&joined(row[first_column..].iter().map(|it| csv_cell(it)), ",")))?;
    }
    say!()?;
    if has_groups && !args.has("export") {
        table(
            &[
                ("GROUP", AtLeast(15)),
                ("TOPIC", AtLeast(15)),
                ("PARTITION", Fixed(10)),
                ("NEW-OFFSET", Fixed(0)),
            ],
            &rows,
        )?;
    }
    Ok(())
}

fn target(args: &Args) -> Result<Target> {
    let flag =
        args.one_of("to-earliest to-latest to-current to-offset to-datetime by-duration shift-by from-file")?;
    let value = args.required(flag)?;
    let time =
        |text: &str| text.parse().ok().filter(|it| matches!(it, Position::Time(_))).map(Target::Position);
    Ok(match flag {
        "to-earliest" => Target::Position(Position::Beginning),
        "to-latest" => Target::Position(Position::End),
        "to-current" => Target::Current,
        "to-offset" => Target::Position(Position::Offset(parsed(flag, value)?)),
        "shift-by" => Target::Shift(parsed(flag, value)?),
        // A time without a zone is in UTC here.
        "to-datetime" => (time(&format!("{value}Z")).or_else(|| time(value)))
            .filter(|_| value.contains(':'))
            .ok_or_else(|| usage("--to-datetime needs a time such as 2026-03-01T12:00:00.000"))?,
        "by-duration" => time(value)
            .filter(|_| value.starts_with(['P', 'p']))
            .ok_or_else(|| usage("--by-duration needs a duration such as PT15M or P7D"))?,
        _ => {
            let groups = args.values("group");
            let only = if let [group] = groups[..] { Some(group) } else { None };
            Target::File(offsets_file::read_groups(Path::new(value), only)?)
        }
    })
}

/// The offsets that the flags ask for. Without topics, they are for the partitions in which the group has committed.
async fn wanted(admin: &Admin, id: &str, topics: &[Selection], target: &Target) -> Result<GroupOffsets> {
    let committed = lag::committed(admin, id, false).await?;
    let partitions = match topics {
        [] => committed.keys().cloned().collect(),
        _ => selected(admin, topics).await?,
    };
    let offsets = match target {
        Target::Position(position) => position.offsets(admin, &partitions).await?,
        Target::Current => {
            let ends = Position::End.offsets(admin, &partitions).await?;
            partitions.iter().zip(ends).map(|(it, end)| committed.get(it).copied().unwrap_or(end)).collect()
        }
        Target::Shift(count) => {
            let shifted = partitions.iter().map(|partition @ (topic, number)| {
                let missing = || {
                    usage(format!(
                        "Cannot shift offset for partition {topic}-{number}: it has no committed offset"
                    ))
                };
                Ok(committed.get(partition).ok_or_else(missing)?.saturating_add(*count))
            });
            shifted.collect::<Result<_>>()?
        }
        Target::File(plans) => {
            let plan = plans.get(id).cloned().unwrap_or_default();
            if plan.is_empty() {
                print_error(&format!("No reset plan for group {id} found."))?;
            }
            // This names a topic or a partition that does not exist.
            selected(admin, &selections(&plan)).await?;
            return Ok(plan);
        }
    };
    Ok(partitions.into_iter().zip(offsets).collect())
}

async fn within_logs(admin: &Admin, mut plan: GroupOffsets) -> Result<GroupOffsets> {
    let partitions = Vec::from_iter(plan.keys().cloned());
    let starts = Position::Beginning.offsets(admin, &partitions).await?;
    let ends = Position::End.offsets(admin, &partitions).await?;
    for (((topic, number), offset), (start, end)) in plan.iter_mut().zip(starts.into_iter().zip(ends)) {
        let possible = end.min(*offset).max(start);
        if possible != *offset {
            terminal::note(&format!(
                "WARN: Partition {topic}-{number} has no offset {offset}, so the new offset is {possible}."
            ));
            *offset = possible;
        }
    }
    Ok(plan)
}

fn csv_cell(text: &str) -> String {
    if text.contains([',', '"', ' ']) { format!("\"{}\"", text.replace('"', "\"\"")) } else { text.into() }
}
