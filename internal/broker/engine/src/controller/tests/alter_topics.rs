use std::{collections::BTreeSet, sync::Arc, time::Duration};

use ottla_records::LogId;
use ottla_storage_memory::MemoryLog;

use super::{broker, restart};
use crate::{
    AddPartitionsError, AlterError, Broker, TopicRequest,
    settings::{SettingChange, SettingChanges},
};

async fn with_topic(settings: &[(&str, &str)]) -> Arc<Broker> {
    let broker = broker(&[]).await;
    let settings = settings.iter().map(|(name, value)| ((*name).into(), Some((*value).into()))).collect();
    let request = TopicRequest { name: "a".into(), partitions: Some(2), settings, ..TopicRequest::default() };
    broker.controller().create(request).await.unwrap();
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
    broker.controller().alter_topic("a", changes.clone(), true).await.unwrap();
    assert_eq!(stored(&broker).len(), 2, "it was only a check");
    broker.controller().alter_topic("a", changes, false).await.unwrap();
    assert_eq!(stored(&broker), [pair("retention.ms", "5000")]);
    assert_eq!(log.settings().retention_age, Some(Duration::from_secs(5)));
    assert_eq!(log.settings().segment_bytes, 1 << 30);
    let next = restart(&broker, &[]).await;
    assert_eq!(stored(&next), [pair("retention.ms", "5000")]);

    next.controller()
        .alter_topic("a", SettingChanges::All(vec![("flush.ms".into(), Some("7".into()))]), false)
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
            .controller()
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
        let refused = broker.controller().alter_topic("a", changes, false).await.unwrap_err();
        assert!(matches!(refused, AlterError::Setting(_)), "{refused}");
        assert_eq!(stored(&broker), []);
    }
    let unknown = broker.controller().alter_topic("b", SettingChanges::Some(vec![good]), false).await;
    assert!(matches!(unknown, Err(AlterError::Unknown)));
}

#[tokio::test]
async fn a_topic_gets_more_partitions() {
    let broker = with_topic(&[("retention.ms", "5000")]).await;
    let before = broker.topics().named("a").unwrap().clone();
    let mut changes = broker.catalog().topic_changes();
    for count in [-1, 0, 1, 2, i32::MAX] {
        let refused = broker.controller().add_partitions("a", count, false).await;
        assert!(matches!(refused, Err(AddPartitionsError::Count(_))), "{count}");
    }
    broker.controller().add_partitions("a", 5, true).await.unwrap();
    assert!(!changes.has_changed().unwrap());
    broker.controller().add_partitions("a", 5, false).await.unwrap();
    assert!(changes.has_changed().unwrap());
    changes.mark_unchanged();
    let topic = broker.topics().named("a").unwrap().clone();
    assert_eq!((topic.id, topic.partitions.len()), (before.id, 5));
    assert!(Arc::ptr_eq(&topic.partitions[1], &before.partitions[1]), "the old partitions stay");
    assert_eq!(
        topic.partitions[4].clone().downcast::<MemoryLog>().settings().retention_age,
        Some(Duration::from_secs(5))
    );
    let ids: BTreeSet<LogId> = topic.partitions.iter().map(|log| log.id()).collect();
    assert_eq!(ids.len(), 5);
    let next = restart(&broker, &[]).await;
    assert_eq!(next.topics().named("a").unwrap().partitions.len(), 5);
}
