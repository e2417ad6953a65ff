//! Removes users together with their rights, so that a new user with the same name inherits nothing.
//!
//! A removal cannot be completed while the broker or its MQTT server is stopped. Notes then list the users, and the next start
//! does the rest.

use std::collections::BTreeSet;

use ottla_security::{
    ANONYMOUS, Acl, AclFilter, Mechanism, NameFilter, Operation, Permission, is_certificate_subject,
};
use ottla_storage::{
    ADMIN_NOTE, NOTE_SETTING, PERMISSIONS_NOTE, REMOVALS_NOTE, SESSIONS_NOTE, SettingStore, StateStoreError,
    StoredSettings, note_owner,
};

use super::{ADMIN, Security, SecurityError, UserChange};
use crate::{Env, MQTT_STATE_TOPIC, load_note, metadata::live_settings::RecentUsers, store_note};

/// The note with a JSON array of the names that were in `super.users` when they lost their passwords.
const SUPER_USERS_NOTE: &str = "removed.users.super";

impl Security {
    /// Returns `false`, and changes nothing, if the user has neither a password nor an Allow.
    pub(crate) async fn remove_user(&self, user: &str) -> Result<bool, SecurityError> {
        let stored = Mechanism::ALL.into_iter().filter(|it| self.has_password(user, *it));
        let changes = Vec::from_iter(stored.map(|it| (user.to_owned(), UserChange::Remove(it))));
        let has_password = !changes.is_empty();
        // Kafka's request removes only the passwords.
        if !has_password && !self.has_allows(user) {
            return Ok(false);
        }
        if has_password && self.is_last_super_user(user) {
            return Err(SecurityError::LastSuperUser(user.into()));
        }
        // The passwords go last, so that the operator can repeat a removal that has failed.
        self.remove_allows(user).await?;
        if has_password {
            self.alter_users(changes).await?;
        }
        let incomplete =
            |error| SecurityError::Limit(format!("the user is removed, but its MQTT sessions stay: {error}"));
        self.note_removal(user).await.map_err(incomplete)?;
        Ok(true)
    }

    pub(crate) async fn finish_offline_removals(&self) -> Result<(), SecurityError> {
        for user in names(load_note(&self.env, PERMISSIONS_NOTE).await?.as_deref()) {
            self.remove_allows(&user).await?;
            self.note_if_super_user(&user).await?;
            self.note_removal(&user).await?;
            set_listed(&self.env, PERMISSIONS_NOTE, &user, false).await?;
        }
        Ok(())
    }

    /// Another name in `super.users` counts only if the broker can tell that somebody may have it.
    fn is_last_super_user(&self, user: &str) -> bool {
        let policy = self.policy.read().clone();
        let names = || policy.super_users.iter().filter_map(|it| it.strip_prefix("User:"));
        let can_log_in = |name: &str| {
            name == ANONYMOUS || is_certificate_subject(name) || self.users.read().contains_key(name)
        };
        self.checks_permissions()
            && names().any(|it| it == user)
            && !names().any(|it| it != user && can_log_in(it))
    }

    pub(super) async fn note_if_super_user(&self, user: &str) -> Result<(), StateStoreError> {
        if self.lists_super_user(user) {
            set_listed(&self.env, SUPER_USERS_NOTE, user, true).await?;
        }
        Ok(())
    }

    pub(super) fn has_allows(&self, user: &str) -> bool {
        allows_of(user).is_some_and(|allows| !self.acls(&allows).is_empty())
    }

    async fn remove_allows(&self, user: &str) -> Result<(), SecurityError> {
        let Some(allows) = allows_of(user) else { return Ok(()) };
        // With this setting, a resource that loses its last permission is open to everyone. A Deny keeps it closed.
        // That Deny must not name the user, who may be added again.
        if self.env.settings().allows_without_acl {
            let is_last = |acl: &Acl| {
                let name = NameFilter::Is(Some(acl.pattern), Some(acl.name.clone()));
                let of_resource = AclFilter { kind: Some(acl.kind), name, ..AclFilter::default() };
                self.acls(&of_resource).iter().all(|it| allows.selects(it))
            };
            let last = self.acls(&allows).into_iter().filter(is_last);
            let deny = |acl| Acl {
                principal: "User:nobody".into(),
                host: "*".into(),
                operation: Operation::All,
                permission: Permission::Deny,
                ..acl
            };
            self.add_acls(last.map(deny).collect()).await?;
        }
        self.remove_acls(vec![allows]).await.map(drop)
    }

    async fn note_removal(&self, user: &str) -> Result<(), StateStoreError> {
        if user == ADMIN {
            note_admin(&self.env).await?;
        }
        if self.catalog.topics().named(MQTT_STATE_TOPIC).is_some() {
            set_listed(&self.env, SESSIONS_NOTE, user, true).await?;
            let add = |note: Option<&str>| {
                let mut list = RecentUsers::read(note);
                list.add(user);
                serde_json::to_string(&list).ok()
            };
            self.env.notes.update(REMOVALS_NOTE, add).await?;
        }
        Ok(())
    }
}

/// Lets the next start remove the rights of a user, because only a broker knows the settings that decide how. Call it before
/// you remove the passwords from data that no broker is using.
pub async fn note_offline_removal(settings: &dyn SettingStore, user: &str) -> Result<(), StateStoreError> {
    let stored = offline_note(settings).await?;
    let note = StoredSettings::from([(NOTE_SETTING.into(), with_name(stored.as_deref(), user, true))]);
    settings.replace_settings(note_owner(PERMISSIONS_NOTE), note, 0).await.map(drop)
}

/// The users whose rights the next start removes.
pub async fn offline_removals(settings: &dyn SettingStore) -> Result<Vec<String>, StateStoreError> {
    Ok(names(offline_note(settings).await?.as_deref()))
}

/// Whether a super user without a password has had one, so that the operator has locked it out on purpose.
pub async fn was_super_user_removed(env: &Env, user: &str) -> Result<bool, StateStoreError> {
    let removed = names(load_note(env, SUPER_USERS_NOTE).await?.as_deref());
    Ok(removed.iter().any(|it| it == user) || (user == ADMIN && has_had_admin(env).await?))
}

/// The removed users whose sessions the MQTT server must end.
pub async fn removed_mqtt_users(env: &Env) -> Result<Vec<String>, StateStoreError> {
    Ok(names(load_note(env, SESSIONS_NOTE).await?.as_deref()))
}

/// Notes that the sessions of a removed user have ended durably.
pub async fn forget_mqtt_user(env: &Env, user: &str) -> Result<(), StateStoreError> {
    set_listed(env, SESSIONS_NOTE, user, false).await
}

/// Notes that the data has had the user [`ADMIN`].
pub async fn note_admin(env: &Env) -> Result<(), StateStoreError> {
    store_note(env, ADMIN_NOTE, "true".into()).await
}

/// Whether [`note_admin`] was ever called for this data.
pub async fn has_had_admin(env: &Env) -> Result<bool, StateStoreError> {
    Ok(load_note(env, ADMIN_NOTE).await?.is_some())
}

/// `None` for `*`, because `User:*` stands for all users, and not for a user with this name.
fn allows_of(user: &str) -> Option<AclFilter> {
    let principal = Some(format!("User:{user}"));
    (user != "*").then(|| AclFilter {
        principal,
        permission: Some(Permission::Allow),
        ..AclFilter::default()
    })
}

async fn offline_note(settings: &dyn SettingStore) -> Result<Option<String>, StateStoreError> {
    let note = settings.load_settings().await?.remove(&note_owner(PERMISSIONS_NOTE));
    Ok(note.and_then(|mut it| it.remove(NOTE_SETTING)))
}

async fn set_listed(env: &Env, note: &str, user: &str, is_listed: bool) -> Result<(), StateStoreError> {
    env.notes.update(note, |text| Some(with_name(text, user, is_listed))).await
}

fn with_name(note: Option<&str>, user: &str, is_listed: bool) -> String {
    let others = names(note).into_iter().filter(|it| it != user);
    let all = BTreeSet::from_iter(others.chain(is_listed.then(|| user.to_owned())));
    serde_json::Value::from_iter(all).to_string()
}

fn names(note: Option<&str>) -> Vec<String> {
    note.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}
