//! The broker's knowledge of its consumers. Requests, groups and the [review](crate::lag::review) share it through the [`Env`](crate::Env).
//!
//! | module | contents |
//! |---|---|
//! | `start_positions` | the rules by which a group starts in a partition without a valid commit |
//! | `fetch_positions` | the offsets at which clients fetch |
//! | `history` | the stored losses, faults and usual pauses of groups |
//! | `review_state` | how far the reviews have counted losses, and the requests for the next one |
//! | `reader_holds` | the records that retention must keep for named groups and queues |
//! | `mqtt_backlogs` | how far the sessions of MQTT have come |
//! | `stored_groups` | walks through all groups in the store, and through the offsets of one |

pub(crate) mod fetch_positions;
pub(crate) mod history;
pub mod mqtt_backlogs;
pub(crate) mod reader_holds;
pub(crate) mod review_state;
pub mod start_positions;
mod stored_groups;

pub use self::history::note_offline_deletion;
pub(crate) use self::stored_groups::{StoredGroups, has_never_committed, stored_interests, visit_offsets};
