//! `ottla group reset-offsets`: plans new offsets, shows them, and commits exactly those.

use std::{collections::BTreeSet, ops::Range, path::PathBuf};

use ottla_client::{
    Admin,
    admin::{ConfigResource, GroupOffsets},
};
use ottla_health::{
    gaps::Gaps,
    lag::records_behind,
    reset::{Change, Move, Standing, foreign_topic, scope},
};

use super::{
    Selection, check_has_no_marks, find,
    lag::{self, Progress},
    offsets_file, selected,
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    lookup::{self, Partition},
    position::{self, Position},
    table::{Table, row},
    terminal::{self, Consent},
};

/// The flags of `reset-offsets`.
#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The group. With --topic or --from-file, it need not exist yet
    group: String,
    /// A topic, or some of its partitions as in orders:0,2. Can be repeated [default: the group's topics]
    #[arg(long, short, conflicts_with = "from_file")]
    topic: Vec<Selection>,
    #[command(flatten)]
    target: Target,
    /// Create a share group if the group does not exist yet, or let a share group begin another topic
    #[arg(long)]
    share: bool,
    /// Only show the result
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    #[command(flatten)]
    consent: Consent,
}

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
struct Target {
    /// Move to this position
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    to: Option<Position>,
    /// Move forward by this many offsets, or back if it is negative
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    shift_by: Option<i64>,
    /// Read topic, partition and offset from a CSV file, or from this command's plain output
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
}

/// The plan for one partition.
struct Planned {
    partition: Partition,
    change: Change,
    new_lag: i64,
}

/// Runs the command.
pub async fn run(admin: &Admin, flags: Flags, context: &Context) -> Result {
    let id = &flags.group;
    check_has_no_marks(admin, id).await?;
    let is_share = match find(admin, id).await {
        Ok(group) if flags.share && !group.is_share_group() => {
            return Err(Failure::usage(format!("group {id} is a consumer group, and no share group")));
        }
        Ok(group) if group.members.is_empty() || flags.dry_run => group.is_share_group(),
        Ok(group) => {
            let hint = match group.is_share_group() {
                true => "Stop them first. A member that has died leaves after share.session.timeout.ms.",
                false => "Stop them first. `ottla group remove-members` removes those that have died.",
            };
            let what = format!("group {id} has members, which would overwrite the new offsets");
            return Err(Failure::other(what).hint(hint));
        }
        Err(it)
            if it.exit == Exit::NotFound && (!flags.topic.is_empty() || flags.target.from_file.is_some()) =>
        {
            terminal::note(&format!("Group {id} does not exist yet."));
            flags.share
        }
        Err(failure) => return Err(failure),
    };
    let plan = loop {
        let plan = plan(admin, &flags, is_share).await?;
        let topics = topic_ids(admin, &plan).await?;
        show(&plan, context)?;
        if flags.dry_run {
            return Ok(());
        }
        flags.consent.ask("Commit the new offsets?")?;
        if flags.consent.is_given() {
            break plan;
        } else if topic_ids(admin, &plan).await? != topics {
            terminal::note("A topic was created again since the question. This is the new plan.");
        } else if still_holds(admin, id, is_share, &plan).await? {
            break plan;
        } else {
            terminal::note("The group has moved since the question. This is the new plan.");
        }
    };
    let plan = plan.into_iter().map(|it| (it.partition.0, it.partition.1, it.change.new));
    let results = match is_share {
        true => admin.alter_share_group_offsets(id, plan).await?,
        false => admin.alter_group_offsets(id, plan).await?,
    };
    let count = results.into_iter().filter_map(|(.., result)| context.check(result)).count();
    terminal::note(&format!("Offsets committed: {count}."));
    Ok(())
}

async fn is_work_queue(admin: &Admin, id: &str) -> Result<bool> {
    match admin.describe_configs([ConfigResource::group(id)]).await?.remove(0).1 {
        Ok(config) => {
            Ok(config.get(lookup::WORK_QUEUE).is_some_and(|it| it.value.as_deref() == Some("true")))
        }
        Err(error) if error.code_name() == Some("INVALID_REQUEST") => Ok(false),
        Err(error) => Err(error.into()),
    }
}

async fn plan(admin: &Admin, flags: &Flags, is_share: bool) -> Result<Vec<Planned>> {
    /// As a time, this is in 2001.
    const LOOKS_LIKE_A_TIME: i64 = 1_000_000_000_000;
    let id = &flags.group;
    // The ends are read last, so a job that arrives meanwhile can only raise the number of finished jobs.
    let progress = lag::offsets(admin, &[(id, is_share)]).await?.remove(0)?;
    let committed: GroupOffsets =
        progress.iter().filter_map(|(partition, it)| Some((partition.clone(), it.committed?))).collect();
    let (partitions, moves): (Vec<_>, Vec<_>) = wanted(admin, flags, &committed).await?.into_iter().unzip();
    let own = BTreeSet::from_iter(committed.keys().map(|it| &*it.0));
    if is_share && !flags.share {
        // The kind matters only without a topic, and asking needs another permission.
        let is_queue = own.is_empty() && is_work_queue(admin, id).await?;
        if let Some(why) = foreign_topic(&own, is_queue, partitions.iter().map(|it| &*it.0)) {
            return Err(Failure::usage(why).hint("If you want that, add --share."));
        }
    }
    let logs = logs(admin, &partitions).await?;
    let mut plan = Vec::new();
    for ((partition, wanted), log) in partitions.into_iter().zip(moves).zip(logs) {
        let standing = standing(progress.get(&partition), log);
        let end = standing.log.end;
        if let Move::To(offset) = wanted
            && offset > end.max(LOOKS_LIKE_A_TIME)
            && flags.target.to.is_some()
        {
            return Err(Failure::usage(format!("there is no offset {offset}"))
                .hint(format!("For a time, write @{offset}.")));
        }
        if let Some(change) = standing.plan(wanted) {
            plan.push(Planned { partition, change, new_lag: standing.gaps.records(change.new..end) });
        }
    }
    if plan.is_empty() {
        return Err(
            Failure::usage(format!("group {id} has no offsets to move")).hint("Use --topic with --to.")
        );
    }
    Ok(plan)
}

fn show(plan: &[Planned], context: &Context) -> Result {
    let rows = plan.iter().map(|Planned { partition, change, new_lag }| {
        row![&*partition.0, partition.1, change.new, change.old, *new_lag]
    });
    context.print(&Table::of(&["topic", "partition", "new", "old", "new_lag"], rows))?;
    if let outside @ 1.. = plan.iter().filter(|it| it.change.is_clamped).count() {
        terminal::note(&format!("Offsets outside of their log, moved to its start or end: {outside}."));
    }
    if let again @ 1.. = plan.iter().filter_map(|it| it.change.again).fold(0, i64::saturating_add) {
        terminal::note(&format!("Finished jobs that run again: up to {again}."));
        terminal::note(
            "That includes the jobs of dead letters, even of discarded ones. Open letters stay open, so a retry would run \
             their jobs once more.",
        );
    }
    Ok(())
}

/// Whether the group is still where the plan has shown it.
async fn still_holds(admin: &Admin, id: &str, is_share: bool, plan: &[Planned]) -> Result<bool> {
    // The ends are read first, so a job that arrives meanwhile does not count as finished.
    let logs = logs(admin, &Vec::from_iter(plan.iter().map(|it| it.partition.clone()))).await?;
    let progress = lag::offsets(admin, &[(id, is_share)]).await?.remove(0)?;
    Ok(plan.iter().zip(logs).all(|(Planned { partition, change, .. }, log)| {
        let now = standing(progress.get(partition), log).plan(Move::To(change.new));
        now.is_some_and(|it| it.is_confirmed_by(change.old, change.again))
    }))
}

async fn topic_ids(admin: &Admin, plan: &[Planned]) -> Result<Vec<Option<[u8; 16]>>> {
    let mut names = Vec::from_iter(plan.iter().map(|it| it.partition.0.to_string()));
    names.dedup();
    Ok(lookup::topics(admin, &names).await?.iter().map(|it| it.id).collect())
}

async fn logs(admin: &Admin, partitions: &[Partition]) -> Result<Vec<(Range<i64>, Gaps)>> {
    let starts = Position::Beginning.offsets(admin, partitions).await?;
    let ends = Position::End.offsets(admin, partitions).await?;
    let gaps = position::gaps(admin, partitions, ends.iter().copied()).await?;
    Ok(starts.into_iter().zip(ends).map(|(start, end)| start..end).zip(gaps).collect())
}

fn standing(progress: Option<&Progress>, (log, gaps): (Range<i64>, Gaps)) -> Standing {
    let Progress { committed, backlog, .. } = progress.cloned().unwrap_or_default();
    let finished = committed
        .zip(backlog)
        .map(|(start, backlog)| records_behind(start, log.clone(), &gaps).saturating_sub(backlog));
    Standing { log, gaps, offset: committed, finished }
}

/// The moves that the flags ask for.
async fn wanted(admin: &Admin, flags: &Flags, committed: &GroupOffsets) -> Result<Vec<(Partition, Move)>> {
    if let Some(path) = &flags.target.from_file {
        let (offsets, group) = offsets_file::read(path, &flags.group)?;
        // This is no error, because people copy the offsets of one group to another.
        if let Some(other) = group.filter(|it| *it != flags.group) {
            let file = path.display();
            let id = &flags.group;
            terminal::note(&format!("warning: {file} has the offsets of group {other}, not of group {id}."));
        }
        // This names a topic or a partition that does not exist.
        selected(admin, &selections(&offsets)).await?;
        return Ok(offsets.into_iter().map(|(partition, offset)| (partition, Move::To(offset))).collect());
    }
    let whole_topic = |topic: &str| Selection { topic: topic.into(), partitions: Vec::new() };
    let scope = scope(flags.topic.clone(), committed.keys().map(|it| &*it.0), whole_topic);
    let partitions = selected(admin, &scope).await?;
    let moves = match flags.target.to {
        Some(position) => position.offsets(admin, &partitions).await?.into_iter().map(Move::To).collect(),
        None => vec![Move::By(flags.target.shift_by.unwrap_or(0)); partitions.len()],
    };
    Ok(partitions.into_iter().zip(moves).collect())
}

/// The partitions of these offsets, by topic.
pub fn selections(offsets: &GroupOffsets) -> Vec<Selection> {
    let partitions: Vec<_> = offsets.keys().collect();
    let topics = partitions.chunk_by(|one, other| one.0 == other.0);
    topics
        .map(|all| Selection { topic: all[0].0.to_string(), partitions: all.iter().map(|it| it.1).collect() })
        .collect()
}
