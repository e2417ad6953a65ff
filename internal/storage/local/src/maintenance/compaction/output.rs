//! Writes the files of a cleaned segment under their temporary names.

use std::{
    io::{self, ErrorKind, IoSlice},
    sync::Arc,
    time::Duration,
};

use ottla_records::{BatchHeader, LeaderEpoch, LogId, Offset};
use ottla_storage::{Access, DiskFile, FileKind, LogSettings};
use ottla_storage_files::{
    disk::PIECE,
    segment::{ActiveSegment, Cleaned, Digest, Part, add_batch, add_time_entry},
};

use super::{CleanError, Cleaner};
use crate::{
    schedule::Cost,
    segment::{Segment, swap},
    space::DiskUsage,
};

/// How often the cleaner looks whether the replaced segments have been freed.
const SPACE_PAUSE: Duration = Duration::from_millis(20);

/// A segment that is being written.
pub(super) struct Output<'a> {
    cleaner: &'a Cleaner,
    log: LogId,
    settings: &'a LogSettings,
    reached: ActiveSegment,
    digest: Digest,
    is_fully_timed: bool,
    batches: NewFile,
    offsets: NewFile,
    times: NewFile,
}

struct NewFile {
    file: Arc<dyn DiskFile>,
    written: u64,
    pending: Vec<u8>,
}

impl<'a> Output<'a> {
    pub(super) fn create(
        cleaner: &'a Cleaner,
        log: LogId,
        base: Offset,
        settings: &'a LogSettings,
    ) -> Result<Self, CleanError> {
        check_space(cleaner)?;
        // After a kill, the end of the previous swap may not be durable. A start would then take these files for its own.
        cleaner.files.disk().sync_dir(&cleaner.files.dir(log)).inspect_err(|error| {
            if error.kind() != ErrorKind::NotFound {
                cleaner.faults.report(&format!("compacting log {log} failed: {error}"));
            }
        })?;
        let [batches, offsets, times] = Part::ALWAYS.map(|part| NewFile::create(cleaner, log, base, part));
        Ok(Self {
            cleaner,
            log,
            settings,
            reached: ActiveSegment::empty(base),
            digest: Digest::EMPTY,
            is_fully_timed: true,
            batches: batches?,
            offsets: offsets?,
            times: times?,
        })
    }

    /// The length of its batches in bytes.
    pub(super) fn len(&self) -> u64 {
        self.reached.len
    }

    pub(super) fn append(&mut self, header: &BatchHeader, mut bytes: &[u8]) -> Result<(), CleanError> {
        // The offset index lists every batch. Only the time index follows `index.interval.bytes`.
        if let Some(entry) = self.digest.add(self.reached.base, self.reached.len, header) {
            self.offsets.pending.extend_from_slice(&entry);
        }
        add_batch(&mut self.reached, self.settings, &header.into(), &mut Vec::new(), &mut self.times.pending);
        self.is_fully_timed &= !header.lacks_max_timestamp();
        self.reached.index_len = self.digest.index_len();
        while let Some(part) = bytes.split_off(..PIECE - self.batches.pending.len()) {
            self.batches.pending.extend_from_slice(part);
            self.write_piece()?;
        }
        self.batches.pending.extend_from_slice(bytes);
        Ok(())
    }

    /// Makes the files durable. `epoch` is that of the last replaced batch.
    pub(super) fn finish(mut self, cleaned: Cleaned, epoch: LeaderEpoch) -> Result<Segment, CleanError> {
        // Without this batch, a consumer could not get past the removed records at the end.
        if cleaned.records_end < cleaned.end {
            let offsets = i32::try_from(cleaned.end.0 - cleaned.records_end.0).map_err(io::Error::other)?;
            let empty = BatchHeader::empty(cleaned.records_end, offsets, epoch);
            self.append(&empty, &empty.to_bytes())?;
        }
        add_time_entry(&mut self.reached, &mut self.times.pending);
        let cleaned = Cleaned { digest: Some(self.digest), ..cleaned };
        let state = NewFile {
            pending: cleaned.encode(),
            ..NewFile::create(self.cleaner, self.log, self.reached.base, Part::Cleaned)?
        };
        self.count_copy();
        let mut files = [self.batches, self.offsets, self.times, state];
        self.cleaner.pace(Cost::short(files.len() as f64));
        files.iter_mut().try_for_each(NewFile::write)?;
        // The first sync then commits the blocks of all four files.
        files.iter().try_for_each(|new| new.file.start_writeback(0, new.written))?;

        for new in &files {
            self.cleaner.pace(Cost::SYNC);
            new.file.sync()?;
        }
        let segment = Segment::active(self.log, &self.reached).with_cleaned(Some(cleaned));
        segment.set_fully_timed(self.is_fully_timed);
        Ok(segment)
    }

    /// Keeps the limit for the whole disk from deleting other records to make space for these bytes.
    fn count_copy(&self) {
        let files = [&self.batches, &self.offsets, &self.times];
        self.cleaner
            .queues
            .removals
            .set_copy_bytes(self.log, files.iter().map(|it| it.written + it.pending.len() as u64).sum());
    }

    /// Sends a piece to the disk as soon as the previous one has arrived. While it is paced, it also waits for this one.
    fn write_piece(&mut self) -> Result<(), CleanError> {
        self.cleaner.allow(PIECE)?;
        check_space(self.cleaner)?;
        self.count_copy();
        let is_paced = self.cleaner.pace(PIECE);
        let at = self.batches.written;
        [&mut self.batches, &mut self.offsets, &mut self.times].into_iter().try_for_each(NewFile::write)?;
        if let Some(previous) = at.checked_sub(PIECE as u64) {
            self.batches.file.wait_writeback(previous, PIECE as u64)?;
        }
        self.batches.file.start_writeback(at, PIECE as u64)?;
        if is_paced {
            self.batches.file.wait_writeback(at, PIECE as u64)?;
        }
        Ok(())
    }
}

impl NewFile {
    fn create(Cleaner { files, .. }: &Cleaner, log: LogId, base: Offset, part: Part) -> io::Result<Self> {
        let path = swap::new_path(files, log, base, part);
        let file = files.disk().open(&path, Access::CreateNew, FileKind::Cached)?;
        Ok(Self { file, written: 0, pending: Vec::new() })
    }

    fn write(&mut self) -> io::Result<()> {
        if !self.pending.is_empty() {
            self.file.write_all_at(&[IoSlice::new(&self.pending)], self.written)?;
        }
        self.written += self.pending.len() as u64;
        self.pending.clear();
        Ok(())
    }
}

fn check_space(Cleaner { files, queues, pacer, is_urgent, .. }: &Cleaner) -> Result<(), CleanError> {
    let wanted = |size| {
        let plan = DiskUsage::of((0, size)).plan();
        if *is_urgent { plan.retention_free_min } else { plan.compaction_free_min }
    };
    let space = || files.disk().space(files.root());
    if !queues.removals.make_space(wanted, || pacer.sleep(SPACE_PAUSE), space)? {
        return Err(io::Error::new(ErrorKind::StorageFull, "the disk has no room for the new segment").into());
    }
    Ok(())
}
