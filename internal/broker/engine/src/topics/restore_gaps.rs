//! Gives the logs their [gaps](ottla_storage::gaps). A single broker also writes them. In a cluster, the storage does that.
//!
//! Invariant: no record gets an offset of a listed gap, because readers skip it. So the list is stored first, and each start
//! completes the gaps that a crash has cut off.

use std::collections::HashSet;

use futures_util::future::try_join_all;
use ottla_records::{BatchHeader, LeaderEpoch, Offset, TimestampMs};
use ottla_storage::{
    AppendError, OffsetKey, OffsetRow, Produced, Stamp, StateStoreError, Storage,
    gaps::{StoredGaps, gap_batches, gaps_of, restore_gap, set_gaps},
};

use crate::{Env, Topics, consumers::visit_offsets};

/// The group in which `ottla mirror` commits the end of each copy.
const MIRROR_GROUP: &str = "ottla-mirror";
/// The last word of those commits says whether the mirror has ended. Mirrors up to release 0.6 write neither.
const MIRROR_RUNNING: &str = " running";
const MIRROR_STOPPED: &str = " stopped";
/// A running mirror renews its commits every ten minutes.
const MIRROR_PAUSE_MS_MAX: i64 = 900_000;

/// A restore that may have lost records.
#[derive(Clone, Copy, Debug)]
pub struct LossyRestore {
    /// The time of the data, if it is known.
    pub point: Option<TimestampMs>,
    /// A lower limit for `point`, if that is an estimate. All copies of the data agree on it.
    pub earliest: Option<TimestampMs>,
}

/// Lists a gap at the end of each log, unless a mirror was copying to it. The mirror copies the lost records to their old offsets again.
pub(crate) async fn add(env: &Env, topics: &Topics, restore: LossyRestore) -> Result<(), StateStoreError> {
    let now = env.clock.wall();
    let gap = restore_gap(restore.earliest.or(restore.point), now);
    let mirrored = mirrored_at(env, topics, restore.point.unwrap_or(now)).await?;
    let earlier = StoredGaps::load(env.storage.settings()).await?;
    let mut gaps = StoredGaps::default();
    for topic in topics.all() {
        for (partition, bounds) in topic.partitions.iter().map(|log| log.bounds()).enumerate() {
            let length = if mirrored.contains(&topic.offset_key(partition as i32)) { 0 } else { gap };
            gaps.add(&earlier, topic.id, partition, bounds.log_start..bounds.high_watermark, length);
        }
    }
    gaps.store(env.storage.settings(), 0).await.map(drop)
}

/// The partitions to which a mirror was copying at this time. Its commits outlast the move, after which producers write there.
async fn mirrored_at(
    env: &Env,
    topics: &Topics,
    time: TimestampMs,
) -> Result<HashSet<OffsetKey>, StateStoreError> {
    let is_copying = |commit: &&OffsetRow| {
        let log = topics.with_id(commit.key.topic).and_then(|it| it.partition(commit.key.partition.0));
        log.is_some_and(|log| shows_running_mirror(commit, log.bounds().high_watermark, time))
    };
    let mut partitions = HashSet::new();
    let add = |page: Vec<OffsetRow>| partitions.extend(page.iter().filter(is_copying).map(|it| it.key));
    visit_offsets(env.storage.groups(), MIRROR_GROUP, add).await?;
    Ok(partitions)
}

/// `end` is the end of the commit's log at that `time`.
fn shows_running_mirror(commit: &OffsetRow, end: Offset, time: TimestampMs) -> bool {
    let is_recent = time.0.saturating_sub(commit.committed_at.0) <= MIRROR_PAUSE_MS_MAX;
    match &commit.metadata {
        text if text.ends_with(MIRROR_STOPPED) => false,
        text if text.ends_with(MIRROR_RUNNING) => is_recent,
        // The mirror of an older release must be able to continue, as long as no producer has written.
        _ => is_recent || commit.offset >= end,
    }
}

/// Tells each log its listed gaps.
pub(crate) async fn load(storage: &dyn Storage, topics: &Topics) -> Result<(), StateStoreError> {
    let gaps = StoredGaps::load(storage.settings()).await?;
    for topic in topics.all() {
        for (partition, log) in topic.partitions.iter().enumerate() {
            set_gaps(&**log, gaps.get(topic.id, partition));
        }
    }
    Ok(())
}

/// Extends each log to the end of its last gap. Nothing else may append meanwhile.
pub(crate) async fn complete(storage: &dyn Storage, topics: &Topics) -> Result<(), AppendError> {
    let mut tickets = Vec::new();
    for log in topics.all().flat_map(|it| &it.partitions) {
        let end = gaps_of(&**log).ranges().last().map_or(0, |gap| gap.end);
        for bytes in gap_batches(log.bounds().high_watermark..Offset(end), LeaderEpoch::NONE) {
            let header = BatchHeader::parse(&bytes).expect("the batches of a gap have headers");
            // A view has a gap of its own.
            let batch = Produced { bytes, header, stamp: Stamp::Keep, order_view: None };
            tickets.push(storage.append_marker(log.clone(), batch));
        }
    }
    try_join_all(tickets).await.map(drop)
}

#[cfg(test)]
mod tests {
    use ottla_records::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn a_mirror_counts_as_running_while_it_says_so_and_renews_its_commit() {
        let is_running = |metadata: &str, end, minutes: i64| {
            let commit = OffsetRow {
                key: OffsetKey { topic: TopicId([1; 16]), partition: PartitionIndex(0) },
                topic_name: "t".into(),
                offset: Offset(5),
                leader_epoch: LeaderEpoch::NONE,
                metadata: metadata.into(),
                committed_at: TimestampMs(0),
                expires_at: None,
            };
            shows_running_mirror(&commit, Offset(end), TimestampMs(minutes * 60_000))
        };
        let cases =
            |metadata| [(5, 10), (9, 10), (5, 16), (9, 16)].map(|(end, age)| is_running(metadata, end, age));
        assert_eq!(cases("1 a 0 0:0 5 running"), [true, true, false, false]);
        assert_eq!(cases("1 a 0 0:0 5 stopped"), [false; 4]);
        assert_eq!(cases("1 a 0 0:0 5"), [true, true, true, false]);
    }
}
