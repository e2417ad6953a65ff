//! The open segments of a running store.
//!
//! The files of a segment lie in `logs/<log id>/`, and their names are the segment's base offset. The next
//! checkpoint makes them durable and records their lengths. For batches that bypass the WAL, a WAL record does that.
//! After a crash, bytes beyond these lengths are invalid, and recovery cuts them off.

mod checked;
mod files;
mod rebuild;
mod rolling;
pub(crate) mod swap;
mod times_file;
mod writeback;

use std::{
    io,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
    },
};

use ottla_records::{LogId, Offset, TimestampMs};
use ottla_storage::DiskFile;
use ottla_storage_files::segment::{ActiveSegment, Cleaned, Digest, Part, SegmentTimes};
use parking_lot::{Mutex, MutexGuard};

use self::checked::Checked;
pub(crate) use self::{
    checked::{BatchStart, TRUST_PERIOD},
    rebuild::{extend_indexes, rebuild_closed},
    rolling::{UnflushedBatch, count_fitting, is_too_late, needs_new_segment},
    times_file::TimesFile,
};
pub use self::{
    files::SegmentFiles,
    rebuild::{read_entries, rebuild, write_entries},
    swap::{SegmentPaths, list_log_dir, paths_after_swap, recover_swap},
};

/// The greatest timestamp of a closed segment has not been read since the start.
const UNREAD: i64 = i64::MIN;

/// The open files of a segment.
pub(crate) type OpenParts = Vec<(Part, Arc<dyn DiskFile>)>;

/// A segment as its readers see it.
#[derive(Debug)]
pub(crate) struct Segment {
    log: LogId,
    base: Offset,
    /// How many bytes of the `.log` file may be read.
    len: AtomicU64,
    /// How many bytes of the `.index` file may be read.
    index_len: AtomicU64,
    /// How many bytes of the `.timeindex` file may be read.
    time_index_len: AtomicU64,
    /// The greatest timestamp, or [`UNREAD`].
    newest_timestamp: AtomicI64,
    /// Whether this run has written all batches, and each header has its greatest timestamp.
    is_fully_timed: AtomicBool,
    /// The entry of a closed segment in the [`TimesFile`], or `None` if an error has prevented one. Only searches may use it.
    pub(crate) cached_times: OnceLock<Option<SegmentTimes>>,
    /// The ranges that were read and found intact.
    checked: Mutex<Checked>,
    /// Whether a start found an index missing or cut.
    index_is_wrong: bool,
    /// Whether a rebuild of the indexes was already requested.
    rebuilding: AtomicBool,
    is_uncopyable: AtomicBool,
    allows_holes: AtomicBool,
    wants_hole: AtomicBool,
    hole_len: AtomicU64,
    is_copied: AtomicBool,
    is_remote: AtomicBool,
    is_kept_local: AtomicBool,
    has_untimed: AtomicBool,
    /// Set if compaction has written the segment.
    cleaned: Option<Cleaned>,
    /// Held while the indexes are rebuilt, so that the segment keeps its file names.
    names: Mutex<()>,
    /// The files, once compaction has begun to replace the segment.
    retired: OnceLock<OpenParts>,
}

impl Segment {
    /// The segment that is being written.
    pub(crate) fn active(log: LogId, active: &ActiveSegment) -> Self {
        let segment = Self::closed(log, active.base, active.len, active.index_len, active.time_index_len);
        segment.set_newest_timestamp(active.max_timestamp);
        segment.set_fully_timed(active.len == 0);
        segment
    }

    /// A segment that a start found closed, with the lengths of its files in bytes.
    pub(crate) fn closed(log: LogId, base: Offset, len: u64, index_len: u64, time_index_len: u64) -> Self {
        Self {
            log,
            base,
            len: AtomicU64::new(len),
            index_len: AtomicU64::new(index_len),
            time_index_len: AtomicU64::new(time_index_len),
            newest_timestamp: AtomicI64::new(UNREAD),
            is_fully_timed: AtomicBool::new(false),
            cached_times: OnceLock::new(),
            checked: Mutex::default(),
            index_is_wrong: false,
            rebuilding: AtomicBool::new(false),
            is_uncopyable: AtomicBool::new(false),
            allows_holes: AtomicBool::new(true),
            wants_hole: AtomicBool::new(false),
            hole_len: AtomicU64::new(0),
            is_copied: AtomicBool::new(false),
            is_remote: AtomicBool::new(false),
            is_kept_local: AtomicBool::new(false),
            has_untimed: AtomicBool::new(false),
            cleaned: None,
            names: Mutex::default(),
            retired: OnceLock::new(),
        }
    }

    /// Sets what compaction knows about the segment.
    pub(crate) fn with_cleaned(self, cleaned: Option<Cleaned>) -> Self {
        Self { cleaned, ..self }
    }

    /// The segment's compaction state, if compaction has written it.
    pub(crate) fn cleaned(&self) -> Option<&Cleaned> {
        self.cleaned.as_ref()
    }

    /// The proof of its offsets, if compaction has written one.
    pub(crate) fn digest(&self) -> Option<Digest> {
        self.cleaned?.digest
    }

    /// Whether offsets may be missing between its batches.
    pub(crate) fn has_gaps(&self) -> bool {
        self.cleaned.is_some()
    }

    /// Gives up the file names. Readers that still have the segment use these open files.
    pub(crate) fn retire(&self, files: OpenParts) {
        let _names = self.names.lock();
        self.retired.get_or_init(|| files);
    }

    /// A file of a retired segment. `None` while the segment has its names.
    pub(crate) fn retired_file(&self, wanted: Part) -> Option<io::Result<Arc<dyn DiskFile>>> {
        let found = self.retired.get()?.iter().find(|(part, _)| *part == wanted);
        Some(found.map(|(_, file)| file.clone()).ok_or(io::ErrorKind::NotFound.into()))
    }

    /// Keeps the segment from being retired. `None` if it already is.
    pub(crate) fn hold_names(&self) -> Option<MutexGuard<'_, ()>> {
        let names = self.names.lock();
        self.retired.get().is_none().then_some(names)
    }

    /// Whether the limit for the whole disk has failed to copy its end.
    pub(crate) fn is_uncopyable(&self) -> bool {
        self.is_uncopyable.load(Ordering::Relaxed)
    }

    pub(crate) fn set_uncopyable(&self, is_uncopyable: bool) {
        self.is_uncopyable.store(is_uncopyable, Ordering::Relaxed);
    }

    /// `false` once that limit has failed to free its start.
    pub(crate) fn allows_holes(&self) -> bool {
        self.allows_holes.load(Ordering::Relaxed)
    }

    pub(crate) fn refuse_holes(&self) {
        self.allows_holes.store(false, Ordering::Relaxed);
    }

    /// Whether that limit waits for the readers of the `.log` file, to free its start.
    pub(crate) fn wants_hole(&self) -> bool {
        self.wants_hole.load(Ordering::Relaxed)
    }

    pub(crate) fn set_wants_hole(&self, wants_hole: bool) {
        self.wants_hole.store(wants_hole, Ordering::Relaxed);
    }

    /// How many bytes at the start of the `.log` file that limit has freed.
    pub(crate) fn hole_len(&self) -> u64 {
        self.hole_len.load(Ordering::Acquire)
    }

    /// Returns the previous value.
    pub(crate) fn set_hole_len(&self, len: u64) -> u64 {
        self.hole_len.swap(len, Ordering::AcqRel)
    }

    /// Whether it has a hole, and a copy of the rest will soon replace it.
    pub(crate) fn awaits_copy(&self) -> bool {
        self.hole_len() > 0 && !self.is_uncopyable()
    }

    /// The length of the record batches without the hole.
    pub(crate) fn stored_len(&self) -> u64 {
        self.len().saturating_sub(self.hole_len())
    }

    /// Whether it is closed, and a base that this run has confirmed has all of it.
    pub(crate) fn is_copied(&self) -> bool {
        self.is_copied.load(Ordering::Acquire)
    }

    pub(crate) fn set_copied(&self) {
        self.is_copied.store(true, Ordering::Release);
    }

    /// Whether any of its files is only in the bucket.
    pub(crate) fn is_remote(&self) -> bool {
        self.is_remote.load(Ordering::Acquire)
    }

    pub(crate) fn set_remote(&self, is_remote: bool) {
        self.is_remote.store(is_remote, Ordering::Release);
    }

    /// Whether it belongs on the disk although its log is tiered, because a rewrite must erase its deleted records.
    pub(crate) fn is_kept_local(&self) -> bool {
        self.is_kept_local.load(Ordering::Acquire)
    }

    pub(crate) fn keep_local(&self) {
        self.is_kept_local.store(true, Ordering::Release);
    }

    /// Whether the greatest timestamp of a remote segment may ignore one of its batches.
    pub(crate) fn has_untimed(&self) -> bool {
        self.has_untimed.load(Ordering::Acquire)
    }

    pub(crate) fn set_untimed(&self, has_untimed: bool) {
        self.has_untimed.store(has_untimed, Ordering::Release);
    }

    /// Marks an index as missing or cut.
    pub(crate) fn with_wrong_index(self) -> Self {
        Self { index_is_wrong: true, ..self }
    }

    /// Whether an index was missing or cut at the start.
    pub(crate) fn index_is_wrong(&self) -> bool {
        self.index_is_wrong
    }

    /// Returns `true` for the one caller that must request a rebuild of the indexes. They are rebuilt at most
    /// once, until the scrubber finds them wrong again.
    pub(crate) fn claim_rebuild(&self) -> bool {
        !self.rebuilding.load(Ordering::Relaxed) && !self.rebuilding.swap(true, Ordering::AcqRel)
    }

    /// Whether a rebuild of the indexes was requested. It may not have finished yet.
    pub(crate) fn is_rebuilt(&self) -> bool {
        self.rebuilding.load(Ordering::Acquire)
    }

    /// Allows one more rebuild of the indexes.
    pub(crate) fn allow_rebuild(&self) {
        self.rebuilding.store(false, Ordering::Release);
    }

    /// Sets the lengths of the rebuilt indexes.
    pub(crate) fn set_index_lens(&self, rebuilt: &ActiveSegment) {
        self.index_len.store(rebuilt.index_len, Ordering::Release);
        self.time_index_len.store(rebuilt.time_index_len, Ordering::Release);
    }

    /// The greatest timestamp, which is [`TimestampMs::NONE`] if no record has one. `None` if it was not read
    /// yet.
    pub(crate) fn newest_timestamp(&self) -> Option<TimestampMs> {
        Some(self.newest_timestamp.load(Ordering::Acquire)).filter(|it| *it != UNREAD).map(TimestampMs)
    }

    /// Stores the greatest timestamp.
    pub(crate) fn set_newest_timestamp(&self, timestamp: TimestampMs) {
        self.newest_timestamp.store(timestamp.0, Ordering::Release);
    }

    pub(crate) fn is_fully_timed(&self) -> bool {
        self.is_fully_timed.load(Ordering::Acquire)
    }

    pub(crate) fn set_fully_timed(&self, is_fully_timed: bool) {
        self.is_fully_timed.store(is_fully_timed, Ordering::Release);
    }

    /// The log that the segment belongs to.
    pub(crate) fn log(&self) -> LogId {
        self.log
    }

    /// The offset of the first record.
    pub(crate) fn base(&self) -> Offset {
        self.base
    }

    /// Length of the record batches in bytes.
    pub(crate) fn len(&self) -> u64 {
        self.len.load(Ordering::Acquire)
    }

    /// Length of the offset index in bytes.
    pub(crate) fn index_len(&self) -> u64 {
        self.index_len.load(Ordering::Acquire)
    }

    /// Length of the time index in bytes.
    pub(crate) fn time_index_len(&self) -> u64 {
        self.time_index_len.load(Ordering::Acquire)
    }

    /// Makes newly written bytes visible to readers.
    pub(crate) fn publish(&self, active: &ActiveSegment) {
        self.set_newest_timestamp(active.max_timestamp);
        self.set_index_lens(active);
        self.len.store(active.len, Ordering::Release);
    }

    /// Makes the healed end of a closed segment visible to readers.
    pub(crate) fn extend(&self, len: u64, timestamp: TimestampMs) {
        self.len.store(len, Ordering::Release);
        if let Some(newest) = self.newest_timestamp() {
            self.set_newest_timestamp(newest.max(timestamp));
        }
    }

    /// The ranges that have passed their checks. Their pages may have been evicted since.
    pub(crate) fn checked(&self) -> MutexGuard<'_, Checked> {
        self.checked.lock()
    }
}
