//! Reads the bytes of a file that its copy lacks, and verifies them.
//!
//! Damage marks the copy, and the reading goes on. Lost bytes read as zeros, so the batches after them keep their positions.
//! The caller uploads such bytes only if [healing](super::Healer) has found no better ones.

use std::{
    io::{self, ErrorKind},
    sync::Arc,
};

use ottla_records::{Offset, TimestampMs};
use ottla_storage::{DiskFile, Log};
use ottla_storage_files::{
    disk::{PIECE, WithoutBadBlocks, is_intact, read_around_bad_blocks},
    sealed::{Directory, SealedFile, has_directory},
    segment::{Found, Part, Walk, header_at},
    wal::WalFile,
};
use ottla_storage_state::catalog::{CatalogFile, FileId, FileName};

use super::snapshot::{FileGroup, LocalFile, Origin, UnsortedStarts};
use crate::{
    bucket::open_sealed,
    log::{LocalLog, Readers, TailEntry, read_batch},
    schedule::Urgency,
    segment::Segment,
};

/// Why a file of a snapshot cannot be read.
#[derive(Debug)]
pub enum FileError {
    /// Its records were deleted, so the base does not need it.
    Deleted,
    /// Its records have moved into files that only a later snapshot has.
    Moved,
    /// It has damage that the cuts may heal.
    Damaged,
    Io(io::Error),
}

impl From<io::Error> for FileError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Extends the copy of one file.
pub struct FileReader<'a> {
    /// Describes the bytes that were read so far.
    pub copy: CatalogFile,
    readers: &'a Readers,
    local: &'a LocalFile,
    segment: Option<Arc<Segment>>,
    /// `None` if the file is missing.
    file: Option<Arc<dyn DiskFile>>,
    /// The position of the next batch to verify, and its offset if that is known.
    next_batch: (u64, Option<Offset>),
    has_read: bool,
    /// Whether this reader has met damage. The copy can also have that of earlier bases.
    has_met_damage: bool,
}

impl<'a> FileReader<'a> {
    /// Continues the `earlier` copy, or begins one with `new_id` if the file differs from it.
    pub fn open(
        group: &'a FileGroup,
        local: &'a LocalFile,
        earlier: Option<&CatalogFile>,
        new_id: FileId,
        was_compared: bool,
    ) -> Result<Self, FileError> {
        let mut reader = Self::begin(&group.readers, local, new_id)?;
        let Some(earlier) = earlier.filter(|copy| !local.has_replaced(copy)) else { return Ok(reader) };
        let is_same = match &reader.file {
            Some(file) => earlier.len <= local.len && earlier.is_start_of(file.as_ref())?,
            None => earlier.content == reader.copy.content,
        };
        let may_be_mended = earlier.is_damaged && (!was_compared || local.is_rebuilt);
        // A damaged file differs from its copy too, but must not replace it.
        if (is_same && !may_be_mended) || Self::begin(&group.readers, local, new_id)?.finds_damage()? {
            let is_damaged = earlier.is_damaged || reader.copy.is_damaged;
            reader.copy = CatalogFile { is_damaged, modified: reader.copy.modified, ..earlier.clone() };
            reader.next_batch = (earlier.identity.last_batch, None);
        }
        Ok(reader)
    }

    /// How many bytes the copy lacks.
    pub fn rest(&self) -> u64 {
        self.local.len.saturating_sub(self.copy.len)
    }

    /// Fails if the bytes so far must be healed before their upload. A restored broker rebuilds the other files.
    pub fn check_intact(&self) -> Result<(), FileError> {
        let is_damaged = match &self.local.origin {
            Origin::Segment(log, listed, Part::Log, _) => {
                self.has_met_damage || self.lacks_neighbours(log, listed.end)?
            }
            Origin::Segment(_, _, Part::TxnIndex, _) | Origin::Sealed(..) | Origin::Directory(_) => {
                self.has_met_damage
            }
            Origin::Segment(..) | Origin::Memory(_) => false,
        };
        if is_damaged { Err(FileError::Damaged) } else { Ok(()) }
    }

    /// Reads at most `max` further bytes.
    pub fn read(&mut self, max: usize) -> Result<Vec<u8>, FileError> {
        self.check_needed()?;
        let from = self.copy.len;
        let mut bytes = vec![0; self.rest().min(max as u64) as usize];
        self.copy.len += bytes.len() as u64;
        let Some(file) = self.file.clone() else { return Ok(bytes) };
        let is_whole = is_intact(file.read_at(&mut bytes, from).map(|read| read == bytes.len()))?;
        if !is_whole {
            read_around_bad_blocks(file.as_ref(), &mut bytes, from)?;
        }
        if !is_intact(self.verify_batches(from))? || !is_whole {
            self.note_damage()?;
        }
        self.has_read = true;
        self.copy.identity.sample = self.copy.sample(file.as_ref())?;
        Ok(bytes)
    }

    fn begin(readers: &'a Readers, local: &'a LocalFile, id: FileId) -> Result<Self, FileError> {
        let mut copy = CatalogFile::empty(id, local.name);
        copy.identity.generation = local.generation;
        // A segment that the cleaner has just replaced has no name any more.
        copy.modified = readers
            .files
            .disk()
            .modified(&local.name.path(&readers.files.data_dir()))
            .unwrap_or_else(|_| readers.clock.wall());
        let mut reader = Self {
            copy,
            readers,
            local,
            segment: None,
            file: None,
            next_batch: (0, None),
            has_read: false,
            has_met_damage: false,
        };
        reader.check_needed()?;
        let opened = match &local.origin {
            Origin::Memory(bytes) => {
                (reader.copy.content, reader.copy.len) = (Some(bytes.clone()), local.len);
                return Ok(reader);
            }
            Origin::Segment(_, listed, part, _) => {
                let segment = reader.segment.insert(listed.segment.upgrade().ok_or(FileError::Moved)?);
                reader.next_batch.1 = Some(segment.base());
                open_part(readers, segment, *part)
            }
            Origin::Sealed(..) | Origin::Directory(_) => open_sealed(readers, local.name),
        };
        reader.file = opened.as_ref().ok().cloned();
        if !is_intact(opened.and_then(|file| reader.verify_whole(file)))? {
            reader.note_damage()?;
        }
        Ok(reader)
    }

    /// Whether batches before or after the segment were removed while no broker ran.
    fn lacks_neighbours(&self, log: &LocalLog, end: Offset) -> io::Result<bool> {
        let (Some(segment), Some(file), false) = (&self.segment, &self.file, self.has_read) else {
            return Ok(false);
        };
        let mut last = None;
        if self.rest() == 0 && !segment.has_gaps() && !self.copy.is_damaged {
            last = header_at(&WithoutBadBlocks(file.clone()), self.copy.identity.last_batch)?;
        }
        let is_cut = self.local.len < self.copy.len;
        let (start, first) = log.view(|view| (view.log_start, view.segments.first().map(|it| it.base())));
        Ok(is_cut
            || last.is_some_and(|it| it.next_offset() < end)
            || (first == Some(segment.base()) && start < segment.base()))
    }

    fn finds_damage(mut self) -> Result<bool, FileError> {
        while !self.copy.is_damaged && self.rest() > 0 {
            self.read(PIECE)?;
        }
        Ok(self.copy.is_damaged)
    }

    fn check_needed(&self) -> Result<(), FileError> {
        match &self.local.origin {
            Origin::Segment(log, listed, ..) if log.is_deleted() || log.bounds().log_start >= listed.end => {
                Err(FileError::Deleted)
            }
            // A slow upload must not keep the disk full.
            _ if self.segment.as_ref().is_some_and(|it| it.wants_hole())
                && self.readers.files.sealed.space.is_full() =>
            {
                Err(FileError::Moved)
            }
            _ => Ok(()),
        }
    }

    /// Marks the copy, unless the broker itself has removed the file. It cuts a file only after it has removed the name.
    fn note_damage(&mut self) -> Result<(), FileError> {
        self.check_needed()?;
        let sealed = &self.readers.files.sealed;
        let has_moved = match &self.local.origin {
            Origin::Sealed(file, _) => sealed.get(file.sequence).is_none(),
            Origin::Directory(number) => !has_directory(&sealed.list(), *number),
            _ => self
                .segment
                .as_ref()
                .is_some_and(|it| it.awaits_copy() || it.retired_file(Part::Log).is_some()),
        };
        if has_moved {
            return Err(FileError::Moved);
        }
        (self.copy.is_damaged, self.copy.has_untimed, self.has_met_damage) = (true, true, true);
        if let Some(segment) = &self.segment {
            self.copy.newest = self.copy.newest.max(segment.newest_timestamp().unwrap_or(self.copy.modified));
            self.readers.suspect(segment);
        }
        Ok(())
    }

    /// Makes the checks that need all of the file. Indexes without a CRC are only hints, which readers verify.
    fn verify_whole(&self, file: Arc<dyn DiskFile>) -> io::Result<bool> {
        let len = self.local.len;
        match self.local.origin {
            Origin::Segment(_, ref listed, Part::Log, _) => {
                Ok(len > 0 || self.next_batch.1 == Some(listed.end))
            }
            Origin::Segment(.., Some(expected)) => {
                let mut bytes = vec![0; PIECE.min(len as usize)];
                let mut crc = 0;
                for at in (0..len).step_by(PIECE) {
                    let read = file.read_at(&mut bytes[..PIECE.min((len - at) as usize)], at)?;
                    crc = crc32c::crc32c_append(crc, &bytes[..read]);
                }
                Ok(crc == expected)
            }
            Origin::Directory(number) => Directory { file, number }.verify().map(|()| true),
            _ => Ok(true),
        }
    }

    /// Verifies the batches that have just been read, which are in the page cache now. The copy had `copied` bytes before.
    fn verify_batches(&mut self, copied: u64) -> io::Result<bool> {
        match (&self.local.origin, self.segment.clone(), self.file.clone()) {
            (Origin::Segment(_, listed, Part::Log, _), Some(segment), _) => {
                let is_intact = self.verify_segment(&segment, copied)?;
                Ok(is_intact && (self.rest() > 0 || self.next_batch.1 >= Some(listed.end)))
            }
            (Origin::Sealed(sealed, starts), _, Some(file)) if !self.has_read => {
                self.verify_sealed(*sealed, starts, file)
            }
            _ => Ok(true),
        }
    }

    fn verify_segment(&mut self, segment: &Arc<Segment>, copied: u64) -> io::Result<bool> {
        let mut file = self.readers.open_log(segment)?;
        file.set_urgency(Urgency::Now);
        let walk = Walk::new(&file, self.local.len, self.next_batch.1).starting_at(self.next_batch.0);
        let mut walk = walk.with_gaps(segment.has_gaps()).with_list(self.readers.batch_list(segment)?);
        let mut is_intact = true;
        while self.next_batch.0 < self.copy.len
            && let Some(found) = walk.next()?
        {
            self.next_batch = match found {
                Found::Batch { at, header, fault: None } => {
                    let is_untimed = header.max_timestamp == TimestampMs::NONE && header.record_count > 0;
                    self.copy.has_untimed |= is_untimed || header.lacks_max_timestamp();
                    self.copy.newest = self.copy.newest.max(header.max_timestamp);
                    self.copy.identity.last_batch = at;
                    (at + header.length as u64, Some(header.next_offset()))
                }
                Found::Batch { at, header, .. } => (at + header.length as u64, None),
                Found::Gap { until, .. } => (until, None),
            };
            is_intact &= self.next_batch.1.is_some() || self.next_batch.0 <= copied;
        }
        Ok(is_intact)
    }

    /// The directory is verified as a file of its own, and without it no batch can be blamed.
    fn verify_sealed(
        &self,
        sealed: SealedFile,
        starts: &UnsortedStarts,
        file: Arc<dyn DiskFile>,
    ) -> io::Result<bool> {
        let SealedFile { sequence, directory, .. } = sealed;
        let Ok(listing) = open_sealed(self.readers, FileName::Directory(directory)) else { return Ok(true) };
        let wal = WalFile::sealed(file, sealed);
        let batches = Directory { file: listing, number: directory }.entries().map_while(Result::ok);
        for batch in batches.filter(|batch| {
            batch.file == sequence && starts.get(&batch.log).is_some_and(|start| batch.next > *start)
        }) {
            read_batch(&TailEntry::from_sealed(&batch, wal.clone()).ok_or(ErrorKind::InvalidData)?)?;
        }
        Ok(true)
    }
}

pub(super) fn open_part(
    readers: &Readers,
    segment: &Arc<Segment>,
    part: Part,
) -> io::Result<Arc<dyn DiskFile>> {
    if part == Part::Log { Ok(Arc::new(readers.open_log(segment)?)) } else { readers.files.of(segment, part) }
}
