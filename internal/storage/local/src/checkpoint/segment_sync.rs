//! Makes the segments durable that were written to since the last checkpoint.

use std::{io, sync::Arc};

use ottla_records::LogId;
use ottla_storage::DiskFile;
use ottla_storage_files::{disk::unless_missing, segment::Part};

use crate::{
    schedule::{Cost, Job, Urgency},
    segment::SegmentFiles,
    work_queues::Dirty,
};

/// Up to this many segments and directories are synced one by one, and hardly pause. For more, one call that syncs the whole file system is quicker.
const SINGLE_SYNCS: usize = 16;
/// A paced checkpoint syncs up to this many one by one. A sync of the file system is a burst, and includes the data of other programs.
const PACED_SINGLE_SYNCS: usize = 1024;
/// The average cost of writing back one of a segment's three files. Usually only the indexes have unwritten pages.
const WRITE_BACK: Cost = Cost::short(2.0 / 3.0);
/// The same for the sync afterwards. Each flushes the disk's cache, but the files share a block of metadata.
const LATER_SYNC: Cost = Cost::short(4.0 / 3.0);

impl Dirty {
    /// Makes the marked files and directories durable, before producers have used up the `headroom`.
    pub(super) fn sync(&self, files: &SegmentFiles, headroom: &dyn Fn() -> u64) -> io::Result<()> {
        // The system may have reported a failed write-back to the flusher. A sync does not report it again.
        let synced = self.sync_files(files, headroom).and_then(|()| files.writeback().check());
        if synced.is_err() {
            // The file system also reports the failure, once. Read that now, or it stops the next run.
            let _ = files.disk().sync_fs(files.root());
        }
        synced
    }

    fn sync_files(&self, files: &SegmentFiles, headroom: &dyn Fn() -> u64) -> io::Result<()> {
        let count = self.segments.len() + self.dirs.len();
        if count > SINGLE_SYNCS {
            let file_count = self.segments.len() * Part::ALWAYS.len();
            let syncs = if count <= PACED_SINGLE_SYNCS { file_count + self.dirs.len() } else { 0 };
            let mut job =
                files.scheduler.job(WRITE_BACK * file_count as f64 + LATER_SYNC * syncs as f64, headroom);
            self.write_back(files, &mut job);
            let is_synced = syncs > 0 && self.sync_singly(files, &mut || job.pace(LATER_SYNC))?;
            if is_synced || self.sync_file_system(files)? {
                return Ok(());
            }
        }
        let mut pace = || {
            files.scheduler.pace(Cost::SYNC, Urgency::AWAITED);
            true
        };
        self.sync_singly(files, &mut pace).map(drop)
    }

    /// Writes the cached pages of the files while that is paced. One commit of the file system's journal then serves all their syncs.
    fn write_back(&self, files: &SegmentFiles, job: &mut Job<'_>) {
        for (log, file) in self.open(files, &Part::ALWAYS).flatten().take_while(|_| job.pace(WRITE_BACK)) {
            for write in [<dyn DiskFile>::start_writeback, <dyn DiskFile>::wait_writeback] {
                // The check after the sync reports a failure.
                let _ = files.writeback().run(log, || write(file.as_ref(), 0, u32::MAX.into()));
            }
        }
    }

    /// Syncs one file after the other while `goes_on` allows it. Returns whether all are synced.
    ///
    /// It continues after an error: Linux keeps the failed write-back of a file until somebody reads it, so each skipped file could stop another run.
    fn sync_singly(&self, files: &SegmentFiles, goes_on: &mut dyn FnMut() -> bool) -> io::Result<bool> {
        let mut result = Ok(());
        for opened in self.open(files, &Part::ALL) {
            if result.is_ok() && !goes_on() {
                return Ok(false);
            }
            result = result.and(opened.and_then(|(log, file)| files.writeback().run(log, || file.sync())));
        }
        result?;
        for log in &self.dirs {
            if !goes_on() {
                return Ok(false);
            }
            match files.disk().sync_dir(&files.dir(*log)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                done => done?,
            }
        }
        if self.root {
            files.disk().sync_dir(files.root())?;
        }
        Ok(true)
    }

    /// Returns `false` if the file system has no such sync.
    fn sync_file_system(&self, files: &SegmentFiles) -> io::Result<bool> {
        let mut result = match files.disk().sync_fs(files.root()) {
            Ok(false) => return Ok(false),
            synced => synced.map(drop).map_err(io::Error::from),
        };
        // Linux before 5.8 reports no failed write-back here, and later versions report only those
        // since the start. Each file reports its own failures, whatever the range. A range of one
        // byte avoids waiting for what the flusher is writing now. The other indexes are only hints.
        for opened in self.open(files, &[Part::Log, Part::TxnIndex]) {
            result = result
                .and(opened.and_then(|(log, file)| files.writeback().run(log, || file.wait_writeback(0, 1))));
        }
        result.map(|()| true)
    }

    /// These files of each segment that was written to, except those that retention or a deletion has removed.
    fn open(
        &self,
        files: &SegmentFiles,
        parts: &[Part],
    ) -> impl Iterator<Item = io::Result<(LogId, Arc<dyn DiskFile>)>> {
        self.segments.iter().flat_map(move |&(log, base)| {
            parts.iter().filter_map(move |part| {
                unless_missing(files.get(log, base, *part).map(|file| (log, file))).transpose()
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::HashSet, num::NonZeroUsize, path::Path};

    use ottla_records::{Offset, TimestampMs};
    use ottla_storage::{Disk, LogSettings};
    use ottla_storage_files::segment::ActiveSegment;
    use ottla_testing_internal::{FailingDisk, Failure, SimDisk};

    use super::*;
    use crate::{
        flush::{PaddedLogs, SegmentWriter},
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
        let log = LogId(1);
        let base = Offset(0);
        files.create(log, base).unwrap();
        let dirty = Dirty { segments: HashSet::from([(log, base)]), ..Dirty::default() };
        dirty.sync(&files, &|| 0).unwrap();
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
        let active = ActiveSegment::empty(base);
        // The first call starts the write-back, the second one waits for it.
        failing.fail_after(1);
        writer
            .append(&written, &active, &LogSettings::default(), &[batch], false, &mut Default::default())
            .unwrap_err();
        files.get(log, base, Part::Log).unwrap().sync().expect("the system reports it once");
        dirty.sync(&files, &|| 0).unwrap_err();
    }

    /// Many files are synced by one call for the whole file system, which does not report every failure.
    #[test]
    fn a_checkpoint_of_many_files_finds_the_one_whose_write_back_has_failed() {
        let disk = SimDisk::recording(Path::new(ROOT));
        let failing = FailingDisk::new(Arc::new(disk), Failure::UnsyncedAsFull, u64::MAX);
        let files = files_on(Arc::new(failing.clone()));
        let dirty = create_segments(&files, SINGLE_SYNCS + 1);
        dirty.sync(&files, &|| 0).unwrap();
        // The sync of the file system succeeds, and a file checked after it has an error.
        for file in [1, dirty.segments.len() as u64] {
            failing.fail_after(file);
            dirty.sync(&files, &|| 0).unwrap_err();
        }
    }

    /// `logs/` may be a mount of its own, so syncing the file system of the data directory is not enough.
    #[test]
    fn a_checkpoint_of_many_files_syncs_the_file_system_of_the_logs() {
        let disk = WriteErrors::new(Arc::new(SimDisk::recording(Path::new(ROOT))));
        let files = files_on(Arc::new(disk.clone()));
        create_segments(&files, SINGLE_SYNCS + 1).sync(&files, &|| 0).unwrap();
        assert_eq!(disk.synced(), [Path::new(ROOT).join("logs")]);
    }

    #[test]
    fn a_paced_checkpoint_syncs_only_its_own_files() {
        let watched = WriteErrors::new(Arc::new(SimDisk::recording(Path::new(ROOT))));
        let files = files_on(Arc::new(watched.clone()));
        let dirty = create_segments(&files, SINGLE_SYNCS + 1);
        let _commit = files.scheduler.begin_commit(1);
        drop(files.scheduler.begin_commit(1 << 20));
        dirty.sync(&files, &|| 1 << 10).unwrap();
        assert!(watched.synced().is_empty());
        for (log, base) in &dirty.segments {
            watched.add(files.path(*log, *base, Part::Log));
        }
        dirty.sync(&files, &|| 1 << 10).unwrap_err();
        assert_eq!(watched.unseen(), 0);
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
            dirty.sync(&files, &|| 0).unwrap_err();
            assert_eq!(disk.unseen(), 0);
            dirty.sync(&files_on(Arc::new(disk)), &|| 0).unwrap();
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
