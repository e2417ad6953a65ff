//! Copies for a mirror, and repacking.

use ottla_records::{
    BatchBuilder, BatchHeader, NewHeader, NewRecord, Offset, ProduceLimits, ProducerEpoch, ProducerId,
    RecordBatch, Sequence, TimestampMs,
    batch::{ATTRIBUTES_AT, HEADER_SIZE},
    check_produced,
    convert::{BatchFilter, Repacker},
    copied::{check_copied, header_of_copy},
    crc::crc32c,
};
use proptest::{collection::vec, option, prelude::*, sample::Index};

/// A timestamp, a value, and whether compaction keeps the record.
type Stored = (i64, Option<Vec<u8>>, bool);

fn records() -> impl Strategy<Value = Vec<Stored>> {
    vec((-1..1_i64 << 45, option::of(vec(any::<u8>(), 0..80)), any::<bool>()), 1..90)
}

/// The copy of a transactional batch at offset 100 that was compacted.
fn copy(records: &[Stored]) -> RecordBatch {
    let mut builder = BatchBuilder::new()
        .base_offset(Offset(100))
        .producer(ProducerId(7), ProducerEpoch(1), Sequence(2))
        .transactional();
    for (time, value, _) in records {
        let headers = &[NewHeader { key: "h", value: value.as_deref() }];
        builder
            .push(&NewRecord {
                timestamp: TimestampMs(*time),
                key: Some(b"k"),
                value: value.as_deref(),
                headers,
            })
            .unwrap();
    }
    let batch = RecordBatch::parse(builder.build().unwrap()).unwrap();
    let kept = Vec::from_iter(records.iter().map(|it| it.2));
    let bytes = BatchFilter::new(1 << 20).retain(&batch, &kept, Some(TimestampMs(5))).unwrap();
    let header = header_of_copy(&BatchHeader::parse(&bytes).unwrap());
    RecordBatch::parse([&header.to_bytes(), &bytes[HEADER_SIZE..]].concat().into()).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn repacked_batches_have_the_same_records(records in records(), start in 95..120_i64, size in 0..9000_usize, keeps_offsets: bool) {
        let batch = copy(&records);
        let mut repacker = Repacker::new(size, 1 << 20, keeps_offsets);
        check_copied(&batch).unwrap();
        repacker.push(&batch, Offset(start)).unwrap();
        let mut expected = (100..).zip(&records).filter(|(offset, it)| *offset >= start && it.2);
        for new in repacker.take().unwrap() {
            prop_assert!(new.bytes.len() <= size || new.records == 1);
            prop_assert!(!check_produced(&new.bytes, &ProduceLimits::default()).unwrap().max_timestamp_differs());
            for mut record in RecordBatch::parse(new.bytes).unwrap().records().unwrap().map(Result::unwrap) {
                let (offset, (time, value, _)) = expected.next().unwrap();
                prop_assert_eq!((record.timestamp.0, record.value), (*time, value.as_deref()));
                prop_assert_eq!(record.headers.next().unwrap().value, record.value);
                prop_assert!(new.offsets.contains(&Offset(offset)) && (record.offset.0 == offset || !keeps_offsets));
            }
        }
        prop_assert_eq!(expected.next(), None);
    }

    #[test]
    fn a_changed_copy_is_refused_or_readable(records in records(), at: Index, byte: u8) {
        let mut bytes = copy(&records).bytes().to_vec();
        *at.get_mut(&mut bytes[ATTRIBUTES_AT..]) = byte;
        let crc = crc32c(&bytes[ATTRIBUTES_AT..]);
        bytes[ATTRIBUTES_AT - 4..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
        if let Ok(batch) = RecordBatch::parse(bytes.into()) {
            let read = Repacker::new(500, 1 << 20, false).push(&batch, Offset(0));
            prop_assert!(read.is_ok() || check_copied(&batch).is_err());
        }
    }
}
