//! The state database of a data directory that no broker is using. Programs change users in it before the first
//! start, or while the broker is stopped. They also delete topics in it.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_records::{TimestampMs, TopicId};
use ottla_storage::{
    AccessMark, GroupStore, IfMarked, SecurityChange, SecurityRows, SecurityStore, SettingStore,
    StateStoreError, TopicStore, UserRow,
};
use ottla_storage_files::{
    data_dir::{DirLock, write_access},
    file_names::BUCKET_FILE,
    repair_swap,
};
use ottla_storage_local::{
    LocalStorageError, RealDisk, RecoveryError, STATE_FILE, StateDb,
    formats::{lock, state_file},
};
use thiserror::Error;

/// The state database of a data directory without a broker. No broker can start while this exists.
#[derive(Debug)]
pub struct IdleState {
    // Closed before the directory is unlocked.
    state: StateDb,
    _lock: DirLock,
    dir: PathBuf,
}

/// Why the database cannot be opened or changed.
#[derive(Debug, Error)]
pub enum IdleStateError {
    #[error("{0} is not a data directory: give the directory of the broker with --data")]
    NoData(String),
    #[error("cannot use the data directory {0}: {1}; check that it exists and that you may write there")]
    Io(String, io::Error),
    /// The contents cannot be used.
    #[error(transparent)]
    Open(#[from] LocalStorageError),
    #[error(transparent)]
    Store(#[from] StateStoreError),
}

impl IdleState {
    /// Opens the database of the directory `dir`, which must exist.
    pub fn open(dir: &Path) -> Result<Self, IdleStateError> {
        let failed = |error| IdleStateError::Io(dir.display().to_string(), error);
        let is_half_repaired =
            || repair_swap::is_unfinished(&RealDisk::new(false), dir).map_err(|(_, error)| failed(error));
        if !dir.is_dir() || (!dir.join(STATE_FILE).exists() && !is_half_repaired()?) {
            // An interrupted backup, or logs without a database, have a message of their own.
            state_file(dir)?;
            return Err(IdleStateError::NoData(dir.display().to_string()));
        }
        Self::open_or_create(dir)
    }

    /// Like [`open`](Self::open), and creates the database if the directory is empty. The first start of a broker
    /// then completes the directory.
    pub fn open_or_create(dir: &Path) -> Result<Self, IdleStateError> {
        let failed = |error| IdleStateError::Io(dir.display().to_string(), error);
        let lock = lock(dir)?;
        let disk = RealDisk::probe(dir).map_err(failed)?;
        let repaired = repair_swap::finish(&disk, dir);
        repaired.map_err(|(path, error)| LocalStorageError::from(RecoveryError::Io { path, error }))?;
        let path = state_file(dir)?;
        // A fault also fails the request that met it.
        let state = StateDb::open_in_place(&path, Arc::new(|_| {})).map_err(LocalStorageError::from)?;
        Ok(Self { state, _lock: lock, dir: dir.into() })
    }

    /// The users, permissions and quotas.
    pub fn security(&self) -> &impl SecurityStore {
        &self.state
    }

    /// The topics, groups and settings. The next start removes the logs of the topics that are marked as deleted here.
    pub fn stores(&self) -> &(impl TopicStore + GroupStore + SettingStore) {
        &self.state
    }

    /// Lets a continuous backup list this topic for an undelete. Call it just before the topic is marked as deleted.
    pub fn note_deletion(&self, topic: TopicId, now: TimestampMs) {
        if self.dir.join(BUCKET_FILE).exists() {
            self.state.note_deletion(topic, now);
        }
    }

    /// Adds these passwords, or replaces them. `stored` is the present content of [`security`](Self::security).
    pub async fn set_users(&self, stored: &SecurityRows, users: Vec<UserRow>) -> Result<(), IdleStateError> {
        // Without a mark, the data would look like secured data of an older version.
        if stored.users.is_empty() && stored.acls.is_empty() {
            write_access(&RealDisk::new(false), &self.dir, &AccessMark::Open, IfMarked::Keep)
                .map_err(|error| IdleStateError::Io(self.dir.display().to_string(), error))?;
        }
        Ok(self.security().change_security(users.into_iter().map(SecurityChange::SetUser).collect()).await?)
    }
}
