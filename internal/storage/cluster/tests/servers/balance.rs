//! The statements for plans and traffic, and the shards of new logs.

use ottla_conformance::topic;
use ottla_records::LogId;
use ottla_storage::{NewTopic, Shard, TopicStore};
use ottla_storage_cluster::meta::StoredPlan;

use super::site::Site;

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_plan_replaces_only_its_predecessor_and_only_living_brokers_report() {
    let site = Site::new();
    let first = site.join(1).await;
    let second = site.join(2).await;
    for (version, bytes) in [(0, "one"), (1, "two"), (2, "")] {
        assert!(first.meta.store_plan(version, bytes.into()).await.unwrap());
        assert!(!second.meta.store_plan(version, "late".into()).await.unwrap());
        // The second roster has the plan from memory.
        for _ in 0..2 {
            assert_eq!(
                second.meta.roster().await.unwrap().plan,
                StoredPlan { version: version + 1, bytes: bytes.into() }
            );
        }
    }

    let mut logs = second.stores.create(topic(1, 3)).await.unwrap().logs;
    logs.extend(first.stores.add_partitions(topic(1, 3).id, 5).await.unwrap().unwrap());
    let partitions = first.meta.partitions().await.unwrap();
    assert_eq!(Vec::from_iter(logs.iter().map(|log| partitions[Shard::of_log(*log).index()])), [1; 5]);

    for (member, report) in [(&first, "old"), (&first, "new"), (&second, "dead")] {
        member.meta.report_traffic(report.into()).await.unwrap();
    }
    let dead = &first.meta.roster().await.unwrap().brokers[1];
    assert!(first.meta.fence(dead.incarnation, dead.heartbeat).await.unwrap());
    assert_eq!(first.meta.traffic().await.unwrap(), ["new"]);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_topic_that_is_created_again_has_no_lower_epoch() {
    let site = Site::new();
    let member = site.join(1).await;
    let observer = site.observer().await;
    let stores = &member.stores;
    let again = |number, partitions| NewTopic { name: "t".into(), ..topic(number, partitions) };
    let shards = |logs: &[LogId]| Vec::from_iter(logs.iter().map(|log| Shard::of_log(*log).index()));
    let mut lives = Vec::new();
    for (number, created, grown) in [(1, 3, 4), (2, 1, 2), (3, 2, 4)] {
        let mut row = stores.create(again(number, created)).await.unwrap();
        row.logs.extend(stores.add_partitions(row.id, grown).await.unwrap().unwrap());
        assert!(stores.mark_deleting(row.id).await.unwrap());
        member.meta.purge().await.unwrap();
        lives.push(shards(&row.logs));
    }
    assert_eq!([&lives[1][..], &lives[2]], [&lives[0][..2], &lives[0]]);

    let highest = lives[0][2];
    observer.sql(&format!("UPDATE shard SET epoch = 7 WHERE id = {highest}")).await;
    let with =
        |name: &str, value: &str, new| NewTopic { settings: [(name.into(), value.into())].into(), ..new };
    let ordered = with("order.view", "topic-5", again(4, 3));
    let view = with("order.topic", "t", topic(5, 1));
    let [ordered, view] = stores.create_ordered(ordered, view).await.unwrap();
    assert_eq!(shards(&[ordered.logs, view.logs].concat()), [highest; 4]);

    observer.sql("UPDATE former_topic SET deleted_at = deleted_at - interval '2 days'").await;
    member.meta.purge().await.unwrap();
    assert_eq!(observer.sql("SELECT count(*) FROM former_topic").await, "0");
}
