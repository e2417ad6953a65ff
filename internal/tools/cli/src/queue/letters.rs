//! `ottla queue dead-letters`. Each broker lists the letters in the partitions that it leads.

use clap::value_parser;
use ottla_operator::{Letter, LetterList, OperatorCall};

use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    lookup, operator,
    table::{Format, Table, row},
    terminal,
    waiting_jobs::time_cell,
};

const COLUMNS: &[&str] = &["letter", "time", "job", "deliveries", "reason", "preview", "output"];

/// The flags of `dead-letters`.
#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The queue
    queue: String,
    /// Show at most this many letters, the oldest first
    #[arg(long, short = 'n', value_name = "N", default_value = "50", value_parser = value_parser!(u16).range(1..=1000))]
    count: u16,
}

pub async fn run(Flags { queue, count }: Flags, context: &Context) -> Result {
    let admin = &context.admin().await?;
    lookup::queue(admin, &queue).await?;
    let mut parts = Vec::<LetterList>::new();
    let mut outcome = Ok(());
    for broker in operator::brokers(admin).await? {
        let part =
            operator::call(admin, broker, &OperatorCall::ListLetters(queue.clone(), count.into())).await;
        outcome = outcome.and(part.map(|it| parts.push(it)));
    }
    let covered = parts.iter().map(|it| it.led).fold(0, usize::saturating_add);
    let is_complete = parts.first().is_some_and(|it| covered >= it.partitions);
    if !is_complete {
        let failure = outcome.err();
        context.fail(failure.unwrap_or_else(|| {
            Failure::new(Exit::Unreachable, "a partition of the dead-letter topic has no leader")
        }));
    }
    let mut letters = Vec::from_iter(parts.iter().flat_map(|it| &it.letters));
    letters.sort_by_key(|it| (it.time, it.offset));
    let has_more = letters.len() > count.into() || parts.iter().any(|it| it.more);
    letters.truncate(count.into());
    if letters.is_empty() && !is_complete {
        return Ok(());
    }
    // People get the output below the table, where its lines fit.
    let for_people = context.format == Format::Table;
    let columns = if for_people { &COLUMNS[..COLUMNS.len() - 1] } else { COLUMNS };
    let rows = letters.iter().map(|it| {
        let job = format!("{}:{}:{}", it.source.topic, it.source.partition, it.source.offset);
        let time = time_cell(it.time, context.format);
        let reason = it.error.as_ref().or(it.reason.as_ref());
        let binary = it.preview_base64.as_ref().map(|bytes| format!("base64:{bytes}"));
        let preview = binary.as_ref().or(it.preview.as_ref());
        let mut cells = row![name(it), time, job, it.deliveries, reason, preview, it.output.as_ref()];
        cells.truncate(columns.len());
        cells
    });
    let empty = if has_more {
        "The letters of other queues come first."
    } else {
        "The queue has no open dead letters."
    };
    context.print_or(&Table::of(columns, rows), empty)?;
    for (letter, output) in
        letters.iter().filter_map(|it| Some((name(it), it.output.as_deref().filter(|_| for_people)?)))
    {
        let lines = String::from_iter(output.lines().map(|line| format!("  {}\n", terminal::escaped(line))));
        terminal::print(&format!("\nThe error output of {}:\n{lines}", terminal::escaped(&letter)))?;
    }
    if has_more {
        terminal::note("There may be more letters. --count shows up to 1000.");
    }
    Ok(())
}

/// The name that `retry` and `discard` take.
fn name(letter: &Letter) -> String {
    format!("{}:{}", letter.partition, letter.offset)
}
