//! The work that threads leave for each other.

mod checkpoint;
mod flush;
mod read_failures;
pub(crate) mod removals;
mod retention;
mod uncopied;

use std::sync::Arc;

pub use self::uncopied::TailHold;
use self::{checkpoint::CheckpointQueue, flush::FlushQueue, retention::RetentionQueue, uncopied::Uncopied};
pub(crate) use self::{
    checkpoint::{CheckpointRequest, Dirty},
    read_failures::Unreadable,
    removals::{Removals, RemovalsState, SealedPin, disk_bytes},
    retention::{RetentionSchedule, TieredGrowth, Work, is_expendable},
    uncopied::{LogChange, LogChanges},
};

#[derive(Default)]
pub(crate) struct WorkQueues {
    pub(crate) flush: FlushQueue,
    pub(crate) checkpoint: CheckpointQueue,
    pub(crate) retention: RetentionQueue,
    pub(crate) removals: Arc<Removals>,
    pub(crate) uncopied: Uncopied,
}
