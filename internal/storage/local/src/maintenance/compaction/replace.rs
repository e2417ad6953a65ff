//! Puts a new segment in the place of old ones, on the disk and for readers.

use std::{io, sync::Arc};

use ottla_records::Offset;
use ottla_storage::Log;
use ottla_storage_files::{
    disk::{is_full, unless_missing},
    segment::Part,
};

use super::{CleanError, Cleaner};
use crate::{
    log::Lease,
    segment::{OpenParts, Segment, swap},
};

/// The old segments, and the new one.
pub(super) type Replacement = (Vec<Arc<Segment>>, Segment);

impl Cleaner {
    /// Returns the length of the new segment at `base`. Removes its files if writing them has failed.
    pub(super) fn replace(
        &self,
        lease: &Lease<'_>,
        base: Offset,
        written: Result<Replacement, CleanError>,
    ) -> Result<u64, CleanError> {
        let log = lease.log();
        let replaced = self.commit(lease, base, written);
        self.queues.removals.set_copy_bytes(log.id(), 0);
        replaced
    }

    fn commit(
        &self,
        lease: &Lease<'_>,
        base: Offset,
        written: Result<Replacement, CleanError>,
    ) -> Result<u64, CleanError> {
        let log = lease.log();
        let Self { files, faults, queues, .. } = self;
        let prepared = written.and_then(|(old, new)| Ok((self.claim(lease, &old)?, old, new)));
        // If the new files stay, the next attempt or the next start removes them.
        let (open, old, new) = prepared.inspect_err(|_| drop(swap::discard(files, log.id(), base)))?;
        let len = new.len();
        let fail = |error: &io::Error| {
            if !log.is_deleted() {
                faults.report(&format!("replacing compacted segments of {} failed: {error}", log.name()));
            }
        };
        swap::commit(files, log.id(), base).inspect_err(|error| {
            // Only the rename can report a full disk, and then nothing is committed.
            if is_full(error) {
                drop(swap::discard(files, log.id(), base));
                log.state.end_swap(lease);
                queues.retention.remove_segments(Arc::clone(log));
            } else {
                fail(error);
            }
        })?;
        self.swap(lease, old, open, new).inspect_err(fail)?;
        log.store_times(base);
        log.state.end_swap(lease);
        queues.retention.remove_segments(Arc::clone(log));
        Ok(len)
    }

    /// Opens the files of the old segments, and keeps retention away from them. Fails if they must not be replaced any more.
    fn claim(&self, lease: &Lease<'_>, old: &[Arc<Segment>]) -> Result<Vec<OpenParts>, CleanError> {
        let log = lease.log();
        let open = |segment: &Arc<Segment>| {
            // A base in the bucket may still need the aborted transactions.
            let has_aborted = log.view(|view| view.transactions.index(segment.base()).is_some());
            let parts = Part::ALWAYS.into_iter().chain(has_aborted.then_some(Part::TxnIndex));
            let open = |part| unless_missing(self.files.of(segment, part).map(|file| (part, file)));
            parts.filter_map(|part| open(part).transpose()).collect()
        };
        let open = old.iter().map(open).collect::<io::Result<_>>()?;
        if log.state.begin_swap(lease, old) { Ok(open) } else { Err(CleanError::LogChanged) }
    }

    /// Completes a committed swap.
    fn swap(
        &self,
        lease: &Lease<'_>,
        old: Vec<Arc<Segment>>,
        open: Vec<OpenParts>,
        new: Segment,
    ) -> io::Result<()> {
        let log = lease.log();
        let Self { files, queues, .. } = self;
        let base = new.base();
        old.iter().zip(&open).for_each(|(segment, parts)| segment.retire(parts.clone()));
        swap::move_in(files, log.id(), base)?;
        log.state.replace(lease, &log.write_lock(), old.len(), new);
        queues.checkpoint.mark_changed(log);
        swap::finish(files, log.id(), base, old.into_iter().skip(1).map(|segment| segment.base()))?;
        queues.removals.free(open.into_iter().flatten().map(|(_, file)| file));
        Ok(())
    }
}
