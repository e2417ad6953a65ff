//! The work that threads leave for each other.

mod flush;
mod read_failures;
pub(crate) mod removals;
mod retention;
mod uncopied;

pub use self::uncopied::TailHold;
pub(crate) use self::{
    flush::{CheckpointRequest, Dirty, FlushQueue},
    read_failures::Unreadable,
    removals::{Removals, SealedPin, disk_bytes},
    retention::{RetentionQueue, RetentionSchedule, TieredGrowth, Work, is_expendable},
    uncopied::{LogChange, LogChanges},
};
