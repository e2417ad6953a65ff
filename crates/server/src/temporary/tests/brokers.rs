//! Killed and frozen brokers, and full disks.

use std::{io::ErrorKind, time::Duration};

use ottla_protocol::messages::describe_topic_partitions::DescribeTopicPartitionsRequest;
use ottla_storage::{Clock, SystemClock};
use ottla_testing_internal::{eventually, mqtt, time_limit};

use super::*;

/// The leader of each partition of the topic `a`.
fn leaders(client: &mut TestClient) -> Vec<i32> {
    metadata(client, &["a"]).topics[0].partitions.iter().map(|it| it.leader_id).collect()
}

/// Writes a record to each partition of a new topic `a`. Returns their leaders.
fn fill(temporary: &Temporary) -> Vec<i32> {
    let leaders = leaders(&mut client(temporary, 0));
    for (partition, leader) in (0..).zip(&leaders) {
        assert_eq!(try_produce(&mut client(temporary, *leader as usize), "a", partition), ErrorCode::NONE);
    }
    leaders
}

/// Waits until the brokers other than `gone` serve the records of [`fill`].
fn await_records(temporary: &Temporary, gone: Option<i32>) {
    let has_record = |(partition, leader): (i32, i32)| {
        leader >= 0
            && Some(leader) != gone
            && end_offset(&mut client(temporary, leader as usize), "a", partition) == 1
    };
    assert!(eventually(|| (0..)
        .zip(leaders(&mut client(temporary, 2)))
        .filter(|it| has_record(*it))
        .count()
        == 3));
}

#[test]
fn a_cluster_is_ready_at_once_with_all_its_brokers() {
    let clock = SystemClock::new();
    let temporary =
        Server::builder().set("num.partitions", 3).temporary().brokers(3).start_blocking().unwrap();
    assert!(clock.monotonic() < time_limit(Duration::from_millis(200)), "{:?}", clock.monotonic());
    for broker in 0..3 {
        let known = metadata(&mut client(&temporary, broker), &[]).brokers;
        let known = known.iter().map(|it| (it.node_id, format!("{}:{}", it.host, it.port).parse().unwrap()));
        assert_eq!(Vec::from_iter(known), temporary.brokers());
    }
    let mut leaders = fill(&temporary);
    leaders.sort();
    assert_eq!(leaders, [0, 1, 2]);
    for topic in metadata(&mut client(&temporary, 0), &["b", "c", "d"]).topics {
        assert!((0..3).all(|id| topic.partitions.iter().any(|it| it.leader_id == id)), "{topic:?}");
    }
    block_thread_on(temporary.shutdown()).unwrap();
}

#[test]
fn a_killed_broker_returns_with_its_addresses_and_records() {
    let temporary = Server::builder().mqtt("127.0.0.1:0").temporary().faults(true).start_blocking().unwrap();
    let addresses = [temporary.brokers()[0].1, temporary.mqtt_address().unwrap()];
    fill(&temporary);
    let mut connected = client(&temporary, 0);
    assert_eq!(metadata(&mut connected, &[]).brokers[0].port, i32::from(addresses[0].port()));

    fault(&temporary, "brokers/0/kill");
    connected.expect_close();
    for address in addresses {
        assert_eq!(TcpStream::connect(address).unwrap_err().kind(), ErrorKind::ConnectionRefused);
    }
    assert_eq!(http(&temporary, "GET", "topics", &[], "").0, 503);
    assert_eq!(http(&temporary, "POST", "faults/brokers/0/freeze", &[], "").0, 409);

    // The second restart meets a running broker.
    for _ in 0..2 {
        fault(&temporary, "brokers/0/restart");
        assert_eq!(end_offset(&mut client(&temporary, 0), "a", 0), 1);
        assert_eq!(http(&temporary, "GET", "topics/a", &[], "").1["name"], "a");
        mqtt::client::Client::connect(addresses[1], &mqtt::client::Hello::new("sensor")).ping();
    }
}

#[test]
fn the_others_take_over_from_a_killed_broker_until_it_returns() {
    let temporary = with_faults(3);
    let before = fill(&temporary);
    fault(&temporary, "brokers/0/kill");
    await_records(&temporary, Some(0));
    assert_eq!(http(&temporary, "GET", "broker", &[], "").1["node_id"], 1);
    fault(&temporary, "brokers/0/restart");
    assert_eq!(leaders(&mut client(&temporary, 0)), before);
    await_records(&temporary, None);
}

/// The expected answers are those of Apache Kafka 4.4.0.
#[test]
fn without_takeover_partitions_have_no_leader_until_their_broker_returns() {
    let temporary = with_faults(3);
    let before = fill(&temporary);
    let at = before.iter().position(|leader| *leader == 0).unwrap();
    let without =
        |dead: &[i32]| Vec::from_iter(before.iter().map(|id| if dead.contains(id) { -1 } else { *id }));
    fault(&temporary, "brokers/0/kill-without-takeover");
    assert_eq!(http(&temporary, "POST", "faults/brokers/0/kill-without-takeover", &[], "").0, 409);

    for broker in [1, 2] {
        let mut client = client(&temporary, broker);
        assert_eq!(leaders(&mut client), without(&[0]));
        for version in 0..=13 {
            let topics = vec![MetadataRequestTopic { name: Some("a".into()), ..Default::default() }];
            let answer =
                client.call(version, &MetadataRequest { topics: Some(topics), ..Default::default() });
            assert_eq!(Vec::from_iter(answer.brokers.iter().map(|it| it.node_id)), [1, 2]);
            let it = answer.topics[0].partitions[at].clone();
            let dead_from = |first| Vec::from_iter((version >= first).then_some(0));
            assert_eq!((it.error_code, it.leader_id), (ErrorCode::LEADER_NOT_AVAILABLE, -1));
            assert_eq!(
                [it.replica_nodes, it.isr_nodes, it.offline_replicas],
                [dead_from(1), vec![], dead_from(5)]
            );
        }
        let topics = client.call(0, &DescribeTopicPartitionsRequest::default()).topics;
        let it = topics.iter().find(|it| it.name.as_deref() == Some("a")).unwrap().partitions[at].clone();
        assert_eq!((it.error_code, it.leader_id, it.offline_replicas), (ErrorCode::NONE, -1, vec![0]));

        let request = fetch(&metadata(&mut client, &["a"]));
        let fetched = client.call(17, &request).responses.remove(0).partitions;
        let codes = [
            try_produce(&mut client, "a", at as i32),
            fetched.iter().find(|it| it.partition_index == at as i32).unwrap().error_code,
            client.call(6, &list_end("a", at as i32)).topics[0].partitions[0].error_code,
        ];
        assert_eq!(codes, [ErrorCode::NOT_LEADER_OR_FOLLOWER; 3]);
        assert_eq!(fetched.iter().filter(|it| !it.records.is_empty()).count(), 1);
    }
    assert!(
        metadata(&mut client(&temporary, 2), &["new"]).topics[0].partitions.iter().all(|it| it.leader_id > 0)
    );

    fault(&temporary, "brokers/1/kill-without-takeover");
    assert_eq!(leaders(&mut client(&temporary, 2)), without(&[0, 1]));
    fault(&temporary, "brokers/0/restart");
    assert_eq!(leaders(&mut client(&temporary, 2)), without(&[1]));
    fault(&temporary, "brokers/1/restart");
    await_records(&temporary, None);
}

#[test]
fn a_cluster_keeps_its_records_when_all_brokers_die() {
    let temporary = with_faults(3);
    fill(&temporary);
    for action in ["kill", "restart"] {
        (0..3).for_each(|id| fault(&temporary, &format!("brokers/{id}/{action}")));
    }
    await_records(&temporary, None);
}

#[test]
fn a_frozen_broker_answers_only_after_it_thaws() {
    let temporary = with_faults(3);
    let before = fill(&temporary);
    fault(&temporary, "brokers/1/freeze");
    let mut waiting = client(&temporary, 1);
    let sent = waiting.send(0, &ottla_protocol::messages::api_versions::ApiVersionsRequest::default());
    await_records(&temporary, Some(1));
    assert!(!waiting.has_answer());
    fault(&temporary, "brokers/1/thaw");
    assert!(!waiting.receive(sent).api_keys.is_empty());
    assert_eq!(leaders(&mut client(&temporary, 1)), before);
    // The end must not wait for a frozen broker.
    fault(&temporary, "brokers/1/freeze");
}

#[test]
fn a_full_disk_refuses_records_also_after_a_restart() {
    for brokers in [1, 2] {
        let temporary = with_faults(brokers);
        let leader = fill(&temporary)[0];
        let connect = || client(&temporary, leader as usize);
        fault(&temporary, "disk/fill");
        assert_eq!(try_produce(&mut connect(), "a", 0), ErrorCode::KAFKA_STORAGE_ERROR);
        fault(&temporary, &format!("brokers/{leader}/restart"));
        assert_eq!(try_produce(&mut connect(), "a", 0), ErrorCode::KAFKA_STORAGE_ERROR);
        assert_eq!(end_offset(&mut connect(), "a", 0), 1);
        fault(&temporary, "disk/free");
        assert_eq!(try_produce(&mut connect(), "a", 0), ErrorCode::NONE);
        assert_eq!(end_offset(&mut connect(), "a", 0), 2);
    }
}

#[test]
fn a_cluster_has_one_address_for_mqtt() {
    use mqtt::client::{Client, Hello, Message};
    let temporary =
        Server::builder().mqtt("127.0.0.1:0").temporary().brokers(3).faults(true).start_blocking().unwrap();
    let resume = || Client::resume(temporary.mqtt_address().unwrap(), &Hello::persistent("sensor"));
    resume().0.publish(&Message::retained("heat", "21", 1));
    for id in 0..3 {
        fault(&temporary, &format!("brokers/{id}/kill"));
        assert!(resume().1);
        fault(&temporary, &format!("brokers/{id}/restart"));
    }
    assert_eq!(http(&temporary, "GET", "mqtt/retained", &[], "").1["items"][0]["payload"], "21");
}
