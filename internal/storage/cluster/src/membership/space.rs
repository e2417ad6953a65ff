//! Keeps retention working when the database of a cluster without a bucket is full.

use std::{convert::Infallible, future::pending, time::Duration};

use ottla_records::LogId;
use ottla_storage::conditions::Case;
use tokio::time::sleep;

use crate::{conditions::causes::NO_RESERVE, meta::Lost, shared::Shared};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before each attempt to get the reserve back. A failed one fills the disk for a moment.
const RENEWAL_PAUSE: Duration = Duration::from_secs(15);

pub(super) async fn watch(shared: &Shared) -> Result<Infallible, Lost> {
    if !shared.bucket.is_database() {
        return pending().await;
    }
    tokio::select! {
        biased;
        lost = await_stuck_uploads(shared) => Err(lost),
        never = keep_reserve(shared) => Ok(never),
    }
}

/// Retention waits for the pending batches of a log, and only the end of the incarnation takes their offsets back.
async fn await_stuck_uploads(shared: &Shared) -> Lost {
    let has_uploads = || shared.state.lock().logs.values().any(|it| it.uploading_until > it.end);
    while !(shared.environment.database.is_full() && has_uploads()) {
        sleep(CHECK_INTERVAL).await;
    }
    Lost::disk_full()
}

/// The owner of the first shard does this for the cluster.
async fn keep_reserve(shared: &Shared) -> Infallible {
    let database = &shared.environment.database;
    loop {
        sleep(CHECK_INTERVAL).await;
        if database.is_full() {
            sleep(RENEWAL_PAUSE).await;
        }
        let is_keeper = shared.state.lock().epoch(LogId(0)).is_some();
        if is_keeper && let Err(error) = database.keep_reserve().await {
            shared.conditions.raise(&NO_RESERVE, Case::of_broker(&error));
            sleep(RENEWAL_PAUSE).await;
        } else {
            shared.conditions.clear(&NO_RESERVE, "");
        }
    }
}
