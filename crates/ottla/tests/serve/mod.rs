//! Runs `ottla serve` as a process and checks its output, its service, its exit and its data.

mod alerts;
mod backup;
mod configuration;
mod continuous_backup;
mod copies;
pub(crate) mod data_of_3b8623a;
pub(crate) mod data_of_3d8350f;
pub(crate) mod data_of_445ca8d;
pub(crate) mod data_of_4f40bbb;
mod data_of_6b8b3d1;
pub(crate) mod data_of_847560c;
mod drill;
mod encryption;
mod failover;
mod health;
mod hostile_groups;
mod hostile_peers;
mod lost_disk;
#[cfg(target_os = "linux")]
mod memory_limits;
mod monitor;
mod mqtt;
mod mqtt_devices;
mod ordinary_use;
mod output;
mod own_broker;
pub(crate) mod process;
mod released_data;
mod renewal;
mod restore;
mod restore_gaps;
mod revoked_access;
mod secured_data;
mod security;
mod service;
mod snapshots;
pub(crate) mod state_of_6b8b3d1;
#[cfg(target_os = "linux")]
mod system_calls;
mod temporary;
mod tiered_storage;

use std::{
    fs,
    io::{ErrorKind, Read},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    path::Path,
    process::Stdio,
};

use ottla_protocol::{
    ErrorCode,
    messages::{
        api_versions::ApiVersionsRequest,
        consumer_group_heartbeat::ConsumerGroupHeartbeatRequest,
        describe_cluster::DescribeClusterRequest,
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        heartbeat::HeartbeatRequest,
        join_group::{JoinGroupRequest, JoinGroupRequestProtocol},
        list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
        metadata::{MetadataRequest, MetadataRequestTopic},
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_fetch::OffsetFetchRequest,
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
        sync_group::{SyncGroupRequest, SyncGroupRequestAssignment},
    },
};
use ottla_records::{BatchBuilder, NewRecord};
use ottla_testing_internal::{
    TestClient,
    mqtt::{client, device},
};
use rustix::process::Signal;

use self::process::{Ottla, command, dir};

/// Runs a broker that must not start. Checks its exit code, and that its single error line contains these
/// texts.
fn check_refused(dir: &Path, args: &[&str], code: i32, texts: &[&str]) {
    let mut process = command(dir, args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let reported = process.stdout.take().unwrap().read(&mut [0]).unwrap();
    if reported > 0 {
        process.kill().unwrap();
    }
    let output = process.wait_with_output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!((reported, output.status.code()), (0, Some(code)), "{args:?}: {error}");
    let lines: Vec<&str> = error.lines().filter(|line| line.starts_with("ottla: ")).collect();
    let [line] = lines[..] else { panic!("{args:?}: {error}") };
    for text in texts {
        assert!(line.contains(text), "{args:?}: {text:?} expected: {line}");
    }
}

pub(crate) fn produce(topic: &str, values: &[&str]) -> ProduceRequest {
    let mut batch = BatchBuilder::new();
    for value in values {
        batch.push(&NewRecord { value: Some(value.as_bytes()), ..NewRecord::default() }).unwrap();
    }
    let records = batch.build().unwrap().into();
    let partition_data = vec![PartitionProduceData { records, ..PartitionProduceData::default() }];
    let topic = TopicProduceData { name: topic.into(), partition_data, ..TopicProduceData::default() };
    ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: vec![topic], ..ProduceRequest::default() }
}

fn check_produced(client: &mut TestClient, topic: &str, values: &[&str], base_offset: i64) {
    let answer = client.call(9, &produce(topic, values));
    let answer = &answer.responses[0].partition_responses[0];
    assert_eq!((answer.error_code, answer.base_offset), (ErrorCode::NONE, base_offset), "{answer:?}");
}

fn create(client: &mut TestClient, topic: &str) {
    let topics = vec![MetadataRequestTopic { name: Some(topic.into()), ..MetadataRequestTopic::default() }];
    let answer = client.call(9, &MetadataRequest { topics: Some(topics), ..MetadataRequest::default() });
    assert_eq!(answer.topics[0].error_code, ErrorCode::NONE);
}

fn end_offset(client: &mut TestClient, topic: &str) -> i64 {
    let partitions = vec![ListOffsetsPartition { timestamp: -1, ..ListOffsetsPartition::default() }];
    let topics = vec![ListOffsetsTopic { name: topic.into(), partitions, ..ListOffsetsTopic::default() }];
    let answer = client.call(6, &ListOffsetsRequest { topics, ..ListOffsetsRequest::default() });
    answer.topics[0].partitions[0].offset
}

/// A commit of an offset for partition 0.
fn commit(group: &str, topic: &str, offset: i64) -> OffsetCommitRequest {
    let partition =
        OffsetCommitRequestPartition { committed_offset: offset, ..OffsetCommitRequestPartition::default() };
    let topic = OffsetCommitRequestTopic {
        name: topic.into(),
        partitions: vec![partition],
        ..OffsetCommitRequestTopic::default()
    };
    OffsetCommitRequest { group_id: group.into(), topics: vec![topic], ..OffsetCommitRequest::default() }
}

fn cluster_id(client: &mut TestClient) -> String {
    client.call(0, &DescribeClusterRequest::default()).cluster_id.to_string()
}

#[test]
fn the_startup_output_shows_addresses_and_settings() {
    let dir = dir();
    let broker = Ottla::start(dir.path(), &["--data", "here", "--memory", "64MiB"]);
    assert_eq!(broker.block.lines().next(), Some(concat!("ottla ", env!("CARGO_PKG_VERSION"))));
    assert_eq!(broker.line("data"), Some("here"));
    assert!(broker.line("durability").unwrap().starts_with("fsync"), "{}", broker.block);
    assert!(broker.line("memory").unwrap().starts_with("64 MiB (--memory); plan 128 MiB "));
    assert_eq!(broker.line("topics"), Some("0"));
    let container = ["/.dockerenv", "/run/.containerenv"].iter().any(|mark| Path::new(mark).exists());
    assert_eq!(broker.block.contains("--advertise HOST:PORT"), container, "{}", broker.block);

    let [address] = broker.addresses[..] else { panic!("{}", broker.block) };
    assert_ne!(address.port(), 0, "the actual port is printed");
    assert_eq!(broker.client().call(0, &ApiVersionsRequest::default()).error_code, ErrorCode::NONE);
    create(&mut broker.client(), "a");
    broker.stop(Signal::TERM);
    let mut debug = command(dir.path(), &["--data", "here", "--listen", "127.0.0.1:0"]);
    let broker = Ottla::spawn(dir.path(), debug.env("OTTLA_LOG", "debug"));
    assert_eq!(broker.line("topics"), Some("1"));
    let mut client = broker.client();
    create(&mut client, "b");
    for member_epoch in [0, -1] {
        let heartbeat = ConsumerGroupHeartbeatRequest {
            group_id: "readers".into(),
            member_id: "one".into(),
            member_epoch,
            rebalance_timeout_ms: 1000,
            subscribed_topic_names: Some(vec!["b".into()]),
            topic_partitions: Some(vec![]),
            ..ConsumerGroupHeartbeatRequest::default()
        };
        assert_eq!(client.call(1, &heartbeat).error_code, ErrorCode::NONE);
    }
    drop(client);
    broker.stop(Signal::TERM);
    let log = fs::read_to_string(dir.path().join("log")).unwrap();
    for part in [
        "connection opened peer=127.0.0.1:",
        "connection closed peer=127.0.0.1:",
        "a member joined a group group=\"readers\" member=",
        "a member left a group group=\"readers\" member=",
    ] {
        assert!(log.contains(part), "{part}: {log}");
    }
    let created = |topic: &str| log.contains(&format!("created a topic topic=\"{topic}\""));
    assert!(!created("a") && created("b"), "{log}");
}

#[test]
fn the_startup_output_names_settings_without_effect() {
    let dir = dir();
    let notes = |settings: &[&str]| -> Vec<String> {
        let args: Vec<&str> = settings.iter().flat_map(|setting| ["--set", setting]).collect();
        let rest = Ottla::start(dir.path(), &args).stop_and_read();
        let notes = rest.lines().filter_map(|line| line.trim().strip_prefix("note "));
        notes.map(|note| note.trim().to_owned()).collect()
    };
    assert_eq!(
        notes(&["min.insync.replicas=2", "log.segment.delete.delay.ms=1000", "num.partitions=3"]),
        ["log.segment.delete.delay.ms=1000 has no effect yet", "min.insync.replicas=2 has no effect yet"]
    );
    // Defaults have no note, because they match the actual behaviour.
    assert_eq!(notes(&["min.insync.replicas=1", "log.segment.delete.delay.ms=60000"]), [""; 0]);
}

#[test]
#[cfg(target_os = "linux")]
fn the_limit_of_open_files_is_raised() {
    let dir = dir();
    // A low limit that can be raised, as is usual for services.
    let broker = Ottla::start_limited(dir.path(), "ulimit -Sn 64; ulimit -Hn 512", &[]);
    let limits = fs::read_to_string(broker.proc("limits")).unwrap();
    let files = limits.lines().find(|line| line.starts_with("Max open files")).unwrap();
    assert_eq!(files.split_whitespace().skip(3).take(2).collect::<Vec<_>>(), ["512", "512"], "{files}");
}

#[test]
#[cfg(target_os = "linux")]
fn a_limit_of_the_address_space_is_enough_if_it_has_space_for_the_budget() {
    let dir = dir();
    let args =
        ["--memory", "128MiB", "--set", "num.network.threads=8", "--set", "message.max.bytes=30000000"];
    let broker = Ottla::start_limited(dir.path(), "ulimit -v 524288", &args);
    create(&mut broker.client(), "a");
    // Each thread allocates, and then one needs a large buffer.
    for offset in 0..8 {
        check_produced(&mut broker.client(), "a", &["small"], offset);
    }
    check_produced(&mut broker.client(), "a", &[&"x".repeat(29_000_000)], 8);
    broker.stop(Signal::TERM);
    let log = || fs::read_to_string(dir.path().join("log")).unwrap();
    assert!(!log().contains("address space"), "{}", log());
    Ottla::start_limited(dir.path(), "ulimit -v 524288", &["--memory", "1GiB"]).stop(Signal::TERM);
    assert!(log().contains("the address space is limited to 512 MiB"), "{}", log());
}

#[test]
fn a_log_file_is_plain_text() {
    let dir = dir();
    let broker = Ottla::start(dir.path(), &[]);
    let mut client = broker.client();
    client.write(b"GET / HTTP/1.1\r\n\r\n");
    client.expect_close();
    let peer = client.local_address().to_string();
    broker.stop(Signal::TERM);
    let log = fs::read_to_string(dir.path().join("log")).unwrap();
    assert!(log.contains(&peer) && log.contains("WARN"), "{log}");
    assert!(!log.contains('\x1b'), "{log:?}");
}

#[test]
fn each_listener_is_printed_with_its_port() {
    let dir = dir();
    let broker = Ottla::start(dir.path(), &["--listen", "127.0.0.1:0"]);
    let [one, other] = broker.addresses[..] else { panic!("{}", broker.block) };
    assert_ne!(one.port(), other.port());
    for address in [one, other] {
        let answer = TestClient::connect(address).call(9, &MetadataRequest::default());
        assert_eq!(answer.brokers[0].port, i32::from(address.port()));
    }
}

#[test]
fn clients_get_the_address_they_connected_to() {
    check_advertised_hosts(&["127.0.0.1", "127.0.0.2"]);
}

#[test]
#[ignore = "needs IPv6: run .ci/check-ignored"]
fn clients_get_the_ipv6_address_they_connected_to() {
    check_advertised_hosts(&["127.0.0.1", "127.0.0.2", "::1"]);
}

fn check_advertised_hosts(hosts: &[&str]) {
    let dir = dir();
    let at = |host: &&str| SocketAddr::new(host.parse().unwrap(), 0).to_string();
    let listen: Vec<String> = hosts.iter().map(at).collect();
    let args: Vec<&str> = listen.iter().flat_map(|at| ["--listen", at]).collect();
    let broker = Ottla::start_on(dir.path(), &args);
    for (address, &host) in broker.addresses.iter().zip(hosts) {
        let mut client = TestClient::connect(*address);
        let metadata = client.call(13, &MetadataRequest::default());
        let cluster = client.call(2, &DescribeClusterRequest::default());
        let port = i32::from(address.port());
        assert_eq!((&*metadata.brokers[0].host, metadata.brokers[0].port), (host, port));
        assert_eq!((&*cluster.brokers[0].host, cluster.brokers[0].port), (host, port));
    }
}

#[test]
fn every_api_returns_the_advertised_address() {
    let dir = dir();
    let broker = Ottla::start(dir.path(), &["--advertise", "kafka.example:19092", "--set", "node.id=5"]);
    assert_eq!(broker.line("advertised"), Some("kafka.example:19092"));
    let mut client = broker.client();
    let metadata = client.call(13, &MetadataRequest::default());
    let cluster = client.call(2, &DescribeClusterRequest::default());
    let (one, other) = (&metadata.brokers[0], &cluster.brokers[0]);
    assert_eq!((one.node_id, &*one.host, one.port), (5, "kafka.example", 19092));
    assert_eq!((other.broker_id, &*other.host, other.port), (5, "kafka.example", 19092));
    assert_eq!((metadata.controller_id, cluster.controller_id), (5, 5));
    assert_eq!(metadata.cluster_id.as_deref(), Some(&*cluster.cluster_id));
}

#[test]
fn an_invalid_setting_ends_with_2_and_helpful_output() {
    let dir = dir();
    let check = |args: &[&str], texts: &[&str]| check_refused(dir.path(), args, 2, texts);
    check(&["--set", "num.partition=3"], &["--set", "num.partition", "did you mean num.partitions?"]);
    check(&["--set", "num.partitions=0"], &["--set", "num.partitions", "from 1 to 10000"]);
    check(&["--set", "retention.bytes=1"], &["--set", "did you mean log.retention.bytes?"]);
    check(&["--memory", "1MiB"], &["--memory", "memory.budget", "32 MiB"]);
    check(&["--listen", "localhost"], &["--listen", "localhost", "HOST:PORT"]);
    check(&["--listen", "INSIDE://localhost:9092"], &["--listen", "\"INSIDE\" has no protocol"]);
    check(&["--set", "port=9092"], &["--set", "--listen HOST:PORT"]);
    check(&["--advertise", "0.0.0.0:9092"], &["--advertise", "0.0.0.0:9092"]);
    check(&["--config", "none.toml"], &["--config", "none.toml"]);

    fs::write(dir.path().join("o.toml"), "data = \"d\"\n\n\"num.partition\" = 3\n").unwrap();
    check(&["--config", "o.toml"], &["o.toml:3", "num.partition", "did you mean num.partitions?"]);
    fs::write(dir.path().join("o.toml"), "\"num.partitions\" = 3\nlisten = [\n").unwrap();
    check(&["--config", "o.toml"], &["o.toml:"]);
    assert!(!dir.path().join("ottla-data").exists(), "nothing was created");
}

#[test]
fn a_port_in_use_ends_with_3() {
    let dir = dir();
    let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = taken.local_addr().unwrap().to_string();
    check_refused(dir.path(), &["--listen", &address], 3, &[&address, "stop the process", "--listen"]);
    assert!(!dir.path().join("ottla-data").exists(), "nothing was created");
}

#[test]
fn an_unusable_data_directory_ends_with_4() {
    let dir = dir();
    let listen = ["--listen", "127.0.0.1:0"];
    let check = |data: &str, texts: &[&str]| {
        check_refused(dir.path(), &[&listen[..], &["--data", data]].concat(), 4, texts);
    };
    fs::write(dir.path().join("file"), "").unwrap();
    check("file", &["file", "--data", "a file with this name exists"]);
    check("file/below", &["file/below", "--data", "a file with this name exists"]);

    let broker = Ottla::start(dir.path(), &["--data", "used"]);
    check("used", &["used", "in use by another process"]);
    check_produced_after(&broker);
    broker.kill();
    // The process that used the directory has ended, and its lock is gone.
    Ottla::start(dir.path(), &["--data", "used"]).stop(Signal::TERM);

    fs::create_dir_all(dir.path().join("damaged")).unwrap();
    fs::write(dir.path().join("damaged/state.db"), "this is no database, and was never one").unwrap();
    check("damaged", &["damaged/state.db"]);
}

/// Checks that the broker still works after another process tried to use its directory.
fn check_produced_after(broker: &Ottla) {
    let mut client = broker.client();
    create(&mut client, "a");
    check_produced(&mut client, "a", &["1"], 0);
}

#[test]
fn the_cluster_id_is_created_once() {
    let dir = dir();
    let other = tempfile::tempdir().unwrap();
    let broker = Ottla::start(dir.path(), &[]);
    let id = cluster_id(&mut broker.client());
    assert!(!id.is_empty());
    broker.stop(Signal::TERM);
    let broker = Ottla::start(dir.path(), &[]);
    assert_eq!(cluster_id(&mut broker.client()), id);
    broker.kill();
    let broker = Ottla::start(dir.path(), &[]);
    assert_eq!(cluster_id(&mut broker.client()), id);
    assert_ne!(cluster_id(&mut Ottla::start(other.path(), &[]).client()), id);
}

#[test]
fn it_shuts_down_cleanly_while_clients_are_connected() {
    let dir = dir();
    for (turn, signal) in [Signal::TERM, Signal::INT].into_iter().enumerate() {
        let broker = Ottla::start(dir.path(), &[]);
        let mut idle = broker.client();
        let mut waiting = broker.client();
        let mut half = broker.client();
        create(&mut idle, "a");
        let written = turn as i64 * 2;
        check_produced(&mut idle, "a", &["1", "2"], written);
        // One client waits for new records, and one has sent half of a request.
        let partition = FetchPartition {
            fetch_offset: written + 2,
            partition_max_bytes: 1 << 20,
            ..FetchPartition::default()
        };
        let topic = FetchTopic { topic: "a".into(), partitions: vec![partition], ..FetchTopic::default() };
        let long = FetchRequest {
            max_wait_ms: 60_000,
            min_bytes: 1,
            topics: vec![topic],
            ..FetchRequest::default()
        };
        let _ = waiting.send(12, &long);
        half.write(&[0, 0, 1, 0, 0, 3]);
        broker.stop(signal);
        assert!(idle.receive_frame().is_none(), "the connection is closed");
    }
    let broker = Ottla::start(dir.path(), &[]);
    assert_eq!(end_offset(&mut broker.client(), "a"), 4);
}

#[test]
fn group_members_continue_after_a_shutdown_and_after_a_kill() {
    let dir = dir();
    let settings = &["--set", "group.initial.rebalance.delay.ms=0"];
    let broker = Ottla::start(dir.path(), settings);
    let mut client = broker.client();
    let mut late = broker.client();
    create(&mut client, "orders");
    let protocols = || vec![JoinGroupRequestProtocol { name: "range".into(), ..Default::default() }];
    let joining = || JoinGroupRequest {
        group_id: "readers".into(),
        session_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: protocols(),
        ..JoinGroupRequest::default()
    };
    let joined = client.call(3, &joining());
    let member_id = joined.member_id.clone();
    let generation_id = joined.generation_id;
    assert_eq!((joined.error_code, generation_id), (ErrorCode::NONE, 1), "{joined:?}");
    let all = SyncGroupRequestAssignment {
        member_id: member_id.clone(),
        assignment: "all".into(),
        ..SyncGroupRequestAssignment::default()
    };
    let syncing = |assignments| SyncGroupRequest {
        group_id: "readers".into(),
        member_id: member_id.clone(),
        generation_id,
        assignments,
        ..SyncGroupRequest::default()
    };
    assert_eq!(client.call(3, &syncing(vec![all])).assignment, "all");
    let commit = |client: &mut TestClient, to| {
        let request = OffsetCommitRequest {
            member_id: member_id.clone(),
            generation_id_or_member_epoch: generation_id,
            ..commit("readers", "orders", to)
        };
        let answer = client.call(7, &request);
        assert_eq!(answer.topics[0].partitions[0].error_code, ErrorCode::NONE, "{answer:?}");
    };
    commit(&mut client, 7);
    // This member waits for the other one to join again, which does not happen.
    let waits = late.send(3, &joining());
    let beating = HeartbeatRequest {
        group_id: "readers".into(),
        member_id: member_id.clone(),
        generation_id,
        ..HeartbeatRequest::default()
    };
    while client.call(3, &beating).error_code != ErrorCode::REBALANCE_IN_PROGRESS {}
    broker.stop(Signal::TERM);
    assert_eq!(late.receive(waits).error_code, ErrorCode::COORDINATOR_NOT_AVAILABLE);

    let fetching = || OffsetFetchRequest { group_id: "readers".into(), topics: None, ..Default::default() };
    let check = |client: &mut TestClient, to| {
        assert_eq!(client.call(3, &beating).error_code, ErrorCode::NONE);
        assert_eq!(client.call(3, &syncing(Vec::new())).assignment, "all");
        assert_eq!(client.call(7, &fetching()).topics[0].partitions[0].committed_offset, to);
    };
    let broker = Ottla::start(dir.path(), settings);
    let mut client = broker.client();
    check(&mut client, 7);
    commit(&mut client, 8);
    broker.kill();
    let broker = Ottla::start(dir.path(), settings);
    check(&mut broker.client(), 8);
    broker.stop(Signal::INT);
}

#[test]
fn acknowledged_records_survive_a_kill() {
    let dir = dir();
    for turn in 0..3 {
        let broker = Ottla::start(dir.path(), &[]);
        let mut client = broker.client();
        create(&mut client, "a");
        assert_eq!(end_offset(&mut client, "a"), turn * 2);
        check_produced(&mut client, "a", &["1", "2"], turn * 2);
        broker.kill();
    }
}

#[test]
fn a_stopping_broker_closes_its_listener_before_its_connections() {
    let dir = dir();
    let broker = Ottla::start(dir.path(), &[]);
    let mut clients = [(); 100].map(|()| broker.client());
    for client in &mut clients {
        client.call(0, &ApiVersionsRequest::default());
    }
    let address = clients[0].stream().peer_addr().unwrap();
    broker.signal(Signal::TERM);
    clients[0].expect_close();
    assert_eq!(TcpStream::connect(address).unwrap_err().kind(), ErrorKind::ConnectionRefused);
}
