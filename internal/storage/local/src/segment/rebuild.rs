//! Rebuilds the indexes of a segment from its batches.

use std::io::{self, IoSlice};

use ottla_records::{BatchHeader, LogId, Offset};
use ottla_storage::{DiskFile, LogSettings};
use ottla_storage_files::{
    disk::{is_full, rewrite_range},
    segment::{ActiveSegment, BatchList, Digest, Found, Part, Walk, add_batch, add_time_entry},
};

use super::{Segment, files::SegmentFiles};

/// How many bytes of an index with a digest to write at a time.
const PIECE: usize = 64 << 10;

/// The content of a segment's indexes.
pub struct IndexEntries {
    offsets: Vec<u8>,
    times: Vec<u8>,
}

/// Reads the first `len` bytes of a segment and writes its indexes again. They are durable when this returns.
/// Readers may still use the old ones, since they treat every entry as a hint.
///
/// Returns the state of the segment after the last batch. After damage, the first intact batch gets an entry,
/// so that readers find it.
pub fn rebuild(
    files: &SegmentFiles,
    log: LogId,
    base: Offset,
    len: u64,
    settings: &LogSettings,
    closed: bool,
) -> io::Result<ActiveSegment> {
    let file = files.get(log, base, Part::Log)?;
    let is_cleaned = files.disk().file_len(&files.path(log, base, Part::Cleaned)).is_ok();
    let walk = Walk::new(file.as_ref(), len, Some(base)).with_gaps(is_cleaned);
    let (reached, entries) = entries_of(walk, base, len, settings, closed, &mut |_, _| Ok(()))?;
    write_entries(files, log, base, &entries)?;
    Ok(reached)
}

/// Like [`rebuild`], for a closed segment of a running store. `file` has its batches.
pub(crate) fn rebuild_closed(
    files: &SegmentFiles,
    segment: &Segment,
    file: &dyn DiskFile,
    settings: &LogSettings,
) -> io::Result<ActiveSegment> {
    let log = segment.log();
    let base = segment.base();
    let len = segment.len();
    // The open indexes may have lost their names.
    drop(files.close(log, base, &[Part::Index, Part::TimeIndex]));
    let walk = Walk::new(file, len, Some(base)).with_gaps(segment.has_gaps());
    let Some(digest) = segment.digest() else {
        let (reached, entries) = entries_of(walk, base, len, settings, true, &mut |_, _| Ok(()))?;
        return write_entries(files, log, base, &entries).map(|()| reached);
    };
    let index = files.get_or_create(log, base, Part::Index)?;
    let mut list = BatchList::new(base, Some(digest), Some(index.clone()));
    // An intact index is the only proof against a damaged batch, so it keeps its entries.
    let is_intact = list.is_intact()?;
    let mut found = Digest::EMPTY;
    let mut pending = Vec::new();
    let mut written = 0;
    let (reached, entries) =
        entries_of(walk.with_list(list), base, len, settings, true, &mut |at, header| {
            if !is_intact && let Some(entry) = found.add(base, at, header) {
                pending.extend_from_slice(&entry);
            }
            if pending.len() >= PIECE {
                index.write_all_at(&[IoSlice::new(&pending)], written)?;
                written = found.index_len();
                pending.clear();
            }
            Ok(())
        })?;
    let index_len = if is_intact { digest.index_len() } else { found.index_len() };
    if is_intact {
        // The page cache may hide damage on the disk.
        rewrite_range(index.as_ref(), 0..index_len)?;
        written = index_len;
    }
    write_end(index.as_ref(), &pending, written)?;
    write_end(files.get_or_create(log, base, Part::TimeIndex)?.as_ref(), &entries.times, 0)?;
    files.disk().sync_dir(&files.dir(log))?;
    Ok(ActiveSegment { index_len, ..reached })
}

/// Brings the state and the indexes of the active segment up to date with its batches from position `from` on. Reads
/// only their headers. The indexes are durable when this returns.
///
/// # Errors
/// `InvalidData` if a header is damaged. Other errors come from the disk.
pub(crate) fn extend_indexes(
    files: &SegmentFiles,
    log: LogId,
    active: &mut ActiveSegment,
    from: u64,
) -> io::Result<()> {
    let file = files.get(log, active.base, Part::Log)?;
    let settings = LogSettings::default();
    let mut headers = Walk::headers(file.as_ref(), from, active.len);
    let mut reached = ActiveSegment { len: from, ..*active };
    let mut offsets = Vec::new();
    let mut times = Vec::new();
    while let Some((_, header)) = headers.next_header()? {
        add_batch(&mut reached, &settings, &(&header).into(), &mut offsets, &mut times);
    }
    let append = |part, entries: &[u8], at| -> io::Result<()> {
        let file = files.get(log, active.base, part)?;
        file.write_all_at(&[IoSlice::new(entries)], at)?;
        Ok(file.sync()?)
    };
    let ActiveSegment { index_len, time_index_len, indexed_timestamp, .. } = *active;
    *active = match append(Part::Index, &offsets, index_len)
        .and_then(|()| append(Part::TimeIndex, &times, time_index_len))
    {
        // The broker must start on a full disk. Reads work without these entries.
        Err(error) if is_full(&error) => {
            ActiveSegment { index_len, time_index_len, indexed_timestamp, ..reached }
        }
        appended => appended.map(|()| reached)?,
    };
    Ok(())
}

/// Computes the index entries for the first `len` bytes of a `.log` file. Also returns the state of the segment
/// after the last batch.
pub fn read_entries(
    file: &dyn DiskFile,
    base: Offset,
    len: u64,
    settings: &LogSettings,
    closed: bool,
) -> io::Result<(ActiveSegment, IndexEntries)> {
    entries_of(Walk::new(file, len, Some(base)), base, len, settings, closed, &mut |_, _| Ok(()))
}

fn entries_of(
    mut walk: Walk<'_>,
    base: Offset,
    len: u64,
    settings: &LogSettings,
    closed: bool,
    each: &mut dyn FnMut(u64, &BatchHeader) -> io::Result<()>,
) -> io::Result<(ActiveSegment, IndexEntries)> {
    let mut reached = ActiveSegment::empty(base);
    let mut offsets = Vec::new();
    let mut times = Vec::new();
    while let Some(found) = walk.next()? {
        match found {
            Found::Batch { at, header, fault: None } => {
                each(at, &header)?;
                reached.len = at;
                add_batch(&mut reached, settings, &(&header).into(), &mut offsets, &mut times);
            }
            Found::Batch { .. } | Found::Gap { .. } => reached.since_index = u64::MAX >> 1,
        }
    }
    reached.len = len;
    if closed {
        add_time_entry(&mut reached, &mut times);
    }
    Ok((reached, IndexEntries { offsets, times }))
}

/// Writes the indexes of a segment, and makes them durable.
pub fn write_entries(
    files: &SegmentFiles,
    log: LogId,
    base: Offset,
    entries: &IndexEntries,
) -> io::Result<()> {
    for (part, entries) in [(Part::Index, &entries.offsets), (Part::TimeIndex, &entries.times)] {
        write_end(files.get_or_create(log, base, part)?.as_ref(), entries, 0)?;
    }
    Ok(files.disk().sync_dir(&files.dir(log))?)
}

/// Writes the last bytes of a file, and makes the file durable.
fn write_end(file: &dyn DiskFile, bytes: &[u8], at: u64) -> io::Result<()> {
    file.write_all_at(&[IoSlice::new(bytes)], at)?;
    file.set_len(at + bytes.len() as u64)?;
    Ok(file.sync()?)
}
