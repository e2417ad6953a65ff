//! Brings the catalog up to one snapshot.

use std::{
    collections::{HashMap, HashSet},
    io, mem,
};

use ottla_records::{LogId, Offset};
use ottla_storage_files::segment::Part;
use ottla_storage_local::{
    capture::files::{FileError, FileGroup, FileReader, Files, IfUnhealed, LocalFile, Snapshot},
    catalog::{CatalogChange, CatalogFile, FileId, FileName},
};

use super::{
    healing::heal,
    packer::{Packer, PiecesError},
    repack::join_last_pieces,
};

/// The groups whose files this run has compared with their copies. Each has the digest of its files if the catalog has exactly those.
pub(super) type ComparedGroups = HashMap<Option<LogId>, Option<u64>>;

pub(super) struct Passes<'a> {
    pub(super) packer: Packer<'a>,
    pub(super) files: &'a Files,
    pub(super) compared: &'a mut ComparedGroups,
    pub(super) last_id: &'a mut u64,
    /// The files that the last pass has left out because of damage.
    pub(super) damaged: Vec<FileName>,
    /// The files whose damaged batches the bucket lacks too, or that were given up. They are uploaded as they are.
    pub(super) beyond_healing: HashSet<FileName>,
}

impl Passes<'_> {
    /// Removes the unchanged groups from a snapshot. Returns about how many bytes of the others are not copied.
    pub(super) fn select(&self, snapshot: &mut Snapshot) -> io::Result<u64> {
        let mut bytes = 0;
        for group in mem::take(&mut snapshot.groups) {
            let files = group.files()?;
            if self.compared.get(&group.log()) != Some(&Some(LocalFile::digest(&files))) {
                let copies = self.copies(group.log())?;
                bytes += files.iter().map(|file| file.uncopied_bytes(copies.get(&file.name))).sum::<u64>();
                snapshot.groups.push(group);
            }
        }
        Ok(bytes)
    }

    /// Copies the groups of a snapshot. Returns `false` if some records have moved to files that it lacks, or need healing.
    pub(super) fn copy(&mut self, snapshot: &mut Snapshot) -> Result<bool, PiecesError> {
        let mut is_complete = true;
        let mut copied = Vec::new();
        for group in snapshot.groups.drain(..) {
            let damaged_before = self.damaged.len();
            // The copies of sealed files must stay until the segments have their batches intact.
            if group.log().is_none() && damaged_before > 0 {
                continue;
            }
            let files = group.files()?;
            let was_compared = self.compared.get_mut(&group.log()).map(Option::take).is_some();
            let mut copies = self.copies(group.log())?;
            let mut digest = Some(LocalFile::digest(&files));
            let erased_from = first_erased(&copies, &files);
            for file in &files {
                let copy = copies.remove(&file.name);
                if copy.as_ref().is_some_and(|copy| file.is_copied(copy, was_compared)) {
                    continue;
                }
                match self.copy_file(&group, file, copy.as_ref(), was_compared)? {
                    Ok(()) => {}
                    Err(FileError::Deleted) => digest = None,
                    Err(FileError::Moved) => (digest, is_complete) = (None, false),
                    Err(FileError::Damaged) => {
                        self.damaged.push(file.name);
                        // Sealed files cannot be verified without their directory.
                        if matches!(file.name, FileName::Directory(_)) {
                            break;
                        }
                    }
                    Err(FileError::Io(error)) => {
                        return Err(io::Error::other(format!("{}: {error}", file.name)).into());
                    }
                }
            }
            if self.damaged.len() == damaged_before {
                self.remove(copies, &files, erased_from)?;
                copied.push((group.log(), digest));
            }
        }
        for log in self.packer.catalog.logs()?.into_iter().filter(|log| !snapshot.ends.contains_key(log)) {
            self.remove(self.copies(Some(log))?, &[], Offset::ZERO)?;
        }
        self.packer.record()?;
        self.compared.extend(copied);
        self.compared.retain(|log, _| log.is_none_or(|log| snapshot.ends.contains_key(&log)));
        Ok(is_complete && self.damaged.is_empty())
    }

    /// Heals the files that the last pass has left out. `given_up` gets the first loss that this accepts.
    pub(super) fn heal(
        &mut self,
        if_unhealed: IfUnhealed,
        given_up: &mut Option<String>,
    ) -> Result<(), PiecesError> {
        let damaged = mem::take(&mut self.damaged);
        if damaged.is_empty() {
            return Ok(());
        }
        let healed = heal(self.packer.bucket, self.files, &damaged, if_unhealed)?;
        *given_up = given_up.take().or(healed.given_up);
        if !healed.has_changes || if_unhealed == IfUnhealed::GiveUp {
            self.beyond_healing.extend(&damaged);
        }
        Ok(())
    }

    /// The inner error concerns only this file.
    fn copy_file(
        &mut self,
        group: &FileGroup,
        file: &LocalFile,
        earlier: Option<&CatalogFile>,
        was_compared: bool,
    ) -> Result<Result<(), FileError>, PiecesError> {
        self.check_running()?;
        let new_id = FileId(*self.last_id + 1);
        let takes_damage = self.beyond_healing.contains(&file.name);
        let check = |reader: &FileReader<'_>| if takes_damage { Ok(()) } else { reader.check_intact() };
        let opened = FileReader::open(group, file, earlier, new_id, was_compared);
        let mut reader = match opened.and_then(|reader| check(&reader).map(|()| reader)) {
            Ok(reader) => reader,
            Err(error) => return Ok(Err(error)),
        };
        if reader.copy.id == new_id {
            *self.last_id += 1;
            if let Some(&CatalogFile { id, is_remote, .. }) = earlier {
                self.packer.change(CatalogChange::Erased(id))?;
                self.packer.change(if is_remote {
                    CatalogChange::Removed(id)
                } else {
                    CatalogChange::Replaced(id)
                })?;
            }
            if reader.rest() == 0 {
                self.packer.change(CatalogChange::File(reader.copy.clone()))?;
            }
        } else if reader.rest() > 0 {
            join_last_pieces(&mut self.packer, self.files, &reader.copy)?;
        }
        while reader.rest() > 0 {
            let position = reader.copy.len;
            match reader.read(self.packer.piece_bytes()).and_then(|bytes| check(&reader).map(|()| bytes)) {
                Ok(bytes) => self.packer.add_piece(reader.copy.id, position, bytes)?,
                Err(error) => return Ok(Err(error)),
            }
            self.packer.change(CatalogChange::File(reader.copy.clone()))?;
        }
        Ok(Ok(()))
    }

    /// Ends copies that are not among the `files` of their group. Only damage takes the `.cleaned` from a segment, so that stays.
    fn remove(
        &mut self,
        copies: HashMap<FileName, CatalogFile>,
        files: &[LocalFile],
        erased_from: Offset,
    ) -> Result<(), PiecesError> {
        let names = HashSet::<FileName>::from_iter(files.iter().map(|file| file.name));
        let stays = |name| matches!(name, FileName::Segment(log, base, Part::Cleaned) if names.contains(&FileName::Segment(log, base, Part::Log)));
        for copy in copies.values().filter(|it| !stays(it.name)) {
            if segment_base(copy.name) >= Some(erased_from) {
                self.packer.change(CatalogChange::Erased(copy.id))?;
            }
            self.packer.change(CatalogChange::Removed(copy.id))?;
        }
        Ok(())
    }

    fn copies(&self, log: Option<LogId>) -> io::Result<HashMap<FileName, CatalogFile>> {
        self.check_running()?;
        Ok(self.packer.catalog.files_of(log)?.into_iter().map(|file| (file.name, file)).collect())
    }

    fn check_running(&self) -> io::Result<()> {
        if self.files.is_stopped() { Err(io::Error::other("the broker is stopping")) } else { Ok(()) }
    }
}

/// The segments before this offset have left the start of their log one by one, so their shared objects can wait for other pieces
/// to expire. A later segment disappears only through a rewrite, or with all records of its log. That may be a day after the deletion.
fn first_erased(copies: &HashMap<FileName, CatalogFile>, files: &[LocalFile]) -> Offset {
    let first_kept = files.iter().filter_map(|file| segment_base(file.name)).min();
    let last_copied = copies.keys().copied().filter_map(segment_base).max();
    first_kept.min(last_copied).unwrap_or(Offset::ZERO)
}

fn segment_base(name: FileName) -> Option<Offset> {
    if let FileName::Segment(_, base, _) = name { Some(base) } else { None }
}
