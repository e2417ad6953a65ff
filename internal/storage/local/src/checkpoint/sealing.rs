//! Seals the WAL files in which the flusher has left batches, so that a checkpoint can pass them.

use std::{collections::BTreeMap, io};

use ottla_storage::{IoPermission, Log};
use ottla_storage_files::sealed::{SealedBatch, SealedFile};

use super::writer::CheckpointWriter;
use crate::log::LocalLog;

impl CheckpointWriter {
    /// Moves all entries of the tails that lie in the files before `sequence` into a new directory.
    pub(super) fn seal_before(&self, sequence: u64, permission: Option<IoPermission>) -> io::Result<()> {
        if !self.queues.flush.needs_sealing(self.checkpoints.current().replay_from) {
            return Ok(());
        }
        let mut logs = self.logs.all();
        let mut files = BTreeMap::new();
        logs.retain(|log| !log.is_deleted() && log.view(|view| view.count_before(sequence) > 0));
        logs.sort_by_key(|log| log.id());
        for log in &logs {
            log.view(|view| {
                for entry in view.tail.range(..view.count_before(sequence)) {
                    files.insert(entry.wal.header.sequence, (entry.wal.number, entry.wal.header.file_len));
                }
            });
        }
        let Some(&directory) = files.keys().next() else { return Ok(()) };
        let files = Vec::from_iter(files.into_iter().map(|(sequence, (number, len))| SealedFile {
            sequence,
            number,
            len,
            directory,
        }));
        let sealed = self.files.sealed.permit(permission);
        let sealing = sealed.sealing.lock();
        sealed.add(&files, &mut logs.iter().flat_map(|log| batches_before(log, sequence)))?;
        for log in &logs {
            // Another thread may be flushing some of the batches. The directory then lists more than the log needs.
            log.state.seal(&log.write_lock(), sequence);
            self.queues.checkpoint.mark_changed(log);
        }
        drop(sealing);
        self.queues.flush.check_now();
        Ok(())
    }
}

fn batches_before(log: &LocalLog, sequence: u64) -> Vec<SealedBatch> {
    log.view(|view| {
        view.tail.range(..view.count_before(sequence)).map(|entry| entry.to_sealed(log.id())).collect()
    })
}
