//! Gives the logs their [gaps](ottla_storage::gaps). A single broker also writes them. In a cluster, the storage does that.
//!
//! Invariant: no record gets an offset of a listed gap, because readers skip it. So the list is stored first, and each start
//! completes the gaps that a crash has cut off.

use futures_util::future::try_join_all;
use ottla_records::{BatchHeader, LeaderEpoch, Offset};
use ottla_storage::{
    AppendError, Produced, Stamp, StateStoreError, Storage,
    gaps::{StoredGaps, gap_batches, gaps_of, set_gaps},
};

use crate::Topics;

/// Lists a gap of this length at the end of each log.
pub(crate) async fn add(storage: &dyn Storage, topics: &Topics, length: i64) -> Result<(), StateStoreError> {
    let earlier = StoredGaps::load(storage.settings()).await?;
    let mut gaps = StoredGaps::default();
    for topic in topics.all() {
        for (partition, bounds) in topic.partitions.iter().map(|log| log.bounds()).enumerate() {
            gaps.add(&earlier, topic.id, partition, bounds.log_start..bounds.high_watermark, length);
        }
    }
    gaps.store(storage.settings(), 0).await.map(drop)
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
