//! Opening the batches of a fetched chunk.

use ottla_protocol::messages::fetch::AbortedTransaction;
use ottla_records::{
    Compression, Compressor, MessageFormat, ProducerEpoch, ProducerId, RecordBatch, Sequence, TimestampMs,
    control::{abort_batch, commit_batch},
    downgrade,
};

use super::*;
use crate::{
    consumer::{
        aborted::Aborted,
        chunk::{Chunk, OpenError, Opener, complete},
        partition::Position,
    },
    error::ErrorKind,
};

const BUDGET: usize = 1 << 20;

struct Reader {
    chunk: Chunk,
    opener: Opener,
}

impl Reader {
    fn of(batches: &[Bytes], from: i64, aborted: Option<Aborted>) -> Self {
        let consuming = consuming(BUDGET);
        let charge = Arc::new(space(&consuming, 1000));
        let chunk = Chunk::new(key(0), 1, Position::at(from), batches.concat().into(), aborted, charge);
        Self { chunk, opener: Opener::new(consuming, Arc::default(), true) }
    }

    /// Reads until the end or the first error. Returns the offsets and the error.
    fn read(&mut self) -> (Vec<i64>, Option<OpenError>) {
        let mut offsets = Vec::new();
        loop {
            while let Some(record) = self.chunk.next_record() {
                offsets.push(record.offset());
            }
            match self.chunk.open_next(&mut self.opener, &mut None) {
                Ok(true) => {}
                Ok(false) => return (offsets, None),
                Err(trouble) => return (offsets, Some(trouble)),
            }
        }
    }
}

fn transactional(offset: i64, count: usize, producer: i64) -> Bytes {
    let builder = builder(offset, 0).producer(ProducerId(producer), ProducerEpoch(0), Sequence(0));
    filled(builder.transactional(), count)
}

fn marker(offset: i64, producer: i64, commit: bool) -> Bytes {
    let make = if commit { commit_batch } else { abort_batch };
    make(Offset(offset), LeaderEpoch(0), TimestampMs(0), (ProducerId(producer), ProducerEpoch(0)), 0)
}

#[test]
fn aborted_records_and_control_records_are_skipped() {
    let batches = [
        transactional(0, 2, 7),
        transactional(2, 2, 8),
        batch(4, 1, 0),
        marker(5, 7, false),
        transactional(6, 1, 7),
        marker(7, 8, true),
        marker(8, 7, true),
    ];
    let told = AbortedTransaction { producer_id: 7, first_offset: 0, ..AbortedTransaction::default() };
    let mut committed = Reader::of(&batches, 0, Some(Aborted::new(&[told])));
    let (offsets, trouble) = committed.read();
    assert_eq!((offsets, trouble.is_none()), (vec![2, 3, 4, 6], true));
    assert_eq!(
        committed.chunk.position(),
        Position { offset: 9, epoch: Some(0) },
        "the position is after the markers"
    );
    let (offsets, _) = Reader::of(&batches, 0, None).read();
    assert_eq!(offsets, [0, 1, 2, 3, 4, 6]);
    // This response starts within the aborted transaction.
    let told = AbortedTransaction { producer_id: 7, first_offset: 0, ..AbortedTransaction::default() };
    assert_eq!(Reader::of(&batches, 1, Some(Aborted::new(&[told]))).read().0, [2, 3, 4, 6]);
}

#[test]
fn records_before_damage_are_read_and_the_error_names_its_place() {
    let good = batch(0, 3, 0);
    for at in [21, 30, 61, 70] {
        let mut bad = batch(3, 2, 0).to_vec();
        bad[at] ^= 1;
        let mut reader = Reader::of(&[good.clone(), bad.into(), batch(5, 1, 0)], 1, None);
        let (offsets, trouble) = reader.read();
        assert_eq!(offsets, [1, 2]);
        let Some(OpenError::Bad(error)) = trouble else { panic!("{trouble:?}") };
        assert_eq!(error.kind(), ErrorKind::DataCorruption);
        let expected =
            "a batch of partition 0 of topic orders at offset 3 is damaged; seek past it to continue: ";
        assert!(error.to_string().starts_with(expected), "{error}");
        assert_eq!(reader.chunk.position().offset, 3);
    }
}

#[test]
fn invalid_records_are_detected_without_a_crc_check() {
    let mut bad = batch(0, 3, 0).to_vec();
    // Changes the offset delta of the first record, so that it comes after the second.
    bad[64] = 4;
    let mut reader = Reader::of(&[bad.into()], 0, None);
    reader.opener = Opener::new(consuming(BUDGET), Arc::default(), false);
    let (offsets, trouble) = reader.read();
    assert_eq!(offsets, [0_i64; 0]);
    let Some(OpenError::Bad(error)) = trouble else { panic!("{trouble:?}") };
    assert!(error.to_string().contains("out of order"), "{error}");
}

#[test]
fn a_compressed_batch_is_opened_once_memory_is_reserved() {
    let plain = RecordBatch::parse(filled(builder(0, 0), 60_000)).unwrap();
    let bytes =
        Compressor::new(Compression::Zstd).unwrap().compress(plain.header(), plain.payload()).unwrap();
    let mut reader = Reader::of(&[bytes], 59_990, None);
    let consuming = reader.opener.consuming().clone();
    let others = space(&consuming, BUDGET / 2);
    let (offsets, trouble) = reader.read();
    let Some(OpenError::NeedsSpace(bytes)) = trouble else { panic!("{trouble:?}") };
    assert!(offsets.is_empty() && bytes > BUDGET / 2 - 1000, "{bytes}");
    drop(others);
    let mut granted = consuming.try_reserve(bytes);
    assert!(reader.chunk.open_next(&mut reader.opener, &mut granted).unwrap());
    assert!(granted.is_none());
    let (offsets, trouble) = reader.read();
    assert_eq!((offsets, trouble.is_none()), ((59_990..60_000).collect(), true));
    // All reserved memory was returned.
    drop(reader);
    assert!(consuming.try_reserve(BUDGET).is_some());
}

#[test]
fn records_keep_the_memory_of_their_batch_reserved_but_copies_do_not() {
    let mut reader = Reader::of(&[batch(0, 2, 0)], 0, None);
    let consuming = reader.opener.consuming().clone();
    reader.chunk.open_next(&mut reader.opener, &mut None).unwrap();
    let kept = reader.chunk.next_record().unwrap();
    let owned = reader.chunk.next_record().unwrap();
    drop(reader);
    let owned = owned.into_owned();
    assert!(consuming.try_reserve(BUDGET).is_none());
    assert_eq!(kept.value(), Some(&b"one tea"[..]));
    drop(kept);
    assert!(consuming.try_reserve(BUDGET).is_some());
    assert_eq!((owned.offset(), owned.value()), (1, Some(&b"one tea"[..])));
    assert_eq!(owned.clone().into_owned().value(), owned.value());
}

#[test]
fn a_position_has_the_epoch_of_the_record_before_it() {
    let mut reader = Reader::of(&[batch(0, 2, 3), batch(2, 2, 4)], 0, None);
    let mut positions = Vec::new();
    loop {
        let Position { offset, epoch } = reader.chunk.position();
        positions.push((offset, epoch));
        if reader.chunk.next_record().is_none()
            && !reader.chunk.open_next(&mut reader.opener, &mut None).unwrap()
        {
            break;
        }
    }
    positions.dedup();
    assert_eq!(positions, [(0, None), (1, Some(3)), (2, Some(3)), (3, Some(4)), (4, Some(4))]);
}

#[test]
fn only_complete_batches_count() {
    let first = batch(5, 2, 1);
    let second = batch(7, 3, 2);
    let all = [&first[..], &second[..]].concat();
    for cut in 0..=all.len() {
        let came = complete(Bytes::copy_from_slice(&all[..cut]), Position::at(6));
        let (bytes, next) = match cut {
            cut if cut < first.len() => (0, Position::at(6)),
            cut if cut < all.len() => (first.len(), Position { offset: 7, epoch: Some(1) }),
            _ => (all.len(), Position { offset: 10, epoch: Some(2) }),
        };
        assert_eq!((came.bytes.len(), came.next, came.fault), (bytes, next, None), "{cut}");
        let header_is_there = (61..first.len()).contains(&cut);
        assert_eq!(came.cut_off.filter(|_| cut >= 61), header_is_there.then_some(first.len()), "{cut}");
    }
    let mut unknown = second.to_vec();
    unknown[16] = 3;
    let came = complete([&first[..], &unknown[..]].concat().into(), Position::at(6));
    assert_eq!((came.bytes.len(), came.next.offset), (first.len(), 7));
    assert!(came.fault.is_some());
}

/// `count` messages of an old format, starting at this offset.
fn messages(offset: i64, count: usize, format: MessageFormat, codec: Compression) -> Bytes {
    let mut batch = RecordBatch::parse(batch(offset, count, 0)).unwrap();
    if codec != Compression::None {
        let compressed = Compressor::new(codec).unwrap().compress(batch.header(), batch.payload());
        batch = RecordBatch::parse(compressed.unwrap()).unwrap();
    }
    downgrade(&batch, format, Offset(0), usize::MAX).unwrap()
}

#[test]
fn formats_and_codecs_may_change_within_a_response() {
    let mut log = Vec::new();
    for format in [MessageFormat::V0, MessageFormat::V1] {
        for codec in [
            Compression::None,
            Compression::None,
            Compression::Gzip,
            Compression::Snappy,
            Compression::Lz4,
            Compression::None,
        ] {
            log.push(messages(10 * log.len() as i64, 3, format, codec));
        }
        log.push(batch(10 * log.len() as i64, 3, 0));
    }
    let offsets = |from, to| (from..to).filter(|offset| offset % 10 < 3).collect::<Vec<i64>>();
    for from in 0..140 {
        assert_eq!(Reader::of(&log, from, None).read().0, offsets(from, 140));
    }
    let all = Bytes::from(log.concat());
    assert_eq!(complete(all.clone(), Position::at(0)).next.offset, 133);
    for cut in 0..all.len() {
        let came = complete(all.slice(..cut), Position::at(0));
        let mut reader = Reader::of(&[came.bytes], 0, None);
        assert_eq!((reader.read().0, came.fault), (offsets(0, came.next.offset), None));
        assert_eq!(reader.chunk.position(), came.next);
    }
}

#[test]
fn messages_before_a_damaged_one_are_read() {
    let mut log = messages(0, 2000, MessageFormat::V1, Compression::None).to_vec();
    *log.last_mut().unwrap() ^= 1;
    let (offsets, Some(OpenError::Bad(error))) = Reader::of(&[log.into()], 0, None).read() else {
        panic!("no error")
    };
    assert_eq!((offsets, error.kind()), ((0..1999).collect(), ErrorKind::DataCorruption));
    assert!(error.to_string().contains("at offset 1999"), "{error}");
}

#[test]
fn compressed_messages_stay_within_the_budget() {
    let reader = |count| Reader::of(&[messages(0, count, MessageFormat::V1, Compression::Gzip)], 0, None);
    let mut fits = reader(15_000);
    let consuming = fits.opener.consuming().clone();
    let others = space(&consuming, BUDGET - 2000);
    let (_, Some(OpenError::NeedsSpace(bytes))) = fits.read() else { panic!("it does not wait") };
    drop(others);
    assert!(fits.chunk.open_next(&mut fits.opener, &mut consuming.try_reserve(bytes)).unwrap());
    assert!(consuming.try_reserve(BUDGET - 200_000).is_none());
    assert_eq!(fits.read().0.len(), 15_000);
    assert!(consuming.try_reserve(BUDGET - 1000).is_some());

    let (_, Some(OpenError::Bad(error))) = reader(70_000).read() else { panic!("no error") };
    assert_eq!(error.kind(), ErrorKind::Config);
}
