//! A part of an object in memory.

use std::{
    ops::Range,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, AtomicUsize},
    },
};

use bytes::Bytes;
use ottla_records::crc::crc32c;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use crate::{objects::ObjectId, rope::Rope, runs::Placed};

/// The memory for a block, besides its bytes.
const BLOCK_BYTES: usize = 384;

/// The origin of a block.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Kind {
    /// An object that this broker has written. It never left this process, so it needs no check.
    Fresh,
    /// An object in a row of the database.
    Row,
    /// New runs of logs that other brokers lead.
    Followed,
    /// Older runs of several logs.
    Shared,
    /// A part of a segment with read-ahead.
    Window,
    /// A part of a segment without it.
    Exact,
    /// The same, but it ends early because memory is short. A fetch ends with it.
    Short,
}

impl Kind {
    /// Whether consumers that keep up need it. The other kinds belong to replays.
    pub(crate) fn is_live(self) -> bool {
        matches!(self, Self::Fresh | Self::Row | Self::Followed)
    }
}

/// A part of an object.
#[derive(Debug)]
pub(crate) struct Block {
    pub(crate) object: ObjectId,
    pub(crate) range: Range<usize>,
    /// Empty while the download is under way.
    pub(crate) bytes: OnceCell<Rope>,
    pub(crate) kind: Kind,
    /// Its key in the lists of replayed blocks, or 0. This and the next two fields change only under the cache's lock.
    pub(super) last_use: AtomicU64,
    pub(super) is_loaded: AtomicBool,
    /// The bytes that announced reads have yet to take.
    pub(super) announced_bytes: AtomicUsize,
    /// The copies that readers may still hold, each with the range of its run.
    copies: Mutex<Vec<(Range<usize>, Weak<Bytes>)>>,
}

/// One reader's handle on a copy of a run.
struct SharedCopy(Arc<Bytes>);

impl AsRef<[u8]> for SharedCopy {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Block {
    pub(super) fn empty(object: ObjectId, range: Range<usize>, kind: Kind) -> Self {
        let (bytes, last_use, is_loaded, announced_bytes, copies) = Default::default();
        Self { object, range, bytes, kind, last_use, is_loaded, announced_bytes, copies }
    }

    pub(super) fn fresh(object: ObjectId, bytes: Rope) -> Self {
        let empty = Self::empty(object, 0..bytes.len(), Kind::Fresh);
        Self { bytes: bytes.into(), ..empty }
    }

    pub(super) fn memory(&self) -> usize {
        self.range.len() + BLOCK_BYTES
    }

    /// The bytes of a run. `None` if they are not loaded, or are damaged.
    pub(crate) fn run(&self, placed: &Placed) -> Option<Bytes> {
        let range = placed.run.range();
        let bytes =
            self.bytes.get()?.extract(range.start - self.range.start..range.end - self.range.start)?;
        (self.kind == Kind::Fresh || crc32c(&bytes) == placed.run.crc).then_some(bytes)
    }

    /// The same, but simultaneous readers share one copy. Hundreds of consumers can wait for one download, and the memory
    /// budget counts their records only when the network threads take them.
    pub(crate) fn shared_run(&self, placed: &Placed) -> Option<Bytes> {
        let range = placed.run.range();
        let mut copies = self.copies.lock();
        copies.retain(|(_, copy)| copy.strong_count() > 0);
        let copy = match copies.iter().find(|(it, _)| *it == range).and_then(|(_, copy)| copy.upgrade()) {
            Some(copy) => copy,
            None => {
                let copy = Arc::new(self.run(placed)?);
                copies.push((range, Arc::downgrade(&copy)));
                copy
            }
        };
        Some(Bytes::from_owner(SharedCopy(copy)))
    }
}
