//! Consumer groups with the new protocol (KIP-848): the broker assigns partitions, and members learn their
//! assignments from the answers to their heartbeats.
//!
//! | module | contents |
//! |---|---|
//! | [`request`] | heartbeats, their answers, and the reasons for refusing them |
//! | [`settings`] | the settings |
//! | [`stored`] | the stored rows and their changes |
//! | [`topics`] | the broker's topics, and the subscriptions to them |
//! | [`describe`] | descriptions of groups |
//! | [`offsets`] | the checks before offsets are committed or fetched |
//! | `heartbeat` | heartbeats: members join, stay and leave |
//! | `classic_members` | members that use the classic protocol |
//! | `embedded` | the data that classic consumers exchange |
//! | `conversion` | the conversion between classic groups and groups of this protocol |
//! | `group` | the common parts: epochs, target assignments, removal of members |
//! | `reconcile` | the steps of a member from its current to its target assignment |
//! | `deadlines` | the deadlines of members |
//! | `memory` | how much memory a group holds |
//! | `diagram` | the states and their changes, as below |
//!
//! Every change of members, subscriptions or topics raises the group epoch. A target assignment is then
//! computed for the new epoch. Each member moves to its target, and so to the new epoch, at its own pace.
//! First it revokes the partitions that it loses. After it has confirmed this, it gets those new partitions
//! that no other member still owns.
//!
//! Invariants:
//! - No partition belongs to two members. A partition belongs to its member until the member confirms that it
//!   has revoked it.
//! - The group epoch never falls, and the epoch of the target assignment follows it.
//! - A refused request changes nothing.
//! - A heartbeat that changes nothing takes the same time in every group and has no effects.
//! - No value sent by a member causes an allocation larger than the data it has sent.
//!
//! Answers never wait. A member learns about changes by others with its next heartbeat.
//!
//! Differences from Apache Kafka 4.3:
//! - The target assignment is computed in the step that requires it, for example when a member leaves, not
//!   with the next heartbeat. A group that was empty does not wait for
//!   [`ConsumerSettings::assignment_interval`].
//! - A member that sends its previous epoch gets its assignment again, because it cannot know it. The
//!   previous epoch remains valid as long as the member stays in the current one.
//! - A member that joins with a different instance id is refused. Kafka loses track of it.
//!
//! # States of a group
//!
//! ```text
//! Empty       -> Stable       : the first member joins and gets all partitions
//! Empty       -> Dead         : the group is deleted
//! Stable      -> Reconciling  : there is a new target, or a static member leaves temporarily
//! Stable      -> Assigning    : something changed, and the next target is not due yet
//! Stable      -> Empty        : the last member leaves
//! Assigning   -> Reconciling  : there is a new target
//! Assigning   -> Stable       : there is a new target, and the only member has reached it
//! Assigning   -> Empty        : the last member leaves
//! Reconciling -> Stable       : the last member has reached the target
//! Reconciling -> Assigning    : something changed, and the next target is not due yet
//! Reconciling -> Empty        : the last member leaves
//! ```
//!
//! # States of a member
//!
//! ```text
//! Joining              -> Stable               : it gets all of its target
//! Joining              -> UnreleasedPartitions : other members still own some of its target
//! Stable               -> UnrevokedPartitions  : it must revoke partitions
//! Stable               -> UnreleasedPartitions : a new target has partitions that other members still own
//! UnrevokedPartitions  -> Stable               : it has revoked them, and gets all of its target
//! UnrevokedPartitions  -> UnreleasedPartitions : it has revoked them, and others still own some of its target
//! UnreleasedPartitions -> Stable               : other members have revoked the partitions it waited for
//! UnreleasedPartitions -> UnrevokedPartitions  : it must revoke partitions
//! ```
//!
//! In any state, a member is removed when it leaves or when its session times out. In UnrevokedPartitions it
//! is also removed if it does not revoke its partitions within its rebalance timeout.

mod classic_members;
mod conversion;
mod deadlines;
pub mod describe;
#[cfg(test)]
mod diagram;
mod embedded;
mod group;
mod heartbeat;
mod memory;
pub mod offsets;
mod reconcile;
pub mod request;
pub mod settings;
pub mod stored;
#[cfg(test)]
mod tests;
pub mod topics;

pub use self::{
    classic_members::PROTOCOL_TYPE,
    describe::{DescribedTopic, GroupDescription, MemberDescription},
    embedded::{EmbeddedProtocol, NamedPartitions, Subscription},
    group::{ConsumerGroup, GroupState},
    offsets::{CommitVia, Commits, OffsetRefusal},
    request::{Accepted, Answer, Heartbeat, Invalid, Pattern, Refusal},
    settings::ConsumerSettings,
    stored::{Change, ClassicMember, CurrentRow, GroupRow, MemberRow, MemberState, Stored, StoredMember},
    topics::{TopicInfo, Topics},
};
