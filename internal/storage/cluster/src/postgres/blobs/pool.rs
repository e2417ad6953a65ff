//! The connections that carry objects. They open when they are needed, and close when they are idle or their incarnation ends.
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

use futures_util::future::{BoxFuture, join_all, select_ok};
use ottla_lean::{Erased, SortedSet, boxed, task::spawn};
use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};

use super::{Failure, reserve};
use crate::{
    meta::Lost,
    postgres::{
        Link,
        additions::with_inherited_rights,
        connection::{Connection, Ending, end, sql},
        session::{CALL_MAX, Session, too_slow},
    },
};

/// Tells the runs of primaries apart, whatever their addresses are. It is empty on a standby.
const PRIMARY_RUN: &str = "SELECT CASE WHEN pg_is_in_recovery() THEN '' ELSE extract(epoch FROM pg_postmaster_start_time())::text END";
/// Besides [`CALL_MAX`], a call has time for this speed.
const SLOW_BYTES_PER_SECOND: u64 = 200_000;
/// An idle connection closes after this time, because another broker may be waiting for its place in a pooler.
const IDLE_MAX: Duration = Duration::from_secs(3);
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
    ending: Ending,
    session: Weak<Session>,
}

/// A database call. The type of its result is erased.
type Call = Box<dyn for<'a> FnOnce(&'a Connection) -> BoxFuture<'a, Result<Erased, Failure>> + Send>;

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
    pub(super) async fn call<T: Send + Sync + 'static>(
        &self,
        session: &Arc<Session>,
        bytes: u64,
        call: impl for<'a> FnOnce(&'a Connection) -> BoxFuture<'a, Result<T, Failure>> + Send + 'static,
    ) -> Result<T, Failure> {
        let call: Call = Box::new(|connection| Box::pin(async { call(connection).await.map(Erased::new) }));
        self.call_erased(session, bytes, call).await.map(Erased::take)
    }

    #[boxed]
    async fn call_erased(&self, session: &Arc<Session>, bytes: u64, call: Call) -> Result<Erased, Failure> {
        let turn = self.turns.clone().acquire_owned().await;
        let (idle, session) = (self.idle.clone(), session.clone());
        let mut ending = session.ending.subscribe();
        let work = async move {
            let pooled = Pooled::take(&idle, &session).await?;
            let result = call(&pooled.connection).await;
            if matches!(result, Err(Failure::DiskFull)) {
                pooled.connection.client.batch_execute("ROLLBACK").await?;
                reserve::release(&pooled.connection).await;
            }
            let result = result?;
            pooled.put_back(&idle);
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
    async fn take(idle: &Idle, session: &Session) -> Result<Self, Failure> {
        let is_usable = |it: &Self| it.session.ptr_eq(&session.this) && it.ending.borrow().is_none();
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
            opened = Self::open(session) => opened,
        }
    }

    fn put_back(self, idle: &Arc<Idle>) {
        idle.lock().push((self, Instant::now()));
        let idle = Arc::downgrade(idle);
        spawn(async move {
            sleep(IDLE_MAX).await;
            idle.upgrade().inspect(|idle| idle.lock().retain(|(_, since)| since.elapsed() < IDLE_MAX));
        });
    }

    async fn open(session: &Session) -> Result<Self, Failure> {
        let run: String =
            session.read(sql!(PRIMARY_RUN)).await?.first().map(|row| row.get(0)).unwrap_or_default();
        // A silent host must not delay the right one.
        let attempt = |host| Box::pin(Self::to_primary(&session.link, host, Some(&run)));
        let explain = |lost| {
            Lost(
                format!(
                    "{lost}; max_connections and any pooler must allow eleven connections for each broker"
                )
                .into(),
            )
        };
        let ((mut pooled, _), _) =
            select_ok((0..session.link.target.hosts()).map(attempt)).await.map_err(explain)?;
        pooled.session = session.this.clone();
        let (own, mut of_session) = (pooled.ending.clone(), session.ending.subscribe());
        spawn(async move {
            let mut of_own = own.subscribe();
            tokio::select! {
                _ = of_session.wait_for(Option::is_some) => {}
                _ = of_own.wait_for(Option::is_some) => {}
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

    /// Connects to the first address of a host that is a primary, or the wanted run of one. Also returns that run.
    async fn to_primary(link: &Link, host: usize, wanted: Option<&str>) -> Result<(Self, String), Lost> {
        let mut failure =
            Lost("a new connection does not reach the server that this broker has joined".into());
        for address in link.target.addresses(host).await.map_err(|why| Lost(why.into()))? {
            let attempt = async {
                let ending = Ending::default();
                let connection = Connection::open(&address, &ending, &Arc::default()).await?;
                let pooled = Self { connection, ending, session: Weak::new() };
                let run = pooled.connection.value(PRIMARY_RUN).await?;
                Ok((pooled, run))
            };
            match timeout(address.patience, attempt).await.unwrap_or_else(|_| Err(too_slow(address.patience)))
            {
                Ok((_, run)) if run.is_empty() || wanted.is_some_and(|wanted| wanted != run) => {}
                Ok(found) => return Ok(found),
                Err(lost) => failure = lost,
            }
        }
        Err(failure)
    }
}

impl Drop for Pooled {
    fn drop(&mut self) {
        end(&self.ending, closed());
    }
}

/// How many different servers of the URL answer as primaries.
pub(super) async fn count_primaries(link: &Link) -> usize {
    let found = join_all((0..link.target.hosts()).map(|host| Pooled::to_primary(link, host, None))).await;
    SortedSet::from_iter(found.into_iter().flatten().map(|(_, run)| run)).len()
}

/// Creates the tables if they are missing.
pub(super) async fn create_tables(connection: &Connection) -> Result<(), Lost> {
    let create = format!(
        "DO $create$ BEGIN
             IF to_regclass('blob') IS NOT NULL THEN RETURN; END IF;
             PERFORM pg_advisory_xact_lock(current_setting('ottla.locks')::int, 0);
             IF NOT EXISTS (SELECT FROM pg_tables WHERE schemaname = current_schema() AND tablename = 'blob') THEN {} END IF;
         END $create$",
        with_inherited_rights(&[include_str!("tables.sql"), &reserve::create("reserve")].concat())
    );
    Ok(connection.client.batch_execute(&create).await?)
}

fn closed() -> Lost {
    Lost("the connection is closed".into())
}
