//! Gives the logs their [gaps](ottla_storage::gaps). A single broker also writes them. In a cluster, the storage does that.
//! The target of a mirror [gets its gap later](ottla_storage::mirroring), from the controller.
//!
//! Invariant: no record gets an offset of a listed gap, because readers skip it. So a start stores the list first, and
//! completes the gaps that a crash has cut off. A running broker lists only the offsets that it has appended.

use std::{ops::Range, sync::Arc};

use futures_util::future::try_join_all;
use ottla_records::{BatchHeader, LeaderEpoch, Offset, TimestampMs};
use ottla_storage::{
    AppendError, Log, Produced, Stamp, StateStoreError, Storage,
    gaps::{Gaps, StoredGaps, gap_batches, gaps_of, restore_gap, set_gaps},
    mirroring::MirrorProgress,
};

use crate::{Catalog, Env, Topic, Topics};

/// A restore that may have lost records.
#[derive(Clone, Copy, Debug)]
pub struct LossyRestore {
    /// The time of the data, if it is known.
    pub point: Option<TimestampMs>,
    /// A lower limit for `point`, if that is an estimate. All copies of the data agree on it.
    pub earliest: Option<TimestampMs>,
}

/// Lists a gap at the end of each log. The target of a mirror only stores the gap's length.
pub(crate) async fn add(env: &Env, catalog: &Catalog, restore: LossyRestore) -> Result<(), StateStoreError> {
    let gap = restore_gap(restore.earliest.or(restore.point), env.clock.wall());
    let progress = MirrorProgress::load(env.storage.groups()).await?;
    let earlier = StoredGaps::load(env.storage.settings()).await?;
    let mut gaps = StoredGaps::default();
    let topics = Vec::from_iter(catalog.topics().all().cloned());
    for topic in &topics {
        let has_only_copies =
            progress.covers(topic.id, topic.partitions.iter().map(|log| Some(log.bounds().high_watermark)));
        let is_postponed = match topic.given.mirror_state().after_restore(gap, has_only_copies) {
            Some(state) => catalog.set_mirror_state(topic, state).await?,
            None => false,
        };
        let length = if is_postponed { 0 } else { gap };
        for (partition, bounds) in topic.partitions.iter().map(|log| log.bounds()).enumerate() {
            gaps.add(&earlier, topic.id, partition, bounds.log_start..bounds.high_watermark, length);
        }
    }
    gaps.store(env.storage.settings(), 0).await.map(drop)
}

/// Appends a gap of this length to each log of a topic that is being served. Returns the skipped offsets of each partition.
pub(crate) async fn append(
    storage: &dyn Storage,
    topic: &Topic,
    length: i64,
) -> Result<Vec<Gaps>, AppendError> {
    let mut appends = Vec::new();
    for log in &topic.partitions {
        appends.push(append_to(storage, log.clone(), length));
    }
    try_join_all(appends).await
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
        for batch in batches(log.bounds().high_watermark..Offset(end)) {
            tickets.push(storage.append_marker(log.clone(), batch));
        }
    }
    try_join_all(tickets).await.map(drop)
}

/// Other batches may land between those of the gap, so each result tells which offsets are skipped.
async fn append_to(storage: &dyn Storage, log: Arc<dyn Log>, length: i64) -> Result<Gaps, AppendError> {
    let mut skipped = Vec::new();
    for batch in batches(Offset(0)..Offset(length)) {
        let count = i64::from(batch.header.last_offset_delta) + 1;
        let start = storage.append_marker(log.clone(), batch).await?.base_offset.0;
        skipped.push(start..start + count);
    }
    Ok(Gaps::from_iter(skipped))
}

fn batches(offsets: Range<Offset>) -> Vec<Produced> {
    Vec::from_iter(gap_batches(offsets, LeaderEpoch::NONE).map(|bytes| {
        let header = BatchHeader::parse(&bytes).expect("the batches of a gap have headers");
        // A view has a gap of its own.
        Produced { bytes, header, stamp: Stamp::Keep, order_view: None }
    }))
}
