//! Replicas, producers, features and the quorum.

use ottla_client::{
    Record,
    admin::{Election, FeatureUpdate, Replica},
};

use super::*;

#[test]
fn replicas_are_reassigned_and_leaders_elected() {
    let AdminSession { admin, name, brokers, .. } = &AdminSession::new();
    let name = name.as_str();
    let partition = || one(admin.describe_topics([name])).unwrap().partitions.remove(0);
    let mut target = brokers.clone();
    let leader = partition().leader;
    target.sort_by_key(|id| Some(*id) == leader);
    let moved = run(admin.alter_reassignments([(name, 1, vec![999]), (name, 0, target.clone())]));
    refused(&moved[0].2, ErrorKind::Broker, "INVALID_REPLICA_ASSIGNMENT");
    // An Ottla cluster keeps the partition where it is.
    if let Err(error) = &moved[1].2 {
        assert!(error.to_string().contains("places partitions by itself"), "{error}");
        target = Vec::from_iter(leader);
    }
    becomes(false, || run(admin.list_reassignments()).iter().any(|it| *it.topic == *name));
    becomes(target.clone(), || partition().replicas);
    refused(&at(admin.cancel_reassignments([(name, 0)])), ErrorKind::Broker, "NO_REASSIGNMENT");
    assert_eq!(at(admin.elect_leaders(Election::Preferred, [(name, 0)])).unwrap(), target.len() > 1);
    becomes(Some(target[0]), || partition().leader);
    assert!(!at(admin.elect_leaders(Election::Unclean, [(name, 0)])).unwrap());
    refused(&at(admin.elect_leaders(Election::Preferred, [(name, 9)])), ErrorKind::UnknownTopic, name);
}

#[test]
fn records_show_in_producers_and_log_directories() {
    let AdminSession { kafka, admin, name, .. } = &AdminSession::new();
    let name = name.as_str();
    let producer = kafka.producer().build().unwrap();
    for _ in 0..3 {
        block_on(producer.send(Record::new(name).partition(1).value("tea"))).unwrap();
    }
    let described = run(admin.describe_producers([(name, 1), (name, 0), (name, 9)]));
    let Ok([writer]) = described[0].2.as_deref() else { panic!("{described:?}") };
    assert_eq!((writer.last_sequence, writer.transaction_start_offset), (Some(2), None));
    assert!(described[1].2.as_ref().unwrap().is_empty());
    refused(&described[2].2, ErrorKind::UnknownTopic, name);

    let broker = one(admin.describe_topics([name])).unwrap().partitions[1].leader.unwrap();
    // The directories with the records, and the others.
    let directories = || -> (Vec<_>, Vec<_>) {
        one(admin.describe_log_dirs([broker])).unwrap().into_iter().partition(|directory| {
            directory.replicas.iter().any(|it| (&*it.topic, it.partition) == (name, 1) && it.size_bytes > 0)
        })
    };
    let (with, without) = directories();
    assert!(with[0].error.is_none() && with[0].total_bytes >= with[0].usable_bytes);
    let target = &without.first().unwrap_or(&with[0]).path;
    let replica = Replica { topic: name.into(), partition: 1, broker };
    refused(&one(admin.alter_log_dirs([(replica.clone(), "/missing")])), ErrorKind::Broker, "LOG_DIR_NOT");
    one(admin.alter_log_dirs([(replica, target)])).unwrap();
    becomes(vec![target.clone()], || directories().0.into_iter().map(|it| it.path).collect());
}

#[test]
fn features_versions_and_the_quorum_are_described() {
    let AdminSession { admin, brokers, .. } = &AdminSession::new();
    let feature =
        run(admin.describe_features()).into_iter().find(|it| it.name == "metadata.version").unwrap();
    assert!(feature.level > 0 && feature.supported.contains(&feature.level), "{feature:?}");
    one(admin.update_features([FeatureUpdate::upgrade(&feature.name, feature.level)])).unwrap();
    refused(
        &one(admin.update_features([FeatureUpdate::upgrade(&feature.name, 999)])),
        ErrorKind::Broker,
        "INVALID_UPDATE_VERSION",
    );
    for (_, apis) in run(admin.describe_api_versions(brokers.clone())) {
        let fetch = apis.unwrap().remove(1);
        assert!(fetch.key == 1 && fetch.versions.contains(&12), "{fetch:?}");
    }
    let quorum = run(admin.describe_quorum());
    let leader = quorum.voters.iter().find(|it| it.id == quorum.leader).unwrap();
    assert!(leader.log_end_offset >= Some(quorum.high_watermark), "{quorum:?}");
}

#[test]
fn a_call_that_the_broker_lacks_says_so() {
    let broker = ottla_testing::Broker::start();
    let admin = Kafka::builder([broker.bootstrap_servers()]).build().unwrap().admin();
    refused(&block_on(admin.describe_quorum()), ErrorKind::UnsupportedVersion, "DescribeQuorum");
}
