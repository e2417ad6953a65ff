//! Finds damage, and tells it from the work of a running broker.
//!
//! The copy does not change, so the rules of `ottla storage check` apply to it. A missing file is harder to judge, because the
//! broker may just have removed it. The next attempt then begins from a later state, and does not need that file. So only
//! damage stops several attempts in the same state.

use std::{
    hash::{BuildHasher, Hash},
    path::{Path, PathBuf},
};

use ottla_storage_files::data_dir::UNFINISHED_STATE;
use ottla_storage_local::{CheckpointError, RecoveryError, STATE_FILE, StateError, WalError};

use super::{
    Backup, BackupError,
    error::{Finding, Findings},
};
use crate::inspect::{InspectError, check_with_state};

/// So many attempts must meet the same obstacle. A healthy broker can cause two: when it creates a file, and when it removes it.
const REPEATS: u32 = 3;
/// The most findings that an error lists.
const FINDINGS_MAX: usize = 10;

impl From<Finding> for BackupError {
    fn from(finding: Finding) -> Self {
        Self::Damaged(Findings { first: vec![finding], more: 0 })
    }
}

impl Backup<'_> {
    /// Checks the copy. Fails if there is damage below one of these paths, unless a broker overcomes it by itself.
    pub(super) fn check_copy(&self, paths: &[PathBuf]) -> Result<(), BackupError> {
        let mut findings = Findings::default();
        check_with_state(self.target, UNFINISHED_STATE, &mut |problem| {
            if problem.impact.needs_repair() && paths.iter().any(|path| problem.path.starts_with(path)) {
                if findings.first.len() < FINDINGS_MAX {
                    findings.first.push(Finding::new(&problem.path, problem.at, &problem.what));
                } else {
                    findings.more += 1;
                }
            }
        })?;
        if findings.first.is_empty() { Ok(()) } else { Err(BackupError::Damaged(findings)) }
    }

    /// Notes what has stopped an attempt. Returns whether it has become clear that the broker's work is not the cause.
    pub(super) fn persists(&mut self, obstacle: impl Hash) -> bool {
        let key = self.obstacles.hasher().hash_one(obstacle);
        let count = self.obstacles.entry(key).or_default();
        *count += 1;
        *count == REPEATS
    }

    /// Ends an attempt because of a finding, and the backup if that persists. `progress` must rise before the broker removes
    /// the file in question.
    pub(super) fn suspect<T>(&mut self, finding: Finding, progress: u64) -> Result<Option<T>, BackupError> {
        if self.persists((&finding, progress)) { Err(finding.into()) } else { Ok(None) }
    }

    /// Gives all errors about damage one form, and lets them name the original files instead of their copies.
    pub(super) fn in_original(&self, error: BackupError) -> BackupError {
        let mut error = finding_of(error).map_or_else(|other| other, BackupError::from);
        if let BackupError::Damaged(findings) = &mut error {
            for Finding { path, .. } in &mut findings.first {
                if let Ok(name) = path.strip_prefix(self.target) {
                    *path = self.data.join(if name == Path::new(UNFINISHED_STATE) {
                        Path::new(STATE_FILE)
                    } else {
                        name
                    });
                }
            }
        }
        error
    }
}

/// The damage that one of the broker's readers has found. Any other error is returned.
pub(super) fn finding_of(error: BackupError) -> Result<Finding, BackupError> {
    match error {
        BackupError::Inspect(InspectError::State(error)) => finding_of(error.into()),
        BackupError::State(StateError::Damaged { path, what }) => Ok(Finding { path, at: None, what }),
        BackupError::State(StateError::Foreign { path }) => {
            Ok(Finding::new(&path, None, "it is not a state database of ottla"))
        }
        BackupError::Checkpoint(CheckpointError::Damaged { path, at, what }) => {
            Ok(Finding::new(&path, Some(at as u64), what))
        }
        BackupError::Recovery(RecoveryError::Wal(WalError::Damaged { path, at, what })) => {
            Ok(Finding { path, at: Some(at), what })
        }
        other => Err(other),
    }
}
