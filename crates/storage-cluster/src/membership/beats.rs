//! The beat of this broker, and its verdicts on the others.
//!
//! A wrong verdict costs a short stall and never data, because the database decides who may write.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_storage::{ClusterView, Leader, Versions};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::health::Health;
use crate::{
    meta::{BrokerRow, Condition, Lost, Roster},
    objects::LifeId,
    shared::{Life, Shared},
};

const BEAT_INTERVAL: Duration = Duration::from_millis(500);
/// The least time between two beats, however many hints come.
const BEAT_INTERVAL_MIN: Duration = Duration::from_millis(10);
/// A broker whose beat stands still for this long is dead.
pub(super) const DEAD_AFTER: Duration = Duration::from_secs(3);
/// While its own beats take longer, a broker does not count the silence of others: the database may be slow for all.
const SLOW_BEAT: Duration = Duration::from_millis(200);
/// A life ends when its own beats fail for this long. By then, the others have fenced it if they can.
const GIVE_UP_AFTER: Duration = Duration::from_millis(3500);
/// A new life judges nobody for this long. After a restart of the database, the others need a moment to return.
const GRACE: Duration = Duration::from_secs(1);

/// Beats, reads the roster, and fences dead brokers.
pub(super) async fn beat(
    shared: &Shared,
    life: &Life,
    health: &Health,
    last_beat: &mut Instant,
) -> Result<Infallible, Lost> {
    let born = Instant::now();
    // The last beat of each other broker, and for how long this one has watched it stand still.
    let mut silences: BTreeMap<LifeId, (i64, Duration)> = BTreeMap::new();
    loop {
        let began = Instant::now();
        let too_slow = |_| Lost(format!("the database has not answered for {GIVE_UP_AFTER:?}").into());
        let condition = health.condition(shared);
        life.beats_begun.fetch_add(1, Ordering::SeqCst);
        let calls = async { tokio::try_join!(life.meta.beat(condition), life.meta.roster()) };
        let ((), roster) = timeout_at(began + GIVE_UP_AFTER, calls).await.map_err(too_slow)??;
        life.beats_done.fetch_add(1, Ordering::SeqCst);
        shared.progress.notify_waiters();
        let watched = if began.elapsed() <= SLOW_BEAT {
            (began - *last_beat).min(BEAT_INTERVAL)
        } else {
            Duration::ZERO
        };
        *last_beat = began;
        let roster = Arc::new(roster);
        publish(shared, life, &roster);
        // Its pending uploads would hold up a handover for ever.
        if condition == Condition::Withdrawn
            && roster.shards.iter().any(|(owner, _)| *owner == Some(life.id))
            && roster.brokers.iter().any(|row| row.condition == Condition::Proven)
        {
            return Err(Lost("it cannot reach the bucket, but other brokers can".into()));
        }

        silences.retain(|other, _| roster.brokers.iter().any(|row| row.life == *other));
        for row in roster.brokers.iter().filter(|row| row.life != life.id) {
            let (beat, silence) = silences.entry(row.life).or_insert((row.beat - 1, Duration::ZERO));
            *silence = if *beat == row.beat { *silence + watched } else { Duration::ZERO };
            *beat = row.beat;
            if (*silence >= DEAD_AFTER || !row.is_connected)
                && born.elapsed() >= GRACE
                && timeout_at(began + GIVE_UP_AFTER, life.meta.fence(row.life, row.beat))
                    .await
                    .map_err(too_slow)??
            {
                tracing::warn!(
                    "broker {} has lost touch with the database, so others take over its partitions",
                    row.node.id
                );
            }
        }
        tokio::select! {
            biased;
            hint = life.meta.hint() => hint?,
            () = shared.to_beat.notified() => {}
            () = sleep_until(began + BEAT_INTERVAL) => {}
        }
        sleep_until(began + BEAT_INTERVAL_MIN).await;
    }
}

/// Deletes the row of a life that has stopped beating.
pub(super) async fn fence_itself(life: &Life) -> Result<(), Lost> {
    for row in life.meta.roster().await?.brokers.iter().filter(|row| row.life == life.id) {
        life.meta.fence(life.id, row.beat).await?;
    }
    Ok(())
}

fn publish(shared: &Shared, life: &Life, roster: &Arc<Roster>) {
    // Most beats change nothing that the view shows.
    let old = life.roster.send_replace(roster.clone());
    let is_same = |(old, new): (&BrokerRow, &BrokerRow)| old.life == new.life;
    if (old.versions, old.brokers.len()) == (roster.versions, roster.brokers.len())
        && old.brokers.iter().zip(&roster.brokers).all(is_same)
        && old.shards == roster.shards
    {
        return;
    }
    let node_of = |owner| roster.brokers.iter().find(|row| Some(row.life) == owner).map(|row| row.node.id);
    let view = ClusterView {
        nodes: roster.brokers.iter().map(|row| row.node.clone()).collect(),
        leaders: roster
            .shards
            .iter()
            .map(|(owner, epoch)| Leader { node: node_of(*owner), epoch: *epoch })
            .collect(),
        versions: Versions { life: life.id.0.cast_unsigned(), ..roster.versions },
        is_outdated: false,
    };
    shared.view.send_replace(Arc::new(view));
}
