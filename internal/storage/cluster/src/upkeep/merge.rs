//! Copies runs into a new object, and makes that the place of their batches. Merging never changes a batch.

use std::{collections::BTreeMap, convert::Infallible, ops::Range, time::Duration};

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt, stream};
use ottla_budget::{Reservation, as_own_holder};
use ottla_records::{LogId, TimestampMs, crc::crc32c};
use ottla_storage::{Clock, Shard};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{
    Upkeep,
    deletion::drop_unused,
    plan::{Job, Planner, is_tight, logs_to_block},
    save::{Addition, save},
    stand_in::pass_damage,
};
use crate::{
    bucket::FetchError,
    format::Directory,
    incarnation::Incarnation,
    meta::{Lost, ObjectRow, SegmentRow},
    objects::ObjectId,
    runs::{Placed, RUN_BYTES},
    state::{Content, Snapshot},
};

/// The pause when there is nothing to merge, and how often it looks at an index that is filling up.
const IDLE_PAUSE: Duration = Duration::from_millis(500);
const LOOKS_IN_PAUSE: u32 = 10;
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
pub(super) async fn keep_merging(upkeep: &Upkeep, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    let mut planner = Planner::default();
    let spare = Spare::default();
    let mut retried_at = Instant::now();
    loop {
        drop_unused(&upkeep.state, incarnation).await?;
        pass_damage(upkeep, incarnation).await?;
        let stuck = logs_to_block(&upkeep.state.read(), upkeep.limits.runs);
        upkeep.state.tidy(&upkeep.time, &stuck);
        if retried_at.elapsed() > DAMAGE_PAUSE {
            upkeep.state.forget_damage(None);
            retried_at = Instant::now();
        }
        let (jobs, planned_runs) = {
            let state = upkeep.state.read();
            let index_bytes = state.logs.objects().runs() * RUN_BYTES + state.logs.producers().bytes();
            upkeep.cache.set_size(upkeep.limits.cache.saturating_sub(index_bytes));
            (planner.plan(upkeep, &state), state.logs.objects().runs())
        };
        let spare = &spare;
        let was_tight = is_tight(planned_runs, upkeep.limits.runs);
        let merges = Vec::from_iter(jobs.into_iter().map(|job| {
            as_own_holder(async move {
                // Producers are about to wait, so the rest of the plan gives way to one that frees the index.
                if !was_tight && is_tight(index_runs(upkeep), upkeep.limits.runs) {
                    return Ok(false);
                }
                merge(upkeep, incarnation, job, spare).await
            })
        }));
        let mut outcomes = stream::iter(merges).buffer_unordered(upkeep.limits.merges);
        let mut has_merged = false;
        while let Some(outcome) = outcomes.next().await {
            upkeep.state.counters.failed_merges.add(outcome.is_err().into());
            match outcome {
                Ok(is_saved) => has_merged |= is_saved,
                Err(FetchError::Lost(lost)) => return Err(lost),
                Err(_) => {}
            }
        }
        if !has_merged {
            spare.lock().take();
            pause(upkeep, planned_runs).await;
        }
    }
}

fn index_runs(upkeep: &Upkeep) -> usize {
    upkeep.state.read().logs.objects().runs()
}

/// Waits for the next plan. A plan reads the whole index, so only an index that grows quickly or is tight ends the pause early.
async fn pause(upkeep: &Upkeep, planned_runs: usize) {
    let most = upkeep.limits.runs;
    if planned_runs <= most / 4 {
        return sleep(IDLE_PAUSE).await;
    }
    for _ in 0..LOOKS_IN_PAUSE {
        sleep(IDLE_PAUSE / LOOKS_IN_PAUSE).await;
        let runs = index_runs(upkeep);
        if is_tight(runs, most) || runs > planned_runs + most / 32 {
            return;
        }
    }
}

/// Runs a job. Returns whether its object was saved.
async fn merge(
    upkeep: &Upkeep,
    incarnation: &Incarnation,
    job: Job,
    spare: &Spare,
) -> Result<bool, FetchError> {
    let mut runs = job.runs;
    let mut logs = Vec::<Snapshot>::new();
    let mut written_at = upkeep.time.wall();
    // A round of compaction can take long. So a job does not wait for its memory, and gets smaller instead.
    let space = upkeep.merging.total().saturating_sub(upkeep.cleaning.reserved.bytes());
    let mut wanted = 0;
    let fits = |(_, placed): &&(LogId, Placed)| {
        wanted += placed.run.len as usize;
        wanted <= space
    };
    runs.truncate(runs.iter().take_while(fits).count().max(1));
    let size: usize = runs.iter().map(|(_, placed)| placed.run.len as usize).sum();
    if !job.is_inline && size > upkeep.bucket.upload_max() {
        return Ok(false);
    }
    // Several jobs at a time could wait for the memory of the spare buffer.
    let may_keep = upkeep.limits.merges == 1 && upkeep.cleaning.reserved.bytes() == 0;
    let kept = spare.lock().take().filter(|(buffer, _)| may_keep && buffer.capacity() >= size);
    let (buffer, memory) = match kept {
        Some((buffer, memory)) => (buffer, Some(memory)),
        None => {
            let memory = upkeep.merging.reserve(size.min(space)).await;
            (BytesMut::zeroed(size), memory)
        }
    };
    let mut directory = Directory::default();
    {
        // Earlier jobs of the plan took time. Meanwhile, logs may have moved, or have dropped runs.
        let state = upkeep.state.read();
        runs.retain(|(log, placed)| {
            let is_there = |content: &Content| content.runs_after(placed.run.base).next() == Some(placed);
            state.epoch(*log).is_some() && state.logs.get(*log).is_some_and(is_there)
        });
        // If another owner has merged some of them meanwhile, a segment of the rest would have a gap.
        if job.is_segment {
            let first =
                runs.first().and_then(|(log, _)| state.logs.get(*log)).into_iter().flat_map(|it| &it.runs);
            runs.truncate(
                runs.iter().zip(first).take_while(|((_, planned), first)| planned == *first).count(),
            );
        }
        for (log, last) in runs.chunk_by(|a, b| a.0 == b.0).filter_map(<[_]>::last) {
            logs.extend(match job.is_segment {
                true => Snapshot::of(&state, *log),
                false => Snapshot::for_merge(&state, *log, last.run.next),
            });
        }
        for (_, placed) in &runs {
            written_at = state
                .logs
                .objects()
                .get(placed.object)
                .map_or(written_at, |it| it.written_at.min(written_at));
        }
        if let (true, Some((log, last))) = (job.is_segment, runs.last()) {
            let aborted = state.logs.get(*log).into_iter().flat_map(|content| &content.aborted);
            directory.aborted.extend(aborted.take_while(|aborted| aborted.last < last.run.next));
        }
    }
    let (Some(&(log, first)), Some(&(_, last))) = (runs.first(), runs.last()) else { return Ok(false) };
    // While the bucket fails, the jobs that need none must have their turn.
    let gathering = gather(upkeep, incarnation, &runs, buffer);
    let bytes =
        if job.is_inline { Some(gathering.await) } else { upkeep.bucket.unless_failing(gathering).await };
    let Some(bytes) = bytes.transpose()? else { return Ok(false) };
    for (log, placed) in &runs {
        let at = directory.size() as usize;
        directory.push_checked(*log, placed.run, &bytes[at..at + placed.run.len as usize]);
    }
    let id = incarnation.new_object();
    let encoded = directory.encode();
    let size = directory.size();
    let max_time = runs.iter().map(|(_, placed)| placed.run.max_time).max().unwrap_or(TimestampMs::NONE);
    let lifetime =
        if job.is_segment { upkeep.segment_lifetime(log, max_time) } else { upkeep.merged_lifetime() };
    let upload = || upkeep.bucket.put(id, [bytes.clone()].into_iter(), directory.crc(), &encoded, lifetime);
    if !job.is_inline
        && upkeep
            .bucket
            .unless_failing(upkeep.bucket.unless_refused(bytes.len(), upload()))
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
            written_at: upkeep.time.wall(),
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
    let is_saved = save(&upkeep.state, &upkeep.cache, incarnation, logs, Some(addition)).await?;
    *spare.lock() = bytes.try_into_mut().ok().zip(memory).filter(|_| may_keep);
    if is_saved {
        upkeep.state.counters.merged_bytes.add(size.into());
    } else if !job.is_inline {
        incarnation.meta.mark_dead(vec![id]).await?;
    }
    Ok(is_saved)
}

/// The checked bytes of these runs, one after the other. Notes all runs that are missing or damaged.
async fn gather(
    upkeep: &Upkeep,
    incarnation: &Incarnation,
    runs: &[(LogId, Placed)],
    mut bytes: BytesMut,
) -> Result<Bytes, FetchError> {
    bytes.resize(runs.iter().map(|(_, placed)| placed.run.len as usize).sum(), 0);
    let mut missing: BTreeMap<(ObjectId, u32), (LogId, Placed, usize)> = BTreeMap::new();
    let mut at = 0;
    for (log, placed) in runs {
        match upkeep.cache.run(placed) {
            Some(run) => bytes[at..at + run.len()].copy_from_slice(&run),
            None => drop(missing.insert((placed.object, placed.run.at), (*log, *placed, at))),
        }
        at += placed.run.len as usize;
    }
    let known = missing.values().filter_map(|(log, placed, _)| {
        upkeep
            .reader
            .suspects
            .check(*log, placed.run.base)
            .inspect_err(|_| upkeep.state.note_damage(placed))
            .err()
    });
    known.last().map_or(Ok(()), Err)?;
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
        let memory = upkeep.bucket.reserve(download.range.len()).await;
        let Placed { object, is_inline, .. } = download.first;
        let part = upkeep.bucket.download(incarnation, object, is_inline, download.range.clone()).await;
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
                    upkeep.reader.suspects.add(log, placed.run.next.plus(-1));
                    upkeep.state.note_damage(&placed);
                    damage = Some(FetchError::damaged(&placed));
                }
            }
        }
    }
    damage.map_or_else(|| Ok(bytes.freeze()), Err)
}
