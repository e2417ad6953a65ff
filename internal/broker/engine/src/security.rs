//! Users, permissions and quotas, which clients can change while the broker runs.
//!
//! Invariant: a change is stored before it acts.

pub mod acl_rows;
mod causes;
mod quotas;
mod reports;

use std::{
    collections::HashSet,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use ottla_lean::{LeanSort, SortedMap, SortedSet, boxed};
use ottla_security::{
    Acl, AclFilter, Acls, Client, Credential, Flaw, ITERATIONS_DEFAULT, Mechanism, Operation, Policy, Reason,
    ResourceKind, text_salt,
};
use ottla_storage::{Random, SecurityChange, SecurityRows, StateStoreError, Storage, UserRow};
use parking_lot::RwLock;
use thiserror::Error;
use tokio::task::yield_now;

use self::{quotas::ClientQuotas, reports::Openness};
use crate::{broker::Broker, metrics::ClientNames, settings::BrokerSettings, stored_limit::ENTRY_BYTES};

/// The user that [`ADMIN_PASSWORD`] creates.
pub const ADMIN: &str = "admin";
/// The setting with the first password of that user.
pub const ADMIN_PASSWORD: &str = "admin.password";
/// The maximum number of permissions. They are all in memory.
pub const ACLS_MAX: usize = 100_000;
/// The maximum number of passwords. They are all in memory.
pub const USERS_MAX: usize = 100_000;
/// The maximum length of each text of a permission, and of a user's name, in bytes.
pub const SECURITY_TEXT_MAX: usize = 1000;

/// The reasons why users, permissions or quotas are not changed.
#[derive(Debug, Error)]
pub enum SecurityError {
    /// There would be too many, or a text is too long or invalid.
    #[error("{0}")]
    Limit(String),
    #[error(transparent)]
    Store(#[from] StateStoreError),
}

/// The passwords of each user, in the order in which they were set.
type Users = SortedMap<String, Vec<Credential>>;

/// The users, permissions and quotas.
pub(crate) struct Security {
    users: RwLock<Users>,
    acls: RwLock<Acls>,
    policy: RwLock<Arc<Policy>>,
    /// Whether permissions are checked.
    is_on: AtomicBool,
    openness: RwLock<Openness>,
    /// For answers about users who do not exist.
    secret: Vec<u8>,
    quotas: ClientQuotas,
}

impl Security {
    pub(crate) async fn load(
        storage: &dyn Storage,
        settings: &BrokerSettings,
        random: &dyn Random,
    ) -> Result<Self, StateStoreError> {
        let proposed = [random.next_16(), random.next_16()].concat();
        let secret = match storage.security().decoy_secret(proposed.clone()).await {
            // The broker must start on a full disk. A later start stores a secret.
            Err(StateStoreError::DiskFull) => proposed,
            stored => stored?,
        };
        let security = Self {
            users: RwLock::default(),
            acls: RwLock::default(),
            policy: RwLock::new(Arc::new(policy(settings))),
            is_on: AtomicBool::new(settings.checks_permissions),
            openness: RwLock::new(Openness::Restricted),
            secret,
            quotas: ClientQuotas::default(),
        };
        security.replace(storage.security().load_security().await?)?;
        Ok(security)
    }

    /// Replaces the users, permissions and quotas by these stored ones. Returns the users who are gone.
    pub(crate) fn replace(&self, rows: SecurityRows) -> Result<Vec<String>, StateStoreError> {
        let mut users = Users::new();
        for row in rows.users {
            let mechanism = mechanism(&row.mechanism).ok_or_else(|| invalid_row("users", &row))?;
            let UserRow { name, salt, iterations, stored_key, server_key, .. } = row;
            let credential = Credential { mechanism, salt, iterations, stored_key, server_key };
            users.entry(name).or_insert_with(|| Vec::with_capacity(1)).push(credential);
        }
        let acls = acl_rows::load(&rows.acls)?;
        self.quotas.replace(rows.quotas)?;
        let removed = self.users.read().keys().filter(|name| !users.contains_key(*name)).cloned().collect();
        *self.users.write() = users;
        *self.acls.write() = acls;
        Ok(removed)
    }

    /// Approximately how many bytes all permissions hold.
    fn acl_bytes(&self) -> usize {
        let acls = self.acls.read();
        acls.len() * ENTRY_BYTES + acls.text_bytes()
    }

    /// Adopts changed settings.
    pub(crate) fn configure(&self, settings: &BrokerSettings) {
        *self.policy.write() = Arc::new(policy(settings));
    }
}

/// The error that stops a start. Skipping the row instead could drop a prohibition.
fn invalid_row(table: &str, row: &dyn fmt::Debug) -> StateStoreError {
    StateStoreError::Failed(format!("table {table} has an invalid row; correct or delete it: {row:?}").into())
}

/// The number of passwords, and approximately how many bytes they hold.
fn measure<'a>(users: impl Iterator<Item = (&'a String, &'a Vec<Credential>)>) -> (usize, usize) {
    let each = users.flat_map(|(name, all)| all.iter().map(|it| ENTRY_BYTES + name.len() + it.salt.len()));
    each.fold((0, 0), |(count, sum), bytes| (count + 1, sum + bytes))
}

/// Approximately how many bytes these permissions hold.
fn acl_bytes(acls: &[Acl]) -> usize {
    acls.iter().map(|acl| ENTRY_BYTES + acl.text_bytes()).sum()
}

fn policy(settings: &BrokerSettings) -> Policy {
    let super_users: HashSet<String> = settings.super_users.iter().cloned().collect();
    Policy { super_users, allows_without_acl: settings.allows_without_acl }
}

fn mechanism(name: &str) -> Option<Mechanism> {
    Mechanism::ALL.into_iter().find(|mechanism| mechanism.name() == name)
}

/// A change to a password.
#[derive(Clone, Debug)]
pub enum UserChange {
    Set(Credential),
    Remove(Mechanism),
}

impl Broker {
    /// Whether permissions are checked. Otherwise every client may do everything.
    pub fn checks_permissions(&self) -> bool {
        self.security.is_on.load(Ordering::Relaxed)
    }

    /// Checks permissions from now on.
    pub fn check_permissions(&self) {
        self.security.is_on.store(true, Ordering::Relaxed);
        self.report_acls();
    }

    /// Whether a client may do something with a resource.
    pub fn allows(&self, client: Client<'_>, operation: Operation, kind: ResourceKind, name: &str) -> bool {
        if !self.checks_permissions() {
            return true;
        }
        let policy = self.security.policy.read().clone();
        let allows = |name: &str| self.security.acls.read().allows(&policy, client, operation, kind, name);
        allows(name) && self.also_affected(operation, kind, name).is_none_or(|other| allows(&other))
    }

    /// The reason for the decision of [`allows`](Self::allows), with the name that it is about. That is another topic if
    /// the operation [affects](Self::also_affected) it too, and is denied there. `None` if permissions are not checked.
    pub fn explain(
        &self,
        client: Client<'_>,
        operation: Operation,
        kind: ResourceKind,
        name: &str,
    ) -> Option<(Reason, String)> {
        let policy = self.checks_permissions().then(|| self.security.policy.read().clone())?;
        let explain = |name: &str| {
            (self.security.acls.read().explain(&policy, client, operation, kind, name), name.to_owned())
        };
        let own = explain(name);
        let other = self.also_affected(operation, kind, name).map(|other| explain(&other));
        Some(other.filter(|other| own.0.allows() && !other.0.allows()).unwrap_or(own))
    }

    /// Like [`allows`](Self::allows), for a resource that has several names, of which the first is Kafka's. See [`Acls::allows_by_any_name`].
    pub fn allows_by_any_name(
        &self,
        client: Client<'_>,
        operation: Operation,
        kind: ResourceKind,
        names: &[String],
    ) -> bool {
        if !self.checks_permissions() {
            return true;
        }
        let policy = self.security.policy.read().clone();
        let allows = |names: &[String]| {
            self.security.acls.read().allows_by_any_name(&policy, client, operation, kind, names)
        };
        let other = || self.also_affected(operation, kind, names.first()?);
        allows(names) && other().is_none_or(|other| allows(&[&[other.to_string()], &names[1..]].concat()))
    }

    /// Whether a client may do something with at least one resource of a kind, which need not exist.
    pub fn allows_any(&self, client: Client<'_>, operation: Operation, kind: ResourceKind) -> bool {
        if !self.checks_permissions() {
            return true;
        }
        let policy = self.security.policy.read().clone();
        self.security.acls.read().allows_any(&policy, client, operation, kind)
    }

    /// The permissions that a filter selects, sorted.
    pub fn acls(&self, filter: &AclFilter) -> Vec<Acl> {
        self.security.acls.read().list(filter)
    }

    /// Why a stored permission matches no request.
    pub fn acl_flaw(&self, acl: &Acl) -> Option<Flaw> {
        self.security.acls.read().flaws().get(acl).cloned()
    }

    /// See [`Acls::mqtt_filter_names`].
    pub fn mqtt_filter_names(&self) -> Vec<String> {
        self.security.acls.read().mqtt_filter_names()
    }

    /// Adds permissions, and confirms those that exist. The change completes even if the caller is dropped.
    ///
    /// # Errors
    /// See [`SecurityError`]. Then nothing changes.
    #[boxed]
    pub async fn add_acls(self: &Arc<Self>, new: Vec<Acl>) -> Result<(), SecurityError> {
        if new.is_empty() {
            return Ok(());
        }
        let texts = new.iter().flat_map(|acl| [&acl.name, &acl.principal, &acl.host]);
        check_lengths(texts)?;
        new.iter().try_for_each(|acl| acl.mqtt_filter().map(drop)).map_err(SecurityError::Limit)?;
        let changed = self.change_topics(async move |broker| {
            let mut new = new;
            new.lean_sort();
            new.dedup();
            // An older broker lists confirmations like permissions, so a mirror may send them.
            new.retain(|acl| !acl_rows::is_confirmation(&acl.host));
            let (count, confirmed) = {
                let acls = broker.security.acls.read();
                let confirmed = Vec::from_iter(new.iter().filter(|acl| acls.is_unconfirmed(acl)).cloned());
                new.retain(|acl| !acls.contains(acl));
                (acls.len() + new.len(), confirmed)
            };
            if count > ACLS_MAX {
                return Err(SecurityError::Limit(format!(
                    "the broker supports at most {ACLS_MAX} permissions"
                )));
            }
            let before = broker.security.acl_bytes();
            broker
                .check_growth("permissions", before, before + acl_bytes(&new))
                .map_err(SecurityError::Limit)?;
            new.extend(confirmed);
            let changes = new.iter().flat_map(acl_rows::of).map(SecurityChange::AddAcl).collect();
            broker.storage().security().change_security(changes).await?;
            let mut acls = broker.security.acls.write();
            for acl in new {
                acls.insert(acl);
            }
            drop(acls);
            broker.report_acls();
            broker.announce_topic_change();
            Ok(())
        });
        changed.await?
    }

    /// Removes the permissions that any of these filters selects. Returns them for each filter.
    ///
    /// # Errors
    /// If storage fails, or if the filters overlap so much that the lists get too large. Then nothing changes.
    #[boxed]
    pub async fn remove_acls(
        self: &Arc<Self>,
        filters: Vec<AclFilter>,
    ) -> Result<Vec<Vec<Acl>>, SecurityError> {
        if filters.is_empty() {
            return Ok(Vec::new());
        }
        let changed = self.change_topics(async move |broker| {
            // There is always room to list each permission once.
            let mut room = broker.security.acl_bytes().max(broker.settings().memory_shares().stored);
            let mut removed = Vec::new();
            for filter in &filters {
                let selected = broker.acls(filter);
                room = room.checked_sub(acl_bytes(&selected)).ok_or_else(|| {
                    SecurityError::Limit("the filters overlap too much: send fewer at once".into())
                })?;
                removed.push(selected);
                yield_now().await;
            }
            let gone: SortedSet<&Acl> = removed.iter().flatten().collect();
            if !gone.is_empty() {
                let changes =
                    gone.iter().copied().flat_map(acl_rows::of).map(SecurityChange::RemoveAcl).collect();
                broker.storage().security().change_security(changes).await?;
                let mut acls = broker.security.acls.write();
                for acl in gone {
                    acls.remove(acl);
                }
                drop(acls);
                broker.report_acls();
                broker.announce_topic_change();
            }
            Ok(removed)
        });
        changed.await?
    }

    /// The mechanisms for which users have a password, with the number of iterations, sorted by user.
    pub fn users(&self) -> Vec<(String, Mechanism, u32)> {
        let users = self.security.users.read();
        let each = users
            .iter()
            .flat_map(|(name, all)| all.iter().map(|it| (name.clone(), it.mechanism, it.iterations)));
        let mut listed: Vec<_> = each.collect();
        listed.lean_sort();
        listed
    }

    /// Whether a user has a password for a mechanism.
    pub fn has_password(&self, user: &str, mechanism: Mechanism) -> bool {
        self.stored_credential(user, mechanism).is_some()
    }

    fn stored_credential(&self, user: &str, mechanism: Mechanism) -> Option<Credential> {
        self.security.users.read().get(user)?.iter().find(|it| it.mechanism == mechanism).cloned()
    }

    /// A user's stored credential. An unknown user gets a decoy that looks like a real one.
    pub fn credential(&self, user: &str, mechanism: Mechanism) -> Credential {
        let found = self.stored_credential(user, mechanism);
        found.unwrap_or_else(|| Credential::decoy(mechanism, user, &self.security.secret))
    }

    /// The user's newest credential. The broker checks a password in clear text against it.
    pub fn password_credential(&self, user: &str) -> Credential {
        let found = self.security.users.read().get(user).and_then(|all| all.last().cloned());
        found.unwrap_or_else(|| Credential::decoy(Mechanism::Sha512, user, &self.security.secret))
    }

    /// Ends the connections of these users to this broker, in every protocol. Returns how many there were.
    pub fn disconnect_users(&self, users: &[String]) -> usize {
        let users = SortedSet::from_iter(users.iter().filter_map(|user| ClientNames::cut(user)));
        let lists = [&self.metrics().connections, &self.metrics().http_requests];
        if users.is_empty() { 0 } else { lists.into_iter().map(|list| list.revoke(&users)).sum() }
    }

    /// Changes the passwords of users. Removing the last password of a user ends that user's connections.
    ///
    /// # Errors
    /// See [`SecurityError`]. Then nothing changes.
    #[boxed]
    pub async fn alter_users(
        self: &Arc<Self>,
        changes: Vec<(String, UserChange)>,
    ) -> Result<(), SecurityError> {
        if changes.is_empty() {
            return Ok(());
        }
        check_lengths(changes.iter().map(|(name, _)| name))?;
        let changed = self.change_topics(async move |broker| {
            let changed = broker.changed_users(&changes)?;
            broker.prepare_first_user().await?;
            let row = |(name, change): &(String, UserChange)| match change {
                UserChange::Set(credential) => SecurityChange::SetUser(user_row(name, credential)),
                UserChange::Remove(mechanism) => {
                    SecurityChange::RemoveUser { name: name.clone(), mechanism: mechanism.name().into() }
                }
            };
            broker.storage().security().change_security(changes.iter().map(row).collect()).await?;
            let (mut users, mut removed) = (broker.security.users.write(), Vec::new());
            for (name, all) in changed {
                if all.is_empty() {
                    removed.extend(users.remove_entry(&name).map(|(name, _)| name));
                } else {
                    users.insert(name, all);
                }
            }
            drop(users);
            broker.report_openness();
            broker.disconnect_users(&removed);
            Ok(())
        });
        changed.await?
    }

    /// The users that these changes name, with the passwords that they would have. Checks the limits.
    fn changed_users(&self, changes: &[(String, UserChange)]) -> Result<Users, SecurityError> {
        let users = self.security.users.read();
        let mut changed = Users::new();
        for (name, change) in changes {
            let all =
                changed.entry(name.clone()).or_insert_with(|| users.get(name).cloned().unwrap_or_default());
            match change {
                UserChange::Set(credential) => {
                    all.retain(|it| it.mechanism != credential.mechanism);
                    all.reserve_exact(1);
                    all.push(credential.clone());
                }
                UserChange::Remove(mechanism) => all.retain(|it| it.mechanism != *mechanism),
            }
        }
        let (count_before, bytes_before) = measure(users.iter());
        let (count, bytes) =
            measure(users.iter().filter(|(name, _)| !changed.contains_key(*name)).chain(&changed));
        if count > count_before.max(USERS_MAX) {
            return Err(SecurityError::Limit(format!("the broker supports at most {USERS_MAX} passwords")));
        }
        self.check_growth("passwords", bytes_before, bytes).map_err(SecurityError::Limit)?;
        Ok(changed)
    }
}

/// The stored form of a password: one credential for each mechanism. This takes a few milliseconds.
pub fn credentials(password: &str, random: &dyn Random) -> [Credential; 2] {
    Mechanism::ALL.map(|it| {
        Credential::new(
            it,
            password,
            text_salt(&[random.next_16(), random.next_16()].concat()),
            ITERATIONS_DEFAULT,
        )
    })
}

/// The row of a user with this password.
pub fn user_row(name: &str, credential: &Credential) -> UserRow {
    UserRow {
        name: name.into(),
        mechanism: credential.mechanism.name().into(),
        salt: credential.salt.clone(),
        iterations: credential.iterations,
        stored_key: credential.stored_key.clone(),
        server_key: credential.server_key.clone(),
    }
}

fn check_lengths<'a>(mut texts: impl Iterator<Item = &'a String>) -> Result<(), SecurityError> {
    if texts.any(|text| text.len() > SECURITY_TEXT_MAX) {
        return Err(SecurityError::Limit(format!("a text has more than {SECURITY_TEXT_MAX} bytes")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ottla_security::{Pattern, Permission};
    use ottla_storage::{AclRow, ManualClock, SeededRandom};
    use ottla_storage_memory::{MemoryOptions, MemoryStorage};

    use super::*;

    async fn start(storage: MemoryStorage, settings: &[(&str, &str)]) -> Arc<Broker> {
        let (clock, random) = (Arc::new(ManualClock::default()), Arc::new(SeededRandom::new(1)));
        let mut given = BrokerSettings::default();
        for (name, value) in settings {
            given.apply(name, value).unwrap();
        }
        Arc::new(Broker::start(Arc::new(storage), given, clock, random).await.unwrap())
    }

    const ALICE: Client<'_> = Client { principal: "User:alice", host: "127.0.0.1" };
    const STANDARD: (&str, &str) =
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");

    #[tokio::test]
    async fn permissions_act_at_once_and_after_a_restart() {
        let broker = start(MemoryStorage::new(MemoryOptions::default()), &[STANDARD]).await;
        let may_read = |broker: &Broker| broker.allows(ALICE, Operation::Read, ResourceKind::Topic, "a");
        assert!(!may_read(&broker));
        let acl = Acl {
            kind: ResourceKind::Topic,
            pattern: Pattern::Prefixed,
            name: "a".into(),
            principal: "User:alice".into(),
            host: "*".into(),
            operation: Operation::Read,
            permission: Permission::Allow,
        };
        broker.add_acls(vec![acl.clone(), acl.clone()]).await.unwrap();
        assert!(may_read(&broker));
        assert!(broker.allows_any(ALICE, Operation::Read, ResourceKind::Topic));
        let next = start(MemoryStorage::of(broker.storage()).restart(), &[STANDARD]).await;
        assert!(may_read(&next));
        assert_eq!(next.acls(&AclFilter::default()), std::slice::from_ref(&acl));
        let removed = next.remove_acls(vec![AclFilter::default(), AclFilter::default()]).await.unwrap();
        assert_eq!(removed, [vec![acl.clone()], vec![acl.clone()]]);
        assert!(!may_read(&next));
        let long = Acl { name: "x".repeat(1001), ..acl };
        assert!(matches!(next.add_acls(vec![long]).await, Err(SecurityError::Limit(_))));
    }

    #[tokio::test]
    async fn super_users_may_do_everything() {
        let settings = [STANDARD, ("super.users", "User:root; User:alice")];
        let broker = start(MemoryStorage::new(MemoryOptions::default()), &settings).await;
        assert!(broker.allows(ALICE, Operation::Alter, ResourceKind::Cluster, "kafka-cluster"));
        let bob = Client { principal: "User:bob", ..ALICE };
        assert!(!broker.allows(bob, Operation::Alter, ResourceKind::Cluster, "kafka-cluster"));
    }

    #[tokio::test]
    async fn passwords_are_kept_as_keys() {
        let broker = start(MemoryStorage::new(MemoryOptions::default()), &[]).await;
        let credential = Credential::new(Mechanism::Sha512, "secret", vec![1; 16], 4096);
        broker.alter_users(vec![("alice".into(), UserChange::Set(credential.clone()))]).await.unwrap();
        let next = start(MemoryStorage::of(broker.storage()).restart(), &[]).await;
        assert_eq!(next.credential("alice", Mechanism::Sha512), credential);
        assert!(next.password_credential("alice").has_password("secret"));
        assert!(!next.password_credential("bob").has_password("secret"));
        assert_eq!(next.users(), [("alice".into(), Mechanism::Sha512, 4096)]);
        next.alter_users(vec![("alice".into(), UserChange::Remove(Mechanism::Sha512))]).await.unwrap();
        assert_ne!(next.credential("alice", Mechanism::Sha512), credential);
    }

    fn set(name: &str, mechanism: Mechanism) -> (String, UserChange) {
        (name.into(), UserChange::Set(Credential::from_salted(mechanism, b"key", vec![1; 16], 4096)))
    }

    fn long_acl(number: u32) -> Acl {
        Acl {
            kind: ResourceKind::Topic,
            pattern: Pattern::Literal,
            name: format!("{number:01000}"),
            principal: "User:alice".into(),
            host: "*".into(),
            operation: Operation::Read,
            permission: Permission::Allow,
        }
    }

    #[tokio::test]
    async fn plain_checks_the_password_that_was_set_last() {
        let mut broker = start(MemoryStorage::new(MemoryOptions::default()), &[]).await;
        for mechanism in [Mechanism::Sha256, Mechanism::Sha512, Mechanism::Sha256] {
            broker.alter_users(vec![set("alice", mechanism)]).await.unwrap();
            assert_eq!(broker.password_credential("alice").mechanism, mechanism);
            broker = start(MemoryStorage::of(broker.storage()).restart(), &[]).await;
            assert_eq!(broker.password_credential("alice").mechanism, mechanism);
        }
    }

    #[tokio::test]
    async fn unknown_users_keep_their_salts_over_a_restart() {
        let broker = start(MemoryStorage::new(MemoryOptions::default()), &[]).await;
        let next = Security::load(
            &MemoryStorage::of(broker.storage()).restart(),
            &broker.settings(),
            &SeededRandom::new(2),
        )
        .await;
        assert_eq!(next.unwrap().secret, broker.security.secret);
    }

    #[tokio::test]
    async fn above_the_limit_only_growth_is_refused() {
        let broker = start(MemoryStorage::new(MemoryOptions::default()), &[]).await;
        let user = |number: u32| set(&format!("{number:01000}"), Mechanism::Sha256);
        broker.add_acls((0..2000).map(long_acl).collect()).await.unwrap();
        broker.alter_users((0..2000).map(user).collect()).await.unwrap();
        let small = start(MemoryStorage::of(broker.storage()).restart(), &[("memory.budget", "32MiB")]).await;
        assert!(matches!(small.add_acls(vec![long_acl(2000)]).await, Err(SecurityError::Limit(_))));
        assert!(matches!(small.alter_users(vec![user(2000)]).await, Err(SecurityError::Limit(_))));
        small.alter_users(vec![user(0), (user(1).0, UserChange::Remove(Mechanism::Sha256))]).await.unwrap();
        assert!(matches!(
            small.remove_acls(vec![AclFilter::default(); 2]).await,
            Err(SecurityError::Limit(_))
        ));
        assert_eq!(small.remove_acls(vec![AclFilter::default()]).await.unwrap()[0].len(), 2000);
        small.add_acls(vec![long_acl(2000)]).await.unwrap();
    }

    #[tokio::test]
    async fn an_invalid_row_is_named() {
        let storage = MemoryStorage::new(MemoryOptions::default());
        let row = AclRow { operation: "REED".into(), ..acl_rows::of(&long_acl(0)).next().unwrap() };
        storage.security().change_security(vec![SecurityChange::AddAcl(row)]).await.unwrap();
        let loaded = Security::load(&storage, &BrokerSettings::default(), &SeededRandom::new(1)).await;
        let error = loaded.err().unwrap().to_string();
        assert!(error.contains("table acls") && error.contains("REED"), "{error}");
    }

    #[tokio::test]
    async fn empty_changes_wait_for_nothing() {
        let broker = start(MemoryStorage::new(MemoryOptions::default()), &[]).await;
        let _turn = broker.changing.lock().await;
        broker.add_acls(Vec::new()).await.unwrap();
        broker.remove_acls(Vec::new()).await.unwrap();
        broker.alter_users(Vec::new()).await.unwrap();
        broker.alter_quotas(Vec::new()).await.unwrap();
    }
}
