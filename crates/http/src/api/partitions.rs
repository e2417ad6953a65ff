//! The partitions of a topic that a request selects, and those that this broker leads.

use std::ops::Range;

use ottla_engine::Topic;
use ottla_storage::LogBounds;

use crate::reply::Error;

/// One partition, or else all of them.
pub(super) fn select(topic: &Topic, partition: Option<usize>) -> Result<Range<usize>, Error> {
    match partition {
        None => Ok(0..topic.partitions.len()),
        Some(index) if index < topic.partitions.len() => Ok(index..index + 1),
        Some(index) => Err(Error::not_found(format!("the topic has no partition {index}"))),
    }
}

/// The bounds of a partition that exists, unless another broker leads it.
pub(super) fn led_bounds(topic: &Topic, partition: usize) -> Option<LogBounds> {
    Some(topic.partitions[partition].bounds()).filter(|bounds| bounds.high_watermark.0 >= 0)
}

/// The partitions that this broker leads.
pub(super) fn led(topic: &Topic) -> Vec<usize> {
    (0..topic.partitions.len()).filter(|partition| led_bounds(topic, *partition).is_some()).collect()
}
