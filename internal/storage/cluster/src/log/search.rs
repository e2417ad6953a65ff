//! Searches in a log: for a time, for aborted transactions, and for its segments.
//!
//! Each search first copies what is in memory, and then reads the segments before that. So a segment that is cut
//! meanwhile is neither missed nor seen twice.
//!
//! Compaction drops the entry of an aborted transaction only after its records, and its marker in a later round. A
//! reader searches first, and then reads segments that are at least as new. So it never gets records without their entry.

use std::ops::ControlFlow;

use bytes::Bytes;
use ottla_lean::task::spawn_blocking;
use ottla_records::{
    Batches, ConvertError, Offset, RecordBatch, TimestampMs, find_by_time, greatest_timestamp,
};
use ottla_storage::{AbortedSearch, FoundRecord, Log, ReadError, TimeQuery};

use super::ClusterLog;
use crate::{
    content::{Content, Placed},
    meta::{SegmentQuery, SegmentRow},
    shared::Incarnation,
};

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
        let (incarnation, outline) = (self.incarnation()?, self.outline()?);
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
        let (incarnation, from) = (self.incarnation()?, search.range().start);
        let (cut, recent) = self.look(|content| (content.cut, content.aborted.clone()))?;
        let mut query = SegmentQuery { with_aborted: true, ..SegmentQuery::after(self.id(), from) };
        let mut flow = ControlFlow::Continue(());
        // The read that follows needs this segment too.
        let first =
            self.shared.segment_after(&incarnation, self.id(), from).await.map_err(|error| error.at(from))?;
        if let Some(segment) = first.filter(|it| it.row.base < cut) {
            // Otherwise the range could end in a gap, before the first batch.
            if let Some(placed) = segment.runs_after(from).next().filter(|_| segment.row.clean_end.is_some())
            {
                search.reach(placed.run.next);
            }
            flow = search.consider(segment.directory.aborted.iter().copied());
            query.after = segment.row.end;
        }
        while flow.is_continue()
            && let Some(row) = self.next_segments(&incarnation, &mut query, cut, 1).await?.pop()
        {
            let segment =
                self.shared.open_segment(&incarnation, row).await.map_err(|error| error.at(from))?;
            flow = search.consider(segment.directory.aborted);
        }
        if flow.is_continue() {
            let _ = search.consider(recent);
        }
        Ok(search)
    }

    /// The runs behind the segments count as one more.
    pub(super) async fn list_segments(&self) -> Result<Vec<(Offset, TimestampMs)>, ReadError> {
        let (incarnation, Outline { start, cut, runs, .. }) = (self.incarnation()?, self.outline()?);
        let or_written = |time: TimestampMs, written| if time.0 < 0 { written } else { time };
        let (mut query, mut listed) = (SegmentQuery::after(self.id(), start), Vec::new());
        while let rows @ [_, ..] = &self.next_segments(&incarnation, &mut query, cut, PAGE).await?[..] {
            listed.extend(
                rows.iter().map(|row| (row.base.max(start), or_written(row.max_time, row.written_at))),
            );
        }
        let newest = runs.iter().map(|placed| placed.run.max_time).max();
        listed.extend(
            newest.map(|time| (cut.max(start), or_written(time, self.shared.environment.clock.wall()))),
        );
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
        let segment = self.shared.open_segment(incarnation, row).await.map_err(|error| error.at(row.base))?;
        Ok(segment.runs_after(start).collect())
    }

    /// The greatest timestamp from the log's start on. Only what the start lies in must be opened.
    async fn greatest_time(
        &self,
        incarnation: &Incarnation,
        outline: &Outline,
    ) -> Result<TimestampMs, ReadError> {
        let (start, mut greatest, mut runs) = (outline.start, TimestampMs::NONE, outline.runs.clone());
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
                let in_run = move |batches: Vec<RecordBatch>, memory| {
                    let mut times = batches.iter().map(|batch| greatest_timestamp(batch, start, memory));
                    times.try_fold(TimestampMs::NONE, |greatest, time| Ok(greatest.max(time?)))
                };
                self.examine(incarnation, &placed, in_run).await?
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
            let in_run = move |batches: Vec<RecordBatch>, memory| {
                for batch in &batches {
                    if let Some((offset, timestamp)) = find_by_time(batch, start, time, memory)? {
                        return Ok(Some(FoundRecord {
                            offset,
                            timestamp,
                            leader_epoch: batch.header().leader_epoch,
                        }));
                    }
                }
                Ok(None)
            };
            if let Some(found) = self.examine(incarnation, placed, in_run).await? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Gives the batches of a run to a function that may decompress them, within the given memory. That can take long,
    /// so it runs on another thread than the heartbeats.
    async fn examine<T: Send + 'static>(
        &self,
        incarnation: &Incarnation,
        placed: &Placed,
        examine: impl FnOnce(Vec<RecordBatch>, usize) -> Result<T, ConvertError> + Send + 'static,
    ) -> Result<T, ReadError> {
        let bytes: Bytes =
            self.fetch_moved(incarnation, placed).await.map_err(|error| error.at(placed.run.base))?;
        let memory = self.shared.limits.pending;
        let _alone = self.shared.bucket.reserve(memory).await;
        let examined =
            spawn_blocking(move || examine(Batches::new(bytes).collect::<Result<_, _>>()?, memory));
        let failed = |why: String| ReadError::Failed(format!("a batch cannot be searched: {why}").into());
        examined.await.map_err(|error| failed(error.to_string()))?.map_err(|error| failed(error.to_string()))
    }
}
