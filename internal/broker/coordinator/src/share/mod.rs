//! Share groups (KIP-932): members read the same partitions, and acknowledge single records.
//!
//! | module | contents | owner |
//! |---|---|---|
//! | `group` | [`ShareGroup`]: the members and their partitions | the group's coordinator |
//! | `window` | [`Window`]: the records that one group has begun in one partition | the partition's leader |

mod group;
#[cfg(test)]
mod tests;
mod window;

pub use group::{Changed, Description, Heartbeat, MemberProfile, MemberSettings, Refusal, ShareGroup};
pub use window::{
    Acknowledgement, Acquired, BatchRecords, CHOSEN_TIME_MAX, Cause, Counts, History, Holder, NotHeld,
    Outcome, Page, Rules, Run, State, Taking, Took, Window,
};
