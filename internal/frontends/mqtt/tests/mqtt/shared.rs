//! Shared subscriptions.

use ottla_testing_internal::TestBroker;

use crate::{
    client::{Client, Got, Hello, Message},
    support::{connect, publish, settle, setup, start, subscriber},
};

#[test]
fn members_take_turns_and_each_group_gets_everything() {
    let broker = start(&setup(&[]));
    let [mut first, mut second, mut other, mut plain] =
        ["$share/g/a", "$share/g/a", "$share/h/a", "a"].map(|filter| subscriber(&broker, "", filter, 1));
    let all = ["1", "2", "3", "4"];
    connect(&broker, "p").publish_all(all.map(|payload| Message::new("a", payload, 1)));
    first.expect(&["1", "3"]);
    second.expect(&["2", "4"]);
    other.expect(&all);
    plain.expect(&all);
}

#[test]
fn another_member_gets_the_unacknowledged_messages_of_qos_1_but_not_of_qos_2() {
    let broker = start(&setup(&[]));
    let mut leaving = Client::connect(broker.mqtt_address(), &Hello::persistent("leaving"));
    leaving.subscribe("$share/g/a", 2);
    let mut publisher = connect(&broker, "p");
    let sent = [1, 2].map(|qos| {
        publisher.publish(&Message::new("a", qos.to_string(), qos));
        leaving.message()
    });
    let mut staying = subscriber(&broker, "staying", "$share/g/a", 1);
    leaving.disconnect();
    publish(&broker, "a", "end");
    staying.expect(&["1", "end"]);
    let again = Client::connect(broker.mqtt_address(), &Hello::persistent("leaving")).message();
    assert_eq!(again, Message { is_duplicate: true, ..sent[1].clone() });
}

#[test]
fn a_returned_message_has_the_qos_of_the_next_member() {
    let broker = start(&setup(&[]));
    let mut leaving = subscriber(&broker, "leaving", "$share/g/a", 1);
    connect(&broker, "p").publish(&Message::retained("a", "x", 2));
    assert_eq!(leaving.message(), Message::new("a", "x", 1));
    let mut staying = subscriber(&broker, "staying", "$share/g/a", 2 | 8);
    leaving.disconnect();
    assert_eq!(staying.message(), Message::retained("a", "x", 2));
}

#[test]
fn a_busy_member_is_passed_over() {
    let broker = start(&setup(&[]));
    let mut busy =
        Client::connect(broker.mqtt_address(), &Hello { properties: vec![0x21, 0, 1], ..Hello::new("busy") });
    busy.subscribe("$share/g/a", 1);
    let mut free = subscriber(&broker, "free", "$share/g/a", 1);
    connect(&broker, "p").publish_all((0..1500).map(|number| Message::new("a", number.to_string(), 1)));
    assert_eq!(busy.message().text(), "0");
    (1..1500).for_each(|number| free.expect(&[&number.to_string()]));
}

#[test]
fn a_group_keeps_its_messages_for_absent_members_across_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory_with(dir.path(), &setup(&[]));
    let mut member = Client::connect(broker.mqtt_address(), &Hello::persistent("m"));
    member.subscribe("$share/g/a", 1);
    member.disconnect();
    connect(&broker, "p").publish_all((0..1500).map(|number| Message::new("a", number.to_string(), 1)));
    drop(broker);
    let broker = TestBroker::in_directory_with(dir.path(), &setup(&[]));
    let mut newcomer = subscriber(&broker, "n", "$share/g/a", 1);
    (0..1500).for_each(|number| newcomer.expect(&[&number.to_string()]));
}

#[test]
fn a_group_ends_with_its_last_member() {
    let broker = start(&setup(&[]));
    let mut member = subscriber(&broker, "m", "$share/g/a", 1);
    publish(&broker, "a", "unacknowledged");
    member.message();
    assert_eq!(member.unsubscribe("$share/g/a"), Got::Codes(vec![0]));
    publish(&broker, "a", "unwanted");
    settle(&broker);
    member.disconnect();
    let mut next = subscriber(&broker, "n", "$share/g/a", 1);
    publish(&broker, "a", "end");
    next.expect(&["end"]);
}

#[test]
fn invalid_shared_subscriptions_are_refused() {
    let broker = start(&setup(&[]));
    let mut client = connect(&broker, "c");
    let filters = ["$share/g", "$share//a", "$share/+/a", "$share/g/"].map(|filter| (filter, 0));
    assert_eq!(client.subscribe_with(&[], &filters), [0x8f; 4]);
    // No Local.
    client.send(0x82, b"\0\x01\0\0\x0a$share/g/a\x04");
    assert_eq!(client.receive(), Got::Disconnect(0x82));
}

#[test]
fn a_member_that_unsubscribes_and_goes_returns_only_what_it_has_not_acknowledged() {
    let broker = start(&setup(&[]));
    let mut leaving = subscriber(&broker, "leaving", "$share/g/a", 1);
    connect(&broker, "p").publish_all(["1", "2"].map(|payload| Message::new("a", payload, 1)));
    let [first, _] = [(); 2].map(|()| leaving.message());
    let mut staying = subscriber(&broker, "staying", "$share/g/a", 1);
    leaving.unsubscribe("$share/g/a");
    leaving.ack(crate::client::PUBACK, first.id);
    leaving.disconnect();
    publish(&broker, "a", "end");
    staying.expect(&["2", "end"]);
}

#[test]
fn a_member_that_returns_gets_its_message_again_with_the_same_id() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory_with(dir.path(), &setup(&[]));
    let mut member = Client::connect(broker.mqtt_address(), &Hello::persistent("m"));
    member.subscribe("$share/g/a", 1);
    ["1", "2"].into_iter().for_each(|payload| publish(&broker, "a", payload));
    member.expect(&["1"]);
    let again = Message { is_duplicate: true, ..member.message() };
    member.disconnect();
    let mut member = Client::connect(broker.mqtt_address(), &Hello::persistent("m"));
    assert_eq!(member.message(), again);
    drop(broker);
    let broker = TestBroker::in_directory_with(dir.path(), &setup(&[]));
    publish(&broker, "a", "end");
    let mut member = Client::connect(broker.mqtt_address(), &Hello::persistent("m"));
    assert_eq!(member.take(), again);
    member.expect(&["end"]);
}
