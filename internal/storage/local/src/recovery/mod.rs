//! Recovery: restores the logs from the checkpoint and the write-ahead log.
//!
//! Active segments are cut to the lengths that the checkpoint or a later WAL record gives, and segments created later
//! are removed. Everything after these lengths comes from the WAL. Segments are read only to complete their indexes.
//! The whole WAL is read, checked and made durable before anything else on the disk is changed.

mod error;
mod log;
mod restored;

use std::{
    collections::{BTreeMap, HashMap, HashSet, hash_map::Entry},
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_records::{LogId, TimestampMs};
use ottla_storage::{
    BLOCK, Disk, Producers,
    clock_numbers::lowest_epoch,
    conditions::{
        Case, Conditions,
        catalogue::{DISK_UNRELIABLE, STORAGE_LOST_UNSYNCED_RECORDS},
    },
};
use ottla_storage_files::{
    checkpoint::{Checkpoint, Checkpoints},
    disk::{rewrite_range, unless_missing, write_zeros},
    segment::{Part, parse_dir_name},
    wal::{Scan, WalError, path, scan},
};

pub use self::{error::RecoveryError, log::RecoveringLog, restored::RestoredLogs};
use crate::{bucket::RemoteFiles, log::LogView, options::Options, segment::SegmentFiles};

/// The logs that the state database knows.
#[derive(Clone, Debug, Default)]
pub struct KnownLogs {
    /// Logs of live topics.
    pub live: HashSet<LogId>,
    /// Logs of deleted topics. Their files may still exist.
    pub deleting: HashSet<LogId>,
    /// The id of the next new log. If it is set, the store does not open when it finds an unknown log with this
    /// id or a higher one.
    pub next: Option<LogId>,
}

impl KnownLogs {
    pub fn contains(&self, id: LogId) -> bool {
        self.live.contains(&id) || self.deleting.contains(&id)
    }

    /// Whether a new topic would get this id, now or later.
    pub fn is_free(&self, id: LogId) -> bool {
        self.next.is_some_and(|next| id >= next)
    }
}

/// The result of recovery.
#[derive(Debug)]
pub(crate) struct Recovered {
    /// Boxed, so that the memory of each is free again when the store has opened it.
    pub(crate) logs: HashMap<LogId, Box<LogView>>,
    pub(crate) producers: Producers,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) wal: Scan,
    /// The leader epoch for new batches.
    pub(crate) epoch: i32,
    /// Number of batches and log starts that were replayed.
    pub(crate) replayed: u64,
    /// Logs that exist on the disk but not in the state database. They stay unchanged.
    pub(crate) unknown: HashSet<LogId>,
    /// Whether the previous run has crashed with `durability=os`. The logs may then lack acknowledged records.
    pub(crate) may_lack_unsynced: bool,
    /// How many segments the disk failed to write before this start.
    unwritten_files: usize,
}

impl Recovered {
    /// Raises the faults that recovery has passed over.
    pub(crate) fn report(&self, conditions: &Conditions) {
        if self.wal.has_gap {
            conditions.raise(
                &STORAGE_LOST_UNSYNCED_RECORDS,
                Case::of_broker(&"the last records did not reach the disk"),
            );
        }
        if self.unwritten_files > 0 {
            let detail =
                format!("the disk failed to write {} of them before this start", self.unwritten_files);
            conditions.raise(&DISK_UNRELIABLE, Case::new("segments", &detail));
        }
    }
}

/// Reads the files and repairs what a crash left. Producers found in the WAL count as active at `now`,
/// because the timestamps in their batches come from clients.
pub(crate) fn recover(
    files: &SegmentFiles,
    remote: Option<&RemoteFiles>,
    wal_dir: PathBuf,
    checkpoint_dir: PathBuf,
    known: &KnownLogs,
    options: &Options,
    now: TimestampMs,
) -> Result<Recovered, RecoveryError> {
    let checkpoints = Checkpoints::load(files.disk().clone(), checkpoint_dir)?;
    let unreadable_frame = checkpoints.unreadable_frame().map(|(path, at)| (path.to_path_buf(), at));
    recover_from(files, remote, wal_dir, checkpoints, known, options, now).map_err(|error| {
        match (error, unreadable_frame) {
            (error @ (RecoveryError::Wal(_) | RecoveryError::Segment { .. }), Some((path, at))) => {
                RecoveryError::BesideCheckpoint { error: Box::new(error), path, at }
            }
            (error, _) => error,
        }
    })
}

fn recover_from(
    files: &SegmentFiles,
    remote: Option<&RemoteFiles>,
    wal_dir: PathBuf,
    checkpoints: Checkpoints,
    known: &KnownLogs,
    options: &Options,
    now: TimestampMs,
) -> Result<Recovered, RecoveryError> {
    let disk = files.disk();
    let checkpoint = checkpoints.current();
    let unknown = unknown_logs(files, checkpoint, known)?;
    let failure = |(path, error)| RecoveryError::Io { path, error };
    remote.map_or(Ok(()), |remote| remote.prepare_wal(files, &checkpoint.sealed)).map_err(failure)?;
    let Replay { logs, producers, wal, entries: replayed } =
        replay(disk, &checkpoints, &wal_dir, known, options, now)?;
    let first_incarnation = checkpoints.is_new() && wal.live.is_empty();
    // No run writes a WAL file or a segment before its checkpoint is durable.
    if !first_incarnation {
        make_found_durable(files, &wal_dir, &checkpoints, &wal)?;
    }
    if let Some(last) = wal.live.last().filter(|_| wal.has_torn_end) {
        let file = path(&wal_dir, last.number);
        let at = wal.last_record.end.max(BLOCK as u64);
        // No condition: a crash during a write causes this, and that write was not acknowledged.
        tracing::warn!(
            file = %file.display(),
            at,
            "dropped the last write of records, because it is incomplete or damaged; a crash can cause this"
        );
    }
    let was_buffered = wal.live.last().map_or(options.is_buffered, |last| last.header.is_buffered);
    let may_lack_unsynced = was_buffered && !first_incarnation && !checkpoint.clean;
    let unwritten_files =
        if checkpoints.is_new() || checkpoint.clean { 0 } else { clear_write_errors(files, &logs) };
    // Even a directory that was shut down cleanly may be a copy, whose original has gone on.
    let epoch =
        if first_incarnation { checkpoint.epoch } else { lowest_epoch(now).max(checkpoint.epoch + 1) };
    if let Some(remote) = remote {
        logs.iter().try_for_each(|(id, log)| remote.prepare_log(files, *id, &log.view)).map_err(failure)?;
    }
    // Quiet logs have no directory, and one listing is quicker than asking for each.
    let dirs = disk.list(files.root()).map_err(RecoveryError::io(files.root()))?;
    let dirs: HashSet<LogId> = dirs.iter().filter_map(|name| parse_dir_name(name)).collect();
    let mut recovered = HashMap::with_capacity(known.live.len());
    for (id, log) in logs {
        recovered.insert(id, Box::new(log.finish(id, files, dirs.contains(&id))?));
    }
    for id in &known.live {
        if let Entry::Vacant(entry) = recovered.entry(*id) {
            entry.insert(Box::new(RecoveringLog::empty().finish(*id, files, dirs.contains(id))?));
        }
    }
    if let Some(remote) = remote {
        recovered.values().flat_map(|view| &view.segments).for_each(|segment| remote.update(segment));
    }
    for path in &wal.superfluous {
        disk.remove_file(path).map_err(RecoveryError::io(path))?;
    }
    files.sealed.set_list(&checkpoint.sealed);
    Ok(Recovered {
        logs: recovered,
        producers,
        checkpoints,
        wal,
        epoch,
        replayed,
        unknown,
        may_lack_unsynced,
        unwritten_files,
    })
}

/// Finds the logs that exist on the disk but not in the state database. Fails if a new topic would get the id
/// of one of them.
pub fn unknown_logs(
    files: &SegmentFiles,
    checkpoint: &Checkpoint,
    known: &KnownLogs,
) -> Result<HashSet<LogId>, RecoveryError> {
    let mut unknown: HashSet<LogId> =
        checkpoint.logs.keys().copied().filter(|id| !known.contains(*id)).collect();
    if let Some(log) = unknown.iter().copied().filter(|id| known.is_free(*id)).min() {
        return Err(RecoveryError::StateOutdated { log });
    }
    // Only a repair finds no directory. A start creates it first.
    let names = unless_missing(files.disk().list(files.root())).map_err(RecoveryError::io(files.root()))?;
    for id in names.iter().flatten().filter_map(|name| parse_dir_name(name)).filter(|id| !known.contains(*id))
    {
        let dir = files.dir(id);
        match files.disk().list(&dir) {
            // A file with such a name is not a log.
            Err(error) if matches!(error.kind(), ErrorKind::NotADirectory | ErrorKind::NotFound) => {}
            Err(error) => return Err(RecoveryError::Io { path: dir, error }),
            Ok(_) if known.is_free(id) => return Err(RecoveryError::LogNotListed { dir }),
            Ok(_) => drop(unknown.insert(id)),
        }
    }
    Ok(unknown)
}

/// Makes the WAL and the checkpoint durable as they were found. The previous run may have been killed before
/// it synced its last writes, or its last sync may have failed. A power cut would then remove these writes
/// after newer ones were built on them. At most one record was in flight, perhaps with the header of its
/// file, so these are rewritten. Segments need nothing: a checkpoint lists only synced ones.
fn make_found_durable(
    files: &SegmentFiles,
    wal_dir: &Path,
    checkpoints: &Checkpoints,
    wal: &Scan,
) -> Result<(), RecoveryError> {
    if let Some(last) = wal.live.last() {
        let file = last.file.as_ref();
        let end = wal.last_record.end.max(BLOCK as u64);
        let written = if last.header.is_buffered && !checkpoints.current().clean {
            // Any record may have been in flight. Those after a gap must go, or they would follow the new ones.
            let rest = last.header.file_len.saturating_sub(end) / BLOCK as u64 * BLOCK as u64;
            rewrite_range(file, 0..end).and_then(|()| write_zeros(file, end, rest))
        } else {
            rewrite_range(file, 0..BLOCK as u64).and_then(|()| rewrite_range(file, wal.last_record.clone()))
        };
        written.map_err(RecoveryError::io(&path(wal_dir, last.number)))?;
    }
    for file in &wal.live {
        file.file.sync().map_err(io::Error::from).map_err(RecoveryError::io(&path(wal_dir, file.number)))?;
    }
    checkpoints.make_found_durable().map_err(|(path, error)| RecoveryError::Io { path, error })?;
    for dir in [wal_dir, files.root()] {
        files.disk().sync_dir(dir).map_err(io::Error::from).map_err(RecoveryError::io(dir))?;
    }
    Ok(())
}

/// Reads and ignores the write errors of the previous run. Linux keeps the failed write-back of a file until
/// somebody reads it, even across a restart of the broker, and a checkpoint would stop the store for it. The
/// lost bytes lie beyond the lengths in the last checkpoint, so they are written again from the WAL. Returns
/// the number of such files.
fn clear_write_errors(files: &SegmentFiles, logs: &BTreeMap<LogId, RecoveringLog>) -> usize {
    let mut failed = 0_usize;
    for (id, log) in logs {
        if let Some(active) = log.view.active {
            let file = files.get(*id, active.base, Part::Log);
            failed += usize::from(file.is_ok_and(|file| file.wait_writeback(0, 1).is_err()));
        }
    }
    if failed > 0 {
        // The file system also reports these failures.
        let _ = files.disk().sync_fs(files.root());
    }
    failed
}

/// The combined state of the checkpoint and the write-ahead log, before any repair.
pub struct Replay {
    pub logs: BTreeMap<LogId, RecoveringLog>,
    pub producers: Producers,
    pub(crate) wal: Scan,
    /// Number of replayed entries of the write-ahead log.
    pub entries: u64,
}

/// Applies the write-ahead log to the checkpoint. Changes nothing on the disk.
pub fn replay(
    disk: &Arc<dyn Disk>,
    checkpoints: &Checkpoints,
    wal_dir: &Path,
    known: &KnownLogs,
    options: &Options,
    now: TimestampMs,
) -> Result<Replay, RecoveryError> {
    let checkpoint = checkpoints.current();
    let live = || checkpoint.logs.iter().filter(|(id, _)| known.live.contains(id));
    let mut logs: BTreeMap<LogId, RecoveringLog> =
        live().map(|(id, log)| (*id, RecoveringLog::from_checkpoint(log))).collect();
    let entries = live().flat_map(|(id, log)| log.producers.iter().map(|producer| (*id, producer.clone())));
    let pinned =
        live().flat_map(|(id, log)| log.transactions.open.iter().map(|open| (*id, open.producer.id)));
    let mut producers = Producers::from_entries(entries, pinned, options.max_producers());
    let mut entries = 0;
    let wal = scan(disk.as_ref(), wal_dir, options.wal_file_bytes, checkpoint, |event| {
        let id = event.entry.log();
        if known.deleting.contains(&id) {
            return Ok(());
        }
        let damaged =
            |what| WalError::Damaged { path: path(wal_dir, event.file.number), at: event.record_at, what };
        if !known.live.contains(&id) {
            return Err(damaged(format!("it refers to log {id}, which the state database does not list")));
        }
        let log = logs.entry(id).or_insert_with(RecoveringLog::empty);
        entries += 1;
        log.replay(&event, &mut producers, now).map_err(|what| damaged(format!("log {id}: {what}")))
    })?;
    for (id, log) in logs.iter_mut() {
        log.end_replay().map_err(|what| WalError::Damaged {
            path: wal_dir.to_path_buf(),
            at: 0,
            what: format!("log {id}: {what}"),
        })?;
    }
    Ok(Replay { logs, producers, wal, entries })
}

#[cfg(test)]
mod tests {
    use std::{fs, num::NonZeroUsize};

    use ottla_records::Offset;
    use ottla_storage_files::{
        checkpoint::{Increment, LogCheckpoint},
        disk::RealDisk,
        segment::ActiveSegment,
    };
    use ottla_testing_internal::SimDisk;

    use super::*;
    use crate::write_errors::WriteErrors;

    /// An error that nobody has read stops the first checkpoint.
    #[test]
    fn write_errors_of_the_previous_run_are_read_by_recovery() {
        let disk = WriteErrors::new(Arc::new(SimDisk::recording(Path::new("/"))));
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        for name in ["/wal", "/checkpoint", "/logs"] {
            disk.create_dir(Path::new(name)).unwrap();
        }
        let files = SegmentFiles::new(shared.clone(), "/logs".into(), NonZeroUsize::MIN);
        let mut checkpoints = Checkpoints::load(shared.clone(), "/checkpoint".into()).unwrap();
        let mut known = KnownLogs::default();
        let mut changed = Vec::new();
        for id in [1, 2, 3].map(LogId) {
            files.create(id, Offset(0)).unwrap();
            let saved = LogCheckpoint {
                transactions: LogCheckpoint::empty().transactions,
                log_start: Offset(0),
                flushed_end: Offset(1),
                active: Some(ActiveSegment::empty(Offset(0))),
                unsorted: None,
                epochs: Vec::new(),
                state_end: Offset(0),
                producers: Vec::new(),
            };
            changed.push((id, saved));
            known.live.insert(id);
            disk.add(files.path(id, Offset(0), Part::Log));
        }
        disk.add("/logs".into());
        let increment = Increment { replay_from: 0, changed, ..Increment::default() };
        checkpoints.write(increment).unwrap();
        let options = Options::default();
        recover(&files, None, "/wal".into(), "/checkpoint".into(), &known, &options, TimestampMs(0)).unwrap();
        assert_eq!(disk.unseen(), 0);
    }

    #[test]
    fn a_frame_that_cannot_be_read_is_told_of_where_something_does_not_fit() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(false));
        for name in ["wal", "checkpoint", "logs"] {
            fs::create_dir(at(name)).unwrap();
        }
        let mut checkpoints = Checkpoints::load(disk.clone(), at("checkpoint")).unwrap();
        for replay_from in [5, 6] {
            let changed = Vec::new();
            let removed = Vec::new();
            let increment = Increment { replay_from, changed, removed, ..Increment::default() };
            checkpoints.write(increment).unwrap();
        }
        let files = SegmentFiles::new(disk.clone(), at("logs"), NonZeroUsize::MIN);
        let recovered = || {
            let known = KnownLogs::default();
            let options = Options::default();
            recover(&files, None, at("wal"), at("checkpoint"), &known, &options, TimestampMs(0)).unwrap_err()
        };
        assert!(matches!(recovered(), RecoveryError::Wal(_)), "a file of the write-ahead log is missing");
        let path = ottla_storage_files::checkpoint::path(&at("checkpoint"), 1);
        let mut bytes = fs::read(&path).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        fs::write(&path, bytes).unwrap();
        let error = recovered();
        assert!(
            matches!(&error, RecoveryError::BesideCheckpoint { path: told, .. } if *told == path),
            "{error}"
        );
        assert!(
            error.to_string().contains("sequence 5") && error.to_string().contains("0000000001.checkpoint")
        );
    }
}
