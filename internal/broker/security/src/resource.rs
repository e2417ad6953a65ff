//! The operations, resources and patterns of names that permissions refer to.

/// In the name of a topic, this comes before an MQTT topic.
pub const MQTT_PREFIX: &str = "mqtt:";
/// In the name of a topic, this comes before an MQTT filter.
pub const MQTT_FILTER_PREFIX: &str = "mqtt+:";
/// The levels that work only in an MQTT filter.
pub const MQTT_WILDCARDS: [&str; 3] = ["+", "#", "{client}"];
/// The name of the cluster in permissions.
pub const CLUSTER: &str = "kafka-cluster";

/// Stands for all names, all users after `User:`, or all hosts.
pub(crate) const ANY: &str = "*";
/// The MQTT server's own topics begin with this.
const MQTT_SERVER_PREFIX: &str = "__mqtt_";
/// The beginnings of the names that the broker and its commands use for all users, and the shortest prefix that grants each.
const RESERVED: [(ResourceKind, &str, &str); 5] = [
    (ResourceKind::Topic, MQTT_SERVER_PREFIX, "__mqtt"),
    (ResourceKind::Topic, "dlq.", "dlq"),
    (ResourceKind::Group, "ottla-mirror", "ottla"),
    (ResourceKind::Group, "ottla-resend.", "ottla"),
    (ResourceKind::Group, "ottla-undelete", "ottla"),
];

/// Whether the name of a topic stands for MQTT topics. No Kafka topic has such a name.
pub fn is_mqtt_name(name: &str) -> bool {
    name.starts_with(MQTT_PREFIX) || name.starts_with(MQTT_FILTER_PREFIX)
}

/// Whether a topic has the retained or the refused MQTT messages of all other topics.
pub(crate) fn has_mqtt_copies(topic: &str) -> bool {
    topic.starts_with(MQTT_SERVER_PREFIX)
}

/// Whether an Allow with this name or prefix may grant a name that it matches. A prefix such as `m` or `_` matches MQTT topics and
/// reserved names only by chance.
pub(crate) fn may_grant(kind: ResourceKind, own_name: &str, name: &str) -> bool {
    let is_too_short = |(reserved_kind, start, shortest): &(ResourceKind, &str, &str)| {
        *reserved_kind == kind && own_name.len() < shortest.len() && name.starts_with(start)
    };
    let is_same_protocol = kind != ResourceKind::Topic || is_mqtt_name(own_name) == is_mqtt_name(name);
    own_name == ANY || (is_same_protocol && !RESERVED.iter().any(is_too_short))
}

#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum ResourceKind {
    Topic,
    Group,
    /// The cluster. Its name is always `kafka-cluster`.
    Cluster,
    /// A transactional producer.
    TransactionalId,
    DelegationToken,
    User,
}

impl ResourceKind {
    /// All kinds, in the order of their codes.
    pub const ALL: [Self; 6] =
        [Self::Topic, Self::Group, Self::Cluster, Self::TransactionalId, Self::DelegationToken, Self::User];

    /// Kafka's number.
    pub fn code(self) -> i8 {
        self as i8 + 2
    }

    /// Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Topic => "TOPIC",
            Self::Group => "GROUP",
            Self::Cluster => "CLUSTER",
            Self::TransactionalId => "TRANSACTIONAL_ID",
            Self::DelegationToken => "DELEGATION_TOKEN",
            Self::User => "USER",
        }
    }

    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.code() == code)
    }

    /// The operations that permissions for this kind can be about.
    pub fn operations(self) -> &'static [Operation] {
        use Operation::{
            Alter, AlterConfigs, ClusterAction, Create, CreateTokens, Delete, Describe, DescribeConfigs,
            DescribeTokens, IdempotentWrite, Read, TwoPhaseCommit, Write,
        };
        match self {
            Self::Topic => &[Read, Write, Create, Describe, Delete, Alter, DescribeConfigs, AlterConfigs],
            Self::Group => &[Read, Describe, Delete, DescribeConfigs, AlterConfigs],
            Self::Cluster => {
                &[Create, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite, Alter, Describe]
            }
            Self::TransactionalId => &[Describe, Write, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        }
    }
}

#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Operation {
    /// Every operation. Only permissions have this one.
    All,
    /// Reading records, or consuming as a member of a group.
    Read,
    /// Writing records.
    Write,
    Create,
    Delete,
    Alter,
    /// Learning about the resource.
    Describe,
    /// The requests that only brokers send.
    ClusterAction,
    /// Learning the settings of the resource.
    DescribeConfigs,
    /// Changing the settings of the resource.
    AlterConfigs,
    /// Writing with an idempotent producer.
    IdempotentWrite,
    /// Creating delegation tokens for another user.
    CreateTokens,
    /// Learning about the delegation tokens of another user.
    DescribeTokens,
    /// Committing a transaction in two phases.
    TwoPhaseCommit,
}

impl Operation {
    /// All operations, in the order of their codes.
    pub const ALL: [Self; 14] = [
        Self::All,
        Self::Read,
        Self::Write,
        Self::Create,
        Self::Delete,
        Self::Alter,
        Self::Describe,
        Self::ClusterAction,
        Self::DescribeConfigs,
        Self::AlterConfigs,
        Self::IdempotentWrite,
        Self::CreateTokens,
        Self::DescribeTokens,
        Self::TwoPhaseCommit,
    ];

    /// Kafka's number.
    pub fn code(self) -> i8 {
        self as i8 + 2
    }

    /// Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::All => "ALL",
            Self::Read => "READ",
            Self::Write => "WRITE",
            Self::Create => "CREATE",
            Self::Delete => "DELETE",
            Self::Alter => "ALTER",
            Self::Describe => "DESCRIBE",
            Self::ClusterAction => "CLUSTER_ACTION",
            Self::DescribeConfigs => "DESCRIBE_CONFIGS",
            Self::AlterConfigs => "ALTER_CONFIGS",
            Self::IdempotentWrite => "IDEMPOTENT_WRITE",
            Self::CreateTokens => "CREATE_TOKENS",
            Self::DescribeTokens => "DESCRIBE_TOKENS",
            Self::TwoPhaseCommit => "TWO_PHASE_COMMIT",
        }
    }

    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|operation| operation.code() == code)
    }

    /// Whether the permission for this operation includes another one. This does not hold for prohibitions.
    pub(crate) fn includes(self, other: Self) -> bool {
        match other {
            _ if self == Self::All || self == other => true,
            Self::Describe => matches!(self, Self::Read | Self::Write | Self::Delete | Self::Alter),
            Self::DescribeConfigs => self == Self::AlterConfigs,
            _ => false,
        }
    }
}

/// How a permission names its resources.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Pattern {
    /// The whole name; `*` stands for all names.
    Literal,
    /// The beginning of names.
    Prefixed,
}

impl Pattern {
    pub const ALL: [Self; 2] = [Self::Literal, Self::Prefixed];

    /// Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Literal => "LITERAL",
            Self::Prefixed => "PREFIXED",
        }
    }

    /// Kafka's number.
    pub fn code(self) -> i8 {
        self as i8 + 3
    }

    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|pattern| pattern.code() == code)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_kafkas() {
        assert_eq!(ResourceKind::ALL.map(ResourceKind::code), [2, 3, 4, 5, 6, 7]);
        assert_eq!(Operation::ALL.map(Operation::code), [2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15]);
        assert_eq!((Pattern::Literal.code(), Pattern::Prefixed.code()), (3, 4));
        assert!([0, 1, 16].into_iter().all(|code| Operation::from_code(code).is_none()));
    }
}
