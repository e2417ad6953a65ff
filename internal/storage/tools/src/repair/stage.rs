//! Writes the new files of a repair into a directory of their own. A start ignores that directory.

use std::{
    io::{self, ErrorKind, IoSlice},
    path::Path,
    sync::Arc,
};

use ottla_records::{BatchHeader, LeaderEpoch, LogId};
use ottla_storage::{Disk, LogSettings, Random};
use ottla_storage_files::{
    checkpoint::{Checkpoints, Increment, LogCheckpoint, LogTransactions},
    segment::{self, ActiveSegment, BatchList, Part, TxnIndex},
};
use ottla_storage_local::formats::{
    NewWal, SegmentFiles, list_log_dir, paths_after_swap, read_entries, rebuild, recover_swap,
    reset_progress, write_entries,
};

use super::{
    StorePlan,
    empty_batch::cover,
    error::{RepairError, failed},
    log::{LogPlan, NewActive, NewSegment, Source},
    sealing::{self, SealedLog},
    segments::{cleaned_runs, runs, take_replaced},
    transactions,
};
use crate::OPEN_FILES;

/// Bytes to copy at a time.
const STEP: usize = 1 << 20;

/// Writes the new files of the data directory `root` into the existing directory `new`, and makes them durable.
pub(super) fn write(
    disk: &Arc<dyn Disk>,
    root: &Path,
    new: &Path,
    plan: &StorePlan,
    random: Arc<dyn Random>,
) -> Result<(), RepairError> {
    let [logs, wal_dir, checkpoint_dir] = ["logs", "wal", "checkpoint"].map(|part| new.join(part));
    for dir in [&logs, &wal_dir, &checkpoint_dir] {
        disk.create_dir(dir).map_err(failed(dir))?;
    }
    let old = SegmentFiles::new(disk.clone(), root.join("logs"), OPEN_FILES);
    let files = SegmentFiles::new(disk.clone(), logs.clone(), OPEN_FILES);
    let mut wal = NewWal::new(disk.clone(), wal_dir.clone(), plan.wal_file_bytes, random);
    let mut sealed_logs = Vec::from_iter(plan.logs.iter().map(SealedLog::new));
    let mut sealed = Vec::new();
    if plan.old_wal.are_kept {
        wal = wal.numbered_after(plan.old_wal.all.iter().map(|file| file.number).max().unwrap_or(0));
        sealed = sealing::seal(disk.as_ref(), &wal_dir, &plan.old_wal, &mut sealed_logs, &mut wal, plan.now)?;
    }
    let mut changed = Vec::with_capacity(plan.logs.len() + plan.unknown.len());
    for SealedLog { log, unsorted, epochs, end, .. } in sealed_logs {
        recover_any_swap(&old, log.id).map_err(failed(&old.dir(log.id)))?;
        let stage = LogStage { old: &old, new: &files, log };
        // The indexes are built with gaps only beside a `.cleaned` file.
        stage.write_cleaned()?;
        let active = stage.write_segments()?;
        stage.copy(&log.fill(end, log.end), |batch| {
            let header = BatchHeader::parse(batch).map_err(io::Error::other)?;
            wal.append(log.id, &header, batch)
        })?;
        let saved = LogCheckpoint {
            log_start: log.log_start,
            flushed_end: log.flushed_end,
            active,
            unsorted,
            epochs: epochs.entries().to_vec(),
            state_end: log.end,
            producers: plan.producers_of(log),
            transactions: stage.write_txn_indexes()?,
        };
        changed.push((log.id, saved));
    }
    changed
        .extend(plan.unknown.iter().map(|(id, log)| (*id, LogCheckpoint { unsorted: None, ..log.clone() })));
    let replay_from = wal.finish().map_err(failed(&wal_dir))?;
    let increment = Increment { replay_from, epoch: plan.epoch, changed, sealed, ..Increment::default() };
    let mut checkpoints = Checkpoints::load(disk.clone(), checkpoint_dir.clone())?;
    checkpoints.write(increment).map_err(failed(&checkpoint_dir))?;
    reset_progress(disk.as_ref(), new).map_err(|(path, error)| failed(&path)(error))?;
    for dir in [logs.as_path(), &wal_dir, &checkpoint_dir, new] {
        disk.sync_dir(dir).map_err(failed(dir))?;
    }
    Ok(())
}

/// Finishes or discards an interrupted swap of compaction, as a start does, and removes the files that an earlier swap has
/// replaced. The plan has assumed that.
fn recover_any_swap(files: &SegmentFiles, log: LogId) -> io::Result<()> {
    let disk = files.disk().as_ref();
    let dir = files.dir(log);
    let mut names = list_log_dir(disk, &dir)?;
    if names.iter().any(|name| segment::is_temporary(name)) {
        recover_swap(files, log, &names)?;
        names = list_log_dir(disk, &dir)?;
    }
    for parts in take_replaced(disk, &mut paths_after_swap(disk, &dir, &names)?)?.values() {
        parts.values().try_for_each(|path| disk.remove_file(path))?;
        disk.sync_dir(&dir)?;
    }
    Ok(())
}

/// Writes the new segments of a log.
struct LogStage<'a> {
    old: &'a SegmentFiles,
    new: &'a SegmentFiles,
    log: &'a LogPlan,
}

impl LogStage<'_> {
    fn write_cleaned(&self) -> Result<(), RepairError> {
        let id = self.log.id;
        let disk = self.new.disk();
        let dir = self.new.dir(self.log.id);
        for (base, cleaned) in &self.log.new_cleaned {
            disk.create_dir(&dir).map_err(failed(&dir))?;
            let path = self.new.path(id, *base, Part::Cleaned);
            let file = self.new.get_or_create(id, *base, Part::Cleaned).map_err(failed(&path))?;
            file.write_all_at(&[IoSlice::new(&cleaned.encode())], 0).map_err(failed(&path))?;
            file.sync().map_err(failed(&path))?;
            disk.sync_dir(&dir).map_err(failed(&dir))?;
        }
        Ok(())
    }

    /// Returns the active segment for the checkpoint.
    fn write_segments(&self) -> Result<Option<ActiveSegment>, RepairError> {
        let id = self.log.id;
        let disk = self.new.disk();
        let settings =
            LogSettings { index_interval_bytes: self.log.index_interval, ..LogSettings::default() };
        let mut newest = None;
        for (index, segment) in self.log.new_segments.iter().enumerate() {
            let is_active =
                matches!(self.log.active, NewActive::New) && index + 1 == self.log.new_segments.len();
            let len = self.write_segment(segment)?;
            let path = self.new.path(id, segment.base, Part::Index);
            let reached = rebuild(self.new, id, segment.base, len, &settings, !is_active);
            newest = Some(reached.map_err(failed(&path))?);
        }
        // The new checkpoint counts on these files. The old one may have listed less of them.
        for base in &self.log.unsynced {
            let path = self.old.path(id, *base, Part::Log);
            let synced = self.old.get(id, *base, Part::Log).and_then(|file| Ok(file.sync()?));
            synced.map_err(failed(&path))?;
        }
        if !self.log.unsynced.is_empty() {
            for dir in [self.old.dir(id).as_path(), self.old.root()] {
                disk.sync_dir(dir).map_err(failed(dir))?;
            }
        }
        match self.log.active {
            NewActive::None => Ok(None),
            NewActive::Recorded(active) => Ok(Some(active)),
            NewActive::New => Ok(newest),
            NewActive::Old(base, len) => {
                let path = self.old.path(id, base, Part::Log);
                let file = self.old.get(id, base, Part::Log).map_err(failed(&path))?;
                let (active, entries) =
                    read_entries(file.as_ref(), base, len, &settings, false).map_err(failed(&path))?;
                let dir = self.new.dir(id);
                disk.create_dir(&dir).map_err(failed(&dir))?;
                write_entries(self.new, id, base, &entries).map_err(failed(&dir))?;
                Ok(Some(active))
            }
        }
    }

    /// Writes every `.txnindex` again. Returns the transactions for the checkpoint.
    fn write_txn_indexes(&self) -> Result<LogTransactions, RepairError> {
        let mut rebuilt = transactions::rebuild(self.old, self.log)?;
        let id = self.log.id;
        let disk = self.new.disk();
        let segments = self.log.segments();
        let dir = self.new.dir(id);
        let mut rest = rebuilt.unindexed.as_slice();
        for (base, end) in segments.keys().zip(segments.keys().skip(1).chain([&self.log.flushed_end])) {
            let aborted;
            (aborted, rest) = rest.split_at(rest.partition_point(|it| it.last < *end));
            if aborted.is_empty() {
                continue;
            }
            disk.create_dir(&dir).map_err(failed(&dir))?;
            let path = self.new.path(id, *base, Part::TxnIndex);
            let file = self.new.get_or_create(id, *base, Part::TxnIndex).map_err(failed(&path))?;
            rebuilt
                .indexes
                .push(TxnIndex::empty(*base).append(file.as_ref(), aborted).map_err(failed(&path))?);
            file.sync().map_err(failed(&path))?;
        }
        if rest.len() < rebuilt.unindexed.len() {
            disk.sync_dir(&dir).map_err(failed(&dir))?;
        }
        Ok(LogTransactions { unindexed: rest.to_vec(), ..rebuilt })
    }

    /// Writes a `.log` file and reads it again. Returns its length in bytes.
    fn write_segment(&self, segment: &NewSegment) -> Result<u64, RepairError> {
        let id = self.log.id;
        let base = segment.base;
        let path = self.new.path(id, base, Part::Log);
        self.new.create(id, base).map_err(failed(&path))?;
        let file = self.new.get(id, base, Part::Log).map_err(failed(&path))?;
        let mut len = 0;
        self.copy(&segment.sources, |bytes| {
            file.write_all_at(&[IoSlice::new(bytes)], len)?;
            len += bytes.len() as u64;
            Ok(())
        })?;
        file.sync().map_err(failed(&path))?;
        let found = match self.log.new_cleaned.get(&base) {
            Some(cleaned) => cleaned_runs(
                file.as_ref(),
                len,
                base..cleaned.end,
                BatchList::new(base, None, None),
                |_, _| {},
            )
            .map_err(failed(&path))?,
            None => runs(file.as_ref(), len, base, None, |_| {}).map_err(failed(&path))?.0,
        };
        let is_intact = match &found[..] {
            [] => len == 0,
            [run] => run.at == 0 && run.from == base && run.end == len,
            _ => false,
        };
        if !is_intact {
            let error =
                io::Error::new(ErrorKind::InvalidData, "the disk returns other bytes than were written");
            return Err(failed(&path)(error));
        }
        Ok(len)
    }

    /// Passes the bytes of these sources to `write`. Batches that do not come from a segment arrive one by one.
    fn copy(
        &self,
        sources: &[Source],
        mut write: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<(), RepairError> {
        let dir = self.new.root();
        for (index, source) in sources.iter().enumerate() {
            match source {
                Source::Segment(base, run) => {
                    let path = self.old.path(self.log.id, *base, Part::Log);
                    let file = self.old.get(self.log.id, *base, Part::Log).map_err(failed(&path))?;
                    let mut at = run.at;
                    let mut buffer = vec![0; STEP];
                    while at < run.end {
                        let wanted = usize::try_from(run.end - at).unwrap_or(STEP).min(STEP);
                        let read = file.read_at(&mut buffer[..wanted], at).map_err(failed(&path))?;
                        if read == 0 {
                            return Err(failed(&path)(io::Error::from(ErrorKind::UnexpectedEof)));
                        }
                        write(&buffer[..read]).map_err(failed(dir))?;
                        at += read as u64;
                    }
                }
                Source::Wal(offsets, _) => {
                    for batch in self.log.batches.within(offsets.clone()) {
                        let (_, bytes) = batch.read().map_err(failed(&batch.files[batch.file].path))?;
                        write(&bytes).map_err(failed(dir))?;
                    }
                }
                Source::Lost(range) => {
                    cover(self.log, *range, self.epoch_at(sources, index), &mut write)
                        .map_err(failed(dir))?;
                }
            }
        }
        Ok(())
    }

    /// The leader epoch for an empty batch: that of the batch before it, or of the next one. Epochs never
    /// decrease within a log.
    fn epoch_at(&self, sources: &[Source], index: usize) -> LeaderEpoch {
        let epoch = |source: &Source| match source {
            Source::Segment(_, run) => Some(run.epoch),
            Source::Wal(_, epoch) => Some(*epoch),
            Source::Lost(_) => None,
        };
        let before = sources[..index].iter().rev().find_map(epoch);
        let near = before.or_else(|| sources[index..].iter().find_map(epoch));
        near.unwrap_or(self.log.epochs.latest()).max(LeaderEpoch(0))
    }
}
