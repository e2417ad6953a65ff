//! One broker with every feature in use, against each tool. `docs/internals/meetings.md` has the results.

mod files;
mod network;

use std::{
    io::Write,
    process::{Command, Stdio},
    sync::LazyLock,
};

use ottla_protocol::{
    ErrorCode,
    messages::{
        end_txn::EndTxnRequest,
        init_producer_id::InitProducerIdRequest,
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
    },
};
use ottla_records::{BatchBuilder, NewRecord, ProducerEpoch, ProducerId, Sequence};
use ottla_testing_internal::{
    Signal, TestClient, eventually,
    mqtt::client::{Client, Hello, Message},
};
use tempfile::TempDir;

use crate::{
    cli::shell::Shell,
    http::{queues, web::Web},
    serve::process::dir,
};

/// `show` prints the committed records of a topic in one line, with their offsets.
const SHOW: &str =
    r#"show() { ottla consume "$@" --read-committed --until end -f '%o=%s\n' | paste -sd ' '; }"#;
/// Reads the records that every tool must keep.
const READ: &str = "for topic in view bank table mqtt; do show $topic; done";
const RECORDS: &str = "0=p2 1=p0 2=p1\n0=committed 4=plain\n1=kept 2=new\n0=on";

fn start(dir: TempDir) -> Web {
    let args = "--listen 127.0.0.1:0 --mqtt 127.0.0.1:0 --set log.cleaner.backoff.ms=50";
    Web::start_in(dir, &Vec::from_iter(args.split(' ')))
}

fn stop(web: Web) -> TempDir {
    web.broker.stop(Signal::TERM);
    web.dir
}

/// A copy of the directory that [`fill`] leaves.
fn filled() -> TempDir {
    static ARCHIVE: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let home = stop(fill());
        // Without the file `running`, the copy does not count as a restore.
        let args = ["-cf", "-", "--exclude=state.db-reserve", "--exclude=running", "ottla-data"];
        Command::new("tar").args(args).current_dir(&home).output().unwrap().stdout
    });
    let copy = dir();
    let mut tar =
        Command::new("tar").args(["-xf", "-"]).current_dir(&copy).stdin(Stdio::piped()).spawn().unwrap();
    tar.stdin.take().unwrap().write_all(&ARCHIVE).unwrap();
    assert!(tar.wait().unwrap().success());
    copy
}

/// Starts a broker, and uses every feature. [`queues::fill`] describes the queue and the schedule.
fn fill() -> Web {
    let web = start(dir());
    queues::fill(&web, "share.retry.backoff.ms=0");
    check(
        &web,
        r#"{ ottla topic create orders -p 3 --set order.view=view
        ottla topic create table -p 1 --set cleanup.policy=compact --set max.compaction.lag.ms=1
        ottla topic create typed -p 1 --set confluent.value.schema.validation=true
        ottla topic create bank -p 1
        echo '{"type":"record","name":"R","fields":[{"name":"n","type":"int"}]}' | ottla schema add typed-value -; } >out 2>&1
        printf 'a:old\nb:kept\na:new\n' | ottla produce table -q -K :
        for p in 2 0 1; do echo p$p | ottla produce orders -q -p $p; done
        echo '{"n":7}' | ottla produce typed -q --schema"#,
        "",
    );
    transact(web.broker.client(), "bank", "committed", Some(true));
    transact(web.broker.client(), "bank", "aborted", Some(false));
    let mut lamp = device(&web, "lamp");
    lamp.subscribe("lamp", 1);
    lamp.disconnect();
    device(&web, "switch").publish(&Message::retained("lamp", "on", 1));
    check(&web, "echo plain | ottla produce bank -q; eventually 'show table | grep ^1='", "");
    web
}

/// Checks that every feature continues where [`fill`] has ended.
fn check_continues(web: &Web) {
    check(web, READ, RECORDS);
    queues::check_continues(web);
    check(
        web,
        "echo next | ottla produce orders -q; ottla consume orders --ordered --until end | tail -1
        show typed; echo text | ottla produce typed 2>&1 | grep -om1 INVALID_RECORD
        echo b:next | ottla produce table -q -K :; eventually 'show table | grep ^2=new.*=next'",
        "next\n0={\"n\":7}\nINVALID_RECORD",
    );
    device(web, "switch").publish(&Message::new("lamp", "off", 1));
    device(web, "lamp").expect(&["on", "off"]);
    let mut new = device(web, "new");
    new.subscribe("lamp", 1);
    new.expect(&["on"]);
}

/// Runs a script in the broker's directory, and compares its output.
#[track_caller]
fn check(web: &Web, script: &str, expected: &str) {
    let script = format!("cd '{}'; {SHOW}\n{script}", web.dir.path().display());
    Shell::new(web.broker.addresses[0]).check(&script, expected);
}

fn device(web: &Web, id: &str) -> Client {
    let address = web.broker.line("mqtt").unwrap().split(' ').next().unwrap().parse().unwrap();
    Client::connect(address, &Hello::persistent(id))
}

/// Writes a value in a transaction with the same id. Without an outcome, the transaction stays open.
fn transact(mut client: TestClient, topic: &'static str, value: &'static str, commits: Option<bool>) {
    let init = InitProducerIdRequest {
        transactional_id: Some(value.into()),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    };
    let answer = client.call(4, &init);
    let producer_id = answer.producer_id;
    let producer_epoch = answer.producer_epoch;
    let mut batch = BatchBuilder::new()
        .producer(ProducerId(producer_id), ProducerEpoch(producer_epoch), Sequence(0))
        .transactional();
    batch.push(&NewRecord { value: Some(value.as_bytes()), ..Default::default() }).unwrap();
    let request =
        ProduceRequest { transactional_id: Some(value.into()), ..produce(topic, batch.build().unwrap()) };
    assert_eq!(client.call(12, &request).responses[0].partition_responses[0].error_code, ErrorCode::NONE);
    if let Some(committed) = commits {
        let end = EndTxnRequest {
            transactional_id: value.into(),
            producer_id,
            producer_epoch,
            committed,
            ..Default::default()
        };
        assert_eq!(client.call(3, &end).error_code, ErrorCode::NONE);
        // The next transaction of an id begins only after the markers of the last.
        assert!(eventually(|| client.call(4, &init).error_code == ErrorCode::NONE));
    }
}

fn produce(topic: &'static str, records: bytes::Bytes) -> ProduceRequest {
    let partition_data = vec![PartitionProduceData { records: records.into(), ..Default::default() }];
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data, ..Default::default() }
}

#[track_caller]
fn says(output: &str, parts: &[&str]) {
    for part in parts {
        assert!(output.contains(part), "{part:?} is not in {output}");
    }
}
