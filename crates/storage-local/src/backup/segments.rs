//! Copies the segments of all logs.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use ottla_records::{LogId, Offset};

use super::{
    Backup, BackupError,
    error::failed,
    files::{complete, remove_all_files},
    names, open_if_exists, remove_if_exists,
};
use crate::{
    checkpoint::{Checkpoint, LogCheckpoint},
    recovery::KnownLogs,
    segment::files::{Part, file_name, parse_dir_name, parse_name},
};

impl Backup<'_> {
    /// Completes the copies of all segments up to the lengths in the checkpoint.
    /// Returns `false` if the broker has removed segments that the copy needs.
    pub(super) fn copy_segments(
        &self,
        checkpoint: &Checkpoint,
        known: &KnownLogs,
    ) -> Result<bool, BackupError> {
        let mut is_whole = true;
        for (id, log) in checkpoint.logs.iter().filter(|(id, _)| known.live.contains(id)) {
            is_whole &= self.copy_log(*id, log)?;
        }
        // Topics may have been deleted since an earlier attempt copied their segments.
        let copies = self.target.join("logs");
        for name in names(&copies)? {
            if parse_dir_name(&name).is_none_or(|id| !known.live.contains(&id)) {
                let dir = copies.join(&name);
                remove_all_files(&dir)?;
                fs::remove_dir(&dir).map_err(failed(&dir))?;
            }
        }
        Ok(is_whole)
    }

    fn copy_log(&self, id: LogId, log: &LogCheckpoint) -> Result<bool, BackupError> {
        let Some(active) = &log.active else { return Ok(true) };
        let dirs = [self.data, self.target].map(|root| root.join("logs").join(id.0.to_string()));
        let [from, to] = &dirs;
        if log.log_start >= log.flushed_end {
            // All records in these segments are deleted, so a start needs none of them.
            if to.exists() {
                remove_all_files(to)?;
            }
            return Ok(true);
        }
        fs::create_dir_all(to).map_err(failed(to))?;
        let lens = [
            (Part::Log, active.len),
            (Part::Index, active.index_len),
            (Part::TimeIndex, active.time_index_len),
        ];
        let (mut is_whole, mut cut_short) = (true, Vec::new());
        for base in bases(from)?.into_iter().filter(|base| *base < active.base) {
            for part in Part::ALWAYS.into_iter().chain([Part::Cleaned]) {
                let is_copied = copy_part(&dirs, base, part, None)?;
                if part == Part::Log && !is_copied {
                    cut_short.push(base);
                }
            }
        }
        for (part, len) in lens {
            is_whole &= copy_part(&dirs, active.base, part, Some(len))?;
        }
        for index in &log.transactions.indexes {
            // Compaction removes an index before the checkpoint forgets it.
            let is_cleaned = to.join(file_name(index.base, Part::Cleaned)).exists();
            if !is_cleaned && !copy_part(&dirs, index.base, Part::TxnIndex, Some(index.len()))? {
                cut_short.push(index.base);
            }
        }
        // Retention removes old segments at any time, and cuts the files while they are being copied.
        let left = bases(from)?;
        for base in bases(to)?.difference(&left) {
            for part in Part::ALL {
                remove_if_exists(&to.join(file_name(*base, part)))?;
            }
        }
        let begins = left.first().is_some_and(|first| *first <= log.log_start);
        // Retention was removing these. Without their names, the copy does not need them.
        is_whole &= cut_short.iter().all(|base| !left.contains(base));
        Ok(is_whole && begins && left.contains(&active.base))
    }
}

/// Copies a file of a segment up to this length, or whole. Returns `false` if it is missing or shorter.
fn copy_part(
    [from, to]: &[PathBuf; 2],
    base: Offset,
    part: Part,
    len: Option<u64>,
) -> Result<bool, BackupError> {
    let name = file_name(base, part);
    let path = from.join(&name);
    let Some(mut file) = open_if_exists(&path)? else { return Ok(false) };
    let len = match len {
        Some(len) => len,
        None => file.metadata().map_err(failed(&path))?.len(),
    };
    complete(&path, &mut file, &to.join(&name), len)
}

/// The base offsets of the segments in a log's directory.
fn bases(dir: &Path) -> Result<BTreeSet<Offset>, BackupError> {
    Ok(names(dir)?.iter().filter_map(|name| parse_name(name)).map(|(base, _)| base).collect())
}
