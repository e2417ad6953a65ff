//! Collects the responses of the WAL thread, one delivery for each network thread.

use std::sync::Arc;

use ottla_storage::{AppendError, Delivery, Log as _};

use super::append_queue::{AppendQueue, Chunk};
use crate::log::LocalLog;

/// Answers these appends with an error.
pub(super) fn refuse(append_queues: &[Arc<AppendQueue>], chunks: Vec<Chunk>, why: &AppendError) {
    let mut deliveries = deliveries_for(append_queues);
    for append in chunks.into_iter().flat_map(|chunk| chunk.appends) {
        append.answer(Err(why.clone()), &mut deliveries);
    }
    deliver(append_queues, deliveries);
}

/// Tells the appenders that watch this log that it has changed.
pub(super) fn notify_watchers(log: &LocalLog, deliveries: &mut [Delivery]) {
    let mut watchers = log.watchers();
    while watchers != 0 {
        let appender = watchers.trailing_zeros() as usize;
        watchers &= watchers - 1;
        if let Some(delivery) = deliveries.get_mut(appender)
            && delivery.advanced.last() != Some(&log.id())
        {
            delivery.advanced.push(log.id());
        }
    }
}

/// Creates an empty delivery for each network thread.
pub(super) fn deliveries_for(append_queues: &[Arc<AppendQueue>]) -> Vec<Delivery> {
    append_queues.iter().map(|_| Delivery::default()).collect()
}

/// Sends the deliveries that are not empty.
pub(super) fn deliver(append_queues: &[Arc<AppendQueue>], deliveries: Vec<Delivery>) {
    for (queue, delivery) in append_queues.iter().zip(deliveries) {
        if !delivery.answers.is_empty() || !delivery.advanced.is_empty() {
            queue.deliver(delivery);
        }
    }
}
