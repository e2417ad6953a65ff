//! Lets merging pass a damaged run. A log's segments have no gaps, so the run becomes a *stand-in*: a segment with the run's
//! entry and CRC, and with its damaged bytes or zeros. Readers of all releases take that for a damaged segment.
//!
//! Nothing is given up. The finding names the run's former object, which is therefore not deleted. If that object returns,
//! `damage` fills the stand-in.

use bytes::Bytes;
use ottla_records::{LogId, crc::crc32c};
use ottla_storage::{Clock, Shard};

use super::{
    Upkeep,
    damage::Examiner,
    save::{Addition, save},
};
use crate::{
    bucket::FetchError,
    format::{Directory, Finding, Run},
    incarnation::Incarnation,
    meta::{Lost, SegmentRow},
    runs::Placed,
    state::Snapshot,
};

/// The most stand-ins between two plans of merges.
const AT_ONCE: usize = 64;

/// Writes stand-ins for the logs whose runs pile up behind a damaged one. No merge may run meanwhile, because it could write
/// a segment with the same offsets.
pub(super) async fn pass_damage(upkeep: &Upkeep, incarnation: &Incarnation) -> Result<(), Lost> {
    for _ in 0..AT_ONCE {
        let Some((log, placed)) = next_due(upkeep) else { break };
        if !write(upkeep, incarnation, log, placed).await? {
            break;
        }
    }
    Ok(())
}

fn next_due(upkeep: &Upkeep) -> Option<(LogId, Placed)> {
    let state = upkeep.state.read();
    let is_tight = state.logs.objects().runs() > upkeep.limits.runs / 4;
    state.logs.all().iter().find_map(|(log, content)| {
        let first = content.runs.front()?;
        let is_due = (is_tight || content.run_bytes >= 2 * upkeep.limits.merged as u64)
            && state.logs.is_damaged(first)
            && first.run.base <= content.runs_start()
            && first.run.len as usize <= upkeep.bucket.upload_max()
            && state.epoch(*log).is_some();
        (is_due && !upkeep.bucket.is_failing()).then_some((*log, *first))
    })
}

/// Returns whether the run has become a segment.
async fn write(upkeep: &Upkeep, incarnation: &Incarnation, log: LogId, placed: Placed) -> Result<bool, Lost> {
    let Upkeep { state, bucket, .. } = upkeep;
    let Placed { object, is_inline, run, .. } = placed;
    // Otherwise the finding could end between the download and the new row.
    let mut examiner = Examiner::new(upkeep, incarnation).await?;
    let _memory = bucket.reserve(run.len as usize).await;
    let bytes =
        match bucket.unless_failing(bucket.download(incarnation, object, is_inline, run.range())).await {
            Some(Ok(bytes)) => bytes,
            Some(Err(FetchError::Invalid(..))) => {
                // A repair can still use the batches before the end of a short object.
                let rest = if is_inline { None } else { bucket.get(object, run.range()).await.ok() };
                let mut bytes = Vec::from(rest.unwrap_or_default());
                bytes.resize(run.len as usize, 0);
                Bytes::from(bytes)
            }
            Some(Err(FetchError::Lost(lost))) => return Err(lost),
            _ => return Ok(false),
        };
    let mut directory = Directory { runs: vec![(log, Run { at: 0, ..run })], ..Directory::default() };
    let (mut snapshot, oldest_at) = {
        let state = state.read();
        let content = state.logs.get(log).filter(|it| it.runs.front() == Some(&placed));
        let Some((content, snapshot)) = content.zip(Snapshot::of(&state, log)) else { return Ok(false) };
        directory.aborted.extend(content.aborted.iter().take_while(|it| it.last < run.next));
        (snapshot, state.logs.objects().get(object).map_or(upkeep.time.wall(), |it| it.written_at))
    };
    if !examiner.is_current(Shard::of_log(log)) {
        return Ok(false);
    }
    if crc32c(&bytes) != run.crc {
        let origin = (!is_inline).then_some((object, run.at));
        let detail = FetchError::damaged(&placed).to_string();
        examiner.note(Finding { log, offsets: run.base..run.next, is_directory: false, origin, detail });
        examiner.publish().await?;
    }
    let id = incarnation.new_object();
    let encoded = directory.encode();
    let upload =
        bucket.put(id, [bytes].into_iter(), None, &encoded, upkeep.segment_lifetime(log, run.max_time));
    let is_uploaded = bucket.unless_failing(bucket.unless_refused(run.len as usize, upload)).await.flatten();
    snapshot.row.cut = run.next;
    let segment = Addition::Segment(SegmentRow {
        log,
        base: run.base,
        end: run.next,
        object: id,
        size: run.len,
        directory_len: encoded.len() as u32,
        max_time: run.max_time,
        written_at: upkeep.time.wall(),
        has_aborted: !directory.aborted.is_empty(),
        oldest_at,
        clean_end: None,
        horizon: None,
    });
    let is_saved = is_uploaded.is_some()
        && save(state, &upkeep.cache, incarnation, vec![snapshot], Some(segment)).await?;
    if !is_saved {
        incarnation.meta.mark_dead(vec![id]).await?;
    }
    Ok(is_saved)
}
