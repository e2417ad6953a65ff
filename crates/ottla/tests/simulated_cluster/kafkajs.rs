//! The requests of KafkaJS during an outage of the database.

use std::{thread, time::Duration};

use ottla_protocol::{
    ErrorCode,
    messages::{
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        find_coordinator::FindCoordinatorRequest,
        metadata::MetadataRequest,
    },
};
use ottla_simulator::simulate;

use super::site::{Site, until};

#[test]
fn a_broker_without_its_database_keeps_the_connections_that_kafkajs_needs() {
    simulate(1, |_| {
        let site = Site::new();
        let [member] = site.start();
        member.host.set_reaches_database(false);
        until(|| member.cluster().view().is_outdated);

        let topic = FetchTopic {
            topic: "any".into(),
            partitions: vec![FetchPartition::default()],
            ..Default::default()
        };
        let fetch = FetchRequest { topics: vec![topic], ..Default::default() };
        let find = FindCoordinatorRequest { key: "group".into(), ..Default::default() };
        let mut client = member.kafka.client();
        assert_eq!(
            client.call(11, &fetch).responses[0].partitions[0].error_code,
            ErrorCode::NOT_LEADER_OR_FOLLOWER
        );
        let _ = client.send(6, &MetadataRequest::default());
        client.expect_close();
        assert!(member.kafka.client().try_call(12, &fetch).is_err());
        let mut client = member.kafka.client();
        let _ = client.send(2, &find);
        client.expect_close();

        let mut client = member.kafka.client();
        let waiting = client.send(2, &find);
        thread::park_timeout(Duration::from_secs(1));
        member.host.set_reaches_database(true);
        assert_eq!(client.receive(waiting).node_id, 1);
    });
}
