//! Finds the records of other producers in a target that assigns its own offsets.
//!
//! Behind the saved progress, the target may have records that the mirror wrote before a crash or a lost response. Each of
//! them equals a record of the source near the mirror's position.

use std::{
    collections::{BTreeMap, HashMap},
    ops::Range,
};

use ottla_cli_shared::{
    failure::{Failure, Result},
    lookup::Partition,
};
use ottla_client::consumer::Record;

use crate::{
    compare::content_hash,
    mirror::{Mirror, in_source, in_target},
    partition::{Progress, Progresses},
    read::{self, Edge},
};

/// The most records that one check remembers, in all partitions together.
const RECORDS_MAX: i64 = 1 << 19;
/// A request that has timed out can arrive after later ones, so this many offsets before the position count too.
const LATE_OFFSETS: i64 = 100_000;

/// The search in one partition.
struct Search {
    /// The hashes of the records that the source has not shown yet, with their first offsets in the target.
    unknown: HashMap<u64, i64>,
    /// The offsets of the source that were read, from the position on.
    read: Range<i64>,
    /// The number of records among them.
    count: i64,
    has_looked_back: bool,
}

/// Sets conflicts, and removes the partitions that cannot be read.
pub async fn find(mirror: &Mirror, all: &mut Progresses) -> Result {
    let mut searches = unsaved_records(mirror, all).await?;
    loop {
        searches.retain(|partition, it| !it.unknown.is_empty() && all.contains_key(partition));
        let ranges = BTreeMap::from_iter(
            searches.iter_mut().filter_map(|(at, it)| Some((at.clone(), it.next_range(&all[at])?))),
        );
        if ranges.is_empty() {
            break;
        }
        let mut compare = |partition: &Partition, record: &Record| {
            if let Some(search) = searches.get_mut(partition) {
                search.unknown.remove(&content_hash(record));
                search.count += i64::from(search.read.contains(&record.offset()));
            }
        };
        let failures = read::ranges(&mirror.source, ranges, mirror.timeout, &mut compare).await;
        for (partition, failure) in failures.map_err(in_source)? {
            leave_out(mirror, all, &partition, &in_source(failure));
        }
    }
    if searches.is_empty() {
        return Ok(());
    }
    // Retention may have removed the originals during the search.
    let partitions = Vec::from_iter(searches.keys().cloned());
    let starts = read::offsets(&mirror.source, &partitions, Edge::Start).await.map_err(in_source)?;
    for ((partition, search), start) in searches.iter().zip(starts) {
        match (start, all.get_mut(partition)) {
            (Ok(start), Some(progress)) => search.judge(mirror, partition, progress, start),
            (Err(failure), _) => leave_out(mirror, all, partition, &in_source(failure)),
            (_, None) => {}
        }
    }
    Ok(())
}

async fn unsaved_records(mirror: &Mirror, all: &mut Progresses) -> Result<BTreeMap<Partition, Search>> {
    let unsure = Vec::from_iter(all.iter().filter(|(_, it)| it.conflict.is_none() && unsaved(it) > 0));
    let share = (RECORDS_MAX / unsure.len().max(1) as i64).max(1);
    let mut ranges = BTreeMap::new();
    let mut searches = BTreeMap::new();
    for (partition, progress) in unsure {
        let copy = progress.topic.copy_of(partition.1);
        let end = progress.map.end();
        let start = end.target.max(progress.target.start);
        ranges.insert(copy.clone(), start..progress.target.end.min(start.saturating_add(share)));
        let read = end.source..end.source;
        searches.insert(
            copy,
            (partition.clone(), Search { unknown: HashMap::new(), read, count: 0, has_looked_back: false }),
        );
    }
    let mut add = |copy: &Partition, record: &Record| {
        if let Some((_, search)) = searches.get_mut(copy) {
            search.unknown.entry(content_hash(record)).or_insert(record.offset());
        }
    };
    for (copy, failure) in
        read::ranges(&mirror.target, ranges, mirror.timeout, &mut add).await.map_err(in_target)?
    {
        if let Some((partition, _)) = searches.remove(&copy) {
            leave_out(mirror, all, &partition, &in_target(failure));
        }
    }
    Ok(searches.into_values().collect())
}

impl Search {
    /// The next offsets of the source in which the unknown records can be.
    fn next_range(&mut self, progress: &Progress) -> Option<Range<i64>> {
        let Range { start, end } = progress.source;
        // The mirror cannot have got further than the number of records that it has written.
        let left = unsaved(progress).min(RECORDS_MAX) - self.count;
        if left > 0 && self.read.end < end {
            let from = self.read.end.max(start);
            // Longer steps cross gaps sooner.
            self.read.end = from.saturating_add(left.max(self.read.end - self.read.start)).min(end);
            return Some(from..self.read.end);
        }
        let earlier = (self.read.start - LATE_OFFSETS).max(start)..self.read.start;
        (!std::mem::replace(&mut self.has_looked_back, true)).then_some(earlier)
    }

    fn judge(&self, mirror: &Mirror, partition: &Partition, progress: &mut Progress, source_start: i64) {
        let Some(offset) = self.unknown.values().min() else { return };
        let has_gaps = self.count < self.read.end - self.read.start;
        if self.read.start < source_start || (has_gaps && progress.topic.settings.is_compacted()) {
            mirror.notes.warn(format!(
                "{}: the target has a record at offset {offset} that the source lacks. Either the source has deleted it, or \
                 another producer writes to the target",
                read::name(partition)
            ));
        } else {
            progress
                .meet_stranger(format!("the target has a record at offset {offset} that the source lacks"));
        }
    }
}

/// The number of offsets in the target behind the saved progress.
fn unsaved(progress: &Progress) -> i64 {
    progress.target.end - progress.map.end().target
}

fn leave_out(mirror: &Mirror, all: &mut Progresses, partition: &Partition, failure: &Failure) {
    mirror.notes.problem(&failure.message);
    all.remove(partition);
}
