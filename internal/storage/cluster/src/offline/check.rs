//! Checks that the rows of a cluster name every offset of every log, and that the bucket has what they name.
//!
//! It only reads, and works while brokers run. A log that changes meanwhile is checked again.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use ottla_records::{Batches, LogId, Offset, crc::crc32c};
use ottla_storage::{BUCKET_TOKEN_KEY, Shard};
use tokio::time::timeout;

use crate::{
    bucket::decode_directory,
    format::{Directory, LogState, Note, Run},
    membership::JoinError,
    meta::{Database, LogRow, Meta, ObjectRow, SegmentQuery, SegmentRow, ShardSet},
    objects::{IncarnationId, ObjectError, ObjectId, Objects, remains},
    runs::{Placed, remove_replaced},
};

/// How many segments one query returns.
const PAGE: usize = 1000;
/// How much is downloaded at a time, and how long that may take.
const DOWNLOAD_BYTES: u32 = 8 << 20;
const DOWNLOAD_MAX: Duration = Duration::from_secs(120);
/// A problem counts if this many passes find it. A merge between two queries can look like a gap.
const PASSES: usize = 3;
/// The most problems in a report.
const PROBLEMS_MAX: usize = 1000;

/// The result of a [`check`].
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct CheckReport {
    /// The number of logs.
    pub logs: usize,
    /// The number of segments.
    pub segments: u64,
    /// The number of other objects.
    pub objects: u64,
    /// The length of the batches in both.
    pub bytes: u64,
    /// The first problem of each log that has one.
    pub problems: BTreeMap<LogId, String>,
}

/// Something that is wrong with a log.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Fault {
    /// The state in its row is unreadable.
    State,
    /// No row has these offsets.
    Gap(Range<Offset>),
    /// A run outside of the segments is missing or damaged. Its notes are known.
    Run(Placed, Vec<Note>),
    /// These runs of a segment are damaged.
    SegmentRuns(SegmentRow, Vec<Run>),
    /// A segment is missing, or its directory is damaged.
    Segment(SegmentRow),
    /// An object without a readable directory may have its last records.
    UnknownEnd(ObjectId),
    /// One of the two copies of a directory is damaged, but the log's run is intact.
    DirectoryCopy,
}

/// A log with at least one fault.
#[derive(Debug)]
pub(crate) struct DamagedLog {
    pub(crate) row: LogRow,
    /// The offset after its last known record.
    pub(crate) end: Offset,
    /// Its runs behind the segments, in order.
    pub(crate) runs: Vec<Placed>,
    /// Each fault with its description.
    pub(crate) faults: Vec<(Fault, Arc<str>)>,
}

/// The counts of a check, and the damaged logs.
pub(crate) type Findings = (CheckReport, BTreeMap<LogId, DamagedLog>);

pub(crate) struct Checker<'a> {
    pub(crate) meta: &'a dyn Meta,
    pub(crate) objects: &'a dyn Objects,
    pub(crate) reads_records: bool,
    /// If set, other objects count as intact, and are not downloaded.
    pub(crate) only: Option<&'a BTreeSet<ObjectId>>,
}

/// The findings about the objects that are no segments.
#[derive(Default)]
struct CheckedObjects {
    runs: BTreeMap<LogId, Vec<Placed>>,
    /// The faults of runs, by object and position.
    faults: BTreeMap<(ObjectId, u32), (Fault, Arc<str>)>,
    /// The objects without a readable directory, each with the last log that it may have.
    unreadable: Vec<(ObjectRow, Option<LogId>, Arc<str>)>,
}

/// Checks a cluster. With `reads_records`, it downloads all batches and checks their CRCs; otherwise only the directories.
pub async fn check(
    database: &dyn Database,
    objects: &dyn Objects,
    reads_records: bool,
) -> Result<CheckReport, JoinError> {
    // A failed download shows in the check of the other objects.
    if objects.is_encrypted()
        && let Ok(Ok(Some(token))) = timeout(DOWNLOAD_MAX, objects.revision(BUCKET_TOKEN_KEY)).await
        && token.bytes.is_empty()
    {
        return Err(JoinError::DamagedToken);
    }
    let meta = database.connect(IncarnationId(0)).await?;
    let findings = Checker { meta: &*meta, objects, reads_records, only: None }.confirmed_findings().await;
    meta.close();
    let (report, damaged) = findings?;
    let problems = damaged.iter().filter_map(|(log, it)| Some((*log, it.faults.first()?.1.to_string())));
    Ok(CheckReport { problems: problems.take(PROBLEMS_MAX).collect(), ..report })
}

impl Checker<'_> {
    /// Checks all logs, and the damaged ones again.
    pub(crate) async fn confirmed_findings(&self) -> Result<Findings, JoinError> {
        let (report, mut damaged) = self.check(ShardSet::ALL).await?;
        for _ in 1..PASSES {
            if !damaged.is_empty() {
                let (_, mut again) = self.check(damaged.keys().copied().map(Shard::of_log).collect()).await?;
                again.retain(|log, _| damaged.contains_key(log));
                damaged = again;
            }
        }
        Ok((report, damaged))
    }

    pub(crate) async fn check(&self, shards: ShardSet) -> Result<Findings, JoinError> {
        let mut report = CheckReport::default();
        let mut objects = CheckedObjects::default();
        let mut after = ObjectId::default();
        while let rows @ [.., last] = &self.meta.objects(shards, after).await?[..] {
            after = last.id;
            for row in rows {
                report.objects += 1;
                report.bytes += u64::from(row.size);
                self.check_object(row, &mut objects).await?;
            }
        }
        let mut damaged = BTreeMap::new();
        let mut after = LogId(0);
        while let rows @ [.., last] = &self.meta.logs(shards, after).await?[..] {
            after = last.id;
            for row in rows {
                report.logs += 1;
                let log = self.check_log(row, &mut objects, &mut report).await?;
                damaged.extend((!log.faults.is_empty()).then_some((row.id, log)));
            }
        }
        Ok((report, damaged))
    }

    async fn check_object(&self, row: &ObjectRow, checked: &mut CheckedObjects) -> Result<(), JoinError> {
        let id = row.id;
        let is_inline = row.body.is_some();
        let mut copies = Vec::from_iter(row.directory.as_ref().map(|copy| decode(id, row.size, copy)));
        let is_trusted = self.trusts(id) && copies.iter().any(Result::is_ok);
        if !is_inline && !is_trusted {
            copies.push(self.directory(id, row.size, row.directory_len).await?);
        }
        let problem = copies.iter().find_map(|copy| copy.as_ref().err().cloned());
        let Some(directory) = copies.into_iter().flatten().next() else {
            let problem = problem.unwrap_or_else(|| format!("object {id} has no directory").into());
            checked.unreadable.push((row.clone(), self.meta.last_log_in(id).await?, problem));
            return Ok(());
        };
        let damaged = if (is_trusted || !self.reads_records) && problem.is_none() {
            Vec::new()
        } else if is_inline {
            // The row is gone if it was merged meanwhile.
            self.meta.body(id).await?.map(|body| damaged_runs(&directory.runs, &body, 0)).unwrap_or_default()
        } else {
            self.check_runs(id, &directory).await?
        };
        for &(log, run) in directory.runs.iter().filter(|(log, _)| row.shards.has_log(*log)) {
            let placed = Placed { object: id, is_inline, level: row.level, run };
            checked.runs.entry(log).or_default().push(placed);
            if damaged.binary_search_by_key(&run.at, |it| it.at).is_ok() {
                let is_within =
                    |it: &Note| it.log == log && (run.base..run.next).contains(&it.header.base_offset);
                let fault = Fault::Run(placed, directory.notes.iter().copied().filter(is_within).collect());
                checked
                    .faults
                    .insert((id, run.at), (fault, problem.clone().unwrap_or_else(|| describe(id, &run))));
            } else if let Some(problem) = &problem {
                checked.faults.insert((id, run.at), (Fault::DirectoryCopy, problem.clone()));
            }
        }
        Ok(())
    }

    async fn check_log(
        &self,
        row: &LogRow,
        objects: &mut CheckedObjects,
        report: &mut CheckReport,
    ) -> Result<DamagedLog, JoinError> {
        let unreadable = objects.unreadable.iter().filter(|(object, last, _)| object.may_have(row.id, *last));
        let mut faults =
            Vec::from_iter(unreadable.map(|(object, _, why)| (Fault::UnknownEnd(object.id), why.clone())));
        if let Err(error) = LogState::decode(&row.state) {
            faults.push((Fault::State, format!("its state cannot be read: {error}").into()));
        }
        let mut next = row.start;
        while next < row.cut
            && let segments @ [_, ..] =
                &self.meta.segments(&[SegmentQuery::after(row.id, next)], PAGE).await?[..]
        {
            for segment in segments {
                report.segments += 1;
                report.bytes += u64::from(segment.size);
                faults.extend(gap(next, segment.base));
                faults.extend(self.check_segment(segment, row.start).await?);
                next = segment.end;
            }
        }
        faults.extend(gap(next, row.cut));
        next = next.max(row.cut);
        let mut runs = objects.runs.remove(&row.id).unwrap_or_default();
        runs.retain(|placed| placed.run.next > next);
        remove_replaced(&mut runs);
        for &Placed { object, run, .. } in &runs {
            faults.extend(gap(next, run.base));
            faults.extend(objects.faults.remove(&(object, run.at)));
            next = run.next;
        }
        faults.extend(gap(next, row.state_end));
        Ok(DamagedLog { row: row.clone(), end: next.max(row.state_end), runs, faults })
    }

    async fn check_segment(
        &self,
        row: &SegmentRow,
        start: Offset,
    ) -> Result<Option<(Fault, Arc<str>)>, ObjectError> {
        if self.trusts(row.object) {
            return Ok(None);
        }
        let mut damaged = match self.directory(row.object, row.size, row.directory_len).await? {
            Ok(directory) if self.reads_records => self.check_runs(row.object, &directory).await?,
            Ok(_) => return Ok(None),
            Err(problem) => return Ok(Some((Fault::Segment(*row), problem))),
        };
        damaged.retain(|run| run.next > start);
        let problem = damaged.first().map(|run| describe(row.object, run));
        Ok(problem.map(|problem| (Fault::SegmentRuns(*row, damaged), problem)))
    }

    fn trusts(&self, id: ObjectId) -> bool {
        self.only.is_some_and(|only| !only.contains(&id))
    }

    /// Downloads a directory. The inner error describes the damage.
    pub(crate) async fn directory(
        &self,
        id: ObjectId,
        size: u32,
        len: u32,
    ) -> Result<Result<Directory, Arc<str>>, ObjectError> {
        let bytes = self.get(id, size, len).await?;
        Ok(bytes
            .map_or_else(|| Err(format!("object {id} is missing").into()), |bytes| decode(id, size, &bytes)))
    }

    /// Downloads the runs of an object, and returns the missing and damaged ones.
    async fn check_runs(&self, id: ObjectId, directory: &Directory) -> Result<Vec<Run>, ObjectError> {
        let together =
            |(_, a): &(LogId, Run), (_, b): &(LogId, Run)| a.at / DOWNLOAD_BYTES == b.at / DOWNLOAD_BYTES;
        let mut damaged = Vec::new();
        for runs in directory.runs.chunk_by(together) {
            let at = runs[0].1.at;
            let len = runs.iter().map(|(_, run)| run.len).sum();
            damaged.extend(damaged_runs(runs, &self.get(id, at, len).await?.unwrap_or_default(), at));
        }
        Ok(damaged)
    }

    /// `None` only if the store answers that it has no such object.
    pub(crate) async fn get(&self, id: ObjectId, at: u32, len: u32) -> Result<Option<Bytes>, ObjectError> {
        let range = u64::from(at)..u64::from(at) + u64::from(len);
        match timeout(DOWNLOAD_MAX, self.objects.get(&id.key(), range)).await {
            Ok(Err(ObjectError::Missing(_))) => Ok(None),
            Ok(result) => result.or_else(remains).map(Some),
            Err(_) => Err(ObjectError::Failed("it does not answer".into())),
        }
    }
}

fn gap(from: Offset, to: Offset) -> Option<(Fault, Arc<str>)> {
    (from < to)
        .then(|| (Fault::Gap(from..to), format!("no row has the offsets from {from} to {}", to.0 - 1).into()))
}

fn decode(id: ObjectId, size: u32, bytes: &[u8]) -> Result<Directory, Arc<str>> {
    decode_directory(id, size, bytes).map_err(|error| error.to_string().into())
}

fn describe(id: ObjectId, run: &Run) -> Arc<str> {
    format!("object {id} has a damaged run at byte {}", run.at).into()
}

/// The damaged ones of these runs. `bytes` begin at the position `at` of their object.
fn damaged_runs(runs: &[(LogId, Run)], bytes: &Bytes, at: u32) -> Vec<Run> {
    let is_intact = |run: &Run| {
        let Some(own) = bytes.get((run.at - at) as usize..run.range().end - at as usize) else {
            return false;
        };
        let mut batches = Batches::new(bytes.slice_ref(own));
        crc32c(own) == run.crc && batches.all(|batch| batch.is_ok_and(|batch| batch.check_crc().is_ok()))
    };
    runs.iter().map(|(_, run)| *run).filter(|run| !is_intact(run)).collect()
}
