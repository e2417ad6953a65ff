//! Starts without the configuration, and copies of a data directory whose clients outlive the original.

use std::{fs, path::Path, process::Command};

use ottla_protocol::{
    ErrorCode,
    messages::{
        alter_share_group_offsets::{
            AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
            AlterShareGroupOffsetsRequestTopic,
        },
        consumer_group_heartbeat::ConsumerGroupHeartbeatRequest,
        end_txn::EndTxnRequest,
        init_producer_id::InitProducerIdRequest,
        join_group::{JoinGroupRequest, JoinGroupRequestProtocol},
        metadata::MetadataRequest,
    },
};
use ottla_records::{BatchBuilder, NewRecord, ProducerInstance, Sequence};
use ottla_storage::{Clock, SystemClock, clock_numbers::lowest_epoch};
use ottla_storage_tools::RestoreNote;
use ottla_testing_internal::{TestClient, eventually};
use rustix::process::Signal;

use super::{
    check_produced, create,
    data_of_3d8350f::unpack,
    end_offset,
    process::{Ottla, dir},
    produce,
};

/// Runs a command in a directory. Returns its exit code and output.
fn run(dir: &Path, command: &str) -> (i32, String) {
    let mut ottla = Command::new(env!("CARGO_BIN_EXE_ottla"));
    let output = ottla.args(command.split(' ')).env_clear().current_dir(dir).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[track_caller]
fn succeed(dir: &Path, command: &str) -> String {
    let (code, text) = run(dir, command);
    assert_eq!(code, 0, "{command}: {text}");
    text
}

/// Copies the directory of a broker that is idle or has ended, as a snapshot would.
pub(super) fn snapshot(dir: &Path, name: &str) {
    assert!(Command::new("cp").args(["-a", "ottla-data", name]).current_dir(dir).status().unwrap().success());
}

/// Starts a broker with these arguments. Returns the `retention.ms` of its topic `t`, and its last lines of output.
fn retention(dir: &Path, args: &[&str]) -> (String, String) {
    let broker = Ottla::start(dir, args);
    create(&mut broker.client(), "t");
    let settings = succeed(dir, &format!("config get --topic t --all -o plain -b {}", broker.addresses[0]));
    let value = settings.lines().find_map(|line| line.strip_prefix("retention.ms\t")?.split('\t').next());
    (value.unwrap().into(), broker.stop_and_read())
}

#[test]
fn an_absent_setting_never_shortens_retention() {
    let dir = dir();
    let dir = dir.path();
    fs::write(dir.join("ottla.toml"), "\"log.retention.hours\" = -1\n").unwrap();
    let (value, output) = retention(dir, &["--config", "ottla.toml"]);
    assert!(value == "-1" && !output.contains("kept") && !output.contains("not read"), "{value} {output}");
    succeed(dir, "storage backup backup");
    succeed(dir, "storage restore backup --data restored");
    for data in ["ottla-data", "ottla-data", "restored"] {
        let (value, output) = retention(dir, &["--data", data]);
        assert_eq!(value, "-1");
        assert!(output.contains("kept         log.retention.hours=-1 from an earlier start"), "{output}");
        assert!(output.contains("ottla.toml was not read; to use it, add --config ottla.toml"), "{output}");
    }
    assert_eq!(retention(dir, &["--set", "log.retention.minutes=1"]).0, "60000");
    assert_eq!(retention(dir, &[]).0, "604800000");
}

#[test]
fn an_export_and_an_import_keep_a_retention_in_hours() {
    let dir = dir();
    let dir = dir.path();
    let export = |name: &str| {
        succeed(dir, &format!("storage export kafka-{name}"));
        succeed(dir, &format!("storage import kafka-{name} --data {name}"));
        retention(dir, &["--data", name, "--set", "log.retention.ms=1000"]).0
    };
    retention(dir, &["--set", "log.retention.hours=1000"]);
    assert_eq!(export("configured"), "3600000000");
    let broker = Ottla::start(dir, &[]);
    succeed(dir, &format!("config set --all-brokers log.retention.hours=2000 -b {}", broker.addresses[0]));
    broker.stop(Signal::TERM);
    assert_eq!(export("changed"), "7200000000");
}

#[test]
fn a_restore_needs_an_empty_directory_and_keeps_the_records_of_an_older_version() {
    let dir = unpack("3d8350f.tar.gz");
    let dir = dir.path();
    let (code, text) = run(dir, "storage restore source");
    assert!(code == 4 && text.contains("ottla-data is not empty: move it away"), "{text}");
    let (code, text) = run(dir, "storage restore missing --data new");
    assert!(code == 4 && text.contains("missing is not a complete backup"), "{text}");

    // `logs/` may be a mount of its own.
    fs::create_dir_all(dir.join("new/logs/lost+found")).unwrap();
    let text = succeed(dir, "storage restore ottla-data --data new");
    assert!(
        text.contains("keeps all records until you configure one") && text.contains("all is well"),
        "{text}"
    );
    assert_eq!(retention(dir, &["--data", "new", "--insecure"]).0, "-1");
}

pub(super) fn init(client: &mut TestClient, id: Option<&'static str>) -> ProducerInstance {
    let request = InitProducerIdRequest {
        transactional_id: id.map(Into::into),
        transaction_timeout_ms: 600_000,
        ..InitProducerIdRequest::default()
    };
    let answer = client.call(4, &request);
    assert_eq!(answer.error_code, ErrorCode::NONE);
    ProducerInstance::new(answer.producer_id, answer.producer_epoch)
}

/// Makes a broker give out numbers. Returns an idempotent and a transactional producer's id, the leader epoch, a member epoch
/// and a generation.
fn numbers(broker: &Ottla) -> [i64; 5] {
    let client = &mut broker.client();
    create(client, "t");
    let metadata = client.call(9, &MetadataRequest { topics: None, ..MetadataRequest::default() });
    let topic = metadata.topics.iter().find(|topic| !topic.is_internal).unwrap();
    let heartbeat = |member_epoch| ConsumerGroupHeartbeatRequest {
        group_id: "new".into(),
        member_id: "one".into(),
        member_epoch,
        rebalance_timeout_ms: 1000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(vec![]),
        ..ConsumerGroupHeartbeatRequest::default()
    };
    let [member_epoch, _] = [0, -1].map(|epoch| client.call(1, &heartbeat(epoch)).member_epoch);
    let join = JoinGroupRequest {
        group_id: "classic".into(),
        session_timeout_ms: 6000,
        rebalance_timeout_ms: 1,
        protocol_type: "test".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "p".into(), ..JoinGroupRequestProtocol::default() }],
        ..JoinGroupRequest::default()
    };
    let generation = client.call(3, &join).generation_id;
    let [idempotent, transactional] = [None, Some("bank")].map(|id| init(client, id).id.0);
    [
        idempotent,
        transactional,
        topic.partitions[0].leader_epoch.into(),
        member_epoch.into(),
        generation.into(),
    ]
}

#[test]
fn a_copy_gives_out_no_number_of_its_original() {
    let dir = dir();
    let dir = dir.path();
    let broker = Ottla::start(dir, &[]);
    let mut last = numbers(&broker);
    broker.stop(Signal::TERM);
    snapshot(dir, "copy");
    snapshot(dir, "same");
    for data in ["ottla-data", "copy", "same"] {
        // A restore takes longer than the original has had epochs.
        assert!(eventually(|| last[2..]
            .iter()
            .all(|epoch| *epoch < lowest_epoch(SystemClock::new().wall()).into())));
        let next = numbers(&Ottla::start(dir, &["--data", data]));
        assert!(last.iter().zip(next).all(|(last, next)| *last < next), "{data}: {last:?}, then {next:?}");
        last = next;
    }
}

/// Writes a record in a transaction that its partition joins by itself.
pub(super) fn send(
    client: &mut TestClient,
    topic: &str,
    producer: ProducerInstance,
    sequence: i32,
) -> ErrorCode {
    send_in(12, client, topic, producer, sequence)
}

pub(super) fn send_in(
    version: i16,
    client: &mut TestClient,
    topic: &str,
    producer: ProducerInstance,
    sequence: i32,
) -> ErrorCode {
    let mut batch =
        BatchBuilder::new().producer(producer.id, producer.epoch, Sequence(sequence)).transactional();
    batch.push(&NewRecord { value: Some(topic.as_bytes()), ..NewRecord::default() }).unwrap();
    let mut request = produce(topic, &["replaced"]);
    request.transactional_id = Some("bank".into());
    request.topic_data[0].partition_data[0].records = batch.build().unwrap().into();
    client.call(version, &request).responses[0].partition_responses[0].error_code
}

pub(super) fn commit(client: &mut TestClient, producer: ProducerInstance) -> ErrorCode {
    let request = EndTxnRequest {
        transactional_id: "bank".into(),
        producer_id: producer.id.0,
        producer_epoch: producer.epoch.0,
        committed: true,
        ..EndTxnRequest::default()
    };
    client.call(3, &request).error_code
}

#[test]
fn a_copy_commits_no_half_of_a_transaction() {
    let dir = dir();
    let dir = dir.path();
    let broker = Ottla::start(dir, &[]);
    let client = &mut broker.client();
    ["debits", "credits"].into_iter().for_each(|topic| create(client, topic));
    let producer = init(client, Some("bank"));
    succeed(dir, "storage backup before");
    assert_eq!(send(client, "debits", producer, 0), ErrorCode::NONE);
    succeed(dir, "storage backup during");
    broker.kill();
    snapshot(dir, "snapshot");
    snapshot(dir, "declared");
    fs::remove_file(dir.join("declared/running")).unwrap();

    // The original continues the transaction after its crash.
    let broker = Ottla::start(dir, &[]);
    let client = &mut broker.client();
    assert_eq!([send(client, "credits", producer, 0), commit(client, producer)], [ErrorCode::NONE; 2]);

    for data in ["before", "during", "snapshot", "declared"] {
        let flag = (data == "declared").then_some("--from-snapshot");
        let broker = Ottla::start(dir, &Vec::from_iter(["--data", data].into_iter().chain(flag)));
        let client = &mut broker.client();
        assert_eq!(send(client, "credits", producer, 0), ErrorCode::INVALID_PRODUCER_EPOCH, "{data}");
        assert_eq!(commit(client, producer), ErrorCode::PRODUCER_FENCED, "{data}");
        init(client, Some("bank"));
        let end = end_offset(client, "debits");
        check_produced(client, "debits", &["last"], end);
        let read = format!("consume debits --read-committed -n 1 --idle 60s -b {}", broker.addresses[0]);
        assert_eq!(succeed(dir, &read), "last\n", "{data}");
    }
}

#[test]
fn a_backup_keeps_its_time_and_a_snapshot_gets_an_estimate() {
    let dir = dir();
    let dir = dir.path();
    let note = |name: &str| RestoreNote::read(&dir.join(name)).unwrap().unwrap();
    let before = SystemClock::new().wall();
    let broker = Ottla::start(dir, &[]);
    succeed(dir, "storage backup backup");
    assert!(!broker.stop_and_read().contains("restored"));
    assert!(succeed(dir, "storage restore backup --data restored").contains("old at the restore"));
    assert!(note("backup").point >= Some(before) && !note("backup").is_estimate);
    assert_eq!(note("restored"), note("backup"));

    // The time of the backup is outdated when a broker has run on it.
    Ottla::start(dir, &["--data=restored"]).stop(Signal::TERM);
    let output = Ottla::start(dir, &["--data=restored", "--from-snapshot"]).stop_and_read();
    assert!(
        output.contains("restore point is about") && output.contains("remove --from-snapshot"),
        "{output}"
    );
    assert!(note("restored").point > note("backup").point);

    // A copy with new file times does not pass for fresh data.
    let touch = "find ottla-data -type f -exec touch -t 209001010000 {} +";
    assert!(Command::new("sh").args(["-c", touch]).current_dir(dir).status().unwrap().success());
    succeed(dir, "storage restore ottla-data --data copied");
    assert!(note("copied").point.unwrap().0 < before.0 + 7 * 3_600_000);
}

#[test]
fn a_backup_whose_write_ahead_log_was_cut_is_refused() {
    let dir = dir();
    let dir = dir.path();
    let broker = Ottla::start(dir, &[]);
    let client = &mut broker.client();
    create(client, "t");
    (0..4).for_each(|offset| check_produced(client, "t", &["record"], offset));
    for (name, kept_half) in [("cut", true), ("missing", false)] {
        succeed(dir, &format!("storage backup {name}"));
        let file = fs::read_dir(dir.join(name).join("wal")).unwrap().next().unwrap().unwrap().path();
        let bytes = fs::read(&file).unwrap();
        if kept_half { fs::write(file, &bytes[..bytes.len() / 2]) } else { fs::remove_file(file) }.unwrap();
        for command in [
            "storage restore NAME --data new-NAME",
            "storage check --data NAME",
            "serve --listen 127.0.0.1:0 --set http.listen=off --data NAME",
        ] {
            let (code, text) = run(dir, &command.replace("NAME", name));
            assert!(code != 0 && text.contains(&format!("{name}/wal")), "{command}: {text}");
        }
    }
}

#[test]
fn a_cut_backup_without_watermarks_is_refused() {
    let dir = unpack("445ca8d.tar.gz");
    let file = fs::File::options().write(true).open(dir.path().join("backup/wal/0000000001.wal"));
    file.unwrap().set_len(4096).unwrap();
    let (code, text) = run(dir.path(), "storage restore backup --data new");
    assert!(code == 4 && text.contains("shorter than when this backup was made"), "{text}");
}

#[test]
fn the_advice_for_a_damaged_backup_saves_the_rest() {
    let dir = dir();
    let dir = dir.path();
    let broker = Ottla::start(dir, &[]);
    create(&mut broker.client(), "t");
    check_produced(&mut broker.client(), "t", &["kept"], 0);
    check_produced(&mut broker.client(), "t", &["rotten"], 1);
    // Like a snapshot, this copy has its last records only in the write-ahead log.
    succeed(dir, "storage restore ottla-data --data backup");
    let file = fs::read_dir(dir.join("backup/wal")).unwrap().next().unwrap().unwrap().path();
    let mut bytes = fs::read(&file).unwrap();
    let at = bytes.windows(6).position(|it| it == b"rotten").unwrap();
    bytes[at] ^= 1;
    fs::write(file, bytes).unwrap();

    let (code, text) = run(dir, "storage backup second --data backup");
    assert!(
        code == 4 && text.contains("backup/wal/") && text.contains("Keep your earlier backups"),
        "{text}"
    );
    let (code, text) = run(dir, "storage restore backup --data refused");
    assert!(code == 4 && text.contains("run `ottla storage repair` on the copy"), "{text}");
    // The backup's list of topics replaces even its database.
    fs::remove_file(dir.join("backup/state.db")).unwrap();
    succeed(dir, "storage repair backup --yes");
    succeed(dir, "storage restore backup --data restored");
    let broker = Ottla::start(dir, &["--data", "restored"]);
    assert_eq!(succeed(dir, &format!("consume t --until end -b {}", broker.addresses[0])), "kept\n");
}

#[test]
fn a_restore_fails_for_a_damaged_segment_but_not_for_an_index() {
    let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/../../internal/storage/local/tests/golden/v4");
    for (suffix, expected) in [("index", 0), ("log", 6)] {
        let dir = dir();
        let dir = dir.path();
        assert!(
            Command::new("cp").args(["-R", golden, "backup"]).current_dir(dir).status().unwrap().success()
        );
        fs::write(dir.join(format!("backup/logs/1/{:020}.{suffix}", 0)), "rot").unwrap();
        let (code, text) = run(dir, "storage restore backup --data new");
        assert_eq!((code, text.contains("`ottla storage repair new`")), (expected, expected == 6), "{text}");
        succeed(dir, "storage repair new --yes");
        succeed(dir, "storage backup again --data new");
    }
}

#[test]
fn a_start_notices_the_loss_of_the_first_file_of_the_write_ahead_log() {
    for is_killed in [false, true] {
        let dir = dir();
        let dir = dir.path();
        let broker = Ottla::start(dir, &[]);
        let client = &mut broker.client();
        create(client, "t");
        check_produced(client, "t", &["record"], 0);
        if is_killed {
            assert!(eventually(|| run(dir, "storage dump ottla-data/checkpoint")
                .1
                .contains("replay_from=1")));
            broker.kill();
        } else {
            broker.stop(Signal::TERM);
        }
        fs::remove_dir_all(dir.join("ottla-data/wal")).unwrap();
        fs::create_dir(dir.join("ottla-data/wal")).unwrap();
        for (command, expected) in
            [("storage check ottla-data", 6), ("serve --listen 127.0.0.1:0 --set http.listen=off", 4)]
        {
            let (code, text) = run(dir, command);
            assert!(
                code == expected && text.contains("the file with sequence 1 is missing"),
                "{command}: {text}"
            );
        }
    }
}

#[test]
fn a_restore_does_not_advise_to_move_the_directory_of_a_running_broker() {
    let dir = dir();
    let dir = dir.path();
    let _broker = Ottla::start(dir, &[]);
    succeed(dir, "storage backup backup");
    let (code, text) = run(dir, "storage restore backup");
    assert!(code == 4 && text.contains("a broker is using ottla-data: stop it before you move"), "{text}");
}

#[test]
fn the_flags_that_a_restore_prints_outrank_every_retention() {
    let dir = dir();
    let dir = dir.path();
    let broker = Ottla::start(dir, &[]);
    let client = &mut broker.client();
    create(client, "t");
    check_produced(client, "t", &["record"], 0);
    succeed(dir, &format!("config set --topic t retention.ms=1 --yes -b {}", broker.addresses[0]));
    succeed(dir, "storage backup backup");
    let text = succeed(dir, "storage restore backup --data restored");
    let flags = text.lines().find(|line| line.trim().starts_with("--set")).unwrap().split_whitespace();
    fs::write(dir.join("eager.toml"), "log.retention.check.interval.ms = 1\n").unwrap();
    let args = ["--data", "restored", "--config", "eager.toml"];
    let read = |broker: &Ottla| succeed(dir, &format!("consume t --until end -b {}", broker.addresses[0]));
    let broker = Ottla::start(dir, &Vec::from_iter(args.into_iter().chain(flags)));
    assert_eq!(read(&broker), "record\n");
    broker.stop(Signal::TERM);
    let broker = Ottla::start(dir, &args);
    assert!(eventually(|| read(&broker).is_empty()));
}

#[test]
fn a_share_group_that_was_ahead_of_its_log_skips_no_new_record() {
    let dir = dir();
    let dir = dir.path();
    let broker = Ottla::start(dir, &[]);
    create(&mut broker.client(), "t");
    check_produced(&mut broker.client(), "t", &["done"], 0);
    succeed(dir, "storage backup older");
    check_produced(&mut broker.client(), "t", &["lost"], 1);
    succeed(dir, &format!("group reset-offsets q --share -t t --to end --yes -b {}", broker.addresses[0]));
    broker.stop(Signal::TERM);
    // With `durability=os`, a power cut can leave the state newer than the logs.
    fs::copy(dir.join("ottla-data/state.db"), dir.join("older/state.db")).unwrap();
    let broker = Ottla::start(dir, &["--data", "older"]);
    check_produced(&mut broker.client(), "t", &["first", "second"], 1);
    assert_eq!(succeed(dir, &format!("consume t --share q -n 1 -q -b {}", broker.addresses[0])), "first\n");
}

#[test]
fn doctor_finds_a_share_group_beyond_the_end_of_its_log() {
    let dir = dir();
    let dir = dir.path();
    let broker = Ottla::start(dir, &[]);
    create(&mut broker.client(), "t");
    let partitions = vec![AlterShareGroupOffsetsRequestPartition { start_offset: 5, ..Default::default() }];
    let topics =
        vec![AlterShareGroupOffsetsRequestTopic { topic_name: "t".into(), partitions, ..Default::default() }];
    let reset = AlterShareGroupOffsetsRequest { group_id: "q".into(), topics, ..Default::default() };
    assert_eq!(broker.client().call(0, &reset).error_code, ErrorCode::NONE);
    let doctor = || run(dir, &format!("doctor -o plain -b {}", broker.addresses[0])).1;
    let report = doctor();
    let finding = report.lines().find(|line| line.starts_with("queues\tfinding\toffsets-past-end\tq\t"));
    let command = finding.expect(&report).split("\tottla ").nth(1).unwrap();
    succeed(dir, &format!("{command} --yes"));
    assert!(!doctor().contains("offsets-past-end"));
}
