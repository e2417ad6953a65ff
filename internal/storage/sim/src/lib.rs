//! A cluster's database, bucket and hosts in memory. Tests use this crate, and so does `ottla serve --temporary --brokers N`.
//!
//! [`SimCluster::open`] starts the storage of a broker on the current tokio runtime. Calls take no time and never fail,
//! until a test sets [`Faults`] or uses the broker's [`SimHost`]. On a paused runtime, a seed repeats its run.
//!
//! | module | contents |
//! |---|---|
//! | `tables` | the rows, and the changes that the statements in Postgres make |
//! | `connections` | the connections of one incarnation |
//! | `session` | the calls of one incarnation, with their delays and losses |
//! | `stores` | the stores of topics, groups, settings and users |
//! | `bucket` | the objects |
//! | `host` | the process of a broker: its tasks, its clock and its network |
//! | `faults` | random faults, and flaws that a checker must catch |

mod bucket;
mod connections;
mod faults;
mod host;
mod session;
mod stores;
mod tables;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use ottla_storage::SeededRandom;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::{faults::Chance, tables::Tables};
pub use self::{
    faults::{Faults, Flaw},
    host::SimHost,
    stores::SimStores,
    tables::{DatabaseWork, RowCounts},
};

/// A database and a bucket. Clones share them.
#[derive(Clone, Debug)]
pub struct SimCluster {
    tables: Arc<Mutex<Tables>>,
    objects: Arc<Mutex<BTreeMap<String, Bytes>>>,
    chance: Arc<Chance>,
    began: Instant,
    /// Stands for the host in the brokers' URL.
    address: u64,
    /// Whether the objects count as a part of the database.
    is_without_bucket: bool,
}

/// The rows of brokers, logs and objects at one moment.
#[derive(Debug)]
pub struct Backup(Tables);

impl Default for SimCluster {
    fn default() -> Self {
        Self::new(0)
    }
}

impl SimCluster {
    /// An empty cluster. The seed decides the faults, and the numbers of incarnations.
    pub fn new(seed: u64) -> Self {
        let chance = Arc::new(Chance::new(SeededRandom::new(seed)));
        Self {
            tables: Arc::default(),
            objects: Arc::default(),
            chance,
            began: Instant::now(),
            address: 0,
            is_without_bucket: false,
        }
    }

    /// An empty cluster that gives new partitions to its brokers in turn, as a real one does. Otherwise they go to consecutive shards.
    pub fn spreading_partitions() -> Self {
        let cluster = Self::default();
        cluster.tables.lock().spreads_partitions = true;
        cluster
    }

    /// Sets the random faults of all later calls.
    pub fn set_faults(&self, faults: Faults) {
        *self.chance.faults.lock() = faults;
    }

    /// How many calls have met a random fault.
    pub fn faulty_calls(&self) -> u64 {
        self.chance.faulty_calls.get()
    }

    /// The size of all calls and answers between brokers so far.
    pub fn call_bytes(&self) -> usize {
        self.tables.lock().call_bytes
    }

    /// The work of the database since the last call.
    pub fn take_work(&self) -> DatabaseWork {
        std::mem::take(&mut self.tables.lock().work)
    }

    /// Breaks the database on purpose.
    pub fn set_flaw(&self, flaw: Option<Flaw>) {
        self.tables.lock().flaw = flaw;
    }

    /// Ends all connections to the database. It keeps its rows.
    pub fn fail_over(&self) {
        let connections = std::mem::take(&mut self.tables.lock().connections);
        connections.values().for_each(|connections| connections.terminate());
    }

    /// Copies the rows. The copy shares the stores of topics, groups, settings and users.
    pub fn backup(&self) -> Backup {
        let mut tables = self.tables.lock().clone();
        tables.connections.clear();
        tables.location += 1;
        tables.schemas = tables.schemas.snapshot();
        Backup(tables)
    }

    /// The same as a disk snapshot, which has the location of its original.
    pub fn snapshot(&self) -> Backup {
        let mut snapshot = self.backup();
        snapshot.0.location -= 1;
        snapshot
    }

    /// The same as a dump, which gets another identity than its original.
    pub fn dump(&self) -> Backup {
        let mut dump = self.backup();
        dump.0.system += 1;
        dump
    }

    /// Removes the facts that old tables lack.
    pub fn drop_identity(&self) {
        self.tables.lock().facts.clear();
    }

    /// Fails over to a standby that has only these rows.
    pub fn restore(&self, backup: Backup) {
        self.fail_over();
        *self.tables.lock() = backup.0;
    }

    /// Another database on the same bucket, with the rows of a backup.
    #[must_use]
    pub fn with_database(&self, backup: Backup) -> Self {
        Self { tables: Arc::new(Mutex::new(backup.0)), address: self.address + 1, ..self.clone() }
    }

    /// Whether the database has the row of a broker.
    pub fn has_brokers(&self) -> bool {
        !self.tables.lock().roster().brokers.is_empty()
    }

    /// Tells the brokers that the database is read-only. As with Postgres, their sessions can still write.
    pub fn set_read_only(&self, is_read_only: bool) {
        self.tables.lock().is_read_only = is_read_only;
    }

    /// Whether the synchronous standby answers. Otherwise durable changes wait, and heartbeats and fences go on.
    pub fn set_has_standby(&self, has_standby: bool) {
        self.tables.lock().lacks_standby = !has_standby;
    }

    /// Stops or starts the database.
    pub fn set_down(&self, is_down: bool) {
        self.tables.lock().is_down = is_down;
        self.fail_over();
    }

    /// The same database with the bucket of another cluster.
    #[must_use]
    pub fn with_bucket_of(&self, other: &Self) -> Self {
        Self { objects: other.objects.clone(), ..self.clone() }
    }

    /// The same cluster for brokers that have no bucket. A [`Backup`] still leaves the objects out.
    #[must_use]
    pub fn without_bucket(&self) -> Self {
        Self { is_without_bucket: true, ..self.clone() }
    }

    /// Whether its brokers have a bucket.
    pub fn has_bucket(&self) -> bool {
        !self.is_without_bucket
    }

    /// The number of rows in some tables.
    pub fn rows(&self) -> RowCounts {
        self.tables.lock().counts()
    }

    /// The keys of the objects with records, in order.
    pub fn keys(&self) -> Vec<String> {
        self.objects.lock().keys().filter(|key| key.starts_with("o/")).cloned().collect()
    }

    /// Makes the database lose the row of this object or segment.
    pub fn lose_row(&self, key: &str) {
        let mut tables = self.tables.lock();
        tables.objects.retain(|id, _| id.key() != key);
        tables.segments.retain(|_, row| row.object.key() != key);
    }

    /// Removes the directories from the rows of fresh uploads, as old rows lack long ones.
    pub fn drop_directory_copies(&self) {
        for row in self.tables.lock().objects.values_mut().filter(|row| row.level == 0 && row.body.is_none())
        {
            row.directory = None;
        }
    }

    /// The length of the batches in all objects and rows that are neither segments nor dead.
    pub fn object_bytes(&self) -> u64 {
        self.tables.lock().objects.values().map(|row| u64::from(row.size)).sum()
    }

    /// The bytes of all objects that rows name, whether they are in the bucket or in the row. Dead objects are left out.
    pub fn live_bytes(&self) -> Vec<Bytes> {
        let tables = self.tables.lock();
        let objects =
            tables.objects.values().map(|row| row.body.clone().or_else(|| self.object(&row.id.key())));
        objects.chain(tables.segments.values().map(|row| self.object(&row.object.key()))).flatten().collect()
    }

    /// The length of all objects in the bucket.
    pub fn bucket_bytes(&self) -> usize {
        self.objects.lock().values().map(Bytes::len).sum()
    }

    /// The bytes of an object.
    pub fn object(&self, key: &str) -> Option<Bytes> {
        self.objects.lock().get(key).cloned()
    }

    /// Stores or deletes an object behind the brokers' backs. Returns its previous bytes.
    pub fn replace_object(&self, key: &str, bytes: Option<Bytes>) -> Option<Bytes> {
        let mut objects = self.objects.lock();
        match bytes {
            Some(bytes) => objects.insert(key.into(), bytes),
            None => objects.remove(key),
        }
    }
}
