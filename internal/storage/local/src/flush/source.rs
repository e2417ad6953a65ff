//! Reads the batches of a log's next run from the arena, the ring or the sealed files.
//!
//! No read error stops the store. The log is postponed, and the sorter tries it again. A batch that is damaged, or that stays lost,
//! goes into its segment with a wrong CRC, so that the log can go on.

use std::{
    io::{self, ErrorKind},
    sync::Arc,
};

use bytes::Bytes;
use ottla_records::{BatchHeader, LeaderEpoch, Offset, TimestampMs, batch::HEADER_SIZE};
use ottla_storage::Log;
use ottla_storage_files::{
    disk::{is_bad_block, read_around_bad_blocks},
    sealed::{SealedBatch, Unsorted, files_from},
};

use crate::{
    log::{LocalLog, TailEntry, WriteLock, fill_run, open_run, read_batch, read_blocks, wal_file_name},
    segment::SegmentFiles,
    work_queues::{Unreadable, WorkQueues},
};

/// The bytes of a batch's base offset, length, leader epoch and magic byte.
const BEFORE_CRC: usize = 17;

pub(super) struct BatchToFlush {
    pub(super) entry: SealedBatch,
    pub(super) bytes: Bytes,
    pub(super) is_intact: bool,
}

pub(super) struct RunSource<'a> {
    pub(super) writing: &'a WriteLock<'a>,
    pub(super) files: &'a SegmentFiles,
    pub(super) queues: &'a WorkQueues,
    pub(super) log: &'a Arc<LocalLog>,
    /// Only a run of one batch is longer.
    pub(super) max_bytes: usize,
    pub(super) max_batches: usize,
}

impl RunSource<'_> {
    /// The first batches that are in no segment: unsorted ones in the files before `before_file`, or else those of the tail. The run
    /// ends before a batch that cannot be read, so it can be empty. Only a write can fail.
    pub(super) fn read(&self, before_file: u64) -> io::Result<Vec<BatchToFlush>> {
        let (unsorted, start) = self.log.view(|view| (view.unsorted, view.flushed_end));
        let Some(unsorted) = unsorted else { return Ok(self.read_tail()) };
        let mut batches = self.files.sealed.batches(self.log.id(), unsorted, start).take(self.max_batches);
        let first = match batches.next() {
            Some(Ok(first)) => first,
            Some(Err(error)) => return self.unlisted(unsorted, start, error).map(Vec::from_iter),
            None => return Ok(Vec::new()),
        };
        self.log.state.release_sealed_before(self.writing, first.file);
        self.queues.checkpoint.mark_changed(self.log);
        let all = [first].into_iter().chain(batches.map_while(Result::ok));
        let mut wanted = all.take_while(|batch| batch.file < before_file).map(Ok);
        open_run(self.files, &mut wanted, self.max_bytes)
            .and_then(|run| self.read_entries(run))
            .or_else(|error| self.unreadable(first, error).map(Vec::from_iter))
    }

    fn read_tail(&self) -> Vec<BatchToFlush> {
        let run = self.log.view(|view| view.run_from(0, self.max_bytes, self.max_batches));
        let Some((base, number)) = run.first().map(|it| (it.base, it.wal.number)) else { return Vec::new() };
        self.read_entries(run).unwrap_or_else(|error| {
            // Only a sealed file can be kept, so no batch of the ring counts as lost.
            self.fail(base, &Unreadable { file: wal_file_name(number), error, is_loss: false });
            self.log.state.postpone(|it| it.base <= base);
            self.queues.flush.want_sealing();
            Vec::new()
        })
    }

    /// Fails only if the first batch does.
    fn read_entries(&self, entries: Vec<TailEntry>) -> io::Result<Vec<BatchToFlush>> {
        let mut run = Vec::with_capacity(entries.len());
        for entry in fill_run(self.files, entries) {
            match self.read_entry(&entry) {
                Err(_) if !run.is_empty() => break,
                read => run.push(read?),
            }
        }
        Ok(run)
    }

    fn open(&self, batch: &SealedBatch) -> io::Result<TailEntry> {
        TailEntry::from_sealed(batch, self.files.sealed.wal_file(batch.file)?)
            .ok_or(ErrorKind::InvalidData.into())
    }

    fn read_entry(&self, entry: &TailEntry) -> io::Result<BatchToFlush> {
        let listed = entry.to_sealed(self.log.id());
        match entry.bytes.clone().map_or_else(|| read_batch(entry), Ok) {
            Err(error) if error.kind() == ErrorKind::InvalidData && !self.awaits_healing(listed.file) => {
                let (blocks, range) = read_blocks(entry, |file, buf, at| file.read_at(buf, at))?;
                Ok(with_known_header(listed, blocks[range].to_vec()))
            }
            bytes => Ok(BatchToFlush { entry: listed, bytes: bytes?, is_intact: true }),
        }
    }

    fn awaits_healing(&self, sequence: u64) -> bool {
        self.files
            .sealed
            .get(sequence)
            .is_some_and(|file| self.log.known_damage().awaits_healing(file.number))
    }

    /// Returns whether the batch at this offset counts as lost.
    fn fail(&self, offset: Offset, why: &Unreadable) -> bool {
        self.queues.flush.read_failures.add(self.log.id(), offset, why, self.files.sealed.now())
    }

    /// Returns the remains of the batch if it counts as lost.
    fn unreadable(&self, batch: SealedBatch, error: io::Error) -> io::Result<Option<BatchToFlush>> {
        let file = self.files.sealed.get(batch.file);
        let is_loss =
            (is_bad_block(&error) || error.kind() == ErrorKind::NotFound) && !self.awaits_healing(batch.file);
        let name = file.map_or("wal".into(), |file| wal_file_name(file.number));
        let is_lost = self.fail(batch.base, &Unreadable { file: name, error, is_loss });
        // The further batches of a file do not wait again.
        let is_given_up = |number| is_lost || (is_loss && self.files.sealed.is_kept(number).unwrap_or(false));
        let Some(file) = file.filter(|file| is_given_up(file.number)) else { return Ok(None) };
        self.files.sealed.keep(file.number)?;
        let remains = self.open(&batch).and_then(|entry| read_blocks(&entry, read_around_bad_blocks));
        let zeros = |_| vec![0; (file.len.min(batch.len.into()) as usize).max(HEADER_SIZE)];
        Ok(Some(with_known_header(
            batch,
            remains.map_or_else(zeros, |(blocks, range)| blocks[range].to_vec()),
        )))
    }

    /// Handles a failed lookup. If the offsets from `base` on count as lost, it returns one damaged batch for them.
    fn unlisted(
        &self,
        unsorted: Unsorted,
        base: Offset,
        error: io::Error,
    ) -> io::Result<Option<BatchToFlush>> {
        let log = self.log.id();
        let is_loss = error.kind() == ErrorKind::InvalidData;
        let is_lost = self.fail(base, &Unreadable { file: "wal".into(), error, is_loss });
        let Some(Ok(listed)) = is_lost.then(|| self.files.sealed.next_listed(log, unsorted, base)) else {
            return Ok(None);
        };
        let (end, file) =
            listed.map_or((unsorted.end, unsorted.last_file), |it| (it.base.min(unsorted.end), it.file));
        if end <= base {
            return Ok(None);
        }
        for kept in files_from(&self.files.sealed.list(), unsorted.first_file)
            .iter()
            .take_while(|it| it.sequence <= file)
        {
            self.files.sealed.keep(kept.number)?;
        }
        let epoch =
            self.log.view(|view| view.epochs.entries().iter().rfind(|it| it.1 <= base).map(|it| it.0));
        let entry = SealedBatch {
            log,
            base,
            next: end.min(base.plus(i32::MAX.into())),
            epoch: epoch.unwrap_or(LeaderEpoch(0)),
            max_timestamp: TimestampMs::NONE,
            file,
            at: 0,
            len: HEADER_SIZE as u32,
            crc: 0,
        };
        Ok(Some(with_known_header(entry, vec![0; HEADER_SIZE])))
    }
}

/// Gives a damaged batch a header that leads readers to the next batch, and the CRC that was written.
fn with_known_header(entry: SealedBatch, mut batch: Vec<u8>) -> BatchToFlush {
    let known = BatchHeader::empty(entry.base, (entry.next.0 - entry.base.0) as i32, entry.epoch);
    // A damaged length or magic byte must not cost the other fields. The CRC covers neither.
    batch[..BEFORE_CRC].copy_from_slice(&known.to_bytes()[..BEFORE_CRC]);
    let header = BatchHeader {
        length: batch.len(),
        crc: entry.crc,
        last_offset_delta: known.last_offset_delta,
        max_timestamp: entry.max_timestamp,
        ..BatchHeader::parse(&batch).unwrap_or(known)
    };
    batch[..HEADER_SIZE].copy_from_slice(&header.to_bytes());
    BatchToFlush { entry, is_intact: header.crc_matches(&batch), bytes: batch.into() }
}
