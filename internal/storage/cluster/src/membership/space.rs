//! Frees space in the database of a cluster without a bucket, and keeps retention working when it is full. The owner of the
//! first shard does this for the cluster.

use std::{convert::Infallible, future::pending, time::Duration};

use ottla_health::catalogue::{DATABASE_LACKS_RESERVE, OBJECTS_NOT_DELETED};
use ottla_storage::conditions::Case;
use tokio::time::{Instant, sleep};

use crate::{membership::Member, meta::Lost, objects::ObjectError};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before each attempt to get the reserve back. A failed one fills the disk for a moment.
const RENEWAL_PAUSE: Duration = Duration::from_secs(15);
const TIDY_INTERVAL: Duration = Duration::from_secs(60);

pub(super) async fn watch(member: &Member) -> Result<Infallible, Lost> {
    if !member.bucket.is_database() {
        return pending().await;
    }
    tokio::select! {
        biased;
        lost = await_stuck_uploads(member) => Err(lost),
        never = keep_reserve(member) => Ok(never),
        never = keep_reclaiming(member) => Ok(never),
    }
}

/// Retention waits for the pending batches of a log, and only the end of the incarnation takes their offsets back.
async fn await_stuck_uploads(member: &Member) -> Lost {
    let has_uploads = || member.state.read().logs.all().values().any(|it| it.awaits_upload());
    while !(member.database.is_full() && has_uploads()) {
        sleep(CHECK_INTERVAL).await;
    }
    Lost::disk_full()
}

async fn keep_reclaiming(member: &Member) -> Infallible {
    loop {
        let is_keeper = member.state.read().is_keeper();
        let pause = match is_keeper {
            true => report(member, "truncation", member.bucket.objects.reclaim().await),
            false => None,
        };
        sleep(pause.unwrap_or(CHECK_INTERVAL)).await;
    }
}

/// Also tidies the tables. Both jobs may shrink the same table, and need a connection of their own.
async fn keep_reserve(member: &Member) -> Infallible {
    let database = &member.database;
    let mut tidied_at = Instant::now();
    loop {
        sleep(CHECK_INTERVAL).await;
        if database.is_full() {
            sleep(RENEWAL_PAUSE).await;
        } else if member.state.read().is_keeper() && tidied_at.elapsed() >= TIDY_INTERVAL {
            report(member, "vacuum", member.bucket.objects.tidy().await);
            tidied_at = Instant::now();
        }
        if member.state.read().is_keeper()
            && let Err(error) = database.keep_reserve().await
        {
            member.conditions.raise(&DATABASE_LACKS_RESERVE, Case::of_broker(&error));
            sleep(RENEWAL_PAUSE).await;
        } else {
            member.conditions.clear(&DATABASE_LACKS_RESERVE, "");
        }
    }
}

fn report<T>(member: &Member, job: &str, result: Result<T, ObjectError>) -> Option<T> {
    match &result {
        Ok(_) => member.conditions.clear(&OBJECTS_NOT_DELETED, job),
        Err(error) => {
            let detail = format!("the tables keep the space of deleted records: {error}");
            member.conditions.raise(&OBJECTS_NOT_DELETED, Case::new(job, &detail));
        }
    }
    result.ok()
}
