//! Which answers wait for the bucket.

use std::{thread, time::Duration};

use ottla_protocol::ErrorCode;
use ottla_simulator::simulate;
use ottla_testing_internal::SimBucket;

use super::{
    changes::{Kind, Member, committed},
    insist,
    node::{Addresses, Node},
    records::{Entry, Logs, MQTT, ORDERS, Producer, post, publish},
};
use crate::history::{
    connection::{Failure, Outcome},
    events::Isolation,
    requests::{LATEST, Protocol},
    run::Dice,
};

type Request<'a> = &'a (dyn Fn() -> Outcome + Sync);

fn with_owner(test: impl Fn(&Node, Addresses) + Sync) {
    simulate(1, |seed| {
        let node = Node::first(&SimBucket::new(seed), &Dice::new(seed));
        test(&node, node.addresses());
    });
}

/// Sends the requests one after the other, and checks that each succeeds only when the store takes writes again.
fn check_held(node: &Node, requests: &[Request<'_>], meanwhile: impl FnOnce()) {
    node.link.stall_writes(true);
    thread::scope(|scope| {
        let mut answers = Vec::new();
        for request in requests {
            answers.push(scope.spawn(request));
            thread::park_timeout(Duration::from_millis(500));
        }
        meanwhile();
        for (index, answer) in answers.iter().enumerate() {
            assert!(!answer.is_finished(), "request {index} has not waited");
        }
        node.link.stall_writes(false);
        answers.into_iter().for_each(|answer| answer.join().unwrap().unwrap());
    });
}

/// Sends the first batch of a producer, and returns its offset.
fn produce(at: Addresses, producer: &Producer) -> Outcome<i64> {
    at.connect()?.produce(&mut producer.who.clone(), &producer.next_batch(1))
}

fn read(at: Addresses) -> Logs {
    let mut logs = Logs::default();
    logs.read_on(at).unwrap();
    logs
}

#[test]
fn readers_and_the_answers_to_records_wait_for_the_bucket() {
    with_owner(|node, at| {
        let producer = Producer::new(at, 0, Protocol::Idempotent);
        let send = || produce(at, &producer).map(|offset| assert_eq!(offset, 0));
        let requests: [Request<'_>; 4] = [&send, &send, &|| post(at, "a"), &|| publish(at, "b")];
        check_held(node, &requests, || {
            assert!(read(at).of(ORDERS).is_empty());
            assert_eq!(at.connect().unwrap().list_offset(ORDERS, Isolation::Uncommitted, LATEST).unwrap(), 0);
        });
        let produced = Entry::Produced(producer.next_batch(1).records[0]);
        assert_eq!(read(at).of(ORDERS), [produced, Entry::Published("a".into())]);
    });
}

#[test]
fn a_change_and_its_repetition_wait_for_the_bucket() {
    with_owner(|node, at| {
        for kind in [Kind::Topic, Kind::Schema, Kind::User, Kind::Acl] {
            let create = || kind.set(at, "thing", true);
            check_held(node, &[&create, &create], || {});
        }
    });
}

#[test]
fn only_a_forward_commit_of_a_member_does_not_wait_for_the_bucket() {
    with_owner(|node, at| {
        let [first, backward, forward] =
            ["first", "backward", "forward"].map(|group| Member::join(at, group).unwrap());
        let tool = Member::tool("reset");
        backward.commit(at, 2).unwrap();
        forward.commit(at, 1).unwrap();
        tool.commit(at, 1).unwrap();
        // The second commit of `first` is a forward one, but the bucket has no lower one yet.
        let requests: [Request<'_>; 4] =
            [&|| first.commit(at, 1), &|| first.commit(at, 2), &|| backward.commit(at, 1), &|| {
                tool.commit(at, 2)
            }];
        check_held(node, &requests, || {
            forward.commit(at, 2).unwrap();
            assert_eq!(["forward", "backward"].map(|group| committed(at, group).unwrap()), [2, 1]);
        });
    });
}

#[test]
fn a_message_of_mqtt_outlasts_a_failed_upload_and_is_stored_once() {
    with_owner(|node, at| {
        check_held(node, &[&|| publish(at, "once")], || thread::park_timeout(Duration::from_millis(15_200)));
        assert_eq!(read(at).of(MQTT), [Entry::Published("once".into())]);
    });
}

#[test]
fn an_outage_confirms_no_change_but_the_repetition_of_a_copied_schema() {
    with_owner(|node, at| {
        Kind::Schema.set(at, "old", true).unwrap();
        node.link.set_down(true);
        for kind in [Kind::Topic, Kind::Topic, Kind::User] {
            let answer = kind.set(at, "new", true);
            assert!(
                matches!(answer, Err(Failure::Refused(ErrorCode::KAFKA_STORAGE_ERROR))),
                "{kind:?}: {answer:?}"
            );
        }
        Kind::Schema.set(at, "old", true).unwrap();
        Kind::Schema.set(at, "new", true).unwrap_err();
    });
}

#[test]
fn an_outage_refuses_a_record_before_it_is_appended() {
    with_owner(|node, at| {
        let [early, late] = [0, 1].map(|number| Producer::new(at, number, Protocol::Idempotent));
        node.link.set_down(true);
        // Its upload may be the one that shows the outage.
        produce(at, &early).unwrap_err();
        let refusal = produce(at, &late);
        assert!(matches!(refusal, Err(Failure::Refused(ErrorCode::KAFKA_STORAGE_ERROR))), "{refusal:?}");
        assert!(!node.broker.as_ref().unwrap().storage().lacks_lease());

        node.link.set_down(false);
        assert_eq!(insist(|| produce(at, &early)), 0);
        assert_eq!(read(at).of(ORDERS), [Entry::Produced(early.next_batch(1).records[0])]);
    });
}
