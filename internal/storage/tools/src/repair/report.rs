//! Prints the changes of a repair.

use std::{fmt, path::Path};

use ottla_records::Outcome;
use ottla_storage_files::segment::{Part, file_name};

use ottla_storage::gaps::SKIPPED_OFFSETS;

use super::{
    StorePlan,
    log::{LogPlan, LostRange},
    transaction_plan::{Guess, UnknownOutcome},
};

/// The changes of a repair, one in each line.
pub(super) struct Changes<'a> {
    pub(super) plan: &'a StorePlan,
    /// The directory that will keep the old files.
    pub(super) kept: &'a Path,
}

impl fmt::Display for Changes<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { plan, kept } = self;
        let mut has_lost = false;
        for log in &plan.logs {
            let name = &log.name;
            if let Some(range) = log.missing_start {
                has_lost = true;
                writeln!(
                    f,
                    "{name}: {} are not there any more: retention deleted them, or their files are lost",
                    Offsets(range)
                )?;
            }
            for range in &log.lost {
                has_lost = true;
                let verb = if range.next.0 - range.from.0 == 1 { "is" } else { "are" };
                writeln!(f, "{name}: {} {verb} lost ({})", Offsets(*range), range.next.0 - range.from.0)?;
            }
            for (from, batch) in log.restored.iter() {
                let offsets = Offsets(LostRange { from: *from, next: batch.header.next_offset() });
                writeln!(f, "{name}: {offsets} will be restored from the other copy of the ordered topic")?;
            }
            if log.may_lack_end {
                let (from, next) = (log.end.plus(-SKIPPED_OFFSETS), log.end);
                writeln!(
                    f,
                    "{name}: its records may have gone on from offset {from}, so new ones begin at {next}"
                )?;
            }
            for base in log.new_cleaned.keys() {
                writeln!(f, "{name}: {} will be written again", file_name(*base, Part::Cleaned))?;
            }
            transactions(f, log)?;
        }
        for (log, batches) in &plan.without_topic {
            has_lost = true;
            writeln!(f, "log {log}: it belongs to no topic; {batches} of its batches are lost")?;
        }
        if !has_lost {
            writeln!(f, "No lost record was found.")?;
        }
        if plan.has_gap {
            writeln!(
                f,
                "A part of the write-ahead log is missing. If the last records of a partition were only there, they \
                 are lost too, and this list does not name them. Records that clients deleted may be readable again."
            )?;
        }
        for row in &plan.aborted {
            let id = row.id.escape_debug();
            writeln!(f, "The open transaction of {id} will be aborted, because it may have lost records.")?;
        }
        for row in &plan.without_id {
            let end =
                if row.outcome == Some(Outcome::Commit) { "committed, as it was decided" } else { "aborted" };
            writeln!(
                f,
                "The open transaction of producer {} has lost its id, and will be {end}.",
                row.producer.id
            )?;
        }
        if !plan.has_whole_checkpoint {
            writeln!(f, "The checkpoint is damaged. Records that clients deleted may be readable again.")?;
        }
        if let Some(salvage) = &plan.salvage {
            salvage.fmt(f)?;
        }
        if plan.old_wal.are_kept {
            writeln!(f, "The intact files with unsorted records will stay in wal/, and get new indexes.")?;
        }
        write!(f, "The old files will be kept in {}.", kept.display())
    }
}

/// Lists what happens to the transactions of a log.
fn transactions(f: &mut fmt::Formatter<'_>, log: &LogPlan) -> fmt::Result {
    let LogPlan { name, transactions, .. } = log;
    for base in &transactions.damaged {
        writeln!(
            f,
            "{name}: {} is missing or damaged, and will be rebuilt",
            file_name(*base, Part::TxnIndex)
        )?;
    }
    if !transactions.markers.is_empty() {
        writeln!(
            f,
            "{name}: lost markers of transactions will be written again ({})",
            transactions.markers.len()
        )?;
    }
    for UnknownOutcome { producer, last, guess } in &transactions.unknown_outcomes {
        write!(f, "{name}: the transaction of producer {} with offset {last} ", producer.id)?;
        f.write_str(match guess {
            Guess::Aborted => "has lost its marker; it will count as aborted, but may have been committed\n",
            Guess::Continued => "may have lost its marker; the producer's next one counts, and may differ\n",
        })?;
    }
    Ok(())
}

/// Names the offsets of a range.
struct Offsets(LostRange);

impl fmt::Display for Offsets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LostRange { from, next } = self.0;
        match next.0 - 1 {
            last if last == from.0 => write!(f, "offset {from}"),
            last => write!(f, "offsets {from} to {last}"),
        }
    }
}
