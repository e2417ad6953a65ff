//! Finds blocks, counts their memory, and evicts them.
//!
//! | list | has | evicts first |
//! |---|---|---|
//! | live | the blocks of consumers that keep up | the oldest |
//! | awaited | the blocks that a replay has yet to read. They count from the start of their download | the longest unused, if there is no spare block |
//! | spare | the other blocks of replays | the longest unused |
//!
//! Either side may fill the cache while the other does not need it. Replays never take the last half from live blocks, because rows
//! fill more than a third before a merge reads them. Young live blocks keep up to three quarters.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use ottla_storage::read_ahead::ANNOUNCED_KEPT_FOR;
use tokio::time::Instant;

use super::block::{Block, Kind};
use crate::objects::ObjectId;

/// How many blocks before a run are tried. Blocks of one object can overlap.
const CANDIDATES: usize = 4;
/// A live block is young for this long.
const YOUNG_FOR: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Blocks {
    by_location: BTreeMap<(ObjectId, usize), Arc<Block>>,
    live: VecDeque<Live>,
    /// The memory of all blocks that were ever live.
    live_total: u64,
    awaited: BTreeMap<u64, Awaited>,
    spare: BTreeMap<u64, Arc<Block>>,
    uses: u64,
    live_bytes: usize,
    awaited_bytes: usize,
    spare_bytes: usize,
    pub(super) bytes_max: usize,
    /// The part of `bytes_max` that followed logs take.
    pub(super) followed_bytes: usize,
    /// The part that calls between brokers take.
    pub(super) call_bytes: usize,
}

#[derive(Debug)]
struct Live {
    block: Arc<Block>,
    added_at: Instant,
    total_before: u64,
}

#[derive(Debug)]
struct Awaited {
    block: Arc<Block>,
    /// The block becomes spare when a read reaches this position in the object.
    until: usize,
    used_at: Instant,
}

impl Blocks {
    pub(super) fn bytes(&self) -> usize {
        self.live_bytes + self.awaited_bytes + self.spare_bytes
    }

    pub(super) fn awaited_bytes(&self) -> usize {
        self.awaited_bytes
    }

    /// The memory that replays may use at present.
    pub(super) fn replay_bytes_max(&self) -> usize {
        let now = Instant::now();
        let size = self.size();
        let first_young = self.live.get(self.live.partition_point(|it| now >= it.added_at + YOUNG_FOR));
        let young = first_young.map_or(0, |it| (self.live_total - it.total_before) as usize);
        size - young.max(self.live_bytes.min(size / 2)).min(size / 4 * 3)
    }

    /// The block that has or will have the bytes from `start` to `end`.
    pub(super) fn find(&self, object: ObjectId, start: usize, end: usize) -> Option<Arc<Block>> {
        let before = self.by_location.range((object, 0)..=(object, start)).rev();
        before.take(CANDIDATES).map(|(_, block)| block).find(|block| block.range.end >= end).cloned()
    }

    /// The start of the first block that begins at this position or later.
    pub(super) fn next_start(&self, object: ObjectId, position: usize) -> Option<usize> {
        self.by_location.range((object, position)..=(object, usize::MAX)).next().map(|(_, it)| it.range.start)
    }

    /// Lets readers find a block. Its memory does not count yet.
    pub(super) fn list(&mut self, block: Block) -> Arc<Block> {
        let block = Arc::new(block);
        self.by_location.insert((block.object, block.range.start), block.clone());
        block
    }

    /// Counts a block that has its bytes now.
    pub(super) fn note_loaded(&mut self, block: &Arc<Block>) {
        block.is_loaded.store(true, Relaxed);
        if self.is_awaited(block) {
            // Its consumer could not have used it earlier.
            return self.keep_until(block, 0);
        }
        if !self.is_listed(block) {
            return;
        }
        if block.kind.is_live() {
            let added_at = Instant::now();
            let total_before = self.live_total;
            self.live.push_back(Live { block: block.clone(), added_at, total_before });
            self.live_total += block.memory() as u64;
            self.live_bytes += block.memory();
        } else {
            self.add_spare(block);
        }
        self.evict();
    }

    pub(super) fn is_awaited(&self, block: &Block) -> bool {
        self.awaited.contains_key(&block.last_use.load(Relaxed))
    }

    /// Keeps a replay's block until a read reaches this position, or a later one that it was kept for already.
    pub(super) fn keep_until(&mut self, block: &Arc<Block>, position: usize) {
        let until = self.take(block).unwrap_or(0).max(position);
        let key = self.next_use(block);
        self.awaited.insert(key, Awaited { block: block.clone(), until, used_at: Instant::now() });
        self.awaited_bytes += block.memory();
        self.evict();
    }

    /// Notes that a read has taken the bytes of a replay's block up to this position.
    pub(super) fn note_read(&mut self, block: &Arc<Block>, position: usize) {
        match self.take(block) {
            Some(until) if position < until => self.keep_until(block, until),
            Some(_) => self.add_spare(block),
            None => {}
        }
    }

    /// Stops waiting for consumers that have gone.
    pub(super) fn expire(&mut self) {
        let now = Instant::now();
        let old = self.awaited.values().take_while(|it| now >= it.used_at + ANNOUNCED_KEPT_FOR);
        for block in Vec::from_iter(old.filter_map(Awaited::loaded)) {
            self.release(&block);
        }
    }

    /// The loaded window that has been unused for longest, if the time of its last use passes this test.
    pub(super) fn unused_window(&self, is_old: impl Fn(Instant) -> bool) -> Option<Arc<Block>> {
        let old = self.awaited.values().take_while(|it| is_old(it.used_at));
        old.filter(|it| it.block.kind == Kind::Window).find_map(Awaited::loaded)
    }

    /// Makes an awaited block spare.
    pub(super) fn release(&mut self, block: &Arc<Block>) {
        self.take(block);
        self.add_spare(block);
    }

    /// Forgets a block. A live one counts until it is the oldest.
    pub(super) fn discard(&mut self, block: &Arc<Block>) {
        self.take(block);
        if self.is_listed(block) {
            self.by_location.remove(&(block.object, block.range.start));
        }
    }

    pub(super) fn evict(&mut self) {
        while self.bytes() > self.size() {
            let replays_exceed = self.awaited_bytes + self.spare_bytes > self.replay_bytes_max();
            let has_evicted =
                (replays_exceed && self.evict_replayed()) || self.evict_live() || self.evict_replayed();
            if !has_evicted {
                break;
            }
        }
    }

    fn evict_live(&mut self) -> bool {
        let Some(Live { block, .. }) = self.live.pop_front() else { return false };
        self.live_bytes -= block.memory();
        self.discard(&block);
        true
    }

    /// Evicting a download under way would free no memory.
    fn evict_replayed(&mut self) -> bool {
        let spare = self.spare.values().next().cloned();
        let block = spare.or_else(|| self.awaited.values().find_map(Awaited::loaded));
        block.inspect(|block| self.discard(block)).is_some()
    }

    fn size(&self) -> usize {
        self.bytes_max.saturating_sub(self.followed_bytes + self.call_bytes)
    }

    fn is_listed(&self, block: &Arc<Block>) -> bool {
        self.by_location.get(&(block.object, block.range.start)).is_some_and(|it| Arc::ptr_eq(it, block))
    }

    fn add_spare(&mut self, block: &Arc<Block>) {
        let key = self.next_use(block);
        self.spare.insert(key, block.clone());
        self.spare_bytes += block.memory();
    }

    fn next_use(&mut self, block: &Block) -> u64 {
        self.uses += 1;
        block.last_use.store(self.uses, Relaxed);
        self.uses
    }

    /// Takes a replay's block out of its list, if it is in one. Returns the position that it was kept for, or 0.
    fn take(&mut self, block: &Block) -> Option<usize> {
        let key = block.last_use.swap(0, Relaxed);
        if let Some(awaited) = self.awaited.remove(&key) {
            self.awaited_bytes -= block.memory();
            return Some(awaited.until);
        }
        self.spare.remove(&key)?;
        self.spare_bytes -= block.memory();
        Some(0)
    }
}

impl Awaited {
    fn loaded(&self) -> Option<Arc<Block>> {
        self.block.is_loaded.load(Relaxed).then(|| self.block.clone())
    }
}
