//! Replaces damaged, cut and missing local bytes by those of the bucket.
//!
//! The catalog has the CRC of each piece, so only the pieces that differ are downloaded. They are written in place. That needs no
//! space, works for the active segment too, and can be repeated after a crash.
//!
//! Compaction and repairs replace files under the same name. So each function first makes sure that the copy belongs to this file.

use std::{
    io::{self, IoSlice},
    sync::Arc,
    time::Duration,
};

use ottla_records::TimestampMs;
use ottla_storage::{
    Access, BLOCK, DiskFile, FileKind,
    conditions::{Case, catalogue::DISK_UNRELIABLE},
};
use ottla_storage_files::{
    disk::{PIECE, RemoteError, UncachedFile, WithoutBadBlocks, unless_missing},
    sealed::SealedFile,
    segment::{Cleaned, Part, crc_matches, header_at},
    wal::FileHeader,
};
use ottla_storage_state::catalog::{CatalogFile, FileName, Piece};

use crate::{
    bucket::{RemoteFiles, file::RemoteFile, set_modified},
    log::LocalLog,
    schedule::Urgency,
    segment::{Segment, SegmentFiles},
};

impl RemoteFiles {
    /// Heals a file of a segment that is in use. Returns whether it has changed.
    pub(super) fn heal_segment(
        &self,
        files: &SegmentFiles,
        log: &LocalLog,
        segment: &Segment,
        part: Part,
    ) -> io::Result<bool> {
        let row_of = |part| self.catalog.file(FileName::Segment(segment.log(), segment.base(), part));
        let (Some(batches), Some(row)) = (row_of(Part::Log)?, row_of(part)?) else { return Ok(false) };
        let Some(names) = segment.hold_names().filter(|_| !segment.is_remote()) else { return Ok(false) };
        // The flusher may still write to an active segment that has lost its name.
        let is_active = log.view(|view| view.active.is_some_and(|active| active.base == segment.base()));
        if matches!(part, Part::Index | Part::TimeIndex)
            || batches.len > segment.len()
            || !self.is_same_round(&batches, segment.cleaned())?
            || (is_active && self.disk.local_len(row.name)?.is_none())
        {
            return Ok(false);
        }
        let target = self.open_target(&row)?;
        drop(names);
        let is_same =
            part != Part::Log || row.len == segment.len() || self.has_same_positions(&row, &target)?;
        Ok(is_same && self.patch(files, &row, &target, Some(log))?)
    }

    /// Heals a sealed file. Returns whether it has changed.
    pub(super) fn heal_sealed(&self, files: &SegmentFiles, sealed: SealedFile) -> io::Result<bool> {
        let row = self.catalog.file(FileName::Sealed(sealed.number))?;
        let Some(row) = row.filter(|row| !self.contains(row.name) && row.len >= BLOCK as u64) else {
            return Ok(false);
        };
        let copied = FileHeader::decode(&self.block_before(&row, BLOCK as u64)?).ok();
        let Some(copied) = copied.filter(|header| header.sequence == sealed.sequence) else {
            return Ok(false);
        };
        let target = self.open_target(&row)?;
        let mut block = vec![0; BLOCK];
        target.on_disk.read_at(&mut block, 0)?;
        // A repair keeps the sequence, but not the salt.
        Ok(FileHeader::decode(&block).ok().is_none_or(|header| header == copied)
            && self.patch(files, &row, &target, None)?)
    }

    /// Whether the same round of compaction has written the local segment and the copy of its `.log`, or none has.
    pub(super) fn is_same_round(&self, batches: &CatalogFile, local: Option<&Cleaned>) -> io::Result<bool> {
        let FileName::Segment(log, base, _) = batches.name else { return Ok(false) };
        let Some(row) = self.catalog.file(FileName::Segment(log, base, Part::Cleaned))? else {
            return Ok(local.is_none());
        };
        let copied = Cleaned::read_from(&*RemoteFile::new(row, None))?;
        Ok(copied
            .is_some_and(|it| Some(&it) == local && it.digest.is_none_or(|digest| digest.len == batches.len)))
    }

    /// Whether a `.log` and its copy agree where the shorter one ends. A repair moves all batches after a lost one.
    pub(super) fn has_same_positions(&self, row: &CatalogFile, target: &Target) -> io::Result<bool> {
        let file = &WithoutBadBlocks(target.file.clone());
        if row.is_start_of(target.file.as_ref())? {
            return Ok(true);
        }
        // The damage may lie in that sample.
        if let Some(header) = header_at(file, row.len)?
            && crc_matches(file, row.len, &header)?
        {
            return Ok(true);
        }
        let end = row.len.min(file.len()?);
        let copied = self.block_before(row, end)?;
        let mut local = vec![0; copied.len()];
        file.read_at(&mut local, end - copied.len() as u64)?;
        Ok(local == copied)
    }

    fn block_before(&self, row: &CatalogFile, end: u64) -> io::Result<Vec<u8>> {
        let mut block = Vec::new();
        self.copy(row, end.saturating_sub(BLOCK as u64)..end, &mut |bytes, _| {
            io::Write::write_all(&mut block, bytes)
        })?;
        Ok(block)
    }

    /// Creates the file if it is missing.
    pub(super) fn open_target(&self, row: &CatalogFile) -> io::Result<Target> {
        let disk = self.disk.local.as_ref();
        let path = self.path(row.name);
        let modified = unless_missing(disk.modified(&path))?;
        let file = disk.open(
            &path,
            if modified.is_some() { Access::Write } else { Access::CreateNew },
            FileKind::Cached,
        )?;
        Ok(Target { file, on_disk: UncachedFile::open(disk, &path, Box::new(|_| Ok(())))?, modified })
    }

    /// Writes the pieces that differ. Skips those that are damaged in the bucket too.
    pub(super) fn patch(
        &self,
        files: &SegmentFiles,
        row: &CatalogFile,
        target: &Target,
        log: Option<&LocalLog>,
    ) -> io::Result<bool> {
        let len = target.file.len()?;
        let mut written = 0;
        let mut write = |bytes: &[u8], at| {
            files.scheduler.pace(bytes.len(), Urgency::AWAITED);
            // The flusher writes the last block of the active segment again.
            let _files = log.map(LocalLog::write_lock);
            written += bytes.len();
            target.file.write_all_at(&[IoSlice::new(bytes)], at)
        };
        // A copy with a known hole may be worse than the bytes on the disk.
        let mut at = if row.is_damaged { len } else { 0 };
        if let Some(content) = &row.content {
            write(content, 0)?;
        }
        while at < row.len
            && let Some(piece) = self.catalog.pieces(row.id, at, 1)?.pop()
        {
            let end = row.len.min(piece.position + piece.len).max(at + 1);
            if end > len || !self.has_piece(files, target, &piece)? {
                // The system cannot write only a part of a bad block.
                let blocks = at - at % BLOCK as u64..row.len.min(end.next_multiple_of(BLOCK as u64));
                let mut pending = Vec::new();
                let copied = self.copy(row, blocks.clone(), &mut |bytes, position| {
                    pending.extend_from_slice(bytes);
                    let until = position + bytes.len() as u64;
                    let whole = pending.len() - if until == blocks.end { 0 } else { pending.len() % BLOCK };
                    let start = until - pending.len() as u64;
                    write(pending.drain(..whole).as_slice(), start)
                });
                copied.or_else(|error| if RemoteError::is_damage(&error) { Ok(()) } else { Err(error) })?;
            }
            at = end;
        }
        if written > 0 {
            // A longer file may still be growing.
            if target.file.len()? == row.len {
                set_modified(target.file.as_ref(), target.modified.unwrap_or(row.modified));
            }
            target.file.sync()?;
            self.sync_folder(row.name)?;
            self.report_healed(row.name, written);
        }
        Ok(written > 0)
    }

    pub(super) fn report_healed(&self, name: FileName, bytes: usize) {
        let detail = format!("{bytes} bytes were replaced from the bucket");
        self.reads.conditions.raise(&DISK_UNRELIABLE, Case::new(&name.to_string(), &detail));
    }

    fn has_piece(&self, files: &SegmentFiles, target: &Target, piece: &Piece) -> io::Result<bool> {
        let mut buffer = vec![0; PIECE];
        let mut crc = 0;
        for done in (0..piece.len).step_by(PIECE) {
            self.signal.sleep(Duration::ZERO)?;
            files.scheduler.pace(PIECE, Urgency::AWAITED);
            let part = &mut buffer[..(piece.len - done).min(PIECE as u64) as usize];
            let read = target.on_disk.read_at(part, piece.position + done)?;
            crc = crc32c::crc32c_append(crc, &part[..read]);
        }
        Ok(crc == piece.crc)
    }
}

/// A local file to heal.
pub(super) struct Target {
    pub(super) file: Arc<dyn DiskFile>,
    /// The same file past the page cache, which can hide damage.
    on_disk: UncachedFile,
    /// `None` if the file was missing.
    modified: Option<TimestampMs>,
}
