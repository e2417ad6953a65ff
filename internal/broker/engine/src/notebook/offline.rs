//! Notes a deletion of topics while no broker runs. The next start then treats their groups as after any other deletion.

use std::{collections::HashSet, sync::Arc};

use ottla_health::shortened;
use ottla_lean::boxed;
use ottla_records::TimestampMs;
use ottla_storage::{
    GroupKind, GroupStore, NOTE_SETTING, ORDER_TOPIC, SettingStore, StateStoreError, StoredSettings,
    TopicRow, note_owner,
};

use super::pages::{Change, Deletion, Loss, LossCause, NOTE, Pages, Reader};
use crate::internal::MARK_PREFIX;

/// How many groups are listed at a time. An id can have 32 KiB.
const GROUP_PAGE: usize = 64;

/// Call it before you mark the topics, so that a crash cannot hide the loss. The logs are closed, so the unread records are not counted.
#[boxed]
pub async fn note_offline_deletion(
    groups: &dyn GroupStore,
    settings: &dyn SettingStore,
    doomed: &[&TopicRow],
    now: TimestampMs,
) -> Result<(), StateStoreError> {
    let (owner, at) = (note_owner(NOTE), now.0);
    let stored = settings.load_settings().await?.remove(&owner).and_then(|mut it| it.remove(NOTE_SETTING));
    let mut pages = Pages::read(stored.as_deref());
    for topic in doomed.iter().filter(|it| !it.settings.contains_key(ORDER_TOPIC)) {
        pages.apply(&Change::DeletedTopic(Deletion {
            name: topic.name.clone(),
            at,
            id: topic.id.0,
            ends: 0,
            partitions: i32::try_from(topic.logs.len()).ok(),
            is_restored: false,
        }));
    }
    let mut last = None::<Arc<str>>;
    loop {
        let page = groups.list_groups(last.as_deref(), GROUP_PAGE).await?;
        let Some(end) = page.last() else { break };
        last = Some(end.id.clone());
        for group in page.iter().filter(|it| !it.id.starts_with(MARK_PREFIX)) {
            let is_queue = group.kind == Some(GroupKind::Share);
            let read: HashSet<_> = if is_queue {
                groups.shares(&group.id, None).await?.iter().map(|it| it.key.partition.topic).collect()
            } else {
                groups.offset_topics(Some(&group.id)).await?.iter().map(|it| it.id).collect()
            };
            for topic in doomed.iter().filter(|it| read.contains(&it.id)) {
                let (name, topic_id) = (topic.name.clone(), topic.id.0);
                if group.has_members && !is_queue {
                    let reader = Reader { group: group.id.to_string(), topic: name.clone(), topic_id, at };
                    pages.apply(&Change::AddReader(reader));
                }
                let loss = Loss {
                    group: Some(shortened(&group.id).into()),
                    topic: name,
                    topic_id,
                    cause: LossCause::DeletedTopic,
                    records: 0,
                    is_partial: true,
                    at,
                    reported_at: at,
                    reported_records: 0,
                };
                pages.apply(&Change::Lost(loss, i64::MAX));
            }
        }
    }
    let text =
        serde_json::to_string(&pages).map_err(|error| StateStoreError::Refused(error.to_string().into()))?;
    settings.replace_settings(owner, StoredSettings::from([(NOTE_SETTING.into(), text)]), 0).await.map(drop)
}
