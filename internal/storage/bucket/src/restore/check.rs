//! Verifies the backup in a bucket, while a broker may be using it. Nothing here writes to the bucket.

use std::{
    collections::{BTreeMap, HashSet},
    fmt, fs,
    path::Path,
};

use ottla_records::TimestampMs;
use ottla_storage::{TopicState, gaps::StoredGaps};
use ottla_storage_files::data_dir::UNFINISHED_STATE;
use ottla_storage_local::{
    StateDb,
    catalog::{Catalog, ObjectId},
};
use ottla_storage_state::{AdoptingDb, ReadOnlyStateDb};
use ottla_text::amounts::counted;

use super::{
    download::each_piece,
    error::RestoreError,
    log_ranges::LogRanges,
    moment::{download_steps, read_chain},
    progress::{Progress, Unit, patient},
};
use crate::{
    bucket::{Bucket, BucketError},
    claims::find_damage,
    cuts::{Base, Chain, ChainError, Item, Target, bases, show_time, steps::Steps},
};

/// The result of [`check`].
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Checked {
    pub problems: u64,
    /// The cuts that could be read.
    pub moments: u64,
    /// The times of the first and the last of them.
    pub times: Option<(TimestampMs, TimestampMs)>,
    /// The topics of the last of them, and the offsets in these topics.
    pub topics: usize,
    pub offsets: u64,
    /// The length of the data objects.
    pub bytes: u64,
    pub is_encrypted: bool,
}

/// Reads every object that a restore of any moment needs, and calls `report` for each problem. It keeps a temporary file in the existing
/// directory `scratch`. An outage is an error, not a problem with the copy.
pub fn check(
    bucket: &Bucket,
    scratch: &Path,
    progress: &Progress,
    report: &mut dyn FnMut(&str),
) -> Result<Checked, RestoreError> {
    let bucket = &patient(bucket, progress);
    let damage = find_damage(bucket)?;
    let bases = bases(bucket)?;
    let state_file = scratch.join(UNFINISHED_STATE);
    let newest = bases.last().ok_or(ChainError::NoBase)?;
    let (checked, objects, reported) = Default::default();
    let mut check = BucketCheck { bucket, state_file: &state_file, report, checked, objects, reported };
    damage.into_iter().for_each(|problem| check.problem(problem));
    let step = progress.step("checking the history", bases.len() as u64, Unit::Parts);
    let read = bases.iter().try_for_each(|base| check.base(base).map(|()| step.add(1)));
    let _ = fs::remove_file(&state_file);
    drop(step);
    read?;
    let end = Chain::of(bucket, newest.clone()).and_then(|it| it.check_later_claims(bucket, Target::Newest));
    end.or_else(|error| check.judge(newest, error.into()))?;
    check.data(progress)?;
    Ok(Checked { is_encrypted: bucket.is_encrypted(), ..check.checked })
}

struct BucketCheck<'a> {
    bucket: &'a Bucket,
    state_file: &'a Path,
    report: &'a mut dyn FnMut(&str),
    checked: Checked,
    /// The data objects, each with the newest base that needs it.
    objects: BTreeMap<ObjectId, &'a Base>,
    /// Many bases can have the same problem.
    reported: HashSet<String>,
}

impl<'a> BucketCheck<'a> {
    fn base(&mut self, base: &'a Base) -> Result<(), RestoreError> {
        let chain = Chain::of(self.bucket, base.clone());
        let mut cuts = chain.as_ref().map(|it| it.cuts.clone()).unwrap_or_default();
        if let Err(error) = chain.map_err(RestoreError::from).and_then(|chain| self.chain(base, &chain)) {
            cuts.retain(
                |cut| matches!(&error, RestoreError::Damaged { earlier, .. } if cut.time <= *earlier),
            );
            self.judge(base, error)?;
            // The moments before a damaged cut can be restored, and still need the files of their base.
            let intact = Chain { base: base.clone(), cuts };
            self.chain(base, &intact).or_else(|error| self.judge(base, error))?;
        }
        Ok(())
    }

    fn chain(&mut self, base: &'a Base, chain: &Chain) -> Result<(), RestoreError> {
        let mut ranges = LogRanges::default();
        let is_newest =
            chain.base.next.is_none() && Chain::of(self.bucket, base.clone()).is_ok_and(|it| it == *chain);
        let steps = if is_newest { download_steps(self.bucket, chain)? } else { Steps::default() };
        read_chain(
            self.bucket,
            (chain, &steps),
            &mut self.bucket.read_all(chain.keys()),
            self.state_file,
            &|| (),
            &mut |item| {
                ranges.follow(&item)?;
                if let Item::Hole { log, offsets } = item {
                    let (first, last) = (offsets.start, offsets.end.0 - 1);
                    self.problem(format!(
                        "offsets {first} to {last} of log {log} were damaged before their upload"
                    ));
                }
                Ok(())
            },
        )?;
        let mut topics = StateDb::read_topics(self.state_file)?;
        topics.retain(|topic| topic.state == TopicState::Live);
        let gaps = StoredGaps::in_settings(&ReadOnlyStateDb::open(self.state_file)?.settings()?);
        let catalog = Catalog::of_idle(AdoptingDb::of_copy(self.state_file.into())?);
        catalog.rewind(base.catalog).map_err(RestoreError::Catalog)?;
        for file in catalog.files() {
            let file = file.map_err(RestoreError::Catalog)?;
            if file.is_damaged {
                self.problem(format!("{} was damaged before its upload", file.name));
            }
            each_piece(&catalog, &file, &mut |piece| {
                self.objects.insert(piece.object, base);
                Ok(())
            })?;
        }
        let logs = topics.iter().flat_map(|topic| topic.logs.iter().enumerate().map(|it| (topic.id, it)));
        let offsets = logs.map(|(topic, (partition, log))| ranges.offsets(*log, &gaps.get(topic, partition)));
        self.checked.offsets = offsets.fold(0, u64::saturating_add);
        self.checked.topics = topics.len();
        self.checked.moments += chain.cuts.len() as u64 + 1;
        self.checked.times = Some((self.checked.times.map_or(base.cut.time, |it| it.0), chain.last().time));
        Ok(())
    }

    fn data(&mut self, progress: &Progress) -> Result<(), RestoreError> {
        let objects = std::mem::take(&mut self.objects);
        let step = progress.step("checking the records", objects.len() as u64, Unit::Objects);
        let mut chunks = self.bucket.read_all(objects.keys().map(|id| id.key()));
        for base in objects.values() {
            let mut read = || {
                while let Some(chunk) = chunks.next().transpose()? {
                    self.checked.bytes += chunk.bytes.len() as u64;
                    if chunk.is_last {
                        break;
                    }
                }
                Ok::<(), BucketError>(())
            };
            read().or_else(|error| self.judge(base, error.into()))?;
            step.add(1);
        }
        Ok(())
    }

    /// Reports damage, unless the broker has let the base expire meanwhile. Returns any other error.
    fn judge(&mut self, base: &Base, error: RestoreError) -> Result<(), RestoreError> {
        if !error.is_damage() && !matches!(error, RestoreError::Expired) {
            return Err(error);
        }
        if !matches!(base.exists(self.bucket), Ok(false)) {
            self.problem(error.to_string());
        }
        Ok(())
    }

    fn problem(&mut self, text: String) {
        if !self.reported.contains(&text) {
            self.checked.problems += 1;
            (self.report)(&text);
            self.reported.insert(text);
        }
    }
}

impl fmt::Display for Checked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { problems, moments, times, topics, offsets, bytes, is_encrypted } = *self;
        if let Some((_, last)) = times {
            let topics = counted(topics, "topic");
            let records = counted(offsets, "record");
            writeln!(
                f,
                "the restore point of {} has {topics} and {records}, counted by their offsets",
                show_time(last)
            )?;
        }
        write!(f, "checked {}", counted(moments, "restore point"))?;
        if let Some((first, last)) = times {
            write!(f, " from {} to {}", show_time(first), show_time(last))?;
        }
        write!(f, " and {bytes} bytes of files ({}encrypted): ", if is_encrypted { "" } else { "not " })?;
        match problems {
            0 => write!(f, "no problems"),
            1 => write!(f, "1 problem"),
            _ => write!(f, "{problems} problems"),
        }
    }
}
