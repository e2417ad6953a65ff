//! Groups and their offsets. This module runs the state machines of `ottla-coordinator`: it gives them
//! requests and the time, and stores their changes.
//!
//! | module | contents |
//! |---|---|
//! | `handle` | [`Groups`]: the handle through which protocol adapters use groups |
//! | `offsets` | committing, fetching and deleting offsets |
//! | `deletions` | the log lines for deleted groups and offsets |
//! | `group` | one group in memory |
//! | `claims`, `description` | the requests and answers that all kinds of group share |
//! | `classic_group`, `consumer_group`, `share_group`, `streams_group` | the requests and steps of one kind of group |
//! | `table` | the groups in memory: a lock for each shard, and a queue for each group |
//! | `owner` | [`Owner`]: the task that runs queued requests, timeouts and changes of topics |
//! | `scheduler` | the owner's work on single groups: loading, running, storing and evicting |
//! | `step` | one step of a group, with its changes and replies, and the trait that each kind implements |
//! | `error` | [`GroupError`]: the errors of requests to groups |
//! | `parts` | the parts of the broker that groups use |
//! | `settings` | the settings of groups |
//! | `patterns` | regular expressions in subscriptions, and the topics they match |
//! | `pattern_syntax` | their syntax, which is RE2/J's |
//! | `interests` | keeps a group's interests in step with its members and its topics |
//! | `start_positions` | gives a group its offsets where it has no valid commit |
//! | `rejoining` | removes members whose positions may be beyond the end of a log |
//! | `expiry` | the deletion of expired offsets |
//! | `memory` | the memory budget of groups |
//! | `documents` | groups as rows of the state database and back |
//! | `share_rows` | the same for the state of a share group in a partition |
//! | `offsets_topic` | serves the stored groups and offsets as `__consumer_offsets` |
//!
//! A new kind needs a file like `consumer_group.rs`, an arm in `scheduler::restore` and a variant of [`GroupDescription`].
//!
//! Invariants:
//! - Only the owner's task changes the rows of a group, and only it runs work that can take long. Short requests run
//!   on the caller's task if their group is free, so they never overtake earlier requests.
//! - The changes of a step are durable before any client learns of them. While a group's changes are being
//!   stored, its other requests wait, so that none of them sees a change that may still fail. If storing
//!   fails, the group is read again from the store.
//! - Groups with members are in memory, and so are some other recently used groups. All others exist only as
//!   rows.
//! - A group in memory holds the tenure of its shard, and is dropped when that ends.

mod claims;
mod classic_group;
mod consumer_group;
mod deletions;
mod description;
mod documents;
mod error;
mod expiry;
mod group;
mod handle;
mod interests;
mod memory;
mod offsets;
pub(crate) mod offsets_topic;
mod owner;
mod parts;
#[doc(hidden)]
pub mod pattern_syntax;
mod patterns;
mod rejoining;
mod scheduler;
mod settings;
mod share_group;
#[doc(hidden)]
pub mod share_rows;
mod start_positions;
mod step;
mod streams_group;
mod table;
#[cfg(test)]
mod tests;

pub use claims::{CommitClaim, FetchClaim};
pub use classic_group::{LeavingMember, Member, SyncRequest};
pub use deletions::{delete_group, delete_offsets, delete_share_offsets};
pub use description::GroupDescription;
pub(crate) use description::Subscription;
pub use documents::UnreadableGroup;
pub(crate) use documents::{last_member_left_at, read_classic, read_consumer};
pub use error::GroupError;
pub use group::GroupOverview;
pub use handle::Groups;
pub use offsets_topic::OffsetsTopic;
pub use owner::Owner;
pub use parts::GroupParts;
pub use patterns::Subscriber;
pub(crate) use patterns::compile_for;
pub(crate) use scheduler::stored_subscription;
pub use settings::{GroupSettings, SubscriptionTopics};
