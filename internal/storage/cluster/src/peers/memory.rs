//! The memory of waiting calls and replies. All queues share one limit, and the cache gives up what they use.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;

/// One message at a time may exceed the limits if it has this size. Otherwise a small budget would never pass it.
const LARGE_BYTES: usize = 256 << 10;

#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Queue {
    UnsentCalls,
    /// The calls that the service with this number has not answered yet.
    Service(u8),
    Answers,
    /// The replies that say why no answer follows.
    Failures,
}

/// The bytes in each queue. `None` has the message that exceeds the limits.
#[derive(Clone, Default)]
pub(super) struct CallMemory(Arc<Mutex<BTreeMap<Option<Queue>, usize>>>);

/// The memory of one message, until this is dropped.
pub(super) struct CallReservation {
    memory: CallMemory,
    queue: Option<Queue>,
    bytes: usize,
}

impl CallMemory {
    pub(super) fn bytes(&self) -> usize {
        self.0.lock().values().sum()
    }

    pub(super) fn take(&self, queue: Queue, bytes: usize, limit: usize) -> Option<CallReservation> {
        // A stuck service leaves memory for the others. Calls leave memory for replies, whose work is done already.
        let (own_max, total_max) = match queue {
            Queue::UnsentCalls | Queue::Service(_) => (limit / 2, limit / 4 * 3),
            Queue::Answers => (limit, limit / 16 * 15),
            Queue::Failures => (limit, limit),
        };
        let mut queues = self.0.lock();
        let [own, excess] = [Some(queue), None].map(|it| queues.get(&it).copied().unwrap_or(0));
        let fits = own + bytes <= own_max && queues.values().sum::<usize>() - excess + bytes <= total_max;
        if !fits && (excess > 0 || bytes < LARGE_BYTES) {
            return None;
        }
        let queue = fits.then_some(queue);
        *queues.entry(queue).or_default() += bytes;
        Some(CallReservation { memory: self.clone(), queue, bytes })
    }
}

impl Drop for CallReservation {
    fn drop(&mut self) {
        self.memory.0.lock().entry(self.queue).and_modify(|bytes| *bytes -= self.bytes);
    }
}
