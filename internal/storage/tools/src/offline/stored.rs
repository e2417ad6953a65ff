//! Reads a data directory as a start would find it, and changes nothing.

use std::{
    collections::{BTreeMap, HashSet},
    mem,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use ottla_budget::RecordWorkers;
use ottla_records::{
    BatchHeader, LeaderEpoch, LogId, Offset, Outcome, ProducerInstance, RecordBatch, TimestampMs,
};
use ottla_storage::{
    AccessMark, Disk, GroupKind, OffsetKey, OffsetRow, PendingRecord, ProducerEntry, Producers, Route,
    RouteSummary, SchemaKey, SchemaRow, SecurityRows, SettingsOwner, ShareRow, StoredGroup, StoredSettings,
    TopicRow, TopicState, TransactionRow,
    compaction::RecordFilter,
    erasure::{may_have_deleted, without_deleted},
};
use ottla_storage_files::{
    checkpoint::Checkpoints,
    data_dir::{DataDirParts, DirLock, read_access},
};
use ottla_storage_local::{
    LocalStorageError, Options, StateError,
    bucket::{RemoteOptions, disk_with_bucket},
    catalog::{Catalog, FileName},
    formats::{RecoveringLog, SegmentFiles, known_logs, replay, state_file},
};
use ottla_storage_state::{GroupOffsets, GroupPart, ReadOnlyStateDb, TransactionPart, move_to_repeat};

use super::{Fingerprint, LogWriter, OfflineError, StoredBatch, stored_log::StoredLog};
use crate::inspect::{InspectError, ReadOnlyDisk, data_dir, remote::RemoteList};

/// The content of a data directory. No broker can start while this exists.
pub struct StoredData {
    /// The live topics, sorted by name.
    pub topics: Vec<TopicRow>,
    /// The cluster id, if a broker has chosen one.
    pub cluster_id: Option<String>,
    /// No producer has this id or a greater one.
    pub next_producer_id: i64,
    /// The leader epoch of the broker's last run.
    pub epoch: LeaderEpoch,
    /// Whether that run has ended with a clean stop.
    pub has_stopped_cleanly: bool,
    /// Users, permissions and quotas.
    pub security: SecurityRows,
    pub access: Option<AccessMark>,
    /// The settings that clients have changed, except those of topics.
    pub settings: BTreeMap<SettingsOwner, StoredSettings>,
    /// The settings of the last start that decide when data is deleted. Old data has none.
    pub configured: Option<StoredSettings>,
    /// The producers whose last transaction is committed, although markers may be missing.
    pub committed: Vec<ProducerInstance>,
    /// Whether it reads some files from the bucket.
    pub has_remote_files: bool,
    files: SegmentFiles,
    db: ReadOnlyStateDb,
    logs: BTreeMap<LogId, RecoveringLog>,
    producers: Producers,
    _lock: Option<DirLock>,
}

type AnyError = Box<dyn std::error::Error>;

impl StoredData {
    /// Reads the state database, the checkpoint and the write-ahead log.
    ///
    /// # Errors
    /// If the directory is in use or damaged, or has files only in its bucket.
    pub fn open(dir: &Path) -> Result<Self, OfflineError> {
        Self::open_with(dir, None)
    }

    /// The same for a directory that may have files only in this bucket.
    pub fn open_with(dir: &Path, bucket: Option<RemoteOptions>) -> Result<Self, OfflineError> {
        if !data_dir::is_data_dir(dir) {
            return Err(InspectError::NoDataDirectory { dir: dir.into() }.into());
        }
        let lock = data_dir::lock(dir)?;
        let disk: Arc<dyn Disk> = Arc::new(ReadOnlyDisk::new());
        data_dir::check_no_repair(disk.as_ref(), dir)?;
        let db = ReadOnlyStateDb::open(&state_file(dir)?)?;
        let remote = RemoteList::read(&db, dir)?;
        let has_remote_files = !remote.files.is_empty();
        let disk = match bucket.filter(|_| has_remote_files) {
            Some(bucket) => with_remote_files(disk, dir, remote, bucket)?,
            None => remote.require_none().map(|()| disk)?,
        };
        let mut contents = db.contents()?;
        let DataDirParts { missing, has_data } = DataDirParts::find(dir)?;
        let files = SegmentFiles::new(disk.clone(), dir.join("logs"), crate::OPEN_FILES);
        let (epoch, has_stopped_cleanly, logs, producers) = if missing.is_empty() {
            let known = known_logs(&contents.topics, LogId(contents.next_log_id.cast_unsigned()));
            let checkpoints = Checkpoints::load(disk.clone(), dir.join("checkpoint"))?;
            // The broker may have had more memory for producers than the default. Its files limit their number.
            let options =
                Options { arena_bytes: usize::MAX, producer_bytes: usize::MAX, ..Options::default() };
            let replayed =
                replay(&disk, &checkpoints, &dir.join("wal"), &known, &options, TimestampMs::NONE)?;
            files.sealed.set_list(&checkpoints.current().sealed);
            (checkpoints.current().epoch, checkpoints.current().clean, replayed.logs, replayed.producers)
        } else if has_data || !contents.topics.is_empty() || contents.cluster_id.is_some() {
            return Err(LocalStorageError::PartsMissing { dir: dir.into(), missing }.into());
        } else {
            // No broker has started here yet, but there may be users.
            (0, false, BTreeMap::new(), Producers::new(1))
        };
        contents.topics.retain(|topic| topic.state == TopicState::Live);
        let mut committed = Vec::new();
        db.transactions::<StateError>(|part| {
            if let TransactionPart::Id(row) = part
                && row.outcome == Some(Outcome::Commit)
            {
                committed.push(row.previous.unwrap_or(row.producer));
            }
            Ok(())
        })?;
        Ok(Self {
            topics: contents.topics,
            cluster_id: contents.cluster_id,
            next_producer_id: contents.next_producer_id,
            epoch: LeaderEpoch(epoch),
            has_stopped_cleanly,
            security: db.security()?,
            access: read_access(disk.as_ref(), dir),
            settings: db.settings()?,
            configured: db.configured()?,
            committed,
            has_remote_files,
            files,
            db,
            logs,
            producers,
            _lock: lock,
        })
    }

    /// The committed offsets of consumer groups.
    pub fn offsets(&self) -> Result<GroupOffsets, OfflineError> {
        let mut offsets = GroupOffsets::new();
        let mut group = None;
        self.db.groups::<StateError>(|part| {
            match part {
                // An import may have added offsets under the id of a share group, which ignores them.
                GroupPart::Group(id, row) => {
                    group = row.is_none_or(|row| row.kind != GroupKind::Share).then(|| id.to_owned());
                }
                GroupPart::Offset(row) => {
                    group.iter().for_each(|id| offsets.entry(id.clone()).or_default().push(row.clone()));
                }
                GroupPart::Member(_) => {}
            }
            Ok(())
        })?;
        Ok(offsets)
    }

    /// Calls `each` with the id of every group, its row and members if it has a row, and its offsets. The broker does not
    /// store the times of repeated commits, so each offset has the latest time that is possible until `now`.
    pub fn groups<E: From<StateError>>(
        &self,
        now: TimestampMs,
        mut each: impl FnMut(&str, Option<StoredGroup>, Vec<OffsetRow>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut id = None::<String>;
        let mut group = None::<StoredGroup>;
        let mut offsets = Vec::new();
        self.db.groups::<E>(|part| {
            match part {
                GroupPart::Group(next, row) => {
                    if let Some(id) = id.replace(next.into()) {
                        each(&id, group.take(), mem::take(&mut offsets))?;
                    }
                    group = row.map(|row| StoredGroup { row: row.clone(), members: Vec::new() });
                }
                GroupPart::Member(row) => group.iter_mut().for_each(|group| group.members.push(row.clone())),
                GroupPart::Offset(row) => offsets.push(move_to_repeat(row.clone(), now)),
            }
            Ok(())
        })?;
        id.map_or(Ok(()), |id| each(&id, group, offsets))
    }

    /// Calls `each` with every transactional id.
    pub fn transactions<E: From<StateError>>(
        &self,
        mut each: impl FnMut(&TransactionRow) -> Result<(), E>,
    ) -> Result<(), E> {
        self.db.transactions(|part| if let TransactionPart::Id(row) = part { each(row) } else { Ok(()) })
    }

    /// The stored partitions of an open transaction. It may have records in others too.
    pub fn transaction_partitions(&self, id: &str) -> Result<Vec<OffsetKey>, OfflineError> {
        Ok(self.db.transaction_partitions(id)?)
    }

    /// Calls `each` with the transactional id, the group and the row of every pending offset, in the order of their arrival.
    pub fn pending_offsets<E: From<StateError>>(
        &self,
        each: impl FnMut(&str, &str, OffsetRow) -> Result<(), E>,
    ) -> Result<(), E> {
        self.db.pending_offsets(each)
    }

    /// Calls `each` with the rows of every share group. Those of the empty group are the positions of schedules.
    pub fn shares<E: From<StateError>>(
        &self,
        each: impl FnMut(&str, Vec<ShareRow>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.db.shares(each)
    }

    /// The routes of the pending scheduled records and dead letters.
    pub fn routes(&self) -> Result<Vec<RouteSummary>, OfflineError> {
        Ok(self.db.routes()?.into_iter().filter(|it| !it.route.to_row().is_cancelled()).collect())
    }

    /// Calls `each` with the records of a route, in the order of their delivery.
    pub fn pending_records(
        &self,
        route: &Route,
        each: &mut dyn FnMut(PendingRecord) -> Result<(), AnyError>,
    ) -> Result<(), AnyError> {
        self.db.pending_records(route, each)
    }

    /// Calls `each` with the rows of the schema registry, in the order of their revisions.
    pub fn schema_rows<E: From<StateError>>(
        &self,
        each: impl FnMut(SchemaRow) -> Result<(), E>,
    ) -> Result<(), E> {
        self.db.schema_rows(each)
    }

    /// The body of one of those rows.
    pub fn schema_body(&self, key: &SchemaKey) -> Result<Option<String>, OfflineError> {
        Ok(self.db.schema_body(key)?)
    }

    /// See [`SecurityStore::decoy_secret`](ottla_storage::SecurityStore::decoy_secret).
    pub fn decoy_secret(&self) -> Result<Option<Vec<u8>>, OfflineError> {
        Ok(self.db.decoy_secret()?)
    }

    /// The first readable offset of a log.
    pub fn log_start(&self, id: LogId) -> Offset {
        self.logs.get(&id).map_or(Offset::ZERO, |log| log.view.log_start)
    }

    /// The leader epochs of a log, with the offsets at which they begin.
    pub fn epochs(&self, id: LogId) -> Vec<(LeaderEpoch, Offset)> {
        self.logs.get(&id).map(|log| log.view.epochs.entries().to_vec()).unwrap_or_default()
    }

    /// The idempotent producers of a log. As at a start, those in the write-ahead log count as active at `now`.
    pub fn producers(&self, id: LogId, now: TimestampMs) -> Vec<ProducerEntry> {
        let mut entries = self.producers.entries(id, None, usize::MAX);
        let replayed = entries.iter_mut().filter(|entry| entry.last_timestamp == TimestampMs::NONE);
        replayed.for_each(|entry| entry.last_timestamp = now);
        entries
    }

    /// Copies a log into the new directory `to`. The caller finishes the copy.
    ///
    /// # Errors
    /// If the log is damaged, or a disk fails.
    pub fn copy_log(&self, id: LogId, to: PathBuf) -> Result<LogWriter, OfflineError> {
        let start = self.log_start(id);
        let mut copy = LogWriter::create(to, start, None)?;
        // Compaction may have removed all batches of an epoch.
        copy.log.epochs = self.logs.get(&id).map(|log| log.view.epochs.clone()).unwrap_or_default();
        let Some(log) = self.log(id) else { return Ok(copy) };
        log.read(Offset::ZERO, |batch| {
            if batch.begins_segment {
                copy.roll();
            }
            let append = if batch.is_cleaned { LogWriter::append_committed } else { LogWriter::append };
            match without_head(&batch, start) {
                Some((header, bytes)) => append(&mut copy, &header, &bytes),
                None => append(&mut copy, &batch.header, batch.bytes),
            }
        })?;
        Ok(copy)
    }

    /// Calls `each` with the batches of a log that end after its start, in order. The last one ends where the log ends.
    ///
    /// # Errors
    /// If `each` fails, the log is damaged, or the disk fails.
    pub fn read_log(
        &self,
        id: LogId,
        each: &mut dyn FnMut(StoredBatch<'_>) -> Result<(), AnyError>,
    ) -> Result<(), AnyError> {
        self.read_log_from(id, Offset::ZERO, each)
    }

    /// The same for the batches that end after `from`. It finds them without reading the earlier ones.
    pub fn read_log_from(
        &self,
        id: LogId,
        from: Offset,
        each: &mut dyn FnMut(StoredBatch<'_>) -> Result<(), AnyError>,
    ) -> Result<(), AnyError> {
        self.log(id).map_or(Ok(()), |log| log.read(from, each))
    }

    /// A fingerprint for each segment that has batches between the log start and `end`. There are none unless a batch ends there.
    ///
    /// The first one covers all those batches. If an earlier state of the log had it too, for the same `end`, then that state had
    /// the same batches. So deleting records from the start keeps a match, and compaction, a repair or a restore end it.
    pub fn fingerprints(&self, id: LogId, end: Offset) -> Result<Vec<Fingerprint>, OfflineError> {
        self.log(id).map_or(Ok(Vec::new()), |log| log.fingerprints(end))
    }

    fn log(&self, id: LogId) -> Option<StoredLog<'_>> {
        Some(StoredLog { files: &self.files, id, view: &self.logs.get(&id)?.view })
    }
}

fn with_remote_files(
    disk: Arc<dyn Disk>,
    dir: &Path,
    mut remote: RemoteList,
    bucket: RemoteOptions,
) -> Result<Arc<dyn Disk>, OfflineError> {
    // After a crash, the catalog can have a sealed file that the checkpoint has released.
    let checkpoints = Checkpoints::load(disk.clone(), dir.join("checkpoint"))?;
    let sealed = HashSet::<u64>::from_iter(checkpoints.current().sealed.iter().map(|file| file.number));
    remote.files.retain(|file| !matches!(file.name, FileName::Sealed(number) if !sealed.contains(&number)));
    let catalog = Catalog::read_only(ReadOnlyStateDb::open(&state_file(dir)?)?);
    Ok(disk_with_bucket(disk, dir, remote.files, catalog, bucket))
}

/// The replacement for a batch that lies across the log start. `None` for any other batch, and for one that cannot be opened.
fn without_head(batch: &StoredBatch<'_>, start: Offset) -> Option<(BatchHeader, Bytes)> {
    let header = &batch.header;
    if !may_have_deleted(header, start) {
        return None;
    }
    let whole = RecordBatch::parse(Bytes::copy_from_slice(batch.bytes)).ok()?;
    let mut filter = RecordFilter::new(&RecordWorkers::default(), 0);
    Some(match without_deleted(whole, start, &mut filter).ok()? {
        Some(kept) => (*kept.header(), Bytes::copy_from_slice(kept.bytes())),
        // The log must still reach the end of the batch.
        None => {
            let offsets = (header.next_offset().0 - start.0) as i32;
            let empty = BatchHeader::empty(start, offsets, header.leader_epoch);
            (empty, Bytes::copy_from_slice(&empty.to_bytes()))
        }
    })
}
