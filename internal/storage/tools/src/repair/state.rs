//! Decides whether the state database needs a salvage, and finds the logs that need a topic.

use std::{io::ErrorKind, path::Path, sync::Arc};

use ottla_records::{LogId, TimestampMs};
use ottla_storage::Disk;
use ottla_storage_files::segment::parse_dir_name;
use ottla_storage_local::{RecoveryError, STATE_FILE, StateError};
use ottla_storage_state::{FoundLogs, ReadOnlyStateDb, Salvage, check_database};

use super::{RepairError, checkpoint, error::failed, wal};

/// Opens the database, unless it is damaged.
pub(super) fn open_intact(disk: &dyn Disk, dir: &Path) -> Result<ReadOnlyStateDb, RepairError> {
    let path = dir.join(STATE_FILE);
    let state = ReadOnlyStateDb::open(&path)?;
    if let Some(problem) = state.problems().into_iter().find(|problem| !problem.is_unused) {
        return Err(StateError::Damaged { path, what: problem.what }.into());
    }
    // These fail if a row has an invalid value.
    state.security()?;
    state.settings()?;
    let contents = state.contents()?;
    check_database(disk, dir, LogId(contents.next_log_id.cast_unsigned()), contents.cluster_id.as_deref())?;
    Ok(state)
}

/// Salvages the database if it has caused this error. Otherwise returns the error.
pub(super) fn salvage(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    error: RepairError,
    now: TimestampMs,
) -> Result<Salvage, RepairError> {
    let is_certain = match &error {
        RepairError::State(StateError::Damaged { .. } | StateError::Foreign { .. })
        | RepairError::Refused(RecoveryError::StateOutdated { .. } | RecoveryError::LogNotListed { .. }) => {
            true
        }
        // The cause may be a bad block, but also a missing permission.
        RepairError::State(StateError::Database { .. } | StateError::Io { .. }) => false,
        _ => return Err(error),
    };
    let salvage = Salvage::read(dir, &found_logs(disk, dir, now)?, now)?;
    if is_certain || salvage.has_found_damage() { Ok(salvage) } else { Err(error) }
}

fn found_logs(disk: &Arc<dyn Disk>, dir: &Path, now: TimestampMs) -> Result<FoundLogs, RepairError> {
    let (checkpoint, _) = checkpoint::read(disk.as_ref(), &dir.join("checkpoint"))?;
    let wal = wal::read(disk, &dir.join("wal"), &checkpoint, 1, now)?;
    let logs = dir.join("logs");
    let names = match disk.list(&logs) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        names => names.map_err(failed(&logs))?,
    };
    let mut found = FoundLogs::from_iter(checkpoint.logs.keys().copied());
    found
        .extend(names.iter().filter(|name| logs.join(name).is_dir()).filter_map(|name| parse_dir_name(name)));
    // Files that a start no longer needs may have deleted logs. Only the checkpoint says which files these are.
    found.extend(
        wal.logs.iter().filter(|(_, it)| it.needed > 0 || checkpoint.replay_from == 0).map(|(id, _)| *id),
    );
    Ok(found)
}
