//! Retention waits for a share group on each broker of a cluster.

use std::{thread, time::Duration};

use ottla_protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use ottla_simulator::simulate;
use ottla_storage::SHARDS;
use ottla_storage_cluster::Options;
use serde_json::{Value, json};

use super::{
    http_admin::get,
    site::{Site, until},
};

#[test]
fn jobs_outlast_a_takeover_until_their_group_is_deleted() {
    simulate(1, |_| {
        let site = Site::new();
        let options = |node| Options { retention_interval: Duration::from_millis(100), ..Options::new(node) };
        let [one, other] = [1, 2].map(|id| site.join(id, &["log.retention.check.interval.ms=1000"], options));
        until(|| one.shards() == SHARDS / 2 && other.shards() == SHARDS / 2);
        let settings = json!({"retention.ms": "1", "retention.wait.for.queues": "true"});
        let created =
            one.call("POST", "/api/v1/topics", &json!({"name": "t", "partitions": 2, "settings": settings}));
        assert_eq!(created.0, 201, "{created:?}");
        until(|| other.kafka.broker().topics().named("t").is_some());
        let start = |partition_index| AlterShareGroupOffsetsRequestPartition {
            partition_index,
            ..Default::default()
        };
        let partitions = vec![start(0), start(1)];
        let topics = vec![AlterShareGroupOffsetsRequestTopic {
            topic_name: "t".into(),
            partitions,
            ..Default::default()
        }];
        let request = AlterShareGroupOffsetsRequest { group_id: "q".into(), topics, ..Default::default() };
        let coordinator = if one.kafka.broker().ownership().coordinates("q") { &one } else { &other };
        coordinator.kafka.client().call(0, &request);
        let records = json!({"records": [{"partition": 0, "value": "a"}, {"partition": 1, "value": "b"}]});
        assert_eq!(one.call("POST", "/api/v1/topics/t/records", &records).0, 200);
        let progress = site.runtime.block_on(one.kafka.broker().queues().progress_from_leaders("q")).unwrap();
        assert_eq!(Vec::from_iter(progress.iter().map(|it| (it.lag, it.in_flight))), [(Some(1), Some(0)); 2]);

        drop(one);
        until(|| other.shards() == SHARDS);
        thread::park_timeout(Duration::from_secs(10));
        assert_eq!(get(&other, "topics/t")["records"], 2);
        assert_eq!(other.call("DELETE", "/api/v1/groups/q", &Value::Null).0, 200);
        until(|| get(&other, "topics/t")["records"] == 0);
    });
}
