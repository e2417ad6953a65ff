//! Finding the coordinators of many groups, so that each gets its groups in few requests.

use tokio::{sync::Semaphore, time::Instant};

use super::check;
use crate::{coordinator::KeyType, error::Error, kafka::Kafka};

/// The most requests about single groups that a call has in flight. Other calls wait behind them.
const IN_FLIGHT_MAX: usize = 128;

/// Limits the requests that a call has in flight.
pub(super) fn places() -> Semaphore {
    Semaphore::new(IN_FLIGHT_MAX)
}

/// Asks `broker` once for the coordinator of a group or transactional id.
pub(super) async fn find(
    kafka: &Kafka,
    broker: i32,
    (key_type, key): (KeyType, &str),
    deadline: Instant,
) -> Result<i32, Error> {
    let request = |_| key_type.request(key);
    let told = kafka.ask(broker, 0, request, deadline).await?;
    let doing = || format!("finding the coordinator of {}", key_type.name(key));
    check(told.error_code, told.error_message.as_deref(), doing).map(|()| told.node_id)
}
