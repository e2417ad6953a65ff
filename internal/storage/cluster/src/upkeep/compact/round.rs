//! One round: maps the keys of the new records, and then rewrites the segments up to the last mapped record.
//! A clean segment that loses nothing stays as it is.
//!
//! Each step replaces some neighbours in one commit, from the oldest on. So a tombstone, a marker or the entry of an aborted
//! transaction never goes before the records that it hides, wherever the round is interrupted.

use std::{mem, ops::Range, panic::resume_unwind};

use ottla_budget::Reservation;
use ottla_records::{LeaderEpoch, Offset, TimestampMs};
use ottla_storage::{
    DeletedBy, Log, LogSettings,
    compaction::{CompactionRules, KeptBatch, KeyMap, RecordFilter},
    deletion_notes,
};
use tokio::{task::spawn_blocking, time::Instant};

use super::{
    Served, Stop,
    copies::CopyAllowance,
    output::Output,
    plan::{LogPlan, bytes_of},
    source::{Round, Source},
};
use crate::{
    incarnation::Incarnation,
    meta::SegmentRow,
    state::{Counted, Snapshot},
    upkeep::{
        Upkeep,
        retention::{expire_before, expire_together, time_of},
        save::{Addition, save},
    },
};

/// A longer clean segment is joined only with one of at least half its length. Otherwise each new record would cause its copy.
const ALWAYS_JOINED_BYTES: usize = 16 << 10;

/// The keys of the new records, with the memory of their round.
struct Mapped {
    keys: KeyMap,
    filter: RecordFilter,
    memory: (Counted, Option<Reservation>),
}

/// The second half of a round.
struct Rewrite<'a> {
    settings: &'a LogSettings,
    mapped_end: Offset,
    /// The segments that are left to do.
    old: &'a [SegmentRow],
    /// The segments that are uploaded, but have no rows yet.
    new: Vec<SegmentRow>,
    /// The length of the segments that stay as they are.
    kept_bytes: u64,
}

/// Runs a round that maps the offsets `dirty`. Returns whether some keys did not fit into memory, and need another one.
pub(super) async fn clean(
    upkeep: &Upkeep,
    served: &Served,
    incarnation: &Incarnation,
    plan: LogPlan<'_>,
    mut dirty: Range<Offset>,
    copies: &mut CopyAllowance,
) -> Result<bool, Stop> {
    let began = Instant::now();
    let mut round = Round { upkeep, incarnation, served, sizes: upkeep.limits.compaction, allowed_at: began };
    let mut failure = None;
    let Mapped { keys, filter, memory: _memory } = loop {
        match round.map_keys(&plan, &dirty).await {
            Ok(mapped) => break mapped,
            // The segments before an unreadable one can still be cleaned.
            Err((base, stop @ Stop::Failed(_))) if dirty.start < base => {
                (dirty.end, failure) = (base, Some(stop))
            }
            Err((_, stop)) => return Err(stop),
        }
    };

    let mapped_end = keys.end();
    let last = served.look(|content| content.end.plus(-1))?;
    let old = &plan.segments[..plan.segments.partition_point(|row| row.base < mapped_end)];
    let now = upkeep.time.now_for_compaction(&plan.compaction);
    let tombstones_end = plan.settings.tombstones_end(deletion_notes(&*served.log));
    let mut rules =
        CompactionRules::new(keys, filter, now, plan.compaction.delete_retention, last, tombstones_end);
    let mut rewrite = Rewrite { settings: &plan.settings, mapped_end, old, new: Vec::new(), kept_bytes: 0 };
    let bytes_before = bytes_of(old);
    let mut bytes_after = 0;
    while let Some((first, rest)) = rewrite.old.split_first() {
        if round.is_deleted(first.end)? {
            rewrite.old = rest;
            continue;
        }
        match rewrite.replace_next(&mut round, rules).await {
            Ok(returned) => rules = returned,
            Err(stop) => {
                if !rewrite.new.is_empty() && !matches!(stop, Stop::Lost(_)) {
                    incarnation.meta.mark_dead(rewrite.new.iter().map(|row| row.object).collect()).await?;
                }
                return Err(stop);
            }
        }
        bytes_after += bytes_of(&mem::take(&mut rewrite.new));
    }
    bytes_after += rewrite.kept_bytes;
    let new_bytes = bytes_of(old.iter().filter(|row| row.end > dirty.start));
    let copied_bytes = (bytes_before - new_bytes).saturating_sub(rewrite.kept_bytes);
    copies.spend(copied_bytes.saturating_sub(new_bytes), bytes_of(plan.segments));
    {
        let mut metrics = upkeep.cleaning.metrics.lock();
        metrics.compacted_bytes += bytes_before;
        metrics.compaction_removed_bytes += bytes_before.saturating_sub(bytes_after);
    }
    let name = served.log.name();
    let ms = began.elapsed().as_millis();
    tracing::info!(bytes_before, bytes_after, ms, "{name}: compacted the records before offset {mapped_end}");
    if let Some(start) = rules.new_log_start() {
        served.look(|_| ())?;
        expire_before(upkeep, incarnation, vec![((*served.log).clone(), start)], DeletedBy::Compaction)
            .await?;
    }
    failure.map_or(Ok(mapped_end < dirty.end), Err)
}

impl Round<'_> {
    /// Maps the keys of these offsets, as far as they fit. An error comes with the base of its segment.
    async fn map_keys(
        &mut self,
        plan: &LogPlan<'_>,
        dirty: &Range<Offset>,
    ) -> Result<Mapped, (Offset, Stop)> {
        let Upkeep { random, cleaning, merging, reader, .. } = self.upkeep;
        let keys = KeyMap::new(dirty, plan.compaction.scope, self.sizes.keys, &random.next_16());
        // The budget rounds up. A merge that takes all the rest must not wait for that remainder.
        let bytes = (keys.bytes() + self.sizes.buffers).next_multiple_of(1024);
        let memory = (cleaning.reserved.count(bytes), merging.reserve(bytes).await);
        let filter = RecordFilter::new(&reader.workers, self.sizes.codecs);
        let mut mapped = Mapped { keys, filter, memory };
        for row in plan.segments {
            if mapped.keys.wants(row.base..row.end) {
                mapped = self.map_segment(row, dirty.start, mapped).await.map_err(|stop| (row.base, stop))?;
            }
        }
        Ok(mapped)
    }

    /// Maps the keys of a segment, from the offset `start` on.
    async fn map_segment(
        &mut self,
        row: &SegmentRow,
        start: Offset,
        mut mapped: Mapped,
    ) -> Result<Mapped, Stop> {
        if self.is_deleted(row.end)? {
            return Ok(mapped);
        }
        let (mut source, mut visibility) = Source::open(self, row, start).await?;
        while let Some(chunk) = source.next(self, mapped.keys.end()).await? {
            (mapped, visibility) = compute(move || {
                chunk.for_each(&mut visibility, |batch| Ok(mapped.keys.add(batch, &mut mapped.filter)?))?;
                Ok((mapped, visibility))
            })
            .await?;
        }
        Ok(mapped)
    }
}

impl Rewrite<'_> {
    /// Replaces the next segments: several small ones by one, or a large one by several.
    async fn replace_next(
        &mut self,
        round: &mut Round<'_>,
        mut rules: CompactionRules,
    ) -> Result<CompactionRules, Stop> {
        let log = round.served.log.id();
        let first = self.old[0];
        // Under a limit for uploads, this leaves room for the directory. A bucket that takes nothing refuses the first output.
        let size = round.sizes.output.min(round.upkeep.bucket.upload_max() / 2);
        let mut output = Output::new(log, first.base);
        let mut last = first;
        let mut epoch = LeaderEpoch(0);
        let joined_max = size.min(self.settings.segment_bytes as usize);
        let is_clean = first.clean_end == Some(first.end);
        let mut old_runs = Vec::new();
        // A join would renew the times by which the deleted records are erased.
        let is_whole = round.served.look(|content| first.base >= content.start)?;
        let joins = |row: &SegmentRow, joined: usize, is_second: bool| {
            let is_too_short =
                is_clean && is_second && joined > ALWAYS_JOINED_BYTES.max(2 * row.size as usize);
            expire_together(&first, row, self.settings.retention_age)
                && joined + row.size as usize <= joined_max
                && !is_too_short
                && is_whole
        };
        while let Some((row, rest)) = self.old.split_first()
            && (*row == first || joins(row, output.size(), last == first))
        {
            let (mut source, mut visibility) = Source::open(round, row, row.base).await?;
            old_runs = Vec::from_iter(source.runs.iter().map(|run| (log, *run)));
            self.old = rest;
            last = SegmentRow { written_at: last.written_at.max(row.written_at), ..*row };
            while let Some(chunk) = source.next(round, row.end).await? {
                let full;
                (rules, visibility, output, full) = compute(move || {
                    let mut full = Vec::new();
                    chunk.for_each(&mut visibility, |batch| {
                        let Some(KeptBatch { batch, horizon }) = rules.apply(batch)? else { return Ok(()) };
                        if output.size() > 0 && output.size() + batch.bytes().len() > size {
                            let next = output.successor();
                            full.push(mem::replace(&mut output, next));
                        }
                        output.append(batch.header(), batch.bytes(), horizon);
                        Ok(())
                    })?;
                    Ok((rules, visibility, output, full))
                })
                .await?;
                for output in full {
                    self.upload(round, output, &last).await?;
                }
            }
            epoch = source.epoch;
        }
        output.extend_to(last.end, epoch);
        let is_same = last == first && output.directory.runs == old_runs && output.horizon == first.horizon;
        if is_clean && is_same && self.new.is_empty() {
            self.kept_bytes += u64::from(first.size);
            return Ok(rules);
        }
        self.upload(round, output, &last).await?;

        let snapshot = {
            let state = round.upkeep.state.read();
            Snapshot::of(&state, log).filter(|_| state.epoch(log) == Some(round.served.epoch))
        };
        round.served.look(|_| ())?;
        let logs = vec![snapshot.ok_or(Stop::Interrupted)?];
        let addition = Addition::Cleaned(log, self.new.clone());
        if save(&round.upkeep.state, &round.upkeep.cache, round.incarnation, logs, Some(addition)).await? {
            Ok(rules)
        } else {
            Err(Stop::Interrupted)
        }
    }

    /// Uploads a new segment. It inherits the times of the last one that went into it.
    async fn upload(&mut self, round: &mut Round<'_>, output: Output, last: &SegmentRow) -> Result<(), Stop> {
        round.allow(output.size()).await?;
        let directory = output.directory.encode();
        let runs = &output.directory.runs;
        let max_time = runs.iter().map(|(_, run)| run.max_time).max().unwrap_or(TimestampMs::NONE);
        // A segment that has lost all records expires by this time. A later one would keep the following segments too.
        let written_at = if max_time.0 < 0 { last.written_at.min(time_of(last)) } else { last.written_at };
        let row = SegmentRow {
            base: output.base,
            end: output.next,
            object: round.incarnation.new_object(),
            size: output.directory.size(),
            directory_len: directory.len() as u32,
            max_time,
            written_at,
            has_aborted: false,
            clean_end: Some(self.mapped_end.clamp(output.base, output.next)),
            horizon: output.horizon,
            ..*last
        };
        let crc = output.directory.crc();
        let lifetime = round.upkeep.segment_lifetime(row.log, max_time);
        let bucket = &round.upkeep.bucket;
        let size = output.size();
        // If the upload fails, it may still have left an object.
        self.new.push(row);
        let upload = bucket.put(row.object, output.into_batches().into_iter(), crc, &directory, lifetime);
        let known_max = bucket.upload_max();
        if size <= known_max && bucket.unless_refused(size, upload).await.is_some() {
            Ok(())
        } else if bucket.upload_max() < known_max {
            // The next round knows the limit.
            Err(Stop::Interrupted)
        } else {
            Err(Stop::Failed(format!("the bucket refuses a segment of {} KiB", size.div_ceil(1024))))
        }
    }
}

/// Runs work that decompresses and hashes on another thread, so that it does not delay the heartbeats.
pub(super) async fn compute<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Stop> + Send + 'static,
) -> Result<T, Stop> {
    spawn_blocking(work).await.unwrap_or_else(|error| match error.try_into_panic() {
        Ok(panic) => resume_unwind(panic),
        Err(_) => Err(Stop::Interrupted),
    })
}
