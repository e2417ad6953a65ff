//! `ottla group reset-offsets`: plans new offsets, shows them, and commits exactly those.

use std::path::PathBuf;

use ottla_client::{Admin, admin::GroupOffsets};

use super::{Selection, find, lag, offsets_file, selected};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    lookup::Partition,
    position::Position,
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
    /// If the group does not exist yet, create a share group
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

/// Runs the command.
pub async fn run(admin: &Admin, flags: Flags, context: &Context) -> Result {
    /// As a time, this is in 2001.
    const LOOKS_LIKE_A_TIME: i64 = 1_000_000_000_000;
    let id = &flags.group;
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
    let committed = lag::committed(admin, id, is_share).await?;
    let (partitions, wanted): (Vec<_>, Vec<_>) = wanted(admin, &flags, &committed).await?.into_iter().unzip();
    if partitions.is_empty() {
        return Err(
            Failure::usage(format!("group {id} has no offsets to move")).hint("Use --topic with --to.")
        );
    }
    let starts = Position::Beginning.offsets(admin, &partitions).await?;
    let ends = Position::End.offsets(admin, &partitions).await?;

    let (mut table, mut plan) = (Table::new(&["topic", "partition", "new", "old", "new_lag"]), Vec::new());
    let mut outside = 0;
    for ((partition, wanted), (start, end)) in
        partitions.into_iter().zip(wanted).zip(starts.into_iter().zip(ends))
    {
        if wanted > end.max(LOOKS_LIKE_A_TIME) && flags.target.to.is_some() {
            return Err(Failure::usage(format!("there is no offset {wanted}"))
                .hint(format!("For a time, write @{wanted}.")));
        }
        let offset = wanted.min(end).max(start);
        outside += usize::from(offset != wanted);
        table.push(row![
            &*partition.0,
            partition.1,
            offset,
            committed.get(&partition).copied(),
            end - offset
        ]);
        plan.push((partition.0, partition.1, offset));
    }
    context.print(&table)?;
    if outside > 0 {
        terminal::note(&format!("Offsets outside of their log, moved to its start or end: {outside}."));
    }
    if flags.dry_run {
        return Ok(());
    }
    flags.consent.ask("Commit the new offsets?")?;
    let results = match is_share {
        true => admin.alter_share_group_offsets(id, plan).await?,
        false => admin.alter_group_offsets(id, plan).await?,
    };
    let count = results.into_iter().filter_map(|(.., result)| context.check(result)).count();
    terminal::note(&format!("Offsets committed: {count}."));
    Ok(())
}

/// The offsets that the flags ask for. They may lie outside of their logs.
async fn wanted(admin: &Admin, flags: &Flags, committed: &GroupOffsets) -> Result<GroupOffsets> {
    if let Some(path) = &flags.target.from_file {
        let (offsets, group) = offsets_file::read(path)?;
        // This is no error, because people copy the offsets of one group to another.
        if let Some(other) = group.filter(|it| *it != flags.group) {
            let (file, id) = (path.display(), &flags.group);
            terminal::note(&format!("warning: {file} has the offsets of group {other}, not of group {id}."));
        }
        // This names a topic or a partition that does not exist.
        selected(admin, &selections(&offsets)).await?;
        return Ok(offsets);
    }
    // Consumers commit nothing for partitions in which they have read nothing. A position applies to those too.
    let own = selections(committed).into_iter().map(|it| Selection { partitions: Vec::new(), ..it });
    let partitions =
        selected(admin, &if flags.topic.is_empty() { own.collect() } else { flags.topic.clone() }).await?;
    Ok(match flags.target.to {
        Some(position) => {
            partitions.iter().cloned().zip(position.offsets(admin, &partitions).await?).collect()
        }
        None => {
            let shifted = |it: &Partition| Some(committed.get(it)?.saturating_add(flags.target.shift_by?));
            partitions.into_iter().filter_map(|it| shifted(&it).map(|offset| (it, offset))).collect()
        }
    })
}

/// The partitions of these offsets, by topic.
pub fn selections(offsets: &GroupOffsets) -> Vec<Selection> {
    let partitions: Vec<_> = offsets.keys().collect();
    let topics = partitions.chunk_by(|one, other| one.0 == other.0);
    topics
        .map(|all| Selection { topic: all[0].0.to_string(), partitions: all.iter().map(|it| it.1).collect() })
        .collect()
}
