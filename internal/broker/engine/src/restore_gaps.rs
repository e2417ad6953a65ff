//! Gives the logs their [gaps](ottla_storage::gaps). A single broker also writes them. In a cluster, the storage does that.
//!
//! Invariant: no record gets an offset of a listed gap, because readers skip it. So the list is stored first, and each start
//! completes the gaps that a crash has cut off.

use std::collections::HashMap;

use futures_util::future::try_join_all;
use ottla_records::{BatchHeader, LeaderEpoch, Offset, TimestampMs};
use ottla_storage::{
    AppendError, Produced, Stamp, StateStoreError, Storage,
    gaps::{StoredGaps, gap_batches, gaps_of, restore_gap, set_gaps},
};

use crate::{Env, Topics, losses::offsets_of};

/// The group in which `ottla mirror` commits the end of each copy.
const MIRROR_GROUP: &str = "ottla-mirror";
/// A mirror counts as running for this long after a commit.
const MIRROR_PAUSE_MS_MAX: i64 = 300_000;

/// A restore that may have lost records.
#[derive(Clone, Copy, Debug)]
pub struct LossyRestore {
    /// The time of the data, if it is known.
    pub point: Option<TimestampMs>,
}

/// Lists a gap at the end of each log, unless a mirror writes the log. The mirror copies the lost records to their old offsets again.
pub(crate) async fn add(env: &Env, topics: &Topics, restore: LossyRestore) -> Result<(), StateStoreError> {
    let now = env.clock.wall();
    let running_since = restore.point.unwrap_or(now).0.saturating_sub(MIRROR_PAUSE_MS_MAX);
    let commits = offsets_of(env, MIRROR_GROUP).await?;
    let commits = HashMap::<_, _>::from_iter(commits.iter().map(|it| (it.key, it)));
    let earlier = StoredGaps::load(env.storage.settings()).await?;
    let mut gaps = StoredGaps::default();
    for topic in topics.all() {
        for (partition, bounds) in topic.partitions.iter().map(|log| log.bounds()).enumerate() {
            // The group can outlast the move.
            let is_mirrored = commits
                .get(&topic.offset_key(partition as i32))
                .is_some_and(|it| it.offset >= bounds.high_watermark || it.committed_at.0 >= running_since);
            let length = if is_mirrored { 0 } else { restore_gap(restore.point, now) };
            gaps.add(&earlier, topic.id, partition, bounds.log_start..bounds.high_watermark, length);
        }
    }
    gaps.store(env.storage.settings(), 0).await.map(drop)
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
