//! A database and a prefix for one test, on the servers that all tests share.

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use bytes::Bytes;
use ottla_conformance::{bytes, read};
use ottla_records::{BatchBuilder, BatchHeader, Batches, LogId, NewRecord, TimestampMs};
use ottla_storage::{
    AppendError, Log, Node, Produced, ReadRequest, Shard, Stamp, Storage, SystemClock, SystemRandom,
};
use ottla_storage_cluster::{
    ClusterStorage, Environment, JoinError, OffsetLimits, Options, Postgres, S3, S3Options,
    meta::{Condition, Database, Meta, ObjectRow, ShardSet},
    objects::{IncarnationId, ObjectId},
};
use ottla_testing_internal::{
    Authority, PATIENCE,
    servers::{PostgresServer, S3Server},
    within,
};
use tokio::time::timeout;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

pub static AUTHORITY: LazyLock<Authority> = LazyLock::new(Authority::new);
pub static POSTGRES: LazyLock<PostgresServer> = LazyLock::new(|| PostgresServer::start_with_tls(&AUTHORITY));
pub static MINIO: LazyLock<S3Server> = LazyLock::new(S3Server::start);

/// A broker has this much with the default budget.
pub const OFFSET_LIMITS: OffsetLimits =
    OffsetLimits { cache_bytes: 16 << 20, retention: Duration::from_secs(7 * 24 * 3600) };

pub struct Site {
    pub database: String,
    pub url: String,
    pub bucket: S3Options,
}

/// An incarnation that has joined, without a storage around it.
pub struct Member {
    pub incarnation: IncarnationId,
    pub meta: Arc<dyn Meta>,
    pub stores: Postgres,
}

/// A connection of the test itself.
pub struct Observer(Client);

impl Site {
    pub fn new() -> Self {
        Self::on(&POSTGRES)
    }

    pub fn on(server: &PostgresServer) -> Self {
        let database = server.create_database();
        let bucket =
            S3Options { url: MINIO.new_url(), variables: MINIO.variables(), uses_instance_role: false };
        Self { url: server.url(&database), database, bucket }
    }

    pub fn s3(&self) -> S3 {
        S3::new(&self.bucket).unwrap()
    }

    pub async fn try_open(&self, options: Options) -> Result<ClusterStorage, JoinError> {
        let postgres = Postgres::new(&self.url, None, options.node.id).unwrap();
        OFFSET_LIMITS.apply_to(&postgres);
        self.try_open_with(postgres, options).await
    }

    pub async fn try_open_with(
        &self,
        postgres: Postgres,
        options: Options,
    ) -> Result<ClusterStorage, JoinError> {
        let environment = Environment {
            database: Arc::new(postgres.clone()),
            objects: Arc::new(self.s3()),
            clock: Arc::new(SystemClock::new()),
            random: Arc::new(SystemRandom::open().unwrap()),
            spawn: Arc::new(|task| drop(tokio::spawn(task))),
            faults: Arc::new(|fault| panic!("{fault}")),
        };
        ClusterStorage::open(environment, Box::new(postgres), options).await
    }

    /// Opens a storage, and waits until it has its share of the shards.
    pub async fn open(&self, options: Options) -> ClusterStorage {
        let store = self.try_open(options).await.unwrap();
        let nodes = || store.cluster().unwrap().view().nodes.len().max(1);
        assert!(
            within(PATIENCE, async || served(&store) >= 1024 / nodes()).await,
            "the broker has its shards"
        );
        store
    }

    /// Joins with this number as incarnation and as node id.
    pub async fn join(&self, number: i32) -> Member {
        Member::join(&self.url, number).await
    }

    pub async fn observer(&self) -> Observer {
        Observer::connect(&self.url).await
    }
}

impl Member {
    pub async fn join(url: &str, number: i32) -> Self {
        Self::with_limits(url, number, OFFSET_LIMITS).await
    }

    pub async fn with_limits(url: &str, number: i32, limits: OffsetLimits) -> Self {
        // Both halves of the number matter for the advisory lock.
        let incarnation = IncarnationId(0x7fff_fff0_ffff_ff00 + i64::from(number));
        let stores = Postgres::new(url, None, number).unwrap();
        limits.apply_to(&stores);
        let meta = stores.connect(incarnation).await.unwrap();
        assert!(meta.join(&Node { id: number, ..Node::default() }, Condition::Normal).await.unwrap());
        Self { incarnation, meta, stores }
    }

    pub fn id(&self, seq: i64) -> ObjectId {
        ObjectId { incarnation: self.incarnation, seq }
    }

    /// The row of an object in the bucket that all shards need.
    pub fn object(&self, seq: i64) -> ObjectRow {
        ObjectRow {
            id: self.id(seq),
            level: 0,
            size: 100,
            written_at: TimestampMs(7),
            shards: all(),
            directory_len: 9,
            directory: None,
            body: None,
        }
    }
}

impl Observer {
    pub async fn connect(url: &str) -> Self {
        let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
        tokio::spawn(connection);
        client.batch_execute("SET search_path = ottla").await.unwrap();
        Self(client)
    }

    /// The first column of all rows, with spaces in between.
    pub async fn sql(&self, sql: &str) -> String {
        let messages = self.0.simple_query(sql).await.unwrap();
        let values = messages.iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => row.try_get(0).ok()?,
            _ => None,
        });
        Vec::from_iter(values).join(" ")
    }

    pub async fn until(&self, sql: &str, expected: &str) {
        assert!(within(PATIENCE, async || self.sql(sql).await == expected).await, "{sql}");
    }

    /// Waits until this many statements wait for a lock.
    pub async fn until_blocked(&self, count: usize) {
        let blocked = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";
        self.until(blocked, &count.to_string()).await;
    }
}

pub fn options(node: i32) -> Options {
    let node = Node { id: node, ..Node::default() };
    Options { upload_interval: Duration::from_millis(1), ..Options::new(node) }
}

/// Options with which a few records cause uploads, merges, segments and deletions.
pub fn tiny(node: i32) -> Options {
    Options {
        inline_bytes_per_second: 0,
        segment_bytes: 16 << 10,
        merge_objects: 4,
        deletion_delay: Duration::from_secs(1),
        retention_interval: Duration::from_millis(100),
        ..options(node)
    }
}

pub fn all() -> ShardSet {
    Shard::all().collect()
}

pub fn shards(numbers: impl IntoIterator<Item = u64>) -> ShardSet {
    numbers.into_iter().map(|number| Shard::of_log(LogId(number))).collect()
}

/// How many shards a broker serves.
pub fn served(store: &ClusterStorage) -> usize {
    Shard::all().filter(|shard| store.cluster().unwrap().epoch(*shard).is_some()).count()
}

pub async fn in_time<T>(future: impl Future<Output = T>) -> T {
    timeout(PATIENCE, future).await.expect("the test hangs")
}

/// Appends a batch with one record, and returns its offset.
pub async fn append(store: &ClusterStorage, log: &Arc<dyn Log>, value: &str) -> Result<i64, AppendError> {
    append_record(store, log, &NewRecord { value: Some(value.as_bytes()), ..NewRecord::default() }).await
}

pub async fn append_record(
    store: &ClusterStorage,
    log: &Arc<dyn Log>,
    record: &NewRecord<'_>,
) -> Result<i64, AppendError> {
    let mut builder = BatchBuilder::new();
    builder.push(record).unwrap();
    let bytes: Bytes = builder.build().unwrap();
    let header = BatchHeader::parse(&bytes).unwrap();
    let (appender, mut deliveries) = store.appender();
    let mut ticket =
        appender.append(log.clone(), Produced { bytes, header, stamp: Stamp::Keep, order_view: None });
    loop {
        tokio::select! {
            result = &mut ticket => return result.map(|appended| appended.base_offset.0),
            Some(delivery) = deliveries.recv() => {
                delivery.answers.into_iter().for_each(|(ticket, answer)| drop(ticket.send(answer)));
            }
        }
    }
}

/// The values of all records, which [`append`] wrote.
pub async fn values(log: &Arc<dyn Log>) -> Vec<String> {
    let bounds = log.bounds();
    let mut values = Vec::new();
    let mut next = bounds.log_start;
    loop {
        if next == bounds.high_watermark {
            return values;
        }
        let batch =
            Batches::new(bytes(&read(log.clone(), ReadRequest::new(next, 1 << 20)).await.unwrap())).next();
        let batch = batch.unwrap().unwrap();
        next = batch.header().next_offset();
        if !crate::simulation::broker::is_gap(batch.header()) {
            let record = batch.records().unwrap().next().unwrap().unwrap();
            values.push(String::from_utf8(record.value.unwrap().to_vec()).unwrap());
        }
    }
}
