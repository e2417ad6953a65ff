//! Read-ahead: when a consumer reads a segment in order, a reader thread loads and checks the next bytes
//! before they are requested. So the disk works while the network does.
//!
//! Only the page cache holds the bytes that were read ahead. Read-ahead starts when a read reaches the end of
//! the checked bytes.

use std::{io, ops::Range, sync::Arc};

use ottla_records::BatchHeader;
use ottla_storage::DiskFile;

use super::{content::BatchChecker, readers::Readers};
use crate::{
    log::{LocalLog, epochs::Epochs},
    segment::Segment,
};

/// The most bytes to read ahead. The limit is also twice the length of the last read.
const AHEAD_MAX: u64 = 2 << 20;
/// Shorter reads do not trigger read-ahead.
const READ_MIN: u64 = 64 << 10;
/// How many bytes are checked at a time, before other readers get their turn.
const STEP: usize = 512 << 10;

impl Readers {
    /// Starts read-ahead after a read of `from..end`, unless the first half of the next range is already checked.
    pub(super) fn request_read_ahead(&self, log: &LocalLog, segment: &Arc<Segment>, from: u64, end: u64) {
        let until = segment.len().min(end + (2 * (end - from)).min(AHEAD_MAX));
        if end - from < READ_MIN || until <= end || segment.is_remote() {
            return;
        }
        let middle = end + (until - end) / 2;
        let there = segment.checked().contains(end, middle);
        if !there && segment.claim_read_ahead(from, end, until) {
            self.queue_read_ahead(segment.clone(), log.view(|view| view.epochs.since(segment.base())));
        }
    }

    /// Reads one step ahead. An error is not reported here: the reader that reaches this location gets it.
    pub(super) fn read_ahead(&self, segment: Arc<Segment>, epochs: Epochs) {
        let Some(step) = segment.next_read_ahead() else { return };
        let done = self.read_ahead_step(&segment, &epochs, step).ok().flatten();
        segment.set_read_ahead(done);
        if done.is_some() {
            self.queue_read_ahead(segment, epochs);
        }
    }

    /// Checks the first batches in the range. Returns where the
    /// next step begins, or `None` if a batch is damaged or the ones before it are no longer trusted.
    fn read_ahead_step(
        &self,
        segment: &Arc<Segment>,
        epochs: &Epochs,
        step: Range<u64>,
    ) -> io::Result<Option<u64>> {
        let checked_end = segment.checked().end_of(step.start);
        let file = self.open_log(segment)?;
        let Some((at, next)) = checked_end else { return Ok(None) };
        if at >= step.end {
            return Ok(Some(at));
        }
        let mut bytes = vec![0; STEP.min(usize::try_from(segment.len() - at).unwrap_or(STEP))];
        let read = file.read_at(&mut bytes, at)?;
        let mut checker = BatchChecker { file: &file, list: self.batch_list(segment)?, epochs };
        let good = match (checker.check(at, next, &mut bytes[..read])?, BatchHeader::parse(&bytes[..read])) {
            // This batch is longer than a step.
            ((0, None), Ok(header)) if checker.check_long(at, next, &header)? => header.length,
            ((good, _), _) => good,
        };
        Ok((good > 0).then_some(at + good as u64))
    }
}
