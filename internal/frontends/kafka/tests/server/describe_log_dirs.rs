//! DescribeLogDirs, versions 0 to 5, and AlterReplicaLogDirs, versions 0 to 2.

use ottla_protocol::{
    ErrorCode, Message,
    messages::{
        alter_replica_log_dirs::{AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest},
        describe_log_dirs::{
            DescribableLogDirTopic, DescribeLogDirsRequest, DescribeLogDirsResult, DescribeLogDirsTopic,
        },
    },
};
use ottla_testing_internal::TestBroker;

use crate::support::{batch, create, produce};

/// The topic, partition and size of each partition.
fn sizes<'a>(dir: &'a DescribeLogDirsResult) -> Vec<(&'a str, i32, i64)> {
    let of_topic = |topic: &'a DescribeLogDirsTopic| -> Vec<_> {
        topic.partitions.iter().map(|it| (&*topic.name, it.partition_index, it.partition_size)).collect()
    };
    dir.topics.iter().flat_map(of_topic).collect()
}

#[test]
fn the_size_of_each_partition_is_the_length_of_its_records() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 2);
    create(&mut client, "b", 1);
    let bytes = batch(&["1", "2"]);
    for _ in 0..2 {
        assert_eq!(produce(&mut client, 13, &topic, 1, &bytes).error_code, ErrorCode::NONE);
    }
    let size = 2 * bytes.len() as i64;
    for version in DescribeLogDirsRequest::VERSIONS {
        let answer = client.call(version, &DescribeLogDirsRequest { topics: None, ..Default::default() });
        let [dir] = &answer.results[..] else { panic!("{answer:?}") };
        assert_eq!((answer.error_code, dir.error_code), (ErrorCode::NONE, ErrorCode::NONE));
        assert!(dir.log_dir.starts_with('/'), "{dir:?}");
        assert_eq!(dir.total_bytes > 0 && dir.usable_bytes > 0, version >= 4, "version {version}");
        assert_eq!(
            sizes(dir),
            [
                ("a", 0, 0),
                ("a", 1, size),
                ("b", 0, 0),
                ("__consumer_offsets", 0, 0),
                ("__transaction_state", 0, 0)
            ]
        );

        let some = |name: &str, partitions: &[i32]| DescribableLogDirTopic {
            topic: name.into(),
            partitions: partitions.to_vec(),
            ..DescribableLogDirTopic::default()
        };
        let topics = Some(vec![some("none", &[0]), some("a", &[1, 7, 1, -1]), some("a", &[1])]);
        let answer = client.call(version, &DescribeLogDirsRequest { topics, ..Default::default() });
        assert_eq!(sizes(&answer.results[0]), [("a", 1, size)]);
    }
}

#[test]
fn a_disk_that_refuses_records_has_no_usable_bytes() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let usable = || broker.client().call(4, &DescribeLogDirsRequest::default()).results[0].usable_bytes;
    assert!(usable() > 0);
    broker.broker().storage().simulate_full_disk(true);
    assert_eq!(usable(), 0);
}

#[test]
fn a_partition_can_only_move_to_the_data_directory() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    create(&mut client, "a", 1);
    let here = client.call(5, &DescribeLogDirsRequest { topics: None, ..Default::default() }).results[0]
        .log_dir
        .clone();
    for version in AlterReplicaLogDirsRequest::VERSIONS {
        for (path, partition, expected) in [
            (&*here, 0, ErrorCode::NONE),
            (&*here, 1, ErrorCode::REPLICA_NOT_AVAILABLE),
            ("/elsewhere", 0, ErrorCode::LOG_DIR_NOT_FOUND),
        ] {
            let topic = AlterReplicaLogDirTopic {
                name: "a".into(),
                partitions: vec![partition],
                ..AlterReplicaLogDirTopic::default()
            };
            let dir = AlterReplicaLogDir {
                path: path.into(),
                topics: vec![topic],
                ..AlterReplicaLogDir::default()
            };
            let request = AlterReplicaLogDirsRequest { dirs: vec![dir], ..Default::default() };
            let answer = client.call(version, &request);
            let result = &answer.results[0].partitions[0];
            assert_eq!((result.partition_index, result.error_code), (partition, expected), "{path}");
        }
    }
}
