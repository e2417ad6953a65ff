//! Groups and their offsets. This module runs the state machines of `ottla-coordinator`: it gives them
//! requests and the time, and stores their changes.
//!
//! | module | contents |
//! |---|---|
//! | `handle` | [`Groups`]: the handle through which protocol adapters use groups |
//! | `table` | all groups in memory, with their waiting requests |
//! | `owner` | [`Owner`]: the task that handles timeouts, changed topics and queued requests |
//! | `shared_table` | the table as the handles and the owner share it |
//! | `operation` | one request that runs on its group |
//! | `operation_context` | what operations need: store, clock, topics, memory, and waiting requests |
//! | `error` | [`GroupError`]: the errors of requests to groups |
//! | `group` | one group of either protocol, and the outcomes of its steps |
//! | `settings` | the settings of groups |
//! | `growth` | how much memory a request adds to its group |
//! | `patterns` | regular expressions in subscriptions, and the topics they match |
//! | `pattern_syntax` | their syntax, which is RE2/J's |
//! | `expiry` | the deletion of expired offsets |
//! | `memory` | the memory budget of groups |
//! | `pending_writes` | changes that are being stored, and callbacks for their results |
//! | `documents` | groups as rows of the state database and back |
//!
//! Invariants:
//! - One task owns all groups. Other tasks send it requests and wait for the answers. Short work runs
//!   directly on the caller's task if possible, but never before earlier requests.
//! - The changes of a step are durable before any client learns of them. While a group's changes are being
//!   stored, its other requests wait, so that none of them sees a change that may still fail. If storing
//!   fails, the group is read again from the store.
//! - Groups with members are in memory, and so are some other recently used groups. All others exist only as
//!   rows.
//! - In a cluster, a group in memory holds the tenure of its shard, and is dropped when that ends.

mod documents;
mod error;
mod expiry;
mod group;
mod growth;
mod handle;
mod memory;
mod operation;
mod operation_context;
mod owner;
mod pattern_syntax;
mod patterns;
mod pending_writes;
mod settings;
mod shared_table;
mod table;
#[cfg(test)]
mod tests;

pub use documents::UnreadableGroup;
pub use error::GroupError;
pub use group::{CommitClaim, FetchClaim, GroupDescription, GroupOverview};
pub use handle::{Groups, LeavingMember, Member, SyncRequest};
pub use owner::Owner;
pub use patterns::Subscriber;
pub(crate) use patterns::compile_for;
pub use settings::{GroupSettings, SubscriptionTopics};
