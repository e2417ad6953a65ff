//! A pool of bytes that tasks reserve and wait for.
//!
//! Dropping a [`Reservation`] returns its bytes, so no code path can forget to. Waiting is fair: small
//! reservations do not overtake a large one.
//!
//! Invariant: nothing waits for a budget while it holds a part of that budget. Several such holders could wait for each other
//! for ever. Debug builds check this in [`Budget::reserve`], even if memory is free. A holder is a task, or a future in
//! [`as_own_holder`](crate::as_own_holder).

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, TryAcquireError};

use crate::{
    holders::{Holders, Holding},
    waits::Waiter,
};

/// Bytes are counted in units of this size, so that budgets of terabytes fit into the semaphore's counter.
const UNIT: usize = 64;

/// A limited number of bytes that many tasks share.
#[derive(Clone, Debug)]
pub struct Budget {
    units: Arc<Semaphore>,
    total: usize,
    headroom: usize,
    waiting: Arc<AtomicUsize>,
    holders: Holders,
}

impl Budget {
    /// A budget of `bytes`, rounded down to a multiple of 64.
    pub fn new(bytes: usize) -> Self {
        let units = (bytes / UNIT).min(Semaphore::MAX_PERMITS).min(u32::MAX as usize);
        Self {
            units: Arc::new(Semaphore::new(units)),
            total: units * UNIT,
            headroom: 0,
            waiting: Arc::default(),
            holders: Holders::default(),
        }
    }

    /// Sets the bytes that less urgent users leave free.
    pub fn with_headroom(self, headroom: usize) -> Self {
        Self { headroom, ..self }
    }

    /// The free bytes beyond the headroom.
    pub fn spare(&self) -> usize {
        self.free().saturating_sub(self.headroom)
    }

    /// The size of the budget in bytes.
    pub fn total(&self) -> usize {
        self.total
    }

    /// The number of free bytes.
    pub fn free(&self) -> usize {
        self.units.available_permits() * UNIT
    }

    /// The number of reserved bytes.
    pub fn used(&self) -> usize {
        self.total - self.free()
    }

    /// Whether somebody waits for a reservation.
    pub fn is_short(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    /// Reserves `bytes` if they are free now and no other task waits for them. Fails if they exceed the whole
    /// budget.
    pub fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        match self.units.clone().try_acquire_many_owned(units_of(bytes)?) {
            Ok(permit) => Some(Reservation { permit, bytes, holding: self.holders.add() }),
            Err(TryAcquireError::NoPermits | TryAcquireError::Closed) => None,
        }
    }

    /// Waits for `bytes`, first come, first served. Returns `None` if they exceed the whole budget, because
    /// waiting would never end.
    ///
    /// # Panics
    /// In debug builds, if the caller holds a part of this budget.
    pub async fn reserve(&self, bytes: usize) -> Option<Reservation> {
        assert!(!self.holders.has_current(), "the caller waits for a budget of which it holds a part");
        self.reserve_more(bytes).await
    }

    /// Like [`reserve`](Self::reserve), for a caller that may hold a part of this budget. It must wait for another budget at
    /// the same time, of which it holds nothing.
    pub async fn reserve_more(&self, bytes: usize) -> Option<Reservation> {
        if bytes > self.total {
            return None;
        }
        if let Some(reservation) = self.try_reserve(bytes) {
            return Some(reservation);
        }
        let _waiter = Waiter::new(&self.waiting);
        let permit = self.units.clone().acquire_many_owned(units_of(bytes)?).await.ok()?;
        Some(Reservation { permit, bytes, holding: self.holders.add() })
    }
}

fn units_of(bytes: usize) -> Option<u32> {
    u32::try_from(bytes.div_ceil(UNIT)).ok()
}

/// Bytes reserved from a [`Budget`]. Dropping this returns them.
#[derive(Debug)]
pub struct Reservation {
    permit: OwnedSemaphorePermit,
    bytes: usize,
    holding: Holding,
}

impl Reservation {
    /// Declares that this memory is freed, or needed, whether or not the caller continues. The caller may then wait for more.
    pub fn hand_over(&mut self) {
        self.holding = Holding::default();
    }

    /// The number of reserved bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Reduces the reservation to `bytes` and returns the rest.
    pub fn shrink(&mut self, bytes: usize) {
        if let Some(keep) = units_of(bytes) {
            let excess = self.permit.num_permits().saturating_sub(keep as usize);
            drop(self.permit.split(excess));
            self.bytes = self.bytes.min(bytes);
        }
    }

    /// Adds another reservation from the same budget to this one.
    ///
    /// # Panics
    /// If the two come from different budgets.
    pub fn merge(&mut self, other: Reservation) {
        self.bytes += other.bytes;
        self.permit.merge(other.permit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    #[cfg(debug_assertions)]
    use crate::as_own_holder;

    #[test]
    fn what_is_dropped_is_free_again() {
        let budget = Budget::new(1024);
        let held = budget.try_reserve(1000).unwrap();
        assert!(budget.try_reserve(100).is_none());
        drop(held);
        assert_eq!(budget.free(), 1024);
        assert!(budget.try_reserve(1024).is_some());
    }

    #[test]
    fn what_is_given_back_early_is_free_before_the_rest() {
        let budget = Budget::new(1024);
        let mut held = budget.try_reserve(1000).unwrap();
        held.shrink(2000);
        assert_eq!((held.bytes(), budget.free()), (1000, 0));
        held.shrink(100);
        assert_eq!((held.bytes(), budget.free()), (100, 1024 - 128));
        drop(held);
        assert_eq!(budget.free(), 1024);
    }

    #[test]
    #[cfg(debug_assertions)]
    fn a_holder_must_not_wait_for_the_same_budget() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let panics = |task: std::pin::Pin<Box<dyn Future<Output = ()> + Send>>| {
            runtime.block_on(runtime.spawn(task)).is_err()
        };
        let budget = Budget::new(1024);
        let other = Budget::new(1024);
        let same = budget.clone();
        let again = budget.clone();
        assert!(panics(Box::pin(async move { drop((same.try_reserve(1), same.reserve(1).await)) })));
        assert!(!panics(Box::pin(async move { drop((again.try_reserve(1), other.reserve(1).await)) })));
        assert!(!panics(Box::pin(async move {
            drop(budget.reserve(1).await);
            let mut held = budget.reserve(1).await.unwrap();
            drop(as_own_holder(budget.reserve(1)).await);
            held.hand_over();
            drop(budget.reserve(1).await);
        })));
    }

    #[test]
    fn more_than_the_whole_is_never_given() {
        let budget = Budget::new(1024);
        assert!(budget.try_reserve(1025).is_none());
        assert!(budget.try_reserve(usize::MAX).is_none());
    }
}
