//! The memory of connections, and the memory that a response takes before it is built.
//!
//! Records are counted when they are read. If they do not fit, a response keeps only where to read them again.

use std::sync::Arc;

use ottla_budget::{Budget, Headroom, MemoryPlan, Reservation};
use ottla_engine::{Broker, MemoryFor};
use ottla_network::{FrameMemory, Spool};

/// Up to this many bytes of a response are part of its connection's memory, and never wait.
pub(crate) const UNCOUNTED_BYTES: usize = 16 << 10;

/// The size of the only reservation that fits into [`Memory::oversized`].
pub(crate) const OVERSIZED_TOKEN: usize = 64;

/// The memory that all connections share.
#[derive(Clone, Debug)]
pub(crate) struct Memory {
    /// For request frames.
    pub(crate) frames: FrameMemory,
    /// For request frames that arrive slowly.
    pub(crate) spool: Spool,
    /// For the data that responses hold until it is written. Groups share this budget.
    pub(crate) responses: Budget,
    /// Only the response that holds this may be larger than its [reservation](Self::counted).
    pub(crate) oversized: Budget,
    /// The part of `responses` that converted records may hold. They cannot be dropped and read again.
    pub(crate) converted: Budget,
    /// For small responses without records, so that consumers cannot make them wait.
    pub(crate) small_responses: Budget,
    pub(crate) headroom: Headroom,
    pub(crate) plan: Arc<MemoryPlan>,
    /// The maximum size of a request, in bytes.
    pub(crate) request_bytes_max: usize,
    /// The maximum size of a batch, and of a request without records, in bytes.
    pub(crate) batch_bytes_max: usize,
}

impl Memory {
    /// Whether responses wait for memory, or will soon find none for their records.
    pub(crate) fn are_responses_short(&self) -> bool {
        self.responses.free() < self.plan.responses_low || self.headroom.is_short()
    }

    /// Whether a response may take this much besides its records, and leave enough for others.
    pub(crate) fn can_spare(&self, bytes: usize) -> bool {
        bytes <= self.counted(self.responses.free().saturating_sub(self.plan.responses_low))
            && !self.headroom.is_short()
    }

    /// Waits for the memory of converted records. The caller must hold no memory for responses. Records that exceed
    /// `converted` take all of it, so only one response at a time has such records.
    pub(crate) async fn reserve_converted(&self, bytes: usize) -> Option<[Reservation; 2]> {
        let converted = self.converted.reserve(bytes.min(self.converted.total())).await?;
        Some([converted, self.responses.reserve(self.counted(bytes)).await?])
    }

    /// Takes the memory of converted records, if it is free now.
    pub(crate) fn try_reserve_converted(&self, bytes: usize) -> Option<[Reservation; 2]> {
        let converted = self.converted.try_reserve(bytes.min(self.converted.total()))?;
        Some([converted, self.responses.try_reserve(self.counted(bytes))?])
    }

    /// The memory that a response of this size takes. Groups may hold three quarters of the share, so a response could wait
    /// for ever for more than the rest.
    fn counted(&self, bytes: usize) -> usize {
        bytes.min(self.plan.responses_headroom)
    }

    fn is_small(&self, bytes: usize) -> bool {
        bytes <= self.plan.small_response_max
    }
}

/// The memory of one response, apart from its records.
#[derive(Debug, Default)]
pub(crate) struct ResponseMemory {
    small: Option<Reservation>,
    shared: Option<Reservation>,
    oversized: Option<Reservation>,
}

impl ResponseMemory {
    /// Waits for the memory of a response of this size. The caller must hold no memory for responses.
    pub(crate) async fn wait(broker: &Broker, memory: &Memory, bytes: usize) -> Self {
        let space = Self::reserve(broker, memory, bytes).await;
        // A response cannot be refused.
        let _ = memory.headroom.admit_read(bytes).await;
        space
    }

    /// Waits for the memory of a response with records, which must leave the share for small responses alone. The caller must
    /// hold no memory for responses.
    pub(crate) async fn wait_for_shared(broker: &Broker, memory: &Memory, bytes: usize) -> Self {
        let reserving = memory.responses.reserve(memory.counted(bytes));
        Self {
            shared: broker.env().wait_for_memory(MemoryFor::Responses, reserving).await,
            ..Self::default()
        }
    }

    async fn reserve(broker: &Broker, memory: &Memory, bytes: usize) -> Self {
        let mut space = Self::default();
        if space.try_grow(memory, bytes) {
            return space;
        }
        drop(space);
        let is_oversized = memory.counted(bytes) < bytes;
        let bytes = memory.counted(bytes);
        let reserving = async {
            let oversized = if is_oversized { memory.oversized.reserve(OVERSIZED_TOKEN).await } else { None };
            tokio::select! {
                biased;
                small = memory.small_responses.reserve(bytes), if memory.is_small(bytes) => Self { small, shared: None, oversized },
                shared = memory.responses.reserve(bytes) => Self { small: None, shared, oversized },
            }
        };
        broker.env().wait_for_memory(MemoryFor::Responses, reserving).await
    }

    /// Grows to this size, if the memory is free now.
    pub(crate) fn try_grow(&mut self, memory: &Memory, bytes: usize) -> bool {
        if memory.counted(bytes) < bytes
            && self.oversized.is_none()
            && !try_add(&mut self.oversized, &memory.oversized, OVERSIZED_TOKEN)
        {
            return false;
        }
        let missing = memory.counted(bytes).saturating_sub(self.bytes());
        if missing == 0 || bytes <= UNCOUNTED_BYTES {
            return true;
        }
        (memory.is_small(bytes) && try_add(&mut self.small, &memory.small_responses, missing))
            || try_add(&mut self.shared, &memory.responses, missing)
    }

    /// Counts a response that was built without memory, if some is free. Waiting would only keep its bytes for longer.
    pub(crate) fn for_built(memory: &Memory, bytes: usize) -> Self {
        Self { small: None, shared: memory.responses.try_reserve(bytes), oversized: None }
    }

    /// Returns the memory beyond this size.
    pub(crate) fn shrink(&mut self, mut left: usize) {
        if left <= self.bytes() {
            self.oversized = None;
        }
        for reservation in [&mut self.small, &mut self.shared].into_iter().flatten() {
            reservation.shrink(left);
            left -= reservation.bytes();
        }
    }

    /// Whether it holds memory of the share that records use too.
    pub(crate) fn is_shared(&self) -> bool {
        self.shared.is_some()
    }

    fn bytes(&self) -> usize {
        self.small.iter().chain(&self.shared).map(Reservation::bytes).sum()
    }
}

fn try_add(held: &mut Option<Reservation>, budget: &Budget, bytes: usize) -> bool {
    let Some(more) = budget.try_reserve(bytes) else { return false };
    match held {
        Some(held) => held.merge(more),
        None => *held = Some(more),
    }
    true
}
