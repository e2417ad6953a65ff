use ottla_records::{
    BatchHeader, LeaderEpoch, LogId, Outcome, ProducerEpoch, ProducerInstance, Sequence, TimestampMs,
};
use ottla_storage::{OpenTransaction, ProducerBatch, ProducerEntry, Random, SeededRandom};

use super::*;

const ABORTED: Aborted =
    Aborted { producer_id: ProducerId(7), first: Offset(1), last: Offset(4), last_stable: Offset(5) };

#[test]
fn known_crcs_give_the_crc_of_the_bytes() {
    let (mut computed, mut of_batches, mut of_runs) = <(Directory, Directory, Directory)>::default();
    for (base, len) in (0..).zip([10, 9000, 20, 600_000, 9000, 9000]) {
        let mut builder = ottla_records::BatchBuilder::new().base_offset(Offset(base));
        builder.push(&ottla_records::NewRecord { value: Some(&vec![7; len]), ..Default::default() }).unwrap();
        let batch = builder.build().unwrap();
        let len = batch.len() as u32;
        let crc = ottla_records::crc::crc32c(&batch);
        let max_time = TimestampMs(1);
        let epoch = LeaderEpoch(2);
        let run = Run { base: Offset(base), next: Offset(base + 1), max_time, epoch, at: 0, len, crc };
        computed.push(LogId(1), run, &batch);
        of_runs.push_checked(LogId(1), run, &batch);
        of_batches.push_batch(LogId(1), run, &batch, BatchHeader::parse(&batch).unwrap().crc);
    }
    assert_eq!((computed.runs.len(), &of_runs.runs, &of_batches.runs), (3, &computed.runs, &computed.runs));
}

fn directory() -> Directory {
    let mut directory = Directory { aborted: vec![ABORTED], ..Directory::default() };
    for (log, base, next) in [(1, 0, 3), (1, 3, 5), (1, 9, 10), (2, 10, 11)] {
        let max_time = TimestampMs(20 - base);
        let epoch = LeaderEpoch(2);
        let run = Run { base: Offset(base), next: Offset(next), max_time, epoch, at: 0, len: 3, crc: 0 };
        directory.push(LogId(log), run, b"abc");
    }
    let header = BatchHeader::empty(Offset(4), 1, LeaderEpoch(2));
    directory.notes.push(Note { log: LogId(1), header, outcome: Some(Outcome::Commit) });
    directory
}

fn state() -> LogState {
    let batch = |append_time| ProducerBatch {
        first_sequence: Sequence(1),
        last_sequence: Sequence(2),
        base_offset: Offset(3),
        append_time,
    };
    LogState {
        epochs: vec![(LeaderEpoch(2), Offset(0))],
        open: vec![OpenTransaction { producer: ProducerInstance::new(8, 1), first: Offset(6) }],
        aborted: vec![ABORTED],
        producers: vec![ProducerEntry {
            producer_id: ProducerId(8),
            producer_epoch: ProducerEpoch(1),
            last_timestamp: TimestampMs(9),
            batches: vec![batch(None), batch(Some(TimestampMs(5)))],
        }],
    }
}

#[test]
fn only_runs_that_continue_each_other_are_joined() {
    let runs = directory().runs.into_iter().map(|(_, run)| (run.base.0, run.next.0, run.range(), run.crc));
    let [one, two] = [&b"abc"[..], b"abcabc"].map(crc32c);
    assert_eq!(Vec::from_iter(runs), [(0, 5, 0..6, two), (9, 10, 6..9, one), (10, 11, 9..12, one)]);
}

#[test]
fn version_1_keeps_its_bytes() {
    let documents = [directory().encode(), state().encode()];
    assert_eq!(Directory::decode(&documents[0]), Ok(directory()));
    assert_eq!(LogState::decode(&documents[1]), Ok(state()));
    assert_eq!(
        documents.map(|bytes| (bytes.len(), crc32c(&bytes[..bytes.len() - 4]))),
        [(251, 1_339_258_245), (153, 34_870_910)]
    );
}

#[test]
fn damage_is_an_error_and_never_a_panic() {
    let random = SeededRandom::new(1);
    for document in [directory().encode(), state().encode()] {
        for _ in 0..5000 {
            let mut bytes = document.to_vec();
            let at = random.next_u64() as usize % bytes.len();
            bytes[at] ^= 1 + (random.next_u64() % 255) as u8;
            assert!(Directory::decode(&bytes).is_err() && LogState::decode(&bytes).is_err());
            // With a matching CRC, the change reaches the parsers.
            bytes.truncate(bytes.len() - 4 - random.next_u64() as usize % 2 * (at / 2));
            bytes.put_u32(crc32c(&bytes));
            let _ = (Directory::decode(&bytes), LogState::decode(&bytes));
        }
    }
}
