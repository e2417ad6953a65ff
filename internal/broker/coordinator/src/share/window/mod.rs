//! The records that one share group has begun in one partition.
//!
//! | module | contents |
//! |---|---|
//! | `offsets` | [`Window`]: its ends, its counts, and the offsets that need no delivery |
//! | `acquire` | which records a fetch gets |
//! | `answers` | how deliveries and waits end |
//! | `outage` | pauses deliveries while all jobs fail, and chooses probes |
//! | `pages` | which runs move to the store, and back |
//! | `runs`, `rules` | the list of runs; the group's settings |

mod acquire;
mod answers;
mod offsets;
mod outage;
mod pages;
mod rules;
mod runs;
#[cfg(test)]
mod tests;

pub use self::{
    acquire::{Acquired, BatchRecords, Taking, Took},
    answers::{Acknowledgement, NotHeld, Outcome},
    offsets::{Counts, History, Window},
    rules::{CHOSEN_TIME_MAX, Rules},
    runs::{Cause, Holder, Page, Run, State},
};
