//! Runs the measurements, regularly and on request.

use std::sync::Arc;

use ottla_storage::conditions::Conditions;

use super::{ConditionChecks, damage, disk, limits, precautions, queues, undeletes};
use crate::{diagnostics::metrics::Metrics, services::periodic, topics::losses};

impl ConditionChecks {
    /// Adds the server's own measurements, which must not wait. Only the first call has an effect.
    pub fn measure_also(&self, measure: fn(&Conditions, &Metrics)) {
        let _ = self.of_server.set(measure);
    }

    /// Keeps the table current, so that the log gets the start and the end of each case without a reader. It never returns.
    pub async fn keep_conditions(self: Arc<Self>) {
        let mut storage_at = self.env.clock.monotonic() + periodic::STORAGE_CHECKS;
        loop {
            self.env.timer.due.notified().await;
            let now = self.env.clock.monotonic();
            if now >= storage_at {
                storage_at = now + periodic::STORAGE_CHECKS;
                self.measure().await;
            } else {
                self.measure_in_memory();
            }
            // Reading the table ends the cases that have expired.
            self.env.conditions.all();
        }
    }

    /// Repeats all measurements. If the disk or the database does not answer in two seconds, their conditions become unknown.
    pub async fn measure(&self) {
        tokio::join!(
            disk::measure(self),
            queues::measure_waiting(self),
            queues::measure_deleted(self),
            queues::measure_letters(self),
            undeletes::measure(self)
        );
        precautions::measure(self);
        self.measure_in_memory();
    }

    /// Ends the conditions whose end only the logs show. Call it before reading the table.
    pub fn review_failures(&self) {
        self.refused.review_refused();
        self.transactions.review_hanging_transactions();
    }

    fn measure_in_memory(&self) {
        self.env.storage.measure_conditions();
        self.review_failures();
        damage::measure(self);
        limits::measure(self);
        queues::measure(self);
        losses::publish(&self.env, &self.catalog.topics());
        if let Some(measure) = self.of_server.get() {
            measure(&self.env.conditions, &self.env.metrics);
        }
    }
}
