//! The partitions of a topic that a request selects, and those that this broker leads.

use std::ops::Range;

use ottla_engine::{Broker, Topic};
use ottla_monitor::led_bounds;

use crate::reply::Error;

/// One partition, or else all of them.
pub(crate) fn select(topic: &Topic, partition: Option<usize>) -> Result<Range<usize>, Error> {
    match partition {
        None => Ok(0..topic.partitions.len()),
        Some(index) if index < topic.partitions.len() => Ok(index..index + 1),
        Some(index) => Err(Error::not_found(format!("the topic has no partition {index}"))),
    }
}

/// The partitions that this broker leads.
pub(crate) fn led(broker: &Broker, topic: &Topic) -> Vec<usize> {
    (0..topic.partitions.len()).filter(|it| led_bounds(broker, &topic.partitions[*it]).is_some()).collect()
}
