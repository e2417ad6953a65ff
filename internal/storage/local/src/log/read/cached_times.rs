//! Connects closed segments with their entries in the [`TimesFile`](crate::segment::TimesFile).
//!
//! Only searches use these entries. Retention and compaction read the segments, so no entry can cause a deletion.

use std::sync::Arc;

use ottla_records::{BatchHeader, LeaderEpoch, Offset, TimestampMs};
use ottla_storage_files::segment::{Part, SegmentIdentity, SegmentTimes, TimesEntry};

use crate::{
    log::LocalLog,
    segment::{Segment, UnflushedBatch},
};

impl LocalLog {
    /// Call this with all batches that are written to the active segment at `base`.
    pub(crate) fn note_timestamps(&self, base: Offset, batches: &[UnflushedBatch<'_>]) {
        // The placeholder for lost batches has no timestamp either.
        let is_timed = |it: BatchHeader| it.max_timestamp != TimestampMs::NONE && !it.lacks_max_timestamp();
        if !batches.iter().all(|batch| BatchHeader::parse(batch.bytes).is_ok_and(is_timed))
            && let Some(segment) = self.segment_at(base)
        {
            segment.set_fully_timed(false);
        }
    }

    /// Stores the times of the segment that was just closed or cleaned, if its writer knows them.
    pub(crate) fn store_times(&self, base: Offset) {
        if let Some(segment) = self.segment_at(base).filter(|it| it.is_fully_timed())
            && let Some(newest) = segment.newest_timestamp()
            && let Some(identity) = self.identity_of(&segment)
        {
            let times = SegmentTimes { newest, has_untimed: false };
            self.readers.times.add(&TimesEntry { segment: identity, times });
            segment.cached_times.get_or_init(|| Some(times));
        }
    }

    /// The times of a closed, local segment. If it has no entry, this stores the result of `read`.
    pub(super) fn cached_times(
        &self,
        segment: &Arc<Segment>,
        read: &dyn Fn() -> Option<SegmentTimes>,
    ) -> Option<SegmentTimes> {
        if segment.is_remote() {
            return None;
        }
        if let Some(known) = segment.cached_times.get() {
            return *known;
        }
        let file = &self.readers.times;
        let identity = self.identity_of(segment)?;
        let times = file
            .get(&identity)
            .or_else(|| read().inspect(|&times| file.add(&TimesEntry { segment: identity, times })));
        *segment.cached_times.get_or_init(|| times)
    }

    /// `None` if the segment is the last one, or has left the log.
    fn identity_of(&self, segment: &Arc<Segment>) -> Option<SegmentIdentity> {
        let log = segment.log();
        let base = segment.base();
        let files = &self.readers.files;
        let (end, epoch) = self.view(|view| {
            view.segments.last().filter(|last| last.base() > base)?;
            let end = view.end_of(segment)?;
            Some((end, view.epochs.at(end.plus(-1)).unwrap_or(LeaderEpoch(-1))))
        })?;
        let modified = files.disk().modified(&files.path(log, base, Part::Log)).ok()?;
        // The name may have passed to a cleaned segment until this moment.
        let has_name = segment.retired_file(Part::Log).is_none();
        has_name.then(|| SegmentIdentity { log, base, end, epoch, len: segment.len(), modified })
    }
}
