//! Checks a whole data directory. Reports each problem and its impact on a broker.

use std::{
    collections::{BTreeMap, HashSet},
    fs,
    io::ErrorKind,
    path::Path,
    sync::Arc,
};

use ottla_records::{LogId, Offset, TimestampMs};
use ottla_storage::{Access, Disk, FileKind, LogSettings, TopicState};
use ottla_storage_files::{
    checkpoint::{self, Checkpoints},
    data_dir::{
        ACCESS_FILE, CLOCK_FILE, CUT, DELETE_INCOMPLETE, DataDirParts, LENGTHS_FILE, cut_file, is_incomplete,
    },
    file_names::{BUCKET_FILE, FOREIGN_BYTES_FILE, LOCK_FILE, RUNNING_FILE, TIMES_FILE},
    repair_swap,
    sealed::directory_number,
    segment::{Cleaned, Part, TxnIndex, file_name, parse_dir_name, parse_name},
    wal::{self, kept_number},
    watermark::MARKS,
};
use ottla_storage_local::{
    CheckpointError, KnownLogs, Options, RecoveryError, STATE_FILE, StateError, WalError,
    formats::{LogView, RecoveringLog, SCRUB_FILE, SegmentFiles, known_logs, replay},
};
use ottla_storage_state::{NEW_TOPIC_LIST, ReadOnlyStateDb, TOPIC_LIST, check_database};

use super::{
    data_dir::{self, DIRS, is_data_dir, sorted},
    disk::ReadOnlyDisk,
    error::{InspectError, unreadable},
    problem::{Impact, Problem, Summary},
    remote::{RemoteList, has_bucket},
    segments::{self, SegmentToCheck},
    unsorted,
};

/// Advice for a damaged or missing file of a log.
const RESTORE: &str = "restore it from a backup, or run `ottla storage repair`";
/// Advice for files that do not fit together.
const RESTORE_ALL: &str = "restore the data directory from a backup, or run `ottla storage repair`";

/// Checks the whole data directory `dir`, which no broker may be using. Calls `report` for each problem as
/// soon as it is found. Changes nothing.
///
/// # Errors
/// If the directory is in use, is not a data directory or was written by a newer version, or if the disk
/// fails.
pub fn check(dir: &Path, report: &mut dyn FnMut(&Problem)) -> Result<Summary, InspectError> {
    check_with_state(dir, STATE_FILE, report)
}

/// Like [`check`], for a directory whose state database has this name.
pub(crate) fn check_with_state(
    dir: &Path,
    state_name: &str,
    report: &mut dyn FnMut(&Problem),
) -> Result<Summary, InspectError> {
    fs::read_dir(dir).map_err(unreadable(dir))?;
    if !is_data_dir(dir) && !DIRS.iter().any(|part| dir.join(part).is_dir()) {
        return Err(InspectError::NoDataDirectory { dir: dir.to_path_buf() });
    }
    let _lock = data_dir::lock(dir)?;
    let disk = Arc::new(ReadOnlyDisk::after_swaps(dir)?);
    data_dir::check_no_repair(disk.as_ref(), dir)?;
    let (summary, unindexed, remote) = Default::default();
    let mut check = Check { disk, dir, report, summary, unindexed, remote };
    let parts = DataDirParts::find(dir).map_err(|(path, error)| unreadable(&path)(error))?;
    // An interrupted first start leaves only a state database and empty directories. The next start begins
    // again from there.
    if !parts.has_data && ReadOnlyStateDb::is_unused(&dir.join(state_name)) {
        check.others()?;
        return Ok(check.summary);
    }
    let state = check.state(state_name)?;
    let logs = check.recovery(state.as_ref(), &parts)?;
    check.logs(state.as_ref(), logs.as_ref())?;
    check.others()?;
    Ok(check.summary)
}

struct Check<'a> {
    disk: Arc<dyn Disk>,
    dir: &'a Path,
    report: &'a mut dyn FnMut(&Problem),
    summary: Summary,
    /// The active segments whose last batches have bypassed the WAL. A start adds their index entries.
    unindexed: HashSet<(LogId, Offset)>,
    remote: RemoteList,
}

/// The logs according to the state database.
struct ExpectedLogs {
    known: KnownLogs,
    next_log: LogId,
    intervals: BTreeMap<LogId, u64>,
    /// The names of their partitions.
    names: BTreeMap<LogId, String>,
}

impl Check<'_> {
    fn problem(&mut self, problem: &Problem) {
        self.summary.problems += 1;
        self.summary.refuses_start |= problem.impact == Impact::RefusesStart;
        (self.report)(problem);
    }

    fn refuses(&mut self, path: &Path, at: Option<u64>, what: impl Into<String>) {
        self.problem(&Problem::new(path, at, what, Impact::RefusesStart));
    }

    /// Checks the state database. `None` if it cannot be read.
    fn state(&mut self, state_name: &str) -> Result<Option<ExpectedLogs>, InspectError> {
        if let Some(file) = cut_file(self.dir) {
            self.refuses(&file, None, format!("it {CUT}"));
        }
        let path = self.dir.join(state_name);
        if !fs::exists(&path).map_err(unreadable(&path))? {
            if is_incomplete(self.dir) {
                self.refuses(&path, None, format!("this is an incomplete backup; {DELETE_INCOMPLETE}"));
            } else {
                self.refuses(&path, None, format!("it is missing; {RESTORE_ALL}"));
            }
            return Ok(None);
        }
        let contents = match ReadOnlyStateDb::open(&path) {
            Ok(db) => {
                for problem in db.problems() {
                    if problem.is_unused {
                        self.problem(&Problem::new(&path, None, problem.what, Impact::Unused));
                    } else {
                        let what = format!("{problem}; {RESTORE_ALL}");
                        self.refuses(&path, None, what);
                    }
                }
                db.contents()
                    .and_then(|contents| Ok((contents, db.count_groups()?, RemoteList::read(&db, self.dir)?)))
            }
            Err(error) => Err(error),
        };
        let (contents, groups, remote) = match contents {
            Ok(contents) => contents,
            Err(error @ (StateError::Damaged { .. } | StateError::Foreign { .. })) => {
                // The problems inside the database are already reported.
                if !self.summary.refuses_start {
                    let what = match error {
                        StateError::Damaged { what, .. } => format!("it is damaged ({what}); {RESTORE_ALL}"),
                        other => other.to_string(),
                    };
                    self.refuses(&path, None, what);
                }
                return Ok(None);
            }
            Err(error) => return Err(error.into()),
        };
        self.summary.remote_files = remote.files.len() as u64;
        self.disk = remote.shown_on(self.disk.clone());
        self.remote = remote;
        self.summary.groups = groups;
        self.summary.topics =
            contents.topics.iter().filter(|topic| topic.state == TopicState::Live).count() as u64;
        let mut intervals = BTreeMap::new();
        let mut names = BTreeMap::new();
        for topic in &contents.topics {
            let interval = topic.settings.get("index.interval.bytes").and_then(|bytes| bytes.parse().ok());
            let interval = interval.unwrap_or(u64::from(LogSettings::default().index_interval_bytes));
            intervals.extend(topic.logs.iter().map(|log| (*log, interval)));
            names.extend(
                topic.logs.iter().enumerate().map(|(index, log)| (*log, format!("{}-{index}", topic.name))),
            );
        }
        let next_log = LogId(contents.next_log_id.cast_unsigned());
        match check_database(self.disk.as_ref(), self.dir, next_log, contents.cluster_id.as_deref()) {
            Err(StateError::Damaged { what, .. }) => {
                self.refuses(&path, None, format!("{what}; {RESTORE_ALL}"))
            }
            checked => checked?,
        }
        Ok(Some(ExpectedLogs { known: known_logs(&contents.topics, next_log), next_log, intervals, names }))
    }

    /// Reads the checkpoint and the write-ahead log as a start does, and then the unsorted records. `None` if a start
    /// would fail and no checkpoint tells the lengths of the segments.
    fn recovery(
        &mut self,
        state: Option<&ExpectedLogs>,
        parts: &DataDirParts,
    ) -> Result<Option<BTreeMap<LogId, LogView>>, InspectError> {
        let wal_dir = self.dir.join("wal");
        let checkpoint_dir = self.dir.join("checkpoint");
        for dir in &parts.missing {
            self.refuses(dir, None, format!("it is missing or empty; {RESTORE_ALL}"));
        }
        if !parts.missing.is_empty() {
            return Ok(None);
        }
        let checkpoints = match Checkpoints::load(self.disk.clone(), checkpoint_dir.clone()) {
            Ok(checkpoints) => checkpoints,
            Err(error) => {
                self.recovery_failed(error.into())?;
                return Ok(None);
            }
        };
        let Some(state) = state else { return Ok(None) };
        for id in checkpoints.current().logs.keys() {
            if !state.known.live.contains(id) && !state.known.deleting.contains(id) {
                let what = format!("it refers to log {id}, which the state database does not list");
                if *id < state.next_log {
                    self.problem(&Problem::new(&checkpoint_dir, None, what, Impact::Unused));
                } else {
                    self.refuses(&checkpoint_dir, None, format!("{what}; {RESTORE_ALL}"));
                }
            }
        }
        let options = Options::default();
        let replayed = replay(&self.disk, &checkpoints, &wal_dir, &state.known, &options, TimestampMs::NONE);
        let logs = match replayed {
            Ok(replayed) => {
                self.summary.replayed = replayed.entries;
                let unindexed = replayed.logs.iter().filter(|(_, log)| log.indexed_len.is_some());
                self.unindexed.extend(unindexed.filter_map(|(id, log)| Some((*id, log.view.active?.base))));
                replayed.logs
            }
            Err(error) => {
                self.recovery_failed(error)?;
                // The checkpoint still tells the lengths of the segments.
                let logs = checkpoints.current().logs.iter();
                logs.map(|(id, log)| (*id, RecoveringLog::from_checkpoint(log))).collect()
            }
        };
        let views = BTreeMap::from_iter(logs.into_iter().map(|(id, log)| (id, log.view)));
        let files = SegmentFiles::new(self.disk.clone(), self.dir.join("logs"), crate::OPEN_FILES);
        files.sealed.set_list(&checkpoints.current().sealed);
        let mut live = views.iter().filter(|(id, _)| state.known.live.contains(id));
        let name = |log| state.names.get(&log).cloned().unwrap_or_else(|| format!("log {log}"));
        let remote = std::mem::take(&mut self.remote);
        self.summary.unsorted =
            unsorted::check(&files, &remote, &mut live, &name, &mut |problem| self.problem(&problem))?;
        self.remote = remote;
        Ok(Some(views))
    }

    /// Handles the reason why a start would fail. Damage is reported; any other error ends the check.
    fn recovery_failed(&mut self, error: RecoveryError) -> Result<(), InspectError> {
        let (path, at, what) = match &error {
            RecoveryError::Wal(WalError::Damaged { path, at, what }) => (path, *at, what.as_str()),
            RecoveryError::Checkpoint(CheckpointError::Damaged { path, at, what }) => {
                (path, *at as u64, *what)
            }
            _ => return Err(error.into()),
        };
        let what = format!("{what}; {RESTORE_ALL}");
        self.refuses(path, Some(at), what);
        Ok(())
    }

    fn logs(
        &mut self,
        state: Option<&ExpectedLogs>,
        views: Option<&BTreeMap<LogId, LogView>>,
    ) -> Result<(), InspectError> {
        let root = self.dir.join("logs");
        let mut seen = HashSet::new();
        let paths = if root.is_dir() { sorted(&root)? } else { Vec::new() };
        for path in paths {
            let id = path.file_name().and_then(|name| parse_dir_name(Path::new(name)));
            let Some(id) = id.filter(|_| path.is_dir()) else {
                let being_removed = path.extension().is_some_and(|extension| extension == "deleted");
                if !being_removed {
                    self.summary.unknown_files += 1;
                }
                continue;
            };
            if state.is_some_and(|state| state.known.deleting.contains(&id)) {
                continue;
            }
            if let Some(state) = state.filter(|state| !state.known.live.contains(&id)) {
                if id < state.next_log {
                    let what = format!("log {id} belongs to no topic");
                    self.problem(&Problem::new(&path, None, what, Impact::Unused));
                } else {
                    let what = "it is newer than the state database; restore both from one backup, run `ottla storage \
                                repair`, or move this directory away if nobody needs its records";
                    self.refuses(&path, None, what);
                }
                continue;
            }
            seen.insert(id);
            self.log(id, &path, state, views)?;
        }
        for (id, view) in views.into_iter().flatten() {
            let wanted = state.is_none_or(|state| state.known.live.contains(id));
            let has_segments = view.active.is_some() && view.log_start < view.flushed_end;
            if wanted && has_segments && !seen.contains(id) {
                let path = root.join(id.to_string());
                let what = format!(
                    "the directory is missing; it held offsets {} to {}; {RESTORE}",
                    view.log_start,
                    view.flushed_end.0 - 1
                );
                self.refuses(&path, None, what);
            }
        }
        Ok(())
    }

    /// Checks the segments of a log.
    fn log(
        &mut self,
        id: LogId,
        dir: &Path,
        state: Option<&ExpectedLogs>,
        views: Option<&BTreeMap<LogId, LogView>>,
    ) -> Result<(), InspectError> {
        let mut bases: BTreeMap<Offset, HashSet<Part>> = BTreeMap::new();
        for name in self.disk.list(dir).map_err(unreadable(dir))? {
            match parse_name(&name) {
                Some((base, part)) => {
                    bases.entry(base).or_default().insert(part);
                }
                None => self.summary.unknown_files += 1,
            }
        }
        let view = views.map(|views| views.get(&id));
        if let Some(view) = view {
            let active = view.and_then(|view| view.active.filter(|_| view.log_start < view.flushed_end));
            // A start removes these: segments after the active one, left by a crash, and segments before the
            // log start, left by retention.
            bases.retain(|base, _| active.is_some_and(|active| *base <= active.base));
            let next: Vec<Offset> = bases.keys().skip(1).copied().collect();
            let expired: Vec<Offset> = bases
                .keys()
                .zip(next)
                .filter(|(_, next)| view.is_some_and(|view| *next <= view.log_start))
                .map(|(base, _)| *base)
                .collect();
            expired.iter().for_each(|base| drop(bases.remove(base)));
        }
        let view = view.flatten();
        if let (Some(view), Some(first)) = (view, bases.keys().next())
            && *first > view.log_start
        {
            let what = format!("no segment holds offsets {} to {}", view.log_start, first.0 - 1);
            self.problem(&Problem::new(dir, None, what, Impact::Unreadable));
        }
        let interval = state.and_then(|state| state.intervals.get(&id).copied());
        let interval = interval.unwrap_or(u64::from(LogSettings::default().index_interval_bytes));
        let ends = bases.keys().skip(1).copied().map(Some).chain([view.map(|view| view.flushed_end)]);
        let segments: Vec<(Offset, Option<Offset>)> = bases.keys().copied().zip(ends).collect();
        // Cleaned segments come first in their log.
        let last_cleaned =
            bases.iter().rfind(|(_, parts)| parts.contains(&Part::Cleaned)).map(|(base, _)| *base);
        // Without the state database, any missing file may be in the bucket.
        let may_be_remote = state.is_none() && has_bucket(self.dir);
        for (base, end) in segments {
            if may_be_remote && !bases[&base].contains(&Part::Log) {
                continue;
            }
            if Some(base) <= last_cleaned {
                self.cleaned(&dir.join(file_name(base, Part::Cleaned)))?;
                bases.entry(base).or_default().insert(Part::Cleaned);
            }
            let interval = if self.unindexed.contains(&(id, base)) { u64::MAX } else { interval };
            let end = end.filter(|_| !may_be_remote);
            self.segment(dir, base, end, &bases[&base], view, interval)?;
        }
        let indexes = view.iter().flat_map(|view| &view.transactions.indexes);
        for index in indexes
            .filter(|index| bases.get(&index.base).is_some_and(|parts| !parts.contains(&Part::Cleaned)))
        {
            self.txn_index(dir, index)?;
        }
        if let Some(active) = view.and_then(|view| view.active.filter(|_| view.log_start < view.flushed_end))
            && !bases.contains_key(&active.base)
        {
            let path = dir.join(format!("{:020}.log", active.base.0));
            self.refuses(&path, None, format!("it is missing; {RESTORE}"));
        }
        Ok(())
    }

    fn cleaned(&mut self, path: &Path) -> Result<(), InspectError> {
        match Cleaned::read(self.disk.as_ref(), path) {
            Ok(Some(_)) => {}
            Ok(None) => self.problem(&Problem::new(path, None, "it is damaged", Impact::Rebuilt)),
            Err(error) if error.kind() == ErrorKind::NotFound => self.problem(&segments::lost_cleaned(path)),
            Err(error) => return Err(unreadable(path)(error)),
        }
        Ok(())
    }

    /// Compares a `.txnindex` with the checkpoint. A start cuts off any later bytes.
    fn txn_index(&mut self, dir: &Path, index: &TxnIndex) -> Result<(), InspectError> {
        let path = dir.join(file_name(index.base, Part::TxnIndex));
        if self.remote.contains(&path) {
            return Ok(());
        }
        let file = self.disk.open(&path, Access::Read, FileKind::Cached);
        let what = match file.and_then(|file| index.check(file.as_ref())) {
            Err(error) if error.kind() == ErrorKind::NotFound => "it is missing".to_owned(),
            Err(error) if error.kind() == ErrorKind::InvalidData => error.to_string(),
            checked => return checked.map_err(unreadable(&path)),
        };
        let what = format!(
            "{what}; consumers of committed records need it for offsets {} to {}",
            index.first, index.last
        );
        self.problem(&Problem::new(&path, None, what, Impact::Unreadable));
        Ok(())
    }

    fn segment(
        &mut self,
        dir: &Path,
        base: Offset,
        end: Option<Offset>,
        parts: &HashSet<Part>,
        view: Option<&LogView>,
        interval: u64,
    ) -> Result<(), InspectError> {
        let paths = Part::ALWAYS.map(|part| dir.join(format!("{:020}.{}", base.0, part.suffix())));
        if !parts.contains(&Part::Log) {
            self.refuses(&paths[0], None, format!("it is missing; {RESTORE}"));
            return Ok(());
        }
        let active = view.and_then(|view| view.active).filter(|active| active.base == base);
        if active.is_some() && parts.contains(&Part::Cleaned) {
            let what = format!("it was compacted, but the checkpoint is older than that; {RESTORE}");
            self.refuses(&paths[0], None, what);
            return Ok(());
        }
        if self.remote.has_segment_of(&paths[0]) {
            return Ok(());
        }
        let counts = active.map(|active| [active.len, active.index_len, active.time_index_len]);
        let mut lens = [0; 3];
        let mut readable = paths.clone();
        for (at, part) in Part::ALWAYS.into_iter().enumerate() {
            if !parts.contains(&part) {
                self.problem(&Problem::new(&paths[at], None, "it is missing", Impact::Rebuilt));
                // Point to any readable file; with a length of 0, nothing is read from it.
                readable[at].clone_from(&paths[0]);
                continue;
            }
            let there = self.disk.file_len(&paths[at]).map_err(unreadable(&paths[at]))?;
            lens[at] = counts.map_or(there, |counts| there.min(counts[at]));
            if let Some(counts) = counts.filter(|counts| counts[at] > there) {
                let what = format!("it has {there} bytes, but the checkpoint records {}", counts[at]);
                if part == Part::Log {
                    self.refuses(&paths[at], Some(there), format!("{what}; {RESTORE}"));
                } else {
                    self.problem(&Problem::new(&paths[at], Some(there), what, Impact::Rebuilt));
                }
            }
        }
        let missing_index = !parts.contains(&Part::Index) || counts.is_some_and(|counts| lens[1] < counts[1]);
        let segment = SegmentToCheck {
            base,
            is_cleaned: parts.contains(&Part::Cleaned),
            log_start: view.map_or(base, |view| view.log_start),
            paths: readable,
            lens,
            end: end.filter(|_| counts.is_none_or(|counts| lens[0] == counts[0])),
            // A missing index is already reported, so gaps in it are not.
            interval: if missing_index { u64::MAX } else { interval },
        };
        let disk = self.disk.clone();
        let count = segments::check(disk.as_ref(), &segment, &mut |problem| self.problem(&problem))?;
        self.summary.segments += 1;
        self.summary.batches += count.batches;
        self.summary.bytes += count.bytes;
        crate::SEGMENT_BYTES_DONE.add(count.bytes);
        Ok(())
    }

    /// Counts the other files in the data directory.
    fn others(&mut self) -> Result<(), InspectError> {
        let known = |name: &str| {
            [BUCKET_FILE, LOCK_FILE, CLOCK_FILE, LENGTHS_FILE, SCRUB_FILE, TOPIC_LIST, NEW_TOPIC_LIST]
                .contains(&name)
                || [FOREIGN_BYTES_FILE, RUNNING_FILE, TIMES_FILE].contains(&name)
                || MARKS.contains(&name)
                || name.starts_with(STATE_FILE)
                || name.starts_with(ACCESS_FILE)
                || DIRS.contains(&name)
                || repair_swap::is_ours(name)
        };
        self.unknown_files(self.dir, known)?;
        self.unknown_files(&self.dir.join("wal"), |name| {
            let path = Path::new(name);
            wal::number_of(path).or(directory_number(path)).or(kept_number(path)).is_some()
        })?;
        // A crash before the rename leaves a .tmp file. The next checkpoint replaces it.
        self.unknown_files(&self.dir.join("checkpoint"), |name| {
            checkpoint::number_of(Path::new(name)).is_some() || name.ends_with(".tmp")
        })
    }

    fn unknown_files(&mut self, dir: &Path, known: impl Fn(&str) -> bool) -> Result<(), InspectError> {
        let paths = match sorted(dir) {
            Err(InspectError::Io { error, .. }) if error.kind() == ErrorKind::NotFound => return Ok(()),
            paths => paths?,
        };
        for path in paths {
            if !path.file_name().and_then(|name| name.to_str()).is_some_and(&known) {
                self.summary.unknown_files += 1;
            }
        }
        Ok(())
    }
}
