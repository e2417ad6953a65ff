//! The statements for plans and traffic.

use ottla_storage::{Shard, TopicStore};
use ottla_storage_cluster::meta::StoredPlan;
use ottla_storage_memory::conformance::topic;

use super::site::Site;

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_plan_replaces_only_its_predecessor_and_only_living_brokers_report() {
    let site = Site::new();
    let (first, second) = (site.join(1).await, site.join(2).await);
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
