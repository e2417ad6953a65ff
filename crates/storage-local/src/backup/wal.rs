//! Copies the write-ahead log up to its last complete record.

use std::{collections::BTreeMap, fs, io, path::Path, sync::Arc};

use ottla_storage::{Access, BLOCK, Disk, DiskFile, FileKind};

use super::{Backup, BackupError, error::failed, files::remove_all_files, names};
use crate::{
    checkpoint::{Checkpoint, LogCheckpoint},
    disk::RealDisk,
    recovery::KnownLogs,
    wal::{
        format::{AppendEntry, Entry, FileHeader},
        replay::{read_blocks, read_header, read_record},
        ring::{number_of, path},
    },
};

/// A file of the write-ahead log that was copied.
struct Copied {
    number: u64,
    header: FileHeader,
}

impl Backup<'_> {
    /// Copies the files that follow the checkpoint. Returns the checkpoint with the log starts and lengths of segments
    /// that they set. `None` if the broker reused one of the files meanwhile, or if a record names an unknown log.
    pub(super) fn copy_wal(
        &self,
        mut checkpoint: Checkpoint,
        known: &KnownLogs,
    ) -> Result<Option<Checkpoint>, BackupError> {
        let replay_from = checkpoint.replay_from;
        let (from, to) = (self.data.join("wal"), self.target.join("wal"));
        remove_all_files(&to)?;
        let files = in_use(&from)?;
        let first = (replay_from > 0 || !files.is_empty()).then_some(replay_from.max(1));
        // A broker that has never written a record has no file.
        let Some(mut sequence) = first else { return Ok(Some(checkpoint)) };
        let mut copied: Vec<Copied> = Vec::new();
        let mut lsn = None;
        loop {
            let files = in_use(&from)?;
            let Some((number, header)) = files.get(&sequence).copied() else {
                // Files are reused in any order. If a later one exists, this is a gap and not the end.
                if files.range(sequence..).next().is_some() {
                    return Ok(None);
                }
                break;
            };
            let mut next = *lsn.get_or_insert(header.first_lsn);
            if header.first_lsn > next {
                // After its end was read, the previous file got more records. Read it again.
                let Some(previous) = copied.pop() else { return Ok(None) };
                (sequence, lsn) = (previous.header.sequence, Some(previous.header.first_lsn));
                continue;
            }
            let source = path(&from, number);
            let bytes = open(&source)
                .and_then(|file| read_blocks(file.as_ref(), header.file_len.min(file.len()?)))
                .map_err(failed(&source))?;
            let mut end = BLOCK.min(bytes.len());
            while let Some(record) = read_record(&bytes[end..], &header, next) {
                for (entry, _) in &record.entries {
                    if !known.contains(entry.log()) {
                        return Ok(None);
                    }
                    let log = checkpoint.logs.entry(entry.log()).or_insert_with(LogCheckpoint::empty);
                    match *entry {
                        Entry::LogStart { offset, .. } => log.log_start = log.log_start.max(offset),
                        Entry::Append(AppendEntry { bypassed: Some(end), base_offset, count, .. }) => {
                            log.extend(end, base_offset.plus(count.into()));
                        }
                        Entry::Append(_) => {}
                    }
                }
                end += record.len;
                next += 1;
            }
            let copy = path(&to, number);
            fs::write(&copy, &bytes[..end]).map_err(failed(&copy))?;
            copied.push(Copied { number, header });
            (sequence, lsn) = (sequence + 1, Some(next));
        }
        // A file that was reused while it was read looks as if it ended early.
        let files = in_use(&from)?;
        let is_unchanged =
            |file: &Copied| files.get(&file.header.sequence) == Some(&(file.number, file.header));
        let is_whole = !copied.is_empty() && copied.iter().all(is_unchanged);
        Ok(is_whole.then_some(checkpoint))
    }
}

/// The files that have a valid header, by sequence.
fn in_use(dir: &Path) -> Result<BTreeMap<u64, (u64, FileHeader)>, BackupError> {
    let mut files = BTreeMap::new();
    for number in names(dir)?.iter().filter_map(|name| number_of(name)) {
        let path = path(dir, number);
        match open(&path).and_then(|file| read_header(file.as_ref())) {
            Ok(Ok(header)) => drop(files.insert(header.sequence, (number, header))),
            // It is a spare, or its header is being written.
            Ok(Err(_)) => {}
            // A large file is removed after its use.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(failed(&path)(error)),
        }
    }
    Ok(files)
}

/// Opens a file of the log past the page cache, like the broker, which never fills the cache with its writes.
fn open(path: &Path) -> io::Result<Arc<dyn DiskFile>> {
    match RealDisk::new(true).open(path, Access::Read, FileKind::Durable) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            RealDisk::new(false).open(path, Access::Read, FileKind::Cached)
        }
        opened => opened,
    }
}
