//! The offsets that partitions skip after a restore: no consumer misses a record, and no count includes them.

use std::fs;

use ottla_protocol::{
    ErrorCode, Records,
    messages::{
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        offset_for_leader_epoch::{
            OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
        },
    },
};
use ottla_records::{BatchHeader, Batches};
use ottla_storage::gaps::SKIPPED_OFFSETS;
use ottla_storage_tools::RestoreNote;
use ottla_testing_internal::{TestClient, eventually};
use rustix::process::Signal;
use serde_json::Value;

use super::{
    check_produced, end_offset,
    process::{Ottla, dir},
};
use crate::{cli::shell::Shell, http::web::Web};

/// The versions of Fetch that kafka-go and current clients use.
const OLD: i16 = 10;
const NEW: i16 = 12;

/// Runs a script that must succeed.
#[track_caller]
fn run(shell: &Shell, broker: &Ottla, script: &str) -> String {
    let output = shell.run(&format!("set -e; OTTLA_BOOTSTRAP={}\n{script}", broker.addresses[0]));
    assert!(!output.contains("[exit "), "{script}\n{output}");
    output
}

/// A broker on a backup that was made after this script.
fn restored(shell: &Shell, script: &str) -> Ottla {
    let original = Ottla::start(shell.dir.path(), &[]);
    run(shell, &original, &format!("{script}\nottla storage backup backup"));
    original.kill();
    Ottla::start(shell.dir.path(), &["--data=backup", "--set=http.listen=127.0.0.1:0"])
}

/// The batches that a client gets from an offset of the topic `t`.
fn fetch(client: &mut TestClient, version: i16, fetch_offset: i64) -> Vec<BatchHeader> {
    let partition =
        FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..FetchPartition::default() };
    let topic = FetchTopic { topic: "t".into(), partitions: vec![partition], ..FetchTopic::default() };
    let answer = client.call(version, &FetchRequest { topics: vec![topic], ..FetchRequest::default() });
    let answer = &answer.responses[0].partitions[0];
    assert_eq!(answer.error_code, ErrorCode::NONE, "at {fetch_offset}");
    let Records::Bytes(bytes) = &answer.records else { return Vec::new() };
    Batches::new(bytes.clone()).map(|batch| *batch.unwrap().header()).collect()
}

/// The offsets of the records that a client gets from an offset on, if it takes markers for records.
fn offsets_from(client: &mut TestClient, version: i16, mut position: i64) -> Vec<i64> {
    let mut offsets = Vec::new();
    while let batches @ [.., last] = &fetch(client, version, position)[..] {
        assert!(last.record_count > 0, "a response ends with an empty batch");
        offsets.extend(batches.iter().filter(|it| it.record_count > 0).map(|it| it.base_offset.0));
        position = last.next_offset().0;
    }
    offsets
}

fn end_of_epoch(client: &mut TestClient, leader_epoch: i32) -> i64 {
    let partition = OffsetForLeaderPartition { leader_epoch, ..OffsetForLeaderPartition::default() };
    let topic = OffsetForLeaderTopic { topic: "t".into(), partitions: vec![partition], ..Default::default() };
    let request = OffsetForLeaderEpochRequest { topics: vec![topic], ..Default::default() };
    client.call(4, &request).topics[0].partitions[0].end_offset
}

#[test]
fn each_position_leads_to_the_first_new_record() {
    let shell = Shell::new("127.0.0.1:1");
    let broker = restored(&shell, "ottla topic create t; echo old | ottla produce t");
    let client = &mut broker.client();
    let end = end_offset(client, "t");
    assert!(end > SKIPPED_OFFSETS, "{end}");
    assert_eq!(run(&shell, &broker, "ottla consume t --until end"), "old\n");
    let epoch = fetch(client, NEW, 0)[0].leader_epoch.0;
    assert_eq!(end_of_epoch(client, epoch), end, "no consumer finds a truncation");
    for position in [1, 7, end - 1] {
        assert_eq!(offsets_from(client, NEW, position), [end - 1], "only the marker");
        assert_eq!(offsets_from(client, OLD, position), [0; 0]);
    }
    check_produced(client, "t", &["new"], end);

    // The gap survives a crash, and a restart leaves no further one.
    broker.kill();
    let broker = Ottla::start(shell.dir.path(), &["--data=backup"]);
    let client = &mut broker.client();
    assert_eq!([end_offset(client, "t"), end_of_epoch(client, epoch)], [end + 1, end]);
    assert_eq!(offsets_from(client, OLD, 0), [0, end]);
    assert_eq!(offsets_from(client, NEW, 0), [0, end - 1, end]);
    assert_eq!(run(&shell, &broker, "ottla consume t --from -2 --until end"), "old\nnew\n");

    // A position stays valid as long as no record after it is deleted.
    run(&shell, &broker, &format!("ottla topic delete-records t --before {end} --yes"));
    for version in [OLD, NEW] {
        assert_eq!([1, 7].map(|position| offsets_from(client, version, position)), [[end]; 2]);
    }
}

#[test]
fn an_old_client_passes_a_gap_after_compacted_records() {
    let shell = Shell::new("127.0.0.1:1");
    let script = "ottla topic create t --set cleanup.policy=compact --set segment.ms=1 --set min.cleanable.dirty.ratio=0
        echo kept | ottla produce t --key one; echo replaced | ottla produce t --key two";
    restored(&shell, script).stop(Signal::TERM);
    let broker = Ottla::start(shell.dir.path(), &["--data=backup", "--set=log.cleaner.backoff.ms=10"]);
    let client = &mut broker.client();
    let end = end_offset(client, "t");
    run(&shell, &broker, "echo new | ottla produce t --key two; echo last | ottla produce t --key three");
    assert!(eventually(|| !offsets_from(client, OLD, 0).contains(&1)));
    assert_eq!(offsets_from(client, OLD, 0), [0, end, end + 1]);
}

#[test]
fn no_count_includes_the_gap() {
    let shell = Shell::new("127.0.0.1:1");
    let script = r"ottla topic create t; ottla group reset-offsets jobs --share --topic t --to beginning --yes
        printf 'a\nb\n' | ottla produce t; ottla consume t -g done -n 2; ottla consume t -g behind -n 1";
    let broker = restored(&shell, script);
    let end = end_offset(&mut broker.client(), "t");
    let lag = |group: &str| run(&shell, &broker, &format!("ottla group describe {group} -o json"));
    assert!(
        lag("done").contains(&format!(r#""committed":{end},"#)),
        "Kafka's tools see no lag: {}",
        lag("done")
    );
    run(&shell, &broker, "echo c | ottla produce t");
    for (group, records) in [("done", 1), ("behind", 2), ("jobs", 3)] {
        assert!(lag(group).contains(&format!(r#""lag":{records},"#)), "{}", lag(group));
    }
    let plan = shell.run(&format!("ottla topic delete t -b {}", broker.addresses[0]));
    assert!(plan.contains(" 3 records") && plan.contains("jobs (3), behind (2), done (1)"), "{plan}");

    let web = Web::of(broker, dir());
    let topic = web.get("/api/v1/topics/t");
    assert_eq!((topic["records"].as_i64(), topic["lag"].as_i64()), (Some(3), Some(6)), "{topic}");
    assert_eq!(run(&shell, &web.broker, "ottla consume t --share jobs -n 3"), "a\nb\nc\n");
}

#[test]
fn only_a_restore_that_may_have_lost_records_leaves_a_gap() {
    let shell = Shell::new("127.0.0.1:1");
    let dir = shell.dir.path();
    fs::create_dir(dir.join("bucket")).unwrap();
    let url = format!("file://{}/bucket", dir.display());
    let broker = Ottla::start(dir, &["--bucket", &url]);
    run(&shell, &broker, "ottla topic create t; echo old | ottla produce t");
    assert!(eventually(|| fs::read_to_string(dir.join("log")).unwrap().contains("a complete restore point")));
    broker.stop(Signal::TERM);

    let moved = Ottla::start(dir, &["--bucket", &url, "--restore", "--data=moved"]);
    assert_eq!(end_offset(&mut moved.client(), "t"), 1);
    moved.stop(Signal::TERM);
    let snapshot = Ottla::start(dir, &["--bucket", &url, "--from-snapshot", "--data=moved"]);
    assert!(end_offset(&mut snapshot.client(), "t") > SKIPPED_OFFSETS);
    snapshot.stop(Signal::TERM);
    let check = shell.run(&format!("ottla storage check {url}"));
    assert!(check.contains("1 topic and 1 record"), "{check}");
}

#[test]
fn the_gap_of_a_file_copy_does_not_depend_on_the_time_of_the_copy() {
    let shell = Shell::new("127.0.0.1:1");
    let dir = shell.dir.path();
    let original = Ottla::start(dir, &[]);
    run(&shell, &original, "ottla topic create t");
    original.kill();
    shell.check(
        "cp -r ottla-data first; cp -r ottla-data second; find second -exec touch -d '+1 hour' {} +",
        "",
    );
    let ends =
        ["first", "second"].map(|data| end_offset(&mut Ottla::start(dir, &["--data", data]).client(), "t"));
    let notes = ["first", "second"].map(|data| RestoreNote::read(&dir.join(data)).unwrap().unwrap());
    assert!(notes[0].point < notes[1].point && notes[0].earliest.is_some());
    assert_eq!(notes[0].earliest, notes[1].earliest);
    assert!(SKIPPED_OFFSETS <= ends[0] && ends[0] <= ends[1], "{ends:?}");
}

#[test]
fn the_loss_of_one_record_before_the_gap_is_reported() {
    let shell = Shell::new("127.0.0.1:1");
    let broker = restored(
        &shell,
        r"ottla topic create t; printf 'a\nb\n' | ottla produce t; ottla consume t -g behind -n 1",
    );
    let end = end_offset(&mut broker.client(), "t");
    let script = format!(
        "ottla topic delete-records t --before {end} --yes; echo c | ottla produce t; ottla consume t -g behind -n 1; ottla doctor || true"
    );
    let output = run(&shell, &broker, &script);
    assert!(output.contains("behind: a request has deleted 1 unread record"), "{output}");
}

#[test]
fn a_search_for_the_newest_records_reads_few_before_the_gap() {
    let shell = Shell::new("127.0.0.1:1");
    let script = "ottla topic create t; head -c 600000 /dev/urandom | base64 -w 0 | ottla produce t; seq 100 | ottla produce t";
    let web = Web::of(restored(&shell, script), dir());
    let response = web.request("GET", "/api/v1/topics/t/records?order=newest&limit=10", &[], &[]);
    let text = response.into_body().read_to_string().unwrap();
    let lines = Vec::from_iter(text.lines().map(|it| it.parse::<Value>().unwrap()));
    let offsets = Vec::from_iter(lines.iter().filter_map(|it| it["offset"].as_i64()));
    assert_eq!(offsets, Vec::from_iter((91..=100).rev()), "{text}");
    // The search reports its share of the bytes that it has read.
    assert!(lines.last().unwrap()["bytes"].as_u64().is_some_and(|bytes| bytes < 5000), "{text}");

    run(&shell, &web.broker, "echo new | ottla produce t");
    let response =
        web.request("GET", "/api/v1/topics/t/records?order=oldest&partition=0&offset=100", &[], &[]);
    let text = response.into_body().read_to_string().unwrap();
    assert!(text.contains(r#""100""#) && text.contains(r#""new""#), "{text}");
}

#[test]
fn the_copy_of_a_stopped_broker_repeats_no_offset_when_it_is_put_back() {
    let shell = Shell::new("127.0.0.1:1");
    let dir = shell.dir.path();
    for (script, after) in [
        ("ottla topic create t; echo old | ottla produce t", "cp -a ottla-data saved"),
        ("echo lost | ottla produce t", "rm -r ottla-data; mv saved ottla-data"),
    ] {
        let broker = Ottla::start(dir, &[]);
        assert!(
            !run(&shell, &broker, &format!("{script}; ottla doctor -o json || true"))
                .contains("data-restored")
        );
        broker.stop(Signal::TERM);
        shell.check(after, "");
    }
    let broker = Ottla::start(dir, &[]);
    let end = end_offset(&mut broker.client(), "t");
    assert!(end > SKIPPED_OFFSETS, "{end}");
    check_produced(&mut broker.client(), "t", &["new"], end);
}

#[test]
fn an_undeleted_topic_is_no_target_of_a_mirror_and_gets_its_gap_at_once() {
    let shell = Shell::new("127.0.0.1:1");
    let dir = shell.dir.path();
    fs::create_dir(dir.join("bucket")).unwrap();
    let bucket = format!("--bucket=file://{}", dir.join("bucket").display());
    let original = Ottla::start(dir, &[&bucket, "--set=bucket.interval.ms=100"]);
    let script = "eventually 'ls bucket/bases/*'; ottla topic create t; echo old | ottla produce t; ottla topic delete t --yes
        eventually 'ottla storage undelete file://$PWD/bucket t'; ottla storage backup backup";
    run(&shell, &original, script);
    original.kill();
    let restored = Ottla::start(dir, &["--data=backup"]);
    assert!(end_offset(&mut restored.client(), "t") > SKIPPED_OFFSETS);
}

#[test]
fn a_restored_target_of_a_mirror_gets_its_gap_before_the_first_record_of_a_producer() {
    let shell = Shell::new("127.0.0.1:1");
    let dir = shell.dir.path();
    let source = Ottla::start(dir, &["--data=source"]);
    run(
        &shell,
        &source,
        "for topic in moved t; do ottla topic create $topic; echo old | ottla produce $topic; done",
    );
    let mirror =
        format!("ottla mirror run --from {} --to $OTTLA_BOOTSTRAP --until-equal", source.addresses[0]);
    // Without the mirror's commits, only the topic can tell that it is a target. A change of its settings keeps that.
    let script = format!(
        "{mirror}; echo own | ottla produce moved; ottla group delete ottla-mirror --yes
        ottla config set --topic t segment.ms=7777777"
    );
    let target = restored(&shell, &script);
    assert!(end_offset(&mut target.client(), "moved") > SKIPPED_OFFSETS);
    run(&shell, &source, "echo new | ottla produce t");
    run(&shell, &target, &format!("{mirror} --topics t"));
    assert_eq!(end_offset(&mut target.client(), "t"), 2);

    target.kill();
    let target = Ottla::start(dir, &["--data=backup"]);
    assert_eq!(end_offset(&mut target.client(), "t"), 2);
    run(&shell, &target, "echo own | ottla produce t");
    let end = end_offset(&mut target.client(), "t");
    assert!(end > SKIPPED_OFFSETS, "{end}");
    check_produced(&mut target.client(), "t", &["last"], end);
    assert_eq!(run(&shell, &target, "ottla consume t --until end"), "old\nnew\nown\nlast\n");
}

#[test]
fn a_mirror_warns_of_a_restored_source_and_counts_no_gap_as_lag() {
    let shell = Shell::new("127.0.0.1:1");
    let dir = shell.dir.path();
    let original = Ottla::start(dir, &[]);
    let target = Ottla::start(dir, &["--data=target"]);
    let clusters = format!("--from $OTTLA_BOOTSTRAP --to {}", target.addresses[0]);
    let copy = format!("ottla mirror run {clusters} --until-equal");
    let script = "ottla topic create t; echo old | ottla produce t; ottla storage backup backup; echo lost | ottla produce t";
    assert!(!run(&shell, &original, &format!("{script}; {copy}")).contains("was restored"));
    original.kill();

    let source = Ottla::start(dir, &["--data=backup"]);
    let status = run(
        &shell,
        &source,
        &format!("seq 3 | ottla produce t; ottla mirror status {clusters} -o json || true"),
    );
    assert!(
        status.contains("topic t was restored in the source") && status.contains(r#""lag":3,"#),
        "{status}"
    );
    assert!(run(&shell, &source, &copy).contains("topic t was restored in the source"));
    assert_eq!(run(&shell, &target, "ottla consume t --until end"), "old\nlost\n1\n2\n3\n");
}
