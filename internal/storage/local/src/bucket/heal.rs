//! Replaces damaged, cut and missing local bytes by those of the bucket.
//!
//! The catalog has the CRC of each piece, so only the pieces that differ are downloaded. They are written in place. That needs no
//! space, works for the active segment too, and can be repeated after a crash. The broker rebuilds indexes instead.
//!
//! Compaction and repairs replace files under the same name. So each function first makes sure that the copy belongs to this file.

use std::{
    io::{self, IoSlice},
    path::Path,
    sync::Arc,
    time::Duration,
};

use ottla_lean::SortedSet;
use ottla_records::{BatchHeader, LogId, Offset, TimestampMs, batch::HEADER_SIZE};
use ottla_storage::{Access, BLOCK, DiskFile, FileKind, conditions::Case};
use ottla_storage_files::{
    causes::DISK_UNRELIABLE,
    disk::{PIECE, RemoteError, UncachedFile, read_around_bad_blocks, unless_missing},
    repair_swap::Failure,
    sealed::SealedFile,
    segment::{Cleaned, Part, committed_base, crc_matches},
    wal::{FileHeader, number_of},
};
use ottla_storage_state::catalog::{CatalogFile, FileName, Piece};

use super::{RemoteFiles, file::RemoteFile, set_modified};
use crate::{
    log::{LocalLog, LogView},
    schedule::Backlog,
    segment::{Segment, SegmentFiles, paths_after_swap},
};

impl RemoteFiles {
    /// Heals a file of a segment that is in use. Returns whether it has changed.
    pub(crate) fn heal_segment(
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
    pub(crate) fn heal_sealed(&self, files: &SegmentFiles, sealed: SealedFile) -> io::Result<bool> {
        let row = self.catalog.file(FileName::Sealed(sealed.number))?;
        let Some(row) = row.filter(|row| !self.contains(row.name) && row.len >= BLOCK as u64) else {
            return Ok(false);
        };
        let copied = FileHeader::decode(&self.block_before(&row, BLOCK as u64)?).ok();
        let Some(copied) = copied.filter(|header| header.sequence == sealed.sequence) else {
            return Ok(false);
        };
        let (target, mut block) = (self.open_target(&row)?, vec![0; BLOCK]);
        target.on_disk.read_at(&mut block, 0)?;
        // A repair keeps the sequence, but not the salt.
        Ok(FileHeader::decode(&block).ok().is_none_or(|header| header == copied)
            && self.patch(files, &row, &target, None)?)
    }

    /// Lets `wal/` have exactly the sealed files of the checkpoint, before recovery reads it.
    pub(crate) fn prepare_wal(&self, files: &SegmentFiles, sealed: &[SealedFile]) -> Result<(), Failure> {
        let dir = files.sealed.dir();
        let numbers = SortedSet::from_iter(sealed.iter().map(|file| file.number));
        for name in files.disk().list(dir).map_err(|error| (dir.to_path_buf(), error))? {
            if let Some(number) = number_of(&name).filter(|number| !numbers.contains(number)) {
                self.disk.remove(FileName::Sealed(number));
            } else if name.extension().is_some_and(|it| it == "new")
                && FileName::parse(&Path::new("wal").join(name.with_extension(""))).is_some()
            {
                // An interrupted download only wastes space.
                let _ = self.disk.local.remove_file(&dir.join(name));
            }
        }
        sealed.iter().try_for_each(|file| match self.disk.local_len(FileName::Sealed(file.number)) {
            Ok(None) => self.at_start(FileName::Sealed(file.number), &|| self.heal_sealed(files, *file)),
            _ => Ok(()),
        })
    }

    /// Completes the missing and cut segments of a log, before recovery reads its directory.
    pub(crate) fn prepare_log(&self, files: &SegmentFiles, id: LogId, view: &LogView) -> Result<(), Failure> {
        let Some(active) = view.active.filter(|_| view.log_start < view.flushed_end) else { return Ok(()) };
        let short = self.short_segments(files, id, view.log_start, active.base);
        for (base, row) in short.map_err(|error| (files.dir(id), error))? {
            self.at_start(row.name, &|| {
                let target = self.open_target(&row)?;
                if !self.has_same_positions(&row, &target)? {
                    return Ok(false);
                }
                self.patch(files, &row, &target, None)?;
                // If the last pieces are lost in the bucket, the scrubber can still heal them later.
                target.file.set_len(row.len)?;
                for name in [Part::Cleaned, Part::TxnIndex].map(|part| FileName::Segment(id, base, part)) {
                    if let Some(row) = self.catalog.file(name)?
                        && !row.is_remote
                        && self.disk.local_len(name)? < Some(row.len)
                    {
                        self.patch(files, &row, &self.open_target(&row)?, None)?;
                    }
                }
                Ok(true)
            })?;
        }
        Ok(())
    }

    /// The `.log` files that are shorter than their copies, although neither retention nor compaction has removed them.
    fn short_segments(
        &self,
        files: &SegmentFiles,
        id: LogId,
        log_start: Offset,
        active: Offset,
    ) -> io::Result<Vec<(Offset, CatalogFile)>> {
        let (disk, dir, mut short) = (files.disk().as_ref(), files.dir(id), Vec::new());
        let rows =
            Vec::from_iter(self.catalog.files_of(Some(id))?.into_iter().filter_map(|row| match row.name {
                FileName::Segment(_, base, Part::Log) if base <= active => Some((base, row)),
                _ => None,
            }));
        for (base, row) in &rows {
            if !row.is_remote && self.disk.local_len(row.name)? < Some(row.len) {
                short.push((*base, row.clone()));
            }
        }
        if short.is_empty() {
            return Ok(short);
        }
        disk.create_dir(&dir)?;
        let names = disk.list(&dir)?;
        let segments = paths_after_swap(disk, &dir, &names)?;
        let bases = segments.keys().chain(rows.iter().map(|(base, _)| base)).copied();
        let first = bases.chain([active]).filter(|base| *base <= log_start).max();
        let mut needed = Vec::new();
        for (base, row) in short.into_iter().filter(|(base, _)| Some(*base) >= first) {
            let nearest = segments
                .range(..=base)
                .next_back()
                .and_then(|(begin, parts)| Some((*begin, parts.get(&Part::Cleaned)?)));
            let is_needed = match nearest {
                None => true,
                Some((begin, path)) => match Cleaned::read(disk, path)? {
                    Some(cleaned) if begin == base => {
                        !names.iter().any(|name| committed_base(name) == Some(base))
                            && self.is_same_round(&row, Some(&cleaned))?
                    }
                    cleaned => cleaned.is_some_and(|it| it.end <= base),
                },
            };
            needed.extend(is_needed.then_some((base, row)));
        }
        Ok(needed)
    }

    /// Only an outage refuses the start here, because the next base would drop the good copy. Recovery judges what other errors leave.
    fn at_start(&self, name: FileName, heal: &dyn Fn() -> io::Result<bool>) -> Result<(), Failure> {
        let was_missing = matches!(self.disk.local_len(name), Ok(None));
        let Err(error) = heal() else { return Ok(()) };
        if was_missing {
            let _ = self.disk.local.remove_file(&self.path(name));
        }
        if let Some(RemoteError::Unavailable(why)) = RemoteError::of(&error) {
            let what = format!("it is missing or cut, and the bucket with its copy is unavailable: {why}");
            return Err((self.path(name), io::Error::other(what)));
        }
        // No condition: recovery or the scrubber reports the damage.
        tracing::warn!("cannot heal {name} from the bucket: {error}");
        Ok(())
    }

    /// Whether the same round of compaction has written the local segment and the copy of its `.log`, or none has.
    fn is_same_round(&self, batches: &CatalogFile, local: Option<&Cleaned>) -> io::Result<bool> {
        let FileName::Segment(log, base, _) = batches.name else { return Ok(false) };
        let Some(row) = self.catalog.file(FileName::Segment(log, base, Part::Cleaned))? else {
            return Ok(local.is_none());
        };
        let copied = Cleaned::read_from(&*RemoteFile::new(row, None))?;
        Ok(copied.is_some_and(|it| Some(&it) == local && it.seal.is_none_or(|seal| seal.len == batches.len)))
    }

    /// Whether a `.log` and its copy agree where the shorter one ends. A repair moves all batches after a lost one.
    fn has_same_positions(&self, row: &CatalogFile, target: &Target) -> io::Result<bool> {
        let (file, mut header) = (target.file.as_ref(), [0; HEADER_SIZE]);
        if row.is_start_of(file)? {
            return Ok(true);
        }
        // The damage may lie in that sample.
        if read_around_bad_blocks(file, &mut header, row.len)? == HEADER_SIZE
            && let Ok(header) = BatchHeader::parse(&header)
            && crc_matches(|buf, at| read_around_bad_blocks(file, buf, at), row.len, &header)?
        {
            return Ok(true);
        }
        let end = row.len.min(file.len()?);
        let copied = self.block_before(row, end)?;
        let mut local = vec![0; copied.len()];
        read_around_bad_blocks(file, &mut local, end - copied.len() as u64)?;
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
    fn open_target(&self, row: &CatalogFile) -> io::Result<Target> {
        let (disk, path) = (self.disk.local.as_ref(), self.path(row.name));
        let modified = unless_missing(disk.modified(&path))?;
        let file = disk.open(
            &path,
            if modified.is_some() { Access::Write } else { Access::CreateNew },
            FileKind::Cached,
        )?;
        Ok(Target { file, on_disk: UncachedFile::open(disk, &path, Box::new(|_| Ok(())))?, modified })
    }

    /// Writes the pieces that differ. Skips those that are damaged in the bucket too.
    fn patch(
        &self,
        files: &SegmentFiles,
        row: &CatalogFile,
        target: &Target,
        log: Option<&LocalLog>,
    ) -> io::Result<bool> {
        let (len, mut written) = (target.file.len()?, 0);
        let mut write = |bytes: &[u8], at| {
            let _turn = files.gate.untimed_turn(Backlog::HIGH);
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
            let detail = format!("{written} bytes were replaced from the bucket");
            self.reads.conditions.raise(&DISK_UNRELIABLE, Case::new(&row.name.to_string(), &detail));
        }
        Ok(written > 0)
    }

    fn has_piece(&self, files: &SegmentFiles, target: &Target, piece: &Piece) -> io::Result<bool> {
        let (mut buffer, mut crc) = (vec![0; PIECE], 0);
        for done in (0..piece.len).step_by(PIECE) {
            self.signal.sleep(Duration::ZERO)?;
            let _turn = files.gate.turn(Backlog::HIGH);
            let part = &mut buffer[..(piece.len - done).min(PIECE as u64) as usize];
            let read = target.on_disk.read_at(part, piece.position + done)?;
            crc = crc32c::crc32c_append(crc, &part[..read]);
        }
        Ok(crc == piece.crc)
    }
}

/// A local file to heal.
struct Target {
    file: Arc<dyn DiskFile>,
    /// The same file past the page cache, which can hide damage.
    on_disk: UncachedFile,
    /// `None` if the file was missing.
    modified: Option<TimestampMs>,
}
