//! Reads the directory of the metadata log: the newest snapshot (KIP-630), and the records after it.

use std::path::Path;

use ottla_records::{ControlRecord, LeaderEpoch, Offset};
use ottla_storage_tools::offline::failed;

use super::{
    log::{Event, KafkaLog, records},
    log_dir::{names, parse_offset},
    metadata::Metadata,
    segment::{Item, SegmentReader},
};
use crate::{Result, TransferError};

/// The name of the directory.
pub(crate) const DIR: &str = "__cluster_metadata-0";
/// The last record of a snapshot.
const FOOTER: ControlRecord = ControlRecord::Other { type_id: 4 };

/// Returns the state, and the epoch and offset that it has reached.
pub fn read(dir: &Path) -> Result<(Metadata, (LeaderEpoch, Offset))> {
    let mut metadata = Metadata::default();
    let mut epoch = LeaderEpoch(0);
    let mut next = Offset::ZERO;
    let snapshot = |name: &String| {
        let (end, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
        Some((parse_offset(end)?, LeaderEpoch(epoch.parse().ok()?), dir.join(name)))
    };
    if let Some((end, last_epoch, path)) = names(dir)?.iter().rev().find_map(snapshot) {
        read_snapshot(&path, &mut metadata)?;
        epoch = last_epoch;
        next = end;
    }
    let mut log = KafkaLog::open(dir)?;
    log.start = next;
    let missing = |offset| Err(TransferError::invalid(dir, &format!("offset {offset} is missing")));
    log.read(&mut |event| match event {
        Event::Segment(base) if base > next => missing(next),
        Event::Batch(batch) if batch.header().base_offset > next => missing(next),
        Event::Batch(batch) => {
            epoch = batch.header().leader_epoch;
            next = batch.header().next_offset();
            records(dir, batch, &mut |record| {
                let is_skipped = batch.header().is_control() || record.offset < log.start;
                if is_skipped { Some(()) } else { metadata.apply(record.value?) }
            })
        }
        Event::Damage(what) => Err(TransferError::Refused(what)),
        Event::Segment(_) | Event::Torn(_) => Ok(()),
    })?;
    for topic in metadata.topics.values() {
        if !topic.partitions.keys().copied().eq(0..topic.partitions.len().max(1)) {
            return Err(TransferError::invalid(dir, &format!("topic {} lacks a partition", topic.name)));
        }
    }
    Ok((metadata, (epoch, next)))
}

fn read_snapshot(path: &Path, metadata: &mut Metadata) -> Result<()> {
    let mut reader = SegmentReader::open(path, Offset::ZERO, None).map_err(failed(path))?;
    let mut is_complete = false;
    while let Some(Item::Batch(batch)) = reader.next().map_err(failed(path))? {
        records(path, &batch, &mut |record| {
            if !batch.header().is_control() {
                return metadata.apply(record.value?);
            }
            is_complete = ControlRecord::parse(record) == Ok(FOOTER);
            Some(())
        })?;
    }
    if is_complete { Ok(()) } else { Err(TransferError::invalid(path, "the snapshot is incomplete")) }
}
