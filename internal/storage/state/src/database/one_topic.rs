//! Reduces the database of a temporary copy to what a reader of one topic needs.

use ottla_records::TopicId;
use ottla_storage::{ORDER_TOPIC, ORDER_VIEW, TopicState};

use super::{adoption::AdoptingDb, error::StateError, topics};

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
            Ok(db.execute_batch(
                "DELETE FROM users; DELETE FROM acls; DELETE FROM quotas; DELETE FROM settings WHERE owner_kind != 'group'",
            )?)
        })
    }
}
