//! Measures the conditions that no failed work raises, and prepares the [table](ottla_storage::conditions) for its readers.
//!
//! | module | contents |
//! |---|---|
//! | `health` | the table as one user may see it |
//! | `damage`, `disk`, `limits`, `precautions`, `queues` | the measurements |
//! | `causes` | their wording and advice |

mod causes;
mod damage;
mod disk;
mod health;
mod limits;
mod precautions;
mod queues;

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use ottla_lean::boxed;
use ottla_storage::conditions::{Case, Cause};

pub use self::{
    disk::DiskUse,
    health::{CommandLine, Health, ShownCase, ShownCondition},
};
use crate::Broker;

/// The time between two measurements that need the disk or the database.
const STORAGE_INTERVAL: Duration = Duration::from_secs(60);
/// How long a measurement waits for the disk or the database. Doctor may wait only 3 s for the answer.
const PATIENCE: Duration = Duration::from_secs(2);

/// The state of the measurements.
#[derive(Default)]
pub(crate) struct Measurements {
    /// The measurements that need more than the engine knows.
    of_server: OnceLock<fn(&Broker)>,
    disk: disk::DiskGauge,
}

impl Broker {
    /// Adds the server's own measurements, which must not wait. Only the first call has an effect.
    pub fn measure_also(&self, measure: fn(&Broker)) {
        let _ = self.measurements.of_server.set(measure);
    }

    /// Keeps the table current, so that the log gets the start and the end of each case without a reader. It never returns.
    #[boxed]
    pub async fn keep_conditions(self: Arc<Self>) {
        let mut storage_at = self.clock().monotonic() + STORAGE_INTERVAL;
        loop {
            self.metrics().timer.due.notified().await;
            let now = self.clock().monotonic();
            if now >= storage_at {
                storage_at = now + STORAGE_INTERVAL;
                self.measure().await;
            } else {
                self.measure_in_memory();
            }
            // Reading the table ends the cases that have expired.
            self.conditions().all();
        }
    }

    /// Repeats all measurements. If the disk or the database does not answer in two seconds, their conditions become unknown.
    #[boxed]
    pub async fn measure(&self) {
        tokio::join!(disk::measure(self), queues::measure_waiting(self));
        precautions::measure(self);
        self.measure_in_memory();
    }

    /// Ends the conditions whose end only the logs show. Call it before reading the table.
    pub fn review_failures(&self) {
        self.refused().review_refused();
        self.transactions().review_hanging_transactions();
    }

    fn measure_in_memory(&self) {
        self.storage().measure_conditions();
        self.review_failures();
        damage::measure(self);
        limits::measure(self);
        queues::measure(self);
        if let Some(measure) = self.measurements.of_server.get() {
            measure(self);
        }
    }

    /// Records the measurement of a cause that has at most one case.
    fn set_case(&self, cause: &'static Cause, case: Option<Case>) {
        self.conditions().set(cause, Vec::from_iter(case));
    }
}
