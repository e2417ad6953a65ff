//! Tells logs which records retention must keep for the readers that their topics' settings name.
//!
//! A review in `lag/review/` reads the stored positions, and then releases the records before them. A position can move
//! back at any time. Its log then keeps everything until the next review, and a review that is running cannot undo that.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::{Buf, BufMut, Bytes};
use futures_util::future::join_all;
use ottla_records::{LogId, Offset, PartitionIndex, TopicId};
use ottla_storage::{Log, OffsetKey, PeerService};
use parking_lot::Mutex;

use crate::{Ownership, Topic, Topics};

/// The call that announces new positions. Each follows as a topic id, a partition and an offset.
pub(crate) const HOLD_CALL: &[u8] = b"hold ";
/// A frozen broker loses its partitions a little later.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct ReaderHolds(Mutex<Holds>);

#[derive(Default)]
struct Holds {
    /// The results of the last review. No log has released more.
    released: BTreeMap<LogId, Offset>,
    /// The lowest positions since the last review began.
    recent: BTreeMap<LogId, Offset>,
}

impl ReaderHolds {
    /// Keeps the records from a position on, if the topic waits for readers. The next review must find that position in the store.
    pub(crate) fn hold(&self, topic: &Topic, partition: i32, position: Offset) {
        let Some(log) = topic.partition(partition).filter(|_| topic.waits_for_readers()) else { return };
        let mut holds = self.0.lock();
        let recent = holds.recent.entry(log.id()).or_insert(position);
        *recent = position.min(*recent);
        // A change of the settings may have lowered the log's hold further, so only 0 is safe.
        if holds.released.get(&log.id()).is_none_or(|it| position < *it) {
            log.release_before(Offset::ZERO);
        }
    }

    /// Does that on all brokers, because any of them may lead the partitions soon.
    pub(crate) async fn hold_everywhere(
        &self,
        ownership: &Ownership,
        topics: &Topics,
        own_id: i32,
        positions: Vec<(OffsetKey, Offset)>,
    ) {
        let mut body = HOLD_CALL.to_vec();
        for (key, position) in positions {
            if let Some(topic) = topics.with_id(key.topic).filter(|it| it.waits_for_readers()) {
                self.hold(topic, key.partition.0, position);
                body.put_slice(&key.topic.0);
                body.put_i32(key.partition.0);
                body.put_i64(position.0);
            }
        }
        if body.len() > HOLD_CALL.len() {
            let body = Bytes::from(body);
            let view = ownership.view();
            let others = view.nodes.iter().map(|it| it.id).filter(|id| *id != own_id);
            let ask = |id| ownership.peers().ask(id, PeerService::Engine, body.clone(), CALL_TIMEOUT);
            join_all(Vec::from_iter(others.map(ask))).await;
        }
    }

    /// Follows a [`HOLD_CALL`].
    pub(crate) fn hold_for_peer(&self, topics: &Topics, mut body: &[u8]) {
        while let Some((key, position)) = next_position(&mut body) {
            if let Some(topic) = topics.with_id(key.topic) {
                self.hold(topic, key.partition.0, position);
            }
        }
    }

    /// A review calls this before it reads any position.
    pub(crate) fn begin_review(&self) {
        self.0.lock().recent = BTreeMap::new();
    }

    /// Ends a review, which has found the first offset that each log must keep.
    pub(crate) fn release(&self, found: Vec<(&Arc<dyn Log>, Offset)>) {
        let mut holds = self.0.lock();
        holds.released = BTreeMap::new();
        for (log, first) in found {
            let first = holds.recent.get(&log.id()).map_or(first, |it| first.min(*it)).max(Offset::ZERO);
            log.release_before(first);
            holds.released.insert(log.id(), first);
        }
    }
}

fn next_position(body: &mut &[u8]) -> Option<(OffsetKey, Offset)> {
    let topic = TopicId(body.try_get_u128().ok()?.to_be_bytes());
    let partition = PartitionIndex(body.try_get_i32().ok()?);
    Some((OffsetKey { topic, partition }, Offset(body.try_get_i64().ok()?)))
}
