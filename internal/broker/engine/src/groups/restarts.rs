//! Moves the groups that were reading a deleted topic to the first record of the next topic of that name.
//!
//! Without that, a member keeps its old position or starts at the end, and its commits do not show that it has skipped records.
//! A reader stays in the notebook until its coordinator has moved it, so a crash can repeat records but skips none.

use std::sync::Arc;

use ottla_lean::boxed;
use ottla_records::Offset;
use ottla_storage::GroupKind;

use super::{
    description::Subscription,
    error::GroupError,
    handle::Groups,
    offsets::{Restart, plain_row},
    parts::GroupParts,
    scheduler::stored_subscription,
    settings::GroupSettings,
};
use crate::{
    Topic,
    notebook::{Change, Reader},
    notices::quoted,
};

/// Lets the catalog find the readers of the topics that it deletes.
pub(super) fn explain_subscriptions(parts: &GroupParts, settings: GroupSettings) {
    let _ = parts.catalog.read_topics.set(Box::new(move |group| {
        if group.row.kind == GroupKind::Share {
            return Some(Default::default());
        }
        match stored_subscription(group, &settings) {
            Subscription::Topics(topics) => Some(topics),
            Subscription::Unknown => None,
        }
    }));
}

/// Moves the readers that this broker coordinates, and whose topics exist again. The caller tries again after an error.
#[boxed]
pub(super) async fn restart_readers(groups: &Groups) -> Result<(), GroupError> {
    let parts = groups.parts();
    parts.env.notebook.catch_up().await?;
    if due(parts).is_empty() {
        return Ok(());
    }
    // A broker that is behind could take an even older topic for the new one.
    parts.controller.catch_up().await?;
    let mut outcome = Ok(());
    for (reader, topic) in due(parts) {
        let now = parts.env.clock.wall();
        let row = |partition| plain_row(&topic, topic.offset_key(partition as i32), Offset::ZERO, now);
        let rows = (0..topic.partitions.len()).map(row).collect();
        match groups.restart_at(&reader.group, rows, Restart::NewTopic).await {
            Ok(_) => tracing::info!(
                "group {} begins at the first record of topic {}, because it was reading a deleted topic of that name",
                quoted(&reader.group),
                topic.name
            ),
            // It has become a share group.
            Err(GroupError::OtherKind) => {}
            Err(error) => {
                outcome = Err(error);
                continue;
            }
        }
        parts.env.notebook.change(Change::RemoveReader(reader));
    }
    parts.env.notebook.synchronize().await?;
    outcome
}

fn due(parts: &GroupParts) -> Vec<(Reader, Arc<Topic>)> {
    // A change of the topics must copy them while a snapshot is held.
    if parts.env.notebook.pages().readers.is_empty() {
        return Vec::new();
    }
    let (topics, now) = (parts.catalog.topics(), parts.env.clock.wall().0);
    let with_new_topic = |reader: &Reader| {
        let topic = topics.named(&reader.topic).filter(|it| it.id.0 != reader.topic_id)?;
        (!reader.is_forgotten(now)).then(|| (reader.clone(), topic.clone()))
    };
    let mut due = Vec::from_iter(parts.env.notebook.pages().readers.iter().filter_map(with_new_topic));
    due.retain(|(reader, _)| parts.env.ownership.coordinates(&reader.group));
    due
}
