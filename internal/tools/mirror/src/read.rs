//! Reads offsets and ranges of records, of many partitions at once.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use ottla_cli_shared::{
    failure::{Exit, Failure, Result},
    lookup::Partition,
    slow_transfers::SlowTransfers,
};
use ottla_client::{
    Kafka,
    admin::OffsetSpec,
    config::{IsolationLevel, OffsetReset},
    consumer::{Event, Record, StartAt},
};

/// A place in a partition.
#[derive(Clone, Copy)]
pub enum Edge {
    Start,
    /// The start of the oldest open transaction, or else the end.
    Stable,
    End,
}

/// The offsets of a place in partitions, in their order.
pub async fn offsets(kafka: &Kafka, partitions: &[Partition], edge: Edge) -> Result<Vec<Result<i64>>> {
    let (level, spec) = match edge {
        Edge::Start => (IsolationLevel::ReadUncommitted, OffsetSpec::Earliest),
        Edge::Stable => (IsolationLevel::ReadCommitted, OffsetSpec::Latest),
        Edge::End => (IsolationLevel::ReadUncommitted, OffsetSpec::Latest),
    };
    let places = partitions.iter().map(|(topic, number)| (topic.clone(), *number, spec));
    let listed = kafka.admin().list_offsets_with(level, places).await?;
    Ok(listed
        .into_iter()
        .map(|(_, _, it)| it?.offset.ok_or_else(|| Failure::other("the broker reports no offset")))
        .collect())
}

/// Calls `each` with the committed records in the ranges. Returns the partitions that could not be read.
pub async fn ranges(
    kafka: &Kafka,
    mut ranges: BTreeMap<Partition, Range<i64>>,
    patience: Duration,
    each: &mut dyn FnMut(&Partition, &Record),
) -> Result<BTreeMap<Partition, Failure>> {
    let mut failures = BTreeMap::new();
    ranges.retain(|_, range| !range.is_empty());
    if ranges.is_empty() {
        return Ok(failures);
    }
    let builder =
        kafka.consumer().offset_reset(OffsetReset::Earliest).fetch_max_wait(Duration::from_millis(50));
    let mut consumer = builder.max_partition_fetch_bytes(128 << 10).build()?;
    consumer.assign(
        ranges.iter().map(|((topic, number), range)| (topic.clone(), *number, StartAt::Offset(range.start))),
    );
    let mut transfers = SlowTransfers::of(kafka);
    while !ranges.is_empty() {
        let Ok(event) = tokio::time::timeout(patience, consumer.next_event()).await else {
            if transfers.have_moved() {
                continue;
            }
            break;
        };
        let done = match event {
            Ok(Event::Record(record)) => {
                let partition = (record.topic().clone(), record.partition());
                let Some(range) = ranges.get_mut(&partition).filter(|it| it.start <= record.offset()) else {
                    continue;
                };
                if record.offset() < range.end {
                    each(&partition, &record);
                }
                range.start = record.offset().saturating_add(1);
                if !range.is_empty() {
                    continue;
                }
                partition
            }
            Ok(Event::EndOfPartition { topic, partition, .. }) => (topic, partition),
            Ok(Event::Retrying(error)) | Err(error) => {
                let Some(partition) = partition_of(&error) else { return Err(error.into()) };
                failures.insert(partition.clone(), error.into());
                partition
            }
            Ok(_) => continue,
        };
        consumer.unassign([(&*done.0, done.1)]);
        ranges.remove(&done);
    }
    let late = |partition: &Partition| {
        Failure::new(Exit::Unreachable, format!("{} cannot be read in time", name(partition)))
    };
    failures.extend(ranges.into_keys().map(|it| (it.clone(), late(&it))));
    Ok(failures)
}

/// The partition that an error of a consumer concerns.
pub fn partition_of(error: &ottla_client::Error) -> Option<Partition> {
    Some((error.topic()?.into(), error.partition()?))
}

/// The name of a partition in messages.
pub fn name((topic, number): &Partition) -> String {
    format!("partition {number} of topic {topic}")
}
