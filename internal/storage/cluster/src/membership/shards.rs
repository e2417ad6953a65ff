//! Takes the free shards that should be this broker's, and hands over those that should be another's.

use std::{convert::Infallible, time::Duration};

use ottla_health::catalogue::PARTITIONS_NOT_LOADED;
use ottla_records::LeaderEpoch;
use ottla_storage::{Shard, Tenure, clock_numbers::lowest_epoch};
use tokio::{
    sync::{RwLockWriteGuard, watch},
    time::{sleep, timeout},
};

use super::load::load;
use crate::{
    incarnation::Incarnation,
    membership::Member,
    meta::{Lost, Roster, ShardSet},
    state::State,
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
pub(super) async fn take(member: &Member, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    let mut rosters = incarnation.roster.subscribe();
    // The shards that are claimed, but not served yet.
    let mut unloaded = ShardSet::EMPTY;
    rosters.mark_changed();
    loop {
        let roster = next_roster(&mut rosters).await;
        let wanted = incarnation.wanted.lock().of(&roster, member.options.node.id);
        let is_free =
            |shard: &Shard| roster.shards.get(shard.index()).is_some_and(|(owner, _)| owner.is_none());
        let free: ShardSet = {
            let state = member.state.read();
            wanted.iter().filter(is_free).filter(|shard| state.shards.held_epoch(*shard).is_none()).collect()
        };
        if !free.is_empty() && member.status.is_serving() {
            let claimed = incarnation
                .meta
                .claim(free, LeaderEpoch(lowest_epoch(member.time.now_for_numbers())))
                .await?;
            member.state.claim(&claimed);
            claimed.iter().for_each(|(shard, _)| unloaded.insert(*shard));
        }
        let unwanted = unloaded.without(&wanted);
        if !unwanted.is_empty() {
            release(member, incarnation, unwanted).await?;
        }
        unloaded = unloaded.without(&unwanted);
        if !unloaded.is_empty() {
            unloaded = load(member, incarnation, unloaded).await?;
        }
        if unloaded.is_empty() {
            member.conditions.clear(&PARTITIONS_NOT_LOADED, "");
        } else {
            sleep(LOAD_PAUSE).await;
        }
    }
}

/// Hands over shards after their pending batches are committed.
pub(super) async fn hand_over(member: &Member, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    let mut rosters = incarnation.roster.subscribe();
    member.follower.forget_recalls(&ShardSet::ALL);
    loop {
        let roster = next_roster(&mut rosters).await;
        let wanted = incarnation.wanted.lock().of(&roster, member.options.node.id);
        // `take` claims the recalled shards again, in a new epoch.
        let staying = wanted.without(&member.follower.due_recalls(&roster));
        let leaving = member.state.read().shards.served().without(&staying);
        // Without the bucket, pending uploads would not end, and the next owner might not be able to load the shards.
        if leaving.is_empty() || (member.bucket.is_down() && member.status.is_serving()) {
            continue;
        }
        let _ = timeout(PARKED_MAX, await_parked(&member.state, &leaving)).await;
        member.state.end_tenures(&leaving);
        let too_slow =
            |_| Lost(format!("a handover of partitions has not ended within {HANDOVER_MAX:?}").into());
        let moving =
            timeout(HANDOVER_MAX, finish_work(member, incarnation, &leaving)).await.map_err(too_slow)??;
        member.state.unload(&leaving);
        drop(moving);
        release(member, incarnation, leaving).await?;
    }
}

/// Waits until no batch of these shards waits for the check of its transaction. A handover would refuse it.
async fn await_parked(state: &State, shards: &ShardSet) {
    let has_parked = || state.read().pending.parked().any(|(log, _)| shards.has_log(log));
    while has_parked() {
        sleep(Duration::from_millis(2)).await;
    }
}

/// Waits until the engine has dropped the ended tenures of these shards.
pub(super) async fn await_tenures(state: &State, shards: &ShardSet) {
    let is_held = || {
        let state = state.read();
        shards.iter().filter_map(|shard| state.shards.tenure(shard)).any(Tenure::is_held)
    };
    while is_held() {
        sleep(Duration::from_millis(2)).await;
    }
}

/// Waits for the pending batches and changes of shards that are no longer served. The result keeps further changes out.
async fn finish_work<'a>(
    member: &Member,
    incarnation: &'a Incarnation,
    leaving: &ShardSet,
) -> Result<RwLockWriteGuard<'a, ()>, Lost> {
    member.state.set_hurried(true);
    let committed = || member.state.wait_for(|state| !state.pending.has_batches_of(leaving));
    if member.status.is_serving() {
        committed().await;
    } else if member.bucket.unless_failing(committed()).await.is_none()
        && timeout(LAST_COMMIT_MAX, committed()).await.is_err()
    {
        // The producers of those uploads repeat them elsewhere. The other partitions must not wait for them.
        return Err(Lost("it stops, and its uploads cannot finish".into()));
    }
    member.state.set_hurried(false);
    await_tenures(&member.state, leaving).await;
    Ok(incarnation.moving.write().await)
}

async fn release(member: &Member, incarnation: &Incarnation, shards: ShardSet) -> Result<(), Lost> {
    incarnation.meta.release(shards).await?;
    member.follower.forget_recalls(&shards);
    member.state.release(&shards);
    Ok(())
}
