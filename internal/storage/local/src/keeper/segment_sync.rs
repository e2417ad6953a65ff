//! Makes the segments durable that were written to since the last checkpoint.

use std::{io, sync::Arc};

use ottla_storage::{DiskFile, SyncError};

use crate::{
    flusher::queue::Dirty,
    gate::Backlog,
    segment::files::{Part, SegmentFiles},
};

/// Up to this many files are synced one by one. For more, one call syncs the whole file system.
const SINGLE_SYNCS: usize = 16;
/// How many segments one turn at the gate writes back. Each has only a few changed pages.
const SEGMENTS_IN_TURN: usize = 4;

/// Syncs segment files and their directories.
pub(crate) struct SegmentSync {
    pub(crate) files: Arc<SegmentFiles>,
}

impl SegmentSync {
    /// Makes everything in `dirty` durable.
    pub(super) fn sync(&self, dirty: &Dirty, backlog: &dyn Fn() -> Backlog) -> io::Result<()> {
        // The system may have reported a failed write-back to the flusher. A sync does not report it again.
        let synced = self.sync_files(dirty, backlog).and_then(|()| self.files.writeback().check());
        if synced.is_err() {
            // The file system also reports the failure, once. Read that now, or it stops the next run.
            let _ = self.files.disk().sync_fs(self.files.root());
        }
        synced
    }

    fn sync_files(&self, dirty: &Dirty, backlog: &dyn Fn() -> Backlog) -> io::Result<()> {
        if dirty.segments.len() + dirty.dirs.len() > SINGLE_SYNCS {
            self.write_back(dirty, backlog);
            let synced = self.files.disk().sync_fs(self.files.root());
            if !matches!(synced, Ok(false)) {
                // Linux before 5.8 reports no failed write-back here, and later versions report only those
                // since the start. Each file reports its own failures, whatever the range. A range of one
                // byte avoids waiting for what the flusher is writing now. The other indexes are only hints.
                let written = self.for_each_file(dirty, &[Part::Log, Part::TxnIndex], backlog, |file| {
                    file.wait_writeback(0, 1)
                });
                return synced.map_err(io::Error::from).and(written);
            }
        }
        self.for_each_file(dirty, &Part::ALL, backlog, |file| file.sync())?;
        for log in &dirty.dirs {
            let _turn = self.files.gate.turn(backlog());
            match self.files.disk().sync_dir(&self.files.dir(*log)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                done => done?,
            }
        }
        if dirty.root { Ok(self.files.disk().sync_dir(self.files.root())?) } else { Ok(()) }
    }

    /// Writes the cached pages of the files in turns, so that the sync of the file system has little left to do.
    fn write_back(&self, dirty: &Dirty, backlog: &dyn Fn() -> Backlog) {
        for some in Vec::from_iter(&dirty.segments).chunks(SEGMENTS_IN_TURN) {
            let Some(_turn) = self.files.gate.turn(backlog()) else { continue };
            for write in [<dyn DiskFile>::start_writeback, <dyn DiskFile>::wait_writeback] {
                for &&(log, base) in some {
                    for file in Part::ALWAYS.into_iter().flat_map(|part| self.files.get(log, base, part)) {
                        // The check after the sync reports a failure.
                        let _ = self.files.writeback().run(log, || write(file.as_ref(), 0, u32::MAX.into()));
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
        dirty: &Dirty,
        parts: &[Part],
        backlog: &dyn Fn() -> Backlog,
        act: impl Fn(&dyn DiskFile) -> Result<(), SyncError>,
    ) -> io::Result<()> {
        let mut result = Ok(());
        for (log, base) in &dirty.segments {
            for part in parts {
                let _turn = self.files.gate.turn(backlog());
                let done = match self.files.get(*log, *base, *part) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                    Err(error) => Err(error),
                    Ok(file) => self.files.writeback().run(*log, || act(file.as_ref())),
                };
                result = result.and(done);
            }
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::HashSet, num::NonZeroUsize, path::Path};

    use ottla_records::{LogId, Offset, TimestampMs};
    use ottla_storage::{Disk, LogSettings};
    use ottla_testing_internal::{FailingDisk, Failure, SimDisk};

    use super::*;
    use crate::{
        flusher::{
            padded_logs::PaddedLogs,
            writer::{SegmentWriter, WriteMode},
        },
        log::{LocalLog, Readers, view::LogView},
        segment::{ActiveSegment, rolling::UnflushedBatch},
        write_errors::WriteErrors,
    };

    const ROOT: &str = "/data";

    fn segment_sync(disk: Arc<dyn Disk>) -> SegmentSync {
        let root = Path::new(ROOT);
        disk.create_dir(&root.join("logs")).unwrap();
        let files = Arc::new(SegmentFiles::new(disk, root.join("logs"), NonZeroUsize::MIN));
        SegmentSync { files }
    }

    /// The system reports lost bytes only once, to the flusher here. The sync of the checkpoint then
    /// succeeds, but the checkpoint must still not free the WAL files with these bytes.
    #[test]
    fn no_checkpoint_counts_on_bytes_whose_write_back_has_failed() {
        let disk = SimDisk::recording(Path::new(ROOT));
        let failing = FailingDisk::new(Arc::new(disk), Failure::UnsyncedAsFull, u64::MAX);
        let sync = segment_sync(Arc::new(failing.clone()));
        let (log, base) = (LogId(1), Offset(0));
        sync.files.create(log, base).unwrap();
        let dirty = Dirty { segments: HashSet::from([(log, base)]), ..Dirty::default() };
        sync.sync(&dirty, &|| Backlog::NONE).unwrap();
        let mut writer = SegmentWriter::new(sync.files.clone(), Arc::new(PaddedLogs::new(0)), u64::MAX);
        let readers = Arc::new(Readers::new(
            sync.files.clone(),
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
        sync.files.get(log, base, Part::Log).unwrap().sync().expect("the system reports it once");
        sync.sync(&dirty, &|| Backlog::NONE).unwrap_err();
    }

    /// Many files are synced by one call for the whole file system, which does not report every failure.
    #[test]
    fn a_checkpoint_of_many_files_finds_the_one_whose_write_back_has_failed() {
        let disk = SimDisk::recording(Path::new(ROOT));
        let failing = FailingDisk::new(Arc::new(disk), Failure::UnsyncedAsFull, u64::MAX);
        let sync = segment_sync(Arc::new(failing.clone()));
        let dirty = create_segments(&sync, SINGLE_SYNCS + 1);
        sync.sync(&dirty, &|| Backlog::NONE).unwrap();
        // The sync of the file system succeeds, and a file checked after it has an error.
        for file in [1, dirty.segments.len() as u64] {
            failing.fail_after(file);
            sync.sync(&dirty, &|| Backlog::NONE).unwrap_err();
        }
    }

    /// `logs/` may be a mount of its own, so syncing the file system of the data directory is not enough.
    #[test]
    fn a_checkpoint_of_many_files_syncs_the_file_system_of_the_logs() {
        let disk = WriteErrors::new(Arc::new(SimDisk::recording(Path::new(ROOT))));
        let sync = segment_sync(Arc::new(disk.clone()));
        sync.sync(&create_segments(&sync, SINGLE_SYNCS + 1), &|| Backlog::NONE).unwrap();
        assert_eq!(disk.synced(), [Path::new(ROOT).join("logs")]);
    }

    /// An error that nobody has read stops the first checkpoint of the next run.
    #[test]
    fn errors_of_many_files_stop_one_checkpoint() {
        for segments in [2, SINGLE_SYNCS + 1] {
            let disk = WriteErrors::new(Arc::new(SimDisk::recording(Path::new(ROOT))));
            let sync = segment_sync(Arc::new(disk.clone()));
            let dirty = create_segments(&sync, segments);
            for (log, base) in &dirty.segments {
                disk.add(sync.files.path(*log, *base, Part::Log));
            }
            disk.add(sync.files.root().to_path_buf());
            sync.sync(&dirty, &|| Backlog::NONE).unwrap_err();
            assert_eq!(disk.unseen(), 0);
            segment_sync(Arc::new(disk)).sync(&dirty, &|| Backlog::NONE).unwrap();
        }
    }

    /// Creates this many segments, each in its own log.
    fn create_segments(sync: &SegmentSync, count: usize) -> Dirty {
        let segments: HashSet<_> = (0..count as u64).map(|log| (LogId(log), Offset(0))).collect();
        for (log, base) in &segments {
            sync.files.create(*log, *base).unwrap();
        }
        Dirty { segments, ..Dirty::default() }
    }
}
