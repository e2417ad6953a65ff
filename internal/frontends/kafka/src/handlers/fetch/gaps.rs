//! Leads a fetch across the [gaps](ottla_storage::gaps) of restores.
//!
//! Most clients get the marker at the end of a gap, so that they reach the end of the log. But kafka-go and kafka-python 2.0 would
//! return it as a record, and kafka-go fails on empty batches. Such clients get no batch of a gap.

use std::ops::Range;

use ottla_engine::topics::read::AbortedList;
use ottla_protocol::messages::fetch::FetchRequest;
use ottla_records::{BatchHeader, Offset, batch::HEADER_SIZE};
use ottla_storage::{Log, Read, ReadRequest, gaps::gaps_of};

use crate::context::Call;

/// The clients that use this version skip markers.
const SKIPS_MARKERS_FROM: i16 = 11;
/// The `session_epoch` of a client that wants no session.
const NO_SESSION: i32 = -1;

/// Whether the client may take a marker for a record. Older Java consumers do not, and they use sessions.
pub(super) fn may_show_markers(call: Call, request: &FetchRequest) -> bool {
    call.version < SKIPS_MARKERS_FROM && request.session_epoch == NO_SESSION
}

/// The offsets that a fetch from this position may read.
pub(super) fn readable(log: &dyn Log, position: Offset, may_show_markers: bool) -> Range<Offset> {
    let mut offsets = position..Offset(i64::MAX);
    for gap in gaps_of(log).ranges().iter().filter(|gap| position.0 < gap.end) {
        let bounds = log.bounds();
        let end = Offset(gap.end);
        if bounds.high_watermark < end {
            break;
        } else if gap.contains(&position.0) {
            offsets.start = if may_show_markers || bounds.log_start >= end { end } else { end.plus(-1) };
        } else if may_show_markers {
            return offsets.start..Offset(gap.start);
        }
    }
    offsets
}

/// Whether a read has ended at a gap without a record, because compaction has removed those before it.
pub(super) fn has_reached_gap(request: ReadRequest, read: &Read, aborted: Option<&AbortedList>) -> bool {
    if aborted.map_or(read.bounds.high_watermark, |it| it.end) <= request.end {
        return false;
    }
    // A log returns an empty batch first only if no other one follows.
    let first = read.load(HEADER_SIZE).ok().and_then(|bytes| BatchHeader::parse(&bytes).ok());
    first.map_or(request.at_least_one && read.pieces.is_empty(), |header| header.record_count == 0)
}
