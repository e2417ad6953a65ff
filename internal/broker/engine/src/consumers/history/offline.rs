//! Notes a deletion of topics while no broker runs. The next start then reports the losses of their groups.

use ottla_records::TimestampMs;
use ottla_storage::{
    GroupStore, NOTE_SETTING, ORDER_TOPIC, SettingStore, StateStoreError, StoredSettings, TopicRow,
    note_owner,
};

use super::contents::{Change, Contents, Deletion, Loss, LossCause, NOTE};
use crate::{consumers::StoredGroups, metadata::internal_topics::RESEND_GROUP_PREFIX};

/// How many groups are listed at a time. An id can have 32 KiB.
const GROUP_PAGE: usize = 64;

/// Call it before you mark the topics, so that a crash cannot hide the loss. The logs are closed, so the unread records are not counted.
pub async fn note_offline_deletion(
    groups: &dyn GroupStore,
    settings: &dyn SettingStore,
    doomed: &[&TopicRow],
    now: TimestampMs,
) -> Result<(), StateStoreError> {
    let owner = note_owner(NOTE);
    let at = now.0;
    let stored = settings.load_settings().await?.remove(&owner).and_then(|mut it| it.remove(NOTE_SETTING));
    // The next start keeps and reports an unreadable note.
    let Ok(mut contents) = Contents::read(stored.as_deref()) else { return Ok(()) };
    for topic in doomed.iter().filter(|it| !it.settings.contains_key(ORDER_TOPIC)) {
        contents.apply(&Change::DeletedTopic(Deletion {
            name: topic.name.clone(),
            at,
            id: topic.id.0,
            ends: 0,
            partitions: i32::try_from(topic.logs.len()).ok(),
            is_restored: false,
        }));
    }
    for topic in doomed {
        contents.apply(&Change::DeletedName(topic.name.clone(), at));
        let mut stored_groups = StoredGroups::of_topic(groups, topic.id, GROUP_PAGE);
        while let Some(group) = stored_groups.next().await? {
            if group.id.starts_with(RESEND_GROUP_PREFIX) {
                continue;
            }
            let loss = Loss::new(Some(&group.id), &topic.name, topic.id, LossCause::DeletedTopic, 0, at);
            contents.apply(&Change::Lost(Loss { is_partial: true, ..loss }, i64::MAX));
        }
    }
    let text = serde_json::to_string(&contents)
        .map_err(|error| StateStoreError::Refused(error.to_string().into()))?;
    settings.replace_settings(owner, StoredSettings::from([(NOTE_SETTING.into(), text)]), 0).await.map(drop)
}
