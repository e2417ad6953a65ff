//! Heals damaged batches that no piece of their file has yet, so that the next base uploads them intact.
//!
//! The caller passes all batches of the newest cuts, and each is written into its place if that is damaged. If a needed batch has
//! no place, the healing fails. The base must then fail too, because it would supersede the only intact copy, or give that batch up.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    io::{self, ErrorKind, IoSlice},
    sync::Arc,
};

use ottla_records::{BatchHeader, LogId, Offset};
use ottla_storage::{Access, BLOCK, DiskFile, FileKind, Log};
use ottla_storage_files::{
    disk::{RemoteError, is_intact, read_around_bad_blocks},
    faults::Stopping,
    sealed::{Directory, SealedFile, Unsorted},
    segment::{Part, header_at, whole_batches},
    wal::WalFile,
};
use ottla_storage_state::catalog::FileName;

use super::gaps::{Gap, find_gaps};
use crate::{
    bucket::{RemoteFiles, open_sealed},
    log::{LocalLog, Location, Logs, Readers, TailEntry, WAL_FILES, read_batch},
    segment::Segment,
    wal::sealed,
};

/// Tells how to treat damage that cannot be healed, although the bucket may have the records.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum IfUnhealed {
    Fail,
    GiveUp,
}

#[derive(Debug, Default)]
pub struct Healed {
    /// Whether any file has got bytes back.
    pub has_changes: bool,
    /// Describes the first damage that was given up.
    pub given_up: Option<String>,
}

/// One attempt to heal some files.
pub struct Healer<'a> {
    readers: &'a Readers,
    logs: &'a Logs,
    remote: Arc<RemoteFiles>,
    /// The damaged files. Only those of `.log` files have gaps.
    damaged: HashMap<FileName, Vec<Gap>>,
    has_sealed_damage: bool,
    written_bytes: HashMap<FileName, usize>,
    /// The closed segments that have grown, and need new indexes.
    extended: HashSet<FileName>,
    if_unhealed: IfUnhealed,
    given_up: Option<String>,
}

impl<'a> Healer<'a> {
    pub(crate) fn begin(
        remote: Arc<RemoteFiles>,
        readers: &'a Readers,
        logs: &'a Logs,
        names: &[FileName],
        if_unhealed: IfUnhealed,
    ) -> io::Result<Self> {
        let (damaged, written_bytes, extended, given_up) = Default::default();
        let has_sealed_damage = names.iter().any(|name| name.log().is_none());
        let mut healer = Self {
            readers,
            logs,
            remote,
            damaged,
            has_sealed_damage,
            written_bytes,
            extended,
            if_unhealed,
            given_up,
        };
        for name in names {
            if let Err(error) = healer.examine(*name) {
                healer.fail_or_give_up(&name.to_string(), &error)?;
            }
        }
        if healer.damaged.values().any(|gaps| !gaps.is_empty()) {
            healer.offer_sealed_copies()?;
        }
        Ok(healer)
    }

    /// Takes whole batches of a log, in the order of their offsets.
    pub fn offer(&mut self, id: LogId, bytes: &[u8]) -> io::Result<()> {
        let Some(log) = self.logs.live(id) else { return Ok(()) };
        for (header, batch) in whole_batches(bytes) {
            if let Err(error) = self.place(&log, &header, batch)
                && !RemoteError::is_not_local(&error)
                && !log.is_deleted()
                && header.next_offset() > log.bounds().log_start
            {
                self.fail_or_give_up(&format!("offset {} of {}", header.base_offset, log.name()), &error)?;
            }
        }
        Ok(())
    }

    /// Makes the healed files durable.
    pub fn finish(self) -> io::Result<Healed> {
        let readers = self.readers;
        for (name, bytes) in &self.written_bytes {
            if let FileName::Sealed(number) = *name {
                is_intact(open_sealed(readers, *name).and_then(|file| Ok(file.sync().map(|()| true)?)))?;
                readers.damage.suspect(WAL_FILES, Offset(number.cast_signed()));
            } else if let Some((log, segment)) = self.segment(*name) {
                readers.files.of(&segment, Part::Log)?.sync()?;
                // The pieces may fit only now, and a file that was missing needs them.
                self.remote.heal_segment(&readers.files, &log, &segment, Part::Log)?;
                if self.extended.contains(name) {
                    segment.claim_rebuild();
                    readers.rebuild(&segment, &log.settings());
                }
                readers.suspect(&segment);
            }
            self.remote.report_healed(*name, *bytes);
        }
        Ok(Healed { has_changes: !self.written_bytes.is_empty(), given_up: self.given_up })
    }

    fn fail_or_give_up(&mut self, subject: &str, error: &io::Error) -> io::Result<()> {
        let what = format!("{subject}: {error}");
        let may_pass = RemoteError::is_outage(error) || Stopping::is_cause_of(error);
        if self.if_unhealed == IfUnhealed::Fail || may_pass {
            return Err(io::Error::other(what));
        }
        self.given_up.get_or_insert(what);
        Ok(())
    }

    fn examine(&mut self, name: FileName) -> io::Result<()> {
        let files = &self.readers.files;
        if let FileName::Directory(number) = name {
            // If this fails, so do the lookups of its batches.
            let _ = files.sealed.replace_directory(number, &io::Error::other("it is damaged or missing"));
        }
        let (FileName::Segment(.., part), Some((log, segment))) = (name, self.segment(name)) else {
            return Ok(());
        };
        if !segment.has_gaps() {
            self.create_if_missing(&log, &segment)?;
        }
        if self.remote.heal_segment(files, &log, &segment, part)? && part != Part::Log {
            // The next pass shows whether that was enough.
            self.written_bytes.insert(name, files.of(&segment, part)?.len()? as usize);
            return Ok(());
        }
        let row = self.remote.catalog.file(name)?;
        // The batches of a compacted segment differ from those of the cuts, and of the segments that it has replaced.
        if segment.has_gaps() && part == Part::Log {
            let row = row.filter(|row| row.len == segment.len());
            let is_copied =
                row.map_or(Ok(false), |row| self.remote.is_same_round(&row, segment.cleaned()))?;
            let why = "it was damaged or lost after its compaction";
            return if is_copied { Ok(()) } else { Err(io::Error::other(why)) };
        }
        // An earlier base has given this index up.
        if part == Part::TxnIndex && row.is_some_and(|row| row.is_damaged) {
            return Ok(());
        }
        let mut gaps = Vec::new();
        if let (len, Some(end)) = log.view(|view| (segment.len(), view.end_of(&segment)))
            && part == Part::Log
        {
            let file = files.of(&segment, Part::Log)?;
            gaps = find_gaps(file, len, segment.base()..end, self.end_of_pieces(name)?)?;
        }
        self.damaged.insert(name, gaps);
        Ok(())
    }

    fn create_if_missing(&self, log: &LocalLog, segment: &Arc<Segment>) -> io::Result<()> {
        let files = &self.readers.files;
        let _writing = log.write_lock();
        let is_missing = files.of(segment, Part::Log).is_err_and(|error| error.kind() == ErrorKind::NotFound);
        if !is_missing || log.is_deleted() || log.view(|view| view.end_of(segment).is_none()) {
            return Ok(());
        }
        if log.is_bypassing() {
            return Err(io::Error::other("it is missing, but still being written"));
        }
        let dir = files.dir(log.id());
        files.disk().create_dir(&dir)?;
        // The flusher may still have the removed file.
        files.close(log.id(), segment.base(), &[Part::Log]);
        files.get_or_create(log.id(), segment.base(), Part::Log)?.set_len(segment.len())?;
        files.disk().sync_dir(files.root())?;
        Ok(files.disk().sync_dir(&dir)?)
    }

    /// The position and the offset of the first batch that the copy of a `.log` file lacks.
    fn end_of_pieces(&self, name: FileName) -> io::Result<Option<(u64, Offset)>> {
        let Some(row) = self.remote.catalog.file(name)? else { return Ok(None) };
        let at = row.identity.last_batch;
        let len = row.len;
        Ok(header_at(&*self.remote.open_copy(row), at)?.map(|last| match at + last.length as u64 {
            end if end <= len => (end, last.next_offset()),
            _ => (at, last.base_offset),
        }))
    }

    /// Batches that were sorted since the last base are in its sealed files, and not in its cuts.
    fn offer_sealed_copies(&mut self) -> io::Result<()> {
        let mut directories = BTreeMap::new();
        let mut files = HashMap::new();
        for row in self.remote.catalog.files_of(None)? {
            let sequence = row.identity.generation;
            let len = row.len;
            match (row.name, self.remote.open_copy(row)) {
                (FileName::Sealed(number), file) => {
                    files.insert(
                        sequence,
                        WalFile::sealed(file, SealedFile { sequence, number, len, directory: 0 }),
                    );
                }
                (FileName::Directory(number), file) => drop(directories.insert(number, file)),
                (FileName::Segment(..), _) => {}
            }
        }
        for (number, file) in directories {
            let mut entries = Directory { file, number }.entries();
            while let Some(batch) = unless_damaged(entries.next().transpose())?.flatten() {
                if self.is_in_gap(batch.log, batch.base)
                    && let Some(entry) =
                        files.get(&batch.file).and_then(|wal| TailEntry::from_sealed(&batch, wal.clone()))
                    && let Some(bytes) = unless_damaged(read_batch(&entry))?
                {
                    self.offer(batch.log, &bytes)?;
                }
            }
        }
        Ok(())
    }

    fn is_in_gap(&self, log: LogId, offset: Offset) -> bool {
        let mut of_log = self.damaged.iter().filter(|(name, _)| name.log() == Some(log));
        of_log.any(|(_, gaps)| gaps.iter().any(|gap| gap.offsets.contains(&offset)))
    }

    fn place(&mut self, log: &LocalLog, header: &BatchHeader, batch: &[u8]) -> io::Result<()> {
        // The lock keeps the batch in its file.
        let mut padding = log.write_lock();
        let offset = header.base_offset;
        let (location, segment, epoch) = log.view(|view| {
            let location = view.location(offset);
            (
                location,
                view.segment_with(offset).cloned(),
                view.epochs.entries().iter().rfind(|it| it.1 <= offset).map(|it| it.0),
            )
        });
        let written = match (location, segment) {
            // After a restore of an earlier moment, or a repair, other records can have these offsets.
            _ if epoch.is_some_and(|it| it != header.leader_epoch) || !header.crc_matches(batch) => None,
            (_, Some(segment)) => self.place_in_segment(log, &segment, header, batch)?,
            (Some(Location::Sealed(unsorted)), _) if self.has_sealed_damage => {
                self.place_in_sealed(log.id(), unsorted, header, batch)?
            }
            (Some(_), _) => None,
            (None, _) => return Err(io::Error::other("its segment is missing")),
        };
        if let Some(name) = written {
            *self.written_bytes.entry(name).or_default() += batch.len();
            // The flusher must not repeat the damaged bytes from its memory.
            padding.iter_mut().filter(|_| !log.is_bypassing()).for_each(|it| it.last_block = None);
        }
        Ok(())
    }

    fn place_in_segment(
        &mut self,
        log: &LocalLog,
        segment: &Arc<Segment>,
        header: &BatchHeader,
        batch: &[u8],
    ) -> io::Result<Option<FileName>> {
        let name = |part| FileName::Segment(log.id(), segment.base(), part);
        let offset = header.base_offset;
        if header.is_control() && self.damaged.contains_key(&name(Part::TxnIndex)) {
            return Err(io::Error::other(format!("{} is damaged or missing", name(Part::TxnIndex))));
        }
        let gaps = self.damaged.get_mut(&name(Part::Log)).filter(|_| !segment.has_gaps());
        let Some(gap) = gaps.into_iter().flatten().find(|gap| gap.offsets.contains(&offset)) else {
            return Ok(None);
        };
        let at = gap.bytes.start;
        let end = gap.bytes.start + batch.len() as u64;
        let len = segment.len();
        // A start takes a closed segment that is cut, or whose successor is missing, for a short one.
        let may_grow = gap.bytes.end == len
            && end <= i32::MAX as u64
            && log.view(|view| {
                view.active.is_some_and(|active| segment.base() < active.base)
                    && (offset == segment.base() || view.transactions.index(offset).is_none())
            });
        if offset != gap.offsets.start || (end > gap.bytes.end && !may_grow) {
            return Err(io::Error::other(format!("its position in {} is unknown", name(Part::Log))));
        }
        overwrite(self.readers.files.of(segment, Part::Log)?.as_ref(), len, at, batch)?;
        gap.bytes = end..end.max(gap.bytes.end);
        gap.offsets.start = header.next_offset();
        if end > len {
            segment.extend(end, header.max_timestamp);
            self.extended.insert(name(Part::Log));
        }
        Ok(Some(name(Part::Log)))
    }

    fn place_in_sealed(
        &self,
        log: LogId,
        unsorted: Unsorted,
        header: &BatchHeader,
        batch: &[u8],
    ) -> io::Result<Option<FileName>> {
        let disk = self.readers.files.disk();
        let sealed = &self.readers.files.sealed;
        let listed =
            sealed.batches(log, unsorted, header.base_offset).next().ok_or(ErrorKind::NotFound)??;
        let file = sealed.get(listed.file).ok_or(ErrorKind::NotFound)?;
        if sealed.wal_file(file.sequence).is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            // Readers need only the batches, because the directory leads to them.
            let path = sealed.path(sealed::FileName::Wal(file.number));
            disk.open(&path, Access::CreateNew, FileKind::Cached)?.set_len(file.len)?;
            disk.sync_dir(sealed.dir())?;
        }
        let entry =
            TailEntry::from_sealed(&listed, sealed.wal_file(file.sequence)?).ok_or(ErrorKind::InvalidData)?;
        if (entry.crc, entry.len as usize) != (header.crc, batch.len())
            || is_intact(read_batch(&entry).map(|_| true))?
        {
            return Ok(None);
        }
        if entry.wal.file.len()? < file.len {
            entry.wal.file.set_len(file.len)?;
        }
        overwrite(entry.wal.file.as_ref(), file.len, entry.at, batch)?;
        Ok(Some(FileName::Sealed(file.number)))
    }

    fn segment(&self, name: FileName) -> Option<(Arc<LocalLog>, Arc<Segment>)> {
        let FileName::Segment(id, base, _) = name else { return None };
        let log = self.logs.live(id)?;
        log.segment_at(base).map(|segment| (log, segment))
    }
}

/// `None` if these bytes are damaged in the bucket too.
fn unless_damaged<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    match read {
        Err(error) if RemoteError::is_damage(&error) || error.kind() == ErrorKind::InvalidData => Ok(None),
        read => read.map(Some),
    }
}

/// Writes a batch with the rest of its blocks up to `len`, because the system cannot write only a part of a bad block.
fn overwrite(file: &dyn DiskFile, len: u64, at: u64, batch: &[u8]) -> io::Result<()> {
    let (start, end) = (at - at % BLOCK as u64, at + batch.len() as u64);
    let mut before = vec![0; (at - start) as usize];
    let mut after = vec![0; len.min(end.next_multiple_of(BLOCK as u64)).saturating_sub(end) as usize];
    read_around_bad_blocks(file, &mut before, start)?;
    read_around_bad_blocks(file, &mut after, end)?;
    file.write_all_at(&[&before[..], batch, &after[..]].map(IoSlice::new), start)
}
