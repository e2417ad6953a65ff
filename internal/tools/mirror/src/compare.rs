//! Checks that a partition is a copy, before the mirror continues at its end.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    ops::Range,
};

use ottla_cli_shared::{failure::Result, lookup::Partition};
use ottla_client::consumer::Record;

use crate::{
    mirror::{Mirror, in_source, in_target},
    partition::{Progress, Progresses, SOURCE_HAS_LOST},
    read::{self, Edge},
};

/// How many offsets are compared. The last one alone may be a marker on both sides.
const OFFSETS: i64 = 16;

/// Compares the last records of the target with the source. Sets conflicts, and removes the partitions that cannot be read.
pub async fn last_records(mirror: &Mirror, all: &mut Progresses) -> Result {
    let candidates = || all.iter().filter(|(_, it)| it.conflict.is_none());
    let sources = candidates().map(|(partition, it)| (partition.clone(), compared(it))).collect();
    let targets = candidates().map(|(partition, it)| (it.topic.copy_of(partition.1), compared(it))).collect();
    let mut sources = digests(mirror, &mirror.source, sources).await.map_err(in_source)?;
    let mut targets = digests(mirror, &mirror.target, targets).await.map_err(in_target)?;
    // Retention may have removed some of these records before they were read.
    let (originals, copies): (Vec<_>, Vec<_>) =
        all.iter().map(|(partition, it)| (partition.clone(), it.topic.copy_of(partition.1))).unzip();
    let source_starts = read::offsets(&mirror.source, &originals, Edge::Start).await.map_err(in_source)?;
    let target_starts = read::offsets(&mirror.target, &copies, Edge::Start).await.map_err(in_target)?;
    let mut starts = source_starts
        .into_iter()
        .zip(target_starts)
        .map(|(source, target)| source.unwrap_or(0).max(target.unwrap_or(0)));
    let mut target_ends =
        read::offsets(&mirror.target, &copies, Edge::End).await.map_err(in_target)?.into_iter();
    all.retain(|partition, progress| {
        let start = starts.next().unwrap_or(0);
        let has_grown = target_ends.next().and_then(Result::ok).is_some_and(|end| end > progress.target.end);
        if progress.conflict.is_some() {
            return true;
        }
        let source = sources.remove(partition).transpose().map_err(in_source);
        let target = targets.remove(&progress.topic.copy_of(partition.1)).transpose().map_err(in_target);
        let Some((source, target)) = mirror.notes.check(source).zip(mirror.notes.check(target)) else {
            return false;
        };
        let source = source.unwrap_or_default();
        let target = target.unwrap_or_default();
        // Compaction keeps the last record. Only a tombstone or a record without a key can go, if a marker follows it.
        let lasting = source.last_key_value().filter(|(offset, digest)| {
            !has_grown
                && target.range(**offset..).next().is_none()
                && (digest.is_entry || **offset == progress.target.end - 1)
        });
        // The topic may have been compacted when the mirror copied the offset.
        let may_be_compacted =
            |offset: i64| progress.topic.settings.is_compacted() || offset < progress.saved_end;
        let differs = |offset: &i64| match (source.get(offset), target.get(offset)) {
            (None, _) | (_, None) if *offset < start => false,
            // A restore of the source has lost the record.
            (None, _) if progress.gaps.pass(*offset) > *offset => false,
            (Some(_), None) if lasting.is_some_and(|(at, _)| at == offset) => true,
            (None, _) | (_, None) if may_be_compacted(*offset) => false,
            (original, copy) => original != copy,
        };
        if let Some(offset) = compared(progress).find(differs) {
            progress.conflict = Some(format!("source and target differ at offset {offset}"));
        } else if !progress.is_resumed
            && !is_unused(progress)
            && !source.keys().any(|it| target.contains_key(it))
        {
            progress.conflict = Some("nothing shows that the target is a copy".into());
        }
        true
    });
    Ok(())
}

/// The same for a target with other offsets: the last records before the mirror's position must be the last ones that it has
/// copied. Otherwise the source was truncated, and has grown again.
pub async fn last_renumbered(mirror: &Mirror, all: &mut Progresses) -> Result {
    let mut sources = BTreeMap::new();
    let mut targets = BTreeMap::new();
    for (partition, it) in all.iter().filter(|(_, it)| it.conflict.is_none()) {
        let end = it.map.end();
        sources.insert(partition.clone(), (end.source - OFFSETS).max(it.source.start)..end.source);
        targets
            .insert(it.topic.copy_of(partition.1), (end.target - OFFSETS).max(it.target.start)..end.target);
    }
    let mut sources = digests(mirror, &mirror.source, sources).await.map_err(in_source)?;
    let mut targets = digests(mirror, &mirror.target, targets).await.map_err(in_target)?;
    all.retain(|partition, progress| {
        let source = sources.remove(partition).transpose().map_err(in_source);
        let target = targets.remove(&progress.topic.copy_of(partition.1)).transpose().map_err(in_target);
        let Some((source, target)) = mirror.notes.check(source).zip(mirror.notes.check(target)) else {
            return false;
        };
        if is_replaced(progress, &source.unwrap_or_default(), &target.unwrap_or_default()) {
            progress.conflict = Some(SOURCE_HAS_LOST.into());
        }
        true
    });
    Ok(())
}

/// Timestamps do not count, because the target may have replaced them.
fn is_replaced(progress: &Progress, source: &BTreeMap<i64, Digest>, target: &BTreeMap<i64, Digest>) -> bool {
    let end = progress.map.end();
    let differs = |back: i64| {
        let pair = source.get(&(end.source - back)).zip(target.get(&(end.target - back)));
        pair.is_some_and(|(original, copy)| original.hash != copy.hash)
    };
    if (1..=progress.map.linear_end().min(OFFSETS)).any(differs) {
        return true;
    }
    let Some(((&offset, original), copy)) = source.last_key_value().zip(target.get(&(end.target - 1))) else {
        return false;
    };
    if offset == end.source - 1 {
        return original.hash != copy.hash;
    }
    // Markers or aborted records follow it, or records that compaction has removed since they were copied.
    !progress.topic.settings.is_compacted() && target.values().all(|it| it.hash != original.hash)
}

/// Whether the target has no records, and has space for all of the source.
fn is_unused(Progress { source, target, .. }: &Progress) -> bool {
    target.is_empty() && target.end <= source.start
}

fn compared(Progress { source, target, .. }: &Progress) -> Range<i64> {
    (target.end - OFFSETS).max(source.start).max(target.start)..target.end
}

/// The digests of the records in ranges, by offset.
async fn digests(
    mirror: &Mirror,
    kafka: &ottla_client::Kafka,
    ranges: BTreeMap<Partition, Range<i64>>,
) -> Result<BTreeMap<Partition, Result<BTreeMap<i64, Digest>>>> {
    let mut all = BTreeMap::<_, BTreeMap<_, _>>::new();
    let mut add = |partition: &Partition, record: &Record| {
        all.entry(partition.clone()).or_default().insert(record.offset(), digest(record));
    };
    let failures = read::ranges(kafka, ranges, mirror.timeout, &mut add).await?;
    let mut all = BTreeMap::from_iter(all.into_iter().map(|(partition, it)| (partition, Ok(it))));
    all.extend(failures.into_iter().map(|(partition, it)| (partition, Err(it))));
    Ok(all)
}

#[derive(PartialEq)]
struct Digest {
    timestamp: i64,
    /// Of key, value and headers.
    hash: u64,
    /// Whether the record has a key and a value.
    is_entry: bool,
}

/// The hash of a record's key, value and headers.
pub fn content_hash(record: &Record) -> u64 {
    let mut hasher = DefaultHasher::new();
    (record.key(), record.value()).hash(&mut hasher);
    record.headers().for_each(|it| (it.name, it.value).hash(&mut hasher));
    hasher.finish()
}

fn digest(record: &Record) -> Digest {
    Digest {
        timestamp: record.timestamp(),
        hash: content_hash(record),
        is_entry: record.key().is_some() && record.value().is_some(),
    }
}
