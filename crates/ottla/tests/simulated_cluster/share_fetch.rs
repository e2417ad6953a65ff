//! A share group whose records come from the bucket.

use std::time::Duration;

use ottla_engine::settings::{SettingChange, SettingChanges};
use ottla_protocol::messages::{
    share_fetch::{FetchPartition, FetchTopic, ShareFetchRequest},
    share_group_heartbeat::ShareGroupHeartbeatRequest,
};
use ottla_simulator::simulate;
use ottla_storage::SHARDS;
use ottla_storage_cluster::Options;
use serde_json::json;

use super::site::{Site, until};

const PARTITIONS: i32 = 6;

/// Otherwise the locks of the first records would expire before the member has them.
#[test]
fn a_fetch_with_records_does_not_wait_for_the_downloads_of_all_partitions() {
    simulate(1, |_| {
        let site = Site::new();
        let [first] = site.start();
        assert_eq!(
            first.call("POST", "/api/v1/topics", &json!({"name": "t", "partitions": PARTITIONS})).0,
            201
        );
        for partition in 0..PARTITIONS {
            // A smaller record would be in the database.
            let records = json!({"records": [{"partition": partition, "value": "x".repeat(100_000)}]});
            assert_eq!(first.call("POST", "/api/v1/topics/t/records", &records).0, 200);
        }
        let earliest = vec![("share.auto.offset.reset".into(), SettingChange::Set("earliest".into()))];
        site.runtime
            .block_on(first.kafka.broker().controller().alter_group(
                "q",
                SettingChanges::Some(earliest),
                false,
            ))
            .unwrap();
        drop(first);

        let second = site.join(2, &[], Options::new);
        until(|| second.shards() == SHARDS);
        second.host.set_object_delay(Duration::from_millis(600));
        let mut client = second.kafka.client();
        let join = ShareGroupHeartbeatRequest {
            group_id: "q".into(),
            member_id: "m".into(),
            subscribed_topic_names: Some(vec!["t".into()]),
            ..Default::default()
        };
        let topic_id = client.call(1, &join).assignment.unwrap().topic_partitions[0].topic_id;
        let served = [0, 1, 2, 3, 4, 5].map(|share_session_epoch| {
            let partitions = (0..PARTITIONS)
                .map(|partition_index| FetchPartition { partition_index, ..Default::default() });
            let request = ShareFetchRequest {
                group_id: Some("q".into()),
                member_id: Some("m".into()),
                share_session_epoch,
                max_records: 500,
                topics: vec![FetchTopic { topic_id, partitions: partitions.collect(), ..Default::default() }],
                ..Default::default()
            };
            let partitions = client.call(2, &request).responses.into_iter().flat_map(|it| it.partitions);
            Vec::from_iter(
                partitions.filter(|it| !it.acquired_records.is_empty()).map(|it| it.partition_index),
            )
        });
        assert!(served.iter().all(|it| it.len() <= 2), "{served:?}");
        assert_eq!(served.concat(), Vec::from_iter(0..PARTITIONS));
    });
}
