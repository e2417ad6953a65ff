//! Exports, which the import reads back.

use std::{fs, path::PathBuf};

use ottla_records::{BatchBuilder, BatchHeader, NewRecord, Outcome, ProducerId, ProducerInstance};
use ottla_storage::{LogSettings, Produced, Stamp, Storage, TransactionChange, TransactionRow};
use ottla_transfer::{export, import};

use crate::{kafka::*, ottla::*};

fn target(ottla: &Ottla) -> PathBuf {
    ottla.root.path().join("kafka")
}

fn round_trip(ottla: &Ottla, topics: &[&str]) -> Ottla {
    round_trip_with(ottla, topics, false)
}

fn round_trip_with(ottla: &Ottla, topics: &[&str], accepts_gaps: bool) -> Ottla {
    let copy = Ottla::new();
    let before = files(&ottla.data);
    ottla.run(topics, |job| export(job, &target(ottla), 7, false)).unwrap();
    assert!(files(&ottla.data) == before);
    copy.run(&[], |job| import(job, &[target(ottla)], &[], accepts_gaps)).unwrap();
    copy
}

#[tokio::test]
async fn the_records_of_every_format_survive() {
    for name in ["v1", "v2", "v3", "v4", "cleaned"] {
        let ottla = golden(name);
        // The settings of this directory do not show that it was compacted.
        let copy = round_trip_with(&ottla, &[], name == "cleaned");
        let (copy, original) = (copy.read().await, ottla.read().await);
        assert!(copy.keys().eq(original.keys()));
        for (copy, original) in copy.values().zip(original.values()) {
            let added = copy.batches.strip_prefix(&original.batches[..]).unwrap();
            assert!(added.iter().all(|batch| BatchHeader::parse(batch).unwrap().is_control()));
            let before_open =
                |it: &Seen| Vec::from_iter(it.aborted.iter().copied().filter(|it| it.0 < original.bounds.1));
            assert_eq!(before_open(copy), before_open(original));
            assert!(!added.is_empty() || copy == original);
        }
    }
}

#[tokio::test]
async fn a_batch_across_the_log_start_loses_its_deleted_records() {
    let kafka = Kafka::with(&["t"]);
    let mut builder = BatchBuilder::new();
    for value in ["deleted value", "kept value"] {
        builder
            .push(&NewRecord { timestamp: NOW, value: Some(value.as_bytes()), ..NewRecord::default() })
            .unwrap();
    }
    kafka.segment("t-0", 0, &[in_epoch(3, builder.build().unwrap().to_vec())]);
    kafka.write("log-start-offset-checkpoint", "0\n1\nt 0 1\n");
    let ottla = Ottla::imported(&kafka);
    let copy = round_trip(&ottla, &[]);
    let exported = fs::read(target(&ottla).join("t-0/00000000000000000000.log")).unwrap();
    let text = String::from_utf8_lossy(&exported);
    assert_eq!(["deleted value", "kept value"].map(|it| text.contains(it)), [false, true]);
    let seen = &copy.read().await["t-0"];
    assert_eq!((seen.bounds, &seen.batches), ((1, 2), &vec![exported.clone()]));
}

#[test]
fn the_state_survives() {
    let kafka = Kafka::with(&["t", "u", "__consumer_offsets"]);
    kafka.metadata(6, &[setting("t", "retention.ms", Some("5")), acl(1, "User:a"), user("a")]);
    kafka.segment("t-0", 0, &[in_transaction(0, 7)]);
    kafka.segment(
        "__consumer_offsets-0",
        0,
        &[keyed(0, None, &commit_key("g"), Some(&commit_value(3, 1, 3)))],
    );
    let state = |ottla: &Ottla| {
        let it = ottla.stored();
        (it.offsets().unwrap(), it.topics, it.security, it.cluster_id, it.next_producer_id)
    };
    let ottla = Ottla::imported(&kafka);
    let mut expected = state(&ottla);
    // Nobody knows the default of the first Kafka, so the import has kept all records.
    expected.1[1].settings.insert("retention.ms".into(), "-1".into());
    assert_eq!(state(&round_trip(&ottla, &[])), expected);
    let (offsets, topics, security, ..) = state(&round_trip(&Ottla::imported(&kafka), &["u"]));
    assert_eq!((offsets.len(), topics.len(), security.users.len()), (0, 1, 0));
}

#[tokio::test]
async fn only_a_decided_transaction_is_committed() {
    let ottla = Ottla::imported(&Kafka::with(&["t"]));
    let id = ottla.stored().topics[0].logs[0];
    let broker = ottla.start();
    let log = broker.open_log(id, LogSettings::default());
    let (appender, mut deliveries) = broker.appender();
    // The last producer has begun another transaction after its commit.
    for (id, previous, outcome) in
        [(1, None, None), (2, None, Some(Outcome::Commit)), (3, Some(0), Some(Outcome::Commit))]
    {
        let batch = in_transaction(0, id);
        let header = BatchHeader::parse(&batch).unwrap();
        let _ticket = appender.append(
            log.clone(),
            Produced { bytes: batch.into(), header, stamp: Stamp::Keep, order_view: None },
        );
        assert!(deliveries.recv().await.unwrap().answers[0].1.is_ok());
        let row = TransactionRow {
            id: id.to_string().into(),
            producer: ProducerInstance::new(id, 0),
            previous: previous.map(|id| ProducerInstance::new(id, 9)),
            is_previous_fenced: false,
            timeout_ms: 1000,
            started_at: Some(NOW),
            outcome,
            updated_at: NOW,
        };
        broker
            .groups()
            .change_transaction(TransactionChange { row, partitions: Vec::new(), offsets: None })
            .await
            .unwrap();
    }
    broker.topics().reserve_producer_ids(10, ProducerId(0)).await.unwrap();
    says(ottla.run(&[], |job| export(job, &target(&ottla), 1, false)).unwrap_err(), "in use");
    broker.close().await.unwrap();
    let seen = &round_trip(&ottla, &[]).read().await["t-0"];
    assert_eq!((seen.bounds, &seen.aborted[..]), ((0, 6), &[(0, 1), (2, 3)][..]));
}

#[test]
fn settings_of_kafka_3_are_imported_and_then_exported_as_those_of_kafka_4() {
    let kafka = Kafka::with(&["t"]);
    let old = [
        ("message.format.version", "2.8"),
        ("message.timestamp.after.max.ms", "5"),
        ("message.timestamp.difference.max.ms", "9"),
        ("retention.ms", "-1"),
        ("segment.bytes", "100"),
    ];
    kafka.metadata(2, &old.map(|(name, value)| setting("t", name, Some(value))));
    let check = |ottla: &Ottla, expected: &[(&str, &str)]| {
        let settings = ottla.stored().topics.remove(0).settings;
        assert_eq!(Vec::from_iter(settings.iter().map(|(name, value)| (&**name, &**value))), expected);
    };
    let ottla = Ottla::imported(&kafka);
    check(&ottla, &old);
    let new = [
        ("message.timestamp.after.max.ms", "5"),
        ("message.timestamp.before.max.ms", "9"),
        ("retention.ms", "-1"),
        ("segment.bytes", "1048576"),
    ];
    check(&round_trip(&ottla, &[]), &new);
}

#[test]
fn a_failed_export_removes_only_its_own_files() {
    let kafka = Kafka::with(&["t"]);
    kafka.segment("t-0", 0, &[batch(0), batch(1)]);
    let ottla = Ottla::imported(&kafka);
    let before = files(&kafka.path());
    says(ottla.run(&[], |job| export(job, &kafka.path(), 1, false)).unwrap_err(), "is not empty");
    assert_eq!(files(&kafka.path()), before);
    for rest in [&[][..], &batch(1)[..70]] {
        fs::write(ottla.data.join("logs/1/00000000000000000000.log"), [&batch(0), rest].concat()).unwrap();
        says(
            ottla.run(&[], |job| export(job, &target(&ottla), 1, false)).unwrap_err(),
            "damaged at offset 1",
        );
        assert_eq!(target(&ottla).read_dir().unwrap().count(), 0);
    }
}
