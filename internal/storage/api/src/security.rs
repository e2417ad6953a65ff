//! The store of users, permissions and quotas. It knows only as much of their meaning as a restore needs.

use std::collections::BTreeMap;

use async_trait::async_trait;

use crate::StateStoreError;

/// The first super user.
pub const ADMIN: &str = "admin";

/// A password of a user, as the keys that follow from it (SCRAM).
#[derive(Clone, Eq, PartialEq)]
pub struct UserRow {
    pub name: String,
    /// The mechanism. A user has one row for each.
    pub mechanism: String,
    pub salt: Vec<u8>,
    pub iterations: u32,
    /// The key with which clients are checked.
    pub stored_key: Vec<u8>,
    /// The key with which the server proves itself.
    pub server_key: Vec<u8>,
}

impl UserRow {
    /// The change that removes this password.
    pub fn removal(&self) -> SecurityChange {
        SecurityChange::RemoveUser { name: self.name.clone(), mechanism: self.mechanism.clone() }
    }
}

impl std::fmt::Debug for UserRow {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("UserRow")
            .field("name", &self.name)
            .field("mechanism", &self.mechanism)
            .finish_non_exhaustive()
    }
}

/// A permission or a prohibition, with Kafka's names.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct AclRow {
    /// The kind of the resource, such as `TOPIC`.
    pub resource_type: String,
    /// How the name is meant: `LITERAL` or `PREFIXED`.
    pub pattern_type: String,
    pub resource_name: String,
    /// The user, as `User:NAME`.
    pub principal: String,
    /// The address of the client, or `*`.
    pub host: String,
    /// The operation, such as `READ`.
    pub operation: String,
    /// `ALLOW` or `DENY`.
    pub permission: String,
}

impl AclRow {
    /// Whether it is a permission, and not a prohibition.
    pub fn allows(&self) -> bool {
        self.permission == "ALLOW"
    }

    fn resource(&self) -> [&str; 3] {
        [&self.resource_type, &self.pattern_type, &self.resource_name]
    }
}

/// Whom a quota is for. At least one part is given. The inner `None` stands for the default of this part.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct QuotaEntity {
    pub user: Option<Option<String>>,
    pub client_id: Option<Option<String>>,
    /// The address of the client. It excludes the other parts.
    pub ip: Option<Option<String>>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct QuotaRow {
    pub entity: QuotaEntity,
    /// Its name, such as `producer_byte_rate`.
    pub name: String,
    pub value: f64,
}

/// Everything that the store has.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SecurityRows {
    /// The passwords of users, sorted by name. Those of one user are in the order in which they were set.
    pub users: Vec<UserRow>,
    /// The permissions, sorted.
    pub acls: Vec<AclRow>,
    /// The quotas, in no particular order.
    pub quotas: Vec<QuotaRow>,
}

/// A change to the store.
#[derive(Clone, Debug)]
pub enum SecurityChange {
    /// Sets a password, and replaces an earlier one for this mechanism.
    SetUser(UserRow),
    /// Removes a password.
    RemoveUser {
        /// The name of the user.
        name: String,
        mechanism: String,
    },
    AddAcl(AclRow),
    RemoveAcl(AclRow),
    /// Sets a quota, and replaces its earlier value.
    SetQuota(QuotaRow),
    RemoveQuota {
        entity: QuotaEntity,
        name: String,
    },
}

impl SecurityChange {
    /// The changes for restored ACLs: they lose the Allows that `later` lacks, and get its Denies. `later` is sorted.
    pub fn keeping_acl_revocations(earlier: &[AclRow], later: &[AclRow]) -> Vec<Self> {
        let (removed, kept): (Vec<_>, Vec<_>) =
            earlier.iter().partition(|it| it.allows() && later.binary_search(it).is_err());
        let denies = later.iter().filter(|it| !it.allows());
        // With `allow.everyone.if.no.acl.found`, a resource that loses its last ACL would be open to everyone.
        let mut unnamed = BTreeMap::from_iter(removed.iter().map(|it| (it.resource(), *it)));
        for acl in kept.into_iter().chain(denies.clone()) {
            unnamed.remove(&acl.resource());
        }
        let placeholders = unnamed.values().map(|it| AclRow {
            principal: "User:nobody".into(),
            host: "*".into(),
            operation: "ALL".into(),
            permission: "DENY".into(),
            ..(*it).clone()
        });
        let added = denies.cloned().chain(placeholders).map(Self::AddAcl);
        removed.into_iter().cloned().map(Self::RemoveAcl).chain(added).collect()
    }
}

/// Tells whether the clients of this data must authenticate. Old data has no mark.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum AccessMark {
    /// The data has users, but its operator does not rely on them.
    Open,
    /// `config` is the path of the file that has secured the data. It is empty if there was none.
    Secured { config: String },
}

impl AccessMark {
    /// Reads the stored form. A damaged mark counts as secured.
    pub fn decode(bytes: &[u8]) -> Self {
        if bytes == b"open\n" {
            return Self::Open;
        }
        let config =
            str::from_utf8(bytes).ok().and_then(|it| it.strip_prefix("secured ")?.strip_suffix('\n'));
        Self::Secured { config: config.unwrap_or_default().into() }
    }

    pub fn encode(&self) -> String {
        match self {
            Self::Open => "open\n".into(),
            Self::Secured { config } => format!("secured {config}\n"),
        }
    }

    /// A copy of data is secured if its source or its target was.
    pub fn when_copied(&self) -> IfMarked {
        if *self == Self::Open { IfMarked::Keep } else { IfMarked::Replace }
    }
}

/// Tells whether a new [`AccessMark`] replaces a stored one.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum IfMarked {
    Keep,
    Replace,
}

/// The store of users, permissions and quotas.
#[async_trait]
pub trait SecurityStore: Send + Sync + 'static {
    /// Everything that the store has.
    async fn load_security(&self) -> Result<SecurityRows, StateStoreError>;

    /// Changes that bring a copy up to date, in their order. The copy has at least the version `seen` of a cluster's rows.
    /// `None` if the store cannot tell them, so that the caller must load everything.
    async fn security_changes(&self, _seen: u64) -> Result<Option<Vec<SecurityChange>>, StateStoreError> {
        Ok(None)
    }

    /// Makes all changes, or none if it fails. They are durable when the call returns.
    async fn change_security(&self, changes: Vec<SecurityChange>) -> Result<(), StateStoreError>;

    /// The secret from which answers about unknown users follow. The first call stores `proposed`.
    async fn decoy_secret(&self, proposed: Vec<u8>) -> Result<Vec<u8>, StateStoreError>;

    /// The stored mark, if there is one.
    async fn access_mark(&self) -> Result<Option<AccessMark>, StateStoreError> {
        Ok(None)
    }

    /// Stores a mark durably. By default, a store keeps none.
    async fn mark_access(&self, _mark: AccessMark, _if_marked: IfMarked) -> Result<(), StateStoreError> {
        Ok(())
    }
}
