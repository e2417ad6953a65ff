//! Reads the transactional batches that a log has after its repair.

use std::{collections::BTreeMap, io};

use ottla_records::{BatchHeader, LeaderEpoch, Offset, Outcome};
use ottla_storage_files::segment::{MARKER_MAX, Part};
use ottla_storage_local::formats::SegmentFiles;

use crate::repair::{
    empty_batch::restored,
    error::{RepairError, failed},
    log::{LogPlan, Source},
    transaction_plan::RestoredMarker,
};

/// Calls `each` with the transactional batches from the log start on, including `markers`. A marker has an outcome.
///
/// Cleaned segments are left out. All their records are committed, even if a marker is lost.
/// So are the segments up to the last remote one.
pub(super) fn for_each(
    files: &SegmentFiles,
    log: &LogPlan,
    markers: &BTreeMap<Offset, RestoredMarker>,
    mut each: impl FnMut(&BatchHeader, Option<Outcome>),
) -> Result<(), RepairError> {
    // Takes the first bytes of a batch, and returns its length.
    let mut visit = |bytes: &[u8]| -> io::Result<u64> {
        let header = BatchHeader::parse(bytes).map_err(io::Error::other)?;
        if header.is_transactional() && header.record_count > 0 && header.next_offset() > log.log_start {
            each(&header, Outcome::of(&header, bytes));
        }
        Ok(header.length as u64)
    };
    for source in log
        .segments()
        .split_off(&log.cleaned_end.max(log.remote_end))
        .into_values()
        .flatten()
        .chain(&log.tail())
    {
        match source {
            Source::Segment(base, run) if log.transactions.is_in_segments => {
                let path = files.path(log.id, *base, Part::Log);
                let file = files.get(log.id, *base, Part::Log).map_err(failed(&path))?;
                let mut at = run.at;
                let mut bytes = [0; MARKER_MAX];
                while at < run.end {
                    let read = file.read_at(&mut bytes, at);
                    at += read.and_then(|read| visit(&bytes[..read])).map_err(failed(&path))?;
                }
            }
            Source::Wal(offsets, _) => {
                for batch in log.batches.within(offsets.clone()).filter(|it| it.is_transactional) {
                    batch
                        .read()
                        .and_then(|(_, bytes)| visit(&bytes))
                        .map_err(failed(&batch.files[batch.file].path))?;
                }
            }
            Source::Lost(range) => {
                for batch in restored(log, markers, *range, LeaderEpoch(0)).values() {
                    visit(batch).map_err(failed(files.root()))?;
                }
            }
            Source::Segment(..) => {}
        }
    }
    Ok(())
}
