//! Reads the logs of shards that this broker has claimed.
//!
//! A log's row has its state at some offset. The directories of objects have its runs, and notes on the batches since then.
//! Rows have copies of the directories, so a missing object does not hinder a load. But old rows have no long
//! copies. If such an object is unreadable, the broker *withholds* the logs that may be in it: it could use their offsets twice.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use ottla_budget::as_own_holder;
use ottla_health::catalogue::PARTITIONS_NOT_LOADED;
use ottla_records::LogId;
use ottla_storage::{Shard, conditions::Case};
use tokio::time::sleep;

use crate::{
    bucket::{FetchError, decode_directory},
    format::{Directory, LogState},
    incarnation::Incarnation,
    membership::Member,
    meta::{LogRow, Lost, ObjectRow, ShardSet},
    objects::ObjectId,
    runs::Placed,
    state::{FoundLog, Withheld},
};

/// How many directories are downloaded at a time.
const DOWNLOADS: usize = 64;
/// The pause before withheld logs are read again.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// The subject of the case for withheld logs.
const WITHHELD: &str = "damage";

/// The logs and objects of some shards.
pub(super) struct FoundShards {
    pub(super) logs: BTreeMap<LogId, FoundLog>,
    /// The rows without their directories.
    objects: Vec<ObjectRow>,
    /// The shards for which the bucket has answered, and its error for the others.
    loaded: ShardSet,
    pub(super) failure: Option<FetchError>,
}

/// Loads shards and begins to serve them. Returns those that could not be read.
pub(super) async fn load(
    member: &Member,
    incarnation: &Incarnation,
    shards: ShardSet,
) -> Result<ShardSet, Lost> {
    let FoundShards { logs, objects, loaded, failure } = read(member, incarnation, shards).await?;
    if let Some(error) = failure {
        let detail =
            format!("{} shards cannot be loaded yet: {error}", shards.without(&loaded).iter().count());
        member.conditions.raise(&PARTITIONS_NOT_LOADED, member.bucket.with_check(Case::of_broker(&detail)));
    }
    member.state.serve(&loaded, &objects, logs, &member.time);
    report_withheld(member);
    Ok(shards.without(&loaded))
}

/// Serves the withheld logs as soon as they can be read.
pub(super) async fn retry_withheld(member: &Member, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    loop {
        sleep(RETRY_PAUSE).await;
        report_withheld(member);
        let withheld = {
            let state = member.state.read();
            Vec::from_iter(
                state
                    .logs
                    .withheld()
                    .keys()
                    .filter_map(|log| Some((*log, state.shards.epoch(Shard::of_log(*log))?))),
            )
        };
        if withheld.is_empty() {
            continue;
        }
        let shards = withheld.iter().map(|(log, _)| Shard::of_log(*log)).collect();
        let FoundShards { logs, objects, loaded, .. } = read(member, incarnation, shards).await?;
        let withheld = withheld.into_iter().filter(|(log, _)| loaded.has_log(*log));
        member.state.serve_withheld(withheld, &objects, logs, &member.time);
        report_withheld(member);
    }
}

fn report_withheld(member: &Member) {
    let detail = {
        let state = member.state.read();
        let all = state.logs.withheld();
        all.values().next().map(|first| format!("{} of them wait, because {}", all.len(), first.why))
    };
    match detail {
        Some(detail) => member
            .conditions
            .raise(&PARTITIONS_NOT_LOADED, member.bucket.with_check(Case::new(WITHHELD, &detail))),
        None => member.conditions.clear(&PARTITIONS_NOT_LOADED, WITHHELD),
    }
}

pub(super) async fn read(
    member: &Member,
    incarnation: &Incarnation,
    shards: ShardSet,
) -> Result<FoundShards, Lost> {
    let mut logs = BTreeMap::new();
    let mut after = LogId(0);
    while let rows @ [.., last] = &incarnation.meta.logs(shards, after).await?[..] {
        after = last.id;
        for row in rows {
            let state = LogState::decode(&row.state);
            let withheld = state.as_ref().err().map(|error| Withheld {
                objects: Vec::new(),
                why: format!("the state of log {} cannot be read: {error}", row.id).into(),
            });
            let row = LogRow { state: Default::default(), ..*row };
            let state = state.unwrap_or_default();
            logs.insert(row.id, FoundLog { row, state, runs: Vec::new(), notes: Vec::new(), withheld });
        }
    }
    let mut objects = Vec::new();
    let mut after = ObjectId::default();
    let mut loaded = shards;
    let mut failure = None;
    while let rows @ [.., last] = &incarnation.meta.objects(shards, after).await?[..] {
        after = last.id;
        let reads = Vec::from_iter(
            rows.iter()
                .map(|row| as_own_holder(async move { (row, directory(member, incarnation, row).await) })),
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
    member: &Member,
    incarnation: &Incarnation,
    row: &ObjectRow,
) -> Result<Directory, FetchError> {
    match row.directory.as_ref().map(|copy| decode_directory(row.id, row.size, copy)) {
        Some(copy) if copy.is_ok() || row.body.is_some() => copy,
        _ => member.bucket.download_directory(incarnation, row.id, row.size, row.directory_len).await,
    }
}

/// Marks the logs that may have runs in an object whose directory is unreadable.
async fn withhold_logs(
    incarnation: &Incarnation,
    logs: &mut BTreeMap<LogId, FoundLog>,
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
fn distribute(logs: &mut BTreeMap<LogId, FoundLog>, row: &ObjectRow, directory: Directory) {
    // Without its shard's bit, all runs of a log in this object were merged.
    let is_needed = |log: LogId| row.shards.has_log(log);
    for (log, run) in directory.runs.into_iter().filter(|(log, _)| is_needed(*log)) {
        if let Some(found) = logs.get_mut(&log).filter(|found| run.next > found.row.cut.max(found.row.start))
        {
            found.runs.push(Placed::in_row(row, run));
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
