//! Heals missing and cut files before recovery reads them.

use std::{collections::BTreeSet, io, path::Path};

use ottla_records::{LogId, Offset};
use ottla_storage_files::{
    disk::RemoteError,
    repair_swap::Failure,
    sealed::SealedFile,
    segment::{Cleaned, Part, committed_base},
    wal::number_of,
};
use ottla_storage_state::catalog::{CatalogFile, FileName};

use crate::{
    bucket::RemoteFiles,
    log::LogView,
    segment::{SegmentFiles, paths_after_swap},
};

impl RemoteFiles {
    /// Lets `wal/` have exactly the sealed files of the checkpoint, before recovery reads it.
    pub(crate) fn prepare_wal(&self, files: &SegmentFiles, sealed: &[SealedFile]) -> Result<(), Failure> {
        let dir = files.sealed.dir();
        let numbers = BTreeSet::from_iter(sealed.iter().map(|file| file.number));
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
        let disk = files.disk().as_ref();
        let dir = files.dir(id);
        let mut short = Vec::new();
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
            let what =
                format!("it is missing or truncated, and the bucket with its backup is unavailable: {why}");
            return Err((self.path(name), io::Error::other(what)));
        }
        // No condition: recovery or the scrubber reports the damage.
        tracing::warn!("cannot heal {name} from the bucket: {error}");
        Ok(())
    }
}
