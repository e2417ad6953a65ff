//! Reduces the database of a temporary copy to what its reader needs.

use ottla_records::TopicId;
use ottla_storage::{
    ADMIN_NOTE, ORDER_TOPIC, ORDER_VIEW, PERMISSIONS_NOTE, StoredSettings, TopicState, note_owner,
};
use rusqlite::Connection;

use super::{
    adoption::AdoptingDb,
    error::{RequestError, StateError},
    settings, topics,
};

impl AdoptingDb {
    /// Marks all other topics as deleted. It also removes users, quotas and settings, so that a broker refuses no reader, and neither
    /// deletes nor delivers a record. The settings of groups stay, because a deleted queue needs them back.
    pub fn keep_only(&self, kept: &[TopicId]) -> Result<(), StateError> {
        self.transact(&|db| {
            for mut topic in topics::load(db)?.into_iter().filter(|it| it.state == TopicState::Live) {
                if kept.contains(&topic.id) {
                    topic.settings.retain(|name, _| [ORDER_VIEW, ORDER_TOPIC].contains(&name.as_str()));
                    topics::set_settings(db, topic.id, &topic.settings)?;
                } else {
                    topics::mark_deleting(db, topic.id)?;
                }
            }
            forget_outgoing_batches(db)?;
            forget_users_and_limits(db)?;
            Ok(db.execute_batch("DELETE FROM acls")?)
        })
    }

    /// Removes the passwords, the quotas and the broker's settings, so that a broker admits only a new user, and never refuses that one.
    pub fn forget_users_and_limits(&self) -> Result<(), StateError> {
        self.transact(&forget_users_and_limits)
    }
}

/// No deletion cancels an outgoing batch, so the original broker delivers it. Without its target, it would return to the waiting records.
fn forget_outgoing_batches(db: &Connection) -> Result<(), RequestError> {
    const OUTGOING: &str = "FROM lanes WHERE has_dead_letters = 0 AND source LIKE '>%'";
    let has_routes = db.prepare("SELECT 1 FROM sqlite_schema WHERE name = 'lanes'")?.exists([])?;
    if has_routes {
        db.execute_batch(&format!(
            "DELETE FROM forwards WHERE lane IN (SELECT number {OUTGOING}); DELETE {OUTGOING}"
        ))?;
    }
    Ok(())
}

fn forget_users_and_limits(db: &Connection) -> Result<(), RequestError> {
    db.execute_batch(
        "DELETE FROM users; DELETE FROM quotas; DELETE FROM settings WHERE owner_kind != 'group'",
    )?;
    // With these notes, the broker would not create its `admin`.
    [ADMIN_NOTE, PERMISSIONS_NOTE]
        .into_iter()
        .try_for_each(|name| settings::replace(db, &note_owner(name), &StoredSettings::new()))
}
