//! Reads a data directory as a start would find it, and changes nothing.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_records::{BatchHeader, LeaderEpoch, LogId, Offset, Outcome, ProducerInstance, TimestampMs};
use ottla_storage::{
    Access, Disk, FileKind, OffsetRow, SecurityRows, SettingsOwner, StoredSettings, TopicRow, TopicState,
};

use super::{LogWriter, OfflineError, failed};
use crate::{
    LocalStorageError, Options, StateError,
    checkpoint::Checkpoints,
    data_dir_parts::DataDirParts,
    inspect::{InspectError, ReadOnlyDisk, data_dir},
    local::{known_logs, state_file},
    log::{read_batch, view::LogView},
    recovery::{RecoveringLog, replay},
    segment::{
        files::Part,
        swap,
        walk::{Found, Walk},
    },
    state::{GroupPart, ReadOnlyStateDb, TransactionPart},
};

/// Committed offsets, by group.
pub type GroupOffsets = BTreeMap<String, Vec<OffsetRow>>;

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
    /// Users, permissions and quotas.
    pub security: SecurityRows,
    /// The settings that clients have changed, except those of topics.
    pub settings: BTreeMap<SettingsOwner, StoredSettings>,
    /// The producers whose last transaction is committed, although markers may be missing.
    pub committed: Vec<ProducerInstance>,
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    db: ReadOnlyStateDb,
    logs: BTreeMap<LogId, RecoveringLog>,
    _lock: Option<File>,
}

impl StoredData {
    /// Reads the state database, the checkpoint and the write-ahead log.
    ///
    /// # Errors
    /// If the directory is in use or damaged.
    pub fn open(dir: &Path) -> Result<Self, OfflineError> {
        if !data_dir::is_data_dir(dir) {
            return Err(InspectError::NoDataDirectory { dir: dir.into() }.into());
        }
        let lock = data_dir::lock(dir)?;
        let disk: Arc<dyn Disk> = Arc::new(ReadOnlyDisk::new());
        data_dir::check_no_repair(disk.as_ref(), dir)?;
        let db = ReadOnlyStateDb::open(&state_file(dir)?)?;
        let DataDirParts { missing, .. } = DataDirParts::find(dir)?;
        if !missing.is_empty() {
            return Err(LocalStorageError::PartsMissing { dir: dir.into(), missing }.into());
        }
        let mut contents = db.contents()?;
        let known = known_logs(&contents.topics, LogId(contents.next_log_id.cast_unsigned()));
        let checkpoints = Checkpoints::load(disk.clone(), dir.join("checkpoint"))?;
        let replayed =
            replay(&disk, &checkpoints, &dir.join("wal"), &known, &Options::default(), TimestampMs::NONE)?;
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
            epoch: LeaderEpoch(checkpoints.current().epoch),
            security: db.security()?,
            settings: db.settings()?,
            committed,
            dir: dir.into(),
            disk,
            db,
            logs: replayed.logs,
            _lock: lock,
        })
    }

    /// All committed offsets.
    ///
    /// # Errors
    /// If the state database cannot be read.
    pub fn offsets(&self) -> Result<GroupOffsets, OfflineError> {
        let (mut offsets, mut group) = (GroupOffsets::new(), String::new());
        self.db.groups::<StateError>(|part| {
            match part {
                GroupPart::Group(id, _) => group = id.into(),
                GroupPart::Offset(row) => offsets.entry(group.clone()).or_default().push(row.clone()),
                GroupPart::Member(_) => {}
            }
            Ok(())
        })?;
        Ok(offsets)
    }

    /// Copies a log into the new directory `to`. The caller finishes the copy.
    ///
    /// # Errors
    /// If the log is damaged, or a disk fails.
    pub fn copy_log(&self, id: LogId, to: PathBuf) -> Result<LogWriter, OfflineError> {
        let Some(RecoveringLog { view, .. }) = self.logs.get(&id) else {
            return LogWriter::create(to, Offset::ZERO, None);
        };
        let mut copy = LogWriter::create(to, view.log_start, None)?;
        // Compaction may have removed all batches of an epoch.
        copy.log.epochs = view.epochs.clone();
        self.copy_segments(&self.dir.join("logs").join(id.to_string()), view, &mut copy)?;
        let wal = self.dir.join("wal");
        for entry in &view.tail {
            let batch = read_batch(entry).map_err(failed(&wal))?;
            copy.append(
                &BatchHeader::parse(&batch).map_err(io::Error::other).map_err(failed(&wal))?,
                &batch,
            )?;
        }
        Ok(copy)
    }

    fn copy_segments(&self, dir: &Path, view: &LogView, copy: &mut LogWriter) -> Result<(), OfflineError> {
        let Some(active) = view.active.filter(|_| view.log_start < view.flushed_end) else { return Ok(()) };
        let damaged =
            |path: &Path, copy: &LogWriter| OfflineError::Damaged { path: path.into(), offset: copy.end().0 };
        let disk = self.disk.as_ref();
        let segments = swap::names(disk, dir).and_then(|names| swap::paths_after(disk, dir, &names));
        let segments = segments.map_err(failed(dir))?;
        let mut segments = segments.range(..=active.base).peekable();
        let mut batch = Vec::new();
        while let Some((&base, parts)) = segments.next() {
            if segments.peek().is_some_and(|(next, _)| **next <= view.log_start) {
                continue;
            }
            let path =
                parts.get(&Part::Log).filter(|_| base <= copy.end()).ok_or_else(|| damaged(dir, copy))?;
            let file = disk.open(path, Access::Read, FileKind::Cached).map_err(failed(path))?;
            let len = if base == active.base { active.len } else { file.len().map_err(failed(path))? };
            let is_cleaned = parts.contains_key(&Part::Cleaned);
            let append = if is_cleaned { LogWriter::append_committed } else { LogWriter::append };
            let mut walk = Walk::new(file.as_ref(), len, Some(base)).with_gaps(is_cleaned);
            copy.roll();
            while let Some(found) = walk.next().map_err(failed(path))? {
                let Found::Batch { at, header, fault: None } = found else { return Err(damaged(path, copy)) };
                // The CRC has confirmed the length.
                batch.resize(header.length, 0);
                file.read_at(&mut batch, at).map_err(failed(path))?;
                append(copy, &header, &batch)?;
            }
        }
        if copy.end() == view.flushed_end { Ok(()) } else { Err(damaged(dir, copy)) }
    }
}
