//! The files and records that an import reads in Kafka's log directories.

use std::{fs, iter};

use ottla_fuzz_checks::parsers::parts;
use ottla_records::{BatchBuilder, NewRecord, Offset, RecordBatch};
use ottla_transfer::kafka::{
    log::{Event, KafkaLog, records},
    log_dir::{self, LogDir},
    metadata_log,
    offsets::Offsets,
    transactions::TransactionalIds,
};
use tempfile::TempDir;

use crate::with_batch_crcs;

const SEGMENT: &str = "00000000000000000000.log";

/// Reads the input as a segment of committed offsets, and as a snapshot of the metadata.
pub fn segment(input: &[u8]) -> bool {
    let bytes = with_batch_crcs(input);
    let dir = directory([SEGMENT, "00000000000000000000-0000000000.checkpoint"], [&bytes, &bytes]);
    let mut end = Offset::ZERO;
    let mut offsets = Offsets::default();
    let read = KafkaLog::open(dir.path()).unwrap().read(&mut |event| {
        if let Event::Batch(batch) = event {
            assert!(batch.header().base_offset >= end && batch.check_crc().is_ok());
            end = batch.header().next_offset();
            let _any_verdict = offsets.apply(dir.path(), batch);
        }
        Ok(())
    });
    read.unwrap();
    metadata_log::read(dir.path()).is_ok() || end > Offset::ZERO
}

/// The input has the values of records, each after a byte with its length.
pub fn metadata(mut input: &[u8]) -> bool {
    let values = iter::from_fn(|| {
        let len = *input.split_off_first()?;
        input.split_off(..usize::from(len))
    });
    let Some(batch) = batch(values.map(|value| [&[][..], value])) else { return false };
    metadata_log::read(directory([SEGMENT], [batch.bytes()]).path()).is_ok()
}

pub fn offset(input: &[u8]) -> bool {
    let mut offsets = Offsets::default();
    offsets.apply(SEGMENT.as_ref(), &batch([parts(input)]).unwrap()).is_ok() && !offsets.committed.is_empty()
}

pub fn transaction(input: &[u8]) -> bool {
    let batch = batch([parts(input)]).unwrap();
    let mut ids = TransactionalIds::default();
    records(SEGMENT.as_ref(), &batch, &mut |record| ids.apply(record)).is_ok() && !ids.all.is_empty()
}

pub fn texts(input: &[u8]) -> bool {
    let dir = directory([log_dir::META, log_dir::LOG_STARTS, log_dir::PARTITION_METADATA], parts(input));
    let topic_id = log_dir::topic_id(dir.path()).unwrap();
    assert!(topic_id.is_none_or(|id| id.to_string().parse().ok() == Some(id)));
    LogDir::open(dir.path()).is_ok() && topic_id.is_some()
}

fn batch<'a>(keys_and_values: impl IntoIterator<Item = [&'a [u8]; 2]>) -> Option<RecordBatch> {
    let mut builder = BatchBuilder::new();
    for [key, value] in keys_and_values {
        let value = Some(value).filter(|it| !it.is_empty());
        builder.push(&NewRecord { key: Some(key), value, ..NewRecord::default() }).ok()?;
    }
    RecordBatch::parse(builder.build().ok()?).ok()
}

fn directory<const N: usize>(names: [&str; N], contents: [&[u8]; N]) -> TempDir {
    let dir = TempDir::new().unwrap();
    iter::zip(names, contents).for_each(|(name, bytes)| fs::write(dir.path().join(name), bytes).unwrap());
    dir
}
