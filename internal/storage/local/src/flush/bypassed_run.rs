//! Writes and syncs a run of new batches that [bypasses the WAL](crate::commit::bypass).

use std::{
    io::{self, ErrorKind},
    sync::Arc,
};

use ottla_records::Offset;
use ottla_storage::Log;
use ottla_storage_files::segment::{ActiveSegment, Part};

use super::run_writer::RunWriter;
use crate::{log::LocalLog, schedule::Urgency, segment::UnflushedBatch};

/// Whether a log takes runs. The run of a postponed log would have to wait until all its earlier records are sorted.
pub(crate) fn can_bypass(log: &LocalLog) -> bool {
    !log.is_deleted() && !log.view(|view| view.is_postponed())
}

impl RunWriter {
    /// Writes the tail of a log, and then as many new batches as fit into one segment. All its records are durable in
    /// segments afterwards. Returns how many new batches it has written, and their segment, which the caller publishes.
    /// `None` if the log takes no run any more.
    pub(crate) fn write_bypassed(
        &mut self,
        log: &Arc<LocalLog>,
        batches: &[UnflushedBatch<'_>],
    ) -> io::Result<Option<(usize, ActiveSegment)>> {
        let _commit = self.files.scheduler.begin_commit(batches.iter().map(|batch| batch.bytes.len()).sum());
        self.flush_log(log, 0, &|| Urgency::Now)?;
        let mut writing = log.write_lock();
        let Some(first) = batches.first().filter(|_| can_bypass(log)) else { return Ok(None) };
        let settings = self.settings(log);
        let active = self.segment_for(log, &settings, first, &mut writing)?;
        let (count, reached) = self.writer.append(log, &active, &settings, batches, false, &mut writing)?;
        self.queues.checkpoint.mark_written(log.id(), active.base);
        self.sync(log, active.base)?;
        self.queues.retention.add_growth(reached.len - active.len);
        self.queues.checkpoint.add_bypassed(reached.len - active.len);
        Ok(Some((count, reached)))
    }

    /// Syncs all that a start needs to find the records of a log. That excludes the indexes of its `active` segment.
    fn sync(&self, log: &LocalLog, active: Offset) -> io::Result<()> {
        let files = &self.files;
        let id = log.id();
        let (synced, closed) = log.view(|view| {
            let closed = view.segments.iter().rev().skip(1).map(|segment| segment.base());
            (
                view.synced_segment,
                Vec::from_iter(closed.take_while(|base| Some(*base) >= view.synced_segment)),
            )
        });
        let closed = closed.into_iter().flat_map(|base| Part::ALWAYS.map(|part| (base, part)));
        for (base, part) in [(active, Part::Log)].into_iter().chain(closed) {
            match files.get(id, base, part) {
                Ok(file) => files.writeback().run(id, || file.sync())?,
                // Retention has removed it.
                Err(error) if error.kind() == ErrorKind::NotFound && base != active => {}
                Err(error) => return Err(error),
            }
        }
        if synced < Some(active) {
            files.disk().sync_dir(&files.dir(id))?;
        }
        if synced.is_none() {
            files.disk().sync_dir(files.root())?;
        }
        files.writeback().check_log(id)?;
        log.state.mark_synced(Some(active));
        Ok(())
    }
}
