//! Has the continuous backup copy records before a request deletes them. Otherwise `ottla storage undelete` could not bring back
//! the records of the last seconds.
//!
//! Invariant: nobody waits for a restore point under the controller's lock.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use ottla_records::Offset;
use ottla_storage::{Log, deletion_notes};
use thiserror::Error;

use crate::{Env, Topic};

/// The backup lacks records that a request would delete, and has not copied them in time.
#[derive(Clone, Copy, Debug, Error)]
#[error(
    "the continuous backup fails or is behind, so an undelete would lack the newest records; confirm the deletion to accept that"
)]
pub struct NoRestorePoint;

/// Topics that acknowledge no records. Those that still exist take records again when this is dropped.
pub(crate) struct ClosedTopics(Vec<Arc<Topic>>);

impl ClosedTopics {
    pub(crate) fn new(topics: Vec<Arc<Topic>>) -> Self {
        logs_of(&topics).for_each(|log| deletion_notes(log).close());
        Self(topics)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether all partitions of these topics are among the closed ones.
    pub(crate) fn include(&self, topics: &[Arc<Topic>]) -> bool {
        let closed = BTreeSet::from_iter(logs_of(&self.0).map(|log| log.id()));
        logs_of(topics).all(|log| closed.contains(&log.id()))
    }

    /// Ensures that the backup has each record that the topics have acknowledged.
    pub(crate) async fn back_up(&self, env: &Env) -> Result<(), NoRestorePoint> {
        make_for(env, &self.0).await?;
        // Transactions may have ended during the upload. Without their markers, an undelete takes them for aborted.
        make_for(env, &self.0).await
    }
}

impl Drop for ClosedTopics {
    fn drop(&mut self) {
        // A deleted log stays closed, because a batch that missed the restore point may still await its answer.
        logs_of(&self.0).filter(|log| !log.is_deleted()).for_each(|log| deletion_notes(log).reopen());
    }
}

/// Whether the backup lacks records of a partition before an offset, or any of its records.
pub(crate) fn lacks_records(env: &Env, log: &dyn Log, before: Option<Offset>) -> bool {
    env.storage.backup_lacks(log.id(), before.unwrap_or(Offset(i64::MAX)))
}

/// Makes a restore point if the backup `lacks` records. The wait is short even if the backup is behind.
pub(crate) async fn make_if(env: &Env, lacks: impl Fn() -> bool) -> Result<(), NoRestorePoint> {
    if !lacks() {
        return Ok(());
    }
    let is_complete = env.storage.back_up_now().await.is_ok();
    // Times count in milliseconds, and that of the restore point must be earlier than that of the deletion.
    tokio::time::sleep(Duration::from_millis(1)).await;
    // A backup that is behind may have come far enough.
    if is_complete || !lacks() { Ok(()) } else { Err(NoRestorePoint) }
}

/// Makes a restore point if the backup lacks records of these topics.
pub(crate) async fn make_for(env: &Env, topics: &[Arc<Topic>]) -> Result<(), NoRestorePoint> {
    // An earlier restore point may have waiting records that have been delivered or cancelled since.
    let has_schedule = topics.iter().any(|it| it.settings.schedule_target.is_some());
    make_if(env, || has_schedule || logs_of(topics).any(|log| lacks_records(env, log, None))).await
}

fn logs_of(topics: &[Arc<Topic>]) -> impl Iterator<Item = &dyn Log> {
    topics.iter().flat_map(|topic| &topic.partitions).map(|log| -> &dyn Log { &**log })
}
