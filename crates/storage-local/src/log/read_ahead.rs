//! Read-ahead: when a consumer reads a segment in order, a reader thread loads and checks the next bytes
//! before they are requested. So the disk works while the network does.
//!
//! Only the page cache holds the bytes that were read ahead. Read-ahead starts when a read reaches the end of
//! the bytes in memory.

use std::{io, sync::Arc};

use ottla_records::BatchHeader;
use ottla_storage::DiskFile;

use super::{
    Readers,
    content::{check_batches, ends_too_late, header_at, is_in_memory},
};
use crate::segment::{ReadAheadStep, Segment, files::Part, walk::crc_matches};

/// The most bytes to read ahead. The limit is also twice the length of the last read.
const AHEAD_MAX: u64 = 2 << 20;
/// Shorter reads do not trigger read-ahead.
const READ_MIN: u64 = 64 << 10;
/// How many bytes are checked at a time, before other readers get their turn.
const STEP: usize = 512 << 10;

impl Readers {
    /// Starts read-ahead after a read of `from..end`, unless the middle of the next range is already in
    /// memory and checked.
    pub(super) fn request_read_ahead(
        &self,
        segment: &Arc<Segment>,
        file: &dyn DiskFile,
        from: u64,
        end: u64,
    ) {
        let until = segment.len().min(end + (2 * (end - from)).min(AHEAD_MAX));
        if end - from < READ_MIN || until <= end {
            return;
        }
        let middle = end + (until - end) / 2;
        let there = segment.is_checked(end, middle) && is_in_memory(file, middle);
        if !there && segment.claim_read_ahead(from, end, until) {
            self.queue_read_ahead(segment.clone());
        }
    }

    /// Reads one step ahead. An error is not reported here: the reader that reaches this place gets it.
    pub(super) fn read_ahead(&self, segment: Arc<Segment>) {
        let Some(step) = segment.next_read_ahead() else { return };
        let done = self.read_ahead_step(&segment, step).ok().flatten();
        segment.set_read_ahead(done);
        if done.is_some() {
            self.queue_read_ahead(segment);
        }
    }

    /// Asks the system to load the rest of the range, and checks the first batches in it. Returns where the
    /// next step begins, or `None` if a batch is damaged.
    fn read_ahead_step(&self, segment: &Segment, step: ReadAheadStep) -> io::Result<Option<u64>> {
        let file = self.files.of(segment, Part::Log)?;
        file.start_reading(step.asked, step.until.saturating_sub(step.asked))?;
        let at = segment.checked_until(step.at);
        if at >= step.until {
            return Ok(Some(at));
        }
        let mut bytes = vec![0; STEP.min(usize::try_from(segment.len() - at).unwrap_or(STEP))];
        let read = file.read_at(&mut bytes, at)?;
        let checked = check_batches(segment, file.as_ref(), at, &bytes[..read])?;
        let good = match BatchHeader::parse(&bytes[..read]) {
            _ if checked.good > 0 => checked.settled as u64,
            // This batch is longer than a step.
            Ok(header) if checked.fault.is_none() && at + header.length as u64 <= segment.len() => {
                let next = || header_at(segment, file.as_ref(), at + header.length as u64);
                let good = crc_matches(|buf, at| file.read_at(buf, at), at, &header)?
                    && !ends_too_late(segment, &header, None, next)?;
                if good { header.length as u64 } else { 0 }
            }
            _ => 0,
        };
        segment.set_checked(at, at + good);
        Ok((good > 0).then_some(at + good))
    }
}
