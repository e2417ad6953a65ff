//! Makes the segments durable that were written to since the last checkpoint.

use std::io;

use ottla_storage::{DiskFile, SyncError};
use ottla_storage_files::segment::Part;

use crate::{schedule::Backlog, segment::SegmentFiles, work_queues::Dirty};

/// Up to this many files are synced one by one. For more, one call syncs the whole file system.
const SINGLE_SYNCS: usize = 16;
/// How many segments one turn at the gate writes back. Each has only a few changed pages.
const SEGMENTS_IN_TURN: usize = 4;

impl Dirty {
    /// Makes the marked files and directories durable. Producers may write `headroom` bytes meanwhile.
    pub(super) fn sync(
        &self,
        files: &SegmentFiles,
        headroom: u64,
        backlog: &dyn Fn() -> Backlog,
    ) -> io::Result<()> {
        // The system may have reported a failed write-back to the flusher. A sync does not report it again.
        let synced = self.sync_files(files, headroom, backlog).and_then(|()| files.writeback().check());
        if synced.is_err() {
            // The file system also reports the failure, once. Read that now, or it stops the next run.
            let _ = files.disk().sync_fs(files.root());
        }
        synced
    }

    fn sync_files(
        &self,
        files: &SegmentFiles,
        headroom: u64,
        backlog: &dyn Fn() -> Backlog,
    ) -> io::Result<()> {
        if self.segments.len() + self.dirs.len() > SINGLE_SYNCS {
            self.write_back(files, headroom, backlog);
            let synced = files.disk().sync_fs(files.root());
            if !matches!(synced, Ok(false)) {
                // Linux before 5.8 reports no failed write-back here, and later versions report only those
                // since the start. Each file reports its own failures, whatever the range. A range of one
                // byte avoids waiting for what the flusher is writing now. The other indexes are only hints.
                let written = self.for_each_file(files, &[Part::Log, Part::TxnIndex], backlog, |file| {
                    file.wait_writeback(0, 1)
                });
                return synced.map_err(io::Error::from).and(written);
            }
        }
        self.for_each_file(files, &Part::ALL, backlog, |file| file.sync())?;
        for log in &self.dirs {
            let _turn = files.gate.turn(backlog());
            match files.disk().sync_dir(&files.dir(*log)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                done => done?,
            }
        }
        if self.root { Ok(files.disk().sync_dir(files.root())?) } else { Ok(()) }
    }

    /// Writes the cached pages of the files in turns, so that the sync of the file system has little left to do.
    fn write_back(&self, files: &SegmentFiles, headroom: u64, backlog: &dyn Fn() -> Backlog) {
        let mut spread = files.gate.spread(self.segments.len(), headroom);
        for some in Vec::from_iter(&self.segments).chunks(SEGMENTS_IN_TURN) {
            let is_spread = some.iter().all(|_| spread.wait(backlog()));
            let turn = files.gate.turn(backlog());
            if turn.is_none() && !is_spread {
                continue;
            }
            for write in [<dyn DiskFile>::start_writeback, <dyn DiskFile>::wait_writeback] {
                for &&(log, base) in some {
                    for file in Part::ALWAYS.into_iter().flat_map(|part| files.get(log, base, part)) {
                        // The check after the sync reports a failure.
                        let _ = files.writeback().run(log, || write(file.as_ref(), 0, u32::MAX.into()));
                    }
                }
            }
        }
    }

    /// Calls `act` with these files of each segment that was written to, and returns the first error. Skips
    /// files that retention or a deletion has removed. Continues after an error: Linux keeps the failed
    /// write-back of a file until somebody reads it, so each skipped file could stop another run.
    fn for_each_file(
        &self,
        files: &SegmentFiles,
        parts: &[Part],
        backlog: &dyn Fn() -> Backlog,
        act: impl Fn(&dyn DiskFile) -> Result<(), SyncError>,
    ) -> io::Result<()> {
        let mut result = Ok(());
        for (log, base) in &self.segments {
            for part in parts {
                let _turn = files.gate.turn(backlog());
                let done = match files.get(*log, *base, *part) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                    Err(error) => Err(error),
                    Ok(file) => files.writeback().run(*log, || act(file.as_ref())),
                };
                result = result.and(done);
            }
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::HashSet, num::NonZeroUsize, path::Path, sync::Arc};

    use ottla_records::{LogId, Offset, TimestampMs};
    use ottla_storage::{Disk, LogSettings};
    use ottla_storage_files::segment::ActiveSegment;
    use ottla_testing_internal::{FailingDisk, Failure, SimDisk};

    use super::*;
    use crate::{
        flush::{PaddedLogs, SegmentWriter, writer::WriteMode},
        log::{LocalLog, LogView, Readers},
        segment::UnflushedBatch,
        write_errors::WriteErrors,
    };

    const ROOT: &str = "/data";

    fn files_on(disk: Arc<dyn Disk>) -> Arc<SegmentFiles> {
        let root = Path::new(ROOT);
        disk.create_dir(&root.join("logs")).unwrap();
        Arc::new(SegmentFiles::new(disk, root.join("logs"), NonZeroUsize::MIN))
    }

    /// The system reports lost bytes only once, to the flusher here. The sync of the checkpoint then
    /// succeeds, but the checkpoint must still not free the WAL files with these bytes.
    #[test]
    fn no_checkpoint_counts_on_bytes_whose_write_back_has_failed() {
        let disk = SimDisk::recording(Path::new(ROOT));
        let failing = FailingDisk::new(Arc::new(disk), Failure::UnsyncedAsFull, u64::MAX);
        let files = files_on(Arc::new(failing.clone()));
        let (log, base) = (LogId(1), Offset(0));
        files.create(log, base).unwrap();
        let dirty = Dirty { segments: HashSet::from([(log, base)]), ..Dirty::default() };
        dirty.sync(&files, 0, &|| Backlog::NONE).unwrap();
        let mut writer = SegmentWriter::new(files.clone(), Arc::new(PaddedLogs::new(0)), u64::MAX);
        let readers = Arc::new(Readers::new(
            files.clone(),
            Arc::new(ottla_storage::ManualClock::at(0)),
            Arc::default(),
            Default::default(),
        ));
        let written = Arc::new(LocalLog::new(log, LogView::empty(base), LogSettings::default(), readers));
        // Large enough that the writer waits for write-back.
        let bytes = &vec![0; 9 << 20];
        let batch = UnflushedBatch {
            base,
            next: Offset(1),
            max_timestamp: TimestampMs(1),
            appended_at: TimestampMs(1),
            bytes,
        };
        let (active, mode) = (ActiveSegment::empty(base), WriteMode { is_awaited: true, has_turn: false });
        // The first call starts the write-back, the second one waits for it.
        failing.fail_after(1);
        writer
            .append(&written, &active, &LogSettings::default(), &[batch], mode, &mut Default::default())
            .unwrap_err();
        files.get(log, base, Part::Log).unwrap().sync().expect("the system reports it once");
        dirty.sync(&files, 0, &|| Backlog::NONE).unwrap_err();
    }

    /// Many files are synced by one call for the whole file system, which does not report every failure.
    #[test]
    fn a_checkpoint_of_many_files_finds_the_one_whose_write_back_has_failed() {
        let disk = SimDisk::recording(Path::new(ROOT));
        let failing = FailingDisk::new(Arc::new(disk), Failure::UnsyncedAsFull, u64::MAX);
        let files = files_on(Arc::new(failing.clone()));
        let dirty = create_segments(&files, SINGLE_SYNCS + 1);
        dirty.sync(&files, 0, &|| Backlog::NONE).unwrap();
        // The sync of the file system succeeds, and a file checked after it has an error.
        for file in [1, dirty.segments.len() as u64] {
            failing.fail_after(file);
            dirty.sync(&files, 0, &|| Backlog::NONE).unwrap_err();
        }
    }

    /// `logs/` may be a mount of its own, so syncing the file system of the data directory is not enough.
    #[test]
    fn a_checkpoint_of_many_files_syncs_the_file_system_of_the_logs() {
        let disk = WriteErrors::new(Arc::new(SimDisk::recording(Path::new(ROOT))));
        let files = files_on(Arc::new(disk.clone()));
        create_segments(&files, SINGLE_SYNCS + 1).sync(&files, 0, &|| Backlog::NONE).unwrap();
        assert_eq!(disk.synced(), [Path::new(ROOT).join("logs")]);
    }

    /// An error that nobody has read stops the first checkpoint of the next run.
    #[test]
    fn errors_of_many_files_stop_one_checkpoint() {
        for segments in [2, SINGLE_SYNCS + 1] {
            let disk = WriteErrors::new(Arc::new(SimDisk::recording(Path::new(ROOT))));
            let files = files_on(Arc::new(disk.clone()));
            let dirty = create_segments(&files, segments);
            for (log, base) in &dirty.segments {
                disk.add(files.path(*log, *base, Part::Log));
            }
            disk.add(files.root().to_path_buf());
            dirty.sync(&files, 0, &|| Backlog::NONE).unwrap_err();
            assert_eq!(disk.unseen(), 0);
            dirty.sync(&files_on(Arc::new(disk)), 0, &|| Backlog::NONE).unwrap();
        }
    }

    /// Creates this many segments, each in its own log.
    fn create_segments(files: &SegmentFiles, count: usize) -> Dirty {
        let segments: HashSet<_> = (0..count as u64).map(|log| (LogId(log), Offset(0))).collect();
        for (log, base) in &segments {
            files.create(*log, *base).unwrap();
        }
        Dirty { segments, ..Dirty::default() }
    }
}
