//! Writes the log directory of a Kafka node that is both broker and controller, and that has stopped in order.
//!
//! `meta.properties` comes last, when all other files are durable. Kafka does not start without it, so it never uses an interrupted export.

use std::{fs, io, path::Path};

use ottla_engine::{
    MQTT_STATE_TOPIC, acl_rows,
    rules::{AclFilter, Network},
    validate,
};
use ottla_records::{BatchBuilder, LeaderEpoch, NewRecord, Offset, RecordBatch, TopicId};
use ottla_storage::{SettingsOwner, StoredSettings, TopicRow, settings_to_text};
use ottla_storage_tools::offline::{
    LogWriter, OfflineError, StoredData, WrittenLog, failed, sync_dir, sync_trees,
};

use crate::{
    Job, Result, Summary,
    TransferError::{Refused, Undelivered},
    check_outside,
    copied::{Copied, finish_log},
    kafka::{
        log_dir::{self, checkpoint_text},
        metadata::NewMetadata,
        metadata_log, offsets,
    },
    queues,
    registry::StoredRegistry,
    settings, write_file,
};

/// Writes Kafka's files into `target`, which must be missing or empty, for the node with this id. With `accepts_loss`,
/// the records that Ottla has not delivered yet are reported and left out.
///
/// # Errors
/// See [`TransferError`](crate::TransferError). The files written so far are then removed.
pub fn export(job: &Job<'_>, target: &Path, node_id: i32, accepts_loss: bool) -> Result<Summary> {
    let source = &StoredData::open(job.data)?;
    let registry = StoredRegistry::read(source)?;
    let names = || source.topics.iter().map(|it| &it.name).chain(registry.iter().map(|it| &it.topic));
    job.check_found(&|name| job.wants(name) && names().any(|it| it == name))?;
    check_outside(target, job.data)?;
    if queues::note_waiting(job, source)? && !accepts_loss {
        return Err(Undelivered);
    }
    let dir = &fs::create_dir_all(target).and_then(|()| target.canonicalize()).map_err(failed(target))?;
    if fs::read_dir(dir).map_err(failed(dir))?.next().is_some() {
        return Err(Refused(format!("{} is not empty: use a new directory", target.display())));
    }
    // If two exports begin at once, only one passes this.
    write_file(&dir.join("server.properties"), &server_properties(dir, node_id, source.configured.as_ref()))?;
    let directory_id = TopicId(job.random.next_16());
    let metadata = NewMetadata::new(node_id, directory_id, source.epoch, source.next_producer_id);
    let (copied, starts, ends) = Default::default();
    let export = Export { job, source, dir, metadata, copied, starts, ends, accepts_loss };
    export.write(node_id, directory_id, registry).inspect_err(|_| {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let _ = fs::remove_file(entry.path()).or_else(|_| fs::remove_dir_all(entry.path()));
        }
    })
}

struct Export<'a> {
    job: &'a Job<'a>,
    source: &'a StoredData,
    dir: &'a Path,
    metadata: NewMetadata,
    copied: Copied,
    /// The entries of checkpoint files.
    starts: String,
    ends: String,
    accepts_loss: bool,
}

impl Export<'_> {
    fn write(
        mut self,
        node_id: i32,
        directory_id: TopicId,
        registry: Option<StoredRegistry>,
    ) -> Result<Summary> {
        let Self { job, source, dir, .. } = self;
        let wanted = source.topics.iter().filter(|topic| job.wants(&topic.name));
        let settings = wanted.map(|topic| self.write_topic(topic)).collect::<Result<Vec<_>>>()?;
        if queues::note_unread(job, source, &self.copied)? && !self.accepts_loss {
            return Err(Undelivered);
        }
        registry.iter().try_for_each(|registry| self.write_registry(registry))?;
        self.write_offsets()?;
        queues::write_starts(job, source, &self.copied, dir)?;
        self.note_client_state()?;
        self.add_security()?;
        self.write_metadata()?;
        write_file(&dir.join(log_dir::LOG_STARTS), &checkpoint_text(&self.starts))?;
        write_file(&dir.join(log_dir::RECOVERY_POINTS), &checkpoint_text(&self.ends))?;
        write_file(&dir.join("replication-offset-checkpoint"), &checkpoint_text(&self.ends))?;
        // With this file, Kafka trusts the indexes and reads no segments at its start.
        write_file(&dir.join(".kafka_cleanshutdown"), r#"{"version":0,"brokerEpoch":-1}"#)?;
        sync_trees(dir, vec![dir.into()])?;

        let cluster_id = source.cluster_id.clone().filter(|id| validate(id).is_ok());
        let cluster_id = cluster_id.unwrap_or_else(|| TopicId(job.random.next_16()).to_string());
        let meta =
            format!("version=1\ncluster.id={cluster_id}\ndirectory.id={directory_id}\nnode.id={node_id}\n");
        let path = dir.join(log_dir::META);
        write_file(&path, &meta)?;
        fs::File::open(&path).and_then(|file| file.sync_all()).map_err(failed(&path))?;
        sync_dir(dir)?;
        sync_dir(&dir.join(".."))?;
        if source.configured.is_none() {
            settings::note_default_retention(job, &mut settings.iter());
        }
        job.note(&format!(
            "start Kafka without formatting: kafka-server-start.sh {}/server.properties",
            dir.display()
        ));
        Ok(self.copied.summary)
    }

    /// Returns the topic's settings in Kafka.
    fn write_topic(&mut self, topic: &TopicRow) -> Result<StoredSettings> {
        let job = self.job;
        let source = self.source;
        let name = &topic.name;
        validate(name)
            .map_err(|error| Refused(format!("the state database has the topic {name:?}, but {error}")))?;
        let changed = |whose| source.settings.get(&whose);
        let brokers = [
            changed(SettingsOwner::ThisBroker),
            changed(SettingsOwner::AllBrokers),
            source.configured.as_ref(),
        ];
        let settings =
            settings::for_kafka(job, name, settings::with_defaults(topic.settings.clone(), &brokers));
        self.metadata.add_topic(name, topic.id, topic.logs.len(), &settings);
        let mut logs = Vec::new();
        for (index, id) in topic.logs.iter().enumerate() {
            let partition = format!("{name}-{index}");
            let log = source.copy_log(*id, self.dir.join(&partition))?;
            let log = finish_log(job, &partition, log, &|producer| Ok(source.committed.contains(&producer)))?;
            self.describe(name, topic.id, index, &log)?;
            logs.push(log);
        }
        self.copied.add(job, name, topic.id, logs);
        Ok(settings)
    }

    fn write_registry(&mut self, registry: &StoredRegistry) -> Result<()> {
        let job = self.job;
        let name = &registry.topic;
        if !job.wants(name) {
            job.note(&format!("the schema registry stays behind, unless you add --topic {name}"));
            return Ok(());
        }
        let id = TopicId(job.random.next_16());
        self.metadata.add_topic(name, id, 1, &[("cleanup.policy".into(), "compact".into())].into());
        let mut log = LogWriter::create(self.dir.join(format!("{name}-0")), Offset::ZERO, None)?;
        registry.records(self.source, &mut |key, value| {
            self.append(&mut log, LeaderEpoch(0), Some(key.as_bytes()), value.to_string().as_bytes())
        })?;
        let log = log.finish()?;
        self.describe(name, id, 0, &log)?;
        self.copied.add(job, name, id, vec![log]);
        registry.note_exported(job);
        Ok(())
    }

    fn write_offsets(&mut self) -> Result<()> {
        let mut groups = self.source.offsets()?;
        self.copied.fit_offsets(self.job, &mut groups);
        if groups.is_empty() {
            return Ok(());
        }
        let id = TopicId(self.job.random.next_16());
        let mut settings = StoredSettings::new();
        // Kafka creates the topic with these.
        for (name, value) in
            [("cleanup.policy", "compact"), ("compression.type", "producer"), ("segment.bytes", "104857600")]
        {
            settings.insert(name.into(), value.into());
        }
        self.metadata.add_topic(offsets::TOPIC, id, offsets::PARTITIONS, &settings);
        for index in 0..offsets::PARTITIONS {
            let mut log =
                LogWriter::create(self.dir.join(format!("{}-{index}", offsets::TOPIC)), Offset::ZERO, None)?;
            for (group, rows) in groups.iter().filter(|(group, _)| offsets::partition_of(group) == index) {
                for (key, value) in rows.iter().map(|row| offsets::record(group, row)) {
                    self.append(&mut log, LeaderEpoch(0), Some(&key), &value)?;
                }
            }
            self.describe(offsets::TOPIC, id, index, &log.finish()?)?;
        }
        Ok(())
    }

    fn note_client_state(&self) -> Result<()> {
        let mut has_ids = false;
        self.source.transactions::<OfflineError>(|_| {
            has_ids = true;
            Ok(())
        })?;
        if has_ids {
            self.job.note(
                "transactional ids stay behind, so the sink of an exactly-once Flink job needs a new uid",
            );
        }
        if self.source.topics.iter().any(|topic| topic.name == MQTT_STATE_TOPIC) {
            self.job.note(crate::WITHOUT_MQTT);
        }
        Ok(())
    }

    fn add_security(&mut self) -> Result<()> {
        let rows = &self.source.security;
        let is_other =
            |it: &SettingsOwner| matches!(it, SettingsOwner::Group(_) | SettingsOwner::ClientMetrics(_));
        if !rows.quotas.is_empty()
            || self.source.settings.keys().any(|it| is_other(it) && !ottla_storage::is_note(it))
        {
            self.job.note("quotas, and settings of groups and client metrics stay behind");
        }
        if rows.users.is_empty() && rows.acls.is_empty() {
            return Ok(());
        }
        if !self.job.topics.is_empty() {
            self.job.note("users and ACLs stay behind, because of --topic");
            return Ok(());
        }
        self.job.note(
            "users and ACLs act only if you add a SASL listener and an authorizer to server.properties",
        );
        (self.copied.summary.passwords, self.copied.summary.acls) =
            (rows.users.len() as u64, acl_rows::permissions(&rows.acls).count() as u64);
        for acl in acl_rows::load(&rows.acls).unwrap_or_default().list(&AclFilter::default()) {
            if Network::parse(&acl.host).is_some() {
                self.job.note(&format!("Kafka 4.4 applies {acl}, and earlier versions ignore it"));
            }
        }
        let added = self.metadata.add_security(rows, self.job.random);
        added.ok_or_else(|| Refused("the state database has an invalid user or ACL".into()))
    }

    fn write_metadata(&self) -> Result<()> {
        let dir = self.dir.join(metadata_log::DIR);
        let mut log = LogWriter::create(dir.clone(), Offset::ZERO, None)?;
        for value in &self.metadata.values {
            self.append(&mut log, LeaderEpoch(1), None, value)?;
        }
        write_partition_files(&dir, TopicId(1_u128.to_be_bytes()), &log.finish()?)
    }

    /// Appends a record to the log of an internal topic.
    fn append(
        &self,
        log: &mut LogWriter,
        epoch: LeaderEpoch,
        key: Option<&[u8]>,
        value: &[u8],
    ) -> Result<()> {
        let mut batch = BatchBuilder::new().base_offset(log.end()).leader_epoch(epoch);
        let pushed =
            batch.push(&NewRecord { timestamp: self.job.now, key, value: Some(value), headers: &[] });
        let batch = pushed.and_then(|()| batch.build()).map_err(io::Error::other);
        let batch = batch
            .and_then(|it| RecordBatch::parse(it).map_err(io::Error::other))
            .map_err(failed(self.dir))?;
        Ok(log.append(batch.header(), batch.bytes())?)
    }

    /// Writes what Kafka knows about a partition besides its segments.
    fn describe(&mut self, topic: &str, id: TopicId, index: usize, log: &WrittenLog) -> Result<()> {
        self.starts += &format!("{topic} {index} {}\n", log.start);
        self.ends += &format!("{topic} {index} {}\n", log.end);
        write_partition_files(&self.dir.join(format!("{topic}-{index}")), id, log)
    }
}

fn write_partition_files(dir: &Path, id: TopicId, log: &WrittenLog) -> Result<()> {
    write_file(&dir.join(log_dir::PARTITION_METADATA), &format!("version: 0\ntopic_id: {id}\n"))?;
    let epochs: String = log.epochs().iter().map(|(epoch, start)| format!("{epoch} {start}\n")).collect();
    if !epochs.is_empty() {
        write_file(&dir.join("leader-epoch-checkpoint"), &checkpoint_text(&epochs))?;
    }
    Ok(())
}

fn server_properties(dir: &Path, node_id: i32, configured: Option<&StoredSettings>) -> String {
    // Java reads the file as Latin-1.
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte @ b' '..=b'~') if byte != b'\\' => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    let dir: String = dir.to_string_lossy().encode_utf16().map(escape).collect();
    // Topics carry their own settings. These decide when offsets, transactional ids and producers expire.
    let mut expiry = configured.cloned().unwrap_or_default();
    expiry.retain(|name, _| !["cluster.", "log.", "mqtt."].iter().any(|it| name.starts_with(it)));
    let expiry = settings_to_text(&expiry);
    format!(
        "# The exported files need these settings. The path and the address may change.
process.roles=broker,controller
node.id={node_id}
controller.quorum.voters={node_id}@127.0.0.1:9093
log.dirs={dir}
{expiry}
# One broker that only this machine can reach.
listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093
controller.listener.names=CONTROLLER
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
"
    )
}
