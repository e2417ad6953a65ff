//! Rebuilds the indexes of a segment from its batches.

use std::io::{self, IoSlice};

use ottla_records::{LogId, Offset};
use ottla_storage::{DiskFile, LogSettings};

use crate::full_disk::is_full;
use crate::segment::{
    ActiveSegment,
    files::{Part, SegmentFiles},
    headers::Headers,
    index_writer::{add_batch, add_time_entry},
    walk::{Found, Walk},
};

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
    let (reached, entries) = entries_of(walk, base, len, settings, closed)?;
    write_entries(files, log, base, &entries)?;
    Ok(reached)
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
    let (file, settings) = (files.get(log, active.base, Part::Log)?, LogSettings::default());
    let mut headers = Headers::new(file.as_ref(), from, active.len);
    let mut reached = ActiveSegment { len: from, ..*active };
    let (mut offsets, mut times) = (Vec::new(), Vec::new());
    while let Some((_, header)) = headers.next()? {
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
    entries_of(Walk::new(file, len, Some(base)), base, len, settings, closed)
}

fn entries_of(
    mut walk: Walk<'_>,
    base: Offset,
    len: u64,
    settings: &LogSettings,
    closed: bool,
) -> io::Result<(ActiveSegment, IndexEntries)> {
    let mut reached = ActiveSegment::empty(base);
    let (mut offsets, mut times) = (Vec::new(), Vec::new());
    while let Some(found) = walk.next()? {
        match found {
            Found::Batch { at, header, fault: None } => {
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
        let file = files.get_or_create(log, base, part)?;
        file.write_all_at(&[IoSlice::new(entries)], 0)?;
        file.set_len(entries.len() as u64)?;
        file.sync()?;
    }
    Ok(files.disk().sync_dir(&files.dir(log))?)
}
