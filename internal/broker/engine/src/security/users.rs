//! Looks up and changes the passwords of users.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

use ottla_security::{Credential, Decoys, ITERATIONS_DEFAULT, Mechanism, text_salt};
use ottla_storage::{Random, SecurityChange, StateStoreError, UserRow};

use super::{Security, SecurityError, Users};
use crate::{
    diagnostics::metrics::{ClientNames, Connection},
    metadata::live_settings::RecentUsers,
    settings::ENTRY_BYTES,
};

/// The maximum number of passwords. They are all in memory.
pub const USERS_MAX: usize = 100_000;

/// A change to a password.
#[derive(Clone, Debug)]
pub enum UserChange {
    Set(Credential),
    Remove(Mechanism),
}

impl Security {
    /// The mechanisms for which users have a password, with the number of iterations, sorted by user.
    pub fn users(&self) -> Vec<(String, Mechanism, u32)> {
        let users = self.users.read();
        let each = users
            .iter()
            .flat_map(|(name, all)| all.iter().map(|it| (name.clone(), it.mechanism, it.iterations)));
        let mut listed: Vec<_> = each.collect();
        listed.sort();
        listed
    }

    /// Whether a user has a password for a mechanism.
    pub fn has_password(&self, user: &str, mechanism: Mechanism) -> bool {
        self.stored_credential(user, mechanism).is_some()
    }

    /// Whether `super.users` has this name.
    pub fn lists_super_user(&self, user: &str) -> bool {
        self.policy.read().super_users.contains(&format!("User:{user}"))
    }

    /// Notes that a token or a certificate can have any name that has no password.
    pub fn note_unprefixed_names(&self) {
        self.has_unprefixed_names.store(true, Ordering::Relaxed);
    }

    /// Whether a first password for this name would take over Allows that may belong to a token or a certificate.
    pub fn would_take_over(&self, user: &str) -> bool {
        self.has_unprefixed_names.load(Ordering::Relaxed)
            && !self.users.read().contains_key(user)
            && self.has_allows(user)
    }

    fn stored_credential(&self, user: &str, mechanism: Mechanism) -> Option<Credential> {
        self.users.read().get(user)?.iter().find(|it| it.mechanism == mechanism).cloned()
    }

    /// A user's stored credential. An unknown user gets a decoy that looks like a real one.
    pub fn credential(&self, user: &str, mechanism: Mechanism) -> Credential {
        let found = self.stored_credential(user, mechanism);
        found.unwrap_or_else(|| self.decoy(user, Some(mechanism)))
    }

    /// The user's newest credential. The broker checks a password in clear text against it.
    pub fn password_credential(&self, user: &str) -> Credential {
        let found = self.users.read().get(user).and_then(|all| all.last().cloned());
        found.unwrap_or_else(|| self.decoy(user, None))
    }

    fn decoy(&self, user: &str, mechanism: Option<Mechanism>) -> Credential {
        let own = self.users.read().get(user).cloned().unwrap_or_default();
        self.decoys.read().credential(user, mechanism, &own, &self.secret)
    }

    pub(super) fn renew_decoys(&self) {
        let decoys = Decoys::like(self.users.read().values().map(Vec::as_slice));
        *self.decoys.write() = decoys;
    }

    /// Ends the connections of these users to this broker, in every protocol. Returns how many there were.
    pub fn disconnect_users(&self, users: &[String]) -> usize {
        self.revoke(users, None)
    }

    /// Ends the user's connections to this broker, except `spared`. The other brokers end theirs when they catch up.
    pub(crate) async fn end_logins(
        &self,
        user: &str,
        spared: Option<&Arc<Connection>>,
    ) -> Result<(), StateStoreError> {
        self.revoke(&[user.into()], spared);
        if !self.env.storage.capabilities().moves_shards {
            return Ok(());
        }
        let mut count = 0;
        let add = |note: Option<&str>| {
            let mut list = RecentUsers::read(note);
            self.adopt_disconnections(&list);
            list.add(&ClientNames::cut(user).unwrap_or_default());
            count = list.count;
            serde_json::to_string(&list).ok()
        };
        self.env.notes.update(RecentUsers::DISCONNECTED, add).await?;
        self.disconnections_seen.store(count, Ordering::Relaxed);
        Ok(())
    }

    pub(crate) fn has_missed(&self, list: &RecentUsers) -> bool {
        list.count != self.disconnections_seen.load(Ordering::Relaxed)
    }

    /// Disconnects the users that other brokers have listed. If the list has lost some of them, it disconnects all who have a password.
    pub(crate) fn adopt_disconnections(&self, list: &RecentUsers) {
        let missed = list.since(self.disconnections_seen.swap(list.count, Ordering::Relaxed));
        let users = missed.map_or_else(|| self.users.read().keys().cloned().collect(), <[_]>::to_vec);
        self.disconnect_users(&users);
    }

    /// Like [`disconnect_users`](Self::disconnect_users), but `spared` stays open.
    pub(crate) fn revoke(&self, users: &[String], spared: Option<&Arc<Connection>>) -> usize {
        let users = BTreeSet::from_iter(users.iter().filter_map(|user| ClientNames::cut(user)));
        let lists = [&self.env.metrics.connections, &self.env.metrics.http_requests];
        if users.is_empty() { 0 } else { lists.into_iter().map(|list| list.revoke(&users, spared)).sum() }
    }

    pub(crate) async fn alter_users(&self, changes: Vec<(String, UserChange)>) -> Result<(), SecurityError> {
        let changed = self.changed_users(&changes);
        self.check_user_limits(&changed)?;
        self.prepare_first_user().await?;
        let row = |(name, change): &(String, UserChange)| match change {
            UserChange::Set(credential) => SecurityChange::SetUser(user_row(name, credential)),
            UserChange::Remove(mechanism) => {
                SecurityChange::RemoveUser { name: name.clone(), mechanism: mechanism.name().into() }
            }
        };
        self.env.storage.security().change_security(changes.iter().map(row).collect()).await?;
        let removed = self.put_users(changed);
        self.disconnect_users(&removed);
        for user in &removed {
            // The change is made. Without the note, a start may ask the operator to take the name out of `super.users`.
            let _ = self.note_if_super_user(user).await;
        }
        Ok(())
    }

    /// Replaces the passwords of these users. Returns the users who are gone.
    pub(super) fn put_users(&self, changed: Users) -> Vec<String> {
        if changed.is_empty() {
            return Vec::new();
        }
        let mut users = self.users.write();
        let mut removed = Vec::new();
        for (name, all) in changed {
            if all.is_empty() {
                removed.extend(users.remove_entry(&name).map(|(name, _)| name));
            } else {
                users.insert(name, all);
            }
        }
        drop(users);
        self.renew_decoys();
        removed
    }

    /// The users that these changes name, with the passwords that they would have.
    pub(super) fn changed_users(&self, changes: &[(String, UserChange)]) -> Users {
        let users = self.users.read();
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
        changed
    }

    fn check_user_limits(&self, changed: &Users) -> Result<(), SecurityError> {
        let users = self.users.read();
        let (count_before, bytes_before) = measure(users.iter());
        let (count, bytes) =
            measure(users.iter().filter(|(name, _)| !changed.contains_key(*name)).chain(changed));
        if count > count_before.max(USERS_MAX) {
            return Err(SecurityError::Limit(format!("the broker supports at most {USERS_MAX} passwords")));
        }
        self.env.check_growth("passwords", bytes_before, bytes).map_err(SecurityError::Limit)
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

/// The number of passwords, and approximately how many bytes they hold.
fn measure<'a>(users: impl Iterator<Item = (&'a String, &'a Vec<Credential>)>) -> (usize, usize) {
    let each = users.flat_map(|(name, all)| all.iter().map(|it| ENTRY_BYTES + name.len() + it.salt.len()));
    each.fold((0, 0), |(count, sum), bytes| (count + 1, sum + bytes))
}
