//! Tells the [condition checks](crate::conditions) and the review when to run, without waking an idle broker more often.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::services::periodic;

#[derive(Debug, Default)]
pub(crate) struct MeasurementTimer {
    next_at: Mutex<Duration>,
    pub(crate) due: Notify,
    /// Wakes the review of unread records.
    pub(crate) review_due: Notify,
}

impl MeasurementTimer {
    /// The owner of the groups calls this whenever it wakes, so the measurements need no timer of their own.
    pub(crate) fn tick(&self, now: Duration) {
        let mut next_at = self.next_at.lock();
        if now >= *next_at {
            *next_at = now + periodic::CONDITION_CHECKS;
            self.due.notify_one();
            self.review_due.notify_one();
        }
    }
}
