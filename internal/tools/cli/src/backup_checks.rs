//! Asks the broker whether its continuous backup could undo a deletion, or would undo a revocation. Kafka's requests cannot tell.

use std::time::Duration;

use ottla_client::Admin;
use ottla_health::deletion::NO_RESTORE_POINT;
use ottla_operator::OperatorCall;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::{operator, terminal::note};

/// Longer than the broker waits for its bucket.
const PATIENCE: Duration = Duration::from_secs(25);

/// Whether the broker has a backup that lacks records of these topics, and cannot copy them now. `None` if it does not answer.
pub async fn lacks_restore_point(admin: &Admin, topics: &[&str]) -> Option<bool> {
    let call = OperatorCall::BackUpTopics(topics.iter().map(|&it| it.into()).collect());
    Some(ask::<bool>(admin, &call).await? == Some(false))
}

/// For a deletion with `--yes`, which shows no plan.
pub async fn warn_of_deletion(admin: &Admin, topics: &[&str]) {
    if lacks_restore_point(admin, topics).await == Some(true) {
        note(&format!("warning: {NO_RESTORE_POINT}"));
    }
}

/// Call this after a change that may have revoked access.
pub async fn warn_of_revocations(admin: &Admin) {
    if let Some(Some(Some(warning))) = ask::<Option<String>>(admin, &OperatorCall::BackUpRevocations).await {
        note(&format!("warning: {warning}."));
    }
}

/// Like [`operator::call_any`], but `None` if the call fails.
async fn ask<T: DeserializeOwned>(admin: &Admin, call: &OperatorCall) -> Option<Option<T>> {
    timeout(PATIENCE, operator::call_any::<T>(admin, call)).await.ok()?.ok()
}
