//! Decides what a read downloads besides its runs.
//!
//! | the runs are in | a download also takes |
//! |---|---|
//! | a row | the whole row |
//! | an object of several logs | the runs of the next logs, as far as such downloads have been of use |
//! | a segment | a *window* of the following runs, if there is memory for it. Otherwise the read may [wait for its turn](super::turns) |

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use ottla_storage::{
    ReadRequest,
    read_ahead::{ReadAheadWindow, guessed_bytes},
};

use super::{
    block::{Block, Kind},
    blocks::Blocks,
    turns::Turns,
};
use crate::runs::{Placed, Spot};

/// A download from an object of several logs grows to this size.
const SHARED_BYTES: usize = 256 << 10;
/// It takes at most this share of the allowance, so that the downloads of one read grow alike.
const ALLOWANCE_SHARES: usize = 16;
/// It also takes at most this share of the free memory. Many consumers would otherwise evict the runs of one another.
const MEMORY_SHARES: usize = 8;
const FIRST_ALLOWANCE: usize = 1 << 20;
const ALLOWANCE_MAX: usize = 8 << 20;
/// Consumers must get this many bytes for each byte that the cache takes from a consumer that is behind.
const BYTES_PER_RELEASED_BYTE: usize = 6;

/// The needs of a read.
#[derive(Clone, Copy)]
pub(crate) struct Demand<'a> {
    /// Consecutive runs of one log. The read needs the first `needed`, and a window may take the others.
    pub(crate) runs: &'a [Spot],
    pub(crate) needed: usize,
    pub(crate) request: ReadRequest,
    /// Whether the read itself comes later.
    pub(crate) is_announced: bool,
    /// Whether another attempt is cheap enough to wait for a window.
    pub(crate) may_wait: bool,
    /// Whether these are the newest runs of a followed log.
    pub(crate) is_followed_tail: bool,
}

/// The bytes that a consumer has got from one run of a replay's block.
pub(crate) struct Taken {
    pub(crate) block: Arc<Block>,
    /// The positions of the run and of the bytes in the object.
    pub(crate) run_at: usize,
    pub(crate) range: Range<usize>,
}

#[derive(Debug)]
pub(super) struct Downloads {
    pub(super) blocks: Blocks,
    pub(super) window: ReadAheadWindow,
    turns: Turns,
    /// The bytes that downloads may take from the runs of other logs. Each byte that consumers get from such a download adds one
    /// and a half. So consumers of scattered partitions download at most 2.5 times their bytes.
    allowance: usize,
    /// The bytes of released windows that reads have not made up for. They never exceed the memory of replays. So consumers that
    /// pause in turn do not keep evicting the windows of one another.
    released: usize,
}

impl Downloads {
    pub(super) fn new(bytes_max: usize, window_bytes: usize) -> Self {
        let mut blocks = Blocks::default();
        blocks.bytes_max = bytes_max;
        let window = ReadAheadWindow::new(bytes_max as u64, window_bytes as u64);
        Self { blocks, window, turns: Turns::default(), allowance: FIRST_ALLOWANCE, released: 0 }
    }

    /// The block for each of the first needed runs, and whether it is new. A read that must return a batch gets at least one.
    pub(super) fn arrange(&mut self, demand: Demand<'_>) -> Vec<(Arc<Block>, bool)> {
        self.measure_room();
        let mut blocks = Vec::<(Arc<Block>, bool)>::new();
        for (index, Spot { placed, .. }) in demand.runs[..demand.needed].iter().enumerate() {
            let last = blocks.last().map(|(block, _)| block);
            let (block, is_new) = match self.find(placed) {
                Some(block) => (block, false),
                None if last.is_some_and(|it| it.kind == Kind::Short) => break,
                None => {
                    let Some(block) = self.add(demand, index) else { break };
                    (block, true)
                }
            };
            // Otherwise the reads before the announced one could evict it.
            if demand.is_announced
                && !block.kind.is_live()
                && last.is_none_or(|it| !Arc::ptr_eq(it, &block))
                && (self.blocks.is_awaited(&block) || self.fits(block.range.len()))
            {
                self.blocks.keep_until(&block, placed.run.range().start + 1);
            }
            // An announcement counts at once, because a fetch starts hundreds of downloads before the first one ends.
            let len = placed.run.len as usize;
            if demand.is_announced
                && block.kind == Kind::Shared
                && block.announced_bytes.load(Relaxed) + len <= block.range.len()
            {
                block.announced_bytes.fetch_add(len, Relaxed);
                self.note_useful(len);
            }
            blocks.push((block, is_new));
        }
        blocks
    }

    pub(super) fn find(&self, placed: &Placed) -> Option<Arc<Block>> {
        let Range { start, end } = placed.run.range();
        self.blocks.find(placed.object, start, end)
    }

    /// Returns the new windows of waiting reads, for which there is memory now.
    pub(super) fn note_read(&mut self, taken: &[Taken]) -> Vec<Arc<Block>> {
        for Taken { block, run_at, range } in taken {
            self.blocks.note_read(block, range.end);
            self.turns.note_read(block.object, *run_at);
            self.released = self.released.saturating_sub(range.len() / BYTES_PER_RELEASED_BYTE);
            if block.kind == Kind::Shared {
                let counted = block.announced_bytes.load(Relaxed).min(range.len());
                block.announced_bytes.fetch_sub(counted, Relaxed);
                self.note_useful(range.len() - counted);
            }
        }
        self.measure_room();
        let mut windows = Vec::new();
        while let Some((object, range)) = self.turns.first()
            && self.has_room(&range)
        {
            self.turns.note_turn(object, range.start);
            if self.blocks.find(object, range.start, range.start + 1).is_none() {
                windows.push(self.add_window(Block::empty(object, range, Kind::Window)));
            }
        }
        windows
    }

    /// Adds a block that begins with this run of the demand.
    fn add(&mut self, demand: Demand<'_>, index: usize) -> Option<Arc<Block>> {
        let Spot { placed, object_size, is_in_segment } = demand.runs[index];
        let start = placed.run.range().start;
        let end = adjacent_end(&demand.runs[index..demand.needed], usize::MAX);
        let size = end.max(object_size as usize);
        let grown = (start + SHARED_BYTES).clamp(end, size);
        let (range, kind) = if placed.is_inline {
            (0..size, Kind::Row)
        } else if is_in_segment {
            return self.add_from_segment(demand, index, start..end);
        } else if demand.is_followed_tail {
            (start..grown, Kind::Followed)
        } else {
            let free = (self.window.bytes() as usize).saturating_sub(self.blocks.awaited_bytes());
            let share = (self.allowance / ALLOWANCE_SHARES).min(free / MEMORY_SHARES);
            // Only whole runs are of use, and the next ones probably have a similar length.
            let whole = share - share % (placed.run.len as usize).max(1);
            let next_block = self.blocks.next_start(placed.object, end).unwrap_or(size);
            let more = whole.min(grown.min(next_block) - end);
            if demand.is_announced && !self.fits(end + more - start) {
                return None;
            }
            self.allowance -= more;
            (start..end + more, Kind::Shared)
        };
        Some(self.blocks.list(Block::empty(placed.object, range, kind)))
    }

    fn add_from_segment(
        &mut self,
        demand: Demand<'_>,
        index: usize,
        needed: Range<usize>,
    ) -> Option<Arc<Block>> {
        let Demand { runs, request, is_announced, .. } = demand;
        let start = needed.start;
        let object = runs[index].placed.object;
        // A consumer that has read the previous run will probably go on. So will a fetch that enters a segment.
        let goes_on = match start.checked_sub(1) {
            Some(before) => self.blocks.find(object, before, start).is_some(),
            None => !request.at_least_one,
        };
        let guessed = if goes_on { u64::MAX } else { guessed_bytes(request.max_bytes) };
        let window_bytes = guessed.min(self.window.request_bytes()) as usize;
        let window = start..adjacent_end(&runs[index..], window_bytes).max(needed.end);
        let asked = needed.len().min(request.max_bytes);
        let saves_downloads = window.end > needed.end && 2 * window.len() >= 3 * asked;
        let is_first = index == 0 && request.at_least_one;
        // A read that cannot wait may use the memory that other windows leave free.
        let may_use_rest = is_first && !is_announced && saves_downloads && self.fits(window.len());
        if may_use_rest || ((goes_on || saves_downloads) && self.has_room(&window)) {
            return Some(self.add_window(Block::empty(object, window, Kind::Window)));
        }
        if demand.may_wait && saves_downloads && !is_first && self.turns.wait(object, window, is_announced) {
            return None;
        }
        // The cache could not keep the rest of a run for the next fetch. So the read ends with a whole one.
        let earlier: usize = runs[..index].iter().map(|it| it.placed.run.len as usize).sum();
        let is_short = !self.has_room(&needed) && earlier + needed.len() > request.max_bytes;
        let (range, kind) = if is_short {
            (start..adjacent_end(&runs[index..], request.max_bytes.saturating_sub(earlier)), Kind::Short)
        } else {
            (needed, Kind::Exact)
        };
        (!is_announced || self.fits(range.len())).then(|| self.blocks.list(Block::empty(object, range, kind)))
    }

    fn add_window(&mut self, block: Block) -> Arc<Block> {
        let block = self.blocks.list(block);
        self.blocks.keep_until(&block, block.range.end);
        block
    }

    fn note_useful(&mut self, bytes: usize) {
        self.allowance = (self.allowance + bytes * 3 / 2).min(ALLOWANCE_MAX);
    }

    fn measure_room(&mut self) {
        self.blocks.expire();
        self.window.set_memory(self.blocks.replay_bytes_max() as u64);
        // A consumer that is behind must not keep the memory from those that wait.
        while let Some(block) = self.blocks.unused_window(|used_at| self.turns.is_behind(used_at))
            && (self.released + block.range.len()) as u64 <= self.window.bytes()
        {
            self.released += block.range.len();
            self.blocks.release(&block);
        }
    }

    fn has_room(&self, window: &Range<usize>) -> bool {
        self.window.has_room(self.blocks.awaited_bytes() as u64, window.len() as u64)
    }

    /// Whether an announced read can have these bytes. It may use the memory that windows leave free.
    fn fits(&self, bytes: usize) -> bool {
        (self.blocks.awaited_bytes() + bytes) as u64 <= self.window.bytes()
    }
}

/// The end of the first run, or of those that follow it in its object within this many bytes from its start.
fn adjacent_end(runs: &[Spot], bytes_max: usize) -> usize {
    let first = runs[0].placed;
    let Range { start, mut end } = runs[0].placed.run.range();
    for Spot { placed, .. } in &runs[1..] {
        let next = placed.run.range();
        if placed.object != first.object || next.start != end || next.end - start > bytes_max {
            break;
        }
        end = next.end;
    }
    end
}
