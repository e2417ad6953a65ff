//! Users, permissions and quotas, which clients can change while the broker runs.
//!
//! | module | contents |
//! |---|---|
//! | `users`, `removals` | passwords; the removal of a user with its rights |
//! | `acls`, `acl_rows` | permissions; their stored form |
//! | `quotas` | the quotas of clients, and their use |
//! | `reports` | the conditions about permissions and secured data |
//!
//! Invariant: only the [controller](crate::Controller) makes changes, one at a time. Each is stored before it acts.

pub mod acl_rows;
mod acls;
mod quotas;
mod removals;
mod reports;
mod users;

use std::{
    collections::{BTreeMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU8, AtomicUsize},
    },
};

pub use ottla_security::SECURITY_TEXT_MAX;
use ottla_security::{Acls, Credential, Decoys, Mechanism, Policy, QuotaUsage, Quotas};
use ottla_storage::{AccessMark, SecurityChange, SecurityRows, StateStoreError, UserRow};
use parking_lot::{Mutex, RwLock};
use thiserror::Error;

use self::acl_rows::invalid_row;
pub use self::{
    removals::{
        forget_mqtt_user, has_had_admin, note_admin, note_offline_removal, offline_removals,
        removed_mqtt_users, was_super_user_removed,
    },
    users::{USERS_MAX, UserChange, credentials, user_row},
};
use crate::{Catalog, Env, settings::BrokerSettings};

/// The user that [`ADMIN_PASSWORD`] creates.
pub const ADMIN: &str = ottla_storage::ADMIN;
/// The setting with the first password of that user.
pub const ADMIN_PASSWORD: &str = "admin.password";

/// The reasons why users, permissions or quotas are not changed.
#[derive(Debug, Error)]
pub enum SecurityError {
    /// There would be too many, or a text is too long or invalid.
    #[error("{0}")]
    Limit(String),
    /// Nobody could repair the users and permissions afterwards.
    #[error(
        "{0:?} is the last super user with a password; add another one to super.users first, or take this one out"
    )]
    LastSuperUser(String),
    #[error(transparent)]
    Store(#[from] StateStoreError),
}

/// The passwords of each user, in the order in which they were set.
type Users = BTreeMap<String, Vec<Credential>>;

/// The users, permissions and quotas.
pub struct Security {
    env: Arc<Env>,
    catalog: Arc<Catalog>,
    users: RwLock<Users>,
    acls: RwLock<Acls>,
    policy: RwLock<Arc<Policy>>,
    /// Whether permissions are checked.
    is_on: AtomicBool,
    openness: RwLock<Openness>,
    /// Whether a token or a certificate can have any name that has no password.
    has_unprefixed_names: AtomicBool,
    /// For answers about users who do not exist.
    secret: Vec<u8>,
    decoys: RwLock<Decoys>,
    quotas: ClientQuotas,
    /// How many of a cluster's disconnections this broker has carried out.
    disconnections_seen: AtomicUsize,
}

/// The quotas, and how much of them was used.
#[derive(Default)]
struct ClientQuotas {
    quotas: RwLock<Quotas>,
    usage: Mutex<QuotaUsage>,
    /// The kinds of which any quota exists, one bit each. Without quotas, requests cost no more than reading this.
    kinds: AtomicU8,
}

/// Tells whether the broker serves everyone.
#[derive(Clone)]
enum Openness {
    Restricted,
    /// With the mark of the data.
    Open(Option<AccessMark>),
}

impl Security {
    pub(crate) async fn load(env: &Arc<Env>, catalog: Arc<Catalog>) -> Result<Self, StateStoreError> {
        let storage = &env.storage;
        let settings = env.settings();
        let random = &env.random;
        let proposed = [random.next_16(), random.next_16()].concat();
        let secret = match storage.security().decoy_secret(proposed.clone()).await {
            // The broker must start on a full disk. A later start stores a secret.
            Err(StateStoreError::DiskFull) => proposed,
            stored => stored?,
        };
        let security = Self {
            env: env.clone(),
            catalog,
            users: RwLock::default(),
            acls: RwLock::default(),
            policy: RwLock::new(Arc::new(policy(&settings))),
            is_on: AtomicBool::new(settings.checks_permissions),
            openness: RwLock::new(Openness::Restricted),
            has_unprefixed_names: AtomicBool::new(false),
            secret,
            decoys: RwLock::default(),
            quotas: ClientQuotas::default(),
            disconnections_seen: AtomicUsize::new(env.live_settings.disconnections.read().count),
        };
        security.replace(storage.security().load_security().await?)?;
        security.report_acls();
        Ok(security)
    }

    /// Replaces the users, permissions and quotas by these stored ones. Returns the users who are gone.
    pub(crate) fn replace(&self, rows: SecurityRows) -> Result<Vec<String>, StateStoreError> {
        let mut users = Users::new();
        for row in rows.users {
            let (name, credential) = credential(row)?;
            users.entry(name).or_insert_with(|| Vec::with_capacity(1)).push(credential);
        }
        let acls = acl_rows::load(&rows.acls)?;
        self.quotas.replace(rows.quotas)?;
        let removed = self.users.read().keys().filter(|name| !users.contains_key(*name)).cloned().collect();
        *self.users.write() = users;
        self.renew_decoys();
        *self.acls.write() = acls;
        Ok(removed)
    }

    /// Applies stored changes, some of which it may have already. Returns the users who are gone.
    pub(crate) fn adopt(&self, changes: Vec<SecurityChange>) -> Result<Vec<String>, StateStoreError> {
        let mut users = Vec::new();
        let mut acls = BTreeMap::new();
        let mut quotas = Vec::new();
        for change in changes {
            match change {
                SecurityChange::SetUser(row) => {
                    let (name, credential) = credential(row)?;
                    users.push((name, UserChange::Set(credential)));
                }
                SecurityChange::RemoveUser { name, mechanism: named } => {
                    users.extend(mechanism(&named).map(|it| (name, UserChange::Remove(it))));
                }
                SecurityChange::AddAcl(row) => drop(acls.insert(row, true)),
                SecurityChange::RemoveAcl(row) => drop(acls.insert(row, false)),
                SecurityChange::SetQuota(row) => quotas.push((row.entity, row.name, Some(row.value))),
                SecurityChange::RemoveQuota { entity, name } => quotas.push((entity, name, None)),
            }
        }
        self.quotas.adopt(quotas)?;
        let removed = self.put_users(self.changed_users(&users));
        acl_rows::adopt(&mut self.acls.write(), acls)?;
        Ok(removed)
    }

    /// Adopts changed settings.
    pub(crate) fn configure(&self, settings: &BrokerSettings) {
        *self.policy.write() = Arc::new(policy(settings));
    }
}

fn policy(settings: &BrokerSettings) -> Policy {
    let super_users: HashSet<String> = settings.super_users.iter().cloned().collect();
    Policy { super_users, allows_without_acl: settings.allows_without_acl }
}

/// A stored password, with its user.
fn credential(row: UserRow) -> Result<(String, Credential), StateStoreError> {
    let mechanism = mechanism(&row.mechanism).ok_or_else(|| invalid_row("users", &row))?;
    let UserRow { name, salt, iterations, stored_key, server_key, .. } = row;
    Ok((name, Credential { mechanism, salt, iterations, stored_key, server_key }))
}

fn mechanism(name: &str) -> Option<Mechanism> {
    Mechanism::ALL.into_iter().find(|mechanism| mechanism.name() == name)
}
