//! Takes access away in a database that was restored to an earlier time.

use std::collections::BTreeMap;

use ottla_lean::{SortedMap, SortedSet};
use ottla_storage::{
    ADMIN, ADMIN_NOTE, AclRow, NOTE_SETTING, PERMISSIONS_NOTE, SESSIONS_NOTE, SecurityChange, SecurityRows,
    SettingsOwner, StoredSettings, UserRow, note_owner,
};
use rusqlite::Connection;

use super::{
    adoption::AdoptingDb,
    error::{RequestError, StateError},
    read_only::ReadOnlyStateDb,
    security, settings,
};

/// The users, the ACLs and the notes of removals of a later database.
pub struct LaterSecurity {
    rows: SecurityRows,
    settings: BTreeMap<SettingsOwner, StoredSettings>,
}

impl LaterSecurity {
    pub fn read(db: &ReadOnlyStateDb) -> Result<Self, StateError> {
        Ok(Self { rows: db.security()?, settings: db.settings()? })
    }
}

impl AdoptingDb {
    /// Applies the later removals, Denies and passwords. It adds no user and no Allow, and removes no Deny.
    /// Returns the users that it has removed.
    pub fn keep_revocations(&self, later: &LaterSecurity) -> Result<Vec<String>, StateError> {
        self.transact(&|db| {
            let earlier = security::load(db)?;
            security::change(db, &password_changes(&earlier.users, &later.rows.users))?;
            security::change(db, &acl_changes(&earlier.acls, &later.rows.acls))?;
            for name in [ADMIN_NOTE, PERMISSIONS_NOTE] {
                if let Some(note) = later.settings.get(&note_owner(name)) {
                    settings::replace(db, &note_owner(name), note)?;
                }
            }
            let (known, kept) = (names(&earlier.users), names(&later.rows.users));
            // Release 0.6.0 stored no note.
            if known.contains(ADMIN) || kept.contains(ADMIN) {
                settings::store_note(db, ADMIN_NOTE, "true")?;
            }
            let removed = Vec::from_iter(known.into_iter().filter(|it| !kept.contains(it)).map(String::from));
            end_sessions(db, &removed)?;
            Ok(removed)
        })
    }

    /// Denies everything to all users. No Deny stops a super user, so `admin` and `super_users` lose their passwords.
    pub fn deny_all(&self, super_users: &[String]) -> Result<(), StateError> {
        self.transact(&|db| {
            let users = security::load(db)?.users;
            let removals = users.iter().filter(|it| it.name == ADMIN || super_users.contains(&it.name));
            security::change(db, &Vec::from_iter(removals.map(removal)))?;
            settings::store_note(db, ADMIN_NOTE, "true")?;
            security::deny_all(db)
        })
    }
}

/// Lets the next MQTT server end the restored sessions of these users.
fn end_sessions(db: &Connection, users: &[String]) -> Result<(), RequestError> {
    if users.is_empty() {
        return Ok(());
    }
    let stored =
        settings::load(db)?.remove(&note_owner(SESSIONS_NOTE)).and_then(|mut it| it.remove(NOTE_SETTING));
    let mut list = stored.unwrap_or_else(|| "[]".into());
    for user in users {
        list = db.query_row("SELECT json_insert(?1, '$[#]', ?2)", [&list, user], |row| row.get(0))?;
    }
    settings::store_note(db, SESSIONS_NOTE, &list)
}

/// Each earlier user gets exactly its later passwords, of all mechanisms.
fn password_changes(earlier: &[UserRow], later: &[UserRow]) -> Vec<SecurityChange> {
    let known = names(earlier);
    let kept = later.iter().filter(|it| known.contains(&*it.name)).cloned();
    earlier.iter().map(removal).chain(kept.map(SecurityChange::SetUser)).collect()
}

/// `later` is sorted.
fn acl_changes(earlier: &[AclRow], later: &[AclRow]) -> Vec<SecurityChange> {
    let (removed, kept): (Vec<_>, Vec<_>) =
        earlier.iter().partition(|it| it.allows() && later.binary_search(it).is_err());
    let denies = later.iter().filter(|it| !it.allows());
    // With `allow.everyone.if.no.acl.found`, a resource that loses its last ACL would be open to everyone.
    let mut unnamed = SortedMap::from_iter(removed.iter().map(|it| (resource(it), *it)));
    for acl in kept.into_iter().chain(denies.clone()) {
        unnamed.remove(&resource(acl));
    }
    let placeholders = unnamed.values().map(|it| AclRow {
        principal: "User:nobody".into(),
        host: "*".into(),
        operation: "ALL".into(),
        permission: "DENY".into(),
        ..(*it).clone()
    });
    let added = denies.cloned().chain(placeholders).map(SecurityChange::AddAcl);
    removed.into_iter().cloned().map(SecurityChange::RemoveAcl).chain(added).collect()
}

fn resource(acl: &AclRow) -> [&str; 3] {
    [&acl.resource_type, &acl.pattern_type, &acl.resource_name]
}

fn names(users: &[UserRow]) -> SortedSet<&str> {
    users.iter().map(|it| &*it.name).collect()
}

fn removal(user: &UserRow) -> SecurityChange {
    SecurityChange::RemoveUser { name: user.name.clone(), mechanism: user.mechanism.clone() }
}
