//! Compares conversions of the old formats with those of Apache Kafka 3.9.1. `fixtures/messages/Vectors.java`
//! wrote the expected results.

use std::path::PathBuf;

use bytes::Bytes;
use ottla_records::batch::{COMPRESSION_MASK, HEADER_SIZE};
use ottla_records::{
    BatchBuilder, BatchHeader, Compression, Compressor, Decompressor, MessageFormat, Offset, RecordBatch,
    TimestampMs, downgrade, upgrade,
};

use crate::compressed::{CODECS, LIMIT};
use crate::forge::{OwnedRecord, build_with};
use crate::old_formats::{FORMATS, MEMORY};

fn path(name: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "tests/fixtures/messages", name].iter().collect()
}

/// The lines of a file, split into their fields.
pub fn cases(name: &str) -> Vec<Vec<String>> {
    let text = std::fs::read_to_string(path(name)).unwrap();
    text.lines().map(|line| line.split('\t').map(Into::into).collect()).collect()
}

pub fn from_hex(hex: &str) -> Vec<u8> {
    hex.as_bytes()
        .chunks(2)
        .map(|byte| u8::from_str_radix(std::str::from_utf8(byte).unwrap(), 16).unwrap())
        .collect()
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn decompressed(compression: Compression, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    Decompressor::new().decompress(compression, bytes, LIMIT, &mut out).unwrap();
    out
}

/// The header of a batch without length and CRC, and its decompressed records. The compressed bytes would
/// differ, because the codecs in Java find other repetitions.
fn said_by_batch(bytes: &[u8]) -> (BatchHeader, Vec<u8>) {
    let batch = RecordBatch::parse(Bytes::copy_from_slice(bytes)).unwrap();
    batch.check_crc().unwrap();
    let header = BatchHeader { length: HEADER_SIZE, crc: 0, ..*batch.header() };
    (header, decompressed(batch.header().compression().unwrap(), batch.payload()))
}

/// If the first message is compressed: its fields without size and CRC, and the messages inside. Otherwise:
/// all messages.
fn said_by_messages(messages: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let Some(&[magic, attributes]) = messages.get(16..18) else { return (vec![], messages.to_vec()) };
    let compression = Compression::from_attributes(i16::from(attributes) & COMPRESSION_MASK).unwrap();
    if compression == Compression::None {
        return (vec![], messages.to_vec());
    }
    let value_at = if magic == 0 { 26 } else { 34 };
    let mut fields = messages[..value_at - 4].to_vec();
    fields[8..16].fill(0);
    let mut value = messages[value_at..].to_vec();
    if compression == Compression::Lz4 {
        // The magic, the descriptor and its checksum, which is wrong in format 0.
        fields.extend_from_slice(&value[..7]);
        value[6] = 0x82;
    }
    (fields, decompressed(compression, &value))
}

#[test]
fn producers_messages_become_what_kafka_makes_of_them() {
    // Kafka silently drops truncated messages and additional bytes.
    let refused = [", cut off", ", cut off inside", ", bytes after the value"];
    // For a message with append time, Kafka requires a timestamp.
    let accepted = ["v1 append time without a time"];
    for case in cases("upgrades.txt") {
        let [name, messages, theirs] = &case[..] else { panic!("{case:?}") };
        match upgrade(&from_hex(messages), MEMORY) {
            Ok(_) if accepted.contains(&&**name) => {}
            Ok(ours) => assert_eq!(said_by_batch(&ours), said_by_batch(&from_hex(theirs)), "{name}"),
            Err(_) if refused.iter().any(|end| name.ends_with(end)) => {}
            Err(error) => assert!(theirs.ends_with("Exception"), "{name}: {error}"),
        }
    }
}

#[test]
fn batches_become_the_messages_that_kafka_makes_of_them() {
    for case in cases("downgrades.txt") {
        let [name, batch, magic, first, theirs] = &case[..] else { panic!("{case:?}") };
        let batch = RecordBatch::parse(Bytes::from(from_hex(batch))).unwrap();
        let format = FORMATS[magic.parse::<usize>().unwrap()];
        let ours = downgrade(&batch, format, Offset(first.parse().unwrap()), MEMORY).unwrap();
        let theirs = from_hex(theirs);
        assert_eq!(said_by_messages(&ours), said_by_messages(&theirs), "{name}, {format:?} from {first}");
    }
}

/// Kafka reads our messages with the original offsets, timestamps, keys and values.
///
/// After a change to the written messages, run `OTTLA_WRITE_MESSAGES=1 cargo test -p ottla-records
/// kafka_reads`, and then `Vectors.java`.
#[test]
fn kafka_reads_the_messages_that_batches_become() {
    let record = |at: i64, key: Option<&[u8]>, value: Option<&[u8]>| OwnedRecord {
        timestamp: 1_700_000_000_000 + 100 * (at % 3),
        key: key.map(Into::into),
        value: value.map(Into::into),
        headers: vec![("trace".to_owned(), Some(vec![at as u8]))],
    };
    let long = b"a value that is repeated, ".repeat(4);
    let records = [
        record(0, Some(b"key"), Some(b"value")),
        record(1, None, Some(b"")),
        record(2, Some(b""), None),
        record(3, None, Some(&long)),
    ];
    let now = TimestampMs(1_700_000_000_999);
    let mut written = Vec::new();
    let mut expected = Vec::new();
    for codec in [Compression::None, CODECS[0], CODECS[1], CODECS[2], CODECS[3]] {
        for format in FORMATS {
            for from in [Offset(0), Offset(5002)] {
                for append_time in [None, Some(now)] {
                    let mut builder = BatchBuilder::new().base_offset(Offset(5000));
                    if let Some(now) = append_time {
                        builder = builder.append_time(now);
                    }
                    let mut compressor = Compressor::new(codec).unwrap();
                    let batch =
                        build_with(builder, &records, |batch| batch.build_compressed(&mut compressor));
                    let batch = RecordBatch::parse(batch).unwrap();
                    let time = if append_time.is_some() { "append time" } else { "create time" };
                    let name = format!("{codec} {format:?} from {from}, {time}");
                    let messages = downgrade(&batch, format, from, MEMORY).unwrap();
                    written.push((name.clone(), messages.to_vec()));
                    for (offset, record) in (5000..).zip(&records).filter(|(offset, _)| *offset >= from.0) {
                        let (kind, timestamp) = match (format, append_time) {
                            (MessageFormat::V0, _) => ("NoTimestampType", -1),
                            (MessageFormat::V1, None) => ("CreateTime", record.timestamp),
                            (MessageFormat::V1, Some(now)) => ("LogAppendTime", now.0),
                        };
                        let [key, value] = [&record.key, &record.value]
                            .map(|field| field.as_ref().map_or("none".to_owned(), |field| to_hex(field)));
                        let offset = offset.to_string();
                        let timestamp = timestamp.to_string();
                        expected.push(vec![name.clone(), offset, kind.to_owned(), timestamp, key, value]);
                    }
                }
            }
        }
    }
    if std::env::var_os("OTTLA_WRITE_MESSAGES").is_some() {
        let lines: String =
            written.iter().map(|(name, messages)| format!("{name}\t{}\n", to_hex(messages))).collect();
        return std::fs::write(path("written.txt"), lines).unwrap();
    }
    let before: Vec<_> =
        cases("written.txt").into_iter().map(|case| (case[0].clone(), from_hex(&case[1]))).collect();
    assert_eq!(written.len(), before.len());
    for ((name, now), (_, before)) in written.iter().zip(&before) {
        assert_eq!(said_by_messages(now), said_by_messages(before), "{name}");
    }
    assert_eq!(cases("read.txt"), expected);
}
