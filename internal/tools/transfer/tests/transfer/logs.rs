//! The records of an import.

use ottla_records::{
    BatchHeader, Compression, LeaderEpoch, MessageFormat, Offset,
    Outcome::{Abort, Commit},
    RecordBatch, TimestampMs,
    convert::BatchFilter,
    downgrade, recompress,
};
use proptest::{collection::vec, prelude::*, sample::Index};

use crate::{kafka::*, ottla::*};

async fn check(ottla: &Ottla, bounds: (i64, i64), offsets: &[i64]) {
    let batches = offsets.iter().copied().map(batch).collect();
    assert_eq!(ottla.read().await["t-0"], Seen { bounds, batches, aborted: Vec::new() });
}

#[tokio::test]
async fn offsets_survive_gaps_and_the_log_start() {
    let kafka = Kafka::with(&["t"]);
    let far = 5 << 30;
    kafka.segment("t-0", 0, &[b"deleted, so never read".into()]);
    let empty = BatchHeader::empty(Offset(17), 2, LeaderEpoch(3)).to_bytes();
    kafka.segment("t-0", 10, &[batch(10), batch(13), batch(15), empty.into()]);
    kafka.segment("t-0", 20, &[]);
    kafka.segment("t-0", far, &[batch(far + 1)]);
    kafka.segment("t-0", far + 9, &[]);
    kafka.write("cleaner-offset-checkpoint", format!("0\n1\nt 0 {}\n", far + 9));
    kafka.write("log-start-offset-checkpoint", "0\n1\nt 0 12\n");
    check(&Ottla::imported(&kafka), (12, far + 9), &[13, 15, far + 1]).await;
    kafka.write("log-start-offset-checkpoint", format!("0\n1\nt 0 {}\n", far + 9));
    check(&Ottla::imported(&kafka), (far + 9, far + 9), &[]).await;
}

#[tokio::test]
async fn leftovers_count_as_in_kafkas_recovery() {
    let kafka = Kafka::with(&["t"]);
    for base in [0, 2, 4] {
        kafka.segment("t-0", base, &[batch(base), batch(base + 1)]);
    }
    for (base, suffix, offset) in
        [(0, "log.swap", 3), (4, "log.swap", 5), (4, "index.cleaned", 5), (6, "log.deleted", 6)]
    {
        kafka.write(&format!("t-0/{base:020}.{suffix}"), batch(offset));
    }
    for dir in ["t-0.abc-delete", "t-0.abc-future", "t-0.abc-stray", "unlisted-0"] {
        kafka.segment(dir, 0, &[batch(9)]);
    }
    kafka.write("cleaner-offset-checkpoint", "0\n1\nt 0 4\n");
    let ottla = Ottla::new();
    says(ottla.import(&[&kafka]).unwrap(), "ignored unlisted-0");
    check(&ottla, (0, 6), &[3, 4, 5]).await;
}

#[tokio::test]
async fn a_torn_or_preallocated_end_is_no_damage_unless_it_was_durable() {
    for (torn, zeros) in [(0, 600_000), (9, 0), (70, 0), (70, 600_000)] {
        let kafka = Kafka::with(&["t"]);
        let ottla = Ottla::new();
        kafka.segment("t-0", 0, &[batch(0), batch(1)[..torn].into(), vec![0; zeros]]);
        assert_eq!(ottla.import(&[&kafka]).unwrap().contains("incomplete write"), torn > 0);
        check(&ottla, (0, 1), &[0]).await;

        kafka.write("recovery-point-offset-checkpoint", "0\n1\nt 0 2\n");
        let ottla = Ottla::new();
        says(ottla.import(&[&kafka]).unwrap_err(), "--accept-loss");
        ottla.import_the_rest(&kafka).unwrap();
        check(&ottla, (0, 2), &[0]).await;
    }
}

#[tokio::test]
async fn damage_in_the_middle_needs_consent() {
    let flipped = [0, 6, 8, 11, 12, 16, 70].map(|at| {
        let mut damaged = batch(1);
        damaged[at] ^= 0x40;
        damaged
    });
    for damaged in flipped.into_iter().chain([vec![0; 1020], vec![0; 300_000]]) {
        let kafka = Kafka::with(&["t"]);
        let ottla = Ottla::new();
        kafka.segment("t-0", 0, &[batch(0), damaged, batch(2)]);
        says(ottla.import(&[&kafka]).unwrap_err(), "0.log is damaged at byte 79, from offset 1 on");
        assert!(files(&ottla.data.join("logs")).is_empty());
        says(ottla.import_the_rest(&kafka).unwrap(), "t-0 lacks 1 offset");
        check(&ottla, (0, 3), &[0, 2]).await;
    }
}

#[tokio::test]
async fn an_import_ends_after_the_search_for_intact_batches_has_given_up() {
    let mut too_long = batch(1);
    too_long[8..12].copy_from_slice(&(60_i32 << 20).to_be_bytes());
    let kafka = Kafka::with(&["t"]);
    let ottla = Ottla::new();
    kafka.segment("t-0", 0, &[batch(0), too_long.repeat(10)]);
    kafka.segment("t-0", 2, &[batch(2)]);
    says(ottla.import(&[&kafka]).unwrap_err(), "0.log is damaged at byte 79, from offset 1 on");
    says(ottla.import_the_rest(&kafka).unwrap(), "t-0 lacks 1 offset");
    check(&ottla, (0, 3), &[0, 2]).await;
}

#[tokio::test]
async fn open_transactions_end_as_the_coordinator_decided() {
    let kafka = Kafka::with(&["t", "__transaction_state"]);
    let first = [in_transaction(0, 7), in_transaction(2, 8), in_transaction(3, 9), in_transaction(4, 10)];
    let second = [marker(5, 7, Abort), marker(6, 8, Commit)];
    kafka.write("cleaner-offset-checkpoint", "0\n1\nt 0 2\n");
    kafka.segment("t-0", 0, &first);
    kafka.segment("t-0", 5, &second);
    let states = [transaction_state(0, 9, 2), transaction_state(1, 10, 2), transaction_state(2, 10, 1)];
    kafka.segment("__transaction_state-0", 0, &states);
    let ottla = Ottla::imported(&kafka);
    let batches = [&first[..], &second, &[marker(7, 9, Commit), marker(8, 10, Abort)]].concat();
    assert_eq!(
        ottla.read().await,
        [("t-0".into(), Seen { bounds: (0, 9), batches, aborted: vec![(0, 7), (4, 10)] })].into()
    );
    assert!(ottla.stored().next_producer_id > 10);
}

#[test]
fn a_missing_segment_inside_a_transaction_needs_consent() {
    let kafka = Kafka::with(&["t"]);
    kafka.segment("t-0", 0, &[in_transaction(0, 7)]);
    kafka.segment("t-0", 2, &[in_transaction(2, 7), marker(3, 7, Commit)]);
    says(Ottla::new().import(&[&kafka]).unwrap_err(), "The gap is inside a transaction");
    for useless in ["0\n1\nt 0 1\n", "damaged"] {
        kafka.write("cleaner-offset-checkpoint", useless);
        says(Ottla::new().import(&[&kafka]).unwrap_err(), "lacks the records from offset 1 to 1");
    }
}

#[tokio::test]
async fn a_gap_needs_consent_unless_kafka_has_compacted_there() {
    let lost_segment = [vec![batch(0)], vec![batch(2)]];
    let lost_before_an_empty_segment = [vec![batch(0)], Vec::new()];
    let wrong_last_offset = [vec![batch(0), batch(1)], vec![batch(3)]];
    for (segments, offsets, end) in [
        (lost_segment, &[0, 2][..], 3),
        (lost_before_an_empty_segment, &[0], 2),
        (wrong_last_offset, &[0, 1, 3], 4),
    ] {
        for uses_zookeeper in [false, true] {
            let kafka = Kafka::with(&["t"]);
            let ottla = Ottla::new();
            if uses_zookeeper {
                kafka.write("meta.properties", "version=0\nbroker.id=1\n");
            }
            kafka.segment("t-0", 0, &segments[0]);
            kafka.segment("t-0", 2, &segments[1]);
            says(ottla.import_of_brokers(&[&kafka], &[(1, 1)]).unwrap_err(), "which Kafka has not compacted");
            says(ottla.import_the_rest(&kafka).unwrap(), "t-0 lacks the records from offset");
            check(&ottla, (0, end), offsets).await;
            kafka.write("cleaner-offset-checkpoint", "0\n1\nt 0 3\n");
            says(Ottla::new().import_of_brokers(&[&kafka], &[(1, 1)]).unwrap(), "t-0 lacks 1 offset");
        }
    }
}

#[tokio::test]
async fn a_gap_that_compaction_has_left_inside_a_transaction_is_only_noted() {
    let kafka = Kafka::with(&["t"]);
    let ottla = Ottla::new();
    kafka.write("cleaner-offset-checkpoint", "0\n1\nt 0 2\n");
    let batches = vec![in_transaction(0, 7), in_transaction(2, 7), marker(3, 7, Commit)];
    kafka.segment("t-0", 0, &batches[..1]);
    kafka.segment("t-0", 2, &batches[1..]);
    says(ottla.import(&[&kafka]).unwrap(), "t-0 lacks 1 offset");
    assert_eq!(ottla.read().await["t-0"], Seen { bounds: (0, 4), batches, aborted: Vec::new() });
}

#[tokio::test]
async fn old_messages_become_batches() {
    use {Compression::Gzip, MessageFormat::*};
    let old = [(0, V0, Compression::None), (2, V0, Gzip), (3, V1, Compression::None), (7, V1, Gzip)];
    let kafka = Kafka::with(&["t"]);
    let messages = old.map(|(offset, format, codec)| {
        let compressed =
            recompress(&RecordBatch::parse(batch(offset).into()).unwrap(), codec, 8 << 20).unwrap();
        downgrade(&RecordBatch::parse(compressed).unwrap(), format, Offset(0), 8 << 20).unwrap()
    });
    kafka.write("cleaner-offset-checkpoint", "0\n1\nt 0 8\n");
    kafka.segment("t-0", 0, &[messages.concat(), batch(8)]);
    let mut found = Vec::new();
    for batch in &Ottla::imported(&kafka).read().await["t-0"].batches {
        let batch = RecordBatch::parse(batch.clone().into()).unwrap();
        let read = BatchFilter::new(8 << 20).for_each(&batch, &mut |record| {
            assert_eq!(record.value.unwrap(), record.offset.0.to_be_bytes());
            found.push((record.offset.0, record.timestamp, batch.header().compression() == Ok(Gzip)));
        });
        read.unwrap();
    }
    let none = TimestampMs::NONE;
    assert_eq!(found, [(0, none, false), (2, none, true), (3, NOW, false), (7, NOW, true), (8, NOW, false)]);
}

#[tokio::test]
async fn the_newest_replica_in_sync_is_chosen() {
    let [controller, diverged, behind, ahead, dropped] = [9, 1, 2, 3, 4].map(Kafka::new);
    let created = [topic("t", 1), partition(1, 0, &[1, 2, 3, 4])];
    let shrunk =
        [&[1, 5, 0, 0, 0, 0, 0][..], &[1; 16], &[1, 0, 13, 4, 0, 0, 0, 1, 0, 0, 0, 2, 0, 0, 0, 3]].concat();
    dropped.metadata(0, &created);
    controller.metadata(0, &[&created[..], &[shrunk]].concat());
    diverged.segment("t-0", 0, &[0, 1, 2].map(|offset| in_epoch(2, batch(offset))));
    behind.segment("t-0", 0, &[batch(0)]);
    ahead.segment("t-0", 0, &[batch(0), batch(1)]);
    ahead.segment("t-0", 2, &[]);
    ahead.write("replication-offset-checkpoint", "0\n1\nt 0 1\n");
    dropped.segment("t-0", 0, &[0, 1, 2, 3].map(batch));
    let ottla = Ottla::new();
    says(ottla.import(&[&ahead]).unwrap_err(), "metadata.log.dir");
    says(ottla.import(&[&controller]).unwrap_err(), "t-0 is missing: give all directories of broker 1");
    says(ottla.import(&[&controller, &dropped]).unwrap_err(), "not in sync");
    assert!(!ottla.data.exists());
    ottla.import(&[&dropped, &diverged, &behind, &ahead, &controller]).unwrap();
    check(&ottla, (0, 2), &[0, 1]).await;
    // An earlier topic had the same name.
    ahead.write("t-0/partition.metadata", "version: 0\ntopic_id: AgICAgICAgICAgICAgICAg");
    says(Ottla::new().import(&[&controller, &ahead]).unwrap_err(), "t-0 is missing");
}

#[tokio::test]
async fn records_in_tiered_storage_are_a_loss() {
    let kafka = Kafka::new(1);
    let ottla = Ottla::new();
    kafka.metadata(
        0,
        &[topic("t", 1), partition(1, 0, &[1]), setting("t", "remote.storage.enable", Some("true"))],
    );
    kafka.segment("t-0", 5, &[batch(5)]);
    says(ottla.import(&[&kafka]).unwrap_err(), "before offset 5 are only in tiered storage");
    says(ottla.import_the_rest(&kafka).unwrap(), "dropped remote.storage.enable=true");
    check(&ottla, (5, 6), &[5]).await;
}

proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(48))]

    /// The changed batches mostly get a valid CRC, so that the parsers behind it see them.
    #[test]
    fn any_change_gives_an_error_or_a_sound_directory(
        changes in vec((any::<Index>(), any::<Index>(), prop_oneof![any::<u8>(), 0..3_u8, Just(127), Just(255)]), 1..4),
        is_sealed in proptest::bool::weighted(0.8),
    ) {
        let kafka = Kafka::with(&["t", "__consumer_offsets", "__transaction_state"]);
        kafka.metadata(6, &[setting("t", "retention.ms", Some("1")), acl(1, "User:a"), user("a")]);
        kafka.segment("t-0", 0, &[batch(0), in_transaction(1, 7), marker(2, 7, Abort), in_transaction(5, 8)]);
        kafka.segment("__consumer_offsets-0", 0, &[keyed(0, Some(8), &commit_key("g"), Some(&commit_value(4, 1, 3)))]);
        kafka.segment("__transaction_state-0", 0, &[transaction_state(0, 8, 2)]);
        kafka.write("log-start-offset-checkpoint", "0\n1\nt 0 1\n");
        let mut files = Vec::from_iter(files(&kafka.path()));
        for (file, at, byte) in changes {
            let (path, bytes) = file.get_mut(&mut files);
            *at.get_mut(bytes) = byte;
            let mut rest = &mut bytes[..];
            while is_sealed && let Ok(header) = BatchHeader::parse(rest) && let Some(batch) = rest.split_off_mut(..header.length) {
                seal(batch);
            }
            std::fs::write(path, bytes).unwrap();
        }
        let ottla = Ottla::new();
        if ottla.import_the_rest(&kafka).is_ok() {
            ottla.stored();
        }
    }
}
