//! Reads the body of a request within the memory budget.
//!
//! A large body waits once, for all its memory. If bodies took memory as their bytes arrive, many could be stuck halfway.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::{
    StatusCode,
    body::{Body, Incoming},
};
use ottla_storage::{Budget, Reservation};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{sleep, timeout},
};

use crate::{
    api::{MEMORY_PAUSE, UNCOUNTED_BYTES, short_of_memory, try_reserve},
    reply::{Error, holding},
};

/// A body counts this many times, for its parsed form and the records made of it.
const COPIES: usize = 3;
/// How long a body may take to arrive.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How much of that time it may wait for memory.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(10);
/// A body of unknown length waits for the memory of this many bytes. It gets more only if that is free.
const ASSUMED_BYTES: usize = 1 << 20;
/// Bodies leave this much for the outcomes and the compression of their records.
const WORK_BYTES: usize = 3 << 20;

/// The memory for bodies, which they get in the order of their arrival.
pub(crate) struct BodyMemory {
    budget: Budget,
    /// A permit for each byte that bodies may take together.
    room: Arc<Semaphore>,
    room_bytes: usize,
}

impl BodyMemory {
    pub(crate) fn new(budget: Budget) -> Self {
        let room_bytes = (budget.total() / 4 * 3).saturating_sub(WORK_BYTES).clamp(1, u32::MAX as usize);
        Self { budget, room: Arc::new(Semaphore::new(room_bytes)), room_bytes }
    }

    async fn reserve(&self, bytes: usize) -> Result<(Reservation, OwnedSemaphorePermit), Error> {
        let waiting = async {
            let turn = self.room.clone().acquire_many_owned(bytes.min(self.room_bytes) as u32).await.ok()?;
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
pub(crate) async fn read(body: Incoming, most: usize, memory: Option<&BodyMemory>) -> Result<Bytes, Error> {
    let too_slow =
        |_| Error::new(StatusCode::REQUEST_TIMEOUT, format!("the body did not arrive within {TIMEOUT:?}"));
    timeout(TIMEOUT, read_frames(body, most, memory)).await.map_err(too_slow)?
}

async fn read_frames(mut body: Incoming, most: usize, memory: Option<&BodyMemory>) -> Result<Bytes, Error> {
    let expected = body.size_hint().exact().map_or(ASSUMED_BYTES, |it| it as usize).min(most);
    let counted = |length: usize| (COPIES * length).saturating_sub(UNCOUNTED_BYTES);
    let (mut bytes, mut received, mut held) = (Vec::new(), 0, None);
    loop {
        if body.size_hint().lower().saturating_add(received as u64) > most as u64 {
            return Err(Error::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                format!(
                    "the body may have at most {most} bytes; for records, a larger memory.budget raises the limit"
                ),
            ));
        }
        let Some(frame) = body.frame().await else { return Ok(holding(bytes.into(), held)) };
        let data = frame.map_err(Error::invalid)?.into_data().unwrap_or_default();
        received += data.len();
        let Some(memory) = memory.filter(|_| received <= most) else { continue };
        if held.is_none() && counted(received) > 0 {
            held = Some(memory.reserve(counted(expected)).await?);
        }
        if let Some((held, _)) = &mut held {
            held.merge(try_reserve(&memory.budget, counted(received).saturating_sub(held.bytes()))?);
        }
        bytes.extend_from_slice(&data);
    }
}
