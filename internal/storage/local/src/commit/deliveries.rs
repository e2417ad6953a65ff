//! Collects the responses of the WAL thread, one delivery for each network thread.

use std::sync::Arc;

use ottla_storage::{AppendError, Delivery, Log as _};

use super::append_queue::{Intake, Parcel};
use crate::log::LocalLog;

/// Answers these appends with an error.
pub(super) fn refuse(intakes: &[Arc<Intake>], parcels: Vec<Parcel>, why: &AppendError) {
    let mut deliveries = deliveries_for(intakes);
    for append in parcels.into_iter().flat_map(|parcel| parcel.appends) {
        append.answer(Err(why.clone()), &mut deliveries);
    }
    deliver(intakes, deliveries);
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
pub(super) fn deliveries_for(intakes: &[Arc<Intake>]) -> Vec<Delivery> {
    intakes.iter().map(|_| Delivery::default()).collect()
}

/// Sends the deliveries that are not empty.
pub(super) fn deliver(intakes: &[Arc<Intake>], deliveries: Vec<Delivery>) {
    for (intake, delivery) in intakes.iter().zip(deliveries) {
        if !delivery.answers.is_empty() || !delivery.advanced.is_empty() {
            intake.deliver(delivery);
        }
    }
}
