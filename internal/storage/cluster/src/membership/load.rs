//! Reads the logs of shards that this broker has claimed.
//!
//! A log's row has its state at some offset. The directories of objects have its runs, and notes on the batches since then.
//! Rows have copies of the directories, so a missing object does not hinder a load. But versions up to 0.3.0 stored no long
//! copies. If such an object is unreadable, the broker *withholds* the logs that may be in it: it could use their offsets twice.

use std::{convert::Infallible, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use ottla_budget::as_own_holder;
use ottla_lean::{LeanSort, SortedMap};
use ottla_records::{LogId, TimestampMs, TimestampType};
use ottla_storage::{ProducerEntry, Shard, Tenure, conditions::Case};
use tokio::time::sleep;

use crate::{
    conditions::causes::NOT_LOADED,
    content::{Content, Placed, remove_replaced},
    format::{Directory, LogState, Note},
    incarnation::Incarnation,
    log::fetch::{FetchError, decode_directory},
    meta::{LogRow, Lost, ObjectRow, ShardSet},
    objects::ObjectId,
    shared::{Shared, StorageState, Withheld},
};

/// How many directories are downloaded at a time.
const DOWNLOADS: usize = 64;
/// The pause before withheld logs are read again.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// The subject of the case for withheld logs.
const WITHHELD: &str = "damage";

/// A log's row, with its runs and notes from the directories.
struct Found {
    row: LogRow,
    state: LogState,
    runs: Vec<Placed>,
    /// Each note with the time of its object.
    notes: Vec<(Note, TimestampMs)>,
    /// Set if its state or a directory is unreadable.
    withheld: Option<Withheld>,
}

/// The logs and objects of some shards.
struct FoundShards {
    logs: SortedMap<LogId, Found>,
    /// The rows without their directories.
    objects: Vec<ObjectRow>,
    /// The shards for which the bucket has answered, and its error for the others.
    loaded: ShardSet,
    failure: Option<FetchError>,
}

/// Loads shards and begins to serve them. Returns those that could not be read.
pub(super) async fn load(
    shared: &Shared,
    incarnation: &Incarnation,
    shards: ShardSet,
) -> Result<ShardSet, Lost> {
    let FoundShards { logs, objects, loaded, failure } = read(shared, incarnation, shards).await?;
    if let Some(error) = failure {
        let detail =
            format!("{} shards cannot be loaded yet: {error}", shards.without(&loaded).iter().count());
        shared.conditions.raise(&NOT_LOADED, shared.with_check(Case::of_broker(&detail)));
    }

    // An object without runs here is dropped for all served shards, so its runs and its shards must appear together.
    let mut state = shared.state.lock();
    for shard in loaded.iter() {
        state.shards[shard.index()].iter_mut().for_each(|hold| hold.tenure = Some(Tenure::new()));
        state.served.insert(shard);
    }
    for row in &objects {
        state.add_object(row);
        let foreign_bytes = if row.shards.without(&state.served).is_empty() { 0 } else { row.size };
        state.objects.entry(row.id).and_modify(|object| object.foreign_bytes = foreign_bytes);
    }
    let now = shared.time.now_for_age(state.producer_expiration);
    logs.into_values()
        .filter(|found| loaded.has_log(found.row.id))
        .for_each(|found| install(&mut state, found, now));
    drop(state);
    announce(shared);
    Ok(shards.without(&loaded))
}

/// Serves the withheld logs as soon as they can be read.
pub(super) async fn retry_withheld(shared: &Shared, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    let epoch = |state: &StorageState, log| state.served(Shard::of_log(log)).map(|hold| hold.epoch);
    loop {
        sleep(RETRY_PAUSE).await;
        report_withheld(shared);
        let withheld = {
            let state = shared.state.lock();
            Vec::from_iter(state.withheld.keys().filter_map(|log| Some((*log, epoch(&state, *log)?))))
        };
        if withheld.is_empty() {
            continue;
        }
        let shards = withheld.iter().map(|(log, _)| Shard::of_log(*log)).collect();
        // The logs have kept their objects registered.
        let FoundShards { mut logs, loaded, .. } = read(shared, incarnation, shards).await?;
        {
            let mut state = shared.state.lock();
            let now = shared.time.now_for_age(state.producer_expiration);
            for (log, earlier) in withheld.into_iter().filter(|(log, _)| loaded.has_log(*log)) {
                if epoch(&state, log) == Some(earlier) && state.stop_withholding(log) {
                    match logs.remove(&log) {
                        Some(found) => install(&mut state, found, now),
                        None => state.delete_log(log),
                    }
                }
            }
            state.outbox.send();
        }
        announce(shared);
    }
}

fn announce(shared: &Shared) {
    report_withheld(shared);
    shared.view.send_modify(|_| ());
    shared.progress.notify_waiters();
    shared.to_verify.notify_one();
}

fn report_withheld(shared: &Shared) {
    let detail = {
        let all = &shared.state.lock().withheld;
        all.values().next().map(|first| format!("{} of them wait, because {}", all.len(), first.why))
    };
    match detail {
        Some(detail) => shared.conditions.raise(&NOT_LOADED, shared.with_check(Case::new(WITHHELD, &detail))),
        None => shared.conditions.clear(&NOT_LOADED, WITHHELD),
    }
}

async fn read(shared: &Shared, incarnation: &Incarnation, shards: ShardSet) -> Result<FoundShards, Lost> {
    let (mut logs, mut after) = (SortedMap::new(), LogId(0));
    while let rows @ [.., last] = &incarnation.meta.logs(shards, after).await?[..] {
        after = last.id;
        for row in rows {
            let state = LogState::decode(&row.state);
            let withheld = state.as_ref().err().map(|error| Withheld {
                objects: Vec::new(),
                why: format!("the state of log {} cannot be read: {error}", row.id).into(),
            });
            let (row, state) = (LogRow { state: Default::default(), ..*row }, state.unwrap_or_default());
            logs.insert(row.id, Found { row, state, runs: Vec::new(), notes: Vec::new(), withheld });
        }
    }
    let (mut objects, mut after) = (Vec::new(), ObjectId::default());
    let (mut loaded, mut failure) = (shards, None);
    while let rows @ [.., last] = &incarnation.meta.objects(shards, after).await?[..] {
        after = last.id;
        let reads = Vec::from_iter(
            rows.iter()
                .map(|row| as_own_holder(async move { (row, directory(shared, incarnation, row).await) })),
        );
        let mut directories = stream::iter(reads).buffered(DOWNLOADS);
        while let Some((row, directory)) = directories.next().await {
            match directory {
                Ok(directory) => distribute(&mut logs, row, directory),
                Err(FetchError::Lost(lost)) => return Err(lost),
                Err(error @ FetchError::Invalid(..)) => {
                    withhold_logs(incarnation, &mut logs, row, error.to_string().into()).await?;
                }
                Err(error) => (loaded, failure) = (loaded.without(&row.shards), Some(error)),
            }
            objects.push(ObjectRow { directory: None, ..row.clone() });
        }
    }
    Ok(FoundShards { logs, objects, loaded, failure })
}

async fn directory(
    shared: &Shared,
    incarnation: &Incarnation,
    row: &ObjectRow,
) -> Result<Directory, FetchError> {
    match row.directory.as_ref().map(|copy| decode_directory(row.id, row.size, copy)) {
        Some(copy) if copy.is_ok() || row.body.is_some() => copy,
        _ => shared.download_directory(incarnation, row.id, row.size, row.directory_len).await,
    }
}

/// Marks the logs that may have runs in an object whose directory is unreadable.
async fn withhold_logs(
    incarnation: &Incarnation,
    logs: &mut SortedMap<LogId, Found>,
    row: &ObjectRow,
    why: Arc<str>,
) -> Result<(), Lost> {
    let last_log = incarnation.meta.last_log_in(row.id).await?;
    if last_log.is_none() {
        incarnation.meta.note_unreadable(row.id).await?;
    }
    for found in logs.values_mut().filter(|found| row.may_have(found.row.id, last_log)) {
        let withheld =
            found.withheld.get_or_insert_with(|| Withheld { objects: Vec::new(), why: why.clone() });
        withheld.objects.push(row.id);
    }
    Ok(())
}

/// Gives the runs and notes of an object to their logs. Those of other shards and of deleted logs are left out.
fn distribute(logs: &mut SortedMap<LogId, Found>, row: &ObjectRow, directory: Directory) {
    // Without its shard's bit, all runs of a log in this object were merged.
    let is_needed = |log: LogId| row.shards.has_log(log);
    for (log, run) in directory.runs.into_iter().filter(|(log, _)| is_needed(*log)) {
        if let Some(found) = logs.get_mut(&log).filter(|found| run.next > found.row.cut.max(found.row.start))
        {
            found.runs.push(Placed { object: row.id, is_inline: row.body.is_some(), level: row.level, run });
        }
    }
    for note in directory.notes.into_iter().filter(|note| is_needed(note.log)) {
        if let Some(found) =
            logs.get_mut(&note.log).filter(|found| note.header.base_offset >= found.row.state_end)
        {
            found.notes.push((note, row.written_at));
        }
    }
}

fn install(
    state: &mut StorageState,
    Found { row, state: saved, mut runs, mut notes, withheld }: Found,
    now: TimestampMs,
) {
    let log = row.id;
    if let Some(mut withheld) = withheld {
        withheld.objects.extend(runs.iter().map(|placed| placed.object));
        return state.withhold(log, withheld);
    }
    if runs.is_empty() && row.state_end.0 == 0 && row.start.0 == 0 {
        return;
    }
    remove_replaced(&mut runs);
    runs.shrink_to_fit();
    notes.lean_sort_by_key(|(note, _)| note.header.base_offset);
    // A repair copies the notes of the runs that it replaces.
    notes.dedup_by_key(|(note, _)| note.header.base_offset);

    let end = row.state_end.max(row.start).max(row.cut);
    let mut content = Content {
        end,
        next: end,
        segment_bytes: row.segment_bytes,
        run_bytes: runs.iter().map(|placed| u64::from(placed.run.len)).sum(),
        epochs: saved.epochs,
        open: saved.open.iter().copied().collect(),
        aborted: saved.aborted,
        ..Content::empty()
    };
    let age_max = i64::try_from(state.producer_expiration.as_millis()).unwrap_or(i64::MAX);
    let is_open = |entry: &ProducerEntry| saved.open.iter().any(|open| open.producer.id == entry.producer_id);
    let is_recent = |entry: &ProducerEntry| now.0.saturating_sub(entry.last_timestamp.0) <= age_max;
    state.producers.restore(
        saved
            .producers
            .into_iter()
            .filter(|entry| is_recent(entry) || is_open(entry))
            .map(|entry| (log, entry)),
        saved.open.iter().map(|open| (log, open.producer.id)),
    );
    for (note @ Note { header, .. }, written_at) in &notes {
        let append_time =
            (header.timestamp_type() == TimestampType::AppendTime).then_some(header.max_timestamp);
        state.producers.replay(log, header, header.base_offset, append_time, *written_at);
        state.producers.follow_transaction(log, header);
        content.follow(note);
    }
    for placed in &runs {
        state.count_run(placed);
        if placed.run.next > content.end {
            content.advance(&placed.run);
        }
    }
    content.trim(row.start, row.cut);
    content.runs = runs.into();
    state.logs.insert(log, content);
}
