//! Copies runs into a new object, and makes that the place of their batches. Merging never changes a batch.

use std::{convert::Infallible, ops::Range, time::Duration};

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt, stream};
use ottla_budget::{Reservation, as_own_holder};
use ottla_lean::SortedMap;
use ottla_records::{LogId, TimestampMs, crc::crc32c};
use ottla_storage::Shard;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{
    plan::{Job, Planner, block_stuck_logs},
    save::{Addition, Snapshot, drop_unused, save},
};
use crate::{
    content::{Placed, RUN_BYTES},
    format::Directory,
    incarnation::Incarnation,
    log::fetch::FetchError,
    meta::{Lost, ObjectRow, SegmentRow},
    objects::ObjectId,
    shared::Shared,
};

/// The pause when there is nothing to merge, and when the index is filling up.
const IDLE_PAUSE: Duration = Duration::from_millis(500);
const TIGHT_PAUSE: Duration = Duration::from_millis(50);
/// Runs of one object come in one download if at most this much lies between them, and it stays within the second size.
const GAP_MAX: usize = 64 << 10;
const DOWNLOAD_MAX: usize = 1 << 20;
/// How many downloads run at a time for one job.
const DOWNLOADS: usize = 32;
/// How often merges try the damaged runs again.
const DAMAGE_PAUSE: Duration = Duration::from_secs(600);

/// The runs of one object that come in one download.
struct Download {
    first: Placed,
    range: Range<usize>,
    /// Each run with its log, and its position in the new object.
    runs: Vec<(LogId, Placed, usize)>,
}

/// The buffer of the last job, with its memory. The page faults of a new one cost more than the copy into it.
type Spare = Mutex<Option<(BytesMut, Reservation)>>;

/// Merges whatever is due.
pub(super) async fn keep_merging(shared: &Shared, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    let (mut planner, spare) = (Planner::default(), Spare::default());
    let mut retried_at = Instant::now();
    loop {
        drop_unused(shared, incarnation).await?;
        let (jobs, is_tight) = {
            let mut state = shared.state.lock();
            block_stuck_logs(shared, &mut state);
            if retried_at.elapsed() > DAMAGE_PAUSE {
                state.damaged_runs.clear();
                retried_at = Instant::now();
            }
            let age_max = i64::try_from(state.producer_expiration.as_millis()).unwrap_or(i64::MAX);
            let now = shared.time.now_for_age(state.producer_expiration);
            state.producers.expire(now, age_max);
            let index_bytes = state.runs * RUN_BYTES + state.producers.bytes();
            shared.cache.set_size(shared.limits.cache.saturating_sub(index_bytes));
            let backlog = state.inline_backlog();
            state.intake.allowance.note_backlog(backlog);
            (planner.plan(shared, &state), state.runs > shared.limits.runs / 4)
        };
        let merges = Vec::from_iter(
            jobs.into_iter().map(|job| as_own_holder(merge(shared, incarnation, job, &spare))),
        );
        let mut outcomes = stream::iter(merges).buffer_unordered(shared.limits.merges);
        let mut has_merged = false;
        while let Some(outcome) = outcomes.next().await {
            shared.state.lock().metrics.failed_merges += u64::from(outcome.is_err());
            match outcome {
                Ok(is_saved) => has_merged |= is_saved,
                Err(FetchError::Lost(lost)) => return Err(lost),
                Err(FetchError::Invalid(..) | FetchError::Bucket(_) | FetchError::Compacted) => {}
            }
        }
        if !has_merged {
            spare.lock().take();
            sleep(if is_tight { TIGHT_PAUSE } else { IDLE_PAUSE }).await;
        }
    }
}

/// Runs a job. Returns whether its object was saved.
async fn merge(
    shared: &Shared,
    incarnation: &Incarnation,
    job: Job,
    spare: &Spare,
) -> Result<bool, FetchError> {
    let (mut runs, mut logs, mut written_at) =
        (job.runs, Vec::<Snapshot>::new(), shared.environment.clock.wall());
    // A round of compaction can take long. So a job does not wait for its memory, and gets smaller instead.
    let (space, mut wanted) = (shared.merging.total().saturating_sub(shared.cleaning.reserved()), 0);
    let fits = |(_, placed): &&(LogId, Placed)| {
        wanted += placed.run.len as usize;
        wanted <= space
    };
    runs.truncate(runs.iter().take_while(fits).count().max(1));
    let size: usize = runs.iter().map(|(_, placed)| placed.run.len as usize).sum();
    if !job.is_inline && size > shared.bucket.upload_max() {
        return Ok(false);
    }
    // Several jobs at a time could wait for the memory of the spare buffer.
    let may_keep = shared.limits.merges == 1 && shared.cleaning.reserved() == 0;
    let kept = spare.lock().take().filter(|(buffer, _)| may_keep && buffer.capacity() >= size);
    let (buffer, memory) = match kept {
        Some((buffer, memory)) => (buffer, Some(memory)),
        None => {
            let memory = shared.merging.reserve(size.min(space)).await;
            (BytesMut::zeroed(size), memory)
        }
    };
    let mut directory = Directory::default();
    {
        // Earlier jobs of the plan took time. Meanwhile, logs may have moved, or have dropped runs.
        let state = shared.state.lock();
        runs.retain(|(log, placed)| {
            let is_there = |content: &crate::content::Content| {
                content.runs_after(placed.run.base).next() == Some(placed)
            };
            state.epoch(*log).is_some() && state.logs.get(log).is_some_and(is_there)
        });
        // If another owner has merged some of them meanwhile, a segment of the rest would have a gap.
        if job.is_segment {
            let first =
                runs.first().and_then(|(log, _)| state.logs.get(log)).into_iter().flat_map(|it| &it.runs);
            runs.truncate(
                runs.iter().zip(first).take_while(|((_, planned), first)| planned == *first).count(),
            );
        }
        for (log, placed) in &runs {
            if logs.last().is_none_or(|last| last.row.id != *log) {
                logs.extend(Snapshot::of(&state, *log));
            }
            written_at =
                state.objects.get(&placed.object).map_or(written_at, |it| it.written_at.min(written_at));
        }
        if let (true, Some((log, last))) = (job.is_segment, runs.last()) {
            let aborted = state.logs.get(log).into_iter().flat_map(|content| &content.aborted);
            directory.aborted.extend(aborted.take_while(|aborted| aborted.last < last.run.next));
        }
    }
    let (Some(&(log, first)), Some(&(_, last))) = (runs.first(), runs.last()) else { return Ok(false) };
    // While the bucket fails, the jobs that need none must have their turn.
    let gathering = gather(shared, incarnation, &runs, buffer);
    let bytes =
        if job.is_inline { Some(gathering.await) } else { shared.unless_bucket_fails(gathering).await };
    let Some(bytes) = bytes.transpose()? else { return Ok(false) };
    for (log, placed) in &runs {
        let at = directory.size() as usize;
        directory.push_checked(*log, placed.run, &bytes[at..at + placed.run.len as usize]);
    }
    let (id, encoded, size) = (incarnation.new_object(), directory.encode(), directory.size());
    let max_time = runs.iter().map(|(_, placed)| placed.run.max_time).max().unwrap_or(TimestampMs::NONE);
    let lifetime =
        if job.is_segment { shared.segment_lifetime(log, max_time) } else { shared.merged_lifetime() };
    let upload = || shared.bucket.put(id, [bytes.clone()].into_iter(), directory.crc(), &encoded, lifetime);
    if !job.is_inline
        && shared
            .unless_bucket_fails(shared.bucket.unless_refused(bytes.len(), upload()))
            .await
            .flatten()
            .is_none()
    {
        incarnation.meta.mark_dead(vec![id]).await?;
        return Ok(false);
    }

    let directory_len = encoded.len() as u32;
    let addition = if job.is_segment {
        logs.iter_mut().for_each(|log| log.row.cut = last.run.next);
        Addition::Segment(SegmentRow {
            log,
            base: first.run.base,
            end: last.run.next,
            object: id,
            size,
            directory_len,
            max_time,
            written_at: shared.environment.clock.wall(),
            has_aborted: !directory.aborted.is_empty(),
            oldest_at: written_at,
            clean_end: None,
            horizon: None,
        })
    } else {
        let level = runs.iter().map(|(_, placed)| placed.level).max().unwrap_or(0).saturating_add(1);
        let shards = logs.iter().map(|log| Shard::of_log(log.row.id)).collect();
        let row = ObjectRow {
            id,
            level,
            size,
            written_at,
            shards,
            directory_len,
            directory: Some(encoded),
            body: job.is_inline.then(|| bytes.clone()),
        };
        Addition::Merged(row, directory)
    };
    let is_saved = save(shared, incarnation, logs, Some(addition)).await?;
    *spare.lock() = bytes.try_into_mut().ok().zip(memory).filter(|_| may_keep);
    if is_saved {
        shared.state.lock().metrics.merged_bytes += u64::from(size);
    } else if !job.is_inline {
        incarnation.meta.mark_dead(vec![id]).await?;
    }
    Ok(is_saved)
}

/// The checked bytes of these runs, one after the other. Notes all runs that are missing or damaged.
async fn gather(
    shared: &Shared,
    incarnation: &Incarnation,
    runs: &[(LogId, Placed)],
    mut bytes: BytesMut,
) -> Result<Bytes, FetchError> {
    bytes.resize(runs.iter().map(|(_, placed)| placed.run.len as usize).sum(), 0);
    let mut missing: SortedMap<(ObjectId, u32), (LogId, Placed, usize)> = SortedMap::new();
    let mut at = 0;
    for (log, placed) in runs {
        match shared.cache.run(placed) {
            Some(run) => bytes[at..at + run.len()].copy_from_slice(&run),
            None => drop(missing.insert((placed.object, placed.run.at), (*log, *placed, at))),
        }
        at += placed.run.len as usize;
    }
    let mut downloads: Vec<Download> = Vec::new();
    for (log, placed, at) in missing.into_values() {
        let range = placed.run.range();
        match downloads.last_mut() {
            Some(last)
                if last.first.object == placed.object
                    && range.start <= last.range.end + GAP_MAX
                    && range.end <= last.range.start + DOWNLOAD_MAX =>
            {
                last.range.end = range.end;
                last.runs.push((log, placed, at));
            }
            _ => downloads.push(Download { first: placed, range, runs: vec![(log, placed, at)] }),
        }
    }
    let downloads = downloads.into_iter().map(|download| async move {
        let memory = shared.bucket.reserve(download.range.len()).await;
        let Placed { object, is_inline, .. } = download.first;
        let part = shared.download(incarnation, object, is_inline, download.range.clone()).await;
        (download, part, memory)
    });
    let mut parts = stream::iter(Vec::from_iter(downloads.map(as_own_holder))).buffer_unordered(DOWNLOADS);
    let mut damage = None;
    while let Some((download, part, _memory)) = parts.next().await {
        let part = match part {
            Err(FetchError::Invalid(..)) => Bytes::new(),
            part => part?,
        };
        for (log, placed, at) in download.runs {
            let from = placed.run.at as usize - download.range.start;
            match part.get(from..from + placed.run.len as usize).filter(|run| crc32c(run) == placed.run.crc) {
                Some(run) => bytes[at..at + run.len()].copy_from_slice(run),
                None => {
                    // The log may start within the run.
                    shared.suspects.add(log, placed.run.next.plus(-1));
                    shared.state.lock().damaged_runs.insert((placed.object, placed.run.at));
                    damage = Some(FetchError::damaged(&placed));
                }
            }
        }
    }
    damage.map_or_else(|| Ok(bytes.freeze()), Err)
}
