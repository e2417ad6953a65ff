//! Counts the uses of MQTT's share of the memory budget. [`MqttPlan`] has their limits.
//!
//! | use | beyond its limit |
//! |---|---|
//! | connections, sessions and subscriptions | new ones are refused |
//! | changes that the index has not taken yet | the follower waits |
//! | queues | sessions read from the log later, and lose messages of QoS 0 |
//! | messages that wait to be sent | they are read again when their turn comes |

use std::{cell::Cell, ops::Deref, rc::Rc};

use ottla_budget::MqttPlan;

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
    plan: MqttPlan,
    used: [Cell<usize>; 6],
}

impl Memory {
    pub(crate) fn new(bytes: usize) -> Self {
        Self(Rc::new(Counts { plan: MqttPlan::of(bytes), used: Default::default() }))
    }

    pub(crate) fn used(&self) -> usize {
        self.0.used.iter().map(Cell::get).sum()
    }

    pub(crate) fn plan(&self) -> &MqttPlan {
        &self.0.plan
    }

    /// Whether a use may grow by this much.
    pub(crate) fn has_space(&self, kind: Use, more: usize) -> bool {
        let of = |kind: Use| self.0.used[kind as usize].get();
        let own = of(kind) + more;
        let plan = self.plan();
        match kind {
            Use::Clients => own <= plan.clients,
            Use::Index => true,
            Use::Unindexed => own <= plan.unindexed,
            Use::Queues | Use::Messages if own <= plan.guaranteed => true,
            Use::Queues => {
                own <= plan.queues && self.used() - of(Use::Messages) + more <= plan.without_messages
            }
            Use::Messages => self.used() + more <= plan.with_messages,
            Use::Reserve => own <= plan.small_messages,
        }
    }

    /// Whether the messages that wait to be sent exceed their limit.
    pub(crate) fn is_short(&self) -> bool {
        !self.has_space(Use::Messages, 0)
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
        let used = &self.memory.0.used[self.kind as usize];
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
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
