//! Reads the batches of a closed segment, checks them, and leaves out aborted batches and deleted records.

use std::{
    fmt::Display,
    io::{self, ErrorKind},
};

use bytes::BytesMut;
use ottla_budget::UnreadableBatch;
use ottla_records::{BatchHeader, LeaderEpoch, Offset, RecordBatch, batch::HEADER_SIZE};
use ottla_storage::{
    AbortedSearch, DiskFile, Log, ReadError,
    compaction::{BatchVisibility, RecordFilter},
    erasure::{may_have_deleted, without_deleted},
};
use ottla_storage_files::segment::{Digest, Part, crc_matches, file_name, may_follow};

use super::{CleanError, Cleaner, plan::Closed};
use crate::{
    log::{LocalLog, LogFile},
    wal::Loan,
};

/// How many bytes to read at a time.
const WINDOW: usize = 256 << 10;
/// A longer batch gets its memory only after its CRC was checked.
const LARGE_BATCH: usize = 2 << 20;
/// How many aborted transactions to look up at a time.
const ABORTED_AT_ONCE: usize = 4096;

/// The batches of a segment that are neither aborted nor deleted.
pub(super) struct Source<'a> {
    cleaner: &'a Cleaner,
    log: &'a LocalLog,
    closed: &'a Closed,
    file: LogFile,
    /// The digest of the batches so far. `None` if some were skipped.
    digest: Option<Digest>,
    log_start: Offset,
    /// The position of the next batch.
    at: u64,
    /// The offset after the previous batch.
    next: Offset,
    /// The leader epoch of the previous batch.
    pub(super) epoch: LeaderEpoch,
    /// The bytes from `at` on.
    buffer: BytesMut,
    /// The memory for a large batch and its copy.
    loan: Option<Loan>,
    /// Knows the aborted transactions that begin before `searched`.
    visibility: BatchVisibility,
    searched: Offset,
}

impl<'a> Source<'a> {
    pub(super) fn open(cleaner: &'a Cleaner, log: &'a LocalLog, closed: &'a Closed) -> io::Result<Self> {
        let log_start = log.bounds().log_start;
        let mut source = Self {
            cleaner,
            log,
            closed,
            file: cleaner.readers.open_log(&closed.segment)?,
            digest: Some(Digest::EMPTY),
            log_start,
            at: 0,
            next: closed.segment.base(),
            epoch: LeaderEpoch(0),
            buffer: BytesMut::new(),
            loan: None,
            visibility: BatchVisibility::new(log_start, Vec::new()),
            searched: Offset::ZERO,
        };
        if closed.segment.hole_len() > 0 {
            source.skip_to(cleaner.find_cut(log, &closed.segment, u64::MAX)?);
        }
        Ok(source)
    }

    /// Avoids reading the deleted batches before a cut, unless the digest needs them. Call it before the first read.
    pub(super) fn skip_to(&mut self, cut: Cut) {
        if self.closed.segment.digest().is_none() || self.closed.segment.hole_len() > 0 {
            self.at = cut.at;
            self.next = cut.offset;
            self.digest = None;
        }
    }

    /// The next batch; `None` at the end.
    pub(super) fn next(&mut self) -> Result<Option<RecordBatch>, CleanError> {
        while self.at < self.closed.segment.len() {
            let batch = self.read()?;
            let header = batch.header();
            if header.is_transactional() && header.base_offset >= self.searched && self.next > self.log_start
            {
                self.search_aborted(header.base_offset.max(self.log_start))?;
            }
            // A batch that cannot be opened stays as it is.
            if self.visibility.shows(header)
                && let Some(batch) = self.undeleted(&batch).unwrap_or(Some(batch))
            {
                return Ok(Some(batch));
            }
        }
        if self.closed.segment.digest().zip(self.digest).is_some_and(|(stored, found)| stored != found) {
            return Err(self.damaged(&"its batches are not those that compaction wrote"));
        }
        if self.next == self.closed.end { Ok(None) } else { Err(self.damaged(&"records are missing")) }
    }

    /// Whether the batch at a cut has records before the log start.
    pub(super) fn has_deleted_at(mut self, cut: Cut) -> Result<bool, CleanError> {
        self.at = cut.at;
        self.next = cut.offset;
        let batch = self.read()?;
        let kept = self.undeleted(&batch).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        Ok(kept.map_or(0, |it| it.header().record_count) < batch.header().record_count)
    }

    fn undeleted(&self, batch: &RecordBatch) -> Result<Option<RecordBatch>, UnreadableBatch> {
        if !may_have_deleted(batch.header(), self.log_start) {
            return Ok(Some(batch.clone()));
        }
        without_deleted(
            batch.clone(),
            self.log_start,
            &mut RecordFilter::new(&self.cleaner.readers.workers, 0),
        )
    }

    fn read(&mut self) -> Result<RecordBatch, CleanError> {
        self.fill(HEADER_SIZE)?;
        let header = BatchHeader::parse(&self.buffer).map_err(|error| self.damaged(&error))?;
        if !may_follow(self.next, header.base_offset, self.closed.segment.has_gaps())
            || header.next_offset() > self.closed.end
        {
            return Err(self.damaged(&"a batch has the wrong offset"));
        }
        let is_large = header.length > LARGE_BATCH;
        if is_large && !crc_matches(&self.file, self.at, &header)? {
            return Err(self.damaged(&"a batch does not match its CRC"));
        }
        self.loan = is_large.then(|| self.cleaner.arena.loan(2 * header.length));
        self.fill(header.length)?;
        let batch = RecordBatch::parse(self.buffer.split_to(header.length).freeze());
        if is_large {
            self.buffer = BytesMut::new();
        }
        let batch = batch
            .and_then(|batch| batch.check_crc().map(|()| batch))
            .map_err(|error| self.damaged(&error))?;
        if let Some(digest) = &mut self.digest {
            digest.add(self.closed.segment.base(), self.at, &header);
        }
        self.at += header.length as u64;
        self.next = header.next_offset();
        self.epoch = header.leader_epoch;
        Ok(batch)
    }

    /// Reads until the buffer has `len` bytes.
    fn fill(&mut self, len: usize) -> Result<(), CleanError> {
        let have = self.buffer.len();
        if have < len {
            if self.log.is_deleted() {
                return Err(CleanError::LogChanged);
            }
            self.buffer.resize(len.max(WINDOW.min((self.closed.segment.len() - self.at) as usize)), 0);
            self.cleaner.allow(self.buffer.len() - have)?;
            self.file.set_urgency(self.cleaner.urgency());
            if have + self.file.read_at(&mut self.buffer[have..], self.at + have as u64)? < self.buffer.len()
            {
                return Err(self.damaged(&"the file ends too early"));
            }
        }
        Ok(())
    }

    fn search_aborted(&mut self, from: Offset) -> Result<(), CleanError> {
        let mut search = AbortedSearch::new(from..self.closed.end, ABORTED_AT_ONCE);
        let indexes = self.log.view(|view| view.search_aborted(&mut search));
        let search = self.cleaner.readers.find_aborted(self.log, &indexes, search).map_err(|error| {
            match error.into() {
                ReadError::OutOfRange { .. } => CleanError::LogChanged,
                error => io::Error::other(error).into(),
            }
        })?;
        self.searched = search.range().end;
        self.visibility = BatchVisibility::new(self.log_start, search.into_found());
        Ok(())
    }

    fn damaged(&self, what: &dyn Display) -> CleanError {
        self.file.suspect();
        let name = file_name(self.closed.segment.base(), Part::Log);
        let log = self.log.id();
        let at = self.at;
        CleanError::Io(io::Error::new(
            ErrorKind::InvalidData,
            format!("{name} of log {log} is damaged at position {at}: {what}; run `ottla storage check`"),
        ))
    }
}

/// The first batch that stays.
#[derive(Clone, Copy)]
pub(crate) struct Cut {
    pub(super) at: u64,
    pub(crate) offset: Offset,
}
