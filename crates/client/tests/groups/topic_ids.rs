//! Commits to a broker that takes them by topic id.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use ottla_client::{
    ErrorKind, Kafka, block_on,
    config::OffsetReset,
    consumer::{Ack, ConsumerHandle, StartAt},
};
use ottla_testing_internal::{TestBroker, eventually};

use super::{Mode, TestGroup, next};

const COMMITS: i64 = 50;

/// The number of requests with which a client prepares a commit.
fn lookups(broker: &TestBroker) -> i64 {
    let mut stream = TcpStream::connect(broker.http_address()).unwrap();
    let mut text = String::new();
    stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
    stream.read_to_string(&mut text).unwrap();
    let count = |api| {
        let name = format!("ottla_requests_total{{api=\"{api}\"}} ");
        text.lines().find_map(|line| line.strip_prefix(&name)).map(|it| it.parse::<i64>().unwrap())
    };
    count("Metadata").expect(&text) + count("FindCoordinator").unwrap_or(0)
}

#[test]
fn a_commit_is_one_request_and_reaches_no_successor_of_its_topic() {
    for is_member in [true, false] {
        let broker = TestBroker::start(&["http.listen=127.0.0.1:0"]);
        let kafka = Kafka::builder([broker.address().to_string()]).build().unwrap();
        let group = TestGroup { kafka, name: "orders".into(), mode: Mode::Eager, _broker: None };
        group.create("orders", 1);
        group.produce(0, 100);
        // The reader has a client of its own, and does not fetch. So only a commit can find the new topic.
        let builder = Kafka::builder([broker.address().to_string()]).build().unwrap().consumer();
        let builder = builder.group_id("orders").auto_commit(false).offset_reset(OffsetReset::Earliest);
        let check = |handle: ConsumerHandle| {
            let commit = |offset| block_on(handle.commit_offsets([("orders", 0, offset)]));
            handle.pause("orders", 0).unwrap();
            let before = lookups(&broker);
            (1..=COMMITS).for_each(|offset| commit(offset).unwrap());
            let lookups = lookups(&broker) - before;
            assert!(lookups < COMMITS / 5, "{lookups} lookups");
            assert_eq!(group.committed(0), COMMITS);

            block_on(group.kafka.admin().delete_topics(["orders"])).unwrap().remove(0).1.unwrap();
            group.create("orders", 1);
            let kind = commit(COMMITS + 1).unwrap_err().kind();
            assert!(matches!(kind, ErrorKind::UnknownTopic | ErrorKind::Fenced), "{kind:?}");
            assert_eq!(group.committed(0), 0);
        };
        if is_member {
            let mut member = builder.subscribe(["orders"]).unwrap();
            let old = next(&mut member);
            check(member.handle());
            assert!(eventually(|| old.ack() == Ack::Revoked));
        } else {
            let mut consumer = builder.build().unwrap();
            consumer.assign([("orders", 0, StartAt::Earliest)]);
            block_on(consumer.recv()).unwrap();
            check(consumer.handle());
        }
    }
}
