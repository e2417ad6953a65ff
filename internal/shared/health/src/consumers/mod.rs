//! The rules for groups and queues that need a history of observations. Only a broker has that history.
//!
//! | module | contents |
//! |---|---|
//! | `wait` | whether a group is stuck in a partition, or falls behind |
//! | `usual_pause` | the pauses that are usual for a group |
//! | `risk` | whether its unread records will soon be gone |
//!
//! All times are milliseconds.

mod risk;
mod usual_pause;
mod wait;

pub use ottla_text::amounts::time_span;

pub use self::{
    risk::{Backlog, Limits, Risk},
    usual_pause::UsualPause,
    wait::{Observation, Verdict, Wait},
};

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
pub const DAY_MS: i64 = 24 * HOUR;
/// A loss or a stopped group is a warning for this long. A daily check still sees it.
pub const WARNING_MS: i64 = 25 * HOUR;
/// A mirror reads its source as a group whose id begins with this.
pub const MIRROR_SOURCE_GROUP: &str = "ottla-mirror.";
