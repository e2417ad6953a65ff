//! A share group whose records come from the bucket, or from several brokers.

use std::{thread, time::Duration};

use ottla_engine::settings::{SettingChange, SettingChanges};
use ottla_protocol::{
    Uuid,
    messages::{
        share_fetch::{AcknowledgementBatch, FetchPartition, FetchTopic, ShareFetchRequest},
        share_group_heartbeat::ShareGroupHeartbeatRequest,
    },
};
use ottla_simulator::simulate;
use ottla_storage::SHARDS;
use ottla_testing_internal::TestClient;
use serde_json::json;

use super::{
    bucket_rounds::cold_broker,
    site::{Member, Site, until},
};

const PARTITIONS: i32 = 40;

/// Otherwise the locks of the first records would expire before the member has them.
#[test]
fn a_fetch_downloads_several_partitions_together_but_does_not_wait_for_all() {
    simulate(1, |_| {
        let site = Site::new();
        let second = cold_broker(&site, PARTITIONS, Duration::from_millis(600));
        let earliest = vec![("share.auto.offset.reset".into(), SettingChange::Set("earliest".into()))];
        site.runtime
            .block_on(second.kafka.broker().controller().alter_group(
                "q",
                SettingChanges::Some(earliest),
                false,
            ))
            .unwrap();
        let mut client = second.kafka.client();
        let join = ShareGroupHeartbeatRequest {
            group_id: "q".into(),
            member_id: "m".into(),
            subscribed_topic_names: Some(vec!["a".into()]),
            ..Default::default()
        };
        let topic_id = client.call(1, &join).assignment.unwrap().topic_partitions[0].topic_id;
        let served = [0, 1, 2].map(|share_session_epoch| {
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
        assert!((16..PARTITIONS as usize).contains(&served[0].len()), "{served:?}");
        assert_eq!(served.concat(), Vec::from_iter(0..PARTITIONS));
    });
}

/// The session of the member `m` with one broker, for one partition of `t`.
struct Session {
    client: TestClient,
    topic_id: Uuid,
    partition_index: i32,
    epoch: i32,
}

impl Session {
    fn open(member: &Member) -> Self {
        let broker = member.kafka.broker();
        let topic = broker.topics().named("t").unwrap().clone();
        let led = topic.partitions.iter().position(|log| broker.ownership().leads(log)).unwrap();
        Self {
            client: member.kafka.client(),
            topic_id: topic.id.0.into(),
            partition_index: led as i32,
            epoch: 0,
        }
    }

    /// Accepts a job, and returns the offset and the delivery count of the next one.
    fn fetch(&mut self, accepted: Option<i64>) -> Option<(i64, i16)> {
        thread::park_timeout(Duration::from_millis(200));
        let accept = |offset| AcknowledgementBatch {
            first_offset: offset,
            last_offset: offset,
            acknowledge_types: vec![1],
            ..Default::default()
        };
        let partitions = vec![FetchPartition {
            partition_index: self.partition_index,
            acknowledgement_batches: accepted.into_iter().map(accept).collect(),
            ..Default::default()
        }];
        let request = ShareFetchRequest {
            group_id: Some("q".into()),
            member_id: Some("m".into()),
            share_session_epoch: self.epoch,
            max_records: 1,
            share_acquire_mode: 1,
            topics: vec![FetchTopic { topic_id: self.topic_id, partitions, ..Default::default() }],
            ..Default::default()
        };
        self.epoch += 1;
        let partitions = self.client.call(2, &request).responses.into_iter().flat_map(|it| it.partitions);
        partitions.flat_map(|it| it.acquired_records).map(|it| (it.first_offset, it.delivery_count)).next()
    }
}

#[test]
fn after_a_crash_a_last_delivery_is_the_only_job_of_its_worker_in_the_whole_cluster() {
    simulate(1, |_| {
        let site = Site::new();
        let [one, other] = site.start();
        until(|| one.shards() == SHARDS / 2 && other.shards() == SHARDS / 2);
        assert_eq!(one.call("POST", "/api/v1/topics", &json!({"name": "t", "partitions": 8})).0, 201);
        let settings = [
            ("share.auto.offset.reset", "earliest"),
            ("share.work.queue.enable", "true"),
            ("share.delivery.count.limit", "2"),
        ];
        let changes = settings.map(|(name, value)| (name.into(), SettingChange::Set(value.into())));
        let altered =
            one.kafka.broker().controller().alter_group("q", SettingChanges::Some(changes.into()), false);
        site.runtime.block_on(altered).unwrap();
        until(|| other.kafka.broker().live_settings().queue_settings("q").is_work_queue);
        let records = Vec::from_iter((0..24).map(|job| json!({"partition": job % 8, "value": "a"})));
        assert_eq!(one.call("POST", "/api/v1/topics/t/records", &json!({"records": records})).0, 200);
        let join = ShareGroupHeartbeatRequest {
            group_id: "q".into(),
            member_id: "m".into(),
            subscribed_topic_names: Some(vec!["t".into()]),
            ..Default::default()
        };
        let coordinator = if one.kafka.broker().ownership().coordinates("q") { &one } else { &other };
        coordinator.kafka.client().call(1, &join);

        // The worker crashes with a job of each broker.
        assert_eq!([&one, &other].map(|it| Session::open(it).fetch(None)), [Some((0, 1)); 2]);
        let [mut first, mut second] = [&one, &other].map(Session::open);
        assert_eq!([second.fetch(None), first.fetch(None)], [Some((0, 2)), None]);
        // The first broker waits for the worker now, so the second one gives it no new job.
        assert_eq!(
            [second.fetch(Some(0)), first.fetch(None), second.fetch(None)],
            [None, Some((0, 2)), None]
        );
        assert_eq!([first.fetch(Some(0)), second.fetch(None)], [Some((1, 1)); 2]);
    });
}
