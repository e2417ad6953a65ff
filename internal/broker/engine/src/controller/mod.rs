//! Runs all changes to topics, settings, users and permissions, one at a time. In a cluster, each broker has a controller.
//!
//! | module | contents |
//! |---|---|
//! | `topics`, `settings`, `security` | the changes that clients ask for |
//! | `route_owners` | stores who has set up each schedule and dead-letter route |
//! | `mirroring` | stores which topics are the targets of mirrors |
//! | `follow` | adopts the changes of other brokers |
//! | `configurations` | stores the configurations of the brokers |
//!
//! Invariant: a change that has begun is completed even if its caller is dropped, as happens to the handler
//! of a closed connection. Otherwise the store and the memory would differ until the next start.

mod configurations;
mod follow;
mod mirroring;
mod route_owners;
mod security;
mod settings;
#[cfg(test)]
mod tests;
mod topics;

use std::{fmt, panic::resume_unwind, sync::Arc, time::Duration};

use ottla_registry::Registry;
use ottla_storage::StateStoreError;
use tokio::task::JoinHandle;

pub(crate) use self::configurations::remember_configured;
pub use self::{
    security::{back_up_revocations, revocation_warning},
    settings::alter_topic,
    topics::{
        OwnTopicError, TOPICS_PER_BATCH, TopicBatch, back_up_topics, begin_deleting_topics, delete_records,
    },
};
use crate::{Catalog, Env, RefusedRecords, Security, WaitingRecords};

/// The most attempts to change settings. An attempt fails if another broker's came first, or has waited longer.
const ATTEMPTS_MAX: u32 = 120;
/// The pause between attempts grows by this much.
const PAUSE_STEP: Duration = Duration::from_millis(1);

pub struct Controller {
    pub(crate) env: Arc<Env>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) security: Arc<Security>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) refused: Arc<RefusedRecords>,
    pub(crate) waiting: Arc<WaitingRecords>,
    pub(crate) revocations: security::Revocations,
    /// Held during a change.
    pub(crate) changing: Arc<tokio::sync::Mutex<()>>,
}

impl Controller {
    /// Waits until all changes that have begun are complete.
    pub async fn finish_topic_changes(&self) {
        drop(self.changing.lock().await);
    }

    /// Runs one change, after all earlier ones. The caller may be dropped at any time: while it
    /// waits for the lock, nothing has changed yet, and after that the change runs in its own task. So there
    /// is at most one such task.
    async fn change<T: Send + 'static, C>(
        self: &Arc<Self>,
        change: impl FnOnce(Arc<Self>) -> C,
    ) -> Result<T, StateStoreError>
    where
        C: Future<Output = T> + Send + 'static,
    {
        finished(self.begin_change(change).await).await
    }

    /// The first half of [`change`](Self::change): waits for the lock, and starts the task.
    async fn begin_change<T: Send + 'static, C>(
        self: &Arc<Self>,
        change: impl FnOnce(Arc<Self>) -> C,
    ) -> JoinHandle<T>
    where
        C: Future<Output = T> + Send + 'static,
    {
        let lock = self.changing.clone().lock_owned().await;
        let this = self.clone();
        let change = change(self.clone());
        tokio::spawn(async move {
            let _lock = lock;
            // The change builds on those of other brokers. If the store fails here, it fails for the change too.
            let _ = this.follow().await;
            change.await
        })
    }
}

impl fmt::Debug for Controller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Controller").finish_non_exhaustive()
    }
}

/// The error after the last attempt to change settings.
fn overtaken() -> StateStoreError {
    StateStoreError::Refused("other brokers keep changing the settings".into())
}

/// Waits for the task of a change.
async fn finished<T: 'static>(task: JoinHandle<T>) -> Result<T, StateStoreError> {
    task.await.map_err(|error| match error.try_into_panic() {
        Ok(panic) => resume_unwind(panic),
        Err(_) => StateStoreError::Failed("the broker is stopping".into()),
    })
}
