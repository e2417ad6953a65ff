//! The heartbeat of this broker, and its verdicts on the others.
//!
//! A wrong verdict costs a short stall and never data, because the database decides who may write.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    future::pending,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_health::catalogue::{
    BROKER_DOES_NOT_ANSWER, BROKER_LOST, BROKER_WITHDRAWN, DATABASE_QUEUE_GROWS, LEFT_CLUSTER,
};
use ottla_storage::{ClusterView, Leader, Versions, conditions::Case};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout_at},
};

use super::health::Health;
use crate::{
    conditions::broker_subject,
    incarnation::Incarnation,
    membership::Member,
    meta::{BrokerRow, Condition, Lost, Roster},
    objects::IncarnationId,
};

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// The least time between two heartbeats, however many hints come.
const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_millis(10);
/// A broker whose heartbeat stands still for this long is dead.
pub(super) const DEAD_AFTER: Duration = Duration::from_secs(3);
/// How long the lease lasts, from the start of a successful heartbeat. Another broker may count up to one interval of silence too much.
pub(super) const LEASE: Duration = DEAD_AFTER.saturating_sub(HEARTBEAT_INTERVAL);
/// If a heartbeat takes this much longer than twice the quickest one, the database may be slow for all brokers.
const SLOW_HEARTBEAT: Duration = Duration::from_millis(200);
/// The silence of others then counts this many times less.
const SLOW_DIVISOR: u32 = 8;
/// An incarnation ends when its own heartbeats fail for this long. By then, the others have fenced it if they can.
const GIVE_UP_AFTER: Duration = Duration::from_millis(3500);
/// A new incarnation judges nobody for this long. After a restart of the database, the others need a moment to return.
const GRACE: Duration = Duration::from_secs(1);
/// A dead broker that still has its row after this time is reported.
const UNFENCED_MAX: Duration = Duration::from_secs(15);
/// An incarnation of this age shows that the error has passed. A database may take heartbeats, and refuse other writes.
const STABLE_AFTER: Duration = Duration::from_secs(30);

/// A broker that seems dead, and for how long its heartbeat has stood still.
type Suspect = (BrokerRow, Duration);

/// Sends heartbeats, reads the roster, and fences dead brokers.
pub(super) async fn heartbeat(
    member: &Member,
    incarnation: &Incarnation,
    health: &Health,
    last_heartbeat: &mut Instant,
) -> Result<Infallible, Lost> {
    let (suspects, found) = watch::channel(Vec::new());
    tokio::select! {
        biased;
        lost = watch_others(member, incarnation, health, last_heartbeat, suspects) => lost,
        lost = fence_suspects(member, incarnation, found) => lost,
    }
}

async fn watch_others(
    member: &Member,
    incarnation: &Incarnation,
    health: &Health,
    last_heartbeat: &mut Instant,
    suspects: watch::Sender<Vec<Suspect>>,
) -> Result<Infallible, Lost> {
    let born = Instant::now();
    let mut quickest = GIVE_UP_AFTER;
    // The last heartbeat of each other broker, and for how long this one has watched it stand still.
    let mut silences: BTreeMap<IncarnationId, (i64, Duration)> = BTreeMap::new();
    loop {
        let began = Instant::now();
        let too_slow = |_| Lost(format!("the database has not answered for {GIVE_UP_AFTER:?}").into());
        let condition = health.condition(member);
        incarnation.heartbeats_begun.fetch_add(1, Ordering::SeqCst);
        let calls =
            async { tokio::try_join!(incarnation.meta.heartbeat(condition), incarnation.meta.roster()) };
        let ((), roster) = timeout_at(began + GIVE_UP_AFTER, calls).await.map_err(too_slow)??;
        member.lease.extend_to(began + LEASE);
        incarnation.heartbeats_done.send_modify(|done| *done += 1);
        quickest = quickest.min(began.elapsed());
        let divisor = if began.elapsed() <= 2 * quickest + SLOW_HEARTBEAT { 1 } else { SLOW_DIVISOR };
        let watched = (began - *last_heartbeat).min(HEARTBEAT_INTERVAL) / divisor;
        *last_heartbeat = began;
        let roster = Arc::new(roster);
        publish(member, incarnation, &roster);
        // Its pending uploads would hold up a handover for ever.
        if condition == Condition::Withdrawn
            && member.bucket.is_failing()
            && roster.shards.iter().any(|(owner, _)| *owner == Some(incarnation.id))
            && roster.brokers.iter().any(|row| row.condition == Condition::Proven)
        {
            return Err(Lost("it cannot reach the bucket, but other brokers can".into()));
        }

        silences.retain(|other, _| roster.brokers.iter().any(|row| row.incarnation == *other));
        let mut dead = Vec::new();
        for row in roster.brokers.iter().filter(|row| row.incarnation != incarnation.id) {
            let (heartbeat, silence) =
                silences.entry(row.incarnation).or_insert((row.heartbeat - 1, Duration::ZERO));
            *silence = if *heartbeat == row.heartbeat { *silence + watched } else { Duration::ZERO };
            *heartbeat = row.heartbeat;
            if *silence < DEAD_AFTER && row.is_connected {
                member.conditions.retain(&BROKER_LOST, &|case| case.subject != broker_subject(row.node.id));
            } else if born.elapsed() >= GRACE {
                dead.push((row.clone(), *silence));
            }
        }
        suspects.send_replace(dead);
        measure(member, &roster, born.elapsed());
        tokio::select! {
            biased;
            hint = incarnation.meta.hint() => hint?,
            () = member.status.heartbeat_now.notified() => {}
            () = sleep_until(began + HEARTBEAT_INTERVAL) => {}
        }
        sleep_until(began + HEARTBEAT_INTERVAL_MIN).await;
    }
}

async fn fence_suspects(
    member: &Member,
    incarnation: &Incarnation,
    mut found: watch::Receiver<Vec<Suspect>>,
) -> Result<Infallible, Lost> {
    while found.changed().await.is_ok() {
        let suspects = found.borrow_and_update().clone();
        if !suspects.is_empty() {
            // This broker and its primary may be the ones that are cut off. After a fence, its clients would forget the others.
            incarnation.meta.reach_standby().await?;
        }
        for (row, silence) in suspects {
            let detail = match incarnation.meta.fence(row.incarnation, row.heartbeat).await? {
                true if row.condition != Condition::Stopping => "others take over its partitions",
                false if silence >= UNFENCED_MAX => {
                    "the database has refused to fence it, which delays the takeover"
                }
                _ => continue,
            };
            member.conditions.raise(&BROKER_LOST, Case::new(&broker_subject(row.node.id), &detail));
        }
    }
    pending().await
}

/// Deletes the row of an incarnation that has stopped sending heartbeats.
pub(crate) async fn fence_itself(incarnation: &Incarnation) -> Result<(), Lost> {
    for row in incarnation.meta.roster().await?.brokers.iter().filter(|row| row.incarnation == incarnation.id)
    {
        incarnation.meta.fence(incarnation.id, row.heartbeat).await?;
    }
    Ok(())
}

/// Updates the conditions that need no timer of their own. `age` is that of the incarnation.
fn measure(member: &Member, roster: &Roster, age: Duration) {
    if age >= STABLE_AFTER {
        member.conditions.clear(&LEFT_CLUSTER, "");
    }
    // Metadata hides such a broker, so `ottla doctor` cannot ask it.
    let is_withdrawn =
        |row: &&BrokerRow| row.condition == Condition::Withdrawn && row.node.id != member.options.node.id;
    let case = |row: &BrokerRow| {
        Case::new(&broker_subject(row.node.id), &"its advertised address or its access to the bucket fails")
    };
    member.conditions.set(&BROKER_WITHDRAWN, roster.brokers.iter().filter(is_withdrawn).map(case).collect());
    member.conditions.set(&BROKER_DOES_NOT_ANSWER, member.peers.silent_brokers(roster));
    let queue = member.database.has_long_queue().then(|| Case::of_broker(&"a listener holds it up"));
    member.conditions.set(&DATABASE_QUEUE_GROWS, Vec::from_iter(queue));
}

fn publish(member: &Member, incarnation: &Incarnation, roster: &Arc<Roster>) {
    // Most heartbeats change nothing that the view shows.
    let old = incarnation.roster.send_replace(roster.clone());
    let is_same = |(old, new): (&BrokerRow, &BrokerRow)| old.incarnation == new.incarnation;
    if (old.versions, old.brokers.len()) == (roster.versions, roster.brokers.len())
        && old.brokers.iter().zip(&roster.brokers).all(is_same)
        && old.shards == roster.shards
    {
        return;
    }
    // Clients must not hear of a repair.
    let brokers = || roster.brokers.iter().filter(|row| row.node.id >= 0);
    let node_of = |owner| brokers().find(|row| Some(row.incarnation) == owner).map(|row| row.node.id);
    let view = ClusterView {
        nodes: brokers().map(|row| row.node.clone()).collect(),
        leaders: roster
            .shards
            .iter()
            .map(|(owner, epoch)| Leader { node: node_of(*owner), epoch: *epoch })
            .collect(),
        versions: Versions { incarnation: incarnation.id.0.cast_unsigned(), ..roster.versions },
        is_outdated: false,
    };
    member.moves.note_leaders(&view);
    member.status.view.send_replace(Arc::new(view));
}
