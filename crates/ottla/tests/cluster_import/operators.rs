//! Tests default node ids, the metrics of the bucket, and the findings for an operator.

use ottla_client::{Record, admin::NewTopic, block_on};
use ottla_protocol::messages::metadata::MetadataRequest;
use ottla_testing_internal::eventually;
use serde_json::Value;

use super::site::{Site, connect, metric};
use crate::serve::produce;

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn brokers_take_free_ids_and_show_their_bucket_and_their_slow_producers() {
    let site = Site::new();
    let brokers = [(); 2].map(|()| site.start_one(&["--set", "default.replication.factor=1"]));
    assert!(eventually(|| brokers.iter().all(|web| metric(web, "ottla_cluster_shards") == Some(512))));
    let kafka = connect(&brokers[0].broker);
    block_on(async {
        kafka.admin().create_topics([NewTopic::new("a")]).await.unwrap().remove(0).1.unwrap();
        let producer = kafka.producer().build().unwrap();
        producer.send(Record::new("a").value(vec![7; 100_000])).await.unwrap();
    });
    let metadata =
        brokers[0].broker.client().call(9, &MetadataRequest { topics: None, ..MetadataRequest::default() });
    assert_eq!(Vec::from_iter(metadata.brokers.iter().map(|it| it.node_id)), [0, 1]);
    let partition = &metadata.topics.iter().find(|it| !it.is_internal).unwrap().partitions[0];
    assert_eq!(partition.replica_nodes.len(), 1);
    let leader = &brokers[partition.leader_id as usize];
    assert!(metric(leader, r#"ottla_bucket_requests_total{operation="put"}"#) >= Some(1));
    assert_eq!(metric(leader, "ottla_bucket_failing"), Some(0));

    let mut client = leader.broker.client();
    let request = produce("a", &[&"x".repeat(16_000)]);
    assert!(eventually(|| {
        let sent = [(); 5].map(|()| client.send(9, &request));
        sent.into_iter().for_each(|id| drop(client.receive(id)));
        leader.get("/api/v1/findings").to_string().contains("batch.size=1048576 and linger.ms=100")
    }));

    // The servers of the tests run without fsync.
    let report = site.run(&["doctor", "-o", "json", "-b", &leader.broker.addresses[0].to_string()], 6);
    let report: Value = serde_json::from_str(&report).unwrap();
    let check =
        |name: &str| report["checks"].as_array().unwrap().iter().find(|it| it["name"] == name).unwrap();
    assert_eq!(
        [&check("database")["findings"][0]["code"], &check("bucket")["status"]],
        ["database-not-durable", "ok"],
        "{report}"
    );
}
