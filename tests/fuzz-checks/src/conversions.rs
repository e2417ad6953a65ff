//! The invariants for any bytes at all that claim to be messages of format 0 or 1, and for any batch that becomes some.
//! The fuzz target runs this on what it makes up, the tests on the corpus and on what they damage.

use bytes::Bytes;
use ottla_records::{
    BatchBuilder, BatchHeader, Compression, Compressor, ConvertError, MessageFault, MessageFormat, NewRecord,
    Offset, ProduceLimits, RecordBatch, check_produced, downgrade, is_message_set, recompress,
    recompress_produced, upgrade,
};

use crate::allocations::peak_bytes;

/// How much memory a conversion may take here.
const MEMORY: usize = 4 << 20;
/// An error can hold a text.
const ERROR_BYTES: usize = 1 << 10;

/// Takes the first byte of `data` as a codec, a format and a memory limit, and the second as a number of records. Converts
/// what follows as messages, as messages whose sizes and checksums are right, and as the records of a batch; compressed
/// and as it is.
pub fn check_conversions(data: &[u8]) {
    let [choice, count, bytes @ ..] = data else { return };
    let codec = Compression::from_attributes(i16::from(choice & 3)).expect("it is one of the first four");
    let magic = choice >> 2 & 1;
    // Some hundred KiB are too little for some codecs.
    let memory = if choice & 8 == 0 { MEMORY } else { usize::from(choice >> 4) << 16 };
    check_upgrade(bytes, memory);
    let mended = mend(bytes, magic);
    check_upgrade(&mended, memory);
    check_upgrade(&wrap(&mended, codec, magic), memory);
    check_downgrade(&batch(bytes, codec, i32::from(*count)), memory);
}

/// Messages become a batch that a broker accepts, and that becomes the same messages again.
pub fn check_upgrade(messages: &[u8], memory: usize) {
    let Some(batch) = within(memory, || upgrade(messages, memory)) else { return };
    assert!(is_message_set(messages));
    check_produced(&batch, &ProduceLimits::default()).expect("a broker accepts it");
    let batch = RecordBatch::parse(batch).expect("what is accepted is a batch");
    let format = if messages[16] == 0 { MessageFormat::V0 } else { MessageFormat::V1 };
    let again = downgrade(&batch, format, Offset::ZERO, usize::MAX).expect("its records can be read");
    let again = upgrade(&again, usize::MAX).expect("our messages are valid");
    assert!(again == batch.bytes(), "a batch survives as messages");
}

/// A batch that can be read becomes messages that can be read.
fn check_downgrade(batch: &RecordBatch, memory: usize) {
    for format in [MessageFormat::V0, MessageFormat::V1] {
        let convert = || downgrade(batch, format, Offset::ZERO, memory);
        let Some(messages) = within(memory, convert) else { continue };
        if messages.is_empty() {
            continue;
        }
        match upgrade(&messages, usize::MAX) {
            Ok(_) => {}
            // Batches can have times that these formats do not allow.
            Err(ConvertError::Message { fault: MessageFault::Timestamp { .. }, .. }) => {}
            Err(error) => panic!("{error}"),
        }
    }
    for codec in [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4] {
        if let Some(other) = within(memory, || recompress(batch, codec, memory)) {
            let other = RecordBatch::parse(other).expect("it is a batch");
            other.check_crc().expect("its crc matches");
            assert_eq!(other.header().compression(), Ok(codec));
        }
    }
    let limits = ProduceLimits::default();
    for codec in [Compression::None, Compression::Gzip, Compression::Zstd] {
        let convert = || recompress_produced(batch.bytes(), codec, &limits, memory);
        if let Some(other) = within(memory, convert) {
            let plain =
                recompress(&RecordBatch::parse(other).expect("it is a batch"), Compression::None, usize::MAX);
            if batch.header().compression() != Ok(codec) {
                check_produced(&plain.expect("it can be read"), &limits).expect("all records were checked");
            }
        }
    }
}

/// What a conversion gives, if it succeeds. Either way it keeps to its memory.
fn within(memory: usize, convert: impl FnOnce() -> Result<Bytes, ConvertError>) -> Option<Bytes> {
    let (result, allocated) = peak_bytes(convert);
    assert!(allocated <= memory + ERROR_BYTES, "{allocated} bytes with {memory}: {result:?}");
    result.ok()
}

/// Makes messages of any bytes, with the sizes and checksums that fit.
pub fn mend(bytes: &[u8], magic: u8) -> Vec<u8> {
    let size_min = if magic == 0 { 26 } else { 34 };
    let mut messages = bytes.to_vec();
    let mut start = 0;
    while messages.len() - start >= size_min {
        let message = &mut messages[start..];
        let size = 12 + usize::from(u16::from_be_bytes([message[10], message[11]]));
        let end = if (size_min..message.len()).contains(&size) { size } else { message.len() };
        message[8..12].copy_from_slice(&(end as u32 - 12).to_be_bytes());
        message[16] = magic;
        let crc = crc32fast::hash(&message[16..end]);
        message[12..16].copy_from_slice(&crc.to_be_bytes());
        start += end;
    }
    messages.truncate(start);
    messages
}

/// One message that holds the others, compressed.
fn wrap(messages: &[u8], codec: Compression, magic: u8) -> Vec<u8> {
    let value = batch(messages, codec, 1);
    let mut message = vec![0; if magic == 0 { 22 } else { 30 }];
    message[17] = codec as u8;
    let key_at = message.len() - 4;
    message[key_at..].fill(0xff);
    message.extend_from_slice(&(value.payload().len() as u32).to_be_bytes());
    message.extend_from_slice(value.payload());
    let size = message.len() as u32 - 12;
    message[8..12].copy_from_slice(&size.to_be_bytes());
    message[16] = magic;
    let crc = crc32fast::hash(&message[16..]);
    message[12..16].copy_from_slice(&crc.to_be_bytes());
    message
}

/// A batch whose records are these bytes.
fn batch(records: &[u8], codec: Compression, count: i32) -> RecordBatch {
    let mut builder = BatchBuilder::new();
    builder.push(&NewRecord::default()).expect("it fits");
    let header = BatchHeader::parse(&builder.build().expect("it has a record")).expect("it is a batch");
    let header = BatchHeader { record_count: count, last_offset_delta: count - 1, ..header };
    let mut compressor = Compressor::new(codec).expect("all codecs are there");
    RecordBatch::parse(compressor.compress(&header, records).expect("it fits")).expect("it is a batch")
}
