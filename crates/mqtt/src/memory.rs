//! Divides MQTT's share of the memory budget.
//!
//! | use | limit | beyond it |
//! |---|---|---|
//! | clients and retained messages | 5/8 | new connections and subscriptions are refused |
//! | retained messages alone | 1/4 | new ones are refused |
//! | queues | 1/4 | sessions read from the log later, and lose messages of QoS 0 |
//! | messages that wait to be sent | the rest up to 7/8, and at least 1/16 | they are read again when their turn comes |
//!
//! The last eighth is for reading the log.

use std::{cell::Cell, ops::Deref, rc::Rc};

/// A use of memory.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Use {
    /// Connections, sessions and subscriptions.
    Clients,
    Retained,
    Queues,
    Messages,
}

/// Counts the bytes of each use. A clone shares the counts.
#[derive(Clone, Debug)]
pub(crate) struct Memory(Rc<Counts>);

#[derive(Debug)]
struct Counts {
    sixteenth: usize,
    used: [Cell<usize>; 4],
}

impl Memory {
    pub(crate) fn new(bytes: usize) -> Self {
        Self(Rc::new(Counts { sixteenth: bytes / 16, used: Default::default() }))
    }

    pub(crate) fn used(&self) -> usize {
        self.0.used.iter().map(Cell::get).sum()
    }

    /// Whether a use may grow by this much.
    pub(crate) fn has_room(&self, kind: Use, more: usize) -> bool {
        let of = |kind: Use| self.0.used[kind as usize].get();
        let fits = |bytes: usize, sixteenths: usize| bytes + more <= sixteenths * self.0.sixteenth;
        match kind {
            Use::Clients => fits(of(Use::Clients) + of(Use::Retained), 10),
            Use::Retained => fits(of(Use::Retained), 4) && self.has_room(Use::Clients, more),
            Use::Queues => fits(of(Use::Queues), 4),
            Use::Messages => fits(self.used(), 14) || fits(of(Use::Messages), 1),
        }
    }

    /// Whether the messages that wait to be sent exceed their limit.
    pub(crate) fn is_short(&self) -> bool {
        !self.has_room(Use::Messages, 0)
    }

    /// Whether a retained message that is in the log already may be kept. This allows more than [`has_room`](Self::has_room),
    /// because many of them can be acknowledged before the first one counts.
    pub(crate) fn may_retain(&self, bytes: usize) -> bool {
        bytes == 0 || self.0.used[Use::Retained as usize].get() + bytes <= 6 * self.0.sixteenth
    }

    /// Counts bytes, whether they fit or not.
    pub(crate) fn charge(&self, kind: Use, bytes: usize) -> Charge {
        let mut charge = Charge { memory: self.clone(), kind: kind.into(), bytes: 0 };
        charge.set(bytes);
        charge
    }
}

/// Bytes that count until this is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    memory: Memory,
    kind: Cell<Use>,
    bytes: u32,
}

impl Charge {
    pub(crate) fn set(&mut self, bytes: usize) {
        let (used, bytes) =
            (&self.memory.0.used[self.kind.get() as usize], u32::try_from(bytes).unwrap_or(u32::MAX));
        used.set(used.get() + bytes as usize - self.bytes as usize);
        self.bytes = bytes;
    }

    pub(crate) fn add(&mut self, bytes: usize) {
        self.set(self.bytes as usize + bytes);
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
    pub(crate) fn new(value: T, charge: Charge) -> Self {
        Self { value, charge }
    }

    /// Counts its memory for another use from now on.
    pub(crate) fn count_as(&self, kind: Use) {
        let (used, bytes) = (&self.charge.memory.0.used, self.charge.bytes as usize);
        used[self.charge.kind.replace(kind) as usize].update(|used| used - bytes);
        used[kind as usize].update(|used| used + bytes);
    }
}

impl<T> Deref for Counted<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}
