//! A round: runs of several logs that are written together, and then synced together.
//!
//! The disk then works on all of them at once, and a file system needs one commit of its journal for all.

use std::{
    io::{self, ErrorKind},
    sync::Arc,
};

use ottla_records::Offset;
use ottla_storage::{DiskFile, Log};

use super::{run_writer::RunWriter, writer::WriteMode};
use crate::{
    gate::Backlog,
    log::LocalLog,
    segment::{ActiveSegment, files::Part, rolling::UnflushedBatch},
};

/// New batches for the end of a log.
pub(crate) struct NewBatches<'a> {
    pub(crate) log: &'a Arc<LocalLog>,
    pub(crate) batches: Vec<UnflushedBatch<'a>>,
}

/// How many new batches were written, and their segment after them. `None` if the log is deleted.
pub(crate) type Written = Option<(usize, ActiveSegment)>;

impl RunWriter {
    /// Writes the tail of each log, and then as many of its new batches as fit into one segment. All records of these logs are
    /// durable in segments afterwards. The caller publishes the new batches.
    pub(crate) fn write_round(&mut self, runs: &[NewBatches<'_>]) -> io::Result<Vec<Written>> {
        let bytes = runs.iter().flat_map(|run| &run.batches).map(|batch| batch.bytes.len()).sum();
        let _commit = self.files.gate.begin_commit(bytes);
        let written = self.try_round(runs);
        // After an error, some writes may still be pending. The next round must not carry them out.
        self.writer.direct.cancel();
        written
    }

    fn try_round(&mut self, runs: &[NewBatches<'_>]) -> io::Result<Vec<Written>> {
        runs.iter().try_for_each(|run| self.flush_log(run.log, 0, &|| Backlog::URGENT))?;
        // A log is in one round at a time, and other threads take one such lock at a time. So this cannot deadlock.
        let mut locks = Vec::from_iter(runs.iter().map(|run| run.log.lock_files()));
        let (mut written, mut segments, mut bytes) = (Vec::with_capacity(runs.len()), Vec::new(), 0);
        for (NewBatches { log, batches }, padding) in runs.iter().zip(&mut locks) {
            let Some(first) = batches.first().filter(|_| !log.is_deleted()) else {
                written.push(None);
                continue;
            };
            let settings = self.settings(log);
            let active = self.segment_for(log, &settings, first, padding)?;
            // These batches never enter the tail, so waiting consumers need them in the page cache.
            let mode = WriteMode {
                is_awaited: log.is_recently_read() || log.watchers() != 0,
                is_shared: runs.len() > 1,
                has_turn: false,
            };
            let (count, reached) = self.writer.append(log, &active, &settings, batches, mode, padding)?;
            written.push(Some((count, reached)));
            segments.push((log.as_ref(), active.base));
            bytes += reached.len - active.len;
        }
        self.writer.direct.finish()?;
        segments.iter().for_each(|(log, base)| self.flush_queue.mark_written(log.id(), *base));
        self.sync(&segments)?;
        self.flush_queue.add_bypassed(bytes);
        Ok(written)
    }

    /// Syncs all that a start needs to find the records of these logs, given with their active segments. That excludes the
    /// indexes of the active segments.
    fn sync(&self, logs: &[(&LocalLog, Offset)]) -> io::Result<()> {
        let (files, disk) = (&self.files, self.files.disk());
        let (mut unsynced, mut new_entries, mut has_new_log) = (Vec::new(), Vec::new(), false);
        for &(log, active) in logs {
            unsynced.push((log.id(), active, Part::Log));
            let (synced, closed) = log.with(|view| {
                let closed = view.segments.iter().rev().skip(1).map(|segment| segment.base());
                (
                    view.synced_segment,
                    Vec::from_iter(closed.take_while(|base| Some(*base) >= view.synced_segment)),
                )
            });
            unsynced
                .extend(closed.into_iter().flat_map(|base| Part::ALWAYS.map(|part| (log.id(), base, part))));
            new_entries.extend((synced < Some(active)).then(|| files.dir(log.id())));
            has_new_log |= synced.is_none();
        }
        let ids = Vec::from_iter(logs.iter().map(|(log, _)| log.id()));
        for some in unsynced.chunks(files.at_once_max()) {
            let mut open = Vec::with_capacity(some.len());
            for &(log, base, part) in some {
                let is_closed = || !logs.iter().any(|(it, active)| (it.id(), *active) == (log, base));
                match files.get(log, base, part) {
                    // Retention has removed it.
                    Err(error) if error.kind() == ErrorKind::NotFound && is_closed() => {}
                    file => open.push(file?),
                }
            }
            let open: Vec<&dyn DiskFile> = open.iter().map(AsRef::as_ref).collect();
            files.writeback().run(&ids, || disk.sync_together(&open))?;
        }
        new_entries.iter().try_for_each(|dir| disk.sync_dir(dir))?;
        if has_new_log {
            disk.sync_dir(files.root())?;
        }
        files.writeback().check_logs(&ids)?;
        logs.iter().for_each(|(log, active)| log.with(|view| view.synced_segment = Some(*active)));
        Ok(())
    }
}
