//! Frees space in the database of a cluster without a bucket, and keeps retention working when it is full. The owner of the
//! first shard does this for the cluster.

use std::{convert::Infallible, future::pending, time::Duration};

use ottla_records::LogId;
use ottla_storage::conditions::Case;
use tokio::time::{Instant, sleep};

use crate::{
    conditions::causes::{NO_RESERVE, NOT_DELETED},
    meta::Lost,
    objects::ObjectError,
    shared::Shared,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before each attempt to get the reserve back. A failed one fills the disk for a moment.
const RENEWAL_PAUSE: Duration = Duration::from_secs(15);
const TIDY_INTERVAL: Duration = Duration::from_secs(60);

pub(super) async fn watch(shared: &Shared) -> Result<Infallible, Lost> {
    if !shared.bucket.is_database() {
        return pending().await;
    }
    tokio::select! {
        biased;
        lost = await_stuck_uploads(shared) => Err(lost),
        never = keep_reserve(shared) => Ok(never),
        never = keep_reclaiming(shared) => Ok(never),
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

async fn keep_reclaiming(shared: &Shared) -> Infallible {
    loop {
        let pause = match is_keeper(shared) {
            true => report(shared, "truncation", shared.bucket.objects.reclaim().await),
            false => None,
        };
        sleep(pause.unwrap_or(CHECK_INTERVAL)).await;
    }
}

/// Also tidies the tables. Both jobs may shrink the same table, and need a connection of their own.
async fn keep_reserve(shared: &Shared) -> Infallible {
    let (database, mut tidied_at) = (&shared.environment.database, Instant::now());
    loop {
        sleep(CHECK_INTERVAL).await;
        if database.is_full() {
            sleep(RENEWAL_PAUSE).await;
        } else if is_keeper(shared) && tidied_at.elapsed() >= TIDY_INTERVAL {
            report(shared, "vacuum", shared.bucket.objects.tidy().await);
            tidied_at = Instant::now();
        }
        if is_keeper(shared)
            && let Err(error) = database.keep_reserve().await
        {
            shared.conditions.raise(&NO_RESERVE, Case::of_broker(&error));
            sleep(RENEWAL_PAUSE).await;
        } else {
            shared.conditions.clear(&NO_RESERVE, "");
        }
    }
}

fn is_keeper(shared: &Shared) -> bool {
    shared.state.lock().epoch(LogId(0)).is_some()
}

fn report<T>(shared: &Shared, job: &str, result: Result<T, ObjectError>) -> Option<T> {
    match &result {
        Ok(_) => shared.conditions.clear(&NOT_DELETED, job),
        Err(error) => {
            let detail = format!("the tables keep the space of deleted records: {error}");
            shared.conditions.raise(&NOT_DELETED, Case::new(job, &detail));
        }
    }
    result.ok()
}
