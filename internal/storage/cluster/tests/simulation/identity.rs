//! Restored dumps at the original's address, which serve but delete nothing.

use ottla_records::Offset;
use ottla_storage::{Storage, TopicRow};
use ottla_storage_cluster::Options;
use ottla_storage_sim::SimCluster;
use ottla_testing_internal::within;
use tokio::time::sleep;

use super::{
    broker::{Broker, LARGE, batch, cluster, options, seconds},
    copies::permission,
};

const UNCONFIRMED: &str = "takeover-unconfirmed";

/// A cluster with one object, and its broker.
async fn production() -> (SimCluster, TopicRow, Broker) {
    let (cluster, topic) = cluster(1).await;
    let broker = Broker::start(&cluster, &topic, options(1)).await;
    broker.write(topic.logs[0], batch(1, LARGE)).await.unwrap();
    sleep(seconds(3)).await;
    (cluster, topic, broker)
}

/// Deletes the first record. Returns whether the bucket loses objects.
async fn deletes(cluster: &SimCluster, topic: &TopicRow, broker: &Broker) -> bool {
    let log = topic.logs[0];
    let before = cluster.keys();
    assert_eq!(broker.numbers(log).await, [1]);
    broker.storage.delete_records(&broker.logs[&log], Offset(1)).await.unwrap();
    let is_deleted = within(seconds(90), async || before.iter().any(|it| !cluster.keys().contains(it))).await;
    assert_eq!(code(broker).is_none(), is_deleted, "a condition reports it if objects stay");
    is_deleted
}

pub fn code(broker: &Broker) -> Option<String> {
    let case = broker.storage.conditions().unwrap().cases(UNCONFIRMED).pop()?;
    Some(case.detail.split_once("--all-brokers cluster.bucket.takeover=").unwrap().1.into())
}

#[tokio::test(start_paused = true)]
async fn a_dump_at_the_same_address_leaves_the_records_of_a_stopped_original() {
    for is_complete in [false, true] {
        let (cluster, topic, original) = production().await;
        let early = cluster.dump();
        original.storage.close().await.unwrap();
        let dump = if is_complete { cluster.dump() } else { early };
        let stopped = cluster.backup();
        cluster.restore(dump);
        let staging = Broker::start(&cluster, &topic, options(1)).await;
        assert!(!deletes(&cluster, &topic, &staging).await);
        staging.write(topic.logs[0], batch(2, LARGE)).await.unwrap();
        staging.storage.close().await.unwrap();

        cluster.restore(stopped);
        let original = Broker::start(&cluster, &topic, options(1)).await;
        // It lacks the dump's mark, so its own takeover needs a confirmation too.
        original.await_conditions("database-restored takeover-unconfirmed").await;
        original.cluster().set_takeover_code(code(&original).as_deref());
        assert!(deletes(&cluster, &topic, &original).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_code_on_any_broker_confirms_one_database_for_good() {
    let (cluster, topic, original) = production().await;
    original.storage.close().await.unwrap();
    cluster.restore(cluster.dump());
    let first = Broker::start(&cluster, &topic, options(1)).await;
    assert!(!deletes(&cluster, &topic, &first).await);
    let confirming = Options { takeover_code: code(&first), ..options(2) };
    first.storage.close().await.unwrap();
    let first = Broker::start(&cluster, &topic, options(1)).await;
    first.await_conditions(UNCONFIRMED).await;

    let second = Broker::start(&cluster, &topic, confirming.clone()).await;
    second.storage.close().await.unwrap();
    first.await_conditions("").await;
    assert!(within(seconds(30), async || cluster.keys().is_empty()).await);
    first.storage.close().await.unwrap();

    cluster.restore(cluster.dump());
    Broker::start(&cluster, &topic, confirming).await.await_conditions(UNCONFIRMED).await;
}

#[tokio::test(start_paused = true)]
async fn a_complete_standby_needs_nobody_and_a_permitted_dump_no_second_code() {
    let (cluster, topic, broker) = production().await;
    broker.host.kill();
    cluster.restore(cluster.backup());
    assert!(deletes(&cluster, &topic, &Broker::start(&cluster, &topic, options(1)).await).await);

    let (cluster, topic, broker) = production().await;
    broker.storage.close().await.unwrap();
    let moved = cluster.with_database(cluster.dump());
    let broker = Broker::start(&moved, &topic, permission(&moved, options(1)).await).await;
    assert!(deletes(&moved, &topic, &broker).await);
}

#[tokio::test(start_paused = true)]
async fn the_tables_of_an_older_release_delete_only_if_the_bucket_knows_them() {
    for (is_dump, has_owner) in [(false, true), (true, true), (false, false)] {
        let (cluster, topic, broker) = production().await;
        broker.storage.close().await.unwrap();
        cluster.drop_identity();
        cluster.restore(if is_dump { cluster.dump() } else { cluster.backup() });
        if !has_owner {
            cluster.replace_object("owner", None).unwrap();
        }
        // The traces of the first start prove nothing.
        Broker::start(&cluster, &topic, options(1)).await.storage.close().await.unwrap();
        let broker = Broker::start(&cluster, &topic, options(1)).await;
        assert_eq!(deletes(&cluster, &topic, &broker).await, has_owner && !is_dump);
    }
}

#[tokio::test(start_paused = true)]
async fn a_running_broker_of_an_older_release_vouches_for_its_database() {
    let (cluster, topic, older) = production().await;
    cluster.drop_identity();
    cluster.replace_object("owner", None).unwrap();
    let upgraded = Broker::start(&cluster, &topic, options(2)).await;
    older.storage.close().await.unwrap();
    sleep(seconds(3)).await;
    assert!(deletes(&cluster, &topic, &upgraded).await);
}
