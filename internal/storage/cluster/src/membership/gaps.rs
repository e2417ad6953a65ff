//! Leaves a [gap](ottla_storage::gaps) at the end of each log after a restore, while no broker serves the logs. The target of a
//! mirror [gets its gap later](ottla_storage::mirroring).
//!
//! The batches come before the note that lists them, because readers skip a listed gap. An interrupted takeover begins again, and
//! leaves a second gap.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use ottla_records::{LeaderEpoch, LogId, Offset, TimestampMs};
use ottla_storage::{
    Clock, Shard, StateStoreError, TopicRow, TopicState,
    gaps::{StoredGaps, gap_batches, restore_gap},
    last_running_time,
    mirroring::{MirrorProgress, MirrorState},
};

use super::load;
use crate::{
    format::{Directory, Run},
    incarnation::Incarnation,
    membership::Member,
    meta::{Change, Lost, ObjectRow, ShardSet},
    state::FoundLog,
};

/// How many shards are read at a time.
const SHARDS_AT_ONCE: usize = 256;
/// The most logs in one object. Each takes at most 1 KB.
const LOGS_PER_OBJECT: usize = 500;

/// The offsets of a log, and the leader epoch of its last batch.
type LogEnd = (Range<Offset>, LeaderEpoch);

pub(super) async fn leave_gaps(member: &Member, incarnation: &Incarnation) -> Result<(), StateStoreError> {
    let stored_time = incarnation.meta.time().await?;
    let point = stored_time.and_then(|(_, stored)| Some(*last_running_time(&stored)?.start()));
    let length = restore_gap(point, member.time.wall());
    let ends = read_ends(member, incarnation).await?;
    let mut topics = member.stores.load().await?;
    topics.retain(|topic| topic.state == TopicState::Live);
    let postponed = postpone_for_mirrors(member, incarnation, &topics, &ends, length).await?;
    let mut skipping = Vec::from_iter(ends.iter());
    skipping.retain(|(log, _)| !postponed.contains(*log));
    for logs in skipping.chunks(LOGS_PER_OBJECT) {
        let object = object_with_gaps(incarnation, logs, length, member.time.wall());
        incarnation.meta.change(Change { object: Some(object), ..Change::default() }).await?;
        incarnation.meta.keep_alive().await?;
    }
    loop {
        let seen = incarnation.meta.versions().await?.settings;
        let earlier = StoredGaps::load(&*member.stores).await?;
        let mut gaps = StoredGaps::default();
        for topic in &topics {
            for (partition, log) in topic.logs.iter().enumerate() {
                if let Some((offsets, _)) = ends.get(log) {
                    let length = if postponed.contains(log) { 0 } else { length };
                    gaps.add(&earlier, topic.id, partition, offsets.clone(), length);
                }
            }
        }
        if gaps.store(&*member.stores, seen).await? {
            return Ok(());
        }
    }
}

/// Stores the gap's length with each target of a mirror. Returns the logs of these topics.
async fn postpone_for_mirrors(
    member: &Member,
    incarnation: &Incarnation,
    topics: &[TopicRow],
    ends: &BTreeMap<LogId, LogEnd>,
    length: i64,
) -> Result<BTreeSet<LogId>, StateStoreError> {
    let progress = MirrorProgress::load(&*member.stores).await?;
    let mut postponed = BTreeSet::new();
    for topic in topics {
        let has_only_copies =
            progress.covers(topic.id, topic.logs.iter().map(|log| Some(ends.get(log)?.0.end)));
        let Some(state) = MirrorState::of_stored(&topic.settings).after_restore(length, has_only_copies)
        else {
            continue;
        };
        let mut settings = topic.settings.clone();
        state.store_in(&mut settings);
        // All other brokers are fenced, so none has changed the topic.
        if member.stores.set_settings(topic.id, settings, u64::MAX).await? {
            postponed.extend(topic.logs.iter().copied());
        }
        incarnation.meta.keep_alive().await?;
    }
    Ok(postponed)
}

/// Leaves out the withheld logs. They need a repair, which leaves a gap too.
async fn read_ends(member: &Member, incarnation: &Incarnation) -> Result<BTreeMap<LogId, LogEnd>, Lost> {
    let mut ends = BTreeMap::new();
    for shards in Vec::from_iter(ShardSet::ALL.iter()).chunks(SHARDS_AT_ONCE) {
        let found = load::read(member, incarnation, shards.iter().copied().collect()).await?;
        if let Some(error) = found.failure {
            return Err(Lost(format!("the ends of the logs cannot be read: {error}").into()));
        }
        let known = found.logs.iter().filter(|(_, log)| log.withheld.is_none());
        incarnation.meta.keep_alive().await?;
        ends.extend(known.map(|(id, log)| (*id, end_of(log))));
    }
    Ok(ends)
}

fn end_of(FoundLog { row, state, runs, .. }: &FoundLog) -> LogEnd {
    let end = runs.iter().map(|it| it.run.next).fold(row.state_end.max(row.start).max(row.cut), Offset::max);
    let epochs = state.epochs.iter().map(|it| it.0).chain(runs.iter().map(|it| it.run.epoch));
    (row.start..end, epochs.fold(LeaderEpoch(0), LeaderEpoch::max))
}

fn object_with_gaps(
    incarnation: &Incarnation,
    logs: &[(&LogId, &LogEnd)],
    length: i64,
    now: TimestampMs,
) -> ObjectRow {
    let mut directory = Directory::default();
    let mut body = Vec::new();
    for &(&log, &(ref offsets, epoch)) in logs {
        let base = offsets.end;
        let next = offsets.end.plus(length);
        let bytes = Vec::from_iter(gap_batches(base..next, epoch)).concat();
        let run =
            Run { base, next, max_time: TimestampMs::NONE, epoch, at: 0, len: bytes.len() as u32, crc: 0 };
        directory.push(log, run, &bytes);
        body.extend(bytes);
    }
    let encoded = directory.encode();
    ObjectRow {
        id: incarnation.new_object(),
        level: 1,
        size: directory.size(),
        written_at: now,
        shards: logs.iter().map(|(log, _)| Shard::of_log(**log)).collect(),
        directory_len: encoded.len() as u32,
        directory: Some(encoded),
        body: Some(body.into()),
    }
}
