//! A cluster's database in Postgres 14 or later. All tables are in one schema.
//!
//! | module | contents |
//! |---|---|
//! | `url`, `parameters`, `ambient`, `password_file`, `tls` | the connection settings |
//! | `search_path`, `schema` | the schema of the tables |
//! | `migrations`, `rights` | the upgrade of older tables and the guard against older brokers; the rights of added tables |
//! | `connection` | one connection, and the statements for it |
//! | `session` | the connections of an incarnation |
//! | `writer` | the ordered, fenced changes of an incarnation |
//! | `meta` | the trait `Meta`, which calls the modules below |
//! | `brokers` | joining, heartbeats, the roster and fencing |
//! | `logs` | logs, objects and segments |
//! | `deletion`, `stranded` | dead objects and left rows, and objects that nothing names |
//! | `facts`, `findings` | facts about the whole cluster, and damage in the bucket |
//! | `commits` | the statement that acknowledges batches |
//! | `repeats`, `offset_cache`, `offset_rows` | commits that change no offset, the offsets in memory, and their rows |
//! | `primary` | a primary that is read-only, or lacks its standby |
//! | `activity` | old snapshots and spare connections, for `ottla doctor` |
//! | `balance` | the plan, the reports of traffic, and the shards of new logs |
//! | `calls` | the parcels between brokers |
//! | `blobs` | the objects of a cluster without a bucket |
//! | `turns` | the order of brokers that change settings at the same time |
//! | `import` | the first and the last change of an import |
//! | `topics`, `groups`, `offsets`, `transactions`, `queues`, `settings`, `security`, `registry` | the stores |

pub(crate) mod activity;
mod ambient;
mod balance;
mod blobs;
mod brokers;
mod calls;
mod commits;
mod connection;
mod deletion;
mod facts;
mod findings;
mod groups;
pub(crate) mod import;
mod logs;
mod meta;
mod migrations;
pub(crate) mod notice;
mod offset_cache;
mod offset_rows;
mod offsets;
mod parameters;
pub(crate) mod password_file;
mod primary;
mod queues;
mod registry;
mod repeats;
mod rights;
mod schema;
mod search_path;
mod security;
mod session;
mod settings;
mod stranded;
mod tls;
mod topics;
mod transactions;
mod turns;
mod url;
mod writer;

use std::{
    fmt,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use ottla_storage::StateStoreError;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_postgres::Row;

pub use self::{
    blobs::{Blobs, Move},
    url::PostgresUrlError,
};
use self::{connection::Sql, schema::Schema, session::Session, url::Target};
use crate::{
    candidates::first_primary,
    meta::{Database, Lost, Meta},
    objects::IncarnationId,
    options::Spawn,
};

/// How long the disk counts as full without a newer roster. An import reads none.
const FULL_TIME: Duration = Duration::from_secs(15);
/// How long the standby counts as absent without a newer answer of the server.
const ABSENT_TIME: Duration = Duration::from_secs(30);

/// A cluster's database, as one broker uses it. Clones share the connections.
#[derive(Clone)]
pub struct Postgres(Arc<Link>);

/// See [`Postgres::facts`].
#[derive(Clone, Debug, Default)]
pub struct ServerFacts {
    pub version: String,
    /// The setting `fsync`.
    pub syncs: bool,
    /// Whether commits wait for a standby.
    pub has_synchronous_standby: bool,
    /// The setting `autovacuum`.
    pub vacuums: bool,
    /// The longest time for which an object has waited for its deletion. Objects that a hold spares do not count.
    pub oldest_dead_object: Duration,
    /// The size of Ottla's tables.
    pub bytes: u64,
}

/// Decides how much work on committed offsets a broker saves. With the default, it reads and writes all rows.
#[derive(Clone, Copy, Debug, Default)]
pub struct OffsetLimits {
    /// The memory for copies of offsets.
    pub cache_bytes: usize,
    /// The broker's `offsets.retention.minutes`.
    pub retention: Duration,
}

impl OffsetLimits {
    /// Call this once, before connecting.
    pub fn apply_to(self, database: &Postgres) {
        let _ = database.0.offset_limits.set(self);
    }
}

struct Link {
    target: Target,
    /// The first session chooses it.
    schema: OnceLock<Schema>,
    /// Known once the broker has started. A remembered address must lead to this cluster.
    cluster_id: OnceLock<String>,
    node_id: i32,
    /// The connections of the incarnation that has joined last.
    session: Mutex<Weak<Session>>,
    /// Counts the logs that this broker has created, to give them to the brokers in turn.
    created_logs: AtomicU64,
    /// Whether the tables are created or migrated if necessary.
    may_create: bool,
    heartbeat_thread: OnceLock<Spawn>,
    offset_limits: OnceLock<OffsetLimits>,
    /// When an upload or the roster last showed that the disk is full.
    full_at: Mutex<Option<Instant>>,
    is_read_only: AtomicBool,
    /// See [`Database::absent_standby`]. It has the time of the server's answer.
    absent_standby: Mutex<Option<(Lost, Instant)>>,
}

impl Link {
    fn offset_limits(&self) -> OffsetLimits {
        self.offset_limits.get().copied().unwrap_or_default()
    }

    fn set_absent_standby(&self, absent: Option<Lost>) {
        *self.absent_standby.lock() = absent.map(|absent| (absent, Instant::now()));
    }

    fn set_full(&self, is_full: bool) {
        *self.full_at.lock() = is_full.then(Instant::now);
    }
}

impl Postgres {
    /// Prepares the connections of the broker with this node id. `password` is used if the URL has none.
    pub fn new(url: &str, password: Option<&str>, node_id: i32) -> Result<Self, PostgresUrlError> {
        Self::with(url, password, Some(node_id))
    }

    /// Prepares connections that only read.
    pub fn read_only(url: &str, password: Option<&str>) -> Result<Self, PostgresUrlError> {
        Self::with(url, password, None)
    }

    /// Lets another thread than the storage's do the I/O of heartbeats. Call this once, before connecting.
    pub fn set_heartbeat_thread(&self, thread: Spawn) {
        let _ = self.0.heartbeat_thread.set(thread);
    }

    fn with(url: &str, password: Option<&str>, node_id: Option<i32>) -> Result<Self, PostgresUrlError> {
        let may_create = node_id.is_some();
        let node_id = node_id.unwrap_or(-1);
        let created_logs = AtomicU64::new(node_id.unsigned_abs().into());
        Ok(Self(Arc::new(Link {
            target: Target::parse(url, password)?,
            schema: OnceLock::new(),
            cluster_id: OnceLock::new(),
            node_id,
            session: Mutex::default(),
            created_logs,
            may_create,
            heartbeat_thread: OnceLock::new(),
            offset_limits: OnceLock::new(),
            full_at: Mutex::default(),
            is_read_only: AtomicBool::new(false),
            absent_standby: Mutex::default(),
        })))
    }

    async fn open_first_primary(&self, incarnation: IncarnationId) -> Result<Arc<Session>, Lost> {
        first_primary(self.servers(), |server| Session::open(self.0.clone(), server, incarnation)).await
    }

    /// Reads the settings and the size of the server that was connected last.
    ///
    /// # Errors
    /// If it does not answer.
    pub async fn facts(&self) -> Result<ServerFacts, StateStoreError> {
        let query = connection::sql!(
            concat!("SELECT current_setting('server_version'), current_setting('fsync')::boolean,
                    current_setting('synchronous_standby_names') <> '', current_setting('autovacuum')::boolean,
                    (SELECT coalesce(extract(epoch FROM now() - min(since)), 0)::bigint FROM dead WHERE ", deletion::is_not_held!(), "),
                    (SELECT sum(pg_total_relation_size(oid))::bigint FROM pg_class WHERE relnamespace = quote_ident(current_schema())::regnamespace AND relkind = 'r')"),
        );
        let facts = |row: &Row| ServerFacts {
            version: row.get(0),
            syncs: row.get(1),
            has_synchronous_standby: row.get(2),
            vacuums: row.get(3),
            oldest_dead_object: Duration::from_secs(row.get::<_, i64>(4).max(0).cast_unsigned()),
            bytes: row.get::<_, i64>(5).cast_unsigned(),
        };
        Ok(self.read(query).await?.first().map(facts).unwrap_or_default())
    }

    fn session(&self) -> Result<Arc<Session>, StateStoreError> {
        self.0
            .session
            .lock()
            .upgrade()
            .ok_or_else(|| StateStoreError::Failed("the broker has no connection to it".into()))
    }

    async fn read(&self, sql: Sql) -> Result<Vec<Row>, StateStoreError> {
        Ok(self.session()?.read(sql).await?)
    }

    /// See [`Session::write`].
    fn write(&self, statements: Vec<Sql>) -> BoxFuture<'static, Result<Vec<Row>, StateStoreError>> {
        self.write_for(|_| statements)
    }

    /// Like [`write`](Self::write), for statements that depend on the session.
    fn write_for(
        &self,
        statements: impl FnOnce(&Session) -> Vec<Sql>,
    ) -> BoxFuture<'static, Result<Vec<Row>, StateStoreError>> {
        match self.session() {
            Ok(session) => session.write(statements(&session)),
            Err(error) => Box::pin(async { Err(error) }),
        }
    }

    /// Like [`write`](Self::write), without a result.
    fn change(&self, statements: Vec<Sql>) -> BoxFuture<'static, Result<(), StateStoreError>> {
        let written = self.write(statements);
        Box::pin(async { written.await.map(drop) })
    }
}

#[async_trait]
impl Database for Postgres {
    fn servers(&self) -> usize {
        self.0.target.hosts()
    }

    async fn connect(&self, incarnation: IncarnationId) -> Result<Arc<dyn Meta>, Lost> {
        first_primary(self.servers(), |server| self.connect_to(server, incarnation)).await
    }

    fn addresses(&self) -> Vec<String> {
        let (target, Some(schema)) = (&self.0.target, self.0.schema.get()) else { return Vec::new() };
        let places = (0..target.hosts()).map(|host| target.place(host));
        places.map(|(name, port)| format!("{name}:{port}/{} (schema {schema})", target.database())).collect()
    }

    fn is_full(&self) -> bool {
        self.0.full_at.lock().is_some_and(|at| at.elapsed() < FULL_TIME)
    }

    fn is_read_only(&self) -> bool {
        self.0.is_read_only.load(Ordering::Relaxed)
    }

    fn absent_standby(&self) -> Option<Lost> {
        let (absent, at) = self.0.absent_standby.lock().clone()?;
        (at.elapsed() < ABSENT_TIME).then_some(absent)
    }

    fn has_long_queue(&self) -> bool {
        self.session().is_ok_and(|it| it.calls.is_queue_long.load(Ordering::Relaxed))
    }

    async fn keep_reserve(&self) -> Result<(), Lost> {
        self.tend_reserve().await
    }

    async fn connect_to(
        &self,
        server: usize,
        incarnation: IncarnationId,
    ) -> Result<Option<Arc<dyn Meta>>, Lost> {
        let named = |lost: Lost| match self.0.target.place(server) {
            (name, port) if self.servers() > 1 => Lost(format!("{name}:{port}: {lost}").into()),
            _ => lost,
        };
        let Some(session) = Session::open(self.0.clone(), server, incarnation).await.map_err(named)? else {
            return Ok(None);
        };
        if !self.0.may_create {
            *self.0.session.lock() = Arc::downgrade(&session);
        }
        Ok(Some(session))
    }
}

/// Shows the hosts and the database, but no password.
impl fmt::Display for Postgres {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.target.fmt(f)
    }
}

impl fmt::Debug for Postgres {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Postgres({self})")
    }
}
