//! Reads one log of a [`StoredData`](super::StoredData): its segments, and then the batches that are in none yet.

use std::{
    io::{self, ErrorKind},
    mem,
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_records::{BatchHeader, LeaderEpoch, LogId, Offset, crc::crc32c};
use ottla_storage::{Access, DiskFile, FileKind};
use ottla_storage_files::segment::{
    BatchList, Cleaned, Found, OFFSET_ENTRY, Part, Walk, entries_before, header_at, read_offset_entry,
};
use ottla_storage_local::formats::{LogView, SegmentFiles, list_log_dir, paths_after_swap};

use super::{OfflineError, failed};

/// A remote segment is requested in steps, and this far ahead.
const AHEAD_STEP: u64 = 4 << 20;
const AHEAD_BYTES: u64 = 3 * AHEAD_STEP;

/// An intact batch of a log.
#[derive(Clone, Copy, Debug)]
pub struct StoredBatch<'a> {
    pub header: BatchHeader,
    pub bytes: &'a [u8],
    /// Whether a segment has begun since the previous batch.
    pub begins_segment: bool,
    /// Whether compaction has kept it. It is then committed, and offsets may be missing before it.
    pub is_cleaned: bool,
}

/// Identifies the batches from the start of a segment to some offset, without reading them. It does not depend on where later
/// segments begin. `docs/internals/formats/cluster.md` has its fields.
pub type Fingerprint = [u8; 24];

pub(super) struct StoredLog<'a> {
    pub(super) files: &'a SegmentFiles,
    pub(super) id: LogId,
    pub(super) view: &'a LogView,
}

struct StoredSegment {
    base: Offset,
    end: Offset,
    path: PathBuf,
    len: u64,
    index: Option<PathBuf>,
    /// The path of its `.cleaned`.
    cleaned: Option<PathBuf>,
}

impl StoredLog<'_> {
    /// Calls `each` with the batches that end after `from` and after the log start.
    pub(super) fn read<E: From<OfflineError>>(
        &self,
        from: Offset,
        mut each: impl FnMut(StoredBatch<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let view = self.view;
        let from = from.max(view.log_start);
        let mut end = from;
        let mut begins_segment = false;
        let mut bytes = Vec::new();
        for segment in self.segments()?.iter().filter(|it| it.end > from) {
            let StoredSegment { base, len, ref path, .. } = *segment;
            if base > end {
                return Err(damaged(&self.dir(), end).into());
            }
            let file = self.open(path)?;
            let is_cleaned = segment.cleaned.is_some();
            let digest = self.cleaned(segment)?.and_then(|it| it.digest);
            let index = segment.index.as_ref().and_then(|path| self.open(path).ok());
            let is_within = base < from && from > view.log_start;
            let first = if is_within { self.position(segment, from)? } else { None };
            let mut walk = Walk::new(file.as_ref(), len, Some(first.map_or(base, |_| from)))
                .starting_at(first.unwrap_or(0))
                .with_gaps(is_cleaned)
                .with_list(BatchList::new(base, digest, index));
            let mut requested = first.unwrap_or(0);
            begins_segment = true;
            while let Some(found) = walk.next().map_err(failed(path))? {
                let Found::Batch { at, header, fault: None } = found else {
                    return Err(damaged(path, end).into());
                };
                while requested < len.min(at + AHEAD_BYTES) {
                    // This is only a hint.
                    let _ = file.start_reading(requested, AHEAD_STEP);
                    requested += AHEAD_STEP;
                }
                if header.next_offset() <= from {
                    continue;
                }
                if header.base_offset < end && end > view.log_start {
                    return Err(damaged(path, end).into());
                }
                // The CRC has confirmed the length.
                bytes.resize(header.length, 0);
                file.read_at(&mut bytes, at).map_err(failed(path))?;
                let begins_segment = mem::take(&mut begins_segment);
                each(StoredBatch { header, bytes: &bytes, begins_segment, is_cleaned })?;
                end = header.next_offset();
            }
        }
        if view.active.is_some() && from < view.flushed_end && end != view.flushed_end {
            return Err(damaged(&self.dir(), end).into());
        }
        let wal = self.wal();
        for bytes in view.read_unflushed(self.files, self.id, from) {
            let bytes = bytes.map_err(|error| match error.kind() {
                ErrorKind::InvalidData => damaged(&wal, end),
                _ => failed(&wal)(error),
            })?;
            let header = BatchHeader::parse(&bytes).map_err(io::Error::other).map_err(failed(&wal))?;
            let begins_segment = mem::take(&mut begins_segment);
            each(StoredBatch { header, bytes: &bytes, begins_segment, is_cleaned: false })?;
            end = header.next_offset();
        }
        Ok(())
    }

    /// See [`StoredData::fingerprints`](super::StoredData::fingerprints).
    pub(super) fn fingerprints(&self, end: Offset) -> Result<Vec<Fingerprint>, OfflineError> {
        if end <= self.view.log_start {
            return Ok(Vec::new());
        }
        // Each has its first offset, its length before `end`, and the CRC of its `.cleaned`.
        let mut parts = Vec::new();
        for segment in self.segments()?.iter().take_while(|it| it.base < end) {
            let len = if segment.end <= end { Some(segment.len) } else { self.position(segment, end)? };
            let Some(len) = len else { return Ok(Vec::new()) };
            let cleaned = self.cleaned(segment)?.map(|it| it.encode());
            // The file ends with its own CRC, so the CRC of the whole file is a constant.
            let crc =
                cleaned.as_ref().and_then(|it| it.split_last_chunk::<4>()).map(|(fields, _)| crc32c(fields));
            parts.push((segment.base, len, crc.unwrap_or(segment.cleaned.is_some().into())));
        }
        if end > self.view.flushed_end {
            let unflushed = self.view.measure_unflushed(self.files, self.id, end);
            let Some((first, len)) = unflushed.map_err(failed(&self.wal()))? else { return Ok(Vec::new()) };
            parts.push((first, len, 0));
        }
        let epochs = self.view.epochs.entries();
        let epoch = epochs.iter().rfind(|(_, first)| *first < end).map_or(LeaderEpoch::NONE, |it| it.0);
        let mut fingerprints = vec![[0; 24]; parts.len()];
        let mut bytes = 0_u64;
        let mut crcs = 0_u32;
        for (fingerprint, (first, len, crc)) in fingerprints.iter_mut().zip(parts).rev() {
            bytes = bytes.wrapping_add(len);
            crcs = crcs.wrapping_add(crc);
            let fields = [
                &first.0.to_be_bytes()[..],
                &bytes.to_be_bytes(),
                &crcs.to_be_bytes(),
                &epoch.0.to_be_bytes(),
            ];
            fingerprint.copy_from_slice(&fields.concat());
        }
        Ok(fingerprints)
    }

    /// The segments that end after the log start.
    fn segments(&self) -> Result<Vec<StoredSegment>, OfflineError> {
        let view = self.view;
        let Some(active) = view.active.filter(|_| view.log_start < view.flushed_end) else {
            return Ok(Vec::new());
        };
        let dir = &self.dir();
        let disk = self.files.disk().as_ref();
        let paths = list_log_dir(disk, dir).and_then(|names| paths_after_swap(disk, dir, &names));
        let paths = paths.map_err(failed(dir))?;
        let mut paths = paths.range(..=active.base).peekable();
        let mut segments = Vec::new();
        while let Some((&base, parts)) = paths.next() {
            let end = paths.peek().map_or(view.flushed_end, |(next, _)| **next);
            if end <= view.log_start {
                continue;
            }
            let part = |part| parts.get(&part).cloned();
            let path = part(Part::Log).ok_or_else(|| damaged(dir, base.max(view.log_start)))?;
            let len =
                if base == active.base { active.len } else { disk.file_len(&path).map_err(failed(&path))? };
            segments.push(StoredSegment {
                base,
                end,
                path,
                len,
                index: part(Part::Index),
                cleaned: part(Part::Cleaned),
            });
        }
        Ok(segments)
    }

    /// The position of the first batch that ends after `offset`. `None` if that batch begins earlier, or if damage hides it.
    fn position(&self, segment: &StoredSegment, offset: Offset) -> Result<Option<u64>, OfflineError> {
        let file = self.open(&segment.path)?;
        let from = self.indexed_before(segment, file.as_ref(), offset).unwrap_or(0);
        let mut headers =
            Walk::headers(file.as_ref(), from, segment.len).with_gaps(segment.cleaned.is_some());
        loop {
            match headers.next_header() {
                Ok(Some((_, header))) if header.next_offset() <= offset => {}
                Ok(found) => return Ok(found.filter(|(_, it)| it.base_offset >= offset).map(|(at, _)| at)),
                Err(error) if error.kind() == ErrorKind::InvalidData => return Ok(None),
                Err(error) => return Err(failed(&segment.path)(error)),
            }
        }
    }

    /// The position of the last indexed batch before `offset`. `None` if the index is of no use.
    fn indexed_before(&self, segment: &StoredSegment, file: &dyn DiskFile, offset: Offset) -> Option<u64> {
        let index = self.open(segment.index.as_ref()?).ok()?;
        let read = |buf: &mut [u8], at| index.read_at(buf, at);
        let count =
            entries_before(read, index.len().ok()?, segment.base, offset.plus(-1), segment.len).ok()?;
        let mut entry = [0; OFFSET_ENTRY];
        read(&mut entry, count.checked_sub(1)? * OFFSET_ENTRY as u64).ok()?;
        let (last_offset, at) = read_offset_entry(segment.base, entry);
        (header_at(file, at).ok()??.last_offset() == last_offset).then_some(at)
    }

    /// `None` if the segment has no intact `.cleaned`.
    fn cleaned(&self, segment: &StoredSegment) -> Result<Option<Cleaned>, OfflineError> {
        let Some(path) = &segment.cleaned else { return Ok(None) };
        Cleaned::read(self.files.disk().as_ref(), path).map_err(failed(path))
    }

    fn open(&self, path: &Path) -> Result<Arc<dyn DiskFile>, OfflineError> {
        self.files.disk().open(path, Access::Read, FileKind::Cached).map_err(failed(path))
    }

    fn dir(&self) -> PathBuf {
        self.files.root().join(self.id.to_string())
    }

    fn wal(&self) -> PathBuf {
        self.files.root().with_file_name("wal")
    }
}

fn damaged(path: &Path, offset: Offset) -> OfflineError {
    OfflineError::Damaged { path: path.into(), offset: offset.0 }
}
