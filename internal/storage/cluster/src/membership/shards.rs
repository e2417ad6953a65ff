//! Takes the free shards that should be this broker's, and hands over those that should be another's.

use std::{convert::Infallible, time::Duration};

use ottla_records::LeaderEpoch;
use ottla_storage::{Shard, clock_numbers::lowest_epoch};
use tokio::{
    sync::{RwLockWriteGuard, watch},
    time::{sleep, timeout},
};

use super::load::load;
use crate::{
    conditions::causes::NOT_LOADED,
    incarnation::Incarnation,
    meta::{Lost, Roster, ShardSet},
    shared::{Hold, Shared, StopPhase},
};

/// How long a handover waits for a moment without parked batches.
const PARKED_MAX: Duration = Duration::from_millis(200);
/// The pause before shards are loaded again that could not be loaded.
const LOAD_PAUSE: Duration = Duration::from_secs(1);
/// Nobody serves a shard during its handover. After this time the incarnation ends, which frees all its shards.
const HANDOVER_MAX: Duration = Duration::from_secs(15);
/// How long a stopping broker waits for its pending batches while the bucket fails.
const LAST_COMMIT_MAX: Duration = Duration::from_millis(200);

async fn next_roster(rosters: &mut watch::Receiver<std::sync::Arc<Roster>>) -> std::sync::Arc<Roster> {
    // The incarnation has the sender.
    let _ = rosters.changed().await;
    rosters.borrow_and_update().clone()
}

/// Claims and loads shards.
pub(super) async fn take(shared: &Shared, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    let mut rosters = incarnation.roster.subscribe();
    // The shards that are claimed, but not served yet.
    let mut unloaded = ShardSet::EMPTY;
    rosters.mark_changed();
    loop {
        let roster = next_roster(&mut rosters).await;
        let wanted = incarnation.wanted.lock().of(&roster, shared.options.node.id);
        let is_free =
            |shard: &Shard| roster.shards.get(shard.index()).is_some_and(|(owner, _)| owner.is_none());
        let free: ShardSet = {
            let state = shared.state.lock();
            let lacking = wanted.without(&state.served);
            lacking.iter().filter(is_free).filter(|shard| state.shards[shard.index()].is_none()).collect()
        };
        if !free.is_empty() && *shared.stop_phase.borrow() == StopPhase::Serving {
            let claimed = incarnation
                .meta
                .claim(free, LeaderEpoch(lowest_epoch(shared.time.now_for_numbers())))
                .await?;
            let mut state = shared.state.lock();
            for (shard, epoch) in claimed {
                state.shards[shard.index()] = Some(Hold { epoch, tenure: None });
                unloaded.insert(shard);
            }
        }
        let unwanted = unloaded.without(&wanted);
        if !unwanted.is_empty() {
            release(shared, incarnation, unwanted).await?;
        }
        unloaded = unloaded.without(&unwanted);
        if !unloaded.is_empty() {
            unloaded = load(shared, incarnation, unloaded).await?;
        }
        if unloaded.is_empty() {
            shared.conditions.clear(&NOT_LOADED, "");
        } else {
            sleep(LOAD_PAUSE).await;
        }
    }
}

/// Hands over shards after their pending batches are committed.
pub(super) async fn hand_over(shared: &Shared, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    let mut rosters = incarnation.roster.subscribe();
    shared.forget_recalls(&ShardSet::ALL);
    loop {
        let roster = next_roster(&mut rosters).await;
        let wanted = incarnation.wanted.lock().of(&roster, shared.options.node.id);
        // `take` claims the recalled shards again, in a new epoch.
        let staying = wanted.without(&shared.due_recalls(&roster));
        let leaving = shared.state.lock().served.without(&staying);
        // Without the bucket, pending uploads would not end, and the next owner might not be able to load the shards.
        if leaving.is_empty()
            || (shared.bucket.is_down() && *shared.stop_phase.borrow() == StopPhase::Serving)
        {
            continue;
        }
        let _ = timeout(PARKED_MAX, await_parked(shared, &leaving)).await;
        shared.end_tenures(&leaving);
        let too_slow =
            |_| Lost(format!("a handover of partitions has not ended within {HANDOVER_MAX:?}").into());
        let moving =
            timeout(HANDOVER_MAX, finish_work(shared, incarnation, &leaving)).await.map_err(too_slow)??;
        shared.unload(&leaving);
        drop(moving);
        release(shared, incarnation, leaving).await?;
    }
}

/// Waits until no batch of these shards waits for the check of its transaction. A handover would refuse it.
async fn await_parked(shared: &Shared, shards: &ShardSet) {
    let has_parked =
        || shared.state.lock().logs.iter().any(|(log, it)| !it.parked.is_empty() && shards.has_log(*log));
    while has_parked() {
        sleep(Duration::from_millis(2)).await;
    }
}

/// Waits for the pending batches and changes of shards that are no longer served. The result keeps further changes out.
async fn finish_work<'a>(
    shared: &Shared,
    incarnation: &'a Incarnation,
    leaving: &ShardSet,
) -> Result<RwLockWriteGuard<'a, ()>, Lost> {
    shared.state.lock().intake.is_hurried = true;
    shared.writer.to_upload.notify_one();
    let committed =
        || shared.wait_for(|state| !state.intake.placed_bytes.keys().any(|shard| leaving.contains(*shard)));
    if *shared.stop_phase.borrow() == StopPhase::Serving {
        committed().await;
    } else if shared.unless_bucket_fails(committed()).await.is_none()
        && timeout(LAST_COMMIT_MAX, committed()).await.is_err()
    {
        // The producers of those uploads repeat them elsewhere. The other partitions must not wait for them.
        return Err(Lost("it stops, and its uploads cannot finish".into()));
    }
    shared.state.lock().intake.is_hurried = false;
    shared.await_tenures(leaving).await;
    Ok(incarnation.moving.write().await)
}

async fn release(shared: &Shared, incarnation: &Incarnation, shards: ShardSet) -> Result<(), Lost> {
    incarnation.meta.release(shards).await?;
    shared.forget_recalls(&shards);
    let mut state = shared.state.lock();
    shards.iter().for_each(|shard| state.shards[shard.index()] = None);
    drop(state);
    shared.progress.notify_waiters();
    shared.heartbeat_now.notify_one();
    Ok(())
}
