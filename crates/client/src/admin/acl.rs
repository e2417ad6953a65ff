//! [`Acl`], its parts, and filters. The calls are in `acls`.

use std::sync::Arc;

/// Defines an enum with the protocol's numbers.
macro_rules! numbered {
    ($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $variant:ident = $number:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
        #[non_exhaustive]
        pub enum $name {
            /// A value that this client does not know. It cannot be sent.
            Unknown = 0,
            $($(#[$about])* $variant = $number,)*
        }

        impl $name {
            pub(super) fn numbered(number: i8) -> Self {
                match number {
                    $($number => Self::$variant,)*
                    _ => Self::Unknown,
                }
            }
        }
    };
}

numbered! {
    /// The type of a resource.
    AclResourceType {
        /// A topic.
        Topic = 2,
        /// A group.
        Group = 3,
        /// The cluster. Its name is `kafka-cluster`.
        Cluster = 4,
        /// The id of a transactional producer.
        TransactionalId = 5,
        /// A delegation token.
        DelegationToken = 6,
        /// A user, as the owner of delegation tokens.
        User = 7,
    }
}

numbered! {
    /// How the name in an ACL is compared with that of a resource.
    AclPattern {
        /// Only in filters. Selects all ACLs that apply to a resource, by name, prefix or `*`.
        Match = 2,
        /// The names are equal, or the ACL has `*`.
        Literal = 3,
        /// The resource's name starts with that in the ACL.
        Prefixed = 4,
    }
}

numbered! {
    /// An operation on a resource.
    AclOperation {
        /// Every operation.
        All = 2,
        /// Consuming a topic, or being a member of a group.
        Read = 3,
        /// Producing.
        Write = 4,
        /// Creating topics.
        Create = 5,
        /// Deleting topics, records, groups or offsets.
        Delete = 6,
        /// Changing partitions, ACLs or users.
        Alter = 7,
        /// Reading metadata and offsets.
        Describe = 8,
        /// Requests between brokers.
        ClusterAction = 9,
        /// Reading settings.
        DescribeConfigs = 10,
        /// Changing settings.
        AlterConfigs = 11,
        /// Producing with idempotence.
        IdempotentWrite = 12,
        /// Creating delegation tokens.
        CreateTokens = 13,
        /// Listing delegation tokens.
        DescribeTokens = 14,
        /// Taking part in two-phase commits.
        TwoPhaseCommit = 15,
    }
}

numbered! {
    /// The effect of an ACL.
    AclPermission {
        /// Denies the operation, even if another ACL allows it.
        Deny = 2,
        /// Allows the operation.
        Allow = 3,
    }
}

/// An entry of the access control list: it allows or denies an operation on resources.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[non_exhaustive]
#[must_use]
pub struct Acl {
    /// The type of the resources.
    pub resource_type: AclResourceType,
    /// The name of the resource, a prefix, or `*` for all.
    pub name: Arc<str>,
    /// How `name` is compared.
    pub pattern: AclPattern,
    /// The user, such as `User:shop`, or `User:*` for all.
    pub principal: String,
    /// The IP address of the client, or `*` for all.
    pub host: String,
    /// The operation.
    pub operation: AclOperation,
    /// Whether the operation is allowed or denied.
    pub permission: AclPermission,
}

impl Acl {
    /// Allows an operation on the resource with this name, from every host.
    pub fn allow(
        principal: impl Into<String>,
        operation: AclOperation,
        resource_type: AclResourceType,
        name: impl Into<String>,
    ) -> Self {
        Self {
            resource_type,
            name: name.into().into(),
            pattern: AclPattern::Literal,
            principal: principal.into(),
            host: "*".into(),
            operation,
            permission: AclPermission::Allow,
        }
    }

    /// Denies an operation on the resource with this name, from every host.
    pub fn deny(
        principal: impl Into<String>,
        operation: AclOperation,
        resource_type: AclResourceType,
        name: impl Into<String>,
    ) -> Self {
        Self { permission: AclPermission::Deny, ..Self::allow(principal, operation, resource_type, name) }
    }

    /// Treats the name as a prefix.
    pub fn prefixed(self) -> Self {
        Self { pattern: AclPattern::Prefixed, ..self }
    }

    /// Applies only to clients with this IP address. Kafka 4.4 and Ottla also take a network, such as `10.0.0.0/8`.
    pub fn host(self, host: impl Into<String>) -> Self {
        Self { host: host.into(), ..self }
    }
}

/// Selects ACLs by their fields. A field that is `None` matches everything. An [`Acl`] converts to the filter
/// that selects only itself.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct AclFilter {
    /// The type of the resources.
    pub resource_type: Option<AclResourceType>,
    /// The name in the ACL or, with [`AclPattern::Match`], the name of a resource.
    pub name: Option<String>,
    /// The pattern.
    pub pattern: Option<AclPattern>,
    /// The principal, exactly as in the ACL.
    pub principal: Option<String>,
    /// The host, exactly as in the ACL.
    pub host: Option<String>,
    /// The operation.
    pub operation: Option<AclOperation>,
    /// The permission.
    pub permission: Option<AclPermission>,
}

impl AclFilter {
    /// Selects all ACLs.
    pub fn all() -> Self {
        Self {
            resource_type: None,
            name: None,
            pattern: None,
            principal: None,
            host: None,
            operation: None,
            permission: None,
        }
    }
}

impl From<Acl> for AclFilter {
    fn from(acl: Acl) -> Self {
        Self {
            resource_type: Some(acl.resource_type),
            name: Some(acl.name.to_string()),
            pattern: Some(acl.pattern),
            principal: Some(acl.principal),
            host: Some(acl.host),
            operation: Some(acl.operation),
            permission: Some(acl.permission),
        }
    }
}
