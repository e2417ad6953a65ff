//! Removes the local files of closed segments that the bucket has. It makes no request.
//!
//! A `.txnindex` and a `.cleaned` stay. They are small, and each read needs them as a whole.

use std::{io, sync::Arc};

use ottla_storage::Log;
use ottla_storage_files::{disk::unless_missing, segment::Part};
use ottla_storage_state::catalog::{CatalogFile, FileName};

use super::{RemoteFiles, file::RemoteFile};
use crate::{
    log::LocalLog,
    segment::{Segment, SegmentFiles},
    work_queues::Removals,
};

impl RemoteFiles {
    /// Evicts these segments, up to the first one that no confirmed base has. Returns how many are remote now.
    /// Only the retention thread may call this, so that no segment is deleted meanwhile.
    pub(crate) fn evict(
        &self,
        files: &SegmentFiles,
        removals: &Removals,
        log: &Arc<LocalLog>,
        segments: &[Arc<Segment>],
    ) -> io::Result<usize> {
        let Some(_lease) = log.try_lease() else { return Ok(0) };
        let mut rows = Vec::new();
        let mut held = Vec::new();
        for segment in segments {
            // No index may be rebuilt meanwhile.
            let Some(names) = segment.hold_names() else { break };
            let Some(copied) = self.copied_files(files, log, segment)? else { break };
            rows.extend(copied);
            held.push(names);
        }
        if !rows.is_empty() && !self.catalog.set_remote(&Vec::from_iter(rows.iter().map(|row| row.id)))? {
            return Ok(0);
        }
        let evicted = Vec::from_iter(segments[..held.len()].iter().filter(|segment| !segment.is_remote()));
        let removed = evicted
            .iter()
            .zip(rows.chunks(Part::ALWAYS.len()))
            .map(|(segment, rows)| self.remove_local(files, removals, segment, rows));
        // The catalog has all of them as remote, so an error must not end the loop.
        let results = Vec::from_iter(removed);
        if log.is_deleted() {
            self.disk.remove_folder(Some(log.id()));
        }
        results.into_iter().collect::<io::Result<()>>().map(|()| held.len())
    }

    /// The rows of the files to remove. `None` unless the bucket has exactly these files.
    fn copied_files(
        &self,
        files: &SegmentFiles,
        log: &LocalLog,
        segment: &Arc<Segment>,
    ) -> io::Result<Option<Vec<CatalogFile>>> {
        let mut rows = Vec::new();
        let base = segment.base();
        if segment.is_remote() {
            return Ok(Some(rows));
        }
        // Recovery must find the active segment of the checkpoint on the disk.
        if !log.view(|view| view.end_of(segment).is_some() && Some(base) < view.checkpointed_segment) {
            return Ok(None);
        }
        for (part, len) in
            Part::ALWAYS.into_iter().zip([segment.len(), segment.index_len(), segment.time_index_len()])
        {
            let row = self.catalog.file(FileName::Segment(log.id(), base, part))?;
            match (row, unless_missing(files.of(segment, part))?) {
                (Some(row), Some(file))
                    if row.is_confirmed && row.len == len && row.is_start_of(file.as_ref())? =>
                {
                    rows.push(row)
                }
                _ => return Ok(None),
            }
        }
        Ok(Some(rows))
    }

    fn remove_local(
        &self,
        files: &SegmentFiles,
        removals: &Removals,
        segment: &Segment,
        rows: &[CatalogFile],
    ) -> io::Result<()> {
        // The file stays open, so that the remover decides when its space is freed.
        let _batches = files.of(segment, Part::Log);
        rows.iter().for_each(|row| self.disk.add(RemoteFile::new(row.clone(), Some(self.reads.clone()))));
        self.update(segment);
        let open = files.close(segment.log(), segment.base(), &Part::ALWAYS);
        for row in rows {
            unless_missing(self.disk.local.remove_file(&self.path(row.name)))?;
        }
        // Freeing shortens the files, so a power cut must not bring their names back.
        self.sync_folder(rows[0].name)?;
        removals.free(open.into_iter());
        Ok(())
    }
}
