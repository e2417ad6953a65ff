//! Makes a data directory from the copy in a bucket.
//!
//! | module | job |
//! |---|---|
//! | `directory` | locks the directory, and removes what a failed restore has left |
//! | `moment` | applies a base and its cuts |
//! | `later_access` | keeps the removals, Denies and passwords that came after the moment |
//! | `newer` | finds the evidence that newer data existed |
//! | `saved_chain` | keeps their objects for the next attempt |
//! | `download` | fetches the files of the catalog |
//! | `topic` | opens a single topic, whose segments stay in the bucket |
//! | `drill` | opens all topics in that way, and reads their records |
//! | `unclaimed` | leaves the segments there too, for a tool that reads the directory itself |
//! | `future_time` | warns of a time that has not come yet |
//! | `log_ranges` | counts the offsets for `check` |
//! | `check` | reads everything that any restore would need |
//!
//! Only the claim of a takeover writes to the bucket. It follows the download, so that a restore that cannot work stops no broker.

mod check;
mod directory;
mod download;
mod drill;
mod error;
mod future_time;
mod later_access;
mod log_ranges;
mod moment;
mod newer;
mod progress;
mod saved_chain;
mod topic;
mod unclaimed;

use std::{
    collections::{HashMap, HashSet},
    fmt, fs,
    io::IoSlice,
    os::unix::fs::MetadataExt,
    path::Path,
    sync::Arc,
};

use ottla_records::{LogId, Offset, TimestampMs};
use ottla_storage::{Access, AccessMark, FileKind, TopicState};
use ottla_storage_files::{
    data_dir::{CLOCK_FILE, write_access},
    segment::Part,
};
use ottla_storage_local::{
    BucketWait, Environment, Options, StateDb,
    catalog::{Catalog, CatalogFile, FileName},
    formats::RestoredLogs,
};
use ottla_storage_state::{AdoptingDb, ReadOnlyStateDb, write_topic_list};
use ottla_storage_tools::{RESTORE_NOTE, RestoreNote, inspect::disk_warning, target::fence_clients};
use ottla_text::amounts::counted;

pub use self::{
    check::{Checked, check},
    drill::{OpenDrill, ReadTopic, open_drill},
    error::RestoreError,
    progress::{Progress, patient},
    topic::{OpenTopic, open_topic},
    unclaimed::{reading_options, without_segments},
};
use self::{
    directory::NewDirectory, download::Download, error::failed, later_access::LaterAccess,
    moment::RestoredMoment, progress::Unit,
};
pub(crate) use self::{directory::is_unfinished, newer::clean_stop};
use crate::{
    bucket::Bucket,
    claims::{Claim, ClaimError, check_kind},
    cuts::{Chain, CutId, Target, show_time, steps::Step},
};

/// The most losses that a result lists.
const LOSSES_MAX: usize = 20;

/// Decides whether this start may serve data with this mark, or says why not.
pub type Approval = Arc<dyn Fn(Option<&AccessMark>) -> Result<(), String> + Send + Sync>;

type TakeClaim<'a> = &'a mut dyn FnMut() -> Result<Arc<Claim>, ClaimError>;

#[derive(Clone, Default)]
pub struct RestoreOptions {
    /// A time also pauses retention, which could otherwise delete the wanted records again.
    pub target: Target,
    pub progress: Progress,
    /// A takeover asks it before it claims the bucket.
    pub approve: Option<Approval>,
    /// Gets warnings: of a time in the future, of revoked access, and before the download fills the disk up to a broker's limit.
    pub warn: Option<fn(&str)>,
    /// Like `admin`, these users lose their passwords if the restore cannot read the changes after its time.
    pub super_users: Vec<String>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Restored {
    pub cut: CutId,
    pub time: TimestampMs,
    pub topics: usize,
    /// The length of the local files.
    pub bytes: u64,
    pub is_retention_paused: bool,
    /// The first known losses, as sentences. All other records are usable.
    pub lost: Vec<String>,
}

/// Restores into an empty directory, which then owns the bucket. The files of the base stay remote.
pub fn take_over(
    environment: &Environment,
    dir: &Path,
    options: &Options,
    bucket: &Bucket,
    restore: &RestoreOptions,
) -> Result<Restored, RestoreError> {
    let claim = &mut || Claim::take_over(environment, dir, &patient(bucket, &restore.progress)).map(Arc::new);
    take_over_with(environment, dir, options, bucket, restore, claim)
}

/// Like [`take_over`], but the caller takes the claim.
pub(crate) fn take_over_with(
    environment: &Environment,
    dir: &Path,
    options: &Options,
    bucket: &Bucket,
    restore: &RestoreOptions,
    take_claim: TakeClaim<'_>,
) -> Result<Restored, RestoreError> {
    let bucket = &patient(bucket, &restore.progress);
    let (run, moment) = Restore::begin((environment, options), dir, bucket, restore)?;
    let restored = run.directory.watch(run.take_over(moment, options, take_claim))?;
    tracing::info!("took over {} and restored {restored}", bucket.url());
    for loss in &restored.lost {
        // No condition: readers and the scrubber raise one for the same damage.
        tracing::warn!("{loss}");
    }
    Ok(restored)
}

/// Restores into an empty or missing directory, which then has all files and is independent of the bucket.
pub fn copy_to(
    environment: &Environment,
    dir: &Path,
    bucket: &Bucket,
    restore: &RestoreOptions,
) -> Result<Restored, RestoreError> {
    let bucket = &patient(bucket, &restore.progress);
    let (run, moment) = Restore::begin((environment, &Options::default()), dir, bucket, restore)?;
    run.directory.watch(run.copy(moment))
}

struct Restore<'a> {
    environment: &'a Environment,
    directory: NewDirectory<'a>,
    bucket: &'a Bucket,
    options: &'a RestoreOptions,
}

/// The records that a restore lacks.
struct Losses {
    /// The names of the partitions of all live topics.
    partitions: HashMap<LogId, String>,
    first: Vec<String>,
}

impl<'a> Restore<'a> {
    fn begin(
        store: (&'a Environment, &Options),
        dir: &'a Path,
        bucket: &'a Bucket,
        options: &'a RestoreOptions,
    ) -> Result<(Self, RestoredMoment), RestoreError> {
        check_kind(bucket)?;
        let chain = Chain::to_restore(bucket, options.target)?;
        future_time::warn(options, store.0.clock.wall(), chain.last().time);
        let directory = NewDirectory::lock(&*store.0.disk, dir)?;
        let moment = directory.watch(RestoredMoment::download(
            store,
            &directory,
            bucket,
            (chain, options.target),
            &options.progress,
        ))?;
        // This refuses the database of a newer version.
        StateDb::read_topics(&directory.state_file())?;
        Ok((Self { environment: store.0, directory, bucket, options }, moment))
    }

    fn copy(&self, mut moment: RestoredMoment) -> Result<Restored, RestoreError> {
        let mut later = LaterAccess::default();
        later.update(self, &mut moment)?;
        later.apply(self, &moment)?;
        self.write_note(&mut moment, None)?;
        self.finish(moment, None)
    }

    fn take_over(
        &self,
        mut moment: RestoredMoment,
        options: &Options,
        take_claim: TakeClaim<'_>,
    ) -> Result<Restored, RestoreError> {
        let Self { environment, ref directory, bucket, options: restore } = *self;
        let mut later = LaterAccess::default();
        later.update(self, &mut moment)?;
        if let Some(approve) = &restore.approve {
            approve(moment.access.as_ref()).map_err(RestoreError::Refused)?;
        }
        let claim = take_claim()?;
        // Until now, a running broker could confirm further cuts and steps, and let the base expire.
        let chain = Chain::find(bucket, restore.target)?;
        if chain.last() != moment.chain.last()
            || (restore.target == Target::Newest
                && Step::list(bucket, chain.last().id)?.pop() != moment.steps.last())
        {
            drop(moment);
            directory.remove_moment().map_err(failed(directory.path))?;
            moment = RestoredMoment::download(
                (environment, options),
                directory,
                bucket,
                (chain, restore.target),
                &restore.progress,
            )?;
        }
        later.update(self, &mut moment)?;
        later.apply(self, &moment)?;
        // So the start continues this cut, and need not wait for a clone.
        let (epoch, ends) = &moment.in_cut;
        claim.journal().add_cut(moment.chain.last(), *epoch, true, &mut ends.iter().copied());
        claim.journal().add_stop(claim.number());
        self.write_note(&mut moment, Some(claim.number()))?;
        self.finish(moment, Some(claim.number()))
    }

    /// Decides whether the moment is [complete](RestoredMoment::is_complete), and tells that to the first start.
    fn write_note(&self, moment: &mut RestoredMoment, claim: Option<u64>) -> Result<(), RestoreError> {
        let cut = moment.chain.last();
        let earlier =
            RestoreNote::in_settings(&ReadOnlyStateDb::open(&self.directory.state_file())?.settings()?);
        // The original may have died during its own first start, before it had stored the gaps for its restore.
        let lacks_gaps = earlier.is_some_and(|it| it.started.is_none() && !it.is_complete);
        let db = AdoptingDb::of_copy(self.directory.state_file())?;
        let evidence = newer::evidence(self.bucket, cut, claim);
        let is_complete = claim.is_some()
            && self.options.target == Target::Newest
            && db.bucket_wait()? == BucketWait::On
            && !lacks_gaps
            && moment.holes.is_empty()
            && evidence.as_ref().is_none_or(|it| !it.may_be_acknowledged);
        let newer = evidence.filter(|_| !is_complete).map(|it| it.text);
        let stopped = newer::clean_stop(self.bucket, cut.id).filter(|_| moment.holes.is_empty());
        let note =
            RestoreNote { point: Some(moment.time()), newer, stopped, is_complete, ..RestoreNote::default() };
        moment.is_complete = is_complete;
        Ok(db.store_note(RESTORE_NOTE, &note.to_text())?)
    }

    /// A takeover has a `claim`.
    fn finish(&self, mut moment: RestoredMoment, claim: Option<u64>) -> Result<Restored, RestoreError> {
        let mut topics = StateDb::read_topics(&self.directory.state_file())?;
        topics.retain(|topic| topic.state == TopicState::Live);
        let partitions = topics.iter().flat_map(|topic| {
            topic.logs.iter().enumerate().map(|(index, log)| (*log, format!("{}-{index}", topic.name)))
        });
        let mut losses = Losses { partitions: partitions.collect(), first: Vec::new() };
        moment.logs.retain(&|log| losses.partitions.contains_key(&log));
        for (log, offsets) in &moment.holes {
            if losses.partitions.contains_key(log) && offsets.end > moment.logs.log_start(*log) {
                let (first, last) = (offsets.start, offsets.end.0 - 1);
                losses.add(Some(*log), format!("offsets {first} to {last} were damaged before their upload"));
            }
        }
        self.place_files(&mut moment, claim, &mut losses)?;
        if !losses.first.is_empty() && !moment.chain.base.exists(self.bucket)? {
            return Err(RestoreError::Expired);
        }
        let is_retention_paused = matches!(self.options.target, Target::At(_));
        self.write_state(&moment, is_retention_paused)?;
        let time = moment.time();
        moment.logs.finish().map_err(failed(self.directory.path))?;
        let cut = moment.chain.last().id;
        let bytes = self.directory.complete()?;
        Ok(Restored { cut, time, topics: topics.len(), bytes, is_retention_paused, lost: losses.first })
    }

    /// Downloads each file that the logs need, or leaves it remote.
    fn place_files(
        &self,
        RestoredMoment { chain, logs, .. }: &mut RestoredMoment,
        claim: Option<u64>,
        losses: &mut Losses,
    ) -> Result<(), RestoreError> {
        let dir = self.directory.path;
        let disk = &*self.environment.disk;
        let catalog = Catalog::of_idle(AdoptingDb::of_copy(self.directory.state_file())?);
        let all = catalog.rewind(chain.base.catalog).and_then(|()| catalog.files().collect());
        let (mut wanted, deleted) = split_off_deleted(all.map_err(RestoreError::Catalog)?, logs);
        for file in wanted.iter().filter(|file| file.is_damaged) {
            losses.add(file.name.log(), format!("{} was damaged before its upload", file.name));
        }
        let reused =
            HashSet::from_iter(wanted.iter().filter(|_| claim.is_none()).map(|it| it.name.path(dir)));
        self.directory.keep_segments(&reused).map_err(failed(dir))?;
        if let Some(claim) = claim {
            logs.close_segments().map_err(failed(dir))?;
            wanted.retain(
                |it| matches!(it.name, FileName::Segment(log, base, part) if logs.will_grow(log, base, part)),
            );
            let local = Vec::from_iter(deleted.iter().chain(&wanted).map(|file| file.id));
            catalog
                .take_over(claim)
                .and_then(|()| catalog.set_local(&local))
                .map_err(RestoreError::Catalog)?;
            // The other files are those of empty segments, and exist now.
            wanted.retain(|it| matches!(it.name, FileName::Segment(_, _, Part::TxnIndex)));
        }
        let bytes = wanted.iter().map(|file| file.len).fold(0, u64::saturating_add);
        let present = reused.iter().filter_map(|path| Some(fs::metadata(path).ok()?.blocks() * 512));
        self.make_room(bytes.saturating_sub(present.sum()))?;
        Download {
            bucket: self.bucket,
            catalog: &catalog,
            disk,
            dir,
            step: self.options.progress.step("downloading the records", bytes, Unit::Bytes),
            report: &mut |file, error| {
                losses.add(file.name.log(), format!("{} is incomplete: {error}", file.name))
            },
        }
        .run(wanted)?;
        if claim.is_none() { catalog.clear().map_err(RestoreError::Catalog) } else { Ok(()) }
    }

    fn make_room(&self, bytes: u64) -> Result<(), RestoreError> {
        let dir = self.directory.path;
        if !self.directory.has_spare_space(bytes) {
            self.directory.remove_saved_chain();
        }
        let logs = dir.join("logs");
        if let Some((free, _)) = self.environment.disk.space(&logs).ok().filter(|(free, _)| *free < bytes) {
            return Err(RestoreError::NoSpace { dir: dir.into(), bytes, free });
        }
        if let Some(warn) = self.options.warn {
            disk_warning(&logs, bytes, Some(&self.directory.state_file())).inspect(|line| warn(line));
        }
        Ok(())
    }

    /// Guards against what the original has done since the moment, and writes the small files.
    fn write_state(&self, moment: &RestoredMoment, pauses_retention: bool) -> Result<(), RestoreError> {
        let dir = self.directory.path;
        let disk = &*self.environment.disk;
        let state = self.directory.state_file();
        if !moment.is_complete {
            fence_clients(&state, self.environment.clock.wall(), &|| Ok(moment.logs.open_transactions()))?;
        }
        let db = AdoptingDb::of_copy(state.clone())?;
        db.skip_schema_ids(self.environment.clock.wall().max(moment.chain.last().time))?;
        if pauses_retention {
            db.pause_retention()?;
        }
        drop(db);
        write_topic_list(&state, dir)?;
        if let Some(mark) = &moment.access {
            write_access(disk, dir, mark, mark.when_copied()).map_err(failed(dir))?;
        }
        let clock = disk.open(&dir.join(CLOCK_FILE), Access::CreateNew, FileKind::Cached);
        clock.and_then(|file| file.write_all_at(&[IoSlice::new(&moment.clock)], 0)).map_err(failed(dir))
    }
}

/// Separates the files that the logs need from the segments whose records are all deleted. A base may have only parts of the latter.
fn split_off_deleted(files: Vec<CatalogFile>, logs: &RestoredLogs) -> (Vec<CatalogFile>, Vec<CatalogFile>) {
    // The files are sorted, so this keeps the segment that holds the log start.
    let first = HashMap::<LogId, Offset>::from_iter(files.iter().filter_map(|file| match file.name {
        FileName::Segment(log, base, _) if base <= logs.log_start(log) => Some((log, base)),
        _ => None,
    }));
    files.into_iter().partition(|file| match file.name {
        FileName::Segment(log, base, _) => logs.has_segments(log) && first.get(&log) <= Some(&base),
        FileName::Sealed(_) | FileName::Directory(_) => true,
    })
}

impl Losses {
    fn add(&mut self, log: Option<LogId>, what: String) {
        let text = match log.and_then(|log| self.partitions.get(&log)) {
            Some(partition) => format!("{partition}: {what}"),
            None => what,
        };
        if self.first.len() < LOSSES_MAX && !self.first.contains(&text) {
            self.first.push(text);
        }
    }
}

impl fmt::Display for Restored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} as of {}", counted(self.topics, "topic"), show_time(self.time))
    }
}

impl RestoreOptions {
    fn warn(&self, warning: &str) {
        match self.warn {
            Some(warn) => warn(&format!("warning: {warning}")),
            // No condition: the operator watches the start of a restore.
            None => tracing::warn!("{warning}"),
        }
    }
}

impl fmt::Debug for RestoreOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RestoreOptions").field("target", &self.target).finish_non_exhaustive()
    }
}
