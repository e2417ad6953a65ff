use ottla_storage::StateStoreError;
use ottla_storage_memory::MemoryStorage;

use super::{broker, request};
use crate::{CreateError, PARTITIONS_MAX, TopicRequest};

#[tokio::test]
async fn many_topics_are_created_at_once() {
    let broker = broker(&[]).await;
    let changes = broker.catalog().topic_changes();
    let requests = (0..2005).map(|index| request(&format!("t{index}"), 2));
    broker.controller().create_all(requests.collect()).await.unwrap();
    assert_eq!(broker.topics().all().count(), 2005);
    assert_eq!(broker.topics().partitions(), 4010);
    assert_eq!(*changes.borrow(), 1, "they are published together");
}

#[tokio::test]
async fn if_one_topic_is_refused_none_is_created() {
    let broker = broker(&[]).await;
    broker.controller().create(request("a.b", 1)).await.unwrap();
    let most = PARTITIONS_MAX as i32;
    let invalid = TopicRequest { settings: vec![("none".into(), None)], ..request("e", 1) };
    for (refused, expected) in [
        (request("a b", 1), "a topic name can only contain"),
        (request("a.b", 1), "topic 'a.b' already exists"),
        (request("a_b", 1), "topic 'a_b' collides with topic 'a.b'"),
        (request("c", 1), "topic 'c' already exists"),
        (request("__consumer_offsets", 1), "topic '__consumer_offsets' already exists"),
        (request("d", 0), "a topic has at least one partition"),
        (request("d", most - 2), "and 199997 are left"),
        (invalid, "unknown topic setting \"none\""),
    ] {
        let (index, error) =
            broker.controller().create_all(vec![request("c", 2), refused]).await.unwrap_err();
        assert_eq!(index, 1);
        assert!(error.to_string().contains(expected), "{error}");
        assert_eq!(broker.topics().all().count(), 1, "{expected}");
    }
}

#[tokio::test]
async fn topics_can_be_created_again_after_the_store_failed() {
    let broker = broker(&[]).await;
    MemoryStorage::of(broker.storage()).topics().fail_changes(Some(StateStoreError::DiskFull));
    let (_, error) = broker.controller().create_all(vec![request("a", 1)]).await.unwrap_err();
    assert!(matches!(error, CreateError::Store(StateStoreError::DiskFull)), "{error}");
    assert_eq!(broker.topics().all().count(), 0);
    MemoryStorage::of(broker.storage()).topics().fail_changes(None);
    broker.controller().create_all(vec![request("a", 1)]).await.unwrap();
    assert!(broker.topics().named("a").is_some());
}
