//! Reads the segment that has a log's start, and replaces it by segments without the earlier records.
//!
//! Only a batch across the start changes. It keeps its offsets, so the first new segment may still begin before the start.
//! Aborted batches, markers and the entries of aborted transactions stay.

use std::panic::resume_unwind;

use bytes::Bytes;
use ottla_budget::UnreadableBatch;
use ottla_records::{BatchHeader, Batches, LeaderEpoch, Offset, TimestampMs};
use ottla_storage::{
    compaction::RecordFilter,
    erasure::{is_expired, without_deleted},
};
use tokio::task::spawn_blocking;

use crate::{
    bucket::FetchError,
    cache::Segment,
    format::{Directory, Run},
    incarnation::Incarnation,
    meta::{Lost, SegmentRow},
    runs::Placed,
    state::Snapshot,
    upkeep::{
        Upkeep,
        save::{Addition, save},
    },
};

/// Why a head stays.
pub(super) enum EraseError {
    Fetch(FetchError),
    /// The batch across the start cannot be opened.
    Unreadable(UnreadableBatch),
    /// The log has moved, or the bucket fails.
    Interrupted,
}

impl From<FetchError> for EraseError {
    fn from(error: FetchError) -> Self {
        Self::Fetch(error)
    }
}

impl From<Lost> for EraseError {
    fn from(lost: Lost) -> Self {
        Self::Fetch(lost.into())
    }
}

pub(super) struct FirstSegment<'a> {
    upkeep: &'a Upkeep,
    incarnation: &'a Incarnation,
    segment: Segment,
}

impl<'a> FirstSegment<'a> {
    pub(super) async fn open(
        upkeep: &'a Upkeep,
        incarnation: &'a Incarnation,
        row: SegmentRow,
    ) -> Result<Self, EraseError> {
        let opened = upkeep.bucket.unless_failing(upkeep.reader.open_segment(incarnation, row)).await;
        Ok(Self { upkeep, incarnation, segment: opened.ok_or(EraseError::Interrupted)?? })
    }

    /// The offset and the greatest timestamp of the first batch from `start` on that has records, and has not expired by `limit`.
    /// Without one, the end of the segment and no time.
    pub(super) async fn first_unexpired(
        &self,
        start: Offset,
        limit: Option<TimestampMs>,
    ) -> Result<(Offset, TimestampMs), EraseError> {
        for placed in self.segment.runs_after(start) {
            for batch in Batches::new(self.fetch(&placed).await?) {
                let header = *batch.map_err(|_| FetchError::damaged(&placed))?.header();
                let has_expired = limit.is_some_and(|limit| is_expired(header.max_timestamp, limit));
                if header.next_offset() > start && header.record_count > 0 && !has_expired {
                    return Ok((header.base_offset, header.max_timestamp));
                }
            }
        }
        Ok((self.segment.row.end, TimestampMs::NONE))
    }

    /// Whether it has records before `start`.
    pub(super) async fn has_deleted(&self, start: Offset) -> Result<bool, EraseError> {
        let Some(placed) = self.segment.runs_after(start).next() else { return Ok(false) };
        Ok(placed.run.at > 0 || self.kept_part(&placed, start).await?.1 != self.fetch(&placed).await?)
    }

    /// Replaces it by its records from `start` on, if the log is still in this epoch.
    pub(super) async fn replace(
        &self,
        start: Offset,
        epoch: LeaderEpoch,
        now: TimestampMs,
    ) -> Result<(), EraseError> {
        let Upkeep { state, cache, .. } = self.upkeep;
        let log = self.segment.row.log;
        let mut rows = Vec::new();
        let outcome = async {
            self.copy(start, now, &mut rows).await?;
            let snapshot = {
                let state = state.read();
                Snapshot::of(&state, log).filter(|_| state.epoch(log) == Some(epoch))
            };
            let logs = vec![snapshot.ok_or(EraseError::Interrupted)?];
            let addition = Some(Addition::Cleaned(log, rows.clone()));
            let is_saved = save(state, cache, self.incarnation, logs, addition).await?;
            is_saved.then_some(()).ok_or(EraseError::Interrupted)
        }
        .await;
        if outcome.is_ok() {
            state.counters.merged_bytes.add(rows.iter().map(|row| u64::from(row.size)).sum());
        } else if !rows.is_empty() {
            self.incarnation.meta.mark_dead(rows.iter().map(|row| row.object).collect()).await?;
        }
        outcome
    }

    /// Uploads the kept records. `rows` gets each upload that has begun, because a failed one may leave an object too.
    async fn copy(
        &self,
        start: Offset,
        now: TimestampMs,
        rows: &mut Vec<SegmentRow>,
    ) -> Result<(), EraseError> {
        let Upkeep { bucket, cleaning, limits, merging, reader, .. } = self.upkeep;
        let log = self.segment.row.log;
        // Otherwise each attempt would upload everything before the damage.
        self.segment.runs_after(start).try_for_each(|it| reader.suspects.check(log, it.run.next.plus(-1)))?;
        // As for a join of small segments. Small pieces also make the next days' rewrites cheap.
        let size = (limits.merging / 16).min(bucket.upload_max() / 2);
        let bytes = size.next_multiple_of(1024).min(merging.total());
        let _memory = (cleaning.reserved.count(bytes), merging.reserve(bytes).await);
        let mut runs = self.segment.runs_after(start).peekable();
        while runs.peek().is_some() {
            let mut directory = Directory::default();
            let mut batches = Vec::new();
            while let Some(placed) = runs
                .next_if(|it| batches.is_empty() || directory.size() as usize + it.run.len as usize <= size)
            {
                let (run, bytes) = self.kept_part(&placed, start).await?;
                directory.push(log, run, &bytes);
                // A part of a cached block would keep all of it in memory.
                batches.push(Bytes::copy_from_slice(&bytes));
            }
            let (row, encoded) = self.describe(&mut directory, now);
            rows.push(row);
            let lifetime = self.upkeep.segment_lifetime(log, row.max_time);
            let upload = bucket.put(row.object, batches.into_iter(), directory.crc(), &encoded, lifetime);
            let uploaded = bucket.unless_failing(bucket.unless_refused(row.size as usize, upload)).await;
            uploaded.flatten().ok_or(EraseError::Interrupted)?;
        }
        Ok(())
    }

    /// Adds the aborted transactions to the directory of a new segment. Returns its row, and the encoded directory.
    fn describe(&self, directory: &mut Directory, now: TimestampMs) -> (SegmentRow, Bytes) {
        let old = self.segment.row;
        let runs = || directory.runs.iter().map(|(_, run)| run);
        let base = runs().next().map_or(old.base, |run| run.base);
        let end = runs().next_back().map_or(old.end, |run| run.next);
        let max_time = runs().map(|run| run.max_time).max().unwrap_or(TimestampMs::NONE);
        let aborted = self.segment.directory.aborted.iter();
        directory.aborted.extend(aborted.filter(|it| (base..end).contains(&it.last)));
        let encoded = directory.encode();
        let row = SegmentRow {
            base,
            end,
            object: self.incarnation.new_object(),
            size: directory.size(),
            directory_len: encoded.len() as u32,
            max_time,
            // A segment without timestamps expires by this time.
            written_at: if max_time.0 < 0 { old.written_at } else { now },
            has_aborted: !directory.aborted.is_empty(),
            clean_end: old.clean_end.map(|it| it.clamp(base, end)),
            ..old
        };
        (row, encoded)
    }

    /// A run without its records before `start`. The position and the CRC in the result are outdated.
    async fn kept_part(&self, placed: &Placed, start: Offset) -> Result<(Run, Bytes), EraseError> {
        let bytes = self.fetch(placed).await?;
        if placed.run.base >= start {
            return Ok((placed.run, bytes));
        }
        let placed = *placed;
        let filter = RecordFilter::new(&self.upkeep.reader.workers, 0);
        // Decompressing must not delay the heartbeats.
        spawn_blocking(move || trim(&placed, bytes, start, filter)).await.unwrap_or_else(|error| {
            error.try_into_panic().map_or(Err(EraseError::Interrupted), |panic| resume_unwind(panic))
        })
    }

    /// The checked bytes of a run.
    async fn fetch(&self, placed: &Placed) -> Result<Bytes, EraseError> {
        let Upkeep { bucket, reader, .. } = self.upkeep;
        let log = self.segment.row.log;
        // The log may start within the run.
        let last = placed.run.next.plus(-1);
        reader.suspects.check(log, last)?;
        let fetched = bucket.unless_failing(reader.fetch_run(self.incarnation, placed)).await;
        if let Some(Err(FetchError::Invalid(..))) = fetched {
            reader.suspects.add(log, last);
        }
        Ok(fetched.ok_or(EraseError::Interrupted)??)
    }
}

fn trim(
    placed: &Placed,
    bytes: Bytes,
    start: Offset,
    mut filter: RecordFilter,
) -> Result<(Run, Bytes), EraseError> {
    let mut run = Run { base: start, max_time: TimestampMs::NONE, ..placed.run };
    let mut kept = Vec::new();
    for batch in Batches::new(bytes) {
        let batch = batch.map_err(|_| FetchError::damaged(placed))?;
        let header = *batch.header();
        if header.next_offset() <= start {
            continue;
        }
        if header.base_offset < start {
            // A rewritten batch gets a new CRC, which would hide damage.
            let invalid = |error| UnreadableBatch::Invalid(header.base_offset, error);
            batch.check_crc().map_err(|error| EraseError::Unreadable(invalid(error.into())))?;
        }
        if let Some(batch) = without_deleted(batch, start, &mut filter).map_err(EraseError::Unreadable)? {
            run.base = run.base.min(header.base_offset);
            run.max_time = run.max_time.max(batch.header().max_timestamp);
            kept.extend_from_slice(batch.bytes());
        }
    }
    if kept.is_empty() {
        // Compaction has removed the records from the start on. A consumer needs a batch to get past them.
        let offsets = i32::try_from(run.next.0 - start.0).unwrap_or(i32::MAX);
        kept.extend(BatchHeader::empty(run.next.plus((-offsets).into()), offsets, run.epoch).to_bytes());
    }
    Ok((Run { len: kept.len() as u32, ..run }, kept.into()))
}
