//! Lists the batches of sealed files from their records. Memory holds one file and a bounded part of the list, so a long list
//! takes several passes.

use std::{
    io::{self, ErrorKind},
    iter,
};

use ottla_records::{LogId, Offset, TimestampMs};
use ottla_storage::BLOCK;
use ottla_storage_files::{
    disk::{is_bad_block, read_around_bad_blocks},
    sealed::{Directory, SealedBatch, SealedFile, files_from},
    wal::{Entry, FileHeader, MAX_RECORD_LEN, salvage_records},
};

use super::{FileName, SealedFiles};

/// A pass lists this many batches.
const PASS_BATCHES: usize = 1 << 15;

/// Fills an empty directory. Returns `false` if one of its files is missing or cut, or has bad blocks.
pub(super) fn write_listing(sealed: &SealedFiles, directory: &Directory) -> io::Result<bool> {
    let mut scan = SealedScan { sealed, directory: directory.number, after: None, is_complete: true };
    let mut has_more = true;
    let mut result = Ok(());
    let passes = iter::from_fn(|| {
        let batches = has_more.then(|| scan.pass())?.map_err(|error| result = Err(error)).unwrap_or_default();
        has_more = batches.len() == PASS_BATCHES;
        Some(batches)
    });
    directory.write(&mut passes.flatten())?;
    result.map(|()| scan.is_complete)
}

struct SealedScan<'a> {
    sealed: &'a SealedFiles,
    directory: u64,
    /// The last batch of the previous pass.
    after: Option<(LogId, Offset)>,
    is_complete: bool,
}

impl SealedScan<'_> {
    fn pass(&mut self) -> io::Result<Vec<SealedBatch>> {
        let files = self.sealed.list();
        let directory = self.directory;
        let mut batches = Vec::new();
        let key = |batch: &SealedBatch| (batch.log, batch.base);
        for file in files_from(&files, directory).iter().take_while(|file| file.directory == directory) {
            add_batches(file, &self.read(file)?, &mut batches);
            batches.retain(|batch| Some(key(batch)) > self.after);
            batches.sort_by_key(key);
            batches.truncate(PASS_BATCHES);
        }
        self.after = batches.last().map(key);
        Ok(batches)
    }

    /// Lost bytes read as zeros.
    fn read(&mut self, file: &SealedFile) -> io::Result<Vec<u8>> {
        let opened = match self.sealed.open(FileName::Wal(file.number)) {
            Err(error) if error.kind() == ErrorKind::NotFound || is_bad_block(&error) => {
                self.is_complete = false;
                return Ok(Vec::new());
            }
            opened => opened?,
        };
        let mut bytes = vec![0; (file.len.min(opened.len()?) as usize).min(BLOCK + MAX_RECORD_LEN)];
        self.is_complete &= match opened.read_at(&mut bytes, 0) {
            Ok(read) => read as u64 == file.len,
            Err(_) => read_around_bad_blocks(opened.as_ref(), &mut bytes, 0).map(|_| false)?,
        };
        Ok(bytes)
    }
}

fn add_batches(file: &SealedFile, bytes: &[u8], batches: &mut Vec<SealedBatch>) {
    let Some((first, rest)) = bytes.split_at_checked(BLOCK) else { return };
    let header = FileHeader::decode(first).ok().or_else(|| FileHeader::from_first_record(rest, file.len));
    let Some(header) = header.filter(|header| header.sequence == file.sequence) else { return };
    let mut certain = batches.len();
    salvage_records(bytes, &header, |record_at, _, entries| {
        let before = batches.len();
        let mut is_intact = true;
        for (entry, batch) in entries {
            let Entry::Append(append) = entry else { continue };
            is_intact &= batch.is_some();
            batches.extend(append.bypassed.is_none().then(|| SealedBatch {
                log: append.log,
                base: append.base_offset,
                next: Offset(append.base_offset.0.saturating_add(append.count.into())),
                epoch: append.epoch,
                max_timestamp: batch.map_or(TimestampMs::NONE, |batch| batch.max_timestamp),
                file: file.sequence,
                at: record_at as u32 + append.position,
                len: append.len,
                crc: append.crc,
            }));
        }
        certain = if is_intact { batches.len() } else { before };
    });
    // The last record may be torn. Other batches in the next file then have its offsets.
    batches.truncate(certain);
}
