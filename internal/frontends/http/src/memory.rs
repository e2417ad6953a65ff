//! Takes the memory of requests and responses from the budget.

use std::time::Duration;

use ottla_budget::{Budget, Reservation};
use tokio::{runtime::Handle, time::sleep};

use crate::reply::Error;

/// Shorter bodies and responses do not count against the budget. So an operator can still see why memory is short.
pub(crate) const UNCOUNTED_BYTES: usize = 256 << 10;
/// How often a request asks for memory, and the pause in between.
const MEMORY_ATTEMPTS: usize = 100;
pub(crate) const MEMORY_PAUSE: Duration = Duration::from_millis(10);
const SHORT_OF_MEMORY: &str = "the broker is short of memory; try again, or raise memory.budget";

/// Takes memory from the budget, but leaves a quarter to Kafka clients.
pub(crate) fn try_reserve(memory: &Budget, bytes: usize) -> Result<Reservation, Error> {
    (bytes <= memory.spare()).then(|| memory.try_reserve(bytes)).flatten().ok_or_else(short_of_memory)
}

pub(crate) fn short_of_memory() -> Error {
    Error::unavailable(SHORT_OF_MEMORY)
}

pub(crate) fn is_short_of_memory(error: &Error) -> bool {
    error.message == SHORT_OF_MEMORY
}

/// Like [`try_reserve`], but it blocks for a while if memory is short. So the HTTP thread must not call it.
pub(crate) fn reserve(memory: &Budget, bytes: usize) -> Result<Reservation, Error> {
    for _ in 1..MEMORY_ATTEMPTS {
        if let Ok(held) = try_reserve(memory, bytes) {
            return Ok(held);
        }
        Handle::current().block_on(sleep(MEMORY_PAUSE));
    }
    try_reserve(memory, bytes)
}
