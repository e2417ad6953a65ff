//! The log in the directory of a partition, as Kafka would find it after its recovery. Indexes are not read.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use ottla_records::{LeaderEpoch, Offset, Record, RecordBatch, convert::BatchFilter};
use ottla_storage_tools::offline::failed;

use super::{
    log_dir::{names, parse_offset},
    segment::{BATCH_MAX, Item, SegmentReader},
};
use crate::{Result, TransferError};

/// The most offsets between two segments. This limits the empty batches that a wrong file name causes.
const GAP_MAX: i64 = 1 << 40;

/// The segments of a log.
pub struct KafkaLog {
    pub(crate) dir: PathBuf,
    /// The first offset to read.
    pub(crate) start: Offset,
    /// Kafka has made the records before this offset durable.
    pub(crate) recovery_point: Offset,
    /// Kafka has compacted the records before this offset.
    pub(crate) cleaned_end: Offset,
    segments: BTreeMap<Offset, PathBuf>,
}

/// The contents that a reader of a log finds.
pub enum Event<'a> {
    /// A segment with this base offset begins.
    Segment(Offset),
    /// An intact batch that ends after the log start.
    Batch(&'a RecordBatch),
    /// An incomplete last write, which Kafka would drop too.
    Torn(String),
    /// Records are lost.
    Damage(String),
}

impl KafkaLog {
    /// Finds the segments. An interrupted compaction counts if all its files have gone from `.cleaned` to `.swap`.
    pub fn open(dir: &Path) -> Result<Self> {
        let names = names(dir)?;
        let with = |suffix: &'static str| {
            names
                .iter()
                .filter_map(move |name| Some((parse_offset(name.strip_suffix(suffix)?)?, dir.join(name))))
        };
        let mut segments = BTreeMap::new();
        segments.extend(with(".log"));
        let cleaned = names.iter().filter(|name| name.ends_with(".cleaned"));
        let unfinished = cleaned.filter_map(|name| parse_offset(name.split_once('.')?.0)).min();
        for (base, path) in with(".log.swap").filter(|(base, _)| unfinished.is_none_or(|first| *base < first))
        {
            let mut reader = SegmentReader::open(&path, base, None).map_err(failed(&path))?;
            while reader.next().map_err(failed(&path))?.is_some() {}
            segments.retain(|old, _| !(base..reader.offsets.start).contains(old));
            segments.insert(base, path);
        }
        if segments.keys().zip(segments.keys().skip(1)).any(|(base, next)| next.0 - base.0 > GAP_MAX) {
            return Err(TransferError::invalid(dir, "the offsets of its segments are too far apart"));
        }
        let start = segments.keys().next().copied().unwrap_or(Offset::ZERO);
        Ok(Self { dir: dir.into(), start, recovery_point: Offset::ZERO, cleaned_end: Offset::ZERO, segments })
    }

    pub fn read(&self, each: &mut dyn FnMut(Event<'_>) -> Result<()>) -> Result<()> {
        self.read_from(self.start, each)
    }

    /// The epoch and the end of the last batch. Of two replicas, the one with the greater result is ahead.
    pub(crate) fn progress(&self) -> Result<(LeaderEpoch, Offset)> {
        let mut last = None;
        for base in self.segments.keys().rev() {
            self.read_from(*base, &mut |event| {
                if let Event::Batch(batch) = event {
                    last = Some((batch.header().leader_epoch, batch.header().next_offset()));
                }
                Ok(())
            })?;
            if last.is_some() {
                break;
            }
        }
        Ok(last.unwrap_or((LeaderEpoch::NONE, self.start)))
    }

    fn read_from(&self, start: Offset, each: &mut dyn FnMut(Event<'_>) -> Result<()>) -> Result<()> {
        let mut segments = self.segments.iter().peekable();
        let mut end = start;
        while let Some((&base, path)) = segments.next() {
            let next_base = segments.peek().map(|(next, _)| **next);
            if next_base.is_some_and(|next| next <= start) {
                continue;
            }
            each(Event::Segment(base))?;
            let mut reader = SegmentReader::open(path, base, next_base).map_err(failed(path))?;
            while let Some(item) = reader.next().map_err(failed(path))? {
                let next = reader.offsets.start;
                let path = path.display();
                match item {
                    Item::Batch(_) if next <= start => {}
                    Item::Batch(batch) => each(Event::Batch(&batch))?,
                    Item::Torn(at) if next >= next_base.unwrap_or(self.recovery_point) => {
                        each(Event::Torn(format!("{path}: ignored an incomplete write at byte {at}")))?;
                    }
                    Item::Torn(at) | Item::Damage(at) => {
                        each(Event::Damage(format!(
                            "{path} is damaged at byte {at}, from offset {next} on"
                        )))?;
                    }
                }
            }
            end = end.max(reader.offsets.start);
        }
        if end < self.recovery_point {
            let dir = self.dir.display();
            let written = self.recovery_point;
            each(Event::Damage(format!("{dir} ends at offset {end}, but Kafka had reached {written}")))?;
        }
        Ok(())
    }
}

/// Calls `each` with the records of a batch from `path`. It returns `None` for a record that it cannot read.
pub fn records(
    path: &Path,
    batch: &RecordBatch,
    each: &mut dyn FnMut(&Record<'_>) -> Option<()>,
) -> Result<()> {
    let mut is_valid = true;
    let mut visit = |record: &Record<'_>| is_valid = is_valid && each(record).is_some();
    if batch.header().record_count == 0
        || (BatchFilter::new(BATCH_MAX).for_each(batch, &mut visit).is_ok() && is_valid)
    {
        return Ok(());
    }
    Err(TransferError::invalid(
        path,
        &format!("the batch at offset {} has an unreadable record", batch.header().base_offset),
    ))
}
