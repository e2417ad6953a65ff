//! DescribeTopicPartitions, version 0.

use ottla_protocol::{
    ErrorCode,
    messages::describe_topic_partitions::{Cursor, DescribeTopicPartitionsRequest, TopicRequest},
};
use ottla_testing_internal::{TestBroker, TestClient};

use crate::support::create;

/// The topics and partitions of each page.
fn pages(client: &mut TestClient, names: &[&str], limit: i32) -> Vec<Vec<(String, Vec<i32>)>> {
    let topic = |name: &&str| TopicRequest { name: (*name).into(), ..TopicRequest::default() };
    let mut request = DescribeTopicPartitionsRequest {
        topics: names.iter().map(topic).collect(),
        response_partition_limit: limit,
        ..DescribeTopicPartitionsRequest::default()
    };
    let mut pages = Vec::new();
    loop {
        let answer = client.call(0, &request);
        let page = answer.topics.iter().map(|topic| {
            assert_eq!(topic.error_code, ErrorCode::NONE);
            let name = topic.name.as_ref().unwrap().to_string();
            (name, topic.partitions.iter().map(|it| it.partition_index).collect())
        });
        pages.push(page.collect());
        let Some(next) = answer.next_cursor else { return pages };
        request.cursor = Some(next);
    }
}

#[test]
fn topics_come_in_pages() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    for (name, partitions) in [("b", 3), ("a", 2), ("c", 1)] {
        create(&mut client, name, partitions);
    }
    let topic = |name: &str, partitions: &[i32]| (name.to_owned(), partitions.to_vec());
    let asked = ["c", "a", "b", "a"];
    assert_eq!(
        pages(&mut client, &asked, 2000),
        [vec![topic("a", &[0, 1]), topic("b", &[0, 1, 2]), topic("c", &[0])]]
    );
    assert_eq!(
        pages(&mut client, &asked, 3),
        [vec![topic("a", &[0, 1]), topic("b", &[0])], vec![topic("b", &[1, 2]), topic("c", &[0])]]
    );
    assert_eq!(
        pages(&mut client, &asked, 2),
        [vec![topic("a", &[0, 1])], vec![topic("b", &[0, 1])], vec![topic("b", &[2]), topic("c", &[0])]]
    );
    let all = pages(&mut client, &[], 1);
    assert_eq!(all.iter().flatten().filter(|(name, _)| !name.starts_with("__")).count(), 6);
}

#[test]
fn errors_and_brokers_are_described() {
    let broker = TestBroker::start(&["node.id=3"]);
    let mut client = broker.client();
    let created = create(&mut client, "a", 1);
    let topic = |name: &str| TopicRequest { name: name.into(), ..TopicRequest::default() };
    let request = DescribeTopicPartitionsRequest {
        topics: ["a", "none", "not valid"].map(topic).to_vec(),
        ..DescribeTopicPartitionsRequest::default()
    };
    let answer = client.call(0, &request);
    let codes: Vec<_> = answer.topics.iter().map(|topic| topic.error_code).collect();
    let expected =
        [ErrorCode::NONE, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::INVALID_TOPIC_EXCEPTION];
    assert_eq!(codes, expected);
    assert_eq!(answer.topics[0].topic_id, created.id);
    let partition = &answer.topics[0].partitions[0];
    assert_eq!(
        (partition.leader_id, &partition.replica_nodes[..], &partition.isr_nodes[..]),
        (3, &[3][..], &[3][..])
    );
    for (name, partition_index) in [("unlisted", 0), ("a", -1)] {
        let cursor = Some(Cursor { topic_name: name.into(), partition_index, ..Cursor::default() });
        let answer = client.call(0, &DescribeTopicPartitionsRequest { cursor, ..request.clone() });
        let codes: Vec<_> = answer.topics.iter().map(|topic| topic.error_code).collect();
        assert_eq!(codes, [ErrorCode::INVALID_REQUEST; 3]);
    }
    // A topic that was deleted between two pages is reported, and the next one follows.
    let cursor = Cursor { topic_name: "none".into(), partition_index: 7, ..Cursor::default() };
    let answer = client.call(0, &DescribeTopicPartitionsRequest { cursor: Some(cursor), ..request });
    assert_eq!(answer.topics.len(), 2);
}
