//! Changes to existing topics: their settings, and the number of their partitions.

use std::sync::Arc;

use ottla_lean::boxed;
use ottla_storage::StateStoreError;
use thiserror::Error;

use crate::{
    alter_settings::AlterError,
    broker::Broker,
    settings::{SettingChanges, TopicSettings},
    topic_memory::partition_bytes,
    topics::{PARTITIONS_MAX, Topic},
};

/// The reasons why a topic gets no more partitions.
#[derive(Debug, Error)]
pub enum AddPartitionsError {
    #[error("there is no such topic")]
    Unknown,
    #[error("internal topics cannot be changed")]
    Internal,
    /// The number of partitions is out of range, or the broker has no memory for them.
    #[error("{0}")]
    Count(String),
    #[error(transparent)]
    Store(#[from] StateStoreError),
}

impl Broker {
    /// Returns `false`, and changes nothing, if another broker has changed or deleted the topic in the meantime.
    pub(crate) async fn try_alter_topic(
        &self,
        name: &str,
        changes: &SettingChanges,
        validate_only: bool,
    ) -> Result<bool, AlterError> {
        let topics = self.topics();
        let topic = topics.named(name).ok_or(AlterError::Unknown)?;
        let mut given = topic.given.changed(changes)?;
        given.refuse_own_target(name)?;
        if let Some(ordered) = topics.viewed_by(topic) {
            given = given.or_retention_of(&self.first_view_settings(
                ordered,
                &ordered.given,
                ordered.partitions.len(),
            ));
        }
        self.check_topic_growth(&topic.given, &given).map_err(AlterError::Limit)?;
        if validate_only || given == topic.given {
            return Ok(true);
        }
        if self.is_protected(topic.id) {
            return Err(AlterError::Internal);
        }
        Ok(self.extend_view_retention(topic, &given, topic.partitions.len()).await?
            && self.replace_settings(topic, given).await?)
    }

    /// Stores and applies new settings. Returns `false` if another broker has changed or deleted the topic in the meantime.
    pub(crate) async fn replace_settings(
        &self,
        topic: &Topic,
        given: TopicSettings,
    ) -> Result<bool, StateStoreError> {
        let seen = self.followed.lock().topics;
        if !self.storage().topics().set_settings(topic.id, given.to_stored(), seen).await? {
            return Ok(false);
        }
        self.notices().without_effect(&topic.name, &given);
        let settings = given.resolve(&self.settings());
        for (index, log) in topic.partitions.iter().enumerate() {
            log.set_settings(settings.log_settings(&topic.name, index, log.id()));
        }
        let changed = Topic { given, settings, ..topic.clone_parts() };
        self.publish(|topics| topics.insert([Arc::new(changed)]));
        Ok(true)
    }

    /// Gives a topic more partitions, `count` in total, or only checks that if `validate_only` is set. The change
    /// completes even if the caller is dropped.
    #[boxed]
    pub async fn add_partitions(
        self: &Arc<Self>,
        topic: &str,
        count: i32,
        validate_only: bool,
    ) -> Result<(), AddPartitionsError> {
        let name = topic.to_owned();
        let changed = self.change_topics(async move |broker| {
            let topic = broker.topics().named(&name).cloned().ok_or(AddPartitionsError::Unknown)?;
            if topic.is_internal {
                return Err(AddPartitionsError::Internal);
            }
            if topic.is_view() {
                return Err(AddPartitionsError::Count(
                    "the view of an ordered topic has exactly one partition".into(),
                ));
            }
            let count = check_count(count, topic.partitions.len(), broker.topics().partitions())?;
            let more = (count as usize - topic.partitions.len()) * partition_bytes(&name);
            broker.check_topic_memory(more).map_err(AddPartitionsError::Count)?;
            if validate_only {
                return Ok(());
            }
            if !broker.extend_view_retention(&topic, &topic.given, count as usize).await? {
                return Err(StateStoreError::Failed(
                    "another broker has just changed the topic's view".into(),
                )
                .into());
            }
            let logs = broker.storage().topics().add_partitions(topic.id, count).await?;
            let logs = logs.ok_or(AddPartitionsError::Unknown)?;
            if broker.cluster().is_some() {
                // Another broker may have added some of the partitions.
                return Ok(broker.follow().await?);
            }
            let mut partitions = topic.partitions.clone();
            for log in logs {
                let settings = topic.settings.log_settings(&topic.name, partitions.len(), log);
                partitions.push(broker.storage().open_log(log, settings));
            }
            let changed = Topic { partitions, ..topic.clone_parts() };
            broker.publish(|topics| topics.insert([Arc::new(changed)]));
            Ok(())
        });
        changed.await?
    }
}

fn check_count(count: i32, present: usize, all: usize) -> Result<u32, AddPartitionsError> {
    let refuse = |what: String| Err(AddPartitionsError::Count(what));
    match u32::try_from(count) {
        Ok(count) if count as usize > present => {
            let room = PARTITIONS_MAX.saturating_sub(all);
            if count as usize - present > room {
                let what =
                    format!("the broker supports at most {PARTITIONS_MAX} partitions, and {room} are left");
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_lean::SortedSet;
    use ottla_records::LogId;
    use ottla_storage::{ManualClock, SeededRandom};
    use ottla_storage_memory::{MemoryLog, MemoryOptions, MemoryStorage};

    use super::*;
    use crate::{
        settings::{BrokerSettings, SettingChange},
        topics::TopicRequest,
    };

    async fn start(storage: MemoryStorage) -> Arc<Broker> {
        let (clock, random) = (Arc::new(ManualClock::default()), Arc::new(SeededRandom::new(1)));
        Arc::new(Broker::start(Arc::new(storage), BrokerSettings::default(), clock, random).await.unwrap())
    }

    async fn with_topic(settings: &[(&str, &str)]) -> Arc<Broker> {
        let broker = start(MemoryStorage::new(MemoryOptions::default())).await;
        let settings = settings.iter().map(|(name, value)| ((*name).into(), Some((*value).into()))).collect();
        let request =
            TopicRequest { name: "a".into(), partitions: Some(2), settings, ..TopicRequest::default() };
        broker.create(request).await.unwrap();
        broker
    }

    fn stored(broker: &Broker) -> Vec<(String, String)> {
        broker.topics().named("a").unwrap().given.to_stored().into_iter().collect()
    }

    fn pair(name: &str, value: &str) -> (String, String) {
        (name.into(), value.into())
    }

    #[tokio::test]
    async fn changed_settings_act_at_once_and_after_a_restart() {
        let broker = with_topic(&[("retention.ms", "-1"), ("segment.bytes", "2000000")]).await;
        let log = broker.topics().named("a").unwrap().partitions[1].clone().downcast::<MemoryLog>();
        assert_eq!(log.settings().retention_age, None);
        let changes = SettingChanges::Some(vec![
            ("retention.ms".to_owned(), SettingChange::Set("5000".into())),
            ("segment.bytes".to_owned(), SettingChange::Reset),
        ]);
        broker.alter_topic("a", changes.clone(), true).await.unwrap();
        assert_eq!(stored(&broker).len(), 2, "it was only a check");
        broker.alter_topic("a", changes, false).await.unwrap();
        assert_eq!(stored(&broker), [pair("retention.ms", "5000")]);
        assert_eq!(log.settings().retention_age, Some(Duration::from_secs(5)));
        assert_eq!(log.settings().segment_bytes, 1 << 30);
        let next = start(MemoryStorage::of(broker.storage()).restart()).await;
        assert_eq!(stored(&next), [pair("retention.ms", "5000")]);

        next.alter_topic("a", SettingChanges::All(vec![("flush.ms".into(), Some("7".into()))]), false)
            .await
            .unwrap();
        assert_eq!(stored(&next), [pair("flush.ms", "7")]);
    }

    #[tokio::test]
    async fn lists_grow_and_shrink_by_elements() {
        let broker = with_topic(&[]).await;
        for (change, expected) in [
            (SettingChange::Append("compact,delete".into()), "delete,compact"),
            (SettingChange::Subtract("delete".into()), "compact"),
            (SettingChange::Append(" compact ".into()), "compact"),
        ] {
            broker
                .alter_topic("a", SettingChanges::Some(vec![("cleanup.policy".into(), change)]), false)
                .await
                .unwrap();
            assert_eq!(stored(&broker), [pair("cleanup.policy", expected)]);
        }
    }

    #[tokio::test]
    async fn a_refused_change_changes_nothing() {
        let broker = with_topic(&[]).await;
        let good = ("retention.ms".to_owned(), SettingChange::Set("5000".into()));
        for bad in [
            ("retention.ms", SettingChange::Set("x".into())),
            ("retention.ms", SettingChange::Append("5".into())),
            ("none", SettingChange::Append("5".into())),
        ] {
            let changes = SettingChanges::Some(vec![good.clone(), (bad.0.to_owned(), bad.1)]);
            let refused = broker.alter_topic("a", changes, false).await.unwrap_err();
            assert!(matches!(refused, AlterError::Setting(_)), "{refused}");
            assert_eq!(stored(&broker), []);
        }
        let unknown = broker.alter_topic("b", SettingChanges::Some(vec![good]), false).await;
        assert!(matches!(unknown, Err(AlterError::Unknown)));
    }

    #[tokio::test]
    async fn a_topic_gets_more_partitions() {
        let broker = with_topic(&[("retention.ms", "5000")]).await;
        let before = broker.topics().named("a").unwrap().clone();
        let mut changes = broker.topic_changes();
        for count in [-1, 0, 1, 2, i32::MAX] {
            let refused = broker.add_partitions("a", count, false).await;
            assert!(matches!(refused, Err(AddPartitionsError::Count(_))), "{count}");
        }
        broker.add_partitions("a", 5, true).await.unwrap();
        assert!(!changes.has_changed().unwrap());
        broker.add_partitions("a", 5, false).await.unwrap();
        assert!(changes.has_changed().unwrap());
        changes.mark_unchanged();
        let topic = broker.topics().named("a").unwrap().clone();
        assert_eq!((topic.id, topic.partitions.len()), (before.id, 5));
        assert!(Arc::ptr_eq(&topic.partitions[1], &before.partitions[1]), "the old partitions stay");
        assert_eq!(
            topic.partitions[4].clone().downcast::<MemoryLog>().settings().retention_age,
            Some(Duration::from_secs(5))
        );
        let ids: SortedSet<LogId> = topic.partitions.iter().map(|log| log.id()).collect();
        assert_eq!(ids.len(), 5);
        let next = start(MemoryStorage::of(broker.storage()).restart()).await;
        assert_eq!(next.topics().named("a").unwrap().partitions.len(), 5);
    }
}
