//! Decides where a group starts in a partition without a valid commit, so that `auto.offset.reset=latest` skips no record.
//! If no rule applies, the client's `auto.offset.reset` decides. `docs/internals/positions.md` gives the reasons.
//!
//! | rule | module |
//! |---|---|
//! | 1. A partition that is younger than a group's interest in its topic gets the offset 0. | `interests`, `notices` |
//! | 2. An older partition gets the end at which the group has provably begun. | `noted_ends`, `fetch_watch` |
//! | 3. A reset after lost records leads to the first record that exists. | `resets` |
//! | 4. A stopped group keeps its offsets. | `stopped` |
//!
//! `groups/start_positions.rs` applies the rules to the group's requests.
//!
//! Invariants:
//! - Only a request that names its group, or one connection, identifies a client. No rule matches client ids or addresses.
//! - Rules 1 and 2 store ordinary offsets, and replace none.
//! - Only rule 3 changes an answer of ListOffsets.

mod fetch_watch;
mod interests;
mod noted_ends;
mod notices;
mod resets;
mod stopped;

use std::sync::Arc;

pub use self::resets::ConnectionReads;
use self::{fetch_watch::FetchWatch, notices::Outbox, resets::Resets};
pub(crate) use self::{
    fetch_watch::{Seen, WATCH_CALL, Watch, WatchCall},
    interests::{INTEREST_BYTES, Interests},
    noted_ends::{NOTE_BYTES, Note, NotedEnds, Question},
    notices::{NOTICE_CALL, Notice},
    stopped::StoppedGroups,
};

/// Watches the requests with which consumers find their first offsets. These requests name no group.
pub struct ConsumerWatch {
    pub fetches: FetchWatch,
    pub resets: Arc<Resets>,
    pub outbox: Outbox,
}

impl ConsumerWatch {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let eighth = bytes_max / 8;
        Self {
            fetches: FetchWatch::new(3 * eighth),
            resets: Arc::new(Resets::new(4 * eighth)),
            outbox: Outbox::new(eighth),
        }
    }
}
