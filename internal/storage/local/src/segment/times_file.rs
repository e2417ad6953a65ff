//! The file `segment.times`, a cache of the greatest timestamps of closed segments.
//!
//! Each entry has its own checksum, and counts only for the segment with its [`SegmentIdentity`]. So any mix of old, new and
//! torn entries is safe: the file needs no sync, and nothing has to invalidate an entry. An error only makes a search slower.

use std::{
    collections::HashMap,
    io::{self, IoSlice},
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_records::{LogId, Offset};
use ottla_storage::{Access, Disk, DiskFile, FileKind};
use ottla_storage_files::{
    disk::{PIECE, is_bad_block, read_around_bad_blocks, unless_missing},
    file_names::TIMES_FILE,
    segment::{SegmentIdentity, SegmentTimes, TimesEntry},
};
use parking_lot::Mutex;

const ENTRY_BYTES: u64 = TimesEntry::LEN as u64;
/// The file may have two entries for each segment, and this many more.
const SPARE_ENTRIES: u64 = 64;

/// The last entry for each log and base offset.
type Entries = HashMap<(LogId, Offset), TimesEntry>;

pub(crate) struct TimesFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// `None` until a search needs the entries. Writers of segments never take this lock.
    loaded: Mutex<Option<Entries>>,
    /// Held while the length of the file changes. No other lock is taken after it.
    resizing: Mutex<()>,
}

impl TimesFile {
    /// Reads nothing yet.
    pub(crate) fn new(disk: Arc<dyn Disk>, data_dir: &Path) -> Self {
        Self { disk, path: data_dir.join(TIMES_FILE), loaded: Mutex::default(), resizing: Mutex::default() }
    }

    /// May miss the entries of this run, which the open segments remember.
    pub(crate) fn get(&self, segment: &SegmentIdentity) -> Option<SegmentTimes> {
        let load = || read_entries(self.open(Access::Read)?.as_ref(), 0);
        let mut loaded = self.loaded.lock();
        let entries = loaded.get_or_insert_with(|| or_default(load()));
        entries.get(&(segment.log, segment.base)).filter(|it| it.segment == *segment).map(|it| it.times)
    }

    pub(crate) fn add(&self, entry: &TimesEntry) {
        or_default(self.append(entry));
    }

    /// Frees the loaded entries. If most entries are outdated, it keeps only those of the segments that exist.
    pub(crate) fn prune(&self, segments: usize, exists: &dyn Fn(LogId, Offset) -> bool) {
        let mut loaded = self.loaded.lock();
        *loaded = None;
        if or_default(self.disk.file_len(&self.path)) / ENTRY_BYTES > 2 * segments as u64 + SPARE_ENTRIES {
            or_default(self.rewrite(exists));
        }
    }

    fn append(&self, entry: &TimesEntry) -> io::Result<()> {
        let _resizing = self.resizing.lock();
        let file =
            unless_missing(self.open(Access::Write))?.map_or_else(|| self.open(Access::CreateNew), Ok)?;
        match file.write_all_at(&[IoSlice::new(&entry.encode())], entries_end(file.as_ref())?) {
            // The system reads a block before it overwrites a part of it, so all later appends would fail too.
            Err(error) if is_bad_block(&error) => file.set_len(0),
            written => written,
        }
    }

    /// Works in place. Appends wait only while it moves the entries that were added meanwhile.
    fn rewrite(&self, exists: &dyn Fn(LogId, Offset) -> bool) -> io::Result<()> {
        let file = self.open(Access::Write)?;
        let file = file.as_ref();
        let old_end = entries_end(file)?;
        let mut kept = read_entries(file, 0)?;
        kept.retain(|(log, base), _| exists(*log, *base));
        let kept_end = write_entries(file, &kept, 0)?;
        let _resizing = self.resizing.lock();
        file.set_len(write_entries(file, &read_entries(file, old_end)?, kept_end)?)
    }

    fn open(&self, access: Access) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.open(&self.path, access, FileKind::Cached)
    }
}

/// The position after the last whole entry.
fn entries_end(file: &dyn DiskFile) -> io::Result<u64> {
    Ok(file.len()? / ENTRY_BYTES * ENTRY_BYTES)
}

fn read_entries(file: &dyn DiskFile, from: u64) -> io::Result<Entries> {
    let mut entries = Entries::new();
    let end = entries_end(file)?;
    for at in (from..end).step_by(PIECE) {
        let mut piece = vec![0; (end - at).min(PIECE as u64) as usize];
        read_around_bad_blocks(file, &mut piece, at)?;
        let intact = piece.chunks(TimesEntry::LEN).filter_map(TimesEntry::decode);
        entries.extend(intact.map(|entry| ((entry.segment.log, entry.segment.base), entry)));
    }
    Ok(entries)
}

/// Returns the position after the entries.
fn write_entries(file: &dyn DiskFile, entries: &Entries, at: u64) -> io::Result<u64> {
    let bytes = Vec::from_iter(entries.values().flat_map(TimesEntry::encode));
    if !bytes.is_empty() {
        file.write_all_at(&[IoSlice::new(&bytes)], at)?;
    }
    Ok(at + bytes.len() as u64)
}

fn or_default<T: Default>(result: io::Result<T>) -> T {
    let found =
        unless_missing(result).inspect_err(|error| tracing::debug!("cannot use {TIMES_FILE}: {error}"));
    found.ok().flatten().unwrap_or_default()
}
