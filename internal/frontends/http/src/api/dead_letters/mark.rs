//! The offsets of a dead-letter topic up to which a group's letters were sent again. They are the committed offsets of a consumer
//! group without members, so an operator can see and reset them.
//!
//! The leader of a partition reads and writes its mark in the store itself, so no two brokers send the same letter.

use std::ops::Range;

use ottla_engine::{Broker, Topic};
use ottla_records::{LeaderEpoch, Offset, TimestampMs};
use ottla_storage::OffsetRow;

use crate::{api::partitions, reply::Error};

/// The id of that consumer group is this, and the id of the share group.
pub(crate) const MARK_PREFIX: &str = "ottla-resend.";

/// The partitions that this broker leads, each with its offsets after the mark.
pub(super) async fn unsent(
    broker: &Broker,
    group: &str,
    topic: &Topic,
) -> Result<Vec<(usize, Range<i64>)>, Error> {
    let led = partitions::led(broker, topic);
    let keys = led.iter().map(|partition| topic.offset_key(*partition as i32)).collect();
    let marks = broker.storage().groups().read_offsets(&id(group), keys).await?;
    let offsets = |partition: usize| {
        let bounds = partitions::led_bounds(broker, &topic.partitions[partition])?;
        let mark = marks.binary_search_by_key(&(partition as i32), |it| it.key.partition.0);
        let start = mark.map_or(bounds.log_start, |at| marks[at].offset.max(bounds.log_start));
        Some((partition, start.0..bounds.last_stable.0))
    };
    Ok(led.into_iter().filter_map(offsets).collect())
}

pub(super) async fn set(
    broker: &Broker,
    group: &str,
    topic: &Topic,
    partition: usize,
    offset: i64,
) -> Result<(), Error> {
    let row = OffsetRow {
        key: topic.offset_key(partition as i32),
        topic_name: (*topic.name).into(),
        offset: Offset(offset),
        leader_epoch: LeaderEpoch::NONE,
        metadata: String::new(),
        committed_at: broker.clock().wall(),
        // The topic may keep its letters for longer than groups keep their offsets.
        expires_at: Some(TimestampMs(i64::MAX)),
    };
    Ok(broker.storage().groups().commit_offsets(&id(group), vec![row]).await?)
}

pub(super) fn id(group: &str) -> String {
    format!("{MARK_PREFIX}{group}")
}
