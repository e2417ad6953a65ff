//! Compressed records that are larger than the memory for reading them.

use ottla_records::convert::{BatchFilter, check_all_records};
use ottla_records::{
    BatchBuilder, Compression, Offset, ProduceLimits, RecordBatch, TimestampMs, check_produced, find_by_time,
    recompress, recompress_produced,
};
use ottla_sweep::sample_or_full;

use crate::compressed::{CODECS, read};
use crate::forge::{OwnedRecord, build, fix_crc};

const MEMORY: usize = 3 << 20;

/// A small record, one with a large value, a tombstone with a large header, and another small one.
fn records(bytes: usize) -> Vec<OwnedRecord> {
    let large = Some(b"one more line\n".repeat(bytes / 14));
    let headers = |value| vec![("first".to_owned(), value), ("last".to_owned(), None)];
    let fields =
        [(Some(vec![1]), None), (large.clone(), Some(vec![2])), (None, large), (Some(vec![3]), None)];
    let record = |(number, (value, header))| OwnedRecord {
        timestamp: 1000 + i64::from(number),
        key: Some(vec![number]),
        value,
        headers: headers(header),
    };
    (0_u8..).zip(fields).map(record).collect()
}

fn compressed(plain: &[u8], codec: Compression) -> RecordBatch {
    let plain = RecordBatch::parse(plain.to_vec().into()).unwrap();
    RecordBatch::parse(recompress(&plain, codec, 64 << 20).unwrap()).unwrap()
}

#[test]
fn they_are_checked_recompressed_compacted_and_searched() {
    let plain = build(BatchBuilder::new(), &records(MEMORY));
    let expected = read(&RecordBatch::parse(plain.clone()).unwrap());
    let limits = ProduceLimits { key_required: true, ..ProduceLimits::default() };
    for codec in CODECS {
        let batch = compressed(&plain, codec);
        assert_eq!(check_all_records(batch.bytes(), &limits, MEMORY).as_ref(), Ok(batch.bytes()), "{codec}");
        let lz4 = recompress_produced(batch.bytes(), Compression::Lz4, &limits, MEMORY + (1 << 19)).unwrap();
        assert!(read(&RecordBatch::parse(lz4).unwrap()) == expected, "{codec}");

        let mut filter = BatchFilter::new(MEMORY);
        let mut keys = Vec::new();
        filter
            .for_each_key(&batch, &mut |it| keys.push((it.offset.0, it.key.unwrap()[0], it.has_value)))
            .unwrap();
        assert_eq!(keys, [(0, 0, true), (1, 1, true), (2, 2, false), (3, 3, true)], "{codec}");
        assert!(filter.for_each(&batch, &mut |_| {}).is_err(), "{codec}: whole records would fit");
        let found = find_by_time(&batch, Offset(0), TimestampMs(1003), MEMORY).unwrap();
        assert_eq!(found, Some((Offset(3), TimestampMs(1003))), "{codec}");
    }
    let batch = compressed(&plain, Compression::Lz4);
    for horizon in [None, Some(TimestampMs(1 << 40))] {
        let kept = BatchFilter::new(MEMORY).retain(&batch, &[true, false, true, true], horizon).unwrap();
        let mut expected = expected.clone();
        expected.remove(1);
        assert!(read(&RecordBatch::parse(kept).unwrap()) == expected, "{horizon:?}");
    }
}

#[test]
fn damage_is_found_as_in_uncompressed_records() {
    let plain = build(BatchBuilder::new(), &records(70_000)).to_vec();
    let limits = ProduceLimits { key_required: true, ..ProduceLimits::default() };
    // These bytes hold all fields around the two large ones.
    let places = [61..120, 70_090..70_150, plain.len() - 50..plain.len()];
    let step = sample_or_full(4, 1);
    let mut refused = 0;
    for (at, bit) in places.into_iter().flatten().flat_map(|at| [(at, 1), (at, 2), (at, 0x80)]).step_by(step)
    {
        let mut damaged = plain.clone();
        damaged[at] ^= bit;
        fix_crc(&mut damaged);
        let is_valid = check_produced(&damaged, &limits).is_ok();
        let checked = check_all_records(compressed(&damaged, Compression::Lz4).bytes(), &limits, MEMORY);
        assert_eq!(checked.is_ok(), is_valid, "bit {bit} of byte {at}: {:?}", checked.err());
        refused += usize::from(!is_valid);
    }
    assert!(refused > 50 / step, "{refused}");
}
