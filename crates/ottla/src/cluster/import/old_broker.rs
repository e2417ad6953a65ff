//! The single broker of a move: its data directory, its configuration and its backup.

use std::{
    collections::BTreeMap,
    fs::{File, TryLockError},
    path::Path,
};

use ottla_server::config::{Config, KnownBackup};
use ottla_storage::{SettingsOwner, StoredSettings, TopicRow, TopicState};
use ottla_storage_bucket::{Bucket, claims, moved, was_encrypted};
use ottla_storage_files::{data_dir::DirLock, file_names::LOCK_FILE};
use ottla_storage_local::{RealDisk, formats::state_file};
use ottla_storage_state::ReadOnlyStateDb;

use super::{Result, say, stamp::Stamp};

pub(super) struct OldBroker<'a> {
    pub(super) dir: &'a Path,
    pub(super) config: &'a Config,
    pub(super) is_running: bool,
    pub(super) rows: Result<Rows>,
    /// `None` if the directory cannot be read.
    pub(super) stamp: Option<Stamp>,
    /// `None` if there is no backup, or if this run can do without it.
    pub(super) backup: Result<Option<Bucket>>,
}

/// The rows of the state database that the check needs.
pub(super) struct Rows {
    pub(super) cluster_id: Option<String>,
    pub(super) topics: Vec<TopicRow>,
    pub(super) settings: BTreeMap<SettingsOwner, StoredSettings>,
    pub(super) has_remote_files: bool,
}

/// The backup that a directory names. The check and the copy report an unreadable directory.
pub(super) fn known_backup(dir: &Path) -> Option<KnownBackup> {
    let url = claims::bucket_of(&RealDisk::new(false), dir).ok()??;
    Some(KnownBackup { url, is_encrypted: was_encrypted(dir).ok()? })
}

/// Whether a broker uses a directory.
pub(super) fn is_in_use(dir: &Path) -> bool {
    matches!(File::open(dir.join(LOCK_FILE)).map(DirLock::share), Ok(Err(TryLockError::WouldBlock)))
}

pub(super) fn read_rows(dir: &Path) -> Result<Rows> {
    let db = ReadOnlyStateDb::open(&state_file(dir)?)?;
    let mut contents = db.contents()?;
    contents.topics.retain(|topic| topic.state == TopicState::Live);
    Ok(Rows {
        cluster_id: contents.cluster_id,
        topics: contents.topics,
        settings: db.settings()?,
        has_remote_files: !db.remote_files()?.is_empty(),
    })
}

impl<'a> OldBroker<'a> {
    pub(super) fn find(dir: &'a Path, config: &'a Config) -> Self {
        let is_running = is_in_use(dir);
        let rows = read_rows(dir);
        let stamp = rows.as_ref().ok().and_then(|rows| Stamp::read(dir, rows.cluster_id.clone()));
        let has_remote_files = rows.as_ref().is_ok_and(|it| it.has_remote_files);
        let bucket = &config.settings.bucket;
        let backup = if bucket.url.is_some() && (is_running || has_remote_files || bucket.fails_over) {
            ottla_server::bucket::connect(config).map_err(Into::into)
        } else {
            Ok(None)
        };
        Self { dir, config, is_running, rows, stamp, backup }
    }

    /// The stamp as the cluster stores it. It is empty if it is unknown.
    pub(super) fn stamp_text(&self) -> String {
        self.stamp.as_ref().map(ToString::to_string).unwrap_or_default()
    }

    pub(super) fn backup(&self) -> Result<Option<&Bucket>> {
        Ok(self.backup.as_ref().map_err(ToString::to_string)?.as_ref())
    }

    /// Fails if another machine has taken the backup over. It would have records that the directory lacks.
    pub(super) fn expect_no_successor(&self) -> Result {
        self.backup()?.map_or(Ok(()), |backup| Ok(claims::check(&RealDisk::new(false), self.dir, backup)?))
    }

    /// Keeps the broker from starting again, and says what to do with its disk and its backup.
    pub(super) fn retire(&self) -> Result {
        let dir = self.dir.display();
        let bucket = &self.config.settings.bucket;
        if let Some(backup) = self.backup()?.filter(|_| bucket.fails_over) {
            if let Err(error) = moved::mark_backup(backup) {
                eprintln!("warning: a new machine could still fail over to {}: {error}", backup.url());
            }
            self.expect_no_successor().map_err(|error| {
                format!(
                    "the import is complete, but the cluster lacks the records that another machine has taken since the stop: \
                     {error}. Stop that machine, and import its directory into a new database and a new prefix"
                )
            })?;
        }
        say("The move is finished. Start the broker at the old address first, and then the others.");
        match moved::mark_directory(self.dir) {
            Ok(()) => say(&format!("The old broker now refuses to start on {dir}.")),
            Err(error) => say(&format!(
                "Do not start the old broker again. Nothing prevents that, because {dir} takes no mark: {error}"
            )),
        }
        say(&format!(
            "The old disk: the cluster does not need {dir}. Delete it once the cluster's database has a backup of its own."
        ));
        if let Some(url) = &bucket.url {
            say(&format!(
                "The old backup: the cluster does not need {url}, and nothing expires there any more. Delete it together with \
                 the directory, which may need it for tiered topics. Point drills and other jobs away from it."
            ));
        }
        Ok(())
    }
}
