//! Finds the intact batches in the segments of a log.

use std::{io, ops::Range, path::Path, sync::Arc};

use ottla_records::{BatchHeader, LeaderEpoch, LogId, Offset};
use ottla_storage::{Access, Disk, DiskFile, FileKind};
use ottla_storage_files::segment::{
    BatchList, Cleaned, Digest, Fault, Found, Part, Walk, has_gap, is_padding,
};
use ottla_storage_local::formats::{SegmentFiles, SegmentPaths, list_log_dir, paths_after_swap};

use super::error::{RepairError, failed};
use crate::inspect::remote::RemoteList;

/// Consecutive intact batches in a `.log` file. In a cleaned segment, a run includes the gaps between them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Run {
    /// The position of the first batch.
    pub(super) at: u64,
    /// The position after the last batch.
    pub(super) end: u64,
    /// The offset of the first record.
    pub(super) from: Offset,
    /// The offset after the last record.
    pub(super) next: Offset,
    /// The leader epoch of the last batch.
    pub(super) epoch: LeaderEpoch,
}

impl Run {
    fn of(at: u64, header: &BatchHeader) -> Self {
        Self {
            at,
            end: at + header.length as u64,
            from: header.base_offset,
            next: header.next_offset(),
            epoch: header.leader_epoch,
        }
    }
}

#[derive(Debug)]
pub(super) struct FoundSegment {
    pub(super) base: Offset,
    /// Length of the `.log` file in bytes, without the padding of the last segment. `None` if it is missing.
    pub(super) len: Option<u64>,
    /// The intact parts of the file.
    pub(super) runs: Vec<Run>,
    /// Whether the file is intact up to the length and the offset that the checkpoint records.
    pub(super) matches_record: bool,
    /// Whether compaction has written it. Such a segment is never the last one.
    pub(super) is_cleaned: bool,
    /// Whether it has a `.cleaned` file, other than that of another version of the segment.
    pub(super) has_state: bool,
    /// The content of that file, if it is intact.
    pub(super) state: Option<Cleaned>,
    /// Whether it is only in the bucket. It then counts as intact up to the next segment.
    pub(super) is_remote: bool,
}

impl FoundSegment {
    fn missing(base: Offset) -> Self {
        Self {
            base,
            len: None,
            runs: Vec::new(),
            matches_record: false,
            is_cleaned: false,
            has_state: false,
            state: None,
            is_remote: false,
        }
    }

    /// The run that makes up the whole file, if nothing in it is damaged.
    pub(super) fn whole(&self) -> Option<&Run> {
        match &self.runs[..] {
            [run] if run.at == 0 && run.from == self.base && Some(run.end) == self.len => Some(run),
            _ => None,
        }
    }

    /// The offset after the last intact record.
    pub(super) fn next(&self) -> Offset {
        self.runs.last().map_or(self.base, |run| run.next)
    }
}

/// The end of the active segment according to the checkpoint.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordedEnd {
    pub(super) base: Offset,
    /// Length of the `.log` file in bytes.
    pub(super) len: u64,
    /// The offset after the last record.
    pub(super) next: Offset,
}

/// Reads all segments of a log. Calls `each` with the file and the header of every intact batch, in order.
/// A segment that has lost its `.cleaned` file is read twice.
pub(super) fn read(
    files: &SegmentFiles,
    remote: &RemoteList,
    log: LogId,
    recorded: Option<RecordedEnd>,
    mut each: impl FnMut(&Path, &BatchHeader),
) -> Result<Vec<FoundSegment>, RepairError> {
    let dir = files.dir(log);
    let disk = files.disk().as_ref();
    let mut paths = list_log_dir(disk, &dir)
        .and_then(|names| paths_after_swap(disk, &dir, &names))
        .map_err(failed(&dir))?;
    let replaced = take_replaced(disk, &mut paths).map_err(failed(&dir))?;
    let last_cleaned =
        paths.iter().rfind(|(_, parts)| parts.contains_key(&Part::Cleaned)).map(|(base, _)| *base);
    let ends = paths.keys().skip(1).copied().map(Some).chain([None]);
    let mut found = Vec::new();
    for ((&base, parts), end) in paths.iter().zip(ends) {
        let mut segment =
            FoundSegment { is_cleaned: Some(base) <= last_cleaned, ..FoundSegment::missing(base) };
        if let Some(path) = parts.get(&Part::Cleaned) {
            (segment.has_state, segment.state) = (true, Cleaned::read(disk, path).map_err(failed(path))?);
        }
        if let Some(path) = parts.get(&Part::Log).filter(|path| remote.has_segment_of(path)) {
            let len = disk.file_len(path).map_err(failed(path))?;
            segment.is_remote = true;
            segment.len = Some(len);
            segment.runs.extend(end.map(|next| Run {
                at: 0,
                end: len,
                from: base,
                next,
                epoch: LeaderEpoch::NONE,
            }));
        } else if let Some(path) = parts.get(&Part::Log) {
            let mark = recorded.filter(|it| it.base == base).map(|it| (it.len, it.next));
            let open = |path: &Path| disk.open(path, Access::Read, FileKind::Cached).map_err(failed(path));
            let index = parts.get(&Part::Index).filter(|_| segment.is_cleaned);
            let file = open(path)?;
            let index = index.map(|path| open(path)).transpose()?;
            read_batches(&mut segment, file.as_ref(), index, end, mark, |header| each(path, header))
                .map_err(failed(path))?;
        }
        // Replaced files make a start ignore the state, so the log needs a repair.
        segment.has_state &= !replaced.keys().any(|other| (base..segment.next()).contains(other));
        found.push(segment);
    }
    close_cleaned(&mut found);
    Ok(found)
}

/// Takes out the files that compaction has replaced and removed, but that are back. They would cut their successor short.
pub(super) fn take_replaced(disk: &dyn Disk, paths: &mut SegmentPaths) -> io::Result<SegmentPaths> {
    let mut covered = Offset::ZERO;
    let mut replaced = SegmentPaths::new();
    for (&base, parts) in paths.iter() {
        if base < covered {
            replaced.insert(base, parts.clone());
        } else if let (Some(state), Some(log)) = (parts.get(&Part::Cleaned), parts.get(&Part::Log))
            && let Some(Cleaned { end, digest: Some(digest), .. }) = Cleaned::read(disk, state)?
            && disk.file_len(log)? == digest.len
        {
            covered = end;
        }
    }
    paths.retain(|base, _| !replaced.contains_key(base));
    Ok(replaced)
}

/// Finds the runs of a segment. The next one begins at `end`.
fn read_batches(
    segment: &mut FoundSegment,
    file: &dyn DiskFile,
    index: Option<Arc<dyn DiskFile>>,
    end: Option<Offset>,
    mark: Option<(u64, Offset)>,
    mut each: impl FnMut(&BatchHeader),
) -> io::Result<()> {
    let base = segment.base;
    let len = file.len()?;
    segment.len = Some(len);
    if !segment.is_cleaned {
        (segment.runs, segment.matches_record) = runs(file, len, base, mark, &mut each)?;
        if let (None, Some(last)) = (end, segment.runs.last())
            && is_padding(file, last.end, len)?
        {
            segment.len = Some(last.end);
        }
        if let Some(end) = end.filter(|_| segment.whole().is_none()) {
            segment.is_cleaned = has_gap(file, base, end)?;
        }
    }
    if segment.is_cleaned {
        let digest = segment.state.and_then(|it| it.digest_for(end));
        let mut found = Digest::EMPTY;
        let end =
            end.or(segment.state.map(|it| it.end)).unwrap_or(Offset(base.0.saturating_add(i32::MAX.into())));
        segment.matches_record = false;
        segment.runs =
            cleaned_runs(file, len, base..end, BatchList::new(base, digest, index), |at, header| {
                found.add(base, at, header);
                each(header);
            })?;
        if segment.whole().is_some_and(|run| run.next == end) && digest.is_some_and(|digest| digest != found)
        {
            segment.has_state = false;
            segment.state = None;
        }
        // An older state would cut off the segments that were merged into this one since.
        segment.state = segment.state.filter(|it| it.end >= segment.next());
    }
    Ok(())
}

/// Makes sure that the cleaned segments come first, and that another one follows them, even if its files are lost.
fn close_cleaned(found: &mut Vec<FoundSegment>) {
    let Some(at) = found.iter().rposition(|it| it.is_cleaned) else { return };
    found[..at].iter_mut().for_each(|it| it.is_cleaned = true);
    let last = &found[at];
    let next = found.get(at + 1).map(|it| it.base);
    let end = last
        .state
        .map(|it| it.end)
        .or(next)
        .unwrap_or(last.next())
        .max(Offset(last.base.0.saturating_add(1)));
    if next.is_none_or(|next| end < next) {
        found.insert(at + 1, FoundSegment::missing(end));
    }
}

/// The intact parts of a cleaned segment with these offsets.
///
/// The CRC does not cover the base offset. If two batches overlap and the list cannot tell which one is wrong, neither counts.
pub(super) fn cleaned_runs(
    file: &dyn DiskFile,
    len: u64,
    offsets: Range<Offset>,
    list: BatchList,
    mut each: impl FnMut(u64, &BatchHeader),
) -> io::Result<Vec<Run>> {
    let mut runs: Vec<Run> = Vec::new();
    let mut accept = |at, header: BatchHeader| {
        each(at, &header);
        let before = runs.pop_if(|last| last.end == at);
        let from = if at == 0 { offsets.start } else { header.base_offset };
        let run = Run { from, ..Run::of(at, &header) };
        runs.push(before.map_or(run, |before| Run { at: before.at, from: before.from, ..run }));
        run.next
    };
    let mut walk = Walk::new(file, len, Some(offsets.start)).with_gaps(true).with_list(list);
    let mut reached = offsets.start;
    let mut pending = None::<(u64, BatchHeader)>;
    while let Some(found) = walk.next()? {
        let Found::Batch { at, header, fault: None | Some(Fault::Offset { .. }) } = found else { continue };
        if header.base_offset < reached || header.next_offset() > offsets.end {
            continue;
        }
        match pending.replace((at, header)) {
            Some((_, before)) if before.next_offset() > header.base_offset => pending = None,
            Some((at, before)) => reached = accept(at, before),
            None => {}
        }
    }
    if let Some((at, header)) = pending {
        accept(at, header);
    }
    Ok(runs)
}

/// The intact parts of the first `len` bytes of a `.log` file. Also returns whether the file is intact up to
/// `mark`, a position and the offset that must follow there.
pub(super) fn runs(
    file: &dyn DiskFile,
    len: u64,
    base: Offset,
    mark: Option<(u64, Offset)>,
    mut each: impl FnMut(&BatchHeader),
) -> io::Result<(Vec<Run>, bool)> {
    let mut walk = Walk::new(file, len, Some(base));
    let mut runs: Vec<Run> = Vec::new();
    let mut reaches_mark: bool = mark == Some((0, base));
    while let Some(found) = walk.next()? {
        let Found::Batch { at, header, fault: None } = found else { continue };
        // The CRC does not cover the base offset. No segment is longer than this.
        if header.next_offset().0 - base.0 > i64::from(i32::MAX) {
            continue;
        }
        each(&header);
        let run = Run::of(at, &header);
        match runs.last_mut() {
            Some(last) if last.end == run.at && last.next == run.from => {
                *last = Run { at: last.at, from: last.from, ..run };
            }
            _ => runs.push(run),
        }
        if let [only] = &runs[..] {
            reaches_mark |= only.at == 0 && only.from == base && mark == Some((only.end, only.next));
        }
    }
    Ok((runs, reaches_mark))
}
