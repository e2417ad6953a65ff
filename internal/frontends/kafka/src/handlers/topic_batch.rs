//! Completes the batches in which CreateTopics and DeleteTopics change topics.

use std::{future::pending, panic::resume_unwind};

use ottla_engine::{TopicBatch, TopicOutcome};
use ottla_storage::StateStoreError;
use tokio::task::spawn_local;

use crate::context::Context;

/// Waits for the outcomes of a batch, and records `change` in the audit log for each changed topic. A task of
/// its own does that, because the batch completes even if the connection closes.
pub(super) async fn audited<E: Send + From<StateStoreError> + 'static>(
    context: &Context,
    change: &'static str,
    batch: TopicBatch<E>,
) -> Vec<TopicOutcome<E>> {
    let context = context.clone();
    let task = spawn_local(async move {
        let outcomes = batch.outcomes().await;
        outcomes.iter().flatten().for_each(|topic| context.audit_change(change, &topic.name));
        outcomes
    });
    match task.await {
        Ok(outcomes) => outcomes,
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        // The thread is dropping all its tasks, including the caller.
        Err(_) => pending().await,
    }
}
