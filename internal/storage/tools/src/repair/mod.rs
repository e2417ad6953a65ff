//! Repairs a data directory that a start refuses because of damage, or that has damaged batches.
//!
//! [`Repair::plan`] only reads, and says what will be lost. [`Repair::apply`] writes a new checkpoint, a new
//! write-ahead log, and new files for damaged segments, and then replaces the old ones (`repair_swap`). It deletes
//! no old file, except those that compaction has left or replaced. Unsorted records stay in their files (`sealing`).
//!
//! A log is put together from everything that is intact (`log`): the segments, the batches in the write-ahead
//! log, and the frames of the checkpoint. The CRCs decide what is intact. An ordered topic and its view
//! also have each other's records (`twins`). A damaged state database is replaced in the same step (`state`).

mod catalog;
mod checkpoint;
mod empty_batch;
mod error;
mod log;
mod mounts;
mod report;
mod sealing;
mod segments;
mod stage;
mod state;
#[cfg(test)]
mod tests;
mod transaction_plan;
mod transactions;
mod twins;
mod wal;
mod wal_batches;
mod wal_files;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt, fs,
    io::ErrorKind,
    mem,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use ottla_records::{BatchHeader, LogId, Offset, Outcome, TimestampMs, TimestampType, TopicId};
use ottla_storage::{
    BLOCK, Clock, Disk, LogSettings, OffsetKey, ProducerEntry, Producers, Random, SettingsOwner, SystemClock,
    SystemRandom, TopicRow, TransactionRow, note_lost_batches,
};
use ottla_storage_files::{
    checkpoint::{Checkpoints, LogCheckpoint},
    data_dir::{DataDirParts, DirLock, is_incomplete},
    repair_swap::{self, Failure},
};
use ottla_storage_local::{
    KnownLogs, Options, RealDisk, RecoveryError, STATE_FILE, StateError,
    catalog::Catalog,
    formats::{Epochs, SegmentFiles, known_logs, lock as lock_and_create, replay, unknown_logs},
};
use ottla_storage_state::{
    AdoptingDb, GroupPart, ReadOnlyStateDb, Salvage, TOPIC_LIST, TransactionPart, check_database,
};

pub use self::error::RepairError;
pub(crate) use self::transactions::aborted_row;
use self::{
    error::failed,
    log::{FoundLog, LogEnd, LogPlan},
    segments::RecordedEnd,
    transactions::TransactionEpochs,
    twins::OrderedPair,
    wal::{LogRecords, OldFiles, SavedWal},
};
use crate::inspect::{
    InspectError, ReadOnlyDisk,
    data_dir::{DIRS, lock},
    remote::{RemoteList, forget_cuts, has_bucket},
};

/// A repair of a data directory. No broker can use the directory while this exists.
///
/// Its [`Display`](fmt::Display) lists everything that will be lost.
#[derive(Debug)]
pub struct Repair {
    dir: PathBuf,
    lock: Option<DirLock>,
    work: Work,
}

#[derive(Debug)]
enum Work {
    /// Nothing prevents a start, and no batch is damaged.
    Nothing,
    /// An earlier repair was interrupted after it was decided.
    Finish,
    /// The second value is the directory that will keep the old files.
    Repair(Box<StorePlan>, PathBuf),
}

impl Repair {
    /// Reads the whole data directory and finds out how to repair it. Changes nothing.
    pub fn plan(dir: &Path) -> Result<Self, RepairError> {
        fs::read_dir(dir).map_err(|error| InspectError::Io { path: dir.to_path_buf(), error })?;
        if is_incomplete(dir) {
            return Err(RepairError::IncompleteBackup { dir: dir.to_path_buf() });
        }
        if !dir.join(STATE_FILE).is_file() && !DIRS.iter().any(|part| dir.join(part).is_dir()) {
            return Err(InspectError::NoDataDirectory { dir: dir.to_path_buf() }.into());
        }
        let lock = lock(dir)?;
        let work = find_work(dir)?;
        Ok(Self { dir: dir.to_path_buf(), lock, work })
    }

    /// Whether there is anything to repair.
    pub fn is_needed(&self) -> bool {
        !matches!(self.work, Work::Nothing)
    }

    /// The topics that lose records. Their settings include the broker's `cleanup.policy` if they have none.
    pub fn damaged_topics(&self) -> &[TopicRow] {
        if let Work::Repair(plan, _) = &self.work { &plan.damaged_topics } else { &[] }
    }

    /// About how many bytes the repair adds to the directory. It keeps the files that it replaces.
    pub fn new_bytes(&self) -> u64 {
        let Work::Repair(plan, _) = &self.work else { return 0 };
        let state = plan.salvage.as_ref().and_then(|_| fs::metadata(self.dir.join(STATE_FILE)).ok());
        let OldFiles { all, damaged, are_kept, .. } = &plan.old_wal;
        let copied = all.iter().enumerate().filter(|(index, _)| !are_kept || damaged.contains(index));
        let wal = copied.map(|(_, file)| file.header.file_len).sum::<u64>().max(plan.wal_file_bytes);
        plan.logs.iter().map(LogPlan::copied_bytes).sum::<u64>() + wal + state.map_or(0, |it| it.len())
    }

    /// Repairs the directory. If this is interrupted, the logs are either as before, or the next start or
    /// repair finishes the work. Returns the directory that keeps the old files.
    pub fn apply(self) -> Result<Option<PathBuf>, RepairError> {
        if !self.is_needed() {
            return Ok(None);
        }
        let expected = self.to_string();
        let Self { dir, lock, mut work } = self;
        let _lock = match lock {
            Some(lock) => lock,
            None => {
                // A copy can lack the lock file, so a broker may have used the directory since it was read.
                let lock = lock_and_create(&dir).map_err(RepairError::Lock)?;
                let now = Self { work: find_work(&dir)?, dir: dir.clone(), lock: None };
                if now.to_string() != expected {
                    return Err(RepairError::Changed { dir });
                }
                work = now.work;
                lock
            }
        };
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(false));
        if let Work::Repair(plan, _) = &work {
            let random = SystemRandom::open().map_err(failed(Path::new("/dev/urandom")))?;
            forget_cuts(&dir).map_err(failed(&dir))?;
            if let Err(error) = plan.write(&disk, &dir, Arc::new(random)) {
                // Free the space. If this fails, the next repair does it.
                let _ = repair_swap::discard(disk.as_ref(), &dir);
                return Err(error);
            }
        }
        repair_swap::finish(disk.as_ref(), &dir).map_err(unusable)
    }
}

impl fmt::Display for Repair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.work {
            Work::Nothing => write!(
                f,
                "There is nothing to repair in {}: no batch is damaged, and a broker can start.",
                self.dir.display()
            ),
            Work::Finish => {
                write!(
                    f,
                    "An earlier repair of {} was interrupted. It will be finished.",
                    self.dir.display()
                )?;
                repair_swap::saved_report(&self.dir)
                    .map_or(Ok(()), |report| write!(f, "\n{}", report.trim_end()))
            }
            Work::Repair(plan, kept) => {
                if has_bucket(&self.dir) {
                    f.write_str(
                        "This directory has a copy in a bucket, which may still have the data below. A start with --bucket \
                         heals damaged segments, and --restore into an empty directory replaces all files. After a \
                         repair, the copy gets the same losses.\n",
                    )?;
                }
                report::Changes { plan, kept }.fmt(f)
            }
        }
    }
}

fn unusable((path, error): Failure) -> RepairError {
    RepairError::Io { path, error }
}

fn find_work(dir: &Path) -> Result<Work, RepairError> {
    let disk: Arc<dyn Disk> = Arc::new(ReadOnlyDisk::after_swaps(dir)?);
    if repair_swap::is_unfinished(disk.as_ref(), dir).map_err(unusable)? {
        return Ok(Work::Finish);
    }
    let parts = DataDirParts::find(dir).map_err(unusable)?;
    let state_path = dir.join(STATE_FILE);
    if !parts.has_data && !state_path.exists() && !dir.join(TOPIC_LIST).exists() {
        return Err(InspectError::NoDataDirectory { dir: dir.to_path_buf() }.into());
    }
    // An interrupted first start leaves only a state database and empty directories.
    if !parts.has_data
        && ReadOnlyStateDb::is_unused(&state_path)
        && check_database(disk.as_ref(), dir, LogId(1), None).is_ok()
    {
        return Ok(Work::Nothing);
    }
    let now = SystemClock::new().wall();
    let plan = match state::open_intact(disk.as_ref(), dir)
        .and_then(|state| find_plan(&disk, dir, &state, None, now))
    {
        Ok(plan) => plan,
        Err(error) => {
            let salvage = state::salvage(&disk, dir, error, now)?;
            mounts::check(dir, [state_path])?;
            let plan = find_plan(&disk, dir, salvage.state(), Some(&salvage), now)?;
            plan.map(|plan| StorePlan { salvage: Some(salvage), ..plan })
        }
    };
    let Some(plan) = plan else { return Ok(Work::Nothing) };
    let logs = plan.logs.iter().map(|log| dir.join("logs").join(log.id.to_string()));
    mounts::check(dir, DIRS.iter().map(|part| dir.join(part)).chain(logs))?;
    let kept = repair_swap::kept_dir(disk.as_ref(), dir).map_err(unusable)?;
    Ok(Work::Repair(Box::new(plan), kept))
}

/// Plans the repair of the logs of a database, which is either intact or the result of `salvage`.
fn find_plan(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    state: &ReadOnlyStateDb,
    salvage: Option<&Salvage>,
    now: TimestampMs,
) -> Result<Option<StorePlan>, RepairError> {
    let contents = state.contents()?;
    let topics = Topics {
        known: known_logs(&contents.topics, LogId(contents.next_log_id.cast_unsigned())),
        logs: contents.topics.iter().flat_map(partitions).collect(),
        committed: committed_offsets(state, &contents.topics)?,
        ordered: twins::pairs(&contents.topics),
        transactions: transaction_rows(state)?,
        salvage,
        remote: RemoteList::read(state, dir)?,
    };
    if topics.remote.files.iter().any(|file| file.name.log().is_none()) {
        return Err(RepairError::NeedsBucket {
            what: "the broker has yet to download unsorted records".into(),
        });
    }
    let disk = topics.remote.shown_on(disk.clone());
    let Some(mut plan) = StorePlan::find(&disk, dir, &topics, now)? else { return Ok(None) };
    // Without the checkpoint, a log whose files are all remote looks empty.
    let may_have_remote = !topics.remote.files.is_empty()
        || !plan.has_whole_checkpoint
        || plan.has_gap
        || plan.logs.iter().any(LogPlan::has_lost);
    if has_bucket(dir) && may_have_remote && salvage.is_some_and(Salvage::affects_catalog) {
        return Err(RepairError::NeedsBucket {
            what: "state.db has lost its list of the files in the bucket".into(),
        });
    }
    plan.damaged_topics = damaged_topics(state, contents.topics, &plan.logs)?;
    Ok(Some(plan))
}

/// The logs according to the state database.
struct Topics<'a> {
    known: KnownLogs,
    logs: BTreeMap<LogId, Partition>,
    /// The offsets that groups and schedules have reached in each log.
    committed: HashMap<LogId, Vec<Offset>>,
    ordered: Vec<OrderedPair>,
    transactions: Vec<TransactionRow>,
    salvage: Option<&'a Salvage>,
    remote: RemoteList,
}

impl Topics<'_> {
    fn committed_in(&self, log: LogId) -> &[Offset] {
        self.committed.get(&log).map_or(&[], Vec::as_slice)
    }
}

/// The partition that a log belongs to.
struct Partition {
    name: String,
    /// The topic's `index.interval.bytes`.
    index_interval: u32,
}

fn partitions(topic: &TopicRow) -> impl Iterator<Item = (LogId, Partition)> + '_ {
    let interval = topic.settings.get("index.interval.bytes").and_then(|bytes| bytes.parse().ok());
    let index_interval = interval.unwrap_or(LogSettings::default().index_interval_bytes);
    let partition = move |index| Partition { name: format!("{}-{index}", topic.name), index_interval };
    topic.logs.iter().enumerate().map(move |(index, log)| (*log, partition(index)))
}

fn damaged_topics(
    state: &ReadOnlyStateDb,
    mut topics: Vec<TopicRow>,
    logs: &[LogPlan],
) -> Result<Vec<TopicRow>, StateError> {
    let damaged = BTreeSet::from_iter(logs.iter().filter(|log| log.has_lost()).map(|log| log.id));
    topics.retain(|topic| topic.logs.iter().any(|log| damaged.contains(log)));
    let changed = state.settings()?;
    let configured = state.configured()?;
    let brokers = [
        changed.get(&SettingsOwner::ThisBroker),
        changed.get(&SettingsOwner::AllBrokers),
        configured.as_ref(),
    ];
    if let Some(policy) = brokers.into_iter().find_map(|it| it?.get("log.cleanup.policy")) {
        for topic in &mut topics {
            topic.settings.entry("cleanup.policy".into()).or_insert_with(|| policy.clone());
        }
    }
    Ok(topics)
}

fn committed_offsets(
    state: &ReadOnlyStateDb,
    topics: &[TopicRow],
) -> Result<HashMap<LogId, Vec<Offset>>, StateError> {
    let topics: HashMap<TopicId, &TopicRow> = topics.iter().map(|topic| (topic.id, topic)).collect();
    let mut committed: HashMap<LogId, Vec<Offset>> = HashMap::new();
    let mut add = |key: OffsetKey, offset| {
        if let Some(topic) = topics.get(&key.topic)
            && let Ok(index) = usize::try_from(key.partition.0)
            && let Some(log) = topic.logs.get(index)
        {
            committed.entry(*log).or_default().push(offset);
        }
    };
    state.groups(|part| -> Result<(), StateError> {
        if let GroupPart::Offset(row) = part {
            add(row.key, row.offset);
        }
        Ok(())
    })?;
    state.shares(|_, rows| -> Result<(), StateError> {
        // A share group may have finished any record before the end that its row has noted.
        for row in rows {
            [row.start, row.log.1].into_iter().for_each(|offset| add(row.key.partition, offset));
        }
        Ok(())
    })?;
    Ok(committed)
}

fn transaction_rows(state: &ReadOnlyStateDb) -> Result<Vec<TransactionRow>, StateError> {
    let mut rows = Vec::new();
    state.transactions(|part| -> Result<(), StateError> {
        if let TransactionPart::Id(row) = part {
            rows.push(row.clone());
        }
        Ok(())
    })?;
    Ok(rows)
}

/// The latest transactions of all ids, if their commit has raised the epoch.
fn committed_transactions(topics: &Topics<'_>) -> TransactionEpochs {
    let rows =
        topics.transactions.iter().chain(topics.salvage.into_iter().flat_map(Salvage::removed_transactions));
    let committed = rows.filter(|row| row.outcome == Some(Outcome::Commit));
    committed.filter_map(|row| row.previous).map(|it| (it.id, it.epoch)).collect()
}

/// How to repair the logs of a data directory.
#[derive(Debug)]
struct StorePlan {
    logs: Vec<LogPlan>,
    damaged_topics: Vec<TopicRow>,
    /// Logs that the state database does not list, and that have a directory. They stay in the checkpoint.
    unknown: Vec<(LogId, LogCheckpoint)>,
    /// Logs in the write-ahead log that belong to no topic, with the number of their batches.
    without_topic: Vec<(LogId, usize)>,
    /// The new rows of the ids whose transactions are aborted, still with their old epochs.
    aborted: Vec<TransactionRow>,
    /// The same for the open transactions whose ids are lost.
    without_id: Vec<TransactionRow>,
    /// The new state database, if the old one is damaged.
    salvage: Option<Salvage>,
    producers: Producers,
    epoch: i32,
    has_gap: bool,
    has_whole_checkpoint: bool,
    /// Length of the new files of the write-ahead log in bytes.
    wal_file_bytes: u64,
    old_wal: OldFiles,
    now: TimestampMs,
}

impl StorePlan {
    /// Reads everything. `None` if nothing prevents a start and no batch is damaged.
    fn find(
        disk: &Arc<dyn Disk>,
        root: &Path,
        topics: &Topics<'_>,
        now: TimestampMs,
    ) -> Result<Option<Self>, RepairError> {
        let Topics { known, .. } = topics;
        let options = Options::default();
        let (checkpoint, has_whole_checkpoint) = checkpoint::read(disk.as_ref(), &root.join("checkpoint"))?;
        let files = SegmentFiles::new(disk.clone(), root.join("logs"), options.max_open_files);
        let unknown = unknown_logs(&files, &checkpoint, known)?;
        let mut wal = wal::read(disk, &root.join("wal"), &checkpoint, options.max_producers(), now)?;
        if let Some((log, _)) =
            wal.logs.iter().find(|(id, records)| known.is_free(**id) && records.needed > 0)
        {
            return Err(RecoveryError::StateOutdated { log: *log }.into());
        }
        let mut plan = Self {
            logs: Vec::with_capacity(known.live.len()),
            damaged_topics: Vec::new(),
            unknown: Vec::new(),
            without_topic: Vec::new(),
            aborted: Vec::new(),
            without_id: Vec::new(),
            salvage: None,
            producers: Producers::new(1),
            epoch: checkpoint.epoch.max(wal.epoch),
            has_gap: false,
            has_whole_checkpoint,
            wal_file_bytes: new_wal_file_bytes(disk.as_ref(), &root.join("wal"), &options),
            old_wal: mem::take(&mut wal.files),
            now,
        };
        let epoch_max = (!checkpoint.logs.is_empty()).then_some(plan.epoch);
        for (id, partition) in topics.logs.iter().filter(|(id, _)| known.live.contains(id)) {
            let mut saved = checkpoint.logs.get(id).cloned().unwrap_or_else(LogCheckpoint::empty);
            let checkpointed_end = saved.flushed_end;
            let records = wal.logs.remove(id).unwrap_or_else(LogRecords::none);
            let is_extended = records.bypassed.is_some_and(|(end, next)| saved.extend(end, next));
            let mut recent = RecentFiles::new(disk.as_ref(), now, options.producer_expiration);
            let state_end = saved.state_end;
            let mut epochs = Epochs::from_entries(saved.epochs.iter().copied());
            let mut has_transactions = false;
            let each = |path: &Path, header: &BatchHeader| {
                has_transactions |= header.is_transactional();
                // The CRC does not cover the epoch.
                if header.base_offset >= checkpointed_end
                    && epoch_max.is_none_or(|max| header.leader_epoch.0 <= max)
                {
                    epochs.note(header.leader_epoch, header.base_offset);
                }
                if header.base_offset >= state_end
                    && header.has_producer_id()
                    && let Some(written) = recent.time_of(path)
                {
                    replay_producer(&mut wal.producers, *id, header, written);
                }
            };
            let segments = segments::read(&files, &topics.remote, *id, recorded_end(&saved), each)?;
            plan.epoch = plan.epoch.max(epochs.latest().0);
            let mut log = LogPlan::new(FoundLog {
                id: *id,
                name: partition.name.clone(),
                index_interval: partition.index_interval,
                saved,
                segments,
                records,
                is_extended,
                checkpointed_end,
                epochs,
            })?;
            log.transactions.is_in_segments = has_transactions;
            transactions::check_indexes(&files, &topics.remote, &mut log)?;
            plan.logs.push(log);
        }
        if !plan.logs.iter().all(LogPlan::is_intact) || !can_start(disk, root, known, &options, now) {
            plan.find_ends(&mut wal, topics)?;
            plan.restore_twins(&files, &mut wal.producers, topics)?;
        } else if topics.salvage.is_some() || wal.lacks_directory {
            // At most its last write was interrupted.
            plan.has_whole_checkpoint = true;
        } else {
            return Ok(None);
        }
        for log in plan.logs.iter_mut().filter(|log| topics.salvage.is_some_and(|it| it.is_new_log(log.id))) {
            log.continue_after(topics.committed_in(log.id), LogEnd::Unknown)?;
        }
        plan.end_transactions(&files, &mut wal, topics, now)?;
        plan.logs.iter_mut().for_each(LogPlan::skip_unknown_end);
        plan.producers = wal.producers;
        let is_unknown = |id: &LogId| {
            unknown.contains(id)
                && !disk.list(&files.dir(*id)).is_err_and(|it| it.kind() == ErrorKind::NotFound)
        };
        plan.unknown = checkpoint.logs.into_iter().filter(|(id, _)| is_unknown(id)).collect();
        wal.logs.retain(|id, records| !known.deleting.contains(id) && records.needed > 0);
        plan.without_topic = wal.logs.iter().map(|(id, records)| (*id, records.needed)).collect();
        Ok(Some(plan))
    }

    /// Decides where each log ends, if any of them is damaged.
    fn find_ends(&mut self, wal: &mut SavedWal, topics: &Topics<'_>) -> Result<(), RepairError> {
        for log in &mut self.logs {
            if let Some(records) = wal.torn.remove(&log.id) {
                log.add_torn(records)?;
            }
        }
        let is_before = |log: &LogPlan, gap: Option<u64>| gap.is_some_and(|gap| log.last_lsn < gap);
        let has_no_end = self.logs.iter().any(|log| log.ends_early() && !is_before(log, wal.gap));
        let gap = if has_no_end { Some(u64::MAX) } else { wal.gap };
        for log in &mut self.logs {
            let end = match (self.has_whole_checkpoint, is_before(log, gap)) {
                (true, true) => LogEnd::Near,
                (false, lacks_wal) if lacks_wal || log.needs_checkpoint => LogEnd::Unknown,
                (false, _) if log.last_lsn == 0 => LogEnd::Likely,
                _ => LogEnd::Known,
            };
            log.continue_after(topics.committed_in(log.id), end)?;
        }
        self.has_gap = gap.is_some();
        Ok(())
    }

    /// Restores the damaged batches of ordered topics, and tells `producers` about them.
    fn restore_twins(
        &mut self,
        files: &SegmentFiles,
        producers: &mut Producers,
        topics: &Topics<'_>,
    ) -> Result<(), RepairError> {
        twins::restore(files, &mut self.logs, &topics.ordered)?;
        for log in &self.logs {
            for (_, batch) in log.restored.range(log.state_end..) {
                replay_producer(producers, log.id, &batch.header, self.now);
            }
        }
        Ok(())
    }

    /// Restores lost markers, and decides the open transactions that may have lost a part.
    fn end_transactions(
        &mut self,
        files: &SegmentFiles,
        wal: &mut SavedWal,
        topics: &Topics<'_>,
        now: TimestampMs,
    ) -> Result<(), RepairError> {
        let rows = &topics.transactions;
        let committed = committed_transactions(topics);
        transactions::restore_markers(files, &mut self.logs, committed.clone())?;
        let lacks_records = self.has_gap || self.logs.iter().any(LogPlan::has_lost);
        let lacks_rows = topics.salvage.is_some_and(Salvage::affects_transactions);
        if lacks_records {
            // Their producers may have written lost batches later.
            wal.last_markers.clear();
        }
        if lacks_records || lacks_rows {
            self.aborted = transactions::abort_undecided(files, &self.logs, rows, now)?;
        }
        if lacks_rows {
            self.without_id =
                transactions::end_without_id(files, &self.logs, rows, committed, &wal.last_markers, now)?;
        }
        Ok(())
    }

    /// Writes the new files and decides the repair. [`ottla_storage_files::repair_swap::finish`] must follow.
    fn write(&self, disk: &Arc<dyn Disk>, root: &Path, random: Arc<dyn Random>) -> Result<(), RepairError> {
        let new = repair_swap::begin(disk.as_ref(), root).map_err(unusable)?;
        stage::write(disk, root, &new, self, random)?;
        if let Some(salvage) = &self.salvage {
            let producers = self.logs.iter().flat_map(|log| self.producers.entries(log.id, None, usize::MAX));
            salvage.write(&new, &Vec::from_iter(producers.map(|it| it.producer_id.0)))?;
            AdoptingDb::of_copy(new.join(STATE_FILE))?
                .raise_epochs(&[&self.aborted[..], &self.without_id].concat())?;
            disk.sync_dir(&new).map_err(failed(&new))?;
        } else if !self.aborted.is_empty() {
            // This comes before the decision: an abort does no harm if the repair is then interrupted.
            AdoptingDb::open(root.join(STATE_FILE))?.raise_epochs(&self.aborted)?;
        }
        if has_bucket(root) {
            let state = match self.salvage {
                Some(_) => AdoptingDb::of_copy(new.join(STATE_FILE))?,
                None => AdoptingDb::open(root.join(STATE_FILE))?,
            };
            catalog::remove_changed(&Catalog::of_idle(state), &self.logs)
                .map_err(failed(&root.join(STATE_FILE)))?;
            disk.sync_dir(&new).map_err(failed(&new))?;
        }
        let kept = repair_swap::kept_dir(disk.as_ref(), root).map_err(unusable)?;
        let report = format!("{}\n", report::Changes { plan: self, kept: &kept });
        repair_swap::save_report(disk.as_ref(), root, &report).map_err(unusable)?;
        repair_swap::decide(disk.as_ref(), root).map_err(unusable)
    }

    /// The producers of a log after the repair.
    fn producers_of(&self, log: &LogPlan) -> Vec<ProducerEntry> {
        let mut entries = self.producers.entries(log.id, None, usize::MAX);
        entries.iter_mut().filter(|entry| !is_up_to_date(entry, log)).for_each(note_lost_batches);
        entries
    }
}

fn replay_producer(producers: &mut Producers, log: LogId, header: &BatchHeader, written: TimestampMs) {
    if header.has_producer_id() {
        let append_time =
            (header.timestamp_type() == TimestampType::AppendTime).then_some(header.max_timestamp);
        producers.replay(log, header, header.base_offset, append_time, written);
    }
}

/// Whether the producer has written nothing that is lost. Otherwise its next batch will seem to leave a gap.
fn is_up_to_date(entry: &ProducerEntry, log: &LogPlan) -> bool {
    entry.batches.last().map_or(Offset::ZERO, |last| last.base_offset) >= log.producers_from
}

/// The new files of the write-ahead log are as long as the old ones, which may have been chosen for a small disk.
fn new_wal_file_bytes(disk: &dyn Disk, dir: &Path, options: &Options) -> u64 {
    let longest =
        disk.list(dir).iter().flatten().filter_map(|name| disk.file_len(&dir.join(name)).ok()).max();
    longest.unwrap_or(u64::MAX).clamp(64 << 10, options.wal_file_bytes).next_multiple_of(BLOCK as u64)
}

fn recorded_end(saved: &LogCheckpoint) -> Option<RecordedEnd> {
    let active = saved.active?;
    Some(RecordedEnd { base: active.base, len: active.len, next: saved.flushed_end })
}

/// Whether a start accepts the checkpoint and the write-ahead log.
fn can_start(
    disk: &Arc<dyn Disk>,
    root: &Path,
    known: &KnownLogs,
    options: &Options,
    now: TimestampMs,
) -> bool {
    let checkpoints = Checkpoints::load(disk.clone(), root.join("checkpoint"));
    checkpoints.is_ok_and(|checkpoints| {
        !checkpoints.is_new() && replay(disk, &checkpoints, &root.join("wal"), known, options, now).is_ok()
    })
}

/// When segments were last written. Producers are remembered for a limited time.
struct RecentFiles<'a> {
    disk: &'a dyn Disk,
    oldest: TimestampMs,
    now: TimestampMs,
    last: Option<(PathBuf, Option<TimestampMs>)>,
}

impl<'a> RecentFiles<'a> {
    fn new(disk: &'a dyn Disk, now: TimestampMs, age: Duration) -> Self {
        let age = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
        Self { disk, oldest: TimestampMs(now.0.saturating_sub(age)), now, last: None }
    }

    /// When the file was last written. `None` if that is too long ago.
    fn time_of(&mut self, path: &Path) -> Option<TimestampMs> {
        if let Some((_, time)) = self.last.as_ref().filter(|(last, _)| last == path) {
            return *time;
        }
        let time = self.disk.modified(path).ok().filter(|time| *time >= self.oldest);
        let time = time.map(|time| time.min(self.now));
        self.last = Some((path.to_path_buf(), time));
        time
    }
}
