//! The lives of a broker. Each one joins the cluster, runs all background work, and ends at the first lost call.
//!
//! | module | contents |
//! |---|---|
//! | `join` | becoming a member: the node id, and the identity of the bucket |
//! | `server` | which server of the database to join |
//! | `mark` | the object that tells copies of the database apart |
//! | `restore` | taking over after a restore |
//! | `beats` | showing that this broker lives, and fencing those that do not |
//! | `health` | tests of the bucket |
//! | `assignment` | which broker should have which shard |
//! | `shards` | taking shards and handing them over |
//! | `load` | reading the logs of a shard |

mod assignment;
mod beats;
mod health;
mod join;
mod load;
pub(crate) mod mark;
mod restore;
mod server;
mod shards;

use std::{
    convert::Infallible,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_storage::ClusterView;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

pub(crate) use self::assignment::{assign, log_shards};
use self::health::Health;
pub use self::join::JoinError;
pub(crate) use self::join::{TOKEN_KEY, check_bucket};
use crate::{
    meta::{Condition, Lost, ShardSet},
    objects::LifeId,
    shared::{Course, Life, Shared},
    upkeep, write,
};

/// The pause between two attempts to join again.
const JOIN_PAUSE: Duration = Duration::from_millis(200);
/// The shortest time between the starts of two lives.
const LIFE_MIN: Duration = Duration::from_secs(1);
/// A broker without a life sends clients away after this long without a beat.
const OUTDATED_AFTER: Duration = Duration::from_secs(3);
/// How long a closing broker tries to delete its row. Otherwise, the others do it.
const FAREWELL_MAX: Duration = Duration::from_secs(2);

/// The facts that the next life needs about this one.
#[derive(Clone, Copy)]
struct Previous {
    id: LifeId,
    /// The number of its last commit with batches.
    commits: i64,
    last_beat: Instant,
}

/// Runs one life after another until the storage closes. Reports the outcome of the first attempt to join.
pub(crate) async fn live(shared: Arc<Shared>, started: oneshot::Sender<Result<(), JoinError>>) {
    let health = Health::default();
    let mut course = shared.course.subscribe();
    let lives = async {
        let mut server = 0;
        let mut life = match join::join(&shared, None, Condition::Normal, &mut server).await {
            Ok(life) => life,
            Err(error) => return drop(started.send(Err(error))),
        };
        let _ = started.send(Ok(()));
        loop {
            let began = Instant::now();
            let previous = run(&shared, life, &health).await;
            // A fault that ends each life at once must not flood the database and the log.
            tokio::time::sleep_until(began + LIFE_MIN).await;
            life = match join_again(&shared, previous, &health, &mut server).await {
                Ok(life) => life,
                Err(error) => return (shared.world.faults)(&error.to_string()),
            };
        }
    };
    tokio::select! {
        biased;
        _ = course.wait_for(|course| *course >= Course::Closing) => {}
        () = lives => {}
        never = health.watch(&shared) => match never {},
    }
    let life = shared.state.lock().life.clone();
    if let Some(life) = life {
        if !shared.bucket.is_failing() {
            let _ = timeout(FAREWELL_MAX / 2, mark::leave(&shared, &life)).await;
        }
        let _ = timeout(FAREWELL_MAX, beats::fence_itself(&life)).await;
        end(&shared, &life);
    }
    shared.course.send_replace(Course::Closed);
    shared.progress.notify_waiters();
}

/// Does the work of a life until it ends.
async fn run(shared: &Arc<Shared>, life: Life, health: &Health) -> Previous {
    let life = Arc::new(life);
    shared.state.lock().life = Some(life.clone());
    let mut last_beat = Instant::now();
    // Boxes keep the future of the task small.
    let Err(lost): Result<Infallible, Lost> = tokio::select! {
        biased;
        lost = Box::pin(beats::beat(shared, &life, health, &mut last_beat)) => lost,
        lost = Box::pin(mark::keep(shared, &life)) => lost,
        lost = Box::pin(write::commit_objects(shared, &life)) => lost,
        never = Box::pin(write::upload_objects(shared, &life)) => Ok(never),
        lost = Box::pin(write::follow_transactions(shared, &life)) => lost,
        lost = Box::pin(shards::take(shared, &life)) => lost,
        lost = Box::pin(shards::hand_over(shared, &life)) => lost,
        lost = Box::pin(upkeep::run(shared, &life)) => lost,
    };
    tracing::warn!("this broker has left the cluster, and will join again: {lost}");
    end(shared, &life);
    shared.await_tenures(&ShardSet::ALL).await;
    shared.state.lock().shards.fill(None);
    Previous { id: life.id, commits: life.acknowledged_commits.load(Ordering::Relaxed), last_beat }
}

/// Drops everything that the life had in memory, and fails its pending appends.
fn end(shared: &Shared, life: &Life) {
    life.meta.close();
    shared.state.lock().life = None;
    shared.end_tenures(&ShardSet::ALL);
    shared.unload(&ShardSet::ALL);
    let mut state = shared.state.lock();
    state.intake.clear();
    state.objects.clear();
    drop(state);
    shared.progress.notify_waiters();
    let me = Some(shared.options.node.id);
    shared.view.send_modify(|view| {
        let leaders = Arc::make_mut(view).leaders.iter_mut();
        leaders.filter(|leader| leader.node == me).for_each(|leader| leader.node = None);
    });
}

/// Tries to join until that succeeds, or can never succeed.
async fn join_again(
    shared: &Shared,
    previous: Previous,
    health: &Health,
    server: &mut usize,
) -> Result<Life, JoinError> {
    let attempts = async {
        let mut last_error = String::new();
        loop {
            match join::join(shared, Some(previous), health.condition(shared), server).await {
                Err(error @ (JoinError::Database(_) | JoinError::Bucket(_))) => {
                    if std::mem::replace(&mut last_error, error.to_string()) != last_error {
                        tracing::warn!("cannot join the cluster yet: {error}");
                    }
                }
                joined => {
                    return joined.inspect(|_| tracing::info!("this broker has joined the cluster again"));
                }
            }
            sleep(JOIN_PAUSE).await;
        }
    };
    let outdate = async {
        tokio::time::sleep_until(previous.last_beat + OUTDATED_AFTER).await;
        shared.view.send_modify(|view| {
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
