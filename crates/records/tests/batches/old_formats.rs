//! Messages of format 0 and 1: conversions of batches, of producers' messages, and round trips.

use ottla_records::convert::usual_memory;
use ottla_records::{
    BatchBuilder, Compression, Compressor, ConvertError, MessageFault, MessageFormat, Offset, ProduceLimits,
    RecordBatch, TimestampMs, check_produced, downgrade, is_message_set, recompress, upgrade,
};
use proptest::prelude::*;

use crate::allocations::peak_bytes;
use crate::compressed::{CODECS, read};
use crate::compressed_hostile::compressed;
use crate::conversion_checks::{check_conversions, check_upgrade};
use crate::forge::{OwnedRecord, build_with, records};

pub const FORMATS: [MessageFormat; 2] = [MessageFormat::V0, MessageFormat::V1];
/// The codecs that the old formats support.
pub const OLD_CODECS: [Compression; 4] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4];
pub const MEMORY: usize = 16 << 20;

/// The fields of a message to write.
pub struct NewMessage<'a> {
    pub offset: i64,
    pub magic: u8,
    pub attributes: u8,
    pub timestamp: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
}

impl NewMessage<'_> {
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut covered = vec![self.magic, self.attributes];
        if self.magic > 0 {
            covered.extend_from_slice(&self.timestamp.to_be_bytes());
        }
        for field in [self.key, self.value] {
            covered.extend_from_slice(&field.map_or(-1, |field| field.len() as i32).to_be_bytes());
            covered.extend_from_slice(field.unwrap_or_default());
        }
        let mut bytes = self.offset.to_be_bytes().to_vec();
        bytes.extend_from_slice(&(covered.len() as i32 + 4).to_be_bytes());
        bytes.extend_from_slice(&crc32fast::hash(&covered).to_be_bytes());
        bytes.extend_from_slice(&covered);
        bytes
    }
}

/// A message of format 1 with this value.
fn message(offset: i64, value: &[u8]) -> NewMessage<'_> {
    NewMessage {
        offset,
        magic: 1,
        attributes: 0,
        timestamp: 1000 + offset,
        key: Some(b"key"),
        value: Some(value),
    }
}

fn upgraded(messages: &[u8]) -> RecordBatch {
    assert!(is_message_set(messages));
    let batch = upgrade(messages, MEMORY).unwrap();
    check_produced(&batch, &ProduceLimits::default()).unwrap();
    RecordBatch::parse(batch).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Converts a batch for a consumer and back, as if a producer sent the messages again. The records stay
    /// the same, except for headers and for timestamps in format 0.
    #[test]
    fn records_survive_both_ways(
        records in records(prop_oneof![0..3_i64, Just(-1), any::<i64>().prop_map(|time| time & i64::MAX)]),
        codec in prop::sample::select(&OLD_CODECS[..]),
        format in prop::sample::select(&FORMATS[..]),
        base in prop_oneof![Just(0), 0..i64::MAX / 2],
        skipped in 0..50_i64,
    ) {
        let mut compressor = Compressor::new(codec).unwrap();
        let batch = build_with(BatchBuilder::new().base_offset(Offset(base)), &records, |batch| {
            batch.build_compressed(&mut compressor)
        });
        let batch = RecordBatch::parse(batch).unwrap();
        let messages = downgrade(&batch, format, Offset(base + skipped), MEMORY).unwrap();
        if skipped as usize >= records.len() {
            prop_assert!(messages.is_empty());
            return Ok(());
        }
        let again = upgraded(&messages);
        prop_assert_eq!(again.header().compression(), Ok(codec));
        let expected = records[skipped as usize..].iter().map(|record| OwnedRecord {
            timestamp: if format == MessageFormat::V0 { -1 } else { record.timestamp },
            headers: vec![],
            ..record.clone()
        });
        prop_assert_eq!(read(&again), (0..).zip(expected).collect::<Vec<_>>());
    }
}

/// One message that contains these messages, compressed.
fn wrapped(wrapper: &NewMessage<'_>, codec: Compression, messages: &[u8]) -> Vec<u8> {
    let value = compressed(codec, messages);
    let attributes = wrapper.attributes | codec as u8;
    NewMessage { attributes, key: None, value: Some(&value), ..*wrapper }.to_bytes()
}

#[test]
fn what_is_no_message_set_is_refused_with_its_place() {
    let first = message(0, b"one").to_bytes();
    let second = message(1, b"two").to_bytes();
    let of_format_0 = NewMessage { magic: 0, ..message(1, b"two") }.to_bytes();
    let both = [&first[..], &second].concat();
    let gzip = |messages: &[u8]| wrapped(&message(1, b""), Compression::Gzip, messages);
    let negative = NewMessage { timestamp: -2, ..message(1, b"two") }.to_bytes();
    let without_value = NewMessage { attributes: 1, value: None, ..message(1, b"") }.to_bytes();
    let zstd = NewMessage { attributes: 4, ..message(1, b"") }.to_bytes();
    let at = |index, fault| ConvertError::Message { index, fault };
    let wrapper = |fault| ConvertError::Wrapper { fault };
    for (name, messages, error) in [
        ("nothing", vec![], ConvertError::NoMessages),
        ("cut off", both[..both.len() - 1].to_vec(), at(1, MessageFault::CutOff)),
        ("cut off inside", gzip(&both[..both.len() - 1]), at(1, MessageFault::CutOff)),
        ("two formats", [&first[..], &of_format_0].concat(), at(1, MessageFault::Magic { magic: 0 })),
        ("another format inside", gzip(&of_format_0), at(0, MessageFault::Magic { magic: 0 })),
        ("compressed after others", [&first[..], &gzip(&both)].concat(), at(1, MessageFault::NotAlone)),
        ("compressed before others", [&gzip(&both)[..], &first].concat(), wrapper(MessageFault::NotAlone)),
        ("compressed twice", gzip(&gzip(&both)), at(0, MessageFault::NotAlone)),
        ("compressed without a value", without_value, wrapper(MessageFault::NoValue)),
        ("compressed nothing", gzip(&[]), wrapper(MessageFault::NoMessages)),
        ("zstd", zstd, wrapper(MessageFault::Compression { id: 4 })),
        (
            "a negative timestamp",
            [&first[..], &negative].concat(),
            at(1, MessageFault::Timestamp { timestamp: TimestampMs(-2) }),
        ),
        (
            "offsets beyond the wrapper's",
            gzip(&[&first[..], &message(2, b"").to_bytes()].concat()),
            wrapper(MessageFault::Offset { offset: 1, last: 2 }),
        ),
    ] {
        assert_eq!(upgrade(&messages, MEMORY), Err(error), "{name}");
    }
}

/// A batch of many records that compress very well: some MiB become some KiB.
fn repetitive(codec: Compression, count: i64) -> RecordBatch {
    let records: Vec<OwnedRecord> = (0..count)
        .map(|at| OwnedRecord {
            timestamp: 1_700_000_000_000 + at,
            key: None,
            value: Some(b"127.0.0.1 GET /index.html 200 ".repeat(8)),
            headers: vec![],
        })
        .collect();
    let mut compressor = Compressor::new(codec).unwrap();
    let batch = build_with(BatchBuilder::new(), &records, |batch| batch.build_compressed(&mut compressor));
    RecordBatch::parse(batch).unwrap()
}

/// 5 MiB of records are converted with 4 MiB of memory. zstd needs the most, for its window.
#[test]
fn memory_does_not_follow_the_compression_ratio() {
    for codec in CODECS {
        let batch = repetitive(codec, 20_000);
        let memory = 4 << 20;
        let (messages, allocated) = peak_bytes(|| downgrade(&batch, MessageFormat::V1, Offset::ZERO, memory));
        assert!(allocated <= memory, "{codec} down: {allocated} bytes allocated");
        let messages = messages.unwrap_or_else(|error| panic!("{codec}: {error}"));
        let (batch, allocated) = peak_bytes(|| upgrade(&messages, memory));
        assert!(allocated <= memory, "{codec} up: {allocated} bytes allocated");
        assert_eq!(RecordBatch::parse(batch.unwrap()).unwrap().header().record_count, 20_000);
    }
}

#[test]
fn a_batch_under_another_codec_has_the_same_records() {
    for old in CODECS {
        let batch = repetitive(old, 1000);
        for new in [Compression::None, CODECS[0], CODECS[1], CODECS[2], CODECS[3]] {
            let again = RecordBatch::parse(recompress(&batch, new, 64 << 20).unwrap()).unwrap();
            assert_eq!(again.header().compression(), Ok(new));
            assert!(read(&again) == read(&batch), "{old} to {new}");
        }
    }
}

/// With too little memory, a conversion returns an error, whatever the limit, and never exceeds the limit.
#[test]
fn a_conversion_takes_no_more_memory_than_is_allowed() {
    for codec in CODECS {
        let batch = repetitive(codec, 3000);
        let messages = downgrade(&batch, MessageFormat::V1, Offset::ZERO, MEMORY).unwrap();
        for memory in (0..40).map(|step| 1_usize << (step / 2) << (step % 2)) {
            for (name, (result, allocated)) in [
                ("down", peak_bytes(|| downgrade(&batch, MessageFormat::V1, Offset::ZERO, memory))),
                ("up", peak_bytes(|| upgrade(&messages, memory))),
                ("plain", peak_bytes(|| recompress(&batch, Compression::None, memory))),
            ] {
                assert!(allocated <= memory, "{codec} {name}: {allocated} bytes with {memory}: {result:?}");
                assert!(result.is_ok() || result == Err(ConvertError::Memory), "{codec} {name}: {result:?}");
            }
        }
    }
}

/// Messages of a format. The last one has neither key nor value.
fn some_messages(magic: u8) -> Vec<u8> {
    let last = NewMessage { magic, key: None, value: None, ..message(2, b"") };
    let [first, second] =
        [message(0, b"one"), message(1, b"two, two, two")].map(|message| NewMessage { magic, ..message });
    [first, second, last].map(|message| message.to_bytes()).concat()
}

/// The same messages uncompressed, and compressed with each codec.
fn some_sets(magic: u8) -> Vec<Vec<u8>> {
    let wrapper = NewMessage { magic, ..message(2, b"") };
    let messages = some_messages(magic);
    let compressed = OLD_CODECS[1..].iter().map(|codec| wrapped(&wrapper, *codec, &messages));
    [messages.clone()].into_iter().chain(compressed).collect()
}

#[test]
fn each_truncation_of_a_message_set_is_found() {
    for set in [0, 1].into_iter().flat_map(some_sets) {
        check_upgrade(&set, MEMORY);
        assert_eq!(upgraded(&set).header().record_count, 3);
        for size in 0..set.len() {
            let result = upgrade(&set[..size], MEMORY);
            // A set of uncompressed messages may end after any of them without being truncated.
            let whole = [1, 2].iter().any(|count| ends_after(&set, *count) == Some(size));
            assert_eq!(result.is_ok(), whole, "{size} of {} bytes: {result:?}", set.len());
        }
    }
}

/// The position after the first `count` messages of a set; `None` if it has fewer.
fn ends_after(set: &[u8], count: usize) -> Option<usize> {
    let mut end = 0;
    for _ in 0..count {
        let size = set.get(end + 8..end + 12)?;
        end += 12 + u32::from_be_bytes(size.try_into().unwrap()) as usize;
    }
    Some(end)
}

/// The CRC covers everything except the offset, the size and itself. Only the offset of a wrapper matters,
/// because it is compared.
#[test]
fn a_flipped_bit_in_any_byte_of_a_message_set_is_found() {
    for set in [0, 1].into_iter().flat_map(some_sets) {
        let right = upgrade(&set, MEMORY).unwrap();
        for at in 0..set.len() {
            let mut flipped = set.clone();
            flipped[at] ^= 1 << (at % 8);
            let result = upgrade(&flipped, MEMORY);
            assert!(result.is_err() || result.as_ref() == Ok(&right), "byte {at}: {result:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn damaged_messages_with_right_checksums_are_no_danger(
        magic in 0..2_u8,
        choice: u8,
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
    ) {
        let mut bytes = some_messages(magic);
        for (at, byte) in changes {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        check_conversions(&[&[choice, 3], &bytes[..]].concat());
    }
}

/// Lines of a web server's log.
#[test]
fn a_usual_conversion_succeeds_with_the_usual_memory() {
    for codec in [Compression::None, CODECS[0], CODECS[1], CODECS[2], CODECS[3]] {
        for count in [1, 100, 3000] {
            let line = |at: i64| {
                format!("10.0.{}.{} GET /{}.html 200 {}", at % 7, at % 251, at * 79 % 997, at * at % 8191)
            };
            let records: Vec<OwnedRecord> = (0..count)
                .map(|at| OwnedRecord {
                    timestamp: 1_700_000_000_000 + at,
                    key: None,
                    value: Some(line(at).into_bytes()),
                    headers: vec![],
                })
                .collect();
            let mut compressor = Compressor::new(codec).unwrap();
            let batch =
                build_with(BatchBuilder::new(), &records, |batch| batch.build_compressed(&mut compressor));
            let memory = usual_memory(batch.len());
            let batch = RecordBatch::parse(batch).unwrap();
            let messages = downgrade(&batch, MessageFormat::V1, Offset::ZERO, memory);
            let messages = messages.unwrap_or_else(|error| panic!("{count} with {codec} down: {error}"));
            let batch = upgrade(&messages, usual_memory(messages.len()));
            assert!(batch.is_ok(), "{count} with {codec} up: {batch:?}");
        }
    }
}
