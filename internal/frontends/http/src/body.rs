//! Reads the body of a request within the memory budget.
//!
//! A body waits once, for all its memory. If bodies took memory as their bytes arrive, many could be stuck halfway.

use std::{fmt::Display, sync::Arc, time::Duration};

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::{StatusCode, body::Body};
use ottla_budget::{Budget, Headroom, MemoryPlan, RAISE_BUDGET, Reservation};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep, timeout},
};

use crate::{
    memory::{MEMORY_PAUSE, UNCOUNTED_BYTES, short_of_memory, try_reserve},
    reply::{Error, holding},
};

/// A body counts this many times, for its parsed form and the records made of it.
const COPIES: usize = 3;
/// How long a body may pause, and how long it may take to arrive if others wait for its memory.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long it may take otherwise.
const ARRIVAL_MAX: Duration = Duration::from_secs(600);
/// Both times for the arrival grow by a second with this many bytes. So a body that keeps 80 kbit/s always arrives.
const BYTES_PER_SECOND_MIN: usize = 10_000;
/// How often a body that pauses checks these limits.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long it may wait for memory.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(10);
/// A body of unknown length waits for the memory of this many bytes. It gets more only if that is free.
const ASSUMED_BYTES: usize = 1 << 20;

/// The memory for bodies, which they get in the order of their arrival.
pub(crate) struct BodyMemory {
    /// Bodies up to this size count against the budget.
    pub(crate) ordinary_bytes: usize,
    /// One body at a time may have up to this size, which holds the largest record in Base64.
    pub(crate) large_bytes: usize,
    budget: Budget,
    headroom: Headroom,
    /// A permit for each byte that bodies may take together.
    permits: Arc<Semaphore>,
    permit_count: usize,
    large_permit: Arc<Semaphore>,
    /// Each body that waits holds a clone.
    waiters: Arc<()>,
}

impl BodyMemory {
    pub(crate) fn new(budget: Budget, headroom: Headroom, plan: &MemoryPlan) -> Self {
        Self {
            ordinary_bytes: plan.http_body,
            large_bytes: plan.http_large_body,
            budget,
            headroom,
            permits: Arc::new(Semaphore::new(plan.http_bodies)),
            permit_count: plan.http_bodies,
            large_permit: Arc::new(Semaphore::new(1)),
            waiters: Arc::new(()),
        }
    }

    /// Waits until the host has the memory for work of this size.
    pub(crate) async fn admit(&self, bytes: usize) -> Result<(), Error> {
        let admitted = self.headroom.admit(bytes).await;
        admitted.map_err(|why| Error { is_short_of_memory: true, ..Error::unavailable(why.to_string()) })
    }

    fn is_short(&self) -> bool {
        Arc::strong_count(&self.waiters) > 1 || self.budget.is_short()
    }

    /// The wait outlasts a holder that stalls, which loses the permit after [`PAUSE_MAX`].
    async fn reserve_large(&self) -> Result<OwnedSemaphorePermit, Error> {
        let _waiter = self.waiters.clone();
        let permit = timeout(PAUSE_MAX + MEMORY_WAIT_MAX, self.large_permit.clone().acquire_owned()).await;
        permit.ok().and_then(Result::ok).ok_or_else(short_of_memory)
    }

    async fn reserve(&self, bytes: usize) -> Result<(Reservation, OwnedSemaphorePermit), Error> {
        let _waiter = self.waiters.clone();
        let waiting = async {
            let turn =
                self.permits.clone().acquire_many_owned(bytes.min(self.permit_count) as u32).await.ok()?;
            // In the budget's own queue, a body would delay Kafka clients.
            loop {
                if let Ok(held) = try_reserve(&self.budget, bytes) {
                    return Some((held, turn));
                }
                sleep(MEMORY_PAUSE).await;
            }
        };
        timeout(MEMORY_WAIT_MAX, waiting).await.ok().flatten().ok_or_else(short_of_memory)
    }
}

/// Reads a body, which holds its memory until it is dropped. Without `memory`, the bytes are discarded.
pub(crate) async fn read(
    mut body: impl Body<Data = Bytes, Error: Display> + Unpin,
    most: usize,
    memory: Option<&BodyMemory>,
) -> Result<Bytes, Error> {
    let mut start = Instant::now();
    let expected = body.size_hint().exact().map_or(ASSUMED_BYTES, |it| it as usize).min(most);
    let mut bytes = Vec::new();
    let mut received = 0;
    let mut held = None;
    let mut large = None;
    loop {
        if body.size_hint().lower().saturating_add(received as u64) > most as u64 {
            return Err(Error::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                format!(
                    "the body may have at most {most} bytes; for larger bodies with records, {RAISE_BUDGET}"
                ),
            ));
        }
        let last = Instant::now();
        let frame = loop {
            check_pace(
                start + Duration::from_secs((received / BYTES_PER_SECOND_MIN) as u64),
                last,
                (held.is_some() || large.is_some()) && memory.is_some_and(BodyMemory::is_short),
            )?;
            if let Ok(frame) = timeout(CHECK_INTERVAL, body.frame()).await {
                break frame;
            }
        };
        let Some(frame) = frame else { break };
        let data = frame.map_err(Error::invalid)?.into_data().unwrap_or_default();
        received += data.len();
        let Some(memory) = memory.filter(|_| received <= most) else { continue };
        if large.is_none() && counted(received) > 0 {
            if received.max(expected) > memory.ordinary_bytes {
                large = Some(memory.reserve_large().await?);
                memory.admit(COPIES * received.max(expected)).await?;
                held = None;
                start = Instant::now();
                bytes.reserve_exact(if expected < received { most } else { expected } - bytes.len());
            } else if held.is_none() {
                held = Some(memory.reserve(counted(expected)).await?);
                memory.admit(COPIES * expected).await?;
            }
        }
        if let Some((held, _)) = &mut held {
            held.merge(try_reserve(&memory.budget, counted(received).saturating_sub(held.bytes()))?);
        }
        bytes.extend_from_slice(&data);
    }
    if let Some((held, _)) = &mut held {
        held.shrink(counted(received));
    }
    // Others may have taken the memory for the copies while the body arrived.
    if let Some(memory) = memory.filter(|_| counted(received) > 0) {
        memory.admit((COPIES - 1) * received).await?;
    }
    Ok(holding(bytes.into(), (held, large)))
}

/// The part of the budget that an ordinary body of this length holds.
pub(crate) fn counted(length: usize) -> usize {
    (COPIES * length).saturating_sub(UNCOUNTED_BYTES)
}

/// Fails for a body that is too slow. At the lowest rate, its bytes were `due` at one time. The `last` ones came at the other.
fn check_pace(due: Instant, last: Instant, delays_others: bool) -> Result<(), Error> {
    let why = if last.elapsed() >= PAUSE_MAX {
        format!("the body has paused for {PAUSE_MAX:?}")
    } else if delays_others && due.elapsed() >= PAUSE_MAX {
        format!(
            "the body arrives at less than {BYTES_PER_SECOND_MIN} bytes/s, and others wait for its memory"
        )
    } else if due.elapsed() >= ARRIVAL_MAX {
        format!("the body arrives at less than {BYTES_PER_SECOND_MIN} bytes/s")
    } else {
        return Ok(());
    };
    Err(Error::new(StatusCode::REQUEST_TIMEOUT, why))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::{StreamExt, stream};
    use http_body_util::StreamBody;
    use hyper::body::Frame;

    use super::*;

    const PIECE_BYTES: usize = 100_000;

    fn memory_of(budget: u64) -> BodyMemory {
        let plan = MemoryPlan::of(budget, false);
        BodyMemory::new(Budget::new(plan.responses), Headroom::default(), &plan)
    }

    /// Sends pieces with a pause before each. Returns the length of the body or the status of its error, and the seconds.
    async fn upload(memory: &BodyMemory, pieces: usize, pause_s: u64) -> (Result<usize, u16>, u64) {
        let frames = stream::iter(0..pieces).then(|_| async {
            sleep(Duration::from_secs(pause_s)).await;
            Ok::<_, Infallible>(Frame::data(Bytes::from(vec![0; PIECE_BYTES])))
        });
        let start = Instant::now();
        let body = read(StreamBody::new(Box::pin(frames)), 4 << 20, Some(memory)).await;
        (body.map(|it| it.len()).map_err(|it| it.status.as_u16()), start.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_body_arrives_unless_it_stops_or_others_need_its_memory() {
        let memory = memory_of(32 << 20);
        assert_eq!(upload(&memory, 10, 20).await, (Ok(10 * PIECE_BYTES), 200));
        assert_eq!(upload(&memory, 10, 40).await, (Err(408), 30));
        assert_eq!(upload(&memory_of(256 << 20), 40, 29).await, (Err(408), 910));

        let other = async {
            sleep(Duration::from_secs(50)).await;
            upload(&memory, 10, 0).await
        };
        let ((slow, _), (quick, _)) = tokio::join!(upload(&memory, 10, 20), other);
        assert_eq!((slow, quick), (Err(408), Ok(10 * PIECE_BYTES)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_at_200_kbit_arrives_although_others_wait() {
        let memory = memory_of(32 << 20);
        let other = async {
            sleep(Duration::from_secs(60)).await;
            upload(&memory, 30, 0).await
        };
        let (slow, (other, _)) = tokio::join!(upload(&memory, 30, 4), other);
        assert_eq!((slow, other), ((Ok(30 * PIECE_BYTES), 120), Err(503)));
    }

    #[tokio::test(start_paused = true)]
    async fn large_bodies_arrive_one_at_a_time_and_let_ordinary_ones_pass() {
        let memory = memory_of(32 << 20);
        let later = async {
            sleep(Duration::from_secs(20)).await;
            [upload(&memory, 10, 0).await, upload(&memory, 30, 0).await]
        };
        let (first, later) = tokio::join!(upload(&memory, 30, 1), later);
        assert_eq!(first, (Ok(30 * PIECE_BYTES), 30));
        assert_eq!(later, [(Ok(10 * PIECE_BYTES), 0), (Ok(30 * PIECE_BYTES), 10)]);
    }
}
