//! Divides MQTT's share of the memory budget.
//!
//! | use | limit | beyond it |
//! |---|---|---|
//! | connections, sessions and subscriptions | 5/8 | new ones are refused |
//! | the cache of the index, and the table of parked filters | 3/32, fixed | |
//! | changes that the index has not taken yet | 1/16 | the follower waits |
//! | queues | up to 1/4 while that is free, and at least 1/16 | sessions read from the log later, and lose messages of QoS 0 |
//! | messages that wait to be sent | the rest up to 7/8, and at least 1/16 | they are read again when their turn comes |
//! | small messages while those exceed their limit | 1/64 | the same |
//!
//! The rest of the last eighth is for reading the log.

use std::{cell::Cell, ops::Deref, rc::Rc};

/// A use of memory.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Use {
    /// Connections, sessions and subscriptions.
    Clients,
    Index,
    Unindexed,
    Queues,
    Messages,
    /// Small messages, which must not wait until slow clients have taken large ones.
    Reserve,
}

/// Counts the bytes of each use. A clone shares the counts.
#[derive(Clone, Debug)]
pub(crate) struct Memory(Rc<Counts>);

#[derive(Debug)]
struct Counts {
    sixteenth: usize,
    used: [Cell<usize>; 6],
}

impl Memory {
    pub(crate) fn new(bytes: usize) -> Self {
        Self(Rc::new(Counts { sixteenth: bytes / 16, used: Default::default() }))
    }

    pub(crate) fn used(&self) -> usize {
        self.0.used.iter().map(Cell::get).sum()
    }

    /// The unit of the limits.
    pub(crate) fn sixteenth(&self) -> usize {
        self.0.sixteenth
    }

    /// Whether a use may grow by this much.
    pub(crate) fn has_room(&self, kind: Use, more: usize) -> bool {
        let of = |kind: Use| self.0.used[kind as usize].get();
        let fits = |bytes: usize, sixteenths: usize| bytes + more <= sixteenths * self.0.sixteenth;
        match kind {
            Use::Clients => fits(of(Use::Clients), 10),
            Use::Index => true,
            Use::Unindexed => fits(of(Use::Unindexed), 1),
            Use::Queues => {
                fits(of(Use::Queues), 1)
                    || (fits(of(Use::Queues), 4) && fits(self.used() - of(Use::Messages), 13))
            }
            Use::Messages => fits(self.used(), 14) || fits(of(Use::Messages), 1),
            Use::Reserve => of(Use::Reserve) + more <= self.0.sixteenth / 4,
        }
    }

    /// Whether the messages that wait to be sent exceed their limit.
    pub(crate) fn is_short(&self) -> bool {
        !self.has_room(Use::Messages, 0)
    }

    /// Shares a value that has this many bytes. They count whether they fit or not.
    pub(crate) fn share<T>(&self, kind: Use, bytes: usize, value: T) -> Rc<Counted<T>> {
        Rc::new(Counted { value, charge: self.charge(kind, bytes) })
    }

    /// Counts bytes, whether they fit or not.
    pub(crate) fn charge(&self, kind: Use, bytes: usize) -> Charge {
        let mut charge = Charge { memory: self.clone(), kind, bytes: 0 };
        charge.set(bytes);
        charge
    }
}

/// Bytes that count until this is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    memory: Memory,
    kind: Use,
    bytes: u32,
}

impl Charge {
    pub(crate) fn set(&mut self, bytes: usize) {
        let (used, bytes) =
            (&self.memory.0.used[self.kind as usize], u32::try_from(bytes).unwrap_or(u32::MAX));
        used.set(used.get() + bytes as usize - self.bytes as usize);
        self.bytes = bytes;
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes as usize
    }

    /// Counts `new` bytes instead of `old` ones.
    pub(crate) fn replace(&mut self, old: usize, new: usize) {
        self.set((self.bytes() + new).saturating_sub(old));
    }

    /// Moves its bytes to a new charge.
    pub(crate) fn take(&mut self) -> Self {
        Self { memory: self.memory.clone(), kind: self.kind, bytes: std::mem::take(&mut self.bytes) }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// A value whose memory counts.
#[derive(Debug)]
pub(crate) struct Counted<T> {
    value: T,
    charge: Charge,
}

impl<T> Counted<T> {
    pub(crate) fn kind(&self) -> Use {
        self.charge.kind
    }
}

impl<T> Deref for Counted<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}
