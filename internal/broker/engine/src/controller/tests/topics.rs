use std::{sync::Arc, time::Duration};

use ottla_records::TimestampMs;
use ottla_storage::{Destination, PendingRecord, QueueChange, Route, SeededRandom, StateStoreError};
use ottla_storage_memory::MemoryStorage;
use tokio::time::timeout;

use super::{broker, request, restart};
use crate::{
    Broker, CreateError, DeleteError, PARTITIONS_MAX, TopicRequest, cancel_scheduled_offline,
    metadata::topics::fresh_id,
    settings::{DELETION_PROTECTION, SettingChanges},
};

fn names(broker: &Broker) -> Vec<Arc<str>> {
    broker.topics().all().map(|topic| topic.name.clone()).collect()
}

/// Starts an operation and drops it while the store is working on it.
async fn begin_and_leave(broker: &Broker, work: impl Future) {
    let held = MemoryStorage::of(broker.storage()).topics().hold_answers().await;
    assert!(timeout(Duration::from_millis(20), work).await.is_err(), "it ended before it was dropped");
    drop(held);
    broker.controller().finish_topic_changes().await;
}

#[tokio::test]
async fn a_creation_completes_if_its_caller_is_dropped() {
    let broker = broker(&[]).await;
    begin_and_leave(&broker, broker.controller().create(request("a", 2))).await;
    let topic = broker.topics().named("a").cloned().expect("it was created");
    assert_eq!(topic.partitions.len(), 2);
    broker.controller().delete(topic.id).await.unwrap();
    broker.controller().create(request("a", 1)).await.unwrap();
}

#[tokio::test]
async fn a_deletion_completes_if_its_caller_is_dropped() {
    let first = broker(&[]).await;
    let topic = first.controller().create(request("a", 2)).await.unwrap();
    begin_and_leave(&first, first.controller().delete(topic.id)).await;
    assert_eq!(names(&first), []);
    assert!(first.storage().topics().load().await.unwrap().is_empty(), "its logs were deleted too");
    let next = restart(&first, &[]).await;
    assert_eq!(names(&next), []);
}

#[tokio::test]
async fn scheduled_records_are_cancelled_before_their_topic_is_gone() {
    let broker = broker(&[]).await;
    let store = broker.storage().groups();
    for name in ["kept", "offline", "online"] {
        broker.controller().create(request(name, 1)).await.unwrap();
        let route =
            Route { source: name.into(), destination: Destination::Unpartitioned { topic: "now".into() } };
        let record = PendingRecord { due: TimestampMs(0), batch: "x".into() };
        store.change_queues(vec![QueueChange::Add(route.to_row(), vec![record])]).await.unwrap();
    }
    let rows = broker.storage().topics().load().await.unwrap();
    let doomed = Vec::from_iter(rows.iter().filter(|it| it.name == "offline"));
    cancel_scheduled_offline(store, &SeededRandom::new(7), &doomed).await.unwrap();

    // The deletion stops just after it has marked the topic, as in a crash.
    let id = broker.topics().named("online").unwrap().id;
    let _held = MemoryStorage::of(broker.storage()).topics().hold_answers().await;
    assert!(timeout(Duration::from_millis(20), broker.controller().delete(id)).await.is_err());
    let routes = store.routes().await.unwrap();
    let waiting = routes.iter().filter(|it| it.route.topic().is_some());
    assert_eq!(Vec::from_iter(waiting.map(|it| &*it.route.source)), ["kept"]);
}

#[tokio::test]
async fn a_topic_stays_if_the_store_fails_to_delete_it() {
    let broker = broker(&[]).await;
    let topic = broker.controller().create(request("a", 1)).await.unwrap();
    MemoryStorage::of(broker.storage()).topics().fail_changes(Some(StateStoreError::DiskFull));
    assert!(matches!(
        broker.controller().delete(topic.id).await,
        Err(DeleteError::Store(StateStoreError::DiskFull))
    ));
    assert!(matches!(broker.controller().create(request("b", 1)).await, Err(CreateError::Store(_))));
    assert_eq!(names(&broker), ["a".into()]);
    MemoryStorage::of(broker.storage()).topics().fail_changes(None);
    broker.controller().delete(topic.id).await.unwrap();
    assert_eq!(names(&broker), []);
}

#[test]
fn ids_do_not_begin_with_a_dash() {
    let random = SeededRandom::new(3);
    let mut ids: Vec<String> = (0..1000).map(|_| fresh_id(&random).to_string()).collect();
    assert!(ids.iter().all(|id| !id.starts_with('-')));
    ids.sort();
    ids.dedup();
    assert_eq!(ids.len(), 1000);
}

#[tokio::test]
async fn the_total_number_of_partitions_is_limited() {
    let broker = broker(&[]).await;
    let most = PARTITIONS_MAX as i32;
    assert!(broker.catalog().check_create(&request("a", most)).is_ok());
    broker.controller().create(request("a", 3)).await.unwrap();
    let refused = broker.catalog().check_create(&request("b", most - 2)).unwrap_err();
    assert!(matches!(refused, CreateError::Partitions(_)), "{refused}");
    assert!(refused.to_string().contains(&format!("{} are left", most - 3)), "{refused}");
    assert!(broker.catalog().check_create(&request("b", most - 3)).is_ok());
}

#[tokio::test]
async fn earlier_topics_of_a_batch_count_against_the_limit() {
    let requests = vec![request("a", 2), request("b", PARTITIONS_MAX as i32 - 1), request("c", 1)];
    let outcomes = broker(&[]).await.controller().begin_creating_as(None, requests).await.outcomes().await;
    assert!(matches!(outcomes[..], [Ok(_), Err(CreateError::Partitions(_)), Ok(_)]), "{outcomes:?}");
}

#[tokio::test]
async fn errors_are_reported_in_kafkas_order() {
    let broker = broker(&[("strict.replication", "true")]).await;
    broker.controller().create(request("a.b", 1)).await.unwrap();
    let wrong = |name: &str, setting: &str, partitions| TopicRequest {
        replication_factor: Some(7),
        settings: vec![(setting.into(), Some("1".into()))],
        ..request(name, partitions)
    };
    let refused = |request: TopicRequest| broker.catalog().check_create(&request).unwrap_err();
    assert!(matches!(refused(wrong("a b", "none", 0)), CreateError::Name(_)));
    assert!(matches!(refused(wrong("a.b", "none", 0)), CreateError::Exists(_)));
    assert!(matches!(refused(wrong("a_b", "none", 0)), CreateError::Collision(..)));
    assert!(matches!(refused(wrong("c", "none", 0)), CreateError::Setting(_)));
    assert!(matches!(refused(wrong("c", "retention.ms", 0)), CreateError::Partitions(_)));
    assert!(matches!(refused(wrong("c", "retention.ms", 1)), CreateError::ReplicationFactor(_)));
}

#[tokio::test]
async fn concurrent_requests_create_a_topic_once() {
    let broker = broker(&[("num.partitions", "2")]).await;
    let (one, other) =
        tokio::join!(broker.controller().get_or_create("a"), broker.controller().get_or_create("a"));
    let (one, other) = (one.unwrap(), other.unwrap());
    assert_eq!((one.id, one.partitions.len()), (other.id, 2));
    assert_eq!(broker.topics().partitions(), 2);
}

#[tokio::test]
async fn a_deleted_topic_stays_deleted_after_a_restart() {
    let first = broker(&[]).await;
    let topic = first.controller().create(request("a", 2)).await.unwrap();
    first.controller().create(request("b", 1)).await.unwrap();
    first.controller().delete(topic.id).await.unwrap();
    assert!(matches!(first.controller().delete(topic.id).await, Err(DeleteError::Unknown)));
    assert!(first.topics().named("a").is_none() && first.topics().with_id(topic.id).is_none());

    let next = restart(&first, &[]).await;
    assert_eq!(names(&next), ["b".into()]);
    assert_eq!(next.cluster_id(), first.cluster_id());
}

#[tokio::test]
async fn the_view_of_a_compacted_topic_can_lose_its_oldest_records() {
    let broker = broker(&[]).await;
    let settings = [("cleanup.policy", "compact"), ("order.view", "view")];
    let settings = settings.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into();
    broker.controller().create(TopicRequest { settings, ..request("a", 2) }).await.unwrap();
    let topics = broker.topics();
    let is_trimmable = |name| topics.check_trimmable(topics.named(name).unwrap()).is_ok();
    assert_eq!(["a", "view"].map(is_trimmable), [false, true]);
}

#[tokio::test]
async fn protection_covers_a_topic_and_its_view_until_it_is_turned_off() {
    let protection = |is_on: bool| (DELETION_PROTECTION.to_owned(), Some(is_on.to_string()));
    let first = broker(&[]).await;
    let settings = vec![protection(true), ("order.view".into(), Some("view".into()))];
    let id = first.controller().create(TopicRequest { settings, ..request("a", 2) }).await.unwrap().id;
    let broker = restart(&first, &[]).await;
    for (changed, settings, protector) in [
        ("a", vec![], Some("a")),
        ("a", vec![protection(false)], None),
        ("view", vec![protection(true)], Some("view")),
        ("view", vec![protection(false)], None),
    ] {
        broker.controller().alter_topic(changed, SettingChanges::All(settings), false).await.unwrap();
        let expected = protector.map(|name| {
            format!(
                "topic '{name}' is protected against deletion: set its {DELETION_PROTECTION} to false first"
            )
        });
        let topics = broker.topics();
        for topic in ["a", "view"].map(|name| topics.named(name).unwrap()) {
            assert_eq!(topics.check_trimmable(topic).err().map(|it| it.to_string()), expected);
            if let Some(expected) = &expected {
                assert_eq!(broker.controller().delete(topic.id).await.unwrap_err().to_string(), *expected);
            }
        }
    }
    broker.controller().delete(id).await.unwrap();
    assert_eq!(names(&broker), []);
}
