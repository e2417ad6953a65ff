//! The connections that carry objects. They open when they are needed, and close with their incarnation. Only a few stay while idle.
//!
//! Invariant: they go to the same run of the same server as the incarnation's other connections. Otherwise a row could
//! name an object that only another server has.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};

use super::{Failure, layout, reserve};
use crate::{
    meta::Lost,
    postgres::{
        connection::{Closer, Connection, end},
        primary,
        rights::with_inherited_rights,
        session::{CALL_MAX, Session, too_slow},
    },
    tasks::spawn,
};

/// Besides [`CALL_MAX`], a call has time for this speed.
const SLOW_BYTES_PER_SECOND: u64 = 200_000;
/// An idle connection closes after this time, because another broker may be waiting for its place in a pooler.
const IDLE_MAX: Duration = Duration::from_secs(3);
/// So many stay open while no broker fails, because a login takes several round trips. Freeing space often occupies one.
const KEPT: usize = 2;
/// If a new connection takes longer than the first time, a call also looks for an idle one, at the second interval.
const SLOW_OPEN: (Duration, Duration) = (Duration::from_millis(500), Duration::from_millis(10));

/// Connections with the end of their last call, the latest last.
type Idle = Mutex<Vec<(Pooled, Instant)>>;

/// A limited number of connections, each for one call at a time.
pub(super) struct Pool {
    turns: Arc<Semaphore>,
    idle: Arc<Idle>,
    has_failed: Arc<AtomicBool>,
}

/// A connection that closes when it is dropped.
struct Pooled {
    connection: Connection,
    closer: Closer,
    session: Weak<Session>,
}

impl Pool {
    pub(super) fn new(connections: usize) -> Self {
        Self {
            turns: Arc::new(Semaphore::new(connections)),
            idle: Arc::default(),
            has_failed: Arc::default(),
        }
    }

    /// Another pool with its own limit, which shares the idle connections.
    pub(super) fn sibling(&self, connections: usize) -> Self {
        Self { idle: self.idle.clone(), ..Self::new(connections) }
    }

    /// Whether the latest call has failed, even if its caller had given up.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Makes a call that moves about this many bytes. An error closes its connection, which rolls its transaction back.
    ///
    /// Once a call has its turn, it goes on even if this future is dropped. A backend that waits for a standby does not notice a
    /// closed connection, so abandoned calls would use up the server's connections.
    pub(super) async fn call<T: Send + 'static>(
        &self,
        session: &Arc<Session>,
        bytes: u64,
        call: impl for<'a> FnOnce(&'a Connection) -> BoxFuture<'a, Result<T, Failure>> + Send + 'static,
    ) -> Result<T, Failure> {
        let turn = self.turns.clone().acquire_owned().await;
        let idle = self.idle.clone();
        let session = session.clone();
        let mut ending = session.ending.subscribe();
        let work = async move {
            let pooled = Pooled::take(&idle, &session).await?;
            let result = call(&pooled.connection).await;
            if matches!(result, Err(Failure::DiskFull)) {
                pooled.connection.client.batch_execute("ROLLBACK").await?;
                reserve::release(&pooled.connection).await;
            }
            let result = result?;
            idle.lock().push((pooled, Instant::now()));
            drop(turn);
            Ok(result)
        };
        let patience = CALL_MAX + Duration::from_secs(bytes / SLOW_BYTES_PER_SECOND);
        let has_failed = self.has_failed.clone();
        let task = spawn(async move {
            // The result of the wait holds a lock. Dropping `work` may drop the session, which needs that lock.
            let ended = async { drop(ending.wait_for(Option::is_some).await) };
            let result = tokio::select! {
                biased;
                () = ended => return Err(closed().into()),
                result = timeout(patience, work) => result.unwrap_or_else(|_| Err(too_slow(patience).into())),
            };
            has_failed.store(result.is_err(), Ordering::Relaxed);
            result
        });
        task.await.unwrap_or_else(|_| Err(closed().into()))
    }
}

impl Pooled {
    /// An idle connection, or a new one.
    async fn take(idle: &Arc<Idle>, session: &Session) -> Result<Self, Failure> {
        let is_usable = |it: &Self| it.session.ptr_eq(&session.this) && it.closer.0.borrow().is_none();
        let reuse = async {
            let mut pause = SLOW_OPEN.0;
            loop {
                let found = std::iter::from_fn(|| Some(idle.lock().pop()?.0)).find(is_usable);
                match found {
                    Some(found) => return found,
                    None => sleep(std::mem::replace(&mut pause, SLOW_OPEN.1)).await,
                }
            }
        };
        tokio::select! {
            biased;
            reused = reuse => Ok(reused),
            opened = Self::open(idle, session) => opened,
        }
    }

    async fn open(idle: &Arc<Idle>, session: &Session) -> Result<Self, Failure> {
        let address = session.link.target.renew(&session.server.address).map_err(|why| Lost(why.into()))?;
        let closer = Closer::default();
        let log_in = async {
            let connection = Connection::open(&address, &closer.0, &Arc::default()).await?;
            if primary::run(&connection).await?.as_ref() != Some(&session.server.run) {
                return Err(Lost(
                    "a new connection does not reach the server that this broker has joined".into(),
                ));
            }
            Ok(connection)
        };
        let advice = "max_connections and any pooler must allow eleven connections for each broker";
        let connection =
            timeout(address.patience, log_in).await.unwrap_or_else(|_| Err(too_slow(address.patience)));
        let connection = connection.map_err(|lost| Lost(format!("{lost}; {advice}").into()))?;
        let pooled = Self { connection, closer, session: session.this.clone() };
        let own = pooled.closer.0.clone();
        let mut of_session = session.ending.subscribe();
        let closing = close_idle(Arc::downgrade(idle), session.this.clone());
        spawn(async move {
            let mut of_own = own.subscribe();
            tokio::select! {
                () = async { drop(of_session.wait_for(Option::is_some).await) } => {}
                () = async { drop(of_own.wait_for(Option::is_some).await) } => {}
                () = closing => {}
            }
            end(&own, closed());
        });
        let enter = session.link.schema.get().ok_or_else(closed)?.enter();
        // The lock lets a fence end this backend. Plans that were made for empty tables must stay quick for large ones.
        let setup = format!(
            "{enter}; SET default_transaction_isolation = 'read committed'; SET jit = off; SET client_min_messages = warning;
             SET enable_seqscan = off; SET enable_bitmapscan = off; SET max_parallel_workers_per_gather = 0; SET default_transaction_read_only = off;
             SET plan_cache_mode = force_generic_plan;
             SET idle_in_transaction_session_timeout = '20s'; SET idle_session_timeout = 0; SELECT pg_advisory_lock_shared({} # current_setting('ottla.locks')::int)",
            session.incarnation.0
        );
        pooled.connection.client.batch_execute(&setup).await?;
        if session.link.may_create {
            create_tables(&pooled.connection).await?;
        }
        Ok(pooled)
    }
}

/// Keeps closing the connections that are idle and spare, until their pool or their session is gone.
async fn close_idle(idle: Weak<Idle>, session: Weak<Session>) {
    loop {
        sleep(IDLE_MAX / 3).await;
        let (Some(idle), Some(session)) = (idle.upgrade(), session.upgrade()) else { return };
        let kept = if session.is_crowded.load(Ordering::Relaxed) { 0 } else { KEPT };
        let mut idle = idle.lock();
        let expired = idle.partition_point(|(_, since)| since.elapsed() >= IDLE_MAX);
        let spare = expired.min(idle.len().saturating_sub(kept));
        idle.drain(..spare);
    }
}

/// Creates the tables if they are missing. A broker of 0.6.0 creates them in three steps, and may have done only some.
pub(super) async fn create_tables(connection: &Connection) -> Result<(), Lost> {
    let steps = [
        ("blob", [include_str!("tables.sql"), &reserve::create("reserve")].concat()),
        ("chunk_1", layout::create_chunk_tables()),
        ("chunk_table", layout::create_list()),
    ];
    let steps =
        steps.map(|(table, create)| format!("IF NOT {} THEN {create} END IF;", layout::exists(table)));
    let create = format!(
        "DO $create$ BEGIN
             IF to_regclass('chunk_table') IS NOT NULL THEN RETURN; END IF;
             PERFORM pg_advisory_xact_lock(current_setting('ottla.locks')::int, 0);
             {}
         END $create$",
        with_inherited_rights(&steps.concat())
    );
    Ok(connection.client.batch_execute(&create).await?)
}

fn closed() -> Lost {
    Lost("the connection is closed".into())
}
