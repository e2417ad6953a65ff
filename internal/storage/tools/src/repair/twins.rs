//! Restores the damaged batches of an ordered topic from its view, and those of the view from the topic.
//!
//! A batch and its *twin* in the other topic have the same records, but neither names the other. So the damaged batch must have
//! kept its header: the CRC in it proves which records belong there. Nothing is guessed from the order.

use std::{collections::HashMap, io, path::Path};

use bytes::Bytes;
use ottla_records::{BatchHeader, LeaderEpoch, LogId, Offset, batch::HEADER_SIZE};
use ottla_storage::{DiskFile, ORDER_VIEW, TopicRow};
use ottla_storage_files::{
    disk::{read_around_bad_blocks, unless_missing},
    segment::Part,
};
use ottla_storage_local::formats::SegmentFiles;

use super::{
    error::{RepairError, failed},
    log::{LogPlan, NewSegment, Source},
};

/// The restored batches wait in memory. Beyond this many bytes, further ones count as lost.
const RESTORED_BYTES_MAX: usize = 256 << 20;

/// The header of a damaged batch, with the records of its twin.
#[derive(Debug)]
pub(super) struct RestoredBatch {
    pub(super) header: BatchHeader,
    records: Vec<u8>,
}

impl RestoredBatch {
    /// The CRC does not cover the leader epoch, so the caller supplies it.
    pub(super) fn to_batch(&self, leader_epoch: LeaderEpoch) -> Bytes {
        [&BatchHeader { leader_epoch, ..self.header }.to_bytes()[..], &self.records].concat().into()
    }
}

/// The logs of an ordered topic, and those of its view.
pub(super) type OrderedPair = [Vec<LogId>; 2];

pub(super) fn pairs(topics: &[TopicRow]) -> Vec<OrderedPair> {
    let by_name: HashMap<&str, &TopicRow> = topics.iter().map(|topic| (topic.name.as_str(), topic)).collect();
    let pair = |topic: &TopicRow| {
        let view = by_name.get(topic.settings.get(ORDER_VIEW)?.as_str())?;
        Some([topic.logs.clone(), view.logs.clone()])
    };
    topics.iter().filter_map(pair).collect()
}

/// Adds the restored batches to the plans, which are sorted by log id.
pub(super) fn restore(
    files: &SegmentFiles,
    logs: &mut [LogPlan],
    pairs: &[OrderedPair],
) -> Result<(), RepairError> {
    let mut search = Search { files, wanted: HashMap::new(), found: Vec::new(), bytes: 0 };
    let indexes = |ids: &[LogId]| {
        Vec::from_iter(ids.iter().filter_map(|id| logs.binary_search_by_key(id, |log| log.id).ok()))
    };
    for (damaged, others) in pairs.iter().flat_map(|[topic, view]| [(topic, view), (view, topic)]) {
        search.wanted.clear();
        for index in indexes(damaged) {
            for header in damaged_headers(files, &logs[index])? {
                search.wanted.entry(header.length).or_default().push((index, header));
            }
        }
        indexes(others).into_iter().try_for_each(|index| search.read(&logs[index]))?;
    }
    let mut changed = Vec::new();
    for (index, batch) in search.found {
        // An interrupted write can have left another batch with some of these offsets.
        let restored = &mut logs[index].restored;
        let header = batch.header;
        let before = restored.range(..header.next_offset()).next_back();
        if before.is_none_or(|(_, before)| before.header.next_offset() <= header.base_offset) {
            changed.extend(restored.is_empty().then_some(index));
            restored.insert(header.base_offset, batch);
        }
    }
    changed.into_iter().try_for_each(|index| logs[index].find_lost())
}

/// The headers that are left of a log's lost batches. They may be damaged too.
fn damaged_headers(files: &SegmentFiles, log: &LogPlan) -> Result<Vec<BatchHeader>, RepairError> {
    let mut headers = Vec::new();
    // In a cleaned segment, the position of a batch does not prove its offset.
    for segment in log.new_segments.iter().filter(|segment| segment.base >= log.cleaned_end) {
        let path = files.path(log.id, segment.base, Part::Log);
        if let Some(file) =
            unless_missing(files.get(log.id, segment.base, Part::Log)).map_err(failed(&path))?
        {
            add_between_runs(file.as_ref(), segment, &mut headers).map_err(failed(&path))?;
        }
    }
    for batch in &log.damaged_batches {
        let file = &batch.files[batch.file];
        let header = file.open().and_then(|file| header_at(file.as_ref(), batch.at.into(), batch.base));
        headers.extend(header.map_err(failed(&file.path))?);
    }
    headers.retain(|header| {
        let range = log.lost.get(log.lost.partition_point(|it| it.next <= header.base_offset));
        range.is_some_and(|it| it.from <= header.base_offset && header.next_offset() <= it.next)
    });
    Ok(headers)
}

/// Follows the headers in each damaged part of a segment, as long as their offsets continue.
fn add_between_runs(
    file: &dyn DiskFile,
    segment: &NewSegment,
    headers: &mut Vec<BatchHeader>,
) -> io::Result<()> {
    let runs = segment
        .sources
        .iter()
        .filter_map(|it| if let Source::Segment(_, run) = it { Some(run) } else { None });
    let starts = [(0, segment.base)].into_iter().chain(runs.clone().map(|run| (run.end, run.next)));
    for ((mut at, mut base), end) in starts.zip(runs.map(|run| run.at).chain([file.len()?])) {
        while at < end
            && let Some(header) = header_at(file, at, base)?
        {
            headers.push(header);
            at += header.length as u64;
            base = header.next_offset();
        }
    }
    Ok(())
}

/// `None` unless a batch with this base offset seems to begin there.
fn header_at(file: &dyn DiskFile, at: u64, base: Offset) -> io::Result<Option<BatchHeader>> {
    let mut bytes = [0; HEADER_SIZE];
    read_around_bad_blocks(file, &mut bytes, at)?;
    Ok(BatchHeader::parse(&bytes).ok().filter(|it| it.base_offset == base && it.last_offset_delta >= 0))
}

struct Search<'a> {
    files: &'a SegmentFiles,
    /// The headers of the damaged batches by length, each with the index of its log.
    wanted: HashMap<usize, Vec<(usize, BatchHeader)>>,
    found: Vec<(usize, RestoredBatch)>,
    /// The length of the batches in `found`.
    bytes: usize,
}

impl Search<'_> {
    /// Looks for twins among the intact batches of a log, except those in the bucket.
    fn read(&mut self, log: &LogPlan) -> Result<(), RepairError> {
        for source in log.segments().split_off(&log.remote_end).into_values().flatten().chain(&log.tail()) {
            match source {
                _ if self.wanted.is_empty() => break,
                Source::Segment(base, run) => {
                    let path = self.files.path(log.id, *base, Part::Log);
                    let file = self.files.get(log.id, *base, Part::Log).map_err(failed(&path))?;
                    let mut at = run.at;
                    while at < run.end {
                        at += self.compare(file.as_ref(), &path, at)?;
                    }
                }
                Source::Wal(offsets, _) => {
                    for batch in log.batches.within(offsets.clone()) {
                        if self.wanted.contains_key(&(batch.len as usize)) {
                            let found = &batch.files[batch.file];
                            let file = found.open().map_err(failed(&found.path))?;
                            self.compare(file.as_ref(), &found.path, batch.at.into())?;
                        }
                    }
                }
                Source::Lost(_) => {}
            }
        }
        Ok(())
    }

    /// Tries the intact batch at a position of a file as a twin. Returns its length.
    fn compare(&mut self, file: &dyn DiskFile, path: &Path, at: u64) -> Result<u64, RepairError> {
        let mut bytes = [0; HEADER_SIZE];
        let twin =
            file.read_at(&mut bytes, at).and_then(|_| BatchHeader::parse(&bytes).map_err(io::Error::other));
        let BatchHeader { length, max_timestamp, .. } = twin.map_err(failed(path))?;
        let Some(wanted) = self.wanted.get_mut(&length) else { return Ok(length as u64) };
        for index in (0..wanted.len()).rev() {
            let (log, header) = wanted[index];
            if header.max_timestamp == max_timestamp && self.bytes + length <= RESTORED_BYTES_MAX {
                let mut batch = RestoredBatch { header, records: vec![0; length - HEADER_SIZE] };
                file.read_at(&mut batch.records, at + HEADER_SIZE as u64).map_err(failed(path))?;
                if header.crc_matches(&batch.to_batch(header.leader_epoch)) {
                    wanted.swap_remove(index);
                    self.bytes += length;
                    self.found.push((log, batch));
                }
            }
        }
        if wanted.is_empty() {
            self.wanted.remove(&length);
        }
        Ok(length as u64)
    }
}
