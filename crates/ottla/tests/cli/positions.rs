//! The commands for groups treat a position like a commit.

use ottla_protocol::messages::{
    consumer_group_heartbeat::ConsumerGroupHeartbeatRequest,
    fetch::{FetchPartition, FetchRequest, FetchTopic},
    list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
    offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic},
};
use ottla_testing_internal::TestBroker;

use super::shell::Shell;

const LAG: &str = "ottla group list -o plain | cut -f5";

/// The group `g` has committed in topic `a`. In `quiet`, it has only the position 2, and the records 3 to 5 wait there.
fn start() -> (TestBroker, Shell) {
    let broker = TestBroker::start(&[]);
    let shell = Shell::new(broker.address());
    let mut member = broker.client();
    shell.check(
        "for t in a quiet; do ottla topic create $t -p 1; done >/dev/null; seq 2 | ottla produce quiet -q",
        "",
    );
    shell.check("ottla group reset-offsets g -t a --to 0 -y &>/dev/null", "");
    let joining = ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["quiet".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    member.call(1, &joining);
    let topic =
        OffsetFetchRequestTopic { name: "quiet".into(), partition_indexes: vec![0], ..Default::default() };
    member.call(
        7,
        &OffsetFetchRequest { group_id: "g".into(), topics: Some(vec![topic]), ..Default::default() },
    );
    let partitions = vec![ListOffsetsPartition { timestamp: -1, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: "quiet".into(), partitions, ..Default::default() }];
    member.call(7, &ListOffsetsRequest { replica_id: -1, topics, ..Default::default() });
    let partitions = vec![FetchPartition { fetch_offset: 2, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "quiet".into(), partitions, ..Default::default() }];
    member.call(12, &FetchRequest { topics, ..Default::default() });
    shell.check(&format!("seq 3 5 | ottla produce quiet -q; eventually '{LAG} | grep -x 3'; {LAG}"), "3");
    member.call(1, &ConsumerGroupHeartbeatRequest { member_epoch: -1, ..joining });
    (broker, shell)
}

#[test]
fn a_position_wins_over_the_end() {
    let (_broker, shell) = start();
    shell.check("ottla consume quiet -g g --from end -n 3 2>/dev/null", "3\n4\n5");
}

#[test]
fn a_reset_of_all_topics_moves_a_position() {
    let (_broker, shell) = start();
    shell.check(
        "ottla group reset-offsets g --to end -y -o plain 2>/dev/null",
        "a\t0\t0\t0\t0\nquiet\t0\t5\t2\t0",
    );
}

#[test]
fn a_position_can_be_deleted() {
    let (_broker, shell) = start();
    shell.check(
        &format!("ottla group delete-offsets g -t quiet -y; {LAG}"),
        "Deleted the offset of quiet:0.\n0",
    );
}
