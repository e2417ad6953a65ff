//! Counts the memory that a request takes in addition to its body. Only a request that can fit is told to try again.

use hyper::StatusCode;
use ottla_budget::{Budget, RAISE_BUDGET, Reservation};
use ottla_engine::Broker;

use crate::{
    memory::{UNCOUNTED_BYTES, reserve, try_reserve},
    reply::Error,
};

/// Memory is reserved in multiples of this, because the budget would round up a reservation for each record.
const PIECE_BYTES: usize = 4096;

pub(super) struct RequestMemory<'a> {
    budget: &'a Budget,
    bytes: usize,
    pub(super) held: Reservation,
    /// The most that an idle broker could grant.
    held_max: usize,
}

impl<'a> RequestMemory<'a> {
    /// The body holds `body_bytes` of the same budget.
    pub(super) fn new(broker: &'a Broker, body_bytes: usize) -> Result<Self, Error> {
        let budget = broker.memory();
        let held_max =
            budget.total().saturating_sub(broker.settings().memory.responses_headroom + body_bytes);
        Ok(Self { budget, bytes: 0, held: try_reserve(budget, 0)?, held_max })
    }

    /// Blocks for a while if memory is short, so a worker must not call it.
    pub(super) fn add(&mut self, bytes: usize) -> Result<(), Error> {
        self.add_with(bytes, reserve)
    }

    pub(super) fn try_add(&mut self, bytes: usize) -> Result<(), Error> {
        self.add_with(bytes, try_reserve)
    }

    fn add_with(
        &mut self,
        bytes: usize,
        take: fn(&Budget, usize) -> Result<Reservation, Error>,
    ) -> Result<(), Error> {
        self.bytes += bytes;
        let needed = self.bytes.saturating_sub(UNCOUNTED_BYTES).next_multiple_of(PIECE_BYTES);
        if needed > self.held_max {
            return Err(too_large(&format!(
                "the request needs too much memory; send fewer records, or {RAISE_BUDGET}"
            )));
        } else if needed > self.held.bytes() {
            self.held.merge(take(self.budget, needed - self.held.bytes())?);
        }
        Ok(())
    }
}

pub(super) fn too_large(why: &str) -> Error {
    Error::new(StatusCode::PAYLOAD_TOO_LARGE, why)
}
