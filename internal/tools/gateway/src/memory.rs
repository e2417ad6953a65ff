//! The memory budget, divided into pools.
//!
//! A connection takes from the pools in the order of the fields of [`Memory`], so waiting cannot form a circle. While it
//! holds memory and depends on a peer, it runs under [`hurry`], so no peer keeps memory from others for long.

use std::{
    future::{pending, poll_fn},
    pin::pin,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use ottla_budget::{Budget, GatewayPlan, Reservation, report_long_wait};
use tokio::{sync::watch, time::sleep};

use crate::{
    error::{Error, Result},
    notices::Notices,
};

/// Frames up to this size are part of the memory of their connection, and never wait.
pub(crate) const SMALL_BYTES: usize = 8 << 10;
/// The memory of a connection. Each side with TLS needs as much again.
pub(crate) const CONNECTION_BYTES: usize = 64 << 10;
/// The size of the length field before a frame.
pub(crate) const LENGTH_BYTES: usize = 4;

/// The pools.
pub(crate) struct Memory {
    pub(crate) connections: Pool,
    /// Requests take from here step by step, as their bytes arrive.
    pub(crate) arriving: Pool,
    /// If `arriving` is used up, requests take their whole size from here. So one of them can always finish.
    pub(crate) requests: Pool,
    pub(crate) responses: Pool,
    /// Running translations, and their results until they are sent.
    pub(crate) translations: Pool,
    pub(crate) fetch_bytes_max: usize,
}

impl Memory {
    pub(crate) fn new(bytes: usize, patience: Duration, notices: &Arc<Notices>) -> Self {
        let plan = GatewayPlan::of(bytes);
        let pool = |holders, bytes| Pool {
            budget: Budget::new(bytes),
            holders,
            waiting: watch::Sender::new(0),
            patience,
            notices: notices.clone(),
        };
        Self {
            connections: pool("connections", plan.connections),
            arriving: pool("arriving requests", plan.requests),
            requests: pool("requests", plan.requests),
            responses: pool("responses", plan.responses),
            translations: pool("translations", plan.translations),
            fetch_bytes_max: plan.fetch,
        }
    }
}

/// A part of the budget.
#[derive(Clone)]
pub(crate) struct Pool {
    pub(crate) budget: Budget,
    /// The log calls the users of its memory by this name.
    holders: &'static str,
    /// How many tasks wait for memory.
    waiting: watch::Sender<usize>,
    pub(crate) patience: Duration,
    notices: Arc<Notices>,
}

impl Pool {
    /// Waits for memory: first come, first served. Fails if the whole pool is too small.
    pub(crate) async fn reserve(&self, bytes: usize) -> Result<Reservation> {
        self.wait(self.budget.reserve(bytes)).await
    }

    /// See [`Budget::reserve_more`].
    pub(crate) async fn reserve_more(&self, bytes: usize) -> Result<Reservation> {
        self.wait(self.budget.reserve_more(bytes)).await
    }

    async fn wait(&self, reserving: impl Future<Output = Option<Reservation>>) -> Result<Reservation> {
        let mut reserving = pin!(reserving);
        if let Poll::Ready(reservation) =
            poll_fn(|context| Poll::Ready(reserving.as_mut().poll(context))).await
        {
            return reservation.ok_or(Error::Memory);
        }
        self.waiting.send_modify(|count| *count += 1);
        let _waiter = Waiter(self);
        let report = || self.notices.warn(None, &Error::LongWait(self.holders, self.budget.used() >> 10));
        report_long_wait(reserving, report).await.ok_or(Error::Memory)
    }

    /// A frame that keeps a reservation of this pool.
    pub(crate) fn frame(&self, bytes: Vec<u8>, mut reservation: Reservation) -> Frame {
        reservation.shrink(bytes.capacity());
        Frame { bytes: bytes.into(), held: Some(Arc::new((self.clone(), reservation))) }
    }
}

struct Waiter<'a>(&'a Pool);

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.waiting.send_modify(|count| *count -= 1);
    }
}

/// Runs `work`, which holds memory of `pool`. Gives up if it has taken long and another task waits for that pool.
pub(crate) async fn hurry<T>(pool: Option<&Pool>, work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::select! {
        biased;
        outcome = work => outcome,
        () = patience_ends(pool) => Err(Error::Slow),
    }
}

async fn patience_ends(pool: Option<&Pool>) {
    let Some(pool) = pool else { return pending().await };
    sleep(pool.patience).await;
    // This cannot fail, because the pool has the sender.
    let _ = pool.waiting.subscribe().wait_for(|count| *count > 0).await;
}

/// A whole frame with its length field, and the memory that it holds.
#[derive(Clone)]
pub(crate) struct Frame {
    bytes: Bytes,
    held: Option<Arc<(Pool, Reservation)>>,
}

impl Frame {
    /// A frame of at most [`SMALL_BYTES`].
    pub(crate) fn small(bytes: Vec<u8>) -> Self {
        Self { bytes: bytes.into(), held: None }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The header and the message.
    pub(crate) fn content(&self) -> Bytes {
        self.bytes.slice(LENGTH_BYTES..)
    }

    pub(crate) fn pool(&self) -> Option<&Pool> {
        self.held.as_deref().map(|(pool, _)| pool)
    }
}
