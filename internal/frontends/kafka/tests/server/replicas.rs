//! ElectLeaders, AlterPartitionReassignments and ListPartitionReassignments, in all versions: what admin clients
//! ask about replicas.

use ottla_protocol::{
    ErrorCode, Message,
    messages::{
        alter_partition_reassignments::{
            AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
        },
        elect_leaders::{ElectLeadersRequest, TopicPartitions},
        list_partition_reassignments::ListPartitionReassignmentsRequest,
    },
};
use ottla_testing_internal::TestBroker;

use crate::support::create;

#[test]
fn no_partition_needs_another_leader() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    create(&mut client, "a", 1);
    for version in ElectLeadersRequest::VERSIONS {
        let all = client.call(version, &ElectLeadersRequest { topic_partitions: None, ..Default::default() });
        assert_eq!((all.error_code, all.replica_election_results.len()), (ErrorCode::NONE, 0));
        let topic =
            TopicPartitions { topic: "a".into(), partitions: vec![0, 1], ..TopicPartitions::default() };
        let request = ElectLeadersRequest { topic_partitions: Some(vec![topic]), ..Default::default() };
        let answer = client.call(version, &request);
        let partitions = &answer.replica_election_results[0].partition_result;
        let codes: Vec<_> = partitions.iter().map(|it| (it.partition_id, it.error_code)).collect();
        let expected = [(0, ErrorCode::ELECTION_NOT_NEEDED), (1, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)];
        assert_eq!(codes, expected);
    }
}

#[test]
fn partitions_stay_on_this_broker() {
    let broker = TestBroker::start(&["node.id=3"]);
    let mut client = broker.client();
    create(&mut client, "a", 1);
    for version in AlterPartitionReassignmentsRequest::VERSIONS {
        for (partition_index, replicas, expected) in [
            (0, Some(vec![3]), ErrorCode::NONE),
            (0, Some(vec![4]), ErrorCode::INVALID_REPLICA_ASSIGNMENT),
            (0, Some(vec![3, 3]), ErrorCode::INVALID_REPLICA_ASSIGNMENT),
            (0, Some(vec![]), ErrorCode::INVALID_REPLICA_ASSIGNMENT),
            (0, None, ErrorCode::NO_REASSIGNMENT_IN_PROGRESS),
            (1, Some(vec![3]), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        ] {
            let partition =
                ReassignablePartition { partition_index, replicas, ..ReassignablePartition::default() };
            let topic = ReassignableTopic {
                name: "a".into(),
                partitions: vec![partition.clone()],
                ..ReassignableTopic::default()
            };
            let request = AlterPartitionReassignmentsRequest { topics: vec![topic], ..Default::default() };
            let answer = client.call(version, &request);
            assert_eq!(answer.responses[0].partitions[0].error_code, expected, "{partition:?}");
            assert_eq!(answer.responses[0].partitions[0].error_message.is_none(), expected.is_none());
        }
    }
    let moving = client.call(0, &ListPartitionReassignmentsRequest::default());
    assert_eq!((moving.error_code, moving.topics.len()), (ErrorCode::NONE, 0));
}
