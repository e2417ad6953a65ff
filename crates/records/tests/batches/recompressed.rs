//! Batches that a broker gives the codec of their topic.

use bytes::Bytes;
use ottla_records::convert::{DECOMPRESSED_MAX, FAULTS_MAX, usual_recompression_memory};
use ottla_records::{
    BatchBuilder, BatchError, BatchHeader, Compression, Compressor, ConvertError, Level, NewRecord,
    ProduceLimits, ProducerEpoch, ProducerId, RecordBatch, RecordFault, Sequence, TimestampMs,
    check_produced, recompress_produced,
};
use ottla_sweep::sample_or_full;
use proptest::prelude::*;

use crate::compressed::{CODECS, read};
use crate::forge::{OwnedRecord, build, build_with, fix_crc, records};

const MEMORY: usize = 32 << 20;
const ALL_CODECS: [Compression; 5] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

fn built(builder: BatchBuilder, records: &[OwnedRecord], codec: Compression) -> Bytes {
    let mut compressor = Compressor::new(codec).unwrap();
    build_with(builder, records, |builder| builder.build_compressed(&mut compressor))
}

fn recompressed(batch: &Bytes, level: impl Into<Level>) -> RecordBatch {
    let batch = recompress_produced(batch, level, &ProduceLimits::default(), MEMORY).unwrap();
    let batch = RecordBatch::parse(batch).unwrap();
    batch.check_crc().unwrap();
    batch
}

fn refusal(batch: &Bytes, codec: Compression, limits: &ProduceLimits) -> ConvertError {
    recompress_produced(batch, codec, limits, MEMORY).unwrap_err()
}

/// The batch with other bytes at one position, and with a correct CRC.
fn patched(batch: &Bytes, at: usize, bytes: &[u8]) -> Bytes {
    let mut batch = batch.to_vec();
    batch[at..at + bytes.len()].copy_from_slice(bytes);
    fix_crc(&mut batch);
    batch.into()
}

/// The header without the fields that depend on the codec.
fn without_codec(header: &BatchHeader) -> BatchHeader {
    BatchHeader { length: 0, crc: 0, attributes: header.attributes & !7, ..*header }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn every_record_and_field_survives_each_pair_of_codecs(records in records(0..1_i64 << 45)) {
        for old in ALL_CODECS {
            let producer = (ProducerId(7), ProducerEpoch(3), Sequence(i32::MAX - 1));
            let builder = BatchBuilder::new().producer(producer.0, producer.1, producer.2).transactional();
            let batch = built(builder, &records, old);
            for new in ALL_CODECS {
                let again = recompressed(&batch, new);
                let batch = RecordBatch::parse(batch.clone()).unwrap();
                prop_assert_eq!(again.header().compression(), Ok(new));
                prop_assert_eq!(without_codec(again.header()), without_codec(batch.header()));
                prop_assert!(read(&again) == read(&batch), "{} to {}", old, new);
                prop_assert!(old != new || again.bytes() == batch.bytes(), "{} is stored as sent", old);
            }
        }
    }
}

/// Records like lines of a log: `count` lines of about 100 bytes.
fn lines(count: i64) -> Vec<OwnedRecord> {
    let line = |at: i64| {
        let hash = (at as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let user = hash >> 50;
        let page = hash >> 20 & 63;
        let millis = hash >> 10 & 1023;
        let line =
            format!("10.0.{}.{} GET /shop/{page}?user={user} 200 {millis}ms Mozilla/5.0", page, user % 200);
        OwnedRecord { timestamp: 1000 + at, key: None, value: Some(line.into_bytes()), headers: vec![] }
    };
    (0..count).map(line).collect()
}

#[test]
fn a_higher_level_takes_less_space() {
    for count in [100, sample_or_full(1000, 10_000)] {
        for old in [Compression::None, Compression::Snappy] {
            let batch = built(BatchBuilder::new(), &lines(count), old);
            for (codec, low, high) in [
                (Compression::Gzip, 1, 9),
                (Compression::Lz4, 9, 1),
                (Compression::Lz4, 1, 17),
                (Compression::Zstd, 1, 19),
            ] {
                let size = |level| recompressed(&batch, Level::new(codec, level).unwrap()).bytes().len();
                assert!(size(high) < size(low), "{codec}, {count} records");
            }
        }
    }
}

#[test]
fn compressed_records_are_checked_like_uncompressed_ones() {
    let record = |timestamp, key: Option<&[u8]>| OwnedRecord {
        timestamp,
        key: key.map(<[u8]>::to_vec),
        value: Some(b"v".to_vec()),
        headers: vec![],
    };
    let good = record(10, Some(b"k"));
    let limits = ProduceLimits {
        key_required: true,
        earliest: TimestampMs(5),
        latest: TimestampMs(10),
        ..ProduceLimits::default()
    };
    let earliest = limits.earliest;
    let latest = limits.latest;
    for (bad, fault) in [
        (record(10, None), RecordFault::NoKey),
        (record(4, Some(b"k")), RecordFault::Timestamp { timestamp: TimestampMs(4), earliest, latest }),
    ] {
        let records = [good.clone(), bad, good.clone()];
        for old in ALL_CODECS {
            let batch = built(BatchBuilder::new(), &records, old);
            let new = if old == Compression::Zstd { Compression::None } else { Compression::Zstd };
            let expected = match old {
                Compression::None => ConvertError::Batch(BatchError::Record { index: 1, fault }),
                _ => ConvertError::Records(vec![(1, fault)]),
            };
            assert_eq!(refusal(&batch, new, &limits), expected, "{old}");
        }
    }
    let many = built(BatchBuilder::new(), &vec![record(10, None); 2 * FAULTS_MAX], Compression::Gzip);
    let ConvertError::Records(faults) = refusal(&many, Compression::Lz4, &limits) else { panic!() };
    let expected = (0..FAULTS_MAX as u32).map(|index| (index, RecordFault::NoKey));
    assert!(faults.into_iter().eq(expected));
    let one = built(BatchBuilder::new(), std::slice::from_ref(&good), Compression::Gzip);
    assert!(recompress_produced(&one, Compression::Lz4, &limits, MEMORY).is_ok());
}

#[test]
fn a_wrong_number_of_records_is_found() {
    for codec in CODECS {
        let batch = built(BatchBuilder::new(), &lines(3), codec);
        let with_count = |count: i32| {
            let last_offset = patched(&batch, 23, &(count - 1).to_be_bytes());
            patched(&last_offset, 57, &count.to_be_bytes())
        };
        let check = |count, fault: fn(&BatchError) -> bool| {
            let error = refusal(&with_count(count), Compression::None, &ProduceLimits::default());
            assert!(
                matches!(&error, ConvertError::Batch(error) if fault(error)),
                "{codec}, {count}: {error}"
            );
        };
        check(2, |error| matches!(error, BatchError::AfterLastRecord { count: 2, .. }));
        check(4, |error| matches!(error, BatchError::Record { index: 3, fault: RecordFault::CutOff }));
        check(i32::MAX, |error| matches!(error, BatchError::Record { index: 3, fault: RecordFault::CutOff }));
    }
}

#[test]
fn a_wrong_max_timestamp_is_corrected() {
    for old in ALL_CODECS {
        let batch = patched(&built(BatchBuilder::new(), &lines(3), old), 35, &5000_i64.to_be_bytes());
        let new = if old == Compression::Gzip { Compression::None } else { Compression::Gzip };
        assert_eq!(recompressed(&batch, new).header().max_timestamp, TimestampMs(1002), "{old}");
    }
}

#[test]
fn the_size_of_decompressed_records_is_limited() {
    let value = vec![0; 1 << 20];
    let mut builder = BatchBuilder::new();
    for _ in 0..DECOMPRESSED_MAX >> 20 {
        builder.push(&NewRecord { value: Some(&value), ..NewRecord::default() }).unwrap();
    }
    let batch = builder.build_compressed(&mut Compressor::new(Compression::Zstd).unwrap()).unwrap();
    assert!(batch.len() < 100_000);
    let limits = ProduceLimits::default();
    let error = ConvertError::Decompressed { limit: DECOMPRESSED_MAX };
    for new in [Compression::None, Compression::Lz4] {
        assert_eq!(recompress_produced(&batch, new, &limits, 4 * DECOMPRESSED_MAX), Err(error.clone()));
    }
}

#[test]
fn an_uncompressed_result_keeps_to_the_size_of_a_batch() {
    let records = lines(1000);
    let plain = build(BatchBuilder::new(), &records);
    let batch = built(BatchBuilder::new(), &records, Compression::Zstd);
    let within = |size_max| ProduceLimits { size_max, ..ProduceLimits::default() };
    let fits = recompress_produced(&batch, Compression::None, &within(plain.len()), MEMORY);
    assert_eq!(fits, Ok(plain.clone()));
    let limit = plain.len() - 62;
    let error = refusal(&batch, Compression::None, &within(plain.len() - 1));
    assert_eq!(error, ConvertError::Decompressed { limit });
    let too_large = BatchError::TooLarge { size: batch.len(), size_max: 100 };
    assert_eq!(refusal(&batch, Compression::Gzip, &within(100)), too_large.into());
}

/// Only an uncompressed result can need far more memory than the batch.
#[test]
fn a_batch_is_recompressed_with_the_usual_memory() {
    for count in [10, sample_or_full(1000, 10_000)] {
        for old in ALL_CODECS {
            let batch = built(BatchBuilder::new(), &lines(count), old);
            let levels = CODECS.map(Level::from).into_iter().chain([
                Level::new(Compression::Gzip, 9).unwrap(),
                Level::new(Compression::Lz4, 17).unwrap(),
                Level::new(Compression::Zstd, 22).unwrap(),
            ]);
            for level in levels {
                let memory = usual_recompression_memory(level, batch.len());
                let again = recompress_produced(&batch, level, &ProduceLimits::default(), memory);
                let again = again.unwrap_or_else(|error| panic!("{old} to {level:?}: {error}"));
                assert!(check_produced(&again, &ProduceLimits::default()).is_ok());
            }
        }
    }
}
