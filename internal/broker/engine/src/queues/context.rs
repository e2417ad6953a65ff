//! The parts and the memory that all queues of a broker share, and their errors.

use std::sync::Arc;

use ottla_budget::{Budget, RAISE_BUDGET, Reservation};
use ottla_coordinator::share::NotHeld;
use ottla_storage::{ReadError, StateStoreError};
use thiserror::Error;
use tokio::sync::Notify;

use super::{kept::ExcerptMemory, last_errors::LastErrors, pressure::Pressure};
use crate::{Catalog, Env, WaitingRecords, records::RecordReader};

#[derive(Clone, Debug, Error)]
pub enum QueueError {
    #[error(transparent)]
    NotHeld(#[from] NotHeld),
    #[error("there is no such share group")]
    NoGroup,
    #[error("queues have reached their memory limit (an eighth of the budget); {RAISE_BUDGET}")]
    NoMemory,
    #[error("the stored state of the share group cannot be read; reset or delete its offsets")]
    Unreadable,
    /// The state in memory was dropped, and will be read again.
    #[error("the state of the share group has changed meanwhile")]
    Outdated,
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Store(#[from] StateStoreError),
}

pub(super) struct QueueContext {
    pub(super) env: Arc<Env>,
    pub(super) catalog: Arc<Catalog>,
    pub(super) reader: RecordReader,
    pub(super) memory: Budget,
    pub(super) excerpts: ExcerptMemory,
    pub(super) last_errors: LastErrors,
    pub(super) waiting: Arc<WaitingRecords>,
    pub(super) has_dead_records: Notify,
    pub(super) has_pages_to_move: Notify,
    pub(super) should_sweep_pages: Notify,
}

impl QueueContext {
    pub(super) fn pressure(&self) -> Pressure {
        Pressure::of(self.needed_bytes(), self.memory.total())
    }

    /// The used memory without that of excerpts, which are dropped when the pressure rises.
    pub(super) fn needed_bytes(&self) -> usize {
        self.memory.used().saturating_sub(self.excerpts.used())
    }

    pub(super) fn reserve(&self, bytes: usize) -> Result<Reservation, QueueError> {
        let mut reserved = self.memory.try_reserve(bytes).ok_or(QueueError::NoMemory)?;
        reserved.hand_over();
        Ok(reserved)
    }
}
