//! StreamsGroupDescribe (key 89), versions 0 to 1, all flexible (KIP-1071).
//!
//! An admin client reads the topology, the members and the tasks of streams groups.
//!
//! * 1: the description of the processors (KIP-1331); the assignor.

use ottla_protocol::{ErrorCode, Message, Str, TaggedFields};

use super::streams_group_heartbeat::{Endpoint, KeyValue, TaskIds, TaskOffset, TopicInfo};

/// The groups to describe.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(request = STREAMS_GROUP_DESCRIBE, response = StreamsGroupDescribeResponse, versions = "0-1")]
pub struct StreamsGroupDescribeRequest {
    /// The ids of the groups.
    pub group_ids: Vec<Str>,
    /// Whether to return the client's permitted operations.
    pub include_authorized_operations: bool,
    /// Whether to return the description of the processors.
    #[kafka(versions = "1+")]
    pub include_topology_description: bool,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The descriptions.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(response_to = StreamsGroupDescribeRequest)]
pub struct StreamsGroupDescribeResponse {
    /// How long the request was throttled because of a quota, in milliseconds.
    pub throttle_time_ms: i32,
    /// The groups.
    pub groups: Vec<DescribedGroup>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// One group.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribedGroup {
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// A readable error message; null if there is none.
    pub error_message: Option<Str>,
    /// The group.
    pub group_id: Str,
    /// The state, such as `Stable` or `NotReady`.
    pub group_state: Str,
    /// The epoch of the group.
    pub group_epoch: i32,
    /// The epoch of the target assignment.
    pub assignment_epoch: i32,
    /// The topology of the application.
    pub topology: Option<Topology>,
    /// The members.
    pub members: Vec<Member>,
    /// One bit for each permitted operation; `i32::MIN` if they were not requested.
    #[kafka(default = i32::MIN)]
    pub authorized_operations: i32,
    /// The description of the processors.
    #[kafka(versions = "1+")]
    pub topology_description: Option<TopologyDescription>,
    /// 0: not requested; 1: not stored; 2: failed; 3: present.
    #[kafka(versions = "1+")]
    pub topology_description_status: i8,
    /// The name of the assignor. Ignorable.
    #[kafka(versions = "1+", ignorable)]
    pub assignor_name: Option<Str>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The topology of the application.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct Topology {
    /// The epoch of the topology.
    pub epoch: i32,
    /// The subtopologies.
    pub subtopologies: Option<Vec<Subtopology>>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// A part of a topology. It has one task for each partition of its inputs.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct Subtopology {
    /// The id of the subtopology.
    pub subtopology_id: Str,
    /// The input topics that the user creates.
    pub source_topics: Vec<Str>,
    /// The repartition topics that it writes.
    pub repartition_sink_topics: Vec<Str>,
    /// The changelogs of the state stores.
    pub state_changelog_topics: Vec<TopicInfo>,
    /// The repartition topics that it reads.
    pub repartition_source_topics: Vec<TopicInfo>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// One member.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct Member {
    /// The id that the member has chosen for its lifetime.
    pub member_id: Str,
    /// The member's epoch. In a heartbeat, 0 joins, -1 leaves, and -2 leaves temporarily.
    pub member_epoch: i32,
    /// The instance id of a static member.
    pub instance_id: Option<Str>,
    /// The member's rack.
    pub rack_id: Option<Str>,
    /// The member's client id.
    pub client_id: Str,
    /// The address that the member connects from.
    pub client_host: Str,
    /// The epoch of the member's topology.
    pub topology_epoch: i32,
    /// The id of the instance in which the member is a thread.
    pub process_id: Str,
    /// The address for interactive queries.
    pub user_endpoint: Option<Endpoint>,
    /// Labels of the instance, such as its zone.
    pub client_tags: Vec<KeyValue>,
    /// The sum of each task's positions in its changelogs.
    pub task_offsets: Vec<TaskOffset>,
    /// The sum of the ends of each task's changelogs.
    pub task_end_offsets: Vec<TaskOffset>,
    /// The tasks of a member.
    pub assignment: Assignment,
    /// The tasks that the member will have after the rebalance.
    pub target_assignment: Assignment,
    /// Whether the member uses the classic protocol.
    pub is_classic: bool,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The tasks of a member.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct Assignment {
    /// The tasks that process records.
    pub active_tasks: Vec<TaskIds>,
    /// The tasks that only keep a copy of the state.
    pub standby_tasks: Vec<TaskIds>,
    /// The tasks that copy the state before they become active.
    pub warmup_tasks: Vec<TaskIds>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The description of the processors.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct TopologyDescription {
    /// The subtopologies.
    pub subtopologies: Vec<TopologyDescriptionSubtopology>,
    /// The stores that every instance has in full.
    pub global_stores: Vec<TopologyDescriptionGlobalStore>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The processors of one subtopology.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct TopologyDescriptionSubtopology {
    /// The id of the subtopology.
    pub subtopology_id: Str,
    /// Its sources, processors and sinks.
    pub nodes: Vec<TopologyDescriptionNode>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// A source, processor or sink.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct TopologyDescriptionNode {
    /// Its name.
    pub name: Str,
    /// 1: source; 2: processor; 3: sink.
    pub node_type: i8,
    /// The topics that a source reads.
    pub source_topics: Vec<Str>,
    /// The topic that a sink writes.
    pub sink_topic: Option<Str>,
    /// The stores that a processor uses.
    pub stores: Vec<Str>,
    /// The nodes that get its records.
    pub successors: Vec<Str>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// A store that every instance has in full.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct TopologyDescriptionGlobalStore {
    /// The node that reads the store's topic.
    pub source: TopologyDescriptionNode,
    /// The node that updates the store.
    pub processor: TopologyDescriptionNode,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}
