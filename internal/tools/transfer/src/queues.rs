//! Queues in an export. The export writes none of Kafka's records for share groups, because Kafka 3.9 must be able to start.
//! Each share group gets a file with its start offsets instead, for Kafka's own tool.

use std::{collections::BTreeMap, path::Path};

use ottla_engine::settings::SCHEDULE_TARGET;
use ottla_storage::ShareRow;
use ottla_storage_tools::offline::{OfflineError, StoredData};
use ottla_text::shell::quoted;

use crate::{Job, Result, copied::Copied, counted, write_file};

const ADDRESS: &str = "--bootstrap-server 127.0.0.1:9092";

/// Writes the start offsets of each share group into `dir`, and prints the commands that set them.
pub(crate) fn write_starts(job: &Job<'_>, source: &StoredData, copied: &Copied, dir: &Path) -> Result<()> {
    let mut files = Vec::new();
    let mut count = 0;
    source.shares::<OfflineError>(|group, rows| {
        // The empty group has the positions of schedules.
        files.extend((!group.is_empty()).then(|| (group.to_owned(), starts(source, copied, &rows))));
        Ok(())
    })?;
    for (group, (lines, finished)) in files.iter().filter(|(_, (lines, _))| !lines.is_empty()) {
        if count == 0 {
            job.note(
                "share groups stay behind, and would skip their backlog in Kafka. Before their members start, run this with Kafka 4.4 or later:",
            );
            (job.print)(&format!("  kafka-features.sh {ADDRESS} upgrade --release-version 4.4"));
        }
        count += 1;
        let path = dir.join(format!("share-group-{count}.csv"));
        write_file(&path, lines)?;
        let group = quoted(group);
        let path = quoted(&path.to_string_lossy());
        let again = match finished {
            0 => String::new(),
            _ => format!(" # delivers {} again", counted(*finished, "finished record")),
        };
        (job.print)(&format!(
            "  kafka-share-groups.sh {ADDRESS} --group={group} --reset-offsets --from-file {path} --execute{again}"
        ));
    }
    Ok(())
}

/// Warns about the records that wait for the exported topics, and for topics that do not exist. Returns whether there are any.
pub(crate) fn note_waiting(job: &Job<'_>, source: &StoredData) -> Result<bool> {
    let mut counts = BTreeMap::<_, u64>::new();
    for summary in source.routes()? {
        let Some(topic) = summary.route.topic().filter(|it| job.wants(it)) else { continue };
        *counts.entry((topic.clone(), summary.route.has_dead_letters())).or_default() += summary.records;
    }
    let has_any = !counts.is_empty();
    for ((topic, are_dead_letters), count) in counts {
        let (noun, advice) = match are_dead_letters {
            true => ("dead letter", "start Ottla, see `ottla doctor`, and export again"),
            false => ("scheduled record", "let Ottla run until the last one is due, and export again"),
        };
        (job.print)(&format!(
            "warning: {}: Kafka will never get {} that Ottla has not delivered yet. To avoid that, {advice}",
            topic.escape_debug(),
            counted(count, noun)
        ));
    }
    Ok(has_any)
}

/// Warns about the records that a schedule has not read yet, as behind an open transaction. They are not pending yet.
/// Returns whether there are any.
pub(crate) fn note_unread(job: &Job<'_>, source: &StoredData, copied: &Copied) -> Result<bool> {
    let mut positions = BTreeMap::new();
    let mut has_any = false;
    source.shares::<OfflineError>(|group, rows| {
        let rows = rows.iter().filter(|_| group.is_empty());
        positions.extend(rows.map(|it| ((it.key.partition.topic, it.key.partition.partition.0), it.start)));
        Ok(())
    })?;
    for topic in
        source.topics.iter().filter(|it| it.settings.get(SCHEDULE_TARGET).is_some_and(|it| !it.is_empty()))
    {
        for (index, log) in (0..).zip(copied.logs(topic.id)) {
            let position = positions.get(&(topic.id, index)).map_or(log.start, |it| log.start.max(*it));
            if position < log.end {
                has_any = true;
                (job.print)(&format!(
                    "warning: {}-{index}: Kafka will never deliver the scheduled records from offset {position} on. To avoid that, \
                     let Ottla run until the last one is due, and export again",
                    topic.name
                ));
            }
        }
    }
    Ok(has_any)
}

/// A line for each partition of the exported topics that a group reads, and the number of finished records after those offsets.
fn starts(source: &StoredData, copied: &Copied, rows: &[ShareRow]) -> (String, u64) {
    let mut lines = String::new();
    let mut finished = 0;
    for rows in rows.chunk_by(|one, other| one.key.partition.topic == other.key.partition.topic) {
        let Some(topic) = source.topics.iter().find(|it| it.id == rows[0].key.partition.topic) else {
            continue;
        };
        for (index, log) in (0..).zip(copied.logs(topic.id)) {
            let row =
                rows.binary_search_by_key(&index, |it| it.key.partition.partition.0).ok().map(|at| &rows[at]);
            // The group has not begun a partition without a row.
            let start = row.map_or(log.start, |it| it.start.max(log.start).min(log.end));
            lines += &format!("{},{index},{start}\n", topic.name);
            finished += row.map_or(0, |it| it.finished.unsigned_abs());
        }
    }
    (lines, finished)
}
