//! The broker's help for a transactional producer of librdkafka that waits for a departed coordinator.

use std::{thread, time::Duration};

use ottla_protocol::messages::{
    add_offsets_to_txn::AddOffsetsToTxnRequest, add_partitions_to_txn::AddPartitionsToTxnRequest,
    api_versions::ApiVersionsRequest, end_txn::EndTxnRequest, metadata::MetadataRequest,
};
use ottla_simulator::simulate;

use super::site::Site;

#[test]
fn only_librdkafka_loses_a_connection_that_is_silent_between_its_offsets_and_its_commit() {
    simulate(1, |_| {
        let site = Site::new();
        let [member] = site.start();
        for (library, ends, seconds, is_closed) in [
            ("librdkafka", false, 11, true),
            ("confluent-kafka-python", false, 11, true),
            ("librdkafka", false, 9, false),
            ("librdkafka", true, 60, false),
            ("apache-kafka-java", false, 60, false),
        ] {
            let mut client = member.kafka.client();
            let client_software_name = library.into();
            let client_software_version = "2.16.0".into();
            let names =
                ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() };
            client.call(3, &names);
            client.call(0, &AddOffsetsToTxnRequest::default());
            client.call(0, &AddPartitionsToTxnRequest::default());
            if ends {
                client.call(1, &EndTxnRequest::default());
            }
            thread::park_timeout(Duration::from_secs(seconds));
            let answer = client.try_call(12, &MetadataRequest::default());
            assert_eq!(answer.is_err(), is_closed, "{library} after {seconds} s");
        }
    });
}
