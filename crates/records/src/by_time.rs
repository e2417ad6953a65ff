//! Searches the timestamps of a batch: [`find_by_time`] and [`greatest_timestamp`].

use std::ops::ControlFlow;

use crate::batch::{Compression, RecordBatch, TimestampType};
use crate::compression::Decompressor;
use crate::convert::{ConvertError, decompressed::DecompressedRecords};
use crate::ids::{Offset, TimestampMs};
use crate::memory::Memory;
use crate::walk::{Base, Record};

/// Finds the first record from offset `from` on whose timestamp is `at` or later. Returns its offset and its
/// timestamp; `None` if the batch has no such record.
///
/// Compressed records are decompressed one at a time. `memory_max` is the maximum memory for that in bytes.
///
/// # Errors
///
/// [`ConvertError::Memory`] if `memory_max` is too small; [`ConvertError::Batch`] for a damaged batch;
/// [`ConvertError::Decompress`] from the codecs.
pub fn find_by_time(
    batch: &RecordBatch,
    from: Offset,
    at: TimestampMs,
    memory_max: usize,
) -> Result<Option<(Offset, TimestampMs)>, ConvertError> {
    let header = batch.header();
    if header.last_offset() < from || (header.max_timestamp < at && !header.lacks_max_timestamp()) {
        return Ok(None);
    }
    if header.timestamp_type() == TimestampType::AppendTime {
        // All records have the same timestamp.
        return Ok(Some((header.base_offset.max(from), header.max_timestamp)));
    }
    visit_records(batch, memory_max, |record| match record {
        Record { offset, timestamp, .. } if offset >= from && timestamp >= at => {
            ControlFlow::Break((offset, timestamp))
        }
        _ => ControlFlow::Continue(()),
    })
}

/// The greatest timestamp of the records from offset `from` on; [`TimestampMs::NONE`] if there are none, or if
/// they have no timestamps.
///
/// # Errors
///
/// Like [`find_by_time`].
pub fn greatest_timestamp(
    batch: &RecordBatch,
    from: Offset,
    memory_max: usize,
) -> Result<TimestampMs, ConvertError> {
    let mut greatest = TimestampMs::NONE;
    visit_records(batch, memory_max, |record| {
        if record.offset >= from {
            greatest = greatest.max(record.timestamp);
        }
        ControlFlow::<()>::Continue(())
    })?;
    Ok(greatest)
}

/// Calls `visit` with each record of a batch until it breaks with a value. Large values may be left out.
fn visit_records<T>(
    batch: &RecordBatch,
    memory_max: usize,
    mut visit: impl FnMut(Record<'_>) -> ControlFlow<T>,
) -> Result<Option<T>, ConvertError> {
    batch.check_crc()?;
    match batch.header().compression()? {
        Compression::None => {
            for record in batch.records()? {
                if let ControlFlow::Break(value) = visit(record?) {
                    return Ok(Some(value));
                }
            }
        }
        compression => {
            let memory = Memory::new(memory_max);
            let mut decompressor = Decompressor::new();
            let mut records = DecompressedRecords::new(batch, compression, &mut decompressor, &memory)?;
            let base = Base::of(batch.header());
            while let Some((_, body)) = records.next_start()? {
                if let ControlFlow::Break(value) = visit(base.record(body)) {
                    return Ok(Some(value));
                }
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchBuilder, Compressor, Level, NewRecord};

    const TIMES: [i64; 6] = [10, 30, 20, 30, 50, 40];

    fn batch(builder: BatchBuilder, compression: Compression) -> RecordBatch {
        let mut builder = builder.base_offset(Offset(100));
        for time in TIMES {
            builder.push(&NewRecord { timestamp: TimestampMs(time), ..NewRecord::default() }).unwrap();
        }
        let bytes = match compression {
            Compression::None => builder.build().unwrap(),
            compression => {
                let mut compressor = Compressor::new(Level::default_of(compression)).unwrap();
                builder.build_compressed(&mut compressor).unwrap()
            }
        };
        RecordBatch::parse(bytes).unwrap()
    }

    #[test]
    fn the_first_record_of_that_time_is_found_whatever_the_codec() {
        let codecs =
            [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
        for compression in codecs {
            let batch = batch(BatchBuilder::new(), compression);
            for from in 98..108 {
                for at in 0..60 {
                    let expected = (100..).zip(TIMES).find(|(offset, time)| *offset >= from && *time >= at);
                    let expected = expected.map(|(offset, time)| (Offset(offset), TimestampMs(time)));
                    let found = find_by_time(&batch, Offset(from), TimestampMs(at), 1 << 20).unwrap();
                    assert_eq!(found, expected, "{compression:?} from {from} at {at}");
                }
                let left = (100..).zip(TIMES).filter(|(offset, _)| *offset >= from);
                let greatest = TimestampMs(left.map(|(_, time)| time).max().unwrap_or(-1));
                assert_eq!(greatest_timestamp(&batch, Offset(from), 1 << 20).unwrap(), greatest);
            }
        }
    }

    #[test]
    fn with_append_time_all_records_have_the_time_of_the_batch() {
        let batch = batch(BatchBuilder::new().append_time(TimestampMs(70)), Compression::Gzip);
        let find = |from, at| find_by_time(&batch, Offset(from), TimestampMs(at), 0).unwrap();
        assert_eq!(find(0, 60), Some((Offset(100), TimestampMs(70))));
        assert_eq!(find(103, 70), Some((Offset(103), TimestampMs(70))));
        assert_eq!((find(0, 71), find(106, 1)), (None, None));
    }

    #[test]
    fn memory_is_limited() {
        let batch = batch(BatchBuilder::new(), Compression::Zstd);
        let found = find_by_time(&batch, Offset(0), TimestampMs(50), 1000);
        assert!(matches!(found, Err(ConvertError::Memory)), "{found:?}");
    }
}
