//! Checks that the rows of a cluster name every offset of every log, and that the bucket has what they name.
//!
//! It only reads, and works while brokers run. A log that changes meanwhile is checked again.

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use ottla_lean::{LeanSort, SortedMap, boxed};
use ottla_records::{Batches, LogId, Offset, crc::crc32c};
use ottla_storage::Shard;
use tokio::time::timeout;

use crate::{
    format::{Directory, LogState, Run},
    log::fetch::decode_directory,
    membership::JoinError,
    meta::{Database, LogRow, Meta, SegmentQuery, ShardSet},
    objects::{IncarnationId, ObjectError, ObjectId, Objects},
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
    pub problems: SortedMap<LogId, String>,
}

struct Checker<'a> {
    meta: &'a dyn Meta,
    objects: &'a dyn Objects,
    reads_records: bool,
    report: CheckReport,
}

/// Checks a cluster. With `reads_records`, it downloads all batches and checks their CRCs; otherwise only the directories.
#[boxed(?Send)]
pub async fn check(
    database: &dyn Database,
    objects: &dyn Objects,
    reads_records: bool,
) -> Result<CheckReport, JoinError> {
    let meta = database.connect(IncarnationId(0)).await?;
    let pass = async |shards| {
        let mut checker = Checker { meta: &*meta, objects, reads_records, report: CheckReport::default() };
        checker.check(shards).await.map(|()| checker.report)
    };
    let checked = async {
        let mut report = pass(ShardSet::ALL).await?;
        for _ in 1..PASSES {
            if !report.problems.is_empty() {
                let mut again =
                    pass(report.problems.keys().copied().map(Shard::of_log).collect()).await?.problems;
                again.retain(|log, _| report.problems.contains_key(log));
                report.problems = again;
            }
        }
        Ok(report)
    };
    let report = checked.await;
    meta.close();
    report
}

impl Checker<'_> {
    async fn check(&mut self, shards: ShardSet) -> Result<(), JoinError> {
        let mut runs: SortedMap<LogId, Vec<Range<Offset>>> = SortedMap::new();
        let mut unreadable: Vec<(ShardSet, String)> = Vec::new();
        let mut damaged: SortedMap<LogId, String> = SortedMap::new();
        let mut after = ObjectId::default();
        while let rows @ [.., last] = &self.meta.objects(shards, after).await?[..] {
            after = last.id;
            for row in rows {
                self.report.objects += 1;
                self.report.bytes += u64::from(row.size);
                let (directory, problem) = match (&row.body, &row.directory) {
                    (Some(_), Some(copy)) => self.check_inline(row.id, row.size, copy).await?,
                    _ => self.check_object(row.id, row.size, row.directory_len).await?,
                };
                let directory =
                    directory.or_else(|| decode_directory(row.id, row.size, row.directory.as_ref()?).ok());
                let Some(directory) = directory else {
                    unreadable.extend(problem.map(|problem| (row.shards, problem)));
                    continue;
                };
                for (log, run) in directory.runs.into_iter().filter(|(log, _)| row.shards.has_log(*log)) {
                    runs.entry(log).or_default().push(run.base..run.next);
                    damaged.extend(problem.clone().map(|problem| (log, problem)));
                }
            }
        }
        let mut after = LogId(0);
        while let rows @ [.., last] = &self.meta.logs(shards, after).await?[..] {
            after = last.id;
            for row in rows {
                self.report.logs += 1;
                let problem = self.check_log(row, runs.remove(&row.id).unwrap_or_default()).await?;
                let of_shard =
                    unreadable.iter().find(|(shards, _)| shards.has_log(row.id)).map(|(_, it)| it.clone());
                let problem = damaged.remove(&row.id).or(of_shard).or(problem);
                if self.report.problems.len() < PROBLEMS_MAX {
                    self.report.problems.extend(problem.map(|problem| (row.id, problem)));
                }
            }
        }
        Ok(())
    }

    /// The first problem of a log with these runs.
    async fn check_log(
        &mut self,
        row: &LogRow,
        mut runs: Vec<Range<Offset>>,
    ) -> Result<Option<String>, JoinError> {
        if let Err(error) = LogState::decode(&row.state) {
            return Ok(Some(format!("its state cannot be read: {error}")));
        }
        let gap =
            |from: Offset, to: Offset| Some(format!("no row has the offsets from {from} to {}", to.0 - 1));
        let mut next = row.start;
        while next < row.cut
            && let segments @ [_, ..] =
                &self.meta.segments(&[SegmentQuery::after(row.id, next)], PAGE).await?[..]
        {
            for segment in segments {
                self.report.segments += 1;
                self.report.bytes += u64::from(segment.size);
                if segment.base > next {
                    return Ok(gap(next, segment.base));
                }
                if let (_, Some(problem)) =
                    self.check_object(segment.object, segment.size, segment.directory_len).await?
                {
                    return Ok(Some(problem));
                }
                next = segment.end;
            }
        }
        runs.lean_sort_by_key(|run| run.start);
        for run in runs {
            if run.start > next {
                return Ok(gap(next, run.start));
            }
            next = next.max(run.end);
        }
        let end = row.cut.max(row.state_end);
        Ok(if next < end { gap(next, end) } else { None })
    }

    async fn check_inline(&self, id: ObjectId, size: u32, copy: &[u8]) -> Result<Checked, JoinError> {
        let directory = match decode_directory(id, size, copy) {
            Ok(directory) => directory,
            Err(error) => return Ok((None, Some(error.to_string()))),
        };
        // The row is gone if it was merged meanwhile.
        let body = if self.reads_records { self.meta.body(id).await? } else { None };
        let problem = body.and_then(|body| damaged_run(id, &directory.runs, &body, 0));
        Ok((Some(directory), problem))
    }

    async fn check_object(&self, id: ObjectId, size: u32, directory_len: u32) -> Result<Checked, JoinError> {
        let missing = || Some(format!("object {id} is missing"));
        let Some(bytes) = self.get(id, size, directory_len).await? else { return Ok((None, missing())) };
        let directory = match decode_directory(id, size, &bytes) {
            Ok(directory) => directory,
            Err(error) => return Ok((None, Some(error.to_string()))),
        };
        let together =
            |(_, a): &(LogId, Run), (_, b): &(LogId, Run)| a.at / DOWNLOAD_BYTES == b.at / DOWNLOAD_BYTES;
        let mut problem = None;
        for runs in directory.runs.chunk_by(together).filter(|_| self.reads_records) {
            let (at, len) = (runs[0].1.at, runs.iter().map(|(_, run)| run.len).sum());
            let bytes = self.get(id, at, len).await?;
            problem =
                problem.or_else(|| bytes.map_or_else(missing, |bytes| damaged_run(id, runs, &bytes, at)));
        }
        Ok((Some(directory), problem))
    }

    async fn get(&self, id: ObjectId, at: u32, len: u32) -> Result<Option<Bytes>, ObjectError> {
        let range = u64::from(at)..u64::from(at) + u64::from(len);
        match timeout(DOWNLOAD_MAX, self.objects.get(&id.key(), range)).await {
            Ok(Err(ObjectError::Missing(_))) => Ok(None),
            Ok(result) => result.map(Some),
            Err(_) => Err(ObjectError::Failed("it does not answer".into())),
        }
    }
}

/// The directory of an object if it is readable, and its first problem.
type Checked = (Option<Directory>, Option<String>);

/// Describes the first damaged one of these runs. `bytes` begin at the position `at` of the object.
fn damaged_run(id: ObjectId, runs: &[(LogId, Run)], bytes: &Bytes, at: u32) -> Option<String> {
    let is_intact = |run: &Run| {
        let Some(own) = bytes.get((run.at - at) as usize..run.range().end - at as usize) else {
            return false;
        };
        let mut batches = Batches::new(bytes.slice_ref(own));
        crc32c(own) == run.crc && batches.all(|batch| batch.is_ok_and(|batch| batch.check_crc().is_ok()))
    };
    let (_, run) = runs.iter().find(|(_, run)| !is_intact(run))?;
    Some(format!("object {id} has a damaged run at byte {}", run.at))
}
