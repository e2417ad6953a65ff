//! Messages of format 0 and 1 as a consumer fetches them.

use ottla_records::{Compression, ConvertError, Decompressor, FetchedMessages, RecordBatch, Records};

use crate::allocations::peak_bytes;
use crate::kafka_conversions::{cases, from_hex};
use crate::old_formats::{MEMORY, NewMessage};

/// Offset, timestamp, key and value.
type Fields = (i64, i64, Option<Vec<u8>>, Option<Vec<u8>>);

fn fields(batch: &RecordBatch) -> Vec<Fields> {
    let mut payload = Vec::new();
    match batch.header().compression().unwrap() {
        Compression::None => payload.extend_from_slice(batch.payload()),
        codec => {
            Decompressor::new().decompress(codec, batch.payload(), MEMORY, &mut payload).unwrap();
        }
    }
    let records = Records::new(batch.header(), &payload).unwrap().map(Result::unwrap);
    records.map(|it| (it.offset.0, it.timestamp.0, it.key.map(Vec::from), it.value.map(Vec::from))).collect()
}

fn read(mut messages: &[u8]) -> Result<Vec<Fields>, ConvertError> {
    let mut all = Vec::new();
    while !messages.is_empty() {
        let (batch, converted) = FetchedMessages::new(messages)?.to_batch(MEMORY)?;
        all.extend(fields(&batch));
        messages = &messages[converted..];
    }
    Ok(all)
}

fn plain(magic: u8, offsets: &[i64]) -> Vec<u8> {
    let message =
        |&offset| NewMessage { offset, magic, attributes: 0, timestamp: 7, key: None, value: Some(b"tea") };
    offsets.iter().flat_map(|offset| message(offset).to_bytes()).collect()
}

fn wrapped(magic: u8, offset: i64, inner: &[i64]) -> Vec<u8> {
    let value = crate::compressed_hostile::compressed(Compression::Gzip, &plain(magic, inner));
    NewMessage { offset, magic, attributes: 1, timestamp: 7, key: None, value: Some(&value) }.to_bytes()
}

#[test]
fn messages_that_kafka_wrote_have_the_records_of_their_batch() {
    for case in cases("downgrades.txt") {
        let [name, batch, magic, first, messages] = &case[..] else { panic!("{case:?}") };
        let batch = RecordBatch::parse(from_hex(batch).into()).unwrap();
        let mut expected = fields(&batch);
        expected.retain(|record| record.0 >= first.parse().unwrap() && !batch.header().is_control());
        if magic == "0" {
            expected.iter_mut().for_each(|record| record.1 = -1);
        }
        assert_eq!(read(&from_hex(messages)).unwrap(), expected, "{name}, format {magic} from {first}");
    }
}

#[test]
fn gaps_between_offsets_stay() {
    let offsets = |messages: Vec<u8>| read(&messages).unwrap().iter().map(|it| it.0).collect::<Vec<_>>();
    assert_eq!(offsets(plain(0, &[3, 9, 1 << 40, i64::MAX])), [3, 9, 1 << 40, i64::MAX]);
    assert_eq!(offsets(wrapped(0, 109, &[102, 103, 109])), [102, 103, 109]);
    assert_eq!(offsets(wrapped(1, 109, &[2, 3, 9])), [102, 103, 109]);
}

#[test]
fn impossible_offsets_are_errors() {
    for magic in [0, 1] {
        for (offset, inner) in
            [(9, &[][..]), (9, &[2, 2]), (9, &[i64::MIN, 9]), (i64::MIN, &[0, 1]), (i64::MAX, &[0, i64::MAX])]
        {
            assert!(read(&wrapped(magic, offset, inner)).is_err(), "{offset}, {inner:?}");
        }
    }
}

#[test]
fn a_conversion_stays_within_its_memory() {
    let messages = wrapped(1, 49_999, &(0..50_000).collect::<Vec<_>>());
    for (limit, expected) in [(300_000, Err(ConvertError::Memory)), (2_000_000, Ok(50_000))] {
        let (result, peak) = peak_bytes(|| FetchedMessages::new(&messages).unwrap().to_batch(limit));
        assert_eq!(result.map(|(batch, _)| batch.header().record_count), expected);
        assert!(peak <= limit, "{peak}");
    }
}
