//! Measures the conditions that no failed work raises, and prepares the [table](ottla_storage::conditions) for its readers.
//!
//! | module | contents |
//! |---|---|
//! | `health` | the table as one user may see it |
//! | `damage`, `disk`, `limits`, `precautions`, `queues`, `undeletes` | the measurements |
//! | `rounds` | runs them |

mod damage;
mod disk;
mod health;
mod limits;
mod precautions;
mod queues;
mod rounds;
mod undeletes;

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use ottla_registry::Registry;
use ottla_storage::{
    DataDir,
    conditions::{Case, Cause, Conditions},
};
use parking_lot::Mutex;

pub use self::health::{CommandLine, Health, ShownBackup, ShownCase, ShownCondition, names_of, size_of_case};
use crate::{
    Catalog, Controller, Env, RefusedRecords, Security,
    diagnostics::metrics::Metrics,
    queues::{Queues, delivery::Delivery},
    transactions::Transactions,
};

/// How long a measurement waits for the disk or the database. Doctor may wait only 3 s for the answer.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Measures the other parts of the broker.
pub struct ConditionChecks {
    env: Arc<Env>,
    catalog: Arc<Catalog>,
    security: Arc<Security>,
    registry: Arc<Registry>,
    refused: Arc<RefusedRecords>,
    pub(crate) transactions: Arc<Transactions>,
    pub(crate) queues: Arc<Queues>,
    delivery: Arc<Delivery>,
    /// The measurements that need more than the engine knows.
    of_server: OnceLock<fn(&Conditions, &Metrics)>,
    /// The thread that asks the disk holds this, so a disk that hangs blocks only one thread.
    disk_turn: Arc<tokio::sync::Mutex<()>>,
    disk_use: Mutex<Option<DiskUse>>,
    /// The monotonic time of the broker's start.
    started: Duration,
}

/// The file system of the data directory.
#[derive(Clone, Debug)]
pub struct DiskUse {
    pub dir: DataDir,
    /// The free inodes, and all. `None` if it has no fixed number.
    pub inodes: Option<(u64, u64)>,
}

impl ConditionChecks {
    pub(crate) fn new(
        Controller { env, catalog, security, registry, refused, .. }: &Controller,
        transactions: Arc<Transactions>,
        queues: Arc<Queues>,
        delivery: Arc<Delivery>,
    ) -> Self {
        Self {
            env: env.clone(),
            catalog: catalog.clone(),
            security: security.clone(),
            registry: registry.clone(),
            refused: refused.clone(),
            transactions,
            queues,
            delivery,
            of_server: OnceLock::new(),
            disk_turn: Arc::default(),
            disk_use: Mutex::default(),
            started: env.clock.monotonic(),
        }
    }

    /// The result of the last [`measure`](Self::measure). `None` in a cluster, or if the disk has not answered.
    pub fn disk_use(&self) -> Option<DiskUse> {
        self.disk_use.lock().clone()
    }

    /// Records the measurement of a cause that has at most one case.
    fn set_case(&self, cause: &'static Cause, case: Option<Case>) {
        self.env.conditions.set(cause, Vec::from_iter(case));
    }
}
