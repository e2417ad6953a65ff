//! Keeps memory bounded: expires idle producers, and returns unused memory of the arena to the system.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use crate::{
    commit::{Control, WalInbox},
    wal::Arena,
};

/// How often idle producers are expired.
const EXPIRE_INTERVAL: Duration = Duration::from_secs(60);
/// After an idle minute, unused arena memory beyond this many bytes returns to the system.
const IDLE_ARENA: usize = 2 << 20;

/// Memory that needs regular care.
pub(crate) struct MemoryTrimmer {
    arena: Arena,
    inbox: Arc<WalInbox>,
    producer_max_age_ms: Arc<AtomicI64>,
    last_expiry: Duration,
    last_busy: Duration,
}

impl MemoryTrimmer {
    /// Expires producers that were silent for longer than `producer_max_age_ms`.
    pub(crate) fn new(arena: Arena, inbox: Arc<WalInbox>, producer_max_age_ms: Arc<AtomicI64>) -> Self {
        let last_expiry = Duration::ZERO;
        let last_busy = Duration::ZERO;
        Self { arena, inbox, producer_max_age_ms, last_expiry, last_busy }
    }

    /// Does what is due at `now`.
    pub(super) fn run(&mut self, now: Duration) {
        if now >= self.last_expiry + EXPIRE_INTERVAL {
            let max_age_ms = self.producer_max_age_ms.load(Ordering::Relaxed);
            self.inbox.send(Control::ExpireProducers { max_age_ms });
            self.last_expiry = now;
        }
        if self.arena.held() > 2 * IDLE_ARENA {
            self.last_busy = now;
        } else if now >= self.last_busy + Duration::from_secs(60) {
            self.arena.shrink(IDLE_ARENA);
            self.last_busy = now;
        }
    }
}
