//! Copies the segments of all logs.

use std::{
    collections::{BTreeSet, HashMap},
    fs,
    path::{Path, PathBuf},
};

use ottla_records::{LogId, Offset};
use ottla_storage_files::{
    checkpoint::{Checkpoint, LogCheckpoint},
    segment::{Part, file_name, parse_dir_name, parse_name},
};
use ottla_storage_local::KnownLogs;

use super::{
    Backup, BackupError,
    error::failed,
    files::{complete, remove_all_files},
    names, open_if_exists,
    pinned::{self, PinnedLog, PinnedSegment},
    remove_if_exists,
};

impl Backup<'_> {
    /// Copies most bytes before the moment of the backup, and finds the compacted logs.
    pub(super) fn copy_ahead(
        &mut self,
        checkpoint: &Checkpoint,
        known: &KnownLogs,
    ) -> Result<(), BackupError> {
        for (id, log) in checkpoint.logs.iter().filter(|(id, _)| known.live.contains(id)) {
            self.uncleaned(*id, log)?;
            self.copy_log(*id, log, self.pin(*id, log)?)?;
        }
        Ok(())
    }

    /// Opens the segments of the logs that are known to be compacted.
    pub(super) fn pin_compacted(
        &self,
        checkpoint: &Checkpoint,
    ) -> Result<HashMap<LogId, PinnedLog>, BackupError> {
        checkpoint.logs.iter().map(|(id, log)| Ok((*id, self.pin(*id, log)?))).collect()
    }

    /// Adds the segments that batches have begun by bypassing the write-ahead log, unless the cleaner was faster.
    pub(super) fn pin_later(
        &self,
        checkpoint: &Checkpoint,
        pinned: &mut HashMap<LogId, PinnedLog>,
    ) -> Result<(), BackupError> {
        for (id, log) in &checkpoint.logs {
            if let Some(earlier) = pinned.get_mut(id)
                && let Some(&last) = earlier.keys().next_back()
                && log.active.is_some_and(|active| last < active.base)
            {
                let mut later = self.pin(*id, log)?;
                if later.get(&last).is_some_and(|it| it.version().is_none()) {
                    earlier.extend(later.split_off(&last));
                }
            }
        }
        Ok(())
    }

    /// Completes the copies of all segments up to the lengths in the checkpoint.
    /// Returns `false` if the broker has removed or replaced segments that the copy needs.
    pub(super) fn copy_segments(
        &mut self,
        checkpoint: &Checkpoint,
        known: &KnownLogs,
        mut pinned: HashMap<LogId, PinnedLog>,
    ) -> Result<bool, BackupError> {
        let mut is_whole = true;
        let mut damaged = Vec::new();
        for (id, log) in checkpoint.logs.iter().filter(|(id, _)| known.live.contains(id)) {
            if !self.copy_log(*id, log, pinned.remove(id).unwrap_or_default())? {
                is_whole = false;
                let [from, to] = self.dirs(*id);
                let last = log.active.map_or(log.log_start, |it| it.base);
                let files = pinned::identities(self.disk.as_ref(), &from, last)?;
                damaged.extend(self.persists((id, log.log_start, last, files)).then_some(to));
            }
        }
        if !damaged.is_empty() {
            self.check_copy(&damaged)?;
        }
        // Topics may have been deleted since an earlier attempt copied their segments.
        let copies = self.target.join("logs");
        for name in names(&copies)? {
            if parse_dir_name(&name).is_some_and(|id| !known.live.contains(&id)) {
                let dir = copies.join(&name);
                remove_all_files(&dir)?;
                fs::remove_dir(&dir).map_err(failed(&dir))?;
            }
        }
        Ok(is_whole)
    }

    fn copy_log(&mut self, id: LogId, log: &LogCheckpoint, pinned: PinnedLog) -> Result<bool, BackupError> {
        let Some(active) = &log.active else { return Ok(true) };
        let dirs = self.dirs(id);
        let [from, to] = &dirs;
        if log.log_start >= log.flushed_end {
            // All records in these segments are deleted, so a start needs none of them.
            if to.exists() {
                remove_all_files(to)?;
            }
            return Ok(true);
        }
        fs::create_dir_all(to).map_err(failed(to))?;
        let is_pinned = !pinned.is_empty();
        let mut is_whole = pinned.get(&active.base).is_none_or(|it| it.version().is_none());
        let mut left = BTreeSet::from_iter(pinned.keys().copied());
        let mut cut_short = Vec::new();
        for (base, segment) in pinned {
            is_whole &= self.copy_pinned(id, log, base, segment)?;
        }
        if !is_pinned {
            for base in bases(from)?.into_iter().filter(|base| *base <= active.base) {
                for (part, len) in parts(log, base, false) {
                    if !copy_part(&dirs, base, part, len)? && is_needed(part) {
                        cut_short.push(base);
                    }
                }
            }
            // Retention and compaction remove segments at any time, and cut the files while they are being copied.
            left = self.uncleaned(id, log)?;
            is_whole &= !self.cleaned.contains_key(&id);
        }
        for base in bases(to)?.difference(&left) {
            remove_segment(to, *base)?;
        }
        let Some(first) = left.range(..=log.log_start).next_back() else { return Ok(false) };
        // Retention was removing the segments that are gone now, and those before the first needed one.
        is_whole &= cut_short.iter().all(|base| base < first || !left.contains(base));
        Ok(is_whole && left.contains(&active.base))
    }

    /// Returns `false` if a file is missing or was cut.
    fn copy_pinned(
        &mut self,
        id: LogId,
        log: &LogCheckpoint,
        base: Offset,
        mut segment: PinnedSegment,
    ) -> Result<bool, BackupError> {
        let [from, to] = self.dirs(id);
        let version = segment.version();
        if version.is_some_and(|it| self.cleaned.entry(id).or_default().insert(base, it) != version) {
            remove_segment(&to, base)?;
        }
        let mut is_whole = true;
        for (part, len) in parts(log, base, version.is_some()) {
            let name = file_name(base, part);
            let Some(pinned) = segment.0.iter_mut().find(|it| it.part == part) else {
                is_whole &= !is_needed(part);
                continue;
            };
            let copy = to.join(&name);
            let there = pinned.about.len();
            let len = len.filter(|len| is_needed(part) || *len < there).unwrap_or(there);
            // Most files were copied ahead, so it does not matter if the broker has replaced them since.
            if !pinned.is_open() && fs::metadata(&copy).is_ok_and(|copy| copy.len() == len) {
                continue;
            }
            is_whole &= match pinned.take(version.is_some())? {
                Some(mut file) => complete(&from.join(&name), &mut file, &copy, len)?,
                None => false,
            };
        }
        Ok(is_whole)
    }

    fn pin(&self, id: LogId, log: &LogCheckpoint) -> Result<PinnedLog, BackupError> {
        match log.active.filter(|_| self.cleaned.contains_key(&id)) {
            Some(active) => pinned::pin(self.disk.as_ref(), &self.open_files, &self.dirs(id)[0], active.base),
            None => Ok(PinnedLog::new()),
        }
    }

    /// The segments up to the active one that were never cleaned. Notes whether the log has others.
    fn uncleaned(&mut self, id: LogId, log: &LogCheckpoint) -> Result<BTreeSet<Offset>, BackupError> {
        let Some(active) = log.active else { return Ok(BTreeSet::new()) };
        let mut paths = pinned::list(self.disk.as_ref(), &self.dirs(id)[0], active.base)?;
        let all = paths.len();
        paths.retain(|_, parts| !parts.contains_key(&Part::Cleaned));
        if paths.len() < all {
            self.cleaned.entry(id).or_default();
        } else {
            self.cleaned.remove(&id);
        }
        Ok(paths.into_keys().collect())
    }

    /// The directory of a log, and that of its copy.
    fn dirs(&self, id: LogId) -> [PathBuf; 2] {
        [self.data, self.target].map(|root| root.join("logs").join(id.0.to_string()))
    }
}

/// The files of a segment, with the lengths that the checkpoint records.
fn parts(log: &LogCheckpoint, base: Offset, is_cleaned: bool) -> impl Iterator<Item = (Part, Option<u64>)> {
    let active = log.active.filter(|active| active.base == base && !is_cleaned);
    let lens = active.map_or([None; 3], |it| [it.len, it.index_len, it.time_index_len].map(Some));
    let index = log.transactions.indexes.iter().find(|index| index.base == base);
    // Compaction removes an index before the checkpoint forgets it.
    let last = if is_cleaned {
        Some((Part::Cleaned, None))
    } else {
        index.map(|it| (Part::TxnIndex, Some(it.len())))
    };
    Part::ALWAYS.into_iter().zip(lens).chain(last)
}

/// Whether a copy needs the file. A broker rebuilds the indexes of offsets and times.
fn is_needed(part: Part) -> bool {
    matches!(part, Part::Log | Part::TxnIndex)
}

fn remove_segment(dir: &Path, base: Offset) -> Result<(), BackupError> {
    Part::ALL.into_iter().try_for_each(|part| remove_if_exists(&dir.join(file_name(base, part))))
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
