//! Searches in a log: for a time, for aborted transactions, and for its segments.
//!
//! Each search first copies what is in memory, and then reads the segments before that. So a segment that is cut
//! meanwhile is neither missed nor seen twice.
//!
//! Compaction drops the entry of an aborted transaction only after its records, and its marker in a later round. A
//! reader searches first, and then reads segments that are at least as new. So it never gets records without their entry.

use std::ops::ControlFlow;

use ottla_budget::{DECODER_BYTES, UnreadableBatch, Worker};
use ottla_records::{Batches, ConvertError, Offset, RecordBatch, TimestampMs};
use ottla_storage::{AbortedSearch, Clock, FoundRecord, Log, ReadError, TimeQuery};

use super::ClusterLog;
use crate::{
    incarnation::Incarnation,
    meta::{SegmentQuery, SegmentRow},
    runs::Placed,
    state::Content,
};

/// The most aborted transactions of later segments that a segment remembers.
const LATER_ABORTED_MAX: usize = 128;
/// How many segments one query returns.
const PAGE: usize = 256;

/// The log's first offset, the end of its segments, and its runs.
struct Outline {
    start: Offset,
    cut: Offset,
    runs: Vec<Placed>,
    /// Earlier segments and runs may have later timestamps than they say.
    timestamps_known_from: Offset,
}

impl ClusterLog {
    pub(crate) async fn search_time(&self, wanted: TimeQuery) -> Result<Option<FoundRecord>, ReadError> {
        let incarnation = self.incarnation()?;
        let outline = self.outline()?;
        let time = match wanted {
            TimeQuery::AtOrAfter(time) => time.max(TimestampMs(0)),
            TimeQuery::Greatest => self.greatest_time(&incarnation, &outline).await?.max(TimestampMs(0)),
        };
        let mut query = SegmentQuery::after(self.id(), outline.start);
        loop {
            let is_known = query.after >= outline.timestamps_known_from;
            let count = if is_known { 1 } else { PAGE };
            query.time = if is_known { time } else { query.time };
            let rows = self.next_segments(&incarnation, &mut query, outline.cut, count).await?;
            if rows.is_empty() {
                return self.first_at(&incarnation, &outline.runs, &outline, time).await;
            }
            let may_hide =
                |row: &SegmentRow| row.base < outline.timestamps_known_from && row.written_at >= time;
            for row in rows.into_iter().filter(|row| row.max_time >= time || may_hide(row)) {
                let runs = self.runs_of(&incarnation, row, outline.start).await?;
                if let Some(found) = self.first_at(&incarnation, &runs, &outline, time).await? {
                    return Ok(Some(found));
                }
            }
        }
    }

    /// Searches a log that this broker leads.
    pub(super) async fn find_own_aborted(
        &self,
        mut search: AbortedSearch,
    ) -> Result<AbortedSearch, ReadError> {
        let in_memory = |content: &Content| {
            let is_recent = search.range().start >= content.cut;
            is_recent.then(|| search.consider(content.aborted.iter().copied()))
        };
        if self.look(in_memory)?.is_some() {
            return Ok(search);
        }
        let log = self.clone();
        self.run(async move { log.search_aborted(search).await }).await
    }

    async fn search_aborted(&self, mut search: AbortedSearch) -> Result<AbortedSearch, ReadError> {
        let incarnation = self.incarnation()?;
        let from = search.range().start;
        let (cut, recent) = self.look(|content| (content.cut, content.aborted.clone()))?;
        let mut query = SegmentQuery { with_aborted: true, ..SegmentQuery::after(self.id(), from) };
        let mut flow = ControlFlow::Continue(());
        // The read that follows needs this segment too.
        let first =
            self.reader.segment_after(&incarnation, self.id(), from).await.map_err(|error| error.at(from))?;
        let first = first.filter(|it| it.row.base < cut);
        let mut later = first.as_ref().map(|it| it.later.lock().clone()).unwrap_or_default();
        if let Some(segment) = &first {
            // Otherwise the range could end in a gap, before the first batch.
            if let Some(placed) = segment.runs_after(from).next().filter(|_| segment.row.clean_end.is_some())
            {
                search.reach(placed.run.next);
            }
            flow = search.consider(segment.directory.aborted.iter().chain(&later.aborted).copied());
            query.after = later.until.unwrap_or(segment.row.end);
        }
        while flow.is_continue() && query.after < cut {
            // Merging may have joined the next segment with one that was considered already.
            let after = query.after;
            let mut aborted = Vec::new();
            if let Some(row) = self.next_segments(&incarnation, &mut query, cut, 1).await?.pop() {
                let segment =
                    self.reader.open_segment(&incarnation, row).await.map_err(|error| error.at(from))?;
                aborted.extend(segment.directory.aborted.into_iter().filter(|it| it.last >= after));
            }
            later.is_full |= later.aborted.len() + aborted.len() > LATER_ABORTED_MAX;
            if !later.is_full {
                later.aborted.extend(&aborted);
                later.until = Some(query.after);
            }
            flow = search.consider(aborted);
        }
        if let Some(segment) = first {
            *segment.later.lock() = later;
        }
        if flow.is_continue() {
            // Another search may have seen a later cut.
            let _ = search.consider(recent.into_iter().filter(|it| it.last >= query.after));
        }
        Ok(search)
    }

    /// The runs behind the segments count as one more.
    pub(super) async fn list_segments(&self) -> Result<Vec<(Offset, TimestampMs)>, ReadError> {
        let incarnation = self.incarnation()?;
        let Outline { start, cut, runs, .. } = self.outline()?;
        let or_written = |time: TimestampMs, written| if time.0 < 0 { written } else { time };
        let mut query = SegmentQuery::after(self.id(), start);
        let mut listed = Vec::new();
        while let rows @ [_, ..] = &self.next_segments(&incarnation, &mut query, cut, PAGE).await?[..] {
            listed.extend(
                rows.iter().map(|row| (row.base.max(start), or_written(row.max_time, row.written_at))),
            );
        }
        let newest = runs.iter().map(|placed| placed.run.max_time).max();
        listed.extend(newest.map(|time| (cut.max(start), or_written(time, self.reader.time.wall()))));
        Ok(listed)
    }

    fn outline(&self) -> Result<Outline, ReadError> {
        self.look(|content| Outline {
            start: content.start,
            cut: content.cut,
            runs: content.runs.clone().into(),
            timestamps_known_from: content.timestamps_known_from(),
        })
    }

    /// The next segments before `cut`. Moves the query behind them.
    async fn next_segments(
        &self,
        incarnation: &Incarnation,
        query: &mut SegmentQuery,
        cut: Offset,
        max: usize,
    ) -> Result<Vec<SegmentRow>, ReadError> {
        if query.after >= cut {
            return Ok(Vec::new());
        }
        let mut rows = incarnation.meta.segments(&[*query], max).await.map_err(|_| ReadError::Moved)?;
        rows.retain(|row| row.base < cut);
        query.after = rows.last().map_or(cut, |row| row.end);
        Ok(rows)
    }

    async fn runs_of(
        &self,
        incarnation: &Incarnation,
        row: SegmentRow,
        start: Offset,
    ) -> Result<Vec<Placed>, ReadError> {
        let segment = self.reader.open_segment(incarnation, row).await.map_err(|error| error.at(row.base))?;
        Ok(segment.runs_after(start).collect())
    }

    /// The greatest timestamp from the log's start on. Only what the start lies in must be opened.
    async fn greatest_time(
        &self,
        incarnation: &Incarnation,
        outline: &Outline,
    ) -> Result<TimestampMs, ReadError> {
        let start = outline.start;
        let mut greatest = TimestampMs::NONE;
        let mut runs = outline.runs.clone();
        let mut query = SegmentQuery::after(self.id(), start);
        while let rows @ [_, ..] = &self.next_segments(incarnation, &mut query, outline.cut, PAGE).await?[..]
        {
            for row in rows {
                if row.base < start {
                    runs.extend(self.runs_of(incarnation, *row, start).await?);
                } else {
                    greatest = greatest.max(row.max_time);
                }
            }
        }
        for placed in runs {
            let time = if placed.run.base < start {
                let later = move |worker: &Worker, batch: &RecordBatch, so_far: Option<TimestampMs>| {
                    Ok(so_far.max(Some(worker.greatest_timestamp(batch, start)?)))
                };
                self.search_run(incarnation, &placed, later).await?.unwrap_or(TimestampMs::NONE)
            } else {
                placed.run.max_time
            };
            greatest = greatest.max(time);
        }
        Ok(greatest)
    }

    /// The first record in these runs from the log's start on whose timestamp is at least `time`.
    async fn first_at(
        &self,
        incarnation: &Incarnation,
        runs: &[Placed],
        &Outline { start, timestamps_known_from, .. }: &Outline,
        time: TimestampMs,
    ) -> Result<Option<FoundRecord>, ReadError> {
        for placed in runs.iter().filter(|it| it.run.max_time >= time || it.run.base < timestamps_known_from)
        {
            let first = move |worker: &Worker, batch: &RecordBatch, so_far: Option<FoundRecord>| {
                if so_far.is_some() {
                    return Ok(so_far);
                }
                let found = worker.find_by_time(batch, start, time)?;
                let leader_epoch = batch.header().leader_epoch;
                Ok(found.map(|(offset, timestamp)| FoundRecord { offset, timestamp, leader_epoch }))
            };
            if let Some(found) = self.search_run(incarnation, placed, first).await? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Calls `step` on a worker with each batch of a run, and with its result for the batch before.
    async fn search_run<T: Send + 'static>(
        &self,
        incarnation: &Incarnation,
        placed: &Placed,
        step: impl Fn(&Worker, &RecordBatch, Option<T>) -> Result<Option<T>, ConvertError> + Send + 'static,
    ) -> Result<Option<T>, ReadError> {
        let base = placed.run.base;
        let limits = self.reader.workers.limits();
        let bytes = self.fetch_moved(incarnation, placed).await.map_err(|error| error.at(base))?;
        // The run counts as a download until the job starts, so that searches cannot pile up runs. A second attempt must not
        // hold that memory: it may wait for a writer, which may wait for the downloads of a merge.
        let mut download = Some(self.reader.bucket.reserve(bytes.len()).await);
        let search = move |worker: &mut Worker| {
            drop(download.take());
            Batches::new(bytes.clone()).try_fold(None, |so_far, batch| {
                let batch = batch.map_err(|error| UnreadableBatch::Invalid(base, error.into()))?;
                step(worker, &batch, so_far).map_err(|error| limits.unreadable(batch.header(), error))
            })
        };
        let found = self.reader.workers.run(DECODER_BYTES, search).await;
        found.map_err(|error| ReadError::Failed(error.to_string().into()))
    }
}
