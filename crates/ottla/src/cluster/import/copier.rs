//! The last run of an import: copies the directory of the stopped broker, and opens the cluster to brokers.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ottla_engine::{MQTT_STATE_TOPIC, acl_rows};
use ottla_network::runtime::RuntimeThread;
use ottla_records::TimestampMs;
use ottla_storage::{Clock, SystemClock, SystemRandom};
use ottla_storage_bucket::{
    claims,
    restore::{Progress, reading_options},
};
use ottla_storage_cluster::{Identity, Import, Postgres, objects::Objects};
use ottla_storage_local::RealDisk;
use ottla_storage_tools::offline::StoredData;
use tokio::runtime::Handle;

use super::{Result, counted, logs::Until, old_broker::OldBroker, say, transactions::Transactions};
use crate::{
    cluster::{Config, ServeError, bucket, database},
    progress::show_steps,
};

/// The new cluster.
pub(super) struct Target {
    pub(super) database: Postgres,
    pub(super) objects: Arc<dyn Objects>,
    /// The id of the broker at the old address.
    node_id: i32,
    thread: RuntimeThread,
}

/// Reads on the calling thread, while the runtime's thread uploads.
pub(super) struct Copier<'a> {
    pub(super) source: &'a StoredData,
    pub(super) import: &'a mut Import,
    pub(super) runtime: Handle,
    pub(super) clock: SystemClock,
    pub(super) now: TimestampMs,
    pub(super) transactions: Transactions,
    /// The length of the batches so far.
    pub(super) bytes: u64,
    pub(super) reported_at: Duration,
}

/// Prints a line for each topic. The backup has the files that the directory lacks.
pub(super) fn copy_stopped(target: Target, old: &OldBroker<'_>) -> Result {
    let backup = old.backup()?;
    let progress = Progress::default();
    let mut source = StoredData::open_with(old.dir, backup.map(|it| reading_options(it, &progress)))?;
    if let Some(backup) = backup.filter(|_| source.has_remote_files) {
        // Another backup has other records under the same keys.
        claims::check(&RealDisk::new(false), old.dir, backup)?;
    }
    if source.topics.iter().any(|topic| topic.name == MQTT_STATE_TOPIC) {
        source.settings.extend([ottla_server::home_note(target.node_id)]);
    }
    let mut import = target.begin()?;
    let copied = show_steps(&progress, || {
        Copier::new(&source, &mut import, target.runtime()).finish(&old.stamp_text())
    });
    Ok(copied.map_err(|error| {
        format!("{error}. The import is incomplete, and brokers refuse the cluster until you run it again")
    })?)
}

impl Target {
    /// Connects to nothing yet.
    pub(super) fn new(config: &Config) -> Result<Self, ServeError> {
        let database = database(config, Some(Import::NODE_ID))?;
        let objects = bucket(config)?.unwrap_or_else(|| Arc::new(database.blobs()));
        Ok(Self {
            database,
            objects,
            node_id: config.settings.node_id,
            thread: RuntimeThread::start("cluster").map_err(ServeError::System)?,
        })
    }

    /// Closes the cluster to brokers.
    pub(super) fn begin(&self) -> Result<Import> {
        let random = SystemRandom::open()?;
        let begun =
            Import::begin(self.database.clone(), self.objects.clone(), &random, SystemClock::new().wall());
        Ok(self.runtime().block_on(begun)?)
    }

    pub(super) fn runtime(&self) -> &Handle {
        self.thread.handle()
    }
}

impl<'a> Copier<'a> {
    pub(super) fn new(source: &'a StoredData, import: &'a mut Import, runtime: &Handle) -> Self {
        let clock = SystemClock::new();
        Self {
            source,
            import,
            runtime: runtime.clone(),
            now: clock.wall(),
            reported_at: clock.monotonic(),
            clock,
            transactions: Transactions::default(),
            bytes: 0,
        }
    }

    fn finish(mut self, stamp: &str) -> Result {
        let source = self.source;
        self.read_decisions()?;
        let partitions = self.prepare_logs()?;
        let kept = partitions.iter().flatten().filter(|it| it.kept.is_some()).count();
        if kept > 0 {
            say(&format!("keeping the earlier copies of {}", counted(kept, "partition")));
        }
        let old_ids = BTreeMap::from_iter(partitions.iter().flatten().map(|it| (it.to, it.from)));
        self.copy_topics(&partitions, &mut |copier, topic, partition| {
            let mut log = partition.open(source, source.producers(partition.from, copier.now));
            copier.append_rest(partition, &mut log, Until::End)?;
            copier.end_transactions(partition, &mut log)?;
            if topic.name == MQTT_STATE_TOPIC {
                let batch = ottla_server::imported_logs(&old_ids, copier.now)?;
                copier.runtime.block_on(copier.import.append_new(&mut log, batch.into()))?;
            }
            Ok(copier.runtime.block_on(copier.import.end_log(log))?)
        })?;
        let groups = self.copy_groups()?;
        self.copy_shares()?;
        self.copy_pending_records()?;
        self.copy_schemas()?;
        let next_producer_id = self.copy_transactions()?;
        self.copy_settings_and_security()?;
        let cluster_id = source.cluster_id.clone();
        let decoy_secret = source.decoy_secret()?;
        let identity = Identity { cluster_id, decoy_secret, next_producer_id, epoch: source.epoch };
        self.runtime.block_on(self.import.finish(identity, stamp))?;
        say(match source.configured {
            Some(_) => {
                "note: the cluster has the broker's retention. Give the brokers its other settings in their configuration"
            }
            None => {
                "note: the directory does not tell the broker's retention. The cluster keeps all records until you configure one"
            }
        });
        say(&format!(
            "imported {} with {} {}, {}, {} and {}",
            counted(source.topics.len(), "topic"),
            self.bytes,
            if kept > 0 { "further bytes" } else { "bytes" },
            counted(groups, "group"),
            counted(source.security.users.len(), "password"),
            counted(acl_rows::permissions(&source.security.acls).count(), "ACL"),
        ));
        Ok(())
    }
}
