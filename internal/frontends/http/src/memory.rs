//! Takes the memory of requests and responses from the budget.

use std::time::Duration;

use hyper::StatusCode;
use ottla_budget::{Budget, MemoryPlan, RAISE_BUDGET, Reservation};
use ottla_engine::Broker;
use ottla_health::catalogue::DISK_SLOW;
use tokio::{runtime::Handle, time::sleep};

use crate::reply::Error;

/// Shorter bodies and responses do not count against the budget. So an operator can still see why memory is short.
pub(crate) const UNCOUNTED_BYTES: usize = 256 << 10;
/// How often a request asks for memory, and the pause in between.
const MEMORY_ATTEMPTS: usize = 100;
pub(crate) const MEMORY_PAUSE: Duration = Duration::from_millis(10);

/// Takes memory from the budget, but leaves a quarter to Kafka clients.
pub(crate) fn try_reserve(memory: &Budget, bytes: usize) -> Result<Reservation, Error> {
    (bytes <= memory.spare()).then(|| memory.try_reserve(bytes)).flatten().ok_or_else(short_of_memory)
}

/// Takes the memory of a finished response. It tells the client to try again only if an idle broker has enough.
pub(crate) fn reserve_response(
    memory: &Budget,
    plan: &MemoryPlan,
    bytes: usize,
) -> Result<Reservation, Error> {
    let counted = bytes.saturating_sub(UNCOUNTED_BYTES);
    if counted > memory.total().saturating_sub(plan.responses_headroom) {
        let why = format!("the response needs too much memory; ask for fewer items, or {RAISE_BUDGET}");
        return Err(Error::new(StatusCode::INSUFFICIENT_STORAGE, why));
    }
    try_reserve(memory, counted)
}

pub(crate) fn short_of_memory() -> Error {
    let why = format!("the broker is short of memory; try again, or {RAISE_BUDGET}");
    Error { is_short_of_memory: true, ..Error::unavailable(why) }
}

/// If memory is short because the storage is slow, says that instead of advising a larger budget.
pub(crate) fn name_slow_storage(broker: &Broker, error: Error) -> Error {
    let is_slow =
        || broker.env().is_storage_memory_short() || !broker.conditions().cases(DISK_SLOW.code).is_empty();
    if !error.is_short_of_memory || !is_slow() {
        return error;
    }
    let message =
        "the broker is short of memory, because records wait for its disk or bucket; try again".into();
    Error { message, ..error }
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_engine::settings::BrokerSettings;
    use ottla_storage::{ManualClock, SeededRandom, conditions::Case};
    use ottla_storage_memory::{MemoryOptions, MemoryStorage};

    use super::*;

    #[tokio::test]
    async fn a_slow_disk_replaces_the_advice_to_raise_the_budget() {
        let storage = Arc::new(MemoryStorage::new(MemoryOptions::default()));
        let clock = Arc::new(ManualClock::default());
        let random = Arc::new(SeededRandom::new(1));
        let broker = Broker::start(storage, BrokerSettings::default(), clock, random).await.unwrap();
        assert!(name_slow_storage(&broker, short_of_memory()).message.ends_with(RAISE_BUDGET));

        broker.conditions().raise(&DISK_SLOW, Case::of_broker(&"a write of records took 3 s"));
        let Error { status, message, is_short_of_memory } = name_slow_storage(&broker, short_of_memory());
        assert_eq!((status, is_short_of_memory), (StatusCode::SERVICE_UNAVAILABLE, true));
        assert!(message.ends_with("records wait for its disk or bucket; try again"), "{message}");
        assert_eq!(name_slow_storage(&broker, Error::unavailable("it stops")).message, "it stops");
    }

    #[test]
    fn only_a_response_that_can_fit_is_worth_another_attempt() {
        let plan = MemoryPlan::of(32 << 20, false);
        let memory = Budget::new(plan.responses).with_headroom(plan.responses_headroom);
        let largest = memory.spare() + UNCOUNTED_BYTES;
        let refusal = |bytes| reserve_response(&memory, &plan, bytes).err().map(|it| it.status.as_u16());
        assert_eq!([largest, largest + 1].map(refusal), [None, Some(507)]);
        let _held = memory.try_reserve(4096);
        assert_eq!([largest, largest + 1].map(refusal), [Some(503), Some(507)]);
    }
}
