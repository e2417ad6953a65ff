//! `ottla mirror` and `ottla gateway`.

use std::process::Stdio;

use ottla_protocol::{
    ErrorCode, Records,
    messages::fetch::{FetchPartition, FetchRequest, FetchTopic},
};
use ottla_records::{
    BatchBuilder, FetchedMessages, MessageFormat, NewRecord, Offset, RecordBatch, downgrade,
};
use ottla_testing_internal::{Process, TestClient, listening_addresses};

use super::{READ, RECORDS, check, device, filled, produce, start, transact};
use crate::{cli::shell::Shell, serve::process::dir};

#[test]
fn a_mirror_copies_the_records_of_every_feature_and_names_the_rest() {
    let (from, to) = (start(filled()), start(dir()));
    let sides = format!("--from {} --to {}", from.broker.addresses[0], to.broker.addresses[0]);
    for command in ["run --until-equal", "switch --quiet-for 1ms --accept-loss"] {
        check(
            &to,
            &format!("ottla mirror {command} {sides} >out 2>&1 && grep ^warning out | sort"),
            "warning: MQTT's sessions and retained messages are not copied[..]
warning: later: schedule.target is not copied[..]would deliver all copied records again
warning: orders: order.view is not copied[..]
warning: the schema registry is not copied[..]
warning: typed: schema validation is not copied[..]",
        );
    }
    check(&to, "tail -1 out", "The target has everything that the source still has, but see [..]");
    let switch = |flags: &str| {
        format!("ottla mirror switch --quiet-for 1ms {flags} {sides} >out 2>&1; echo $? $(grep ^ottla out)")
    };
    check(&to, &switch(""), "6 ottla: the target's registry lacks 1 of the source's schemas[..]");
    check(&to, "ottla group list | grep -c '^q .*share'", "1");
    check(&to, READ, RECORDS);
    check(
        &to,
        &format!(
            "ottla schema import {}/registry >out 2>&1; {}; {}; show typed
            echo b:next | ottla produce table -q -K :; eventually 'show table | grep ^2=new.3=next'",
            from.url,
            switch(""),
            switch("--exclude later")
        ),
        "6 ottla: scheduled records of later wait in the source[..]
6 ottla: the source has MQTT sessions or retained messages[..]
0={\"n\":7}",
    );
}

#[test]
fn the_gateway_passes_every_feature_but_share_groups() {
    let web = start(filled());
    let shell = Shell::new(web.broker.addresses[0]);
    let args = ["gateway", "--listen", "127.0.0.1:0", "--broker-ports", "1"];
    let mut gateway =
        Process::spawn(shell.command("ottla").args(args).stdout(Stdio::piped()).stderr(Stdio::null()))
            .unwrap();
    let block = gateway.read_until(&|line| line.contains("connections")).unwrap();
    assert!(block.contains("share groups  not supported"), "{block}");
    let address = listening_addresses(&block)[0];
    let through = |script, expected| check(&web, &format!("OTTLA_BOOTSTRAP={address}; {script}"), expected);
    through(READ, RECORDS);
    through("show typed", "0={\"n\":7}");
    through(
        "ottla consume t --share q -n 1 2>&1 | head -1",
        "ottla: [..]ShareGroupHeartbeat[..]\n[exit [..]]",
    );

    let old = &mut TestClient::connect(address);
    assert_eq!(["orders", "later", "mqtt"].map(|topic| write_old(old, topic)), [ErrorCode::NONE; 3]);
    assert_eq!(write_old(old, "typed"), ErrorCode::INVALID_RECORD);
    assert_ne!(write_old(old, "view"), ErrorCode::NONE);
    device(&web, "lamp").expect(&["on", "old"]);
    through("ottla topic create out -p 1 >out; ottla consume out -n 3", "x\nz\nold");
    transact(TestClient::connect(address), "bank", "passed", Some(true));
    for (topic, expected) in [
        ("view", "0=p2 1=p0 2=p1 3=old"),
        ("bank", "0=committed 2=aborted 4=plain 5=passed"),
        ("table", "1=kept 2=new"),
        ("mqtt", "0=on 1=old"),
    ] {
        assert_eq!(read_old(old, topic), expected);
    }
}

/// Writes the value `old` with the key `lamp`, as a client of Kafka 0.8.
fn write_old(client: &mut TestClient, topic: &'static str) -> ErrorCode {
    let mut batch = BatchBuilder::new();
    batch.push(&NewRecord { key: Some(b"lamp"), value: Some(b"old"), ..Default::default() }).unwrap();
    let batch = RecordBatch::parse(batch.build().unwrap()).unwrap();
    let message = downgrade(&batch, MessageFormat::V0, Offset(0), usize::MAX).unwrap();
    client.call(0, &produce(topic, message)).responses[0].partition_responses[0].error_code
}

/// The offsets and values that a client of Kafka 0.8 reads.
fn read_old(client: &mut TestClient, topic: &'static str) -> String {
    let mut all = Vec::new();
    let mut fetch_offset = 0;
    loop {
        let partitions =
            vec![FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() }];
        let topics = vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }];
        let response = client.call(0, &FetchRequest { topics, ..Default::default() });
        let Records::Bytes(messages) = &response.responses[0].partitions[0].records else {
            panic!("{response:?}")
        };
        if messages.is_empty() {
            return all.join(" ");
        }
        let (batch, _) = FetchedMessages::new(messages).unwrap().to_batch(usize::MAX).unwrap();
        for record in batch.records().unwrap().map(Result::unwrap) {
            all.push(format!("{}={}", record.offset, String::from_utf8_lossy(record.value.unwrap())));
        }
        fetch_offset = batch.header().next_offset().0;
    }
}
