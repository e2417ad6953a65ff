//! Consumer groups and transactions as pure state machines.
//!
//! | module | contents |
//! |---|---|
//! | [`ids`] | names of groups, members and instances; generations and epochs |
//! | [`effects`] | the effects of a step: changes to store, and answers to send after that |
//! | [`assignor`] | which member of a group gets which partitions |
//! | [`consumer`] | consumer groups of the new protocol (KIP-848) |
//! | [`classic`] | classic groups, in which a member assigns the partitions: JoinGroup, SyncGroup, Heartbeat, LeaveGroup |
//! | [`share`] | share groups: their members, and the state of their records |
//! | [`streams`] | streams groups, in which the broker assigns the tasks of Kafka Streams |
//! | [`transaction`] | a transactional id: its producer, its transaction, and fencing |
//!
//! Architecture invariants:
//! - No I/O, no clock, no randomness and no async code. Requests, the time and new member ids are arguments,
//!   and effects are returned. The same inputs give the same effects.
//! - No Kafka messages. The protocol adapter decodes them into the types of this crate, and turns answers and
//!   refusals into responses.
//! - The time and memory of a step never grow with the square of the number of members.

pub mod assignor;
pub mod classic;
pub mod consumer;
pub mod effects;
pub mod ids;
mod memory;
pub mod share;
pub mod streams;
pub mod transaction;

pub use effects::{Effects, Token};
pub use ids::{Generation, GroupEpoch, InstanceId, MemberEpoch, MemberId};
