//! Changes to existing topics: their settings, and the number of their partitions.

use std::sync::Arc;

use ottla_storage::{StateStoreError, mirroring::MirrorState};

use super::{AddPartitionsError, AlterError, Catalog};
use crate::{
    PARTITIONS_MAX, Requester, Topic,
    metadata::{ownership::PROTECTS_LETTERS, topics::partition_bytes},
    settings::{LETTER_GROUP, LETTER_SOURCES, SettingChanges, SettingError, TopicSettings},
    topics::deletion_log::{delete_records, log_shortened, shortened_settings},
};

impl Catalog {
    /// Returns `false`, and changes nothing, if another broker has changed or deleted the topic in the meantime.
    pub(crate) async fn try_alter_topic(
        &self,
        requester: &Requester,
        name: &str,
        changes: &SettingChanges,
        validate_only: bool,
    ) -> Result<bool, AlterError> {
        let topics = self.topics();
        let topic = topics.named(name).ok_or(AlterError::Unknown)?;
        let mut given = topic.given.changed(changes)?;
        given.refuse_own_target(name)?;
        self.check_supported(&topic.given, &given)?;
        self.check_known_to_all(&topic.given, &given).await?;
        if let Some(ordered) = topics.viewed_by(topic) {
            given = given.or_retention_of(&self.first_view_settings(
                ordered,
                &ordered.given,
                ordered.partitions.len(),
            ));
        }
        self.check_topic_growth(&topic.given, &given).map_err(AlterError::Limit)?;
        let deletes_records = given.deletes_remote_records(&topic.given);
        if deletes_records {
            // The same change may turn the protection on or off. Either way it counts.
            topics.check_deletion_protection(topic)?;
            topics.check_deletion_protection(&Topic { given: given.clone(), ..topic.clone_parts() })?;
        }
        if validate_only || given == topic.given {
            return Ok(true);
        }
        if self.is_reserved(topic.id) {
            return Err(AlterError::Internal);
        }
        let broker = self.env.settings();
        let shortened = shortened_settings((&topic.given, &broker), (&given, &broker));
        // This comes first, because the storage downloads the records of a topic that is not tiered.
        if deletes_records {
            self.delete_remote_records(topic, requester).await?;
        }
        let is_stored = self.adapt_view_retention(topic, &given, topic.partitions.len()).await?
            && self.replace_settings(topic, given.clone()).await?;
        if is_stored {
            log_shortened(&format!("the topic {name}"), &shortened, requester);
        }
        Ok(is_stored)
    }

    /// Moves the start of each log past the segments that are only in the bucket.
    async fn delete_remote_records(
        &self,
        topic: &Topic,
        requester: &Requester,
    ) -> Result<(), StateStoreError> {
        let cause = requester.through("remote.log.delete.on.disable");
        let deletions = Vec::from_iter(topic.partitions.iter().filter_map(|log| {
            Some(delete_records(&self.env, &cause, (topic, log), Some(log.tiers()?.local_start)))
        }));
        for deletion in deletions {
            deletion.await.map_err(|error| StateStoreError::Failed(error.to_string().into()))?;
        }
        Ok(())
    }

    /// Checks that the storage supports a topic's new settings.
    pub(super) fn check_supported(
        &self,
        old: &TopicSettings,
        new: &TopicSettings,
    ) -> Result<(), SettingError> {
        new.check_tiering(old, &self.env.settings(), self.env.storage.backup().is_some())
    }

    /// A broker of 0.6.0 would ignore these settings, and could not start again with them.
    pub(super) async fn check_known_to_all(
        &self,
        old: &TopicSettings,
        new: &TopicSettings,
    ) -> Result<(), SettingError> {
        for name in [LETTER_GROUP, LETTER_SOURCES] {
            if let (None, Some(value)) = (old.given(name), new.given(name))
                && let Some(node) = self.env.ownership.broker_that_lacks(PROTECTS_LETTERS).await
            {
                let demand = format!(
                    "all brokers must be newer than 0.6, but broker {node} is older or does not answer"
                );
                return Err(SettingError::Invalid { name, value: value.to_string(), demand });
            }
        }
        Ok(())
    }

    /// Returns `false` like [`replace_settings`](Self::replace_settings).
    pub(crate) async fn set_mirror_state(
        &self,
        topic: &Topic,
        state: MirrorState,
    ) -> Result<bool, StateStoreError> {
        self.replace_settings(topic, topic.given.clone().with_mirror_state(state)).await
    }

    /// Stores and applies new settings. Returns `false` if another broker has changed or deleted the topic in the meantime.
    pub(super) async fn replace_settings(
        &self,
        topic: &Topic,
        given: TopicSettings,
    ) -> Result<bool, StateStoreError> {
        let seen = self.env.ownership.followed.lock().topics;
        if !self.env.storage.topics().set_settings(topic.id, given.to_stored(), seen).await? {
            return Ok(false);
        }
        self.env.notices.without_effect(&topic.name, &given);
        let settings = given.resolve(&self.env.settings());
        for (index, log) in topic.partitions.iter().enumerate() {
            log.set_settings(settings.log_settings(&topic.name, index, log.id()));
        }
        let changed = Topic { given, settings, ..topic.clone_parts() };
        self.publish(|topics| topics.insert([Arc::new(changed)]));
        Ok(true)
    }

    /// In a cluster, the caller must then read the topic again, because another broker may have added some of the partitions.
    pub(crate) async fn add_partitions(
        &self,
        name: &str,
        count: i32,
        validate_only: bool,
    ) -> Result<(), AddPartitionsError> {
        let topic = self.topics().named(name).cloned().ok_or(AddPartitionsError::Unknown)?;
        if topic.is_internal {
            return Err(AddPartitionsError::Internal);
        }
        if topic.is_view() {
            return Err(AddPartitionsError::Count(
                "the view of an ordered topic has exactly one partition".into(),
            ));
        }
        let count = check_count(count, topic.partitions.len(), self.topics().partitions())?;
        let more = (count as usize - topic.partitions.len()) * partition_bytes(name);
        self.check_topic_memory(more).map_err(AddPartitionsError::Count)?;
        if validate_only {
            return Ok(());
        }
        if !self.adapt_view_retention(&topic, &topic.given, count as usize).await? {
            return Err(
                StateStoreError::Failed("another broker has just changed the topic's view".into()).into()
            );
        }
        let logs = self.env.storage.topics().add_partitions(topic.id, count).await?;
        let logs = logs.ok_or(AddPartitionsError::Unknown)?;
        if !self.env.ownership.owns_all_shards() {
            return Ok(());
        }
        let mut partitions = topic.partitions.clone();
        for log in logs {
            let settings = topic.settings.log_settings(&topic.name, partitions.len(), log);
            partitions.push(self.env.storage.open_log(log, settings));
        }
        let changed = Topic { partitions, ..topic.clone_parts() };
        self.publish(|topics| topics.insert([Arc::new(changed)]));
        Ok(())
    }
}

fn check_count(count: i32, present: usize, all: usize) -> Result<u32, AddPartitionsError> {
    let refuse = |what: String| Err(AddPartitionsError::Count(what));
    match u32::try_from(count) {
        Ok(count) if count as usize > present => {
            let left = PARTITIONS_MAX.saturating_sub(all);
            if count as usize - present > left {
                let what =
                    format!("the broker supports at most {PARTITIONS_MAX} partitions, and {left} are left");
                return refuse(what);
            }
            Ok(count)
        }
        Ok(count) if count as usize == present => refuse(format!("the topic already has {count} partitions")),
        _ => refuse(format!(
            "the topic has {present} partitions, and their number cannot be reduced to {count}"
        )),
    }
}
