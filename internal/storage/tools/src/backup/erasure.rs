//! Erases the deleted records from a finished copy, by running a store of logs on it. The copy shares no file with its original.
//!
//! The store appends only markers, and no record, tombstone or producer expires in it. The state database is only read.

use std::{collections::HashMap, fs::File, io, path::Path, sync::Arc, time::Duration};

use ottla_budget::block_thread_on;
use ottla_records::{BatchHeader, Marker, Offset, ProducerEpoch, ProducerId, ProducerInstance};
use ottla_storage::{
    BLOCK, Clock, Disk, Log, LogSettings, ORDER_TOPIC, ORDER_VIEW, Produced, SettingsOwner, Stamp,
    StoredSettings, SystemClock, SystemRandom, TopicRow, TopicState,
};
use ottla_storage_files::{
    checkpoint::Checkpoints,
    file_names::TIMES_FILE,
    wal::{RING_BYTES_MAX, path, scan},
};
use ottla_storage_local::{
    Environment, KnownLogs, LocalLog, LogStore, Options, RealDisk, RecoveryError, Sorting, StateError,
};
use ottla_storage_state::{ReadOnlyStateDb, TransactionPart};

use super::{BackupError, error::failed, holds::Holds, remove_if_exists};

/// Returns the settings of a topic's partition. It gets the stored settings of the broker in their order of precedence. The last
/// ones are those of the configuration, which old versions have not stored.
pub type PartitionSettings<'a> = &'a dyn Fn(&TopicRow, usize, &[Option<&StoredSettings>; 3]) -> LogSettings;

/// Markers, by the producer that has written their transaction.
type Markers = HashMap<(ProducerId, ProducerEpoch), Marker>;

struct OpenedLog {
    log: Arc<LocalLog>,
    /// Whether the erasure may have to rewrite its segments.
    needs_rewrite: bool,
}

/// The new files of the write-ahead log get at most a few markers.
const WAL_FILE_BYTES: u64 = 256 << 10;

/// Returns the reason if deleted records may be left. `is_buffered` describes the last file of the write-ahead log.
pub(super) fn erase_deleted(
    dir: &Path,
    state: &Path,
    known: &KnownLogs,
    is_buffered: bool,
    settings: PartitionSettings<'_>,
) -> Result<Option<String>, BackupError> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(false));
    let load_checkpoints = || Checkpoints::load(disk.clone(), dir.join("checkpoint"));
    let was_clean = load_checkpoints()?.current().clean;
    let environment = Environment {
        disk: disk.clone(),
        clock: Arc::new(SystemClock::new()),
        random: Arc::new(SystemRandom::open().map_err(failed(dir))?),
        faults: Arc::new(|_| {}),
    };
    let store = LogStore::open(environment, dir, known, &options(is_buffered), Box::new(drop))?;
    // No obstacle passes in a copy, so waiting would not help.
    let kept = open_logs(&store, state, settings).map(|()| store.erase_before_backup(Duration::ZERO).err());
    store.close();
    if let Some(fault) = store.fault() {
        return Err(failed(dir)(io::Error::other(fault)));
    }
    drop(store);
    let mut checkpoints = load_checkpoints()?;
    if !was_clean {
        // After a crash with `durability = "os"`, the first start must still move groups back.
        checkpoints.begin_incarnation(checkpoints.current().epoch).map_err(failed(dir))?;
    }
    remove_if_exists(&dir.join(TIMES_FILE))?;
    trim_wal(disk.as_ref(), &dir.join("wal"), &checkpoints)?;
    kept
}

fn options(is_buffered: bool) -> Options {
    Options {
        is_buffered,
        // These are only limits. The broker may have had more memory for producers than the default.
        arena_bytes: usize::MAX >> 16,
        producer_bytes: usize::MAX,
        producer_expiration: Duration::MAX,
        wal_max: Some(RING_BYTES_MAX),
        wal_file_bytes: WAL_FILE_BYTES,
        sorting: Sorting::ByLoad,
        checkpoint_interval: Duration::from_millis(10),
        max_open_files: crate::OPEN_FILES,
        ..Options::default()
    }
}

fn open_logs(store: &LogStore, state: &Path, settings: PartitionSettings<'_>) -> Result<(), BackupError> {
    let db = ReadOnlyStateDb::open(state)?;
    let stored = db.settings()?;
    let configured = db.configured()?;
    let brokers =
        [stored.get(&SettingsOwner::ThisBroker), stored.get(&SettingsOwner::AllBrokers), configured.as_ref()];
    let markers = decided_markers(&db)?;
    let mut topics = db.contents()?.topics;
    topics.retain(|topic| topic.state == TopicState::Live);
    let holds = Holds::read(&db, &topics)?;
    let by_view: HashMap<_, _> =
        topics.iter().filter_map(|topic| Some((topic.settings.get(ORDER_VIEW)?.trim(), topic))).collect();
    let open = |topic: &TopicRow, partition: usize| {
        let mut own = settings(topic, partition, &brokers);
        if let Some(ordered) = by_view.get(&*topic.name)
            && topic.settings.get(ORDER_TOPIC).is_some_and(|name| name.trim() == ordered.name)
        {
            own = own.for_view(settings(ordered, 0, &brokers).compaction);
        }
        // The operator may have paused retention with a flag, which is not stored.
        let own = LogSettings { retention_bytes: None, retention_age: None, tiering: None, ..own };
        let may_have_tombstones = own.compaction.is_some();
        let log = store.open_log(topic.logs[partition], own);
        log.release_before(holds.kept_from(topic, partition, log.bounds().high_watermark));
        OpenedLog { needs_rewrite: may_have_tombstones || log.bounds().log_start > Offset::ZERO, log }
    };
    let mut views = HashMap::new();
    let mut others = Vec::new();
    for topic in &topics {
        let logs = Vec::from_iter((0..topic.logs.len()).map(|partition| open(topic, partition)));
        match topic.settings.get(ORDER_TOPIC) {
            Some(viewed) => views.extend(logs.into_iter().map(|view| ((viewed.trim(), &*topic.name), view))),
            None => others.push((topic, logs)),
        }
    }
    for (topic, logs) in others {
        let view = match topic.settings.get(ORDER_VIEW).map(|name| views.get(&(&*topic.name, name.trim()))) {
            // A marker must go into a partition and its view together.
            Some(None) => continue,
            view => view.flatten(),
        };
        for opened in logs.iter().filter(|it| it.needs_rewrite || view.is_some_and(|it| it.needs_rewrite)) {
            end_transactions(store, &opened.log, view.map(|it| &it.log), &markers);
        }
    }
    Ok(())
}

/// The markers that the first start of the copy would write.
fn decided_markers(db: &ReadOnlyStateDb) -> Result<Markers, StateError> {
    let mut markers = HashMap::new();
    db.transactions::<StateError>(|part| {
        if let TransactionPart::Id(row) = part
            && let Some((writer, outcome)) = row.previous.zip(row.outcome)
        {
            let producer = ProducerInstance::new(writer.id.0, writer.epoch.0.saturating_add(1));
            markers.insert((writer.id, writer.epoch), Marker { producer, outcome });
        }
        Ok(())
    })?;
    Ok(markers)
}

/// A segment with an open transaction cannot be rewritten.
fn end_transactions(store: &LogStore, log: &Arc<LocalLog>, view: Option<&Arc<LocalLog>>, markers: &Markers) {
    for marker in log
        .open_transactions()
        .iter()
        .filter_map(|open| markers.get(&(open.producer.id, open.producer.epoch)))
    {
        let bytes = marker.to_batch(store.time().wall(), store.epoch().0);
        let header = BatchHeader::parse(&bytes).expect("a marker is a batch");
        let order_view = view.map(|view| view.clone() as Arc<dyn Log>);
        let marker = Produced { bytes, header, stamp: Stamp::Keep, order_view };
        // After a refusal, the transaction stays open, and the erasure reports that.
        let _ = block_thread_on(store.append_marker(log, marker));
    }
}

/// Removes the unused files of the write-ahead log, and the unused end of the last one.
fn trim_wal(disk: &dyn Disk, dir: &Path, checkpoints: &Checkpoints) -> Result<(), BackupError> {
    let wal =
        scan(disk, dir, WAL_FILE_BYTES, checkpoints.current(), |_| Ok(())).map_err(RecoveryError::from)?;
    let spares = wal.spares.iter().map(|spare| path(dir, spare.number));
    spares.chain(wal.superfluous).try_for_each(|file| remove_if_exists(&file))?;
    let Some(last) = wal.live.last().map(|last| path(dir, last.number)) else { return Ok(()) };
    let len = wal.last_record.end.max(BLOCK as u64);
    File::options().write(true).open(&last).and_then(|file| file.set_len(len)).map_err(failed(&last))
}
