//! Reads the logs of shards that this broker has claimed.
//!
//! A log's row has its state at some offset. The directories of objects have its runs, and notes on the batches since then.

use std::cmp::Reverse;

use futures_util::{StreamExt, stream};
use ottla_budget::as_own_holder;
use ottla_lean::{LeanSort, SortedMap};
use ottla_records::{LogId, TimestampMs, TimestampType};
use ottla_storage::{ProducerEntry, Shard, Tenure, conditions::Case};

use crate::{
    conditions::causes::NOT_LOADED,
    content::{Content, Placed},
    format::{Directory, LogState, Note},
    incarnation::Incarnation,
    log::fetch::{FetchError, decode_directory},
    meta::{LogRow, Lost, ObjectRow, ShardSet},
    objects::ObjectId,
    shared::{Shared, StorageState},
};

/// How many directories are downloaded at a time.
const DOWNLOADS: usize = 64;

/// A log's row, with its runs and notes from the directories.
struct Found {
    row: LogRow,
    state: LogState,
    runs: Vec<Placed>,
    /// Each note with the time of its object.
    notes: Vec<(Note, TimestampMs)>,
}

/// Loads shards and begins to serve them. Returns those that could not be read.
pub(super) async fn load(
    shared: &Shared,
    incarnation: &Incarnation,
    shards: ShardSet,
) -> Result<ShardSet, Lost> {
    let (mut loaded, mut logs) = (shards, SortedMap::new());
    let (mut after, mut failure) = (LogId(0), None);
    while let rows @ [.., last] = &incarnation.meta.logs(shards, after).await?[..] {
        after = last.id;
        for row in rows {
            match LogState::decode(&row.state) {
                Ok(state) => {
                    let row = LogRow { state: Default::default(), ..*row };
                    logs.insert(row.id, Found { row, state, runs: Vec::new(), notes: Vec::new() });
                }
                Err(error) => {
                    failure = Some(format!("the state of log {} cannot be read: {error}", row.id));
                    loaded = loaded.without(&[Shard::of_log(row.id)].into_iter().collect());
                }
            }
        }
    }
    let (mut objects, mut after) = (Vec::new(), ObjectId::default());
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
                Err(error) => (loaded, failure) = (loaded.without(&row.shards), Some(error.to_string())),
            }
            objects.push(ObjectRow { directory: None, ..row.clone() });
        }
    }
    if let Some(error) = failure {
        let detail =
            format!("{} shards cannot be loaded yet: {error}", shards.without(&loaded).iter().count());
        shared.conditions.raise(&NOT_LOADED, shared.with_check(Case::of_broker(&detail)));
    }

    // An object without runs here is dropped for all served shards, so its runs and its shards must appear together.
    let mut state = shared.state.lock();
    objects.iter().for_each(|row| state.add_object(row));
    let now = shared.time.now_for_age(state.producer_expiration);
    logs.into_values()
        .filter(|found| loaded.has_log(found.row.id))
        .for_each(|found| install(&mut state, found, now));
    for shard in loaded.iter() {
        state.shards[shard.index()].iter_mut().for_each(|hold| hold.tenure = Some(Tenure::new()));
        state.served.insert(shard);
    }
    drop(state);
    shared.view.send_modify(|_| ());
    shared.progress.notify_waiters();
    shared.to_verify.notify_one();
    Ok(shards.without(&loaded))
}

async fn directory(
    shared: &Shared,
    incarnation: &Incarnation,
    row: &ObjectRow,
) -> Result<Directory, FetchError> {
    match &row.directory {
        Some(copy) => decode_directory(row.id, row.size, copy),
        None => shared.download_directory(incarnation, row.id, row.size, row.directory_len).await,
    }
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
    Found { row, state: saved, mut runs, mut notes }: Found,
    now: TimestampMs,
) {
    let log = row.id;
    if runs.is_empty() && row.state_end.0 == 0 && row.start.0 == 0 {
        return;
    }
    // A merged run contains those that it has replaced. Their objects remain while they have other runs of the shard.
    runs.lean_sort_by_key(|placed| (placed.run.base, Reverse(placed.run.next), Reverse(placed.level)));
    runs.dedup_by(|later, kept| later.run.next <= kept.run.next);
    runs.shrink_to_fit();
    notes.lean_sort_by_key(|(note, _)| note.header.base_offset);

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
