//! `ottla cluster import`: copies the data directory of a stopped broker into an empty cluster.
//!
//! An open transaction ends as after its time-out: it is aborted, and its producer gets a new epoch. A transaction that was
//! decided gets its missing markers.

use std::{
    collections::{HashMap, HashSet},
    error::Error,
    io::{self, Write},
    mem,
    path::Path,
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use ottla_engine::{MQTT_STATE_TOPIC, acl_rows};
use ottla_lean::SortedMap;
use ottla_network::runtime::RuntimeThread;
use ottla_records::{LogId, Marker, Outcome, ProducerInstance, TimestampMs};
use ottla_storage::{
    Clock, GroupChange, GroupStore, NewTopic, ORDER_TOPIC, ORDER_VIEW, OffsetStore, QueueChange, QueueStore,
    SchemaChange, SchemaRow, SchemaStore, SecurityChange, SecurityRows, SecurityStore, SettingStore,
    SettingsOwner, SystemClock, SystemRandom, TopicRow, TopicStore, TransactionChange, TransactionRow,
    TransactionStore,
};
use ottla_storage_cluster::{Identity, Import, ImportedLog};
use ottla_storage_tools::offline::StoredData;
use tokio::runtime::Handle;

use super::{Config, ServeError};

/// The exit code if the directory or the cluster cannot be used, as for a broker.
pub(super) const UNUSABLE: u8 = 4;
/// The time between two lines about a long topic.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// How many rows one change of the database has.
const ROWS_AT_ONCE: usize = 1000;
/// A change with waiting records or schemas ends with the one that exceeds this many bytes.
const BYTES_AT_ONCE: usize = 1 << 20;

type Result<T = (), E = Box<dyn Error>> = std::result::Result<T, E>;

/// Imports the directory, and prints a line for each topic.
pub(super) fn run(config: &Config, dir: &Path) -> Result<ExitCode, ServeError> {
    let (database, bucket) = (super::database(config, Some(Import::NODE_ID))?, super::bucket(config)?);
    let objects = bucket.unwrap_or_else(|| Arc::new(database.blobs()));
    let thread = RuntimeThread::start("cluster").map_err(ServeError::System)?;
    let (runtime, clock) = (thread.handle().clone(), SystemClock::new());
    let (random, now) = (SystemRandom::open().map_err(ServeError::System)?, clock.wall());
    let copy = || -> Result {
        let source = &StoredData::open(dir)?;
        let import = runtime.block_on(Import::begin(database, objects, &random, now))?;
        let (decided, aborted, bytes, reported_at) = Default::default();
        let copy = Copier { source, import, runtime, clock, now, decided, aborted, bytes, reported_at };
        Ok(copy.run().map_err(|error| {
            format!(
                "{error}. The import is incomplete, and brokers refuse the cluster until you run it again"
            )
        })?)
    };
    Ok(copy().map_or_else(
        |error| {
            eprintln!("ottla: {error}");
            ExitCode::from(UNUSABLE)
        },
        |()| ExitCode::SUCCESS,
    ))
}

/// Reads on the calling thread, while the runtime's thread uploads.
struct Copier<'a> {
    source: &'a StoredData,
    import: Import,
    runtime: Handle,
    clock: SystemClock,
    now: TimestampMs,
    /// The marker of each transactional id's last decision, by the producer that wrote the transaction.
    decided: HashMap<(i64, i16), Marker>,
    /// The producers whose transactions this import has aborted in a log.
    aborted: HashSet<(i64, i16)>,
    /// The length of the batches so far.
    bytes: u64,
    reported_at: Duration,
}

impl Copier<'_> {
    fn run(mut self) -> Result {
        let source = self.source;
        source.transactions(|row| -> Result {
            if let Some(outcome) = row.outcome {
                let marker = Marker { producer: row.previous.map_or(row.producer, raised), outcome };
                self.decided.insert(key(row.previous.unwrap_or(row.producer)), marker);
            }
            Ok(())
        })?;
        let (mut created, mut old_ids) = (HashMap::new(), SortedMap::new());
        for topic in &source.topics {
            if !created.contains_key(&topic.id) {
                created.extend(self.create_topic(topic)?.into_iter().map(|row| (row.id, row.logs)));
            }
            old_ids.extend(created[&topic.id].iter().copied().zip(topic.logs.iter().copied()));
        }
        for (done, topic) in source.topics.iter().enumerate() {
            let before = self.bytes;
            for (index, (from, to)) in topic.logs.iter().zip(&created[&topic.id]).enumerate() {
                let mut log = self.copy_log(&format!("{}-{index}", topic.name), *from, *to)?;
                if topic.name == MQTT_STATE_TOPIC {
                    let batch = ottla_server::imported_logs(&old_ids, self.now)?;
                    self.runtime.block_on(self.import.append_new(&mut log, batch.into()))?;
                }
                self.runtime.block_on(self.import.end_log(log))?;
            }
            let (name, partitions, bytes) = (&topic.name, topic.logs.len(), self.bytes - before);
            say(&format!(
                "[{}/{}] {name}: {}, {bytes} bytes",
                done + 1,
                source.topics.len(),
                counted(partitions, "partition")
            ));
        }
        let groups = self.copy_groups()?;
        self.copy_shares()?;
        self.copy_pending_records()?;
        self.copy_schemas()?;
        let next_producer_id = self.copy_transactions()?;
        self.copy_settings_and_security()?;
        let (cluster_id, decoy_secret) = (source.cluster_id.clone(), source.decoy_secret()?);
        let identity = Identity { cluster_id, decoy_secret, next_producer_id, epoch: source.epoch };
        self.runtime.block_on(self.import.finish(identity))?;
        say(match source.configured {
            Some(_) => {
                "note: the cluster has the broker's retention. Give the brokers its other settings in their configuration"
            }
            None => {
                "note: the directory does not tell the broker's retention. The cluster keeps all records until you configure one"
            }
        });
        say(&format!(
            "imported {} with {} bytes, {}, {} and {}",
            counted(source.topics.len(), "topic"),
            self.bytes,
            counted(groups, "group"),
            counted(source.security.users.len(), "password"),
            counted(acl_rows::permissions(&source.security.acls).count(), "ACL"),
        ));
        Ok(())
    }

    /// Creates a topic. If it is ordered or a view, this creates the other of the two as well.
    fn create_topic(&self, topic: &TopicRow) -> Result<Vec<TopicRow>> {
        let new = |row: &TopicRow| {
            let TopicRow { id, name, settings, logs, .. } = row.clone();
            NewTopic { id, name, partitions: logs.len() as u32, settings, replicas: None }
        };
        let named_by = |setting| {
            let name = topic.settings.get(setting)?;
            self.source.topics.iter().find(|other| other.name == *name)
        };
        let stores = self.import.stores();
        let (ordered, view) = match (named_by(ORDER_VIEW), named_by(ORDER_TOPIC)) {
            (Some(view), _) => (topic, view),
            (_, Some(ordered)) => (ordered, topic),
            _ => return Ok(vec![self.runtime.block_on(stores.create(new(topic)))?]),
        };
        Ok(self.runtime.block_on(stores.create_ordered(new(ordered), new(view)))?.into())
    }

    fn copy_log(&mut self, partition: &str, from: LogId, to: LogId) -> Result<ImportedLog> {
        let source = self.source;
        let (start, producers) = (source.log_start(from), source.producers(from, self.now));
        let mut log = ImportedLog::new(to, start, source.epochs(from), producers);
        source.read_log(from, &mut |batch| -> Result {
            if batch.begins_segment {
                log.roll();
            }
            self.runtime.block_on(self.import.append(
                &mut log,
                &batch.header,
                batch.bytes,
                batch.is_cleaned,
            ))?;
            self.bytes += batch.bytes.len() as u64;
            if self.clock.monotonic() >= self.reported_at + PROGRESS_INTERVAL {
                self.reported_at = self.clock.monotonic();
                say(&format!(
                    "{partition}: at offset {}; {} MiB in all",
                    batch.header.base_offset,
                    self.bytes >> 20
                ));
            }
            Ok(())
        })?;
        for producer in log.open_transactions() {
            let marker = self.decided.get(&key(producer)).copied().unwrap_or_else(|| {
                self.aborted.insert(key(producer));
                Marker { producer: raised(producer), outcome: Outcome::Abort }
            });
            self.runtime.block_on(self.import.end_transaction(&mut log, marker))?;
            let what = match marker.outcome {
                Outcome::Commit => "completed the commit",
                Outcome::Abort => "aborted the open transaction",
            };
            say(&format!("note: {partition}: {what} of producer {}", producer.id));
        }
        Ok(log)
    }

    /// Returns the number of groups.
    fn copy_groups(&mut self) -> Result<usize> {
        let (source, mut count) = (self.source, 0);
        let topics: HashSet<_> = source.topics.iter().map(|topic| topic.id).collect();
        source.groups(self.now, |id, group, mut offsets| -> Result {
            count += 1;
            if let Some(group) = group {
                let bytes =
                    group.row.state.len() + group.members.iter().map(|it| it.state.len()).sum::<usize>();
                let members = GroupChange::ReplaceMembers { group: id.into(), members: group.members };
                let stored =
                    self.import.stores().change_groups(vec![GroupChange::PutGroup(group.row), members]);
                self.runtime.block_on(self.import.queue(bytes, stored))?;
            }
            offsets.retain(|row| topics.contains(&row.key.topic));
            for rows in offsets.chunks(ROWS_AT_ONCE) {
                let bytes = size_of_val(rows) + rows.iter().map(|row| row.metadata.len()).sum::<usize>();
                let stored = self.import.stores().commit_offsets(id, rows.to_vec());
                self.runtime.block_on(self.import.queue(bytes, stored))?;
            }
            Ok(())
        })?;
        Ok(count)
    }

    /// Copies the state of share groups in their partitions, and the positions of schedules.
    fn copy_shares(&mut self) -> Result {
        let source = self.source;
        let topics: HashSet<_> = source.topics.iter().map(|topic| topic.id).collect();
        source.shares(|_, mut rows| -> Result {
            rows.retain(|row| topics.contains(&row.key.partition.topic));
            rows.chunks(ROWS_AT_ONCE).try_for_each(|rows| {
                let bytes = size_of_val(rows) + rows.iter().map(|row| row.state.len()).sum::<usize>();
                self.change_queues(bytes, rows.iter().cloned().map(QueueChange::Reset).collect())
            })
        })
    }

    /// Copies the scheduled records and dead letters that wait. The store keeps the order of the changes.
    fn copy_pending_records(&mut self) -> Result {
        let (source, mut count) = (self.source, 0);
        for route in source.routes()?.into_iter().map(|it| it.route) {
            let (mut records, mut bytes) = (Vec::new(), 0);
            source.pending_records(&route, &mut |record| -> Result {
                (count, bytes) = (count + usize::from(route.topic().is_some()), bytes + record.batch.len());
                records.push(record);
                if records.len() < ROWS_AT_ONCE && bytes <= BYTES_AT_ONCE {
                    return Ok(());
                }
                let add = QueueChange::Add(route.to_row(), mem::take(&mut records));
                self.change_queues(mem::take(&mut bytes), vec![add])
            })?;
            if !records.is_empty() {
                self.change_queues(bytes, vec![QueueChange::Add(route.to_row(), records)])?;
            }
        }
        if count > 0 {
            say(&format!("scheduled records and dead letters that wait: {count}"));
        }
        Ok(())
    }

    fn change_queues(&mut self, bytes: usize, changes: Vec<QueueChange>) -> Result {
        let stored = self.import.stores().change_queues(changes);
        Ok(self.runtime.block_on(self.import.queue(bytes, stored))?)
    }

    /// Copies the rows of the schema registry. Removed rows are among them, because they keep ids from being used again.
    fn copy_schemas(&self) -> Result {
        let (mut changes, mut bytes, mut seen, mut schemas) = (Vec::new(), 0, 0, 0);
        let mut store = |changes: Vec<SchemaChange>| -> Result {
            let count = changes.len() as u64;
            if !self.runtime.block_on(self.import.stores().change_schemas(seen, changes))? {
                return Err("another program has changed the cluster's schemas".into());
            }
            seen += count;
            Ok(())
        };
        self.source.schema_rows(|SchemaRow { key, head, .. }| -> Result {
            let body = self.source.schema_body(&key)?;
            schemas += usize::from(body.is_some());
            bytes += head.iter().chain(&body).map(String::len).sum::<usize>();
            changes.push(SchemaChange { key, head, body });
            if changes.len() < ROWS_AT_ONCE && bytes <= BYTES_AT_ONCE {
                return Ok(());
            }
            bytes = 0;
            store(mem::take(&mut changes))
        })?;
        store(changes)?;
        if schemas > 0 {
            say(&format!("schema registry: {}", counted(schemas, "schema")));
        }
        Ok(())
    }

    /// Returns the first unused producer id.
    fn copy_transactions(&mut self) -> Result<i64> {
        let source = self.source;
        let mut next_producer_id = source.next_producer_id;
        source.transactions(|row| -> Result {
            let mut row = row.clone();
            // A young transaction may be known only from its records.
            if (row.started_at.is_some() && row.outcome.is_none())
                || self.aborted.contains(&key(row.producer))
            {
                say(&format!("note: aborted the open transaction of {:?}", row.id));
                row = aborted(row, &mut next_producer_id, self.now);
            }
            let (bytes, change) =
                (row.id.len(), TransactionChange { row, partitions: Vec::new(), offsets: None });
            let stored = self.import.stores().change_transaction(change);
            Ok(self.runtime.block_on(self.import.queue(bytes, stored))?)
        })?;
        Ok(next_producer_id)
    }

    fn copy_settings_and_security(&self) -> Result {
        let (stores, mut settings) = (self.import.stores(), self.source.settings.clone());
        // They applied to all partitions. Otherwise, a partition's retention would depend on its leader.
        if let Some(own) = settings.remove(&SettingsOwner::ThisBroker) {
            let names = Vec::from_iter(own.keys().map(String::as_str)).join(", ");
            say(&format!("note: these settings of the broker now apply to all brokers: {names}"));
            settings.entry(SettingsOwner::AllBrokers).or_default().extend(own);
        }
        for (owner, settings) in settings {
            self.runtime.block_on(stores.replace_settings(owner, settings, u64::MAX))?;
        }
        let unlimited = || [("log.retention.ms".into(), "-1".into())].into();
        self.runtime
            .block_on(stores.store_configured(self.source.configured.clone().unwrap_or_else(unlimited)))?;
        if let Some(mark) = self.source.access.clone() {
            let if_marked = mark.when_copied();
            self.runtime.block_on(stores.mark_access(mark, if_marked))?;
        }
        let SecurityRows { users, acls, quotas } = self.source.security.clone();
        let mut changes = (users.into_iter().map(SecurityChange::SetUser))
            .chain(acls.into_iter().map(SecurityChange::AddAcl))
            .chain(quotas.into_iter().map(SecurityChange::SetQuota))
            .peekable();
        while changes.peek().is_some() {
            self.runtime.block_on(stores.change_security(changes.by_ref().take(ROWS_AT_ONCE).collect()))?;
        }
        Ok(())
    }
}

/// The row after a time-out. With its old epoch, the producer could commit the rest of the transaction.
fn aborted(row: TransactionRow, next_producer_id: &mut i64, now: TimestampMs) -> TransactionRow {
    let mut producer = raised(row.producer);
    // The last epoch is only for markers.
    if producer.epoch.0 == i16::MAX {
        producer = ProducerInstance::new(*next_producer_id, 0);
        *next_producer_id += 1;
    }
    TransactionRow {
        producer,
        previous: Some(row.producer),
        is_previous_fenced: false,
        started_at: row.started_at.filter(|_| row.outcome.is_none()).or(Some(now)),
        outcome: Some(Outcome::Abort),
        updated_at: now,
        ..row
    }
}

fn raised(producer: ProducerInstance) -> ProducerInstance {
    ProducerInstance::new(producer.id.0, producer.epoch.0.saturating_add(1))
}

fn key(producer: ProducerInstance) -> (i64, i16) {
    (producer.id.0, producer.epoch.0)
}

pub(super) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Prints a line. A closed pipe must not interrupt the work.
pub(super) fn say(line: &str) {
    let _ = writeln!(io::stdout(), "{line}");
}
