//! The topics, settings, offsets and users of an import.

use ottla_records::{
    LeaderEpoch,
    Outcome::{Abort, Commit},
    TopicId,
};
use ottla_storage::{Storage, TransactionChange, TransactionRow};
use ottla_storage_local::StateError;
use ottla_transfer::import;

use crate::{kafka::*, ottla::*};

fn topics(ottla: &Ottla) -> Vec<String> {
    ottla
        .stored()
        .topics
        .iter()
        .map(|it| format!("{} {} {:?}", it.name, it.logs.len(), it.settings))
        .collect()
}

#[test]
fn the_metadata_log_continues_its_snapshot() {
    let kafka = Kafka::new(1);
    let ottla = Ottla::new();
    let [begin, end, abort] = [23, 24, 25].map(|kind| record(kind, &[]));
    let set = |name, value| setting("t", name, Some(value));
    kafka.snapshot(
        11,
        &[
            topic("t", 1),
            partition(1, 0, &[1]),
            set("segment.ms", "1"),
            setting("", "log.retention.ms", Some("9")),
        ],
    );
    let log = [
        vec![topic("before-the-snapshot", 7), record(9, &[&[1; 16]])],
        vec![begin.clone(), topic("t", 2), partition(2, 0, &[1]), set("cleanup.policy", "compact"), end],
        vec![begin.clone(), set("cleanup.policy", "delete"), abort],
        vec![set("flush.ms", "1"), setting("t", "flush.ms", None), set("of.a.vendor", "1")],
        vec![
            record(15, &[&[0; 12], &3000_i64.to_be_bytes()]),
            record(99, &[]),
            begin,
            topic("unfinished", 3),
        ],
    ];
    kafka.segment("t-0", 0, &[batch(0)]);
    kafka.metadata(10, &log.concat());
    says(ottla.import(&[&kafka]).unwrap(), "t: dropped of.a.vendor=1");
    assert_eq!(topics(&ottla), [r#"t 1 {"cleanup.policy": "compact", "retention.ms": "9"}"#]);
    let stored = ottla.stored();
    assert_eq!(
        (stored.topics[0].id, stored.next_producer_id, stored.epoch),
        (TopicId([2; 16]), 3000, LeaderEpoch(6))
    );
    assert_eq!(stored.cluster_id.unwrap(), "theirs");
}

#[test]
fn unusable_metadata_is_always_refused() {
    for (base, value, message) in [
        (3, record(20, &[]), "offset 2 is missing"),
        (2, topic("../outside", 2), "unreadable record"),
        (2, [&[1, 2, 1], &topic("newer", 2)[3..]].concat(), "unknown version"),
        (2, partition(1, 2, &[1]), "topic t lacks a partition"),
    ] {
        let kafka = Kafka::with(&["t"]);
        kafka.metadata(base, &[value]);
        says(Ottla::new().import_the_rest(&kafka).unwrap_err(), message);
    }
}

#[test]
fn with_zookeeper_the_directories_tell_the_topics() {
    let kafka = Kafka::new(1);
    let ottla = Ottla::new();
    kafka.write("meta.properties", "version=0\nbroker.id=1\n");
    kafka.write("a-1-0/partition.metadata", "version: 0\ntopic_id: AgICAgICAgICAgICAgICAg");
    kafka.segment("b-1", 0, &[batch(0)]);
    kafka.segment("b-2.abc-delete", 0, &[]);
    says(ottla.import_of_brokers(&[&kafka], &[(1, 1)]).unwrap_err(), "b-0 is missing");
    says(ottla.import(&[&kafka, &Kafka::new(2)]).unwrap_err(), "different clusters");
    kafka.segment("b-0", 0, &[]);
    says(ottla.import_of_brokers(&[&kafka], &[(1, 1)]).unwrap(), "settings, users and ACLs stay behind");
    assert_eq!(topics(&ottla), [r#"a-1 1 {"retention.ms": "-1"}"#, r#"b 2 {"retention.ms": "-1"}"#]);
    assert_eq!(ottla.stored().topics[0].id, TopicId([2; 16]));
}

#[test]
fn with_zookeeper_the_user_names_the_brokers() {
    let [first, second, other_disk] = [(1, "t-0"), (2, "t-1"), (2, "t-2")].map(|(broker, partition)| {
        let kafka = Kafka::new(broker);
        kafka.write("meta.properties", format!("version=0\nbroker.id={broker}\n"));
        kafka.segment(partition, 0, &[batch(0)]);
        kafka
    });
    let ottla = Ottla::new();
    let all = [&first, &second, &other_disk];
    let brokers = [(1, 1), (2, 2)];
    says(ottla.import(&[&first]).unwrap_err(), "name all its brokers");
    for given in [&all[..1], &all[..2], &[&first, &second, &second]] {
        says(ottla.import_of_brokers(given, &brokers).unwrap_err(), "a directory of broker 2 is missing");
    }
    says(ottla.import_of_brokers(&all, &[(1, 1), (2, 1)]).unwrap_err(), "broker 2 has at least 2");
    says(ottla.import_of_brokers(&all, &brokers).unwrap(), "t: 3 partitions");
    says(Ottla::new().import_the_rest(&first).unwrap(), "t: 1 partition");
}

#[test]
fn groups_get_their_last_committed_offsets() {
    let kafka = Kafka::with(&["t", "__consumer_offsets", "__transaction_state"]);
    kafka.segment("t-0", 0, &[batch(0), batch(1), in_epoch(8, batch(2))]);
    kafka.segment("__transaction_state-0", 0, &[transaction_state(0, 4, 2)]);
    let commit = |at, producer, group, offset| {
        keyed(at, producer, &commit_key(group), Some(&commit_value(3, offset, 3)))
    };
    let versions = [0, 1, 2, 3, 4]
        .map(|it| keyed(it.into(), None, &commit_key(&format!("v{it}")), Some(&commit_value(it, 1, 3))));
    let mut other_id = commit_value(4, 1, 3);
    *other_id.last_mut().unwrap() = 9;
    let log = [
        versions.concat(),
        commit(5, None, "deleted", 1),
        keyed(6, None, &commit_key("deleted"), None),
        commit(7, Some(1), "committed", 2),
        commit(8, Some(1), "overtaken", 2),
        commit(9, None, "overtaken", 1),
        commit(10, Some(2), "v3", 2),
        marker(11, 1, Commit),
        marker(12, 2, Abort),
        commit(13, Some(3), "open", 2),
        commit(14, Some(4), "decided", 2),
        commit(15, None, "beyond", 99),
        keyed(16, None, &commit_key("earlier topic"), Some(&other_id)),
        keyed(17, None, &[0, 2, 0, 1, b'g'], Some(b"members")),
    ];
    kafka.segment("__consumer_offsets-0", 0, &log);
    let ottla = Ottla::imported(&kafka);
    let groups = ottla.stored().offsets().unwrap();
    assert!(groups.values().flatten().all(|row| row.metadata == "m" && row.committed_at == NOW));
    let found = Vec::from_iter(
        groups.iter().map(|(group, rows)| format!("{group} {} {}", rows[0].offset, rows[0].leader_epoch)),
    );
    assert_eq!(
        found.join(", "),
        "beyond 3 -1, committed 2 3, decided 2 3, overtaken 1 3, v0 1 -1, v1 1 -1, v2 1 -1, v3 1 3, v4 1 3"
    );
    assert_eq!(ottla.stored().epoch, LeaderEpoch(9));
}

#[test]
fn users_and_acls_come_only_with_a_whole_cluster_and_replace_none() {
    let kafka = Kafka::with(&["t"]);
    let removals = [record(19, &[&[2; 16]]), record(22, &[&compact("b"), &[1]])];
    kafka.metadata(2, &[&[acl(1, "User:a"), acl(2, "User:b"), user("a"), user("b")][..], &removals].concat());
    let ottla = Ottla::imported(&kafka);
    let other = Kafka::new(1);
    other.metadata(0, &[user("c")]);
    says(ottla.import(&[&other]).unwrap(), "has its own");
    let security = ottla.stored().security;
    let ([user], [acl]) = (&security.users[..], &security.acls[..]) else { panic!("{security:?}") };
    assert_eq!((&*user.name, user.iterations, user.stored_key[0], user.server_key[0]), ("a", 4096, 7, 8));
    assert_eq!(
        [&acl.principal, &acl.permission, &acl.operation, &acl.pattern_type],
        ["User:a", "DENY", "READ", "PREFIXED"]
    );
    says(
        Ottla::new().run(&["t"], |job| import(job, &[kafka.path()], &[], false)).unwrap(),
        "0 passwords and 0 ACLs",
    );
}

#[tokio::test]
async fn transactional_ids_keep_their_outcomes_and_replace_none_that_was_used() {
    let kafka = Kafka::with(&["t", "u", "__transaction_state"]);
    let ottla = Ottla::new();
    kafka.segment(
        "__transaction_state-0",
        0,
        &[0, 1, 2, 3, 4, 5, 6].map(|it| transaction_state(it.into(), it.into(), it)),
    );
    let rows = || {
        let mut rows = Vec::new();
        ottla
            .stored()
            .transactions::<StateError>(|row| {
                rows.push(row.clone());
                Ok(())
            })
            .unwrap();
        rows
    };
    ottla.run(&["t"], |job| import(job, &[kafka.path()], &[], false)).unwrap();
    let mut expected = rows();
    let found = expected.iter().map(|it| (it.previous.unwrap().id.0 ^ i64::MIN, it.outcome));
    let outcomes = [None, Some(Abort), Some(Commit), Some(Abort), Some(Commit), Some(Abort)];
    assert_eq!(Vec::from_iter(found), Vec::from_iter((0..).zip(outcomes)));
    assert!(expected.is_sorted_by(|one, next| one.producer.id < next.producer.id));
    assert!(expected[5].producer.id.0 < ottla.stored().next_producer_id);

    expected[4] = TransactionRow { previous: None, ..expected[4].clone() };
    let used = TransactionChange { row: expected[4].clone(), partitions: Vec::new(), offsets: None };
    let storage = ottla.start();
    storage.groups().change_transaction(used).await.unwrap();
    storage.close().await.unwrap();
    drop(storage);
    says(
        ottla.run(&["u"], |job| import(job, &[kafka.path()], &[], false)).unwrap(),
        "its own state of 1 transactional id",
    );
    assert_eq!(rows(), expected);
}

#[test]
fn unreadable_transactional_ids_do_not_stop_an_import() {
    let kafka = Kafka::with(&["t", "__transaction_state"]);
    kafka.segment("__transaction_state-0", 0, &[keyed(0, None, &[0, 0, 0, 1, b'a'], Some(&[0, 9]))]);
    says(Ottla::new().import(&[&kafka]).unwrap(), "Flink job needs, stay behind");
}

#[test]
fn share_groups_stay_behind_only_with_consent() {
    let kafka = Kafka::with(&["t", "other", "__share_group_state"]);
    let state = |offset, kind, group, value| {
        keyed(offset, None, &[&[0, kind, 0, 1, group][..], &[1; 16], &[0; 4]].concat(), value)
    };
    let value = Some(&[0, 0][..]);
    let batches = [state(0, 0, b'a', value), state(1, 1, b'b', value), state(2, 0, b'a', None)];
    kafka.segment("__share_group_state-0", 0, &batches);
    let ottla = Ottla::new();
    says(ottla.import(&[&kafka]).unwrap_err(), "cannot copy 1 share group, such as \"b\"");
    says(ottla.import_the_rest(&kafka).unwrap(), "loss: the import cannot copy 1 share group");
    Ottla::new().run(&["other"], |job| import(job, &[kafka.path()], &[], false)).unwrap();
}

#[test]
fn schedules_views_and_mqtt_sessions_stay_behind_with_a_note() {
    let kafka = Kafka::with(&["t", "__share_group_state", "__mqtt_state"]);
    let ottla = Ottla::new();
    kafka.metadata(6, &["order.view", "schedule.target"].map(|name| setting("t", name, Some("u"))));
    let output = ottla.import(&[&kafka]).unwrap();
    for part in ["dropped order.view=u", "dropped schedule.target=u", "retained messages stay behind"] {
        says(&output, part);
    }
    assert_eq!(topics(&ottla), ["t 1 {}"]);
}
