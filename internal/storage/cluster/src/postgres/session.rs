//! The connections of one incarnation. They end together: at the first call that fails or takes too long.
//!
//! Each one holds an advisory lock with the incarnation's number. So other brokers see when all are gone, and can find the
//! backends of a frozen broker.

use std::{
    fmt,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
    time::Duration,
};

use futures_util::future::{BoxFuture, TryFutureExt, join_all, try_join_all};
use ottla_storage::StateStoreError;
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout},
};
use tokio_postgres::{
    Row,
    error::{DbError, Severity},
};

use super::{
    Link,
    balance::KnownBalance,
    blobs::reserve,
    calls::{Calls, Inbox},
    commits,
    connection::{Closer, Connection, Ending, Sql, end},
    migrations,
    offset_cache::OffsetCache,
    primary,
    schema::{Schema, warn_of_other_cluster},
    url::Address,
    writer::{self, Job},
};
use crate::{
    candidates::first_address, identity::REFUSED_PART, meta::Lost, objects::IncarnationId, tasks::spawn,
};

/// The oldest Postgres that has everything that the statements need, as `server_version_num`.
const POSTGRES_MIN: i32 = 140_000;
/// The time for the other connections and the tables, besides a multiple of the time that the first login took.
const OPEN_MAX: Duration = Duration::from_secs(10);
const OPEN_LOGINS: u32 = 4;
/// The time limit for each call.
pub(super) const CALL_MAX: Duration = Duration::from_secs(20);
/// The time for finding out why a call took too long.
const EXPLAIN_MAX: Duration = Duration::from_secs(1);
/// The connections of an incarnation, without those for objects.
pub(super) const CONNECTIONS: usize = 5;

/// The connections of an incarnation.
pub(super) struct Session {
    pub(super) incarnation: IncarnationId,
    pub(super) link: Arc<Link>,
    pub(super) this: Weak<Self>,
    pub(super) server: Server,
    /// Whether some broker's objects fail. It may be waiting for a connection.
    pub(super) is_crowded: AtomicBool,
    /// For heartbeats and fencing. Nothing on it waits for the disk.
    pub(super) heartbeats: Connection,
    /// For the acknowledgement of batches.
    pub(super) commits: Connection,
    /// The last known key of the incarnation's row in `commit_count`.
    pub(super) commit_span: AtomicI64,
    pub(super) offsets: OffsetCache,
    pub(super) reads: Connection,
    pub(super) calls: Calls,
    writes: mpsc::UnboundedSender<Job>,
    pub(super) ending: Ending,
    pub(super) inbox: Arc<Inbox>,
    pub(super) balance: Mutex<KnownBalance>,
}

/// The primary of an incarnation.
pub(super) struct Server {
    pub(super) address: Address,
    /// See [`primary::run`].
    pub(super) run: String,
    closer: Closer,
}

/// The first connection to a primary.
struct Login {
    server: Server,
    reads: Connection,
    inbox: Arc<Inbox>,
    is_read_only: bool,
    took: Duration,
}

struct Opened {
    /// For reads, heartbeats, commits and other changes.
    connections: [Connection; 4],
    calls: Calls,
}

impl Session {
    /// Connects to the first address of a host that takes writes. `None` if there are only standbys.
    pub(super) async fn open(
        link: Arc<Link>,
        host: usize,
        incarnation: IncarnationId,
    ) -> Result<Option<Arc<Self>>, Lost> {
        let addresses = link.target.addresses(host).await.map_err(|why| Lost(why.into()))?;
        let Some(login) = first_address(addresses.len(), |at| log_in(&addresses[at], &link)).await? else {
            return Ok(None);
        };
        let patience = OPEN_MAX + login.took * OPEN_LOGINS;
        let opened = timeout(patience, open_connections(&login, incarnation, &link));
        let opened = opened.await.map_err(|_| too_slow(patience))??;
        link.target.refresh_names();
        Ok(opened.map(|opened| Self::new(link, incarnation, opened, login)))
    }

    fn new(link: Arc<Link>, incarnation: IncarnationId, opened: Opened, login: Login) -> Arc<Self> {
        let Opened { connections: [reads, heartbeats, commits, writer], calls } = opened;
        let offsets = OffsetCache::new(link.offset_limits().cache_bytes);
        let (writes, jobs) = mpsc::unbounded_channel();
        let ending = login.server.closer.0.clone();
        spawn(writer::run(writer, incarnation, jobs, ending.clone()));
        Arc::new_cyclic(|this| Self {
            incarnation,
            link,
            this: this.clone(),
            server: login.server,
            is_crowded: AtomicBool::new(false),
            heartbeats,
            commits,
            commit_span: AtomicI64::new(0),
            offsets,
            reads,
            calls,
            writes,
            ending,
            inbox: login.inbox,
            balance: Mutex::default(),
        })
    }

    /// Runs a statement on one of the connections.
    pub(super) async fn call(&self, connection: &Connection, sql: Sql) -> Result<Vec<Row>, Lost> {
        match timeout(CALL_MAX, connection.run(sql)).await {
            Ok(Err(lost)) if lost == Lost::disk_full() => {
                let _ = timeout(CALL_MAX, reserve::release(connection)).await;
                Err(self.end(lost))
            }
            Ok(rows) => rows.map_err(|lost| self.end(lost)),
            Err(_) => match timeout(EXPLAIN_MAX, primary::awaited_standby(&self.reads)).await {
                Ok(Ok(Some(absent))) => Err(self.end(absent)),
                _ => Err(self.end(too_slow(CALL_MAX))),
            },
        }
    }

    /// Gives a query the time limit of a [`call`](Self::call).
    pub(super) async fn in_time<T>(&self, query: impl Future<Output = Result<T, Lost>>) -> Result<T, Lost> {
        let result = timeout(CALL_MAX, query).await.unwrap_or_else(|_| Err(too_slow(CALL_MAX)));
        result.map_err(|lost| self.end(lost))
    }

    /// Finds out whether the server is read-only, and tells the broker.
    pub(super) async fn note_read_only(&self) -> Result<bool, Lost> {
        let is_read_only = self.in_time(primary::is_read_only(&self.reads)).await?;
        self.link.is_read_only.store(is_read_only, Ordering::Relaxed);
        Ok(is_read_only)
    }

    pub(super) async fn read(&self, sql: Sql) -> Result<Vec<Row>, Lost> {
        self.call(&self.reads, sql).await
    }

    /// The numbers of the database, of one table and of the server, and the results of further queries, with spaces in between.
    /// A part that the server refuses to tell is [`REFUSED_PART`].
    pub(super) async fn describe_tables(&self, further: &[&'static str]) -> Result<String, Lost> {
        let mut parts = Vec::new();
        let queries = [
            "SELECT oid FROM pg_database WHERE datname = current_database()",
            "SELECT 'fact'::regclass::oid",
            "SELECT system_identifier FROM pg_control_system()",
        ];
        let ask = |query: &'static str| timeout(CALL_MAX, self.reads.value(query));
        for answer in join_all([&queries[..], further].concat().into_iter().map(ask)).await {
            match answer {
                Ok(Ok(part)) => parts.push(part),
                Ok(Err(error))
                    if error.as_db_error().and_then(DbError::parsed_severity) == Some(Severity::Error) =>
                {
                    parts.push(REFUSED_PART.into());
                }
                Ok(Err(error)) => return Err(self.end(error.into())),
                Err(_) => return Err(self.end(too_slow(CALL_MAX))),
            }
        }
        Ok(parts.join(" "))
    }

    /// Runs statements as one change, if the incarnation still has its row. Returns the rows of the last one. Changes take effect
    /// in the order of the calls, even if their futures are dropped.
    pub(super) fn write(
        &self,
        statements: Vec<Sql>,
    ) -> BoxFuture<'static, Result<Vec<Row>, StateStoreError>> {
        self.enqueue(statements, false)
    }

    /// Like [`write`](Self::write), for a change of rows that other brokers write. Later changes may overtake it.
    /// The statement must skip locked rows: see [`Job::is_last`].
    pub(super) async fn tidy(&self, statement: Sql) -> Result<Vec<Row>, StateStoreError> {
        self.enqueue(vec![statement], true).await
    }

    fn enqueue(
        &self,
        statements: Vec<Sql>,
        is_last: bool,
    ) -> BoxFuture<'static, Result<Vec<Row>, StateStoreError>> {
        let (answer, answered) = oneshot::channel();
        let _ = self.writes.send(Job { statements, is_last, answer });
        let ending = self.ending.subscribe();
        Box::pin(async move {
            let ended = || ending.borrow().clone().unwrap_or_else(|| Lost("the connection is closed".into()));
            answered.await.unwrap_or_else(|_| Err(ended().into()))
        })
    }

    /// Like [`write`](Self::write), for a change that the incarnation cannot go on without.
    pub(super) async fn write_or_end(&self, statements: Vec<Sql>) -> Result<Vec<Row>, Lost> {
        self.write(statements).await.map_err(|error| match error {
            StateStoreError::Refused(why) | StateStoreError::Failed(why) => self.end(Lost(why)),
            StateStoreError::DiskFull => self.end(Lost::disk_full()),
        })
    }

    pub(super) fn end(&self, lost: Lost) -> Lost {
        end(&self.ending, lost)
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("incarnation", &self.incarnation).finish_non_exhaustive()
    }
}

pub(super) fn too_slow(limit: Duration) -> Lost {
    Lost(format!("it did not answer within {} s", limit.as_secs()).into())
}

/// `None` if the server is a standby, or is read-only while another one may take writes.
async fn log_in(address: &Address, link: &Link) -> Result<Option<Login>, Lost> {
    let began = Instant::now();
    let closer = Closer::default();
    let inbox = Arc::default();
    let ask = async {
        let reads = Connection::open(address, &closer.0, &inbox)
            .await
            .map_err(|error| link.target.ambient.explain(error))?;
        let absent =
            async { if link.may_create { primary::awaited_standby(&reads).await } else { Ok(None) } };
        let facts = tokio::try_join!(primary::run(&reads), absent, primary::is_read_only(&reads))?;
        Ok::<_, Lost>((reads, facts))
    };
    let answer = timeout(address.patience, ask).await.map_err(|_| too_slow(address.patience))??;
    let (reads, (Some(run), absent, is_read_only)) = answer else { return Ok(None) };
    let took = began.elapsed();
    if let Some(absent) = absent {
        link.set_absent_standby(Some(absent.clone()));
        return Err(absent);
    }
    if is_read_only && primary::takes_writes_anywhere(&link.target).await != Some(false) {
        return Ok(None);
    }
    Ok(Some(Login {
        server: Server { address: address.clone(), run, closer },
        reads,
        inbox,
        is_read_only,
        took,
    }))
}

/// Adds the connections for heartbeats, commits, other changes and calls. `None` if they cannot write.
async fn open_connections(
    login: &Login,
    incarnation: IncarnationId,
    link: &Link,
) -> Result<Option<Opened>, Lost> {
    let address = &login.server.address;
    let ending = &login.server.closer.0;
    let connect = || {
        Connection::open(address, ending, &login.inbox).map_err(|error| link.target.ambient.explain(error))
    };
    // The fence relies on a new snapshot for each statement.
    // A backend that waits for a lock must notice that its client has gone. Not all systems can check that.
    let setup = format!(
        "SET default_transaction_isolation = 'read committed'; SET jit = off; SET client_min_messages = warning;
         SET default_transaction_read_only = off;
         DO $$ BEGIN SET client_connection_check_interval = '2s'; EXCEPTION WHEN OTHERS THEN NULL; END $$;
         SET idle_in_transaction_session_timeout = '2s'; SET idle_session_timeout = 0; SELECT pg_advisory_lock_shared({} # current_setting('ottla.locks')::int)",
        incarnation.0
    );
    let heartbeats = Connection::open_on(link.heartbeat_thread.get(), address, ending);
    let (heartbeats, commits, writes, calls) = tokio::try_join!(heartbeats, connect(), connect(), connect())?;
    let all: [_; CONNECTIONS] = [login.reads.clone(), heartbeats, commits, writes, calls];
    refuse_pooler(&all).await?;
    let schema = match link.schema.get() {
        Some(schema) => schema.clone(),
        None => Schema::choose(&all[0], &link.target.search_path).await?,
    };
    let setup = format!("{}; {setup}", schema.enter());
    try_join_all(all.iter().map(|connection| connection.client.batch_execute(&setup))).await?;
    let [reads, heartbeats, commits, writes, calls] = all;
    // A provider may ignore the override. A read-only server gets no new cluster.
    if reads.value("SHOW transaction_read_only").await? != "off"
        || (login.is_read_only && reads.value("SELECT to_regclass('counter')").await?.is_empty())
    {
        return Ok(None);
    }
    if let Some(known) = link.cluster_id.get().filter(|_| address.is_remembered) {
        let id = "SELECT convert_from(value, 'UTF8') FROM fact WHERE name = 'cluster_id'";
        if reads.value("SELECT to_regclass('fact')").await?.is_empty() || reads.value(id).await? != *known {
            return Err(Lost("DNS is down, and the last known address leads to another cluster".into()));
        }
    }
    if link.may_create && link.target.search_path.was_ignored {
        warn_of_other_cluster(&reads, &schema).await?;
    }
    prepare_tables(&reads, &schema, link.may_create).await?;
    let _ = link.schema.set(schema.clone());
    let ((), (), calls) = tokio::try_join!(
        async { if link.may_create { commits::prepare(&commits).await } else { Ok(()) } },
        heartbeats.client.batch_execute("SET lock_timeout = '1s'").err_into::<Lost>(),
        Calls::listen(calls, &schema),
    )?;
    Ok(Some(Opened { connections: [reads, heartbeats, commits, writes], calls }))
}

/// Checks that each connection has a backend of its own. A pooler either hands out the last one again, or takes them in turn.
async fn refuse_pooler(connections: &[Connection; CONNECTIONS]) -> Result<(), Lost> {
    let query = "SELECT pg_backend_pid()";
    let ask_all = || try_join_all(connections.iter().map(|connection| connection.value(query)));
    let backends = ask_all().await?;
    let in_turn = [connections[0].value(query).await?, connections[1].value(query).await?];
    let are_distinct = (1..CONNECTIONS).all(|at| !backends[..at].contains(&backends[at]));
    if are_distinct && backends.starts_with(&in_turn) && backends == ask_all().await? {
        return Ok(());
    }
    Err(Lost(
        "its connections share sessions, as behind a pooler in transaction mode. Brokers need sessions of their own for \
         their locks: connect directly, or set the pool to session mode"
            .into(),
    ))
}

/// Creates the tables at the first start of the cluster, or migrates them.
async fn prepare_tables(connection: &Connection, schema: &Schema, may_create: bool) -> Result<(), Lost> {
    let facts = "SELECT to_regclass('counter') IS NOT NULL, current_setting('server_version_num')::int,
                        current_setting('synchronous_standby_names') <> '', current_setting('fsync')::boolean";
    let facts = connection.client.query_typed_one(facts, &[]).await?;
    if facts.get::<_, i32>(1) < POSTGRES_MIN {
        return Err(Lost("Ottla needs Postgres 14 or later".into()));
    }
    static WARNED: std::sync::Once = std::sync::Once::new();
    let risk = match (facts.get(3), facts.get(2)) {
        (false, _) => Some("Postgres runs with fsync = off, so its crash can lose acknowledged records"),
        (_, false) => {
            Some("Postgres has no synchronous standby, so a failover can lose acknowledged records")
        }
        _ => None,
    };
    if let Some(risk) = risk.filter(|_| may_create) {
        // No condition: the operator has chosen these settings, and `ottla doctor --cluster` reports them.
        WARNED.call_once(|| tracing::warn!("{risk}"));
    }
    if !facts.get::<_, bool>(0) {
        if !may_create {
            return Err(Lost(format!("it has no tables of Ottla in the schema {schema}").into()));
        }
        migrations::create_cluster(connection, schema).await?;
    }
    migrations::migrate(connection, schema, may_create).await
}
