//! Streams groups (KIP-1071): a Kafka Streams application sends its topology, and the broker assigns its tasks. A task is one
//! partition of one subtopology. Each thread of the application is a member, and the threads of one instance form a process.
//!
//! | module | contents |
//! |---|---|
//! | `topology` | the topology and its checks |
//! | `plan` | the partition counts that follow from a topology and the broker's topics |
//! | `assignor` | which member should have which task |
//! | `member` | a member, and its steps towards its target |
//! | `request` | heartbeats, their answers and refusals |
//! | `group` | epochs, deadlines and target assignments |
//! | `heartbeat` | members join, stay and leave |
//! | `offsets` | the checks before offsets are committed or fetched |
//! | `describe` | descriptions, and the partitions of each endpoint |
//!
//! Epochs and reconciliation work as in [`consumer`](crate::consumer). The types that derive `Serialize` are stored, so their
//! fields are a format. Heartbeats, answers and descriptions use `BTreeMap`, because programs see them through `Server::groups`.
//!
//! Invariants:
//! - No task is active in two members. A member holds a task until it confirms that it has revoked it.
//! - No process holds a task twice, in any roles, because its members share one state directory.
//! - The topology changes only while the group is empty.
//! - A refused request changes nothing.

mod assignor;
mod describe;
mod group;
mod heartbeat;
mod member;
mod offsets;
mod plan;
mod request;
#[cfg(test)]
mod tests;
mod topology;

pub use self::{
    describe::Description,
    group::{Changed, GroupRow, GroupState, StreamsGroup, StreamsSettings},
    member::{Client, Endpoint, Member, MemberRow, Role, Tasks},
    request::{Accepted, EndpointPartitions, Heartbeat, OwnedTasks, Refusal, Status},
    topology::{InternalTopic, InternalTopics, NamedTask, Subtopology, Task, Topology},
};
