//! Takes access away in a database that was restored to an earlier time.

use std::collections::{BTreeMap, BTreeSet};

use ottla_storage::{
    ADMIN, ADMIN_NOTE, NOTE_SETTING, PERMISSIONS_NOTE, REMOVALS_NOTE, SESSIONS_NOTE, SecurityChange,
    SecurityRows, SettingsOwner, StoredSettings, UserRow, note_owner,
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
    /// Applies the later removals, Denies and passwords. It adds no Allow, removes no Deny, and adds no user but the first `admin`.
    /// Returns the users that it has removed.
    pub fn keep_revocations(&self, later: &LaterSecurity) -> Result<Vec<String>, StateError> {
        self.transact(&|db| {
            let earlier = security::load(db)?;
            let notes = settings::load(db)?;
            let known = names(&earlier.users);
            let kept = names(&later.rows.users);
            // Nobody could log in otherwise, because `admin.password` creates that user only once.
            let is_before_admin = note(&notes, ADMIN_NOTE).is_none();
            let gets_password = |user: &str| known.contains(user) || (is_before_admin && user == ADMIN);
            let passwords = later.rows.users.iter().filter(|it| gets_password(&it.name)).cloned();
            let changes =
                earlier.users.iter().map(UserRow::removal).chain(passwords.map(SecurityChange::SetUser));
            security::change(db, &Vec::from_iter(changes))?;
            security::change(db, &SecurityChange::keeping_acl_revocations(&earlier.acls, &later.rows.acls))?;
            for name in [ADMIN_NOTE, PERMISSIONS_NOTE, REMOVALS_NOTE] {
                if let Some(note) = later.settings.get(&note_owner(name)) {
                    settings::replace(db, &note_owner(name), note)?;
                }
            }
            // Release 0.6.0 stored no note.
            if known.contains(ADMIN) || kept.contains(ADMIN) {
                settings::store_note(db, ADMIN_NOTE, "true")?;
            }
            let removed =
                Vec::from_iter(known.iter().filter(|it| !kept.contains(*it)).map(|it| it.to_string()));
            // A name that was given to somebody else must not keep its old sessions either.
            let listed =
                removed_between(db, note(&notes, REMOVALS_NOTE), note(&later.settings, REMOVALS_NOTE))?;
            let ended = BTreeSet::from_iter(listed.into_iter().chain(removed.clone()));
            end_sessions(db, note(&notes, SESSIONS_NOTE), ended)?;
            Ok(removed)
        })
    }

    /// Denies everything to all users. No Deny stops a super user, so `admin` and `super_users` lose their passwords.
    pub fn deny_all(&self, super_users: &[String]) -> Result<(), StateError> {
        self.transact(&|db| {
            let users = security::load(db)?.users;
            let removals = users.iter().filter(|it| it.name == ADMIN || super_users.contains(&it.name));
            security::change(db, &Vec::from_iter(removals.map(UserRow::removal)))?;
            settings::store_note(db, ADMIN_NOTE, "true")?;
            security::deny_all(db)
        })
    }
}

fn note<'a>(settings: &'a BTreeMap<SettingsOwner, StoredSettings>, name: &str) -> Option<&'a str> {
    settings.get(&note_owner(name))?.get(NOTE_SETTING).map(String::as_str)
}

/// The users that a later [`REMOVALS_NOTE`] has added to an earlier one, as far as it still lists them.
fn removed_between(
    db: &Connection,
    earlier: Option<&str>,
    later: Option<&str>,
) -> Result<Vec<String>, RequestError> {
    let sql = "SELECT value FROM json_each(?2, '$.users') ORDER BY key DESC
        LIMIT max(0, coalesce(?2 ->> 'count', 0) - coalesce(?1 ->> 'count', 0))";
    Ok(db.prepare(sql)?.query_map([earlier, later], |row| row.get(0))?.collect::<Result<_, _>>()?)
}

/// Lets the next MQTT server end the restored sessions of these users, in addition to those in the `stored` note.
fn end_sessions(db: &Connection, stored: Option<&str>, users: BTreeSet<String>) -> Result<(), RequestError> {
    if users.is_empty() {
        return Ok(());
    }
    let mut list = stored.unwrap_or("[]").to_owned();
    for user in users {
        list = db.query_row("SELECT json_insert(?1, '$[#]', ?2)", [&list, &user], |row| row.get(0))?;
    }
    settings::store_note(db, SESSIONS_NOTE, &list)
}

fn names(users: &[UserRow]) -> BTreeSet<&str> {
    users.iter().map(|it| &*it.name).collect()
}
