//! Adds topics with their logs to a data directory: all of them, or none.
//!
//! The new logs first belong to a placeholder, a topic that is marked as deleted. So after an interruption, the next
//! start removes them, and so does the next adoption. When the segments and the checkpoint are durable, one transaction
//! of the state database replaces the placeholder by the real topics.

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_records::{LeaderEpoch, LogId, Offset, TimestampMs};
use ottla_storage::{AccessMark, Disk, GroupKind, IfMarked, TopicRow, TransactionRow};
use ottla_storage_files::{
    checkpoint::{Checkpoint, Checkpoints, LogCheckpoint},
    data_dir::{ACCESS_FILE, DataDirParts, DirLock, read_access, write_access},
    repair_swap,
};
use ottla_storage_local::{
    LocalStorageError, Options, RealDisk, STATE_FILE, StateError,
    formats::{SegmentFiles, known_logs, lock, replay, state_file, unknown_logs},
};
use ottla_storage_state::{
    AdoptedState, AdoptingDb, GroupPart, PLACEHOLDER, ReadOnlyStateDb, check_database, write_topic_list,
};

use super::{LogWriter, OfflineError, WrittenLog, failed, sync_dir, sync_trees};
use crate::inspect::{ReadOnlyDisk, data_dir::DIRS, remote::RemoteList};

/// A data directory that gets new topics. No broker can start while this exists.
#[derive(Debug)]
pub struct Adoption {
    dir: PathBuf,
    files: SegmentFiles,
    written: Vec<(LogId, LogCheckpoint)>,
    // Closed before the directory is unlocked.
    db: AdoptingDb,
    _lock: DirLock,
}

impl Adoption {
    /// Opens or creates a data directory, and removes the logs of an interrupted adoption.
    ///
    /// # Errors
    /// If the directory is in use or damaged.
    pub fn begin(dir: &Path) -> Result<Self, OfflineError> {
        fs::create_dir_all(dir).map_err(failed(dir))?;
        let lock = lock(dir)?;
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(false));
        repair_swap::finish(disk.as_ref(), dir)?;
        let db = AdoptingDb::open(state_file(dir)?)?;
        let (topics, next_log) = db.topics()?;
        let cluster_id = ReadOnlyStateDb::open(&state_file(dir)?)?.contents()?.cluster_id;
        check_database(disk.as_ref(), dir, next_log, cluster_id.as_deref())?;
        let files = SegmentFiles::new(disk, dir.join("logs"), std::num::NonZeroUsize::MIN);
        let adoption = Self { dir: dir.into(), files, written: Vec::new(), db, _lock: lock };

        let DataDirParts { missing, has_data } = DataDirParts::find(dir)?;
        if !missing.is_empty() && (has_data || !topics.is_empty()) {
            return Err(LocalStorageError::PartsMissing { dir: dir.into(), missing }.into());
        }
        for part in DIRS {
            fs::create_dir_all(dir.join(part)).map_err(failed(dir))?;
        }
        sync_dir(dir)?;
        if missing.is_empty() {
            // A new checkpoint must not hide damage from a repair.
            let checkpoints = adoption.checkpoints()?;
            let known = known_logs(&topics, next_log);
            unknown_logs(&adoption.files, checkpoints.current(), &known)?;
            let remote = RemoteList::read(&ReadOnlyStateDb::open(&state_file(dir)?)?, dir)?;
            let disk = remote.shown_on(Arc::new(ReadOnlyDisk::new()));
            replay(&disk, &checkpoints, &dir.join("wal"), &known, &Options::default(), TimestampMs::NONE)?;
        } else {
            sync_dir(&dir.join(".."))?;
            adoption.change_checkpoint(&mut |checkpoint| checkpoint.clean = true)?;
        }
        adoption.discard()?;
        Ok(adoption)
    }

    /// The topics that the directory has, deleted ones included.
    pub fn topics(&self) -> Result<Vec<TopicRow>, OfflineError> {
        Ok(self.db.topics()?.0)
    }

    /// Whether the directory has users or permissions.
    pub fn has_security(&self) -> Result<bool, OfflineError> {
        Ok(self.db.has_security()?)
    }

    /// Marks the directory as secured. An earlier such mark keeps the path of its configuration.
    pub fn mark_secured(&self) -> Result<(), OfflineError> {
        let disk = self.files.disk().as_ref();
        let mark = AccessMark::Secured { config: String::new() };
        let is_open = read_access(disk, &self.dir) == Some(AccessMark::Open);
        write_access(disk, &self.dir, &mark, if is_open { IfMarked::Replace } else { IfMarked::Keep })
            .map_err(failed(&self.dir.join(ACCESS_FILE)))
    }

    /// The ids of the directory's share groups.
    pub fn share_groups(&self) -> Result<Vec<String>, OfflineError> {
        let mut ids = Vec::new();
        ReadOnlyStateDb::open(&state_file(&self.dir)?)?.groups::<StateError>(|part| {
            if let GroupPart::Group(id, Some(row)) = part
                && row.kind == GroupKind::Share
            {
                ids.push(id.to_owned());
            }
            Ok(())
        })?;
        Ok(ids)
    }

    /// The row of a transactional id, if the directory has it.
    pub fn transaction(&self, id: &str) -> Result<Option<TransactionRow>, OfflineError> {
        Ok(self.db.transaction(id)?)
    }

    /// No producer of the directory has this id or a greater one.
    pub fn next_producer_id(&self) -> Result<i64, OfflineError> {
        Ok(self.db.next_producer_id()?)
    }

    /// Makes a start without a configured retention keep all records, unless a broker has stored its retention here. Returns
    /// whether it did.
    pub fn keep_records_if_unknown(&self) -> Result<bool, OfflineError> {
        Ok(self.db.keep_records_if_unknown()?)
    }

    /// Reserves the ids of all new logs.
    ///
    /// # Errors
    /// If the state database cannot be written, or ids are already reserved.
    pub fn reserve(&self, logs: u32) -> Result<Vec<LogId>, OfflineError> {
        Ok(self.db.add_placeholder(logs)?)
    }

    /// Begins a reserved log.
    pub fn create_log(
        &self,
        id: LogId,
        start: Offset,
        index_interval_bytes: Option<u32>,
    ) -> Result<LogWriter, OfflineError> {
        LogWriter::create(self.files.dir(id), start, index_interval_bytes)
    }

    /// Adds a finished log, which has no gaps.
    pub fn add_log(&mut self, id: LogId, log: &WrittenLog) {
        self.written.push((id, log.to_checkpoint()));
    }

    /// Makes the logs durable, and then the topics visible. The broker's leader epoch becomes at least `epoch`.
    ///
    /// # Errors
    /// If the disk fails or is full.
    pub fn commit(mut self, state: &AdoptedState, epoch: LeaderEpoch) -> Result<(), OfflineError> {
        let dirs = self.written.iter().map(|(id, _)| self.files.dir(*id)).collect();
        sync_trees(self.files.root(), dirs)?;
        let mut written = std::mem::take(&mut self.written);
        self.change_checkpoint(&mut |checkpoint| {
            checkpoint.epoch = checkpoint.epoch.max(epoch.0);
            checkpoint.logs.extend(written.drain(..));
        })?;
        self.db.replace_placeholder(state)?;
        drop(self.db);
        // The import is complete. If this fails, the next start writes the list.
        let _ = write_topic_list(&self.dir.join(STATE_FILE), &self.dir);
        Ok(())
    }

    /// Removes the reserved logs.
    pub fn discard(&self) -> Result<(), OfflineError> {
        let Some(TopicRow { logs, .. }) = self.topics()?.into_iter().find(|it| it.id == PLACEHOLDER) else {
            return Ok(());
        };
        for dir in logs.iter().map(|id| self.files.dir(*id)) {
            // A broker may have begun to remove it.
            for dir in [dir.with_extension("deleted"), dir] {
                match fs::remove_dir_all(&dir) {
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    removed => removed.map_err(failed(&dir))?,
                }
            }
        }
        sync_dir(self.files.root())?;
        self.change_checkpoint(&mut |checkpoint| {
            logs.iter().for_each(|id| drop(checkpoint.logs.remove(id)))
        })?;
        Ok(self.db.remove_placeholder()?)
    }

    fn checkpoints(&self) -> Result<Checkpoints, OfflineError> {
        Ok(Checkpoints::load(self.files.disk().clone(), self.dir.join("checkpoint"))?)
    }

    /// Writes a new checkpoint file. The old one is read each time, because a write drops the producers from memory.
    fn change_checkpoint(&self, change: &mut dyn FnMut(&mut Checkpoint)) -> Result<(), OfflineError> {
        let mut checkpoints = self.checkpoints()?;
        let mut changed = checkpoints.current().clone();
        change(&mut changed);
        checkpoints.write(changed.to_increment()).map_err(failed(&self.dir.join("checkpoint")))
    }
}
