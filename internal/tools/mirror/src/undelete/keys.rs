//! Lets the new record of each key win. If a restored record is the last one of its key in a partition, the key's newest new record
//! is written again behind it.
//!
//! A producer can write the key just before that repetition arrives. So each round reads the new end of the partition, until no key
//! is left. Compaction must wait meanwhile, because it would remove the records that have lost.

use std::{
    collections::{BTreeSet, HashMap},
    hash::{DefaultHasher, Hash, Hasher},
    ops::Range,
};

use ottla_cli_shared::{
    failure::{Failure, Result},
    lookup::{DEAD_LETTERS_ENABLE, Partition},
    terminal,
};
use ottla_client::{Kafka, consumer::Record};
use ottla_records::{BatchBuilder, NewHeader, NewRecord, RecordBatch, TimestampMs, copied::BATCHES_MAX};

use super::{
    Original,
    append::Appender,
    placement::{Kind, Placement},
};
use crate::{
    mirror::{Mirror, in_source},
    read::{self, Edge},
    topic::{Side, Topic},
};

/// With more new records than this in a partition, the keys are divided into parts, and the topic is read once for each part.
const KEYS_PER_PART: i64 = 500_000;

/// The search for a key reads this many offsets at a time.
const OFFSETS_PER_SEARCH: i64 = 50_000;

/// A hash of a key.
type Key = u128;

/// A new record.
#[derive(Clone, Copy)]
struct Winner {
    offset: i64,
    /// A hash of its timestamp, value and headers.
    digest: u64,
}

/// The keys of one part.
struct Part<'a> {
    appender: &'a Appender<'a>,
    number: u128,
    count: u128,
}

/// The contested keys of one partition, each with its winner, and whether its last record has the winner's content.
type Contest = HashMap<Key, (Winner, bool)>;

/// A dead letter is no value of its key, and a repeated one would be retried twice.
pub fn have_values(original: &Original<'_>) -> bool {
    original.settings.get(DEAD_LETTERS_ENABLE).is_none_or(|it| it != "true")
}

/// Fails if a key could get records in two partitions, which have no common order. The topic gets the partitions that it lacks, so
/// a smaller one is fine until it has a record with a key.
pub async fn check_partitions(mirror: &Mirror, Topic { source, target, .. }: &Topic) -> Result {
    let name = &target.name;
    let old = source.partitions;
    let new = target.partitions;
    if old == new
        || (new < old && !has_keys(mirror, &mirror.target, target).await?)
        || !has_keys(mirror, &mirror.source, source).await.map_err(in_source)?
    {
        return Ok(());
    }
    Err(Failure::other(format!(
        "topic {name} stays as it is, because its number of partitions has changed from {old} to {new}, and old values of its keys \
         could win"
    ))
    .hint(format!("To get the old records, use --as {name}-restored")))
}

/// `placements` has all partitions.
pub async fn let_new_records_win(appender: &Appender<'_>, placements: &mut [Placement]) -> Result {
    let mut contested = Vec::from_iter((0..).zip(placements).filter(|(_, it)| !it.appended.is_empty()));
    for (number, placement) in &mut contested {
        appender.scan(*number, placement).await?;
    }
    let most = contested.iter().map(|(_, it)| it.new_offsets()).max().unwrap_or(0);
    let count = (most / KEYS_PER_PART + 1) as u128;
    for number in 0..count {
        for (partition, placement) in &mut contested {
            Part { appender, number, count }.settle(*partition, placement).await?;
        }
    }
    Ok(())
}

impl Part<'_> {
    async fn settle(&self, partition: i32, placement: &mut Placement) -> Result {
        let mut contest = Contest::new();
        let mut from = placement.kept;
        loop {
            self.read(partition, from..placement.scanned, &mut |it| self.judge(it, placement, &mut contest))
                .await?;
            from = placement.scanned;
            let losing = contest.values().filter(|(_, has_won)| !has_won);
            let offsets = BTreeSet::from_iter(losing.map(|(it, _)| it.offset));
            if offsets.is_empty() {
                return Ok(());
            }
            self.repeat(&Vec::from_iter(offsets.into_iter().take(BATCHES_MAX)), partition, placement).await?;
            self.appender.scan(partition, placement).await?;
            if placement.scanned == from {
                return Err(Failure::other("the broker has not stored a repeated record"));
            }
        }
    }

    fn judge(&self, record: &Record, placement: &Placement, contest: &mut Contest) {
        let Some(key) = self.key_of(record) else { return };
        match (placement.kind(record.offset()), contest.get_mut(&key)) {
            (Kind::New, Some(entry)) => *entry = (Winner::of(record), true),
            (Kind::New, None) if record.offset() < placement.restored_end() => {
                contest.insert(key, (Winner::of(record), true));
            }
            (Kind::Restored, Some((_, has_won))) => *has_won = false,
            (Kind::Repeated, Some((winner, has_won))) => {
                *has_won = winner.digest == Winner::of(record).digest
            }
            (_, None) => {}
        }
    }

    /// Writes as many of the records at these offsets as one request takes.
    async fn repeat(&self, offsets: &[i64], partition: i32, placement: &Placement) -> Result {
        let mut request = self.appender.repetition(placement);
        let mut outcome = Ok(());
        let mut add = |record: &Record| {
            if offsets.binary_search(&record.offset()).is_ok() {
                match batch_of(record) {
                    Ok(batch) if request.has_space_for(&batch) => request.push(&batch),
                    Ok(_) => {}
                    Err(failure) => outcome = Err(failure),
                }
            }
        };
        self.read(partition, offsets[0]..offsets[offsets.len() - 1] + 1, &mut add).await?;
        outcome?;
        if request.is_empty() {
            return Err(Failure::other("a new record was deleted before it could be written again"));
        }
        self.appender.write(partition, request).await
    }

    /// The offsets must have been scanned, so that no open transaction ends the read early.
    async fn read(&self, partition: i32, offsets: Range<i64>, each: &mut dyn FnMut(&Record)) -> Result {
        let mirror = self.appender.mirror;
        let ranges = [(self.appender.topic.copy_of(partition), offsets)].into();
        let mut each = |_: &Partition, record: &Record| each(record);
        read::ranges(&mirror.target, ranges, mirror.timeout, &mut each)
            .await?
            .into_values()
            .next()
            .map_or(Ok(()), Err)
    }

    /// `None` if the record has no key, or belongs to another part.
    fn key_of(&self, record: &Record) -> Option<Key> {
        let key = record.key()?;
        let hash = u128::from(hash(&(0, key))) << 64 | u128::from(hash(&(1, key)));
        (hash % self.count == self.number).then_some(hash)
    }
}

impl Winner {
    fn of(record: &Record) -> Self {
        let headers = Vec::from_iter(record.headers().map(|it| (it.name, it.value)));
        let digest = hash(&(record.timestamp(), record.value(), headers));
        Self { offset: record.offset(), digest }
    }
}

/// Reads a topic up to its first record with a key.
async fn has_keys(mirror: &Mirror, kafka: &Kafka, topic: &Side) -> Result<bool> {
    let partitions = Vec::from_iter((0..topic.partitions).map(|it| (topic.name.clone(), it)));
    let starts = read::offsets(kafka, &partitions, Edge::Start).await?;
    let ends = read::offsets(kafka, &partitions, Edge::End).await?;
    for (partition, (start, end)) in partitions.iter().zip(starts.into_iter().zip(ends)) {
        let mut from = start?;
        let end = end?;
        let mut is_found = false;
        while from < end {
            terminal::progress(&format!("looking for keys in {}, at offset {from}", read::name(partition)));
            let next = end.min(from.saturating_add(OFFSETS_PER_SEARCH));
            let ranges = [(partition.clone(), from..next)].into();
            let mut look = |_: &Partition, it: &Record| is_found |= it.key().is_some();
            let failures = read::ranges(kafka, ranges, mirror.timeout, &mut look).await?;
            failures.into_values().next().map_or(Ok(()), Err)?;
            if is_found {
                return Ok(true);
            }
            from = next;
        }
    }
    Ok(false)
}

fn batch_of(record: &Record) -> Result<RecordBatch> {
    let headers = Vec::from_iter(record.headers());
    let mut builder = BatchBuilder::new();
    let headers = Vec::from_iter(headers.iter().map(|it| NewHeader { key: &it.name, value: it.value }));
    let timestamp = TimestampMs(record.timestamp());
    let key = record.key();
    let value = record.value();
    let built =
        builder.push(&NewRecord { timestamp, key, value, headers: &headers }).and_then(|()| builder.build());
    RecordBatch::parse(built.map_err(Failure::other)?).map_err(Failure::other)
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
