//! The memory budget of groups, which is part of the budget they share with responses.
//!
//! Groups may use a part of the shared budget, and reserve it in large pieces. Responses hold their
//! memory until they are written, and a step of a group cannot wait for that. So when no memory is free, a
//! request that makes a group grow is refused. If more memory has been requested in the background, the
//! client is told to retry.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use ottla_budget::{Budget, Reservation};

/// Approximately how many bytes a member takes besides the data it sends.
pub(super) const MEMBER_BYTES: usize = 512;
/// How much is reserved at a time. Up to four such pieces may stay reserved but unused.
const PIECE: usize = 1 << 20;

/// The memory that groups hold, and their limit.
#[derive(Debug)]
pub(super) struct Share {
    pool: Budget,
    max: usize,
    held: usize,
    granted: Option<Reservation>,
    /// The size of `granted`, for other threads.
    gauge: Arc<AtomicUsize>,
    is_reserving: bool,
}

/// The reasons why a group may not grow.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Short {
    /// More memory has been requested and will be available.
    ForNow,
    /// Groups have reached their limit.
    Full,
}

impl Share {
    /// The groups' share of `pool`: at most `max` bytes.
    pub(super) fn new(pool: Budget, max: usize) -> Self {
        Self { max, pool, held: 0, granted: None, gauge: Arc::default(), is_reserving: false }
    }

    /// Checks whether groups may grow by `more` bytes, and reserves memory from the pool if some is free.
    /// Requests that add nothing always pass, even if groups exceed their limit because of assignments made
    /// by the broker.
    pub(super) fn check(&mut self, more: usize) -> Result<(), Short> {
        let wanted = self.held + more;
        if more == 0 || wanted <= self.granted_bytes() {
            return Ok(());
        }
        if wanted > self.max {
            return Err(Short::Full);
        }
        let piece = self.pool.try_reserve(self.missing(more)).ok_or(Short::ForNow)?;
        self.take(piece);
        Ok(())
    }

    pub(super) fn is_half_full(&self) -> bool {
        self.held > self.max / 2
    }

    /// Updates the total after a group's size has changed from `before` to `now`.
    pub(super) fn change(&mut self, before: usize, now: usize) {
        self.held = self.held.saturating_sub(before) + now;
        if let Some(granted) = &mut self.granted {
            // Keep some unused memory, so that it need not be reserved again at once.
            if granted.bytes() > self.held + 4 * PIECE {
                granted.shrink(self.held + 2 * PIECE);
                self.gauge.store(granted.bytes(), Ordering::Relaxed);
            }
        }
    }

    /// Starts a reservation if more memory is needed. Pass the result to [`Share::grant`].
    pub(super) fn ask(&mut self, more: usize) -> Option<impl Future<Output = Option<Reservation>> + use<>> {
        let missing = self.missing(more);
        if self.is_reserving || missing == 0 {
            return None;
        }
        self.is_reserving = true;
        let pool = self.pool.clone();
        Some(async move { pool.reserve(missing).await })
    }

    /// Adds the result of a reservation.
    pub(super) fn grant(&mut self, piece: Option<Reservation>) {
        self.is_reserving = false;
        piece.into_iter().for_each(|piece| self.take(piece));
    }

    /// Whether groups hold more memory than they have reserved.
    pub(super) fn is_short(&self) -> bool {
        self.granted_bytes() < self.held.min(self.max)
    }

    fn take(&mut self, mut piece: Reservation) {
        // Groups stay within `max`, so their waits depend only on the memory of responses.
        piece.hand_over();
        match &mut self.granted {
            Some(granted) => granted.merge(piece),
            granted @ None => *granted = Some(piece),
        }
        self.gauge.store(self.granted_bytes(), Ordering::Relaxed);
    }

    /// How many bytes to reserve to grow by `more` bytes and one spare piece.
    fn missing(&self, more: usize) -> usize {
        (self.held + more + PIECE).min(self.max).saturating_sub(self.granted_bytes())
    }

    /// Shows how many bytes of the pool the groups have reserved.
    pub(super) fn gauge(&self) -> Arc<AtomicUsize> {
        self.gauge.clone()
    }

    fn granted_bytes(&self) -> usize {
        self.granted.as_ref().map_or(0, Reservation::bytes)
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    /// The total of the pool, and the part of groups.
    const POOL: usize = 16 * PIECE;
    const GROUPS: usize = 12 * PIECE;

    #[test]
    fn groups_grow_up_to_their_limit() {
        let pool = Budget::new(POOL);
        let mut share = Share::new(pool.clone(), GROUPS);
        assert_eq!(share.check(PIECE), Ok(()));
        assert_eq!(pool.free(), 14 * PIECE);
        share.change(0, PIECE);
        assert_eq!(share.check(11 * PIECE + 1), Err(Short::Full));
        assert_eq!(share.check(11 * PIECE), Ok(()));
        assert_eq!(pool.free(), 4 * PIECE);
        share.change(PIECE, 12 * PIECE);
        assert!(!share.is_short() && share.ask(PIECE).is_none());
        share.change(12 * PIECE, 0);
        assert_eq!(pool.free(), 14 * PIECE);
    }

    #[test]
    fn requests_that_add_nothing_are_never_refused() {
        let mut share = Share::new(Budget::new(POOL), GROUPS);
        share.change(0, 13 * PIECE);
        assert_eq!((share.check(1), share.check(0)), (Err(Short::Full), Ok(())));
    }

    #[tokio::test]
    async fn groups_wait_for_memory_that_responses_hold() {
        let pool = Budget::new(POOL);
        let responses = pool.try_reserve(16 * PIECE).unwrap();
        let mut share = Share::new(pool, GROUPS);
        assert_eq!(share.check(10), Err(Short::ForNow));
        let asked = tokio::spawn(share.ask(10).unwrap());
        assert!(share.ask(10).is_none(), "only one reservation is pending at a time");
        drop(responses);
        share.grant(asked.await.unwrap());
        assert_eq!(share.check(10), Ok(()));
    }

    #[tokio::test]
    async fn memory_used_without_a_reservation_is_reserved_later() {
        let mut share = Share::new(Budget::new(POOL), GROUPS);
        share.change(0, 3 * PIECE);
        assert!(share.is_short());
        let asked = share.ask(0).unwrap().await;
        share.grant(asked);
        assert!(!share.is_short());
    }
}
