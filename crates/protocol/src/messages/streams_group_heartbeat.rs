//! StreamsGroupHeartbeat (key 88), versions 0 to 1, all flexible (KIP-1071).
//!
//! A thread of Kafka Streams joins its group, shows that it is alive, receives its tasks, or leaves. Null means that a value
//! has not changed. The three lists of tasks are all null, or all present.
//!
//! * 1: the broker can ask for a description of the processors (KIP-1331).

use ottla_protocol::{ErrorCode, Message, Str, TaggedFields};

/// A heartbeat with the member's changes.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(request = STREAMS_GROUP_HEARTBEAT, response = StreamsGroupHeartbeatResponse, versions = "0-1")]
pub struct StreamsGroupHeartbeatRequest {
    /// The group.
    pub group_id: Str,
    /// The id that the member has chosen for its lifetime.
    pub member_id: Str,
    /// The member's epoch. In a heartbeat, 0 joins, -1 leaves, and -2 leaves temporarily.
    pub member_epoch: i32,
    /// The version of the endpoints' partitions. A member sends the last one that it received.
    pub endpoint_information_epoch: i32,
    /// The instance id of a static member.
    pub instance_id: Option<Str>,
    /// The member's rack.
    pub rack_id: Option<Str>,
    /// How long the member may take to revoke tasks, in milliseconds; -1 if unchanged.
    #[kafka(default = -1)]
    pub rebalance_timeout_ms: i32,
    /// The topology of the application.
    pub topology: Option<Topology>,
    /// The tasks that process records.
    pub active_tasks: Option<Vec<TaskIds>>,
    /// The tasks that only keep a copy of the state.
    pub standby_tasks: Option<Vec<TaskIds>>,
    /// The tasks that copy the state before they become active.
    pub warmup_tasks: Option<Vec<TaskIds>>,
    /// The id of the instance in which the member is a thread.
    pub process_id: Option<Str>,
    /// The address for interactive queries.
    pub user_endpoint: Option<Endpoint>,
    /// Labels of the instance, such as its zone.
    pub client_tags: Option<Vec<KeyValue>>,
    /// The sum of each task's positions in its changelogs.
    pub task_offsets: Option<Vec<TaskOffset>>,
    /// The sum of the ends of each task's changelogs.
    pub task_end_offsets: Option<Vec<TaskOffset>>,
    /// Whether the member asks all others to stop.
    pub shutdown_application: bool,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The topology of the application.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct Topology {
    /// The epoch of the topology.
    pub epoch: i32,
    /// The subtopologies.
    pub subtopologies: Vec<Subtopology>,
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
    /// Regular expressions for further input topics.
    pub source_topic_regex: Vec<Str>,
    /// The changelogs of the state stores.
    pub state_changelog_topics: Vec<TopicInfo>,
    /// The repartition topics that it writes.
    pub repartition_sink_topics: Vec<Str>,
    /// The repartition topics that it reads.
    pub repartition_source_topics: Vec<TopicInfo>,
    /// The sets of inputs that need equal numbers of partitions.
    pub copartition_groups: Vec<CopartitionGroup>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// Inputs that need equal numbers of partitions, as indexes into the lists of their subtopology.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct CopartitionGroup {
    /// The input topics that the user creates.
    pub source_topics: Vec<i16>,
    /// Regular expressions for further input topics.
    pub source_topic_regex: Vec<i16>,
    /// The repartition topics that it reads.
    pub repartition_source_topics: Vec<i16>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// A setting or a tag.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct KeyValue {
    /// The name.
    pub key: Str,
    /// The value.
    pub value: Str,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// A topic that the broker creates for the application.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct TopicInfo {
    /// Its name.
    pub name: Str,
    /// The number of partitions; 0 lets the broker compute it.
    pub partitions: i32,
    /// The replication factor; 0 for the default.
    pub replication_factor: i16,
    /// The topic's settings.
    pub topic_configs: Vec<KeyValue>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// An address for interactive queries.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct Endpoint {
    /// The host.
    pub host: Str,
    /// The port.
    pub port: u16,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The progress of one task.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct TaskOffset {
    /// The id of the subtopology.
    pub subtopology_id: Str,
    /// The partition.
    pub partition: i32,
    /// The sum of offsets.
    pub offset: i64,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// Tasks of one subtopology.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct TaskIds {
    /// The id of the subtopology.
    pub subtopology_id: Str,
    /// The partitions.
    pub partitions: Vec<i32>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The tasks of the member.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(response_to = StreamsGroupHeartbeatRequest)]
pub struct StreamsGroupHeartbeatResponse {
    /// How long the request was throttled because of a quota, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// A readable error message; null if there is none.
    pub error_message: Option<Str>,
    /// The id that the member has chosen for its lifetime.
    pub member_id: Str,
    /// The member's epoch. In a heartbeat, 0 joins, -1 leaves, and -2 leaves temporarily.
    pub member_epoch: i32,
    /// The time until the next expected heartbeat, in milliseconds.
    pub heartbeat_interval_ms: i32,
    /// The shorter form of `acceptable_recovery_lag` in version 0.
    #[kafka(versions = "0")]
    pub acceptable_recovery_lag_legacy: i32,
    /// How often the member reports the offsets of its tasks, in milliseconds.
    pub task_offset_interval_ms: i32,
    /// The lag at which a warm-up task counts as ready; -1 if unknown. Ignorable.
    #[kafka(versions = "1+", ignorable, default = -1)]
    pub acceptable_recovery_lag: i64,
    /// The conditions of the group. Empty by default.
    #[kafka(default = Some(Vec::new()))]
    pub status: Option<Vec<Status>>,
    /// The tasks that process records.
    pub active_tasks: Option<Vec<TaskIds>>,
    /// The tasks that only keep a copy of the state.
    pub standby_tasks: Option<Vec<TaskIds>>,
    /// The tasks that copy the state before they become active.
    pub warmup_tasks: Option<Vec<TaskIds>>,
    /// Whether the broker asks for a description of the processors.
    #[kafka(versions = "1+")]
    pub topology_description_required: bool,
    /// The version of the endpoints' partitions. A member sends the last one that it received.
    pub endpoint_information_epoch: i32,
    /// The partitions that each endpoint serves.
    pub partitions_by_user_endpoint: Option<Vec<EndpointToPartitions>>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The partitions that one endpoint serves.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct EndpointToPartitions {
    /// The address for interactive queries.
    pub user_endpoint: Endpoint,
    /// The input partitions of its active tasks.
    pub active_partitions: Vec<TopicPartition>,
    /// The input partitions of its other tasks.
    pub standby_partitions: Vec<TopicPartition>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// A condition of the group.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct Status {
    /// 0: stale topology; 1: missing sources; 2: wrong partition counts; 3: missing internal topics; 4: shutdown;
    /// 5: delayed assignment; 6: missing tags, from version 1 on.
    pub status_code: i8,
    /// A readable explanation.
    pub status_detail: Str,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: Str,
    /// The partitions.
    pub partitions: Vec<i32>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}
