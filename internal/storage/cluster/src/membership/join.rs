//! How an incarnation becomes a member of the cluster.

use std::{convert::Infallible, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use super::{
    Previous, access, clock,
    error::JoinError,
    heartbeats::DEAD_AFTER,
    keys,
    restore::{await_other_takeover, make_groups_rejoin, may_be_unnoticed_backup, recall_loss, take_over},
    server::{Chosen, choose},
    token::check_no_bucket,
};
use crate::{
    incarnation::Incarnation,
    mark::{Mark, Standing},
    membership::Member,
    meta::{Condition, Lost, Meta},
    objects::{IncarnationId, ObjectError},
};

/// The time for one attempt. It includes the wait for a frozen predecessor.
const JOIN_MAX: Duration = Duration::from_secs(15);
/// The pause between the heartbeats of an incarnation that has its row, but does not run yet.
const KEEP_ALIVE_PAUSE: Duration = Duration::from_millis(500);
/// A broker that starts, or has lost records, stops after this many failed attempts to fence the clients.
const TAKEOVER_ATTEMPTS: usize = 3;

/// Joins with a new incarnation. At the start of the process, there is no previous one. `server` is the one to try first.
pub(super) async fn join(
    member: &Member,
    previous: Option<Previous>,
    condition: Condition,
    server: &mut usize,
) -> Result<Incarnation, JoinError> {
    let mut earlier = previous.map(|it| it.id);
    let mut takeovers_left = TAKEOVER_ATTEMPTS;
    loop {
        let id = IncarnationId((member.random.next_u64() >> 1).cast_signed());
        let chosen = choose(member, id, previous, server).await?;
        if chosen.is_outdated && await_other_takeover(&*chosen.meta.get()).await? {
            continue;
        }
        // Brokers that begin a takeover at the same moment fence each other, at any step.
        let may_repeat = chosen.is_outdated && (chosen.must_stop || previous.is_none()) && takeovers_left > 1;
        let attempt = Attempt { id, earlier, condition, was_running: previous.is_some(), may_repeat };
        match enter(member, chosen, attempt).await {
            Ok(Some(incarnation)) => return Ok(incarnation),
            Ok(None) => earlier = Some(id),
            Err(JoinError::Database(_)) if may_repeat => takeovers_left -= 1,
            Err(error) => return Err(error),
        }
    }
}

/// One attempt to join.
struct Attempt {
    id: IncarnationId,
    /// An incarnation of this process that may still have its row.
    earlier: Option<IncarnationId>,
    condition: Condition,
    was_running: bool,
    /// Whether another attempt follows a failed takeover.
    may_repeat: bool,
}

/// Joins the chosen server, and takes it over if it is outdated. `None` if another copy has written the mark first.
async fn enter(
    member: &Member,
    Chosen { meta, mark, is_outdated, must_stop }: Chosen,
    Attempt { id, earlier, condition, was_running, may_repeat }: Attempt,
) -> Result<Option<Incarnation>, JoinError> {
    let condition = if is_outdated { Condition::TakingOver } else { condition };
    let incarnation = Incarnation::new(id, meta.get());
    if !was_running {
        clock::load(&member.time, &*incarnation.meta).await?;
    }
    let must_rejoin =
        !was_running && !is_outdated && may_be_unnoticed_backup(member, &*incarnation.meta).await?;
    let too_slow = |_| Lost(format!("it did not answer within {} s", JOIN_MAX.as_secs()).into());
    timeout(JOIN_MAX, take_node_id(member, &*incarnation.meta, condition, earlier))
        .await
        .map_err(too_slow)??;
    staying_alive(&*incarnation.meta, keys::publish(member, &*incarnation.meta, id)).await??;
    if !was_running {
        staying_alive(&*incarnation.meta, keys::check(member, &*incarnation.meta)).await??;
    }
    // The cluster may have moved to a bucket. From now on, this incarnation's row prevents that.
    if member.bucket.is_database() {
        staying_alive(&*incarnation.meta, check_no_bucket(&*incarnation.meta)).await??;
    }
    // A running broker that has lost no commit goes on while the bucket is down.
    let checks_access = !member.bucket.is_database() && (is_outdated || !was_running);
    if checks_access && is_outdated {
        let apply = Box::pin(access::apply_before_takeover(member, &*incarnation.meta));
        staying_alive(&*incarnation.meta, apply).await??;
    }
    if is_outdated && let Err(error) = take_over(member, &incarnation, was_running).await {
        if may_repeat || !must_stop {
            return Err(Lost(error.to_string().into()).into());
        }
        // No condition: the broker stops.
        tracing::error!("the open transactions cannot be aborted, so restart all clients: {error}");
    }
    if must_stop {
        return Err(JoinError::Rollback);
    }
    let last_steps = async {
        if must_rejoin {
            make_groups_rejoin(member, &*incarnation.meta).await?;
        }
        let code = &member.options.takeover_code;
        if is_outdated && mark.as_ref().is_some_and(|mark| *code != Some(mark.takeover_code())) {
            incarnation.meta.begin_hold().await?;
        }
        if member.bucket.is_database() && !is_outdated {
            incarnation.meta.note_location().await?;
        }
        if !is_outdated {
            recall_loss(member, &*incarnation.meta).await?;
        }
        secure_mark(member, &incarnation, mark, is_outdated).await
    };
    match staying_alive(&*incarnation.meta, last_steps).await?? {
        Ok(false) => Ok(None),
        Err(error) if is_outdated || !was_running => Err(error.into()),
        // A running broker goes on while the bucket is down.
        Ok(true) | Err(_) => {
            if checks_access {
                staying_alive(&*incarnation.meta, Box::pin(access::catch_up(member, &incarnation))).await??;
            }
            meta.keep();
            Ok(Some(incarnation))
        }
    }
}

/// Sends heartbeats during `steps`. With a distant database, the other brokers would fence this one before it runs.
async fn staying_alive<T>(meta: &dyn Meta, steps: impl Future<Output = T>) -> Result<T, Lost> {
    let heartbeats = async {
        loop {
            sleep(KEEP_ALIVE_PAUSE).await;
            meta.keep_alive().await?;
        }
    };
    tokio::select! {
        biased;
        result = steps => Ok(result),
        Err::<Infallible, _>(lost) = heartbeats => Err(lost),
    }
}

/// Ensures that a living broker of this database has written the mark, so that other copies lack it from now on. The inner
/// result is `false` if another copy was first. The incarnation has made a commit in any case.
async fn secure_mark(
    member: &Member,
    incarnation: &Incarnation,
    mark: Option<Mark>,
    is_outdated: bool,
) -> Result<Result<bool, ObjectError>, Lost> {
    let mark = match mark {
        Some(mark) if is_outdated || !mark.is_kept_by(&incarnation.meta.roster().await?) => mark,
        _ => return incarnation.commit(&[]).await.map(|_| Ok(true)),
    };
    match mark.renew(&member.bucket, incarnation).await? {
        Ok(false) => match Mark::read(&member.bucket, 2).await {
            Ok(new) => Ok(Ok(new.standing(&*incarnation.meta).await? == Standing::Current)),
            Err(error) => Ok(Err(error)),
        },
        renewed => Ok(renewed),
    }
}

/// Adds the broker's row. An earlier incarnation with its node id is fenced, unless it still sends heartbeats.
async fn take_node_id(
    member: &Member,
    meta: &dyn Meta,
    condition: Condition,
    previous: Option<IncarnationId>,
) -> Result<(), JoinError> {
    let node = &member.options.node;
    let mut watched: Option<(IncarnationId, i64, Instant)> = None;
    while !meta.join(node, condition).await? {
        let Some(other) = meta.roster().await?.brokers.into_iter().find(|row| row.node.id == node.id) else {
            continue;
        };
        // The other incarnation may be an earlier attempt of this broker, whose call has arrived late.
        watched.take_if(|(incarnation, ..)| *incarnation != other.incarnation);
        let (_, heartbeat, since) =
            *watched.get_or_insert((other.incarnation, other.heartbeat, Instant::now()));
        let is_over = !other.is_connected || Some(other.incarnation) == previous;
        // The last heartbeat of a dead broker may arrive late too, so only a second one counts.
        if !is_over && other.heartbeat > heartbeat + 1 {
            return Err(JoinError::NodeId(node.id));
        } else if is_over || since.elapsed() >= DEAD_AFTER {
            // A full disk refuses each attempt at once.
            if !meta.fence(other.incarnation, other.heartbeat).await? {
                sleep(Duration::from_millis(250)).await;
            }
        } else {
            sleep(Duration::from_millis(100)).await;
        }
    }
    Ok(())
}
