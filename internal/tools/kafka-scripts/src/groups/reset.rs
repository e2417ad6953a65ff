//! `kafka-consumer-groups --reset-offsets`. It plans the offsets of all groups before it commits any.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use ottla_cli::group::{Selection, is_missing, lag, offsets_file, reset::selections, selected};
use ottla_cli_shared::{lookup::Partition, position::Position, terminal};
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
    let groups = lag::describe(admin, ids).await?;
    let inactive =
        groups.iter().filter(|(_, it)| it.as_ref().map_or_else(is_missing, |it| it.members.is_empty()));
    let inactive = Vec::from_iter(inactive.map(|(id, _)| &**id));
    let mut planner = Planner { admin, topics, target, known: Known::default() };
    if inactive.len() > 1 {
        // After a failure, each group asks for what is missing. So the error appears at the group that it concerns.
        let _ = planner.ask_for_all(&inactive).await;
    }
    for (id, group) in groups {
        match group {
            Ok(group) if !group.members.is_empty() => print_error(&format!(
                "Assignments can only be reset if the group '{id}' is inactive, but the current state is {}.",
                group.state
            ))?,
            Err(error) if !is_missing(&error) => return Err(error.into()),
            _ => {
                let plan = planner.within_logs(planner.wanted(&id).await?).await?;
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

/// Finds the new offsets of groups.
struct Planner<'a> {
    admin: &'a Admin,
    topics: &'a [Selection],
    target: Target,
    known: Known,
}

/// The answers to requests for all groups together.
#[derive(Default)]
struct Known {
    committed: BTreeMap<String, GroupOffsets>,
    /// The partitions of `--topic`.
    selected: Option<Vec<Partition>>,
    offsets: Vec<(Position, GroupOffsets)>,
}

impl Planner<'_> {
    /// Asks for everything that the plans of these groups need. The number of requests does not grow with the groups.
    async fn ask_for_all(&mut self, ids: &[&str]) -> Result {
        let Self { admin, topics, target, known } = self;
        let all = lag::offsets(admin, &Vec::from_iter(ids.iter().map(|id| (*id, false)))).await?;
        for (id, progress) in ids.iter().zip(all) {
            let offsets =
                progress?.into_iter().filter_map(|(partition, it)| Some((partition, it.committed?)));
            known.committed.insert((*id).into(), offsets.collect());
        }
        if !topics.is_empty() {
            known.selected = Some(selected(admin, topics).await?);
        }
        let partitions: BTreeSet<&Partition> = match (&*target, &known.selected) {
            (Target::File(plans), _) => {
                ids.iter().filter_map(|id| plans.get(*id)).flat_map(|plan| plan.keys()).collect()
            }
            (_, Some(selected)) => selected.iter().collect(),
            (_, None) => known.committed.values().flat_map(|it| it.keys()).collect(),
        };
        let partitions = Vec::from_iter(partitions.into_iter().cloned());
        // The end comes last, so that no offset of a time lies beyond it.
        let time = match *target {
            Target::Position(time @ Position::Time(_)) => Some(time),
            _ => None,
        };
        for position in time.into_iter().chain([Position::Beginning, Position::End]) {
            let offsets = position.offsets(admin, &partitions).await?;
            known.offsets.push((position, partitions.iter().cloned().zip(offsets).collect()));
        }
        Ok(())
    }

    fn known_offsets(&self, position: Position, partitions: &[Partition]) -> Option<Vec<i64>> {
        let (_, offsets) = self.known.offsets.iter().find(|(it, _)| *it == position)?;
        partitions.iter().map(|it| offsets.get(it).copied()).collect()
    }

    async fn offsets(&self, position: Position, partitions: &[Partition]) -> Result<Vec<i64>> {
        match self.known_offsets(position, partitions) {
            Some(offsets) => Ok(offsets),
            None => Ok(position.offsets(self.admin, partitions).await?),
        }
    }

    /// The offsets that the flags ask for. Without topics, they are for the partitions in which the group has committed.
    async fn wanted(&self, id: &str) -> Result<GroupOffsets> {
        let Self { admin, topics, target, known } = self;
        let committed = match known.committed.get(id) {
            Some(committed) => committed.clone(),
            None => lag::committed(admin, id, false).await?,
        };
        let partitions = match &known.selected {
            Some(selected) => selected.clone(),
            None if topics.is_empty() => committed.keys().cloned().collect(),
            None => selected(admin, topics).await?,
        };
        let offsets = match target {
            Target::Position(position) => self.offsets(*position, &partitions).await?,
            Target::Current => {
                let ends = self.offsets(Position::End, &partitions).await?;
                partitions
                    .iter()
                    .zip(ends)
                    .map(|(it, end)| committed.get(it).copied().unwrap_or(end))
                    .collect()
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
                if self.known_offsets(Position::End, &Vec::from_iter(plan.keys().cloned())).is_none() {
                    // This names a topic or a partition that does not exist.
                    selected(admin, &selections(&plan)).await?;
                }
                return Ok(plan);
            }
        };
        Ok(partitions.into_iter().zip(offsets).collect())
    }

    async fn within_logs(&self, mut plan: GroupOffsets) -> Result<GroupOffsets> {
        let partitions = Vec::from_iter(plan.keys().cloned());
        let starts = self.offsets(Position::Beginning, &partitions).await?;
        let ends = self.offsets(Position::End, &partitions).await?;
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
}

fn csv_cell(text: &str) -> String {
    if text.contains([',', '"', ' ']) { format!("\"{}\"", text.replace('"', "\"\"")) } else { text.into() }
}
