//! Joins the small segments of quiet logs, so that a replay needs few downloads. Their batches do not change.
//!
//! A *group* is a series of neighbours that may become one segment. The last group of a log still grows, so a segment in it is joined
//! with all later ones only when that doubles its size. Earlier groups are joined whole. A group of n equal segments is therefore
//! copied about 1 + log2(n) / 2 times.
//!
//! The cleaner joins the segments of compacted logs itself.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use ottla_budget::as_own_holder;
use ottla_records::{LeaderEpoch, LogId, Offset, crc::crc32c};
use ottla_storage::LogSettings;
use tokio::time::sleep;

use super::{
    Upkeep,
    retention::expire_together,
    save::{Addition, save},
};
use crate::{
    bucket::{FetchError, decode_directory},
    format::Directory,
    incarnation::Incarnation,
    meta::{Lost, SegmentQuery, SegmentRow},
    state::Snapshot,
};

/// The most bytes of a joined segment. A larger one would save few downloads for its copies.
const JOINED_BYTES: usize = 1 << 20;
/// A joined segment has at most this share of `retention.bytes`, because retention deletes whole segments.
const RETENTION_SHARE: u64 = 16;
/// After each pause, this many logs get a visit. That limits the queries after a start.
const PAUSE: Duration = Duration::from_secs(1);
const LOGS_AT_ONCE: usize = 32;
/// How many segments a visit lists, and how many it downloads at a time.
const PAGE: usize = 256;
const DOWNLOADS: usize = 16;

/// The facts that decide a log's groups, besides its segments.
#[derive(Clone, Copy, PartialEq)]
struct Terms {
    epoch: LeaderEpoch,
    bytes_max: u32,
    segment_age: Duration,
    retention_age: Option<Duration>,
}

/// The outcome of a log's last visit.
#[derive(Clone, Copy)]
struct Visited {
    terms: Terms,
    /// The base of its last group, and the end of the segments that the visit has seen.
    from: Offset,
    until: Offset,
}

/// Visits each log whose segments or settings have changed.
pub(super) async fn keep_joining(upkeep: &Upkeep, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    // A database charges for bytes, and not for requests.
    if upkeep.bucket.is_database() {
        return std::future::pending().await;
    }
    let mut visited = BTreeMap::<LogId, Visited>::new();
    let mut last = LogId(0);
    loop {
        sleep(PAUSE).await;
        for (log, mut progress) in due_logs(upkeep, &mut visited, last) {
            let cleaned = upkeep.cleaning.logs.lock().await;
            last = log;
            if !cleaned.contains(&log) && !upkeep.bucket.is_failing() {
                visit(upkeep, incarnation, log, &mut progress).await?;
                visited.insert(log, progress);
            }
        }
    }
}

/// The next logs after this one that need a visit. Forgets those that are gone.
fn due_logs(upkeep: &Upkeep, visited: &mut BTreeMap<LogId, Visited>, after: LogId) -> Vec<(LogId, Visited)> {
    let state = upkeep.state.read();
    visited.retain(|log, _| state.logs.get(*log).is_some());
    let (later, earlier) = (state.logs.all().range(LogId(after.0 + 1)..), state.logs.all().range(..=after));
    let due = later.chain(earlier).filter(|(_, it)| it.start < it.cut).filter_map(|(log, content)| {
        let terms = Terms::of(upkeep, state.epoch(*log)?, &state.open.get(*log)?.settings.lock())?;
        let known = visited.get(log).filter(|it| it.terms == terms).copied();
        let known = known.unwrap_or(Visited { terms, from: content.start, until: content.start });
        let from = known.from.max(content.start);
        (known.until < content.cut).then_some((*log, Visited { terms, from, until: content.cut }))
    });
    due.take(LOGS_AT_ONCE).collect()
}

impl Terms {
    /// `None` for a compacted log.
    fn of(upkeep: &Upkeep, epoch: LeaderEpoch, settings: &LogSettings) -> Option<Self> {
        let LogSettings { segment_age, retention_age, retention_bytes, segment_bytes, .. } = *settings;
        // A round of compaction leaves an eighth of the memory, and merges need some of that.
        let limits = [upkeep.limits.merging / 16, upkeep.limits.merged, upkeep.bucket.upload_max() / 2];
        let bytes_max = (limits.into_iter().fold(JOINED_BYTES, usize::min) as u64)
            .min(retention_bytes.map_or(u64::MAX, |bytes| bytes / RETENTION_SHARE))
            .min(segment_bytes.into()) as u32;
        settings.compaction.is_none().then_some(Self { epoch, bytes_max, segment_age, retention_age })
    }

    /// The length of the group with which these segments begin.
    fn group_len(&self, rows: &[SegmentRow]) -> usize {
        let first = &rows[0];
        let mut bytes = u64::from(rows[0].size);
        let belongs = |pair: &&[SegmentRow]| {
            let previous = &pair[0];
            let row = &pair[1];
            bytes += u64::from(row.size);
            previous.end == row.base
                && bytes <= self.bytes_max.into()
                // A segment that compaction wrote has no aborted records, and its readers rely on that.
                && first.clean_end.or(row.clean_end).is_none()
                // A segment without timestamps expires by the time of its writing.
                && (first.max_time.0 < 0) == (row.max_time.0 < 0)
                && expire_together(first, row, self.retention_age)
                && u128::from(row.written_at.0.abs_diff(first.oldest_at.0)) <= self.segment_age.as_millis()
        };
        1 + rows.windows(2).take_while(belongs).count()
    }
}

/// Joins what is due in a page of a log's segments. After a failure, the log's next segment causes another attempt.
async fn visit(
    upkeep: &Upkeep,
    incarnation: &Incarnation,
    log: LogId,
    progress: &mut Visited,
) -> Result<(), Lost> {
    let mut rows = incarnation.meta.segments(&[SegmentQuery::after(log, progress.from)], PAGE).await?;
    let is_page_full = rows.len() == PAGE;
    let cut = progress.until;
    // A copy of deleted records would keep them longer. The memory may not know the newest segment yet.
    rows.retain(|row| row.base >= progress.from && row.end <= cut);
    if let Some(last) = rows.last().filter(|_| is_page_full) {
        progress.until = last.end;
    }
    let suspects = &upkeep.reader.suspects;
    rows.retain(|row| suspects.check(log, row.base).and(suspects.check_directory(row)).is_ok());
    let mut rest = &rows[..];
    while !rest.is_empty() {
        let mut group;
        (group, rest) = rest.split_at(progress.terms.group_len(rest));
        progress.from = group[0].base;
        if rest.is_empty() && !is_page_full {
            group = doubling_tail(group);
        }
        if group.len() < 2 {
            continue;
        }
        match join(upkeep, incarnation, progress.terms.epoch, group).await {
            Ok(true) => continue,
            Ok(false) => {}
            Err(FetchError::Lost(lost)) => return Err(lost),
            Err(FetchError::Invalid(object, _)) => {
                upkeep.state.counters.failed_merges.add(1);
                // The next visit begins behind the damage.
                if let Some(row) = group.iter().find(|row| row.object == object) {
                    suspects.add(log, row.base);
                    progress.from = row.end;
                    progress.until = row.end;
                }
                break;
            }
            Err(_) => upkeep.state.counters.failed_merges.add(1),
        }
        progress.until = if upkeep.bucket.is_failing() { progress.from } else { cut };
        break;
    }
    Ok(())
}

/// The longest end of a group whose first segment is at most half of it.
fn doubling_tail(mut group: &[SegmentRow]) -> &[SegmentRow] {
    let mut bytes: u64 = group.iter().map(|row| u64::from(row.size)).sum();
    while let [first, rest @ ..] = group
        && 2 * u64::from(first.size) > bytes
    {
        bytes -= u64::from(first.size);
        group = rest;
    }
    group
}

/// Replaces neighbours by one segment. Returns `false` if the log has moved, or the bucket takes no uploads.
async fn join(
    upkeep: &Upkeep,
    incarnation: &Incarnation,
    epoch: LeaderEpoch,
    rows: &[SegmentRow],
) -> Result<bool, FetchError> {
    let mut joined = rows[0];
    let log = rows[0].log;
    // While this memory is counted, merges shrink to the rest. The budget rounds up.
    let bytes: usize = rows.iter().map(|row| row.size as usize + row.directory_len as usize).sum();
    let bytes = bytes.next_multiple_of(1024).min(upkeep.merging.total());
    let _memory = (upkeep.cleaning.reserved.count(bytes), upkeep.merging.reserve(bytes).await);
    let mut directory = Directory::default();
    let mut batches = Vec::new();
    let downloads = Vec::from_iter(rows.iter().map(|row| as_own_holder(download(upkeep, incarnation, *row))));
    let mut parts = stream::iter(downloads).buffered(DOWNLOADS);
    for row in rows {
        let Some(part) = upkeep.bucket.unless_failing(parts.next()).await.flatten() else { return Ok(false) };
        let (bytes, own) = part?;
        own.runs.iter().for_each(|(_, run)| directory.push_checked(log, *run, &bytes[run.range()]));
        directory.aborted.extend(own.aborted);
        batches.push(bytes);
        joined.max_time = joined.max_time.max(row.max_time);
        joined.written_at = joined.written_at.max(row.written_at);
        joined.oldest_at = joined.oldest_at.min(row.oldest_at);
        joined.end = row.end;
    }
    let encoded = directory.encode();
    let row = SegmentRow {
        object: incarnation.new_object(),
        size: directory.size(),
        directory_len: encoded.len() as u32,
        has_aborted: !directory.aborted.is_empty(),
        ..joined
    };
    let bucket = &upkeep.bucket;
    let lifetime = upkeep.segment_lifetime(log, row.max_time);
    let upload = bucket.put(row.object, batches.into_iter(), directory.crc(), &encoded, lifetime);
    let uploaded = bucket.unless_failing(bucket.unless_refused(row.size as usize, upload)).await.flatten();
    let snapshot = {
        let state = upkeep.state.read();
        Snapshot::of(&state, log).filter(|_| state.epoch(log) == Some(epoch))
    };
    let is_saved = match uploaded.and(snapshot) {
        Some(snapshot) => {
            let addition = Some(Addition::Cleaned(log, vec![row]));
            save(&upkeep.state, &upkeep.cache, incarnation, vec![snapshot], addition).await?
        }
        None => false,
    };
    if is_saved {
        upkeep.state.counters.merged_bytes.add(row.size.into());
    } else {
        incarnation.meta.mark_dead(vec![row.object]).await?;
    }
    Ok(is_saved)
}

/// The checked batches of a segment and its directory, in one download.
async fn download(
    upkeep: &Upkeep,
    incarnation: &Incarnation,
    row: SegmentRow,
) -> Result<(Bytes, Directory), FetchError> {
    let size = row.size as usize;
    let mut bytes =
        upkeep.bucket.download(incarnation, row.object, false, 0..size + row.directory_len as usize).await?;
    let directory = decode_directory(row.object, row.size, &bytes.split_off(size))?;
    match directory.runs.iter().find(|(log, run)| *log != row.log || crc32c(&bytes[run.range()]) != run.crc) {
        Some((_, run)) => {
            Err(FetchError::Invalid(row.object, format!("has a damaged run at byte {}", run.at)))
        }
        None => Ok((bytes, directory)),
    }
}
