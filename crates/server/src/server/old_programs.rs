//! Code for release 0.3 that uses `Server::broker`, `Server::groups` or `Parts::storage`. It must compile without changes.

#![expect(deprecated)]

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use ottla_engine::{
    Broker, MQTT_STATE_TOPIC, ProduceError, TopicRequest, coordinator::streams, queues::QueueError,
};
use ottla_records::{Offset, TimestampMs, TopicId};
use ottla_storage::{
    BoxFuture, Budget, FORWARDS_MAX, Forward, Lane, LaneSummary, OffsetKey, QueueChange, QueueStore,
    ReadRequest, ShareKey, ShareRow, StateStoreError,
};
use ottla_storage_memory::{MemoryLog, MemoryOptions, MemoryStorage};

use super::Server;

async fn start() -> Server {
    Server::builder().storage(Box::new(MemoryStorage::new(MemoryOptions::default()))).start().await.unwrap()
}

#[tokio::test]
async fn a_program_for_release_0_3_still_uses_the_broker() {
    let server = start().await;
    let broker = server.broker();
    let topic = broker.get_or_create_with("t", Some(2)).await.unwrap();
    broker.add_partitions("t", 3, false).await.unwrap();
    assert_eq!(broker.topics().partitions(), 3);
    assert!(broker.leads_all(&topic) && broker.cluster().is_none() && !broker.checks_permissions());
    let producer = broker.init_transactions("id", None, Duration::from_secs(9)).await.unwrap();
    assert_eq!(broker.describe_transaction("id").await.unwrap().unwrap().record().producer, producer);
    assert_eq!(broker.lanes().await.unwrap().len(), 0);
    broker.delete(topic.id).await.unwrap();
    assert_eq!(broker.topics().partitions(), 0);
}

#[tokio::test]
async fn a_topic_says_whether_it_can_be_trimmed() {
    let server = start().await;
    let check = async |name: &str, setting: &str, value: &str| {
        let settings = vec![(setting.into(), Some(value.into()))];
        let request = TopicRequest { name: name.into(), settings, ..Default::default() };
        server.broker().create(request).await.unwrap().check_trimmable().map_err(|it| it.to_string())
    };
    assert_eq!(check("a", "cleanup.policy", "delete").await, Ok(()));
    assert!(check("b", "cleanup.policy", "compact").await.unwrap_err().contains("includes delete"));
    assert!(check("c", "deletion.protection.enable", "true").await.unwrap_err().contains("'c' is protected"));
    let internal = server.broker().own_topic(MQTT_STATE_TOPIC, &[]).await.unwrap();
    assert!(internal.check_trimmable().unwrap_err().to_string().contains("internal topic"));
}

#[tokio::test]
async fn a_log_keeps_the_methods_of_its_trait_object() {
    let server = start().await;
    let log = server.broker().get_or_create_with("t", Some(1)).await.unwrap().partitions[0].clone();
    assert!(log.read_now_or_later(ReadRequest::new(Offset::ZERO, 1)).await.unwrap().pieces.is_empty());
    let _: Arc<MemoryLog> = log.downcast();
}

/// Implements and calls only the methods of release 0.3.
struct OldStore(Arc<Broker>);

#[async_trait]
impl QueueStore for OldStore {
    fn change_queues(&self, changes: Vec<QueueChange>) -> BoxFuture<Result<(), StateStoreError>> {
        self.0.storage().groups().change_queues(changes)
    }

    fn claim_share(
        &self,
        key: ShareKey,
        version: i64,
        new: Option<ShareRow>,
    ) -> BoxFuture<Result<Option<ShareRow>, StateStoreError>> {
        self.0.storage().groups().claim_share(key, version, new)
    }

    async fn shares(&self, group: &str, at: Option<OffsetKey>) -> Result<Vec<ShareRow>, StateStoreError> {
        self.0.storage().groups().shares(group, at).await
    }

    async fn shared_topics(&self) -> Result<Vec<TopicId>, StateStoreError> {
        self.0.storage().groups().shared_topics().await
    }

    async fn lanes(&self) -> Result<Vec<LaneSummary>, StateStoreError> {
        self.0.storage().groups().lanes().await
    }

    async fn forwards(
        &self,
        lane: &Lane,
        time: TimestampMs,
        bytes: usize,
    ) -> Result<Vec<(i64, Forward)>, StateStoreError> {
        self.0.storage().groups().forwards(lane, time, bytes).await
    }
}

#[tokio::test]
async fn an_old_queue_store_serves_old_and_new_callers() {
    let server = start().await;
    server.broker().stop_forwarding().await;
    let store = OldStore(server.broker().clone());
    let due = TimestampMs(7);
    let lane = Lane { topic: "t".into(), partition: 2, has_dead_letters: false, source: "s".into() };
    let record = Forward { due, batch: "b".into() };
    store.change_queues(vec![QueueChange::Add(lane.clone(), vec![record.clone(); 2001])]).await.unwrap();
    let found = store.forwards(&lane, due, usize::MAX).await.unwrap();
    assert_eq!((found.len(), &found[0].1), (FORWARDS_MAX, &record));
    assert_eq!(
        store.lanes().await.unwrap(),
        [LaneSummary { lane, records: 2001, bytes: 2001, first_due: due }]
    );

    let routes = store.routes().await.unwrap();
    assert_eq!(routes, server.broker().storage().groups().routes().await.unwrap());
    assert_eq!(store.pending_records(&routes[0].route, due, usize::MAX).await.unwrap(), found);
}

#[tokio::test]
async fn a_match_on_a_produce_error_needs_no_new_arm() {
    use ProduceError::*;

    let server = start().await;
    let topic = server.broker().own_topic(MQTT_STATE_TOPIC, &[]).await.unwrap();
    let error = topic.check_writable().unwrap_err();
    match error {
        Internal => assert_eq!(error.to_string(), "internal topics cannot be written to"),
        Batch(_)
        | View(_)
        | ViewMissing
        | CopyToOrdered
        | TooLargeForTwin { .. }
        | UnknownPartition(_)
        | SchedulesFull
        | Unvalidated
        | Transaction(_) => panic!("{error}"),
    }
}

/// The compiler makes these checks.
#[test]
fn variants_and_fields_keep_their_types() {
    use QueueError::*;

    let _ = |(NotHeld(_) | NoGroup | NoMemory | LanesFull | Unreadable | Outdated | Read(_) | Store(_))| ();
    let _: fn(&Broker) -> &Budget = Broker::queue_memory;
    let _: (streams::Tasks, streams::InternalTopics) = (BTreeMap::new(), BTreeMap::new());
    let _: fn(streams::Accepted) -> Option<BTreeMap<_, _>> = |it| it.endpoints;
    let _: fn(streams::Description) -> BTreeMap<_, _> = |it| it.partitions;
    let _: fn(streams::EndpointPartitions) -> [BTreeMap<_, _>; 2] = |it| [it.active, it.standby];
    let _: fn(streams::Heartbeat) -> Option<BTreeMap<_, _>> = |it| it.tags;
    let _: fn(streams::InternalTopic) -> BTreeMap<_, _> = |it| it.settings;
    let _: fn(streams::Member) -> [BTreeMap<_, _>; 2] = |it| [it.offsets, it.end_offsets];
    let _: fn(streams::MemberRow) -> BTreeMap<_, _> = |it| it.tags;
    let _: fn(streams::Subtopology) -> [BTreeSet<_>; 2] = |it| [it.sources, it.repartition_sinks];
    let _: fn(streams::Subtopology) -> BTreeSet<BTreeSet<_>> = |it| it.copartitioned;
}
