//! The incarnations of a broker. Each one joins the cluster, runs all background work, and ends at the first lost call.
//!
//! | module | contents |
//! |---|---|
//! | `join`, `error` | becoming a member, with a node id |
//! | `token` | the identity of the bucket |
//! | `server` | which server of the database to join |
//! | `owner` | which copy of the database may use the bucket unasked |
//! | `standby` | whether a failover can lose records |
//! | `last_commit` | the file that exposes a snapshot of a database without a bucket |
//! | `restore` | taking over after a restore |
//! | `access`, `revocations` | the bucket's list of users and ACLs, and the access that a restore must not bring back |
//! | `gaps` | the offsets that the logs skip after a restore |
//! | `heartbeats` | showing that this broker is alive, and fencing those that are not |
//! | `lease` | until when no other broker fences this one |
//! | `busy` | heartbeats while the storage's thread is busy |
//! | `clock` | the database's clock, and the last known time |
//! | `database` | the conditions of a database that takes no records |
//! | `health` | tests of the bucket |
//! | `space` | a full database without a bucket |
//! | `balance` | reports of traffic, and plans |
//! | `together` | the shards that one broker must own together |
//! | `shards` | taking shards and handing them over |
//! | `load` | reading the logs of a shard |

mod access;
mod balance;
mod busy;
mod clock;
mod database;
mod error;
mod gaps;
mod health;
mod heartbeats;
mod join;
mod keys;
mod last_commit;
mod lease;
mod load;
mod owner;
mod restore;
mod revocations;
mod server;
mod shards;
mod space;
mod standby;
mod together;
mod token;

use std::{
    convert::Infallible,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_health::catalogue::LEFT_CLUSTER;
use ottla_storage::{
    ClusterView, Random, TimeJudge,
    conditions::{Case, Conditions},
};
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep, timeout},
};

pub use self::error::JoinError;
use self::health::Health;
pub(crate) use self::{
    access::{AccessWaiters, back_up_access},
    heartbeats::fence_itself,
    lease::Lease,
    owner::needs_takeover,
    standby::check_standby,
    token::{TOKEN_KEY, check_bucket},
};
use crate::{
    bucket::Bucket,
    incarnation::Incarnation,
    mark,
    meta::{Database, Lost, ShardSet},
    objects::IncarnationId,
    options::{Options, StateStores},
    peers::{self, Peers},
    read::Follower,
    state::State,
    status::{Status, StopPhase},
    upkeep::{self, Upkeep},
    write::{self, Moves, Writer},
};

/// The pause between two attempts to join again.
const JOIN_PAUSE: Duration = Duration::from_millis(200);
/// The shortest time between the starts of two incarnations.
const INCARNATION_MIN: Duration = Duration::from_secs(1);
/// A broker without an incarnation names no leaders after this long without a heartbeat.
const OUTDATED_AFTER: Duration = Duration::from_secs(3);
/// How long a broker that was silent sends clients away before it joins again.
///
/// Those clients all ask for metadata at once, so the partitions must not return at that moment. If librdkafka learns of a move
/// and of its reversal within milliseconds, it can keep the wrong leader until the next move (`rd_kafka_toppar_broker_update`).
const RETURN_PAUSE: Duration = Duration::from_millis(500);
/// How long a closing broker tries to delete its row. Otherwise, the others do it.
const FAREWELL_MAX: Duration = Duration::from_secs(2);
/// The subject of the case for failed attempts to join.
const JOINING: &str = "next membership";

/// The parts of the storage that a broker uses to join, to send heartbeats and to move shards.
pub(crate) struct Member {
    pub(crate) options: Options,
    pub(crate) state: Arc<State>,
    pub(crate) status: Arc<Status>,
    pub(crate) bucket: Arc<Bucket>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) time: Arc<TimeJudge>,
    pub(crate) database: Arc<dyn Database>,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) conditions: Conditions,
    pub(crate) moves: Arc<Moves>,
    pub(crate) follower: Arc<Follower>,
    pub(crate) stores: Box<dyn StateStores>,
    pub(crate) lease: Arc<Lease>,
    pub(crate) access_waiters: AccessWaiters,
    /// The shards that this broker offers to own together.
    pub(crate) together: watch::Sender<ShardSet>,
}

/// The facts that the next incarnation needs about this one.
#[derive(Clone, Copy)]
struct Previous {
    id: IncarnationId,
    /// The number of its last commit with batches.
    commits: i64,
    /// The number of its last commit of any kind.
    last_commit: i64,
    last_heartbeat: Instant,
}

/// Runs one incarnation after another until the storage closes. Reports the outcome of the first attempt to join.
pub(crate) async fn live(
    member: &Member,
    writer: &Writer,
    upkeep: &Upkeep,
    started: oneshot::Sender<Result<(), JoinError>>,
) {
    let health = Health::default();
    let incarnations = async {
        let mut server = 0;
        let mut incarnation = match join::join(member, None, health.condition(member), &mut server).await {
            Ok(incarnation) => incarnation,
            Err(error) => return drop(started.send(Err(error))),
        };
        let _ = started.send(Ok(()));
        loop {
            let began = Instant::now();
            let previous = run(member, writer, upkeep, incarnation, &health).await;
            // A fault that ends each incarnation at once must not flood the database and the log.
            tokio::time::sleep_until(began + INCARNATION_MIN).await;
            incarnation = match join_again(member, previous, &health, &mut server).await {
                Ok(incarnation) => incarnation,
                Err(error) => return (writer.tasks.faults)(&error.to_string()),
            };
        }
    };
    tokio::select! {
        biased;
        () = member.status.reached(StopPhase::Closing) => {}
        () = incarnations => {}
        never = health.watch(member) => match never {},
        never = database::report(&*member.database, &member.conditions) => match never {},
    }
    if let Some(incarnation) = member.state.incarnation() {
        if !member.bucket.is_failing() {
            let _ =
                timeout(FAREWELL_MAX / 2, mark::leave(&member.bucket, &*member.database, &incarnation)).await;
        }
        let _ = timeout(FAREWELL_MAX / 2, last_commit::leave(member, &incarnation)).await;
        let _ = timeout(FAREWELL_MAX, heartbeats::fence_itself(&incarnation)).await;
        end(member);
    }
}

/// Does the work of an incarnation until it ends.
async fn run(
    member: &Member,
    writer: &Writer,
    upkeep: &Upkeep,
    incarnation: Incarnation,
    health: &Health,
) -> Previous {
    let incarnation = Arc::new(incarnation);
    let Member { state, bucket, time, .. } = member;
    state.join(incarnation.clone());
    member.peers.set_incarnation(Some(incarnation.clone()));
    let mut last_heartbeat = Instant::now();
    // Boxes keep the future of the task small.
    let Err(lost): Result<Infallible, Lost> = tokio::select! {
        biased;
        lost = Box::pin(heartbeats::heartbeat(member, &incarnation, health, &mut last_heartbeat)) => lost,
        lost = Box::pin(busy::answer_probes(&incarnation.meta, &member.lease)) => lost,
        lost = incarnation.meta.watch_server() => lost,
        lost = Box::pin(mark::keep(bucket, &*member.database, &incarnation)) => lost,
        lost = Box::pin(owner::keep(member, &incarnation)) => lost,
        lost = Box::pin(access::keep(member, &incarnation)) => lost,
        lost = Box::pin(last_commit::keep(member, &incarnation)) => lost,
        lost = Box::pin(write::commit_objects(state, &writer.cache, &**time, &incarnation)) => lost,
        lost = Box::pin(write::upload_objects(writer, &incarnation)) => lost,
        lost = Box::pin(write::measure_upload_limit(bucket, &incarnation)) => lost,
        lost = Box::pin(write::follow_transactions(writer, &incarnation)) => lost,
        lost = Box::pin(write::relay_batches(writer, &incarnation)) => lost,
        lost = Box::pin(together::offer(&member.together, &member.status, &incarnation)) => lost,
        lost = Box::pin(shards::take(member, &incarnation)) => lost,
        lost = Box::pin(load::retry_withheld(member, &incarnation)) => lost,
        lost = Box::pin(shards::hand_over(member, &incarnation)) => lost,
        lost = Box::pin(peers::run(&member.peers, &writer.cache, &incarnation)) => lost,
        lost = Box::pin(balance::run(state, &member.options, &incarnation)) => lost,
        lost = Box::pin(clock::keep(time, &*incarnation.meta)) => lost,
        lost = Box::pin(space::watch(member)) => lost,
        lost = Box::pin(upkeep::run(upkeep, &incarnation)) => lost,
    };
    report_absence(member, "", &lost.to_string());
    end(member);
    shards::await_tenures(state, &ShardSet::ALL).await;
    state.release(&ShardSet::ALL);
    Previous {
        id: incarnation.id,
        commits: incarnation.acknowledged_commits.load(Ordering::Relaxed),
        last_commit: incarnation.last_commit().await,
        last_heartbeat,
    }
}

/// Another error begins a new case, so that the log shows it. Clients may be unable to ask this broker.
fn report_absence(member: &Member, subject: &str, why: &str) {
    let case = member.bucket.with_doctor(Case::new(subject, &why));
    member.conditions.retain(&LEFT_CLUSTER, &|old| old.subject != subject || old.detail == case.detail);
    member.conditions.raise(&LEFT_CLUSTER, case);
}

/// Fails the incarnation's calls to other brokers, and [forgets](State::end_incarnation) its state.
fn end(member: &Member) {
    member.lease.end();
    member.peers.set_incarnation(None);
    member.state.end_incarnation(member.options.node.id);
}

/// Tries to join until that succeeds, or can never succeed.
async fn join_again(
    member: &Member,
    previous: Previous,
    health: &Health,
    server: &mut usize,
) -> Result<Incarnation, JoinError> {
    let attempts = async {
        if previous.last_heartbeat.elapsed() >= OUTDATED_AFTER {
            sleep(RETURN_PAUSE).await;
        }
        loop {
            match join::join(member, Some(previous), health.condition(member), server).await {
                Err(error @ (JoinError::Database(_) | JoinError::Bucket(_))) => {
                    report_absence(member, JOINING, &format!("cannot join the cluster yet: {error}"));
                }
                joined => {
                    member.conditions.clear(&LEFT_CLUSTER, JOINING);
                    return joined.inspect(|_| tracing::info!("this broker has joined the cluster again"));
                }
            }
            sleep(JOIN_PAUSE).await;
        }
    };
    let outdate = async {
        tokio::time::sleep_until(previous.last_heartbeat + OUTDATED_AFTER).await;
        member.status.view.send_modify(|view| {
            *view = Arc::new(ClusterView { is_outdated: true, ..ClusterView::clone(view) })
        });
        std::future::pending().await
    };
    tokio::select! {
        biased;
        joined = attempts => joined,
        never = outdate => never,
    }
}
