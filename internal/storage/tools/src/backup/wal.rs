//! Copies the write-ahead log up to an end that fits a snapshot of the state database.
//!
//! The end is read after the snapshot began, so the log has everything that the database refers to. But the log must
//! not be ahead in transactions. A later marker would lack its decision and its offsets. The first batch of a later
//! transaction would get the decision of the previous one, if both have the same epoch. So the snapshot is taken between
//! two reads of the end, and is taken again until no transaction began or ended in between.

use std::{
    collections::HashSet,
    fs::File,
    io::{self, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use ottla_lean::SortedMap;
use ottla_records::{BatchHeader, LogId, ProducerId};
use ottla_storage::{Access, BLOCK, Disk, DiskFile, FileKind};
use ottla_storage_local::{
    RealDisk,
    formats::{
        checkpoint::{Checkpoint, LogCheckpoint},
        wal::{
            AppendEntry, Entry, FileHeader, LONGEST_FILE, RecordHeader, find_later, number_of, path,
            read_aligned, read_blocks, read_header, read_record,
        },
        watermark::WAL_MARK,
    },
};

use super::{
    Backup, BackupError,
    error::{Finding, failed},
    files::remove_all_files,
    names,
};

/// How many snapshots one attempt may discard because of transactions.
const SNAPSHOTS: u32 = 5000;
/// The most bytes to read at a time, unless a record is longer.
const STEP: usize = 4 << 20;

/// The summary of the copied records.
pub(super) struct CopiedWal {
    /// The checkpoint, with the log starts and the lengths of segments that the records set.
    pub(super) checkpoint: Checkpoint,
    /// The logs that the records name.
    pub(super) logs: HashSet<LogId>,
    /// The number after that of the last record; 0 if there is no file.
    pub(super) end: u64,
    /// The producers that have written a transactional batch since their last marker.
    writing: HashSet<ProducerId>,
    /// How many batches began or ended a transaction.
    boundaries: u64,
}

impl Backup<'_> {
    /// Copies the files that follow the checkpoint. The copy fits the state database at the last call of `snapshot`.
    /// `None` if the broker reused a file too early, or if no snapshot fitted.
    pub(super) fn copy_wal(
        &mut self,
        checkpoint: Checkpoint,
        mut snapshot: impl FnMut() -> Result<(), BackupError>,
    ) -> Result<Option<CopiedWal>, BackupError> {
        let (from, to) = (&self.data.join("wal"), &self.target.join("wal"));
        let mark = self.read_mark(WAL_MARK)?;
        remove_all_files(to)?;
        let (replay_from, has_crashed) = (checkpoint.replay_from, !checkpoint.clean && !self.is_in_use);
        let mut wal =
            CopiedWal { checkpoint, logs: HashSet::new(), end: 0, writing: HashSet::new(), boundaries: 0 };
        snapshot()?;
        let mut files = in_use(from)?;
        // A broker that has never written a record has no file.
        if replay_from == 0 && files.is_empty() && mark <= 1 {
            return Ok(Some(wal));
        }
        let (mut sequence, mut lsn, mut discarded) = (replay_from.max(1), None, 0);
        // Files are reused in any order. If a later one exists, a missing file is a gap and not the end.
        while let Some(&(number, header)) = files.get(&sequence)
            && lsn.is_none_or(|lsn| lsn == header.first_lsn)
            && let Some(mut file) = FileCopy::begin(path(from, number), path(to, number), header)?
        {
            sequence += 1;
            file.follow(&mut wal)?;
            if files.range(sequence..).next().is_none() {
                loop {
                    let before = wal.boundaries;
                    snapshot()?;
                    file.follow(&mut wal)?;
                    if wal.boundaries == before {
                        break;
                    }
                    discarded += 1;
                    if discarded == SNAPSHOTS {
                        return Ok(None);
                    }
                }
                files = in_use(from)?;
                if files.range(sequence..).next().is_none() {
                    // A power cut leaves gaps in a buffered file, and a start ends at the first one too.
                    if !(header.is_buffered && has_crashed) {
                        file.check_end()?;
                    }
                    if file.lsn < mark {
                        let what = format!("record {} was durable, but is damaged or missing", file.lsn);
                        return self.suspect(Finding::new(&file.from, Some(file.at), &what), replay_from);
                    }
                    wal.end = file.lsn;
                    return Ok(file.is_unchanged()?.then_some(wal));
                }
                // It may have got more records before the next file began.
                file.follow(&mut wal)?;
            }
            if files.get(&sequence).is_some_and(|(_, next)| next.first_lsn != file.lsn) {
                file.check_next_record()?;
            }
            lsn = Some(file.lsn);
        }
        let what = format!("the file with sequence {sequence} is missing or its header is damaged");
        self.suspect(Finding::new(from, None, &what), replay_from)
    }
}

impl CopiedWal {
    fn add(&mut self, entry: &Entry, batch: Option<&BatchHeader>) {
        self.logs.insert(entry.log());
        let log = self.checkpoint.logs.entry(entry.log()).or_insert_with(LogCheckpoint::empty);
        match *entry {
            Entry::LogStart { offset, .. } => log.log_start = log.log_start.max(offset),
            Entry::Append(AppendEntry { bypassed: Some(end), base_offset, count, .. }) => {
                log.extend(end, base_offset.plus(count.into()));
            }
            Entry::Append(_) => {}
        }
        let Some(batch) = batch.filter(|batch| batch.is_transactional()) else { return };
        if batch.is_control() {
            self.writing.remove(&batch.producer_id);
        }
        self.boundaries += u64::from(batch.is_control() || self.writing.insert(batch.producer_id));
    }
}

/// The copy of a file that may still grow.
struct FileCopy {
    from: PathBuf,
    to: PathBuf,
    source: Arc<dyn DiskFile>,
    copy: File,
    header: FileHeader,
    /// The position of the next record.
    at: u64,
    /// The number of the next record.
    lsn: u64,
}

impl FileCopy {
    /// Writes the header. `None` if the broker has removed the file.
    fn begin(from: PathBuf, to: PathBuf, header: FileHeader) -> Result<Option<Self>, BackupError> {
        let source = match open(&from) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(failed(&from))?,
        };
        // The broker may have reused a file that is already copied.
        let mut copy = match File::create_new(&to) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(None),
            created => created.map_err(failed(&to))?,
        };
        let mut block = [0; BLOCK];
        header.encode(&mut block);
        copy.write_all(&block).map_err(failed(&to))?;
        Ok(Some(Self { from, to, source, copy, header, at: BLOCK as u64, lsn: header.first_lsn }))
    }

    /// Copies the new complete records. If there are none, this reads a single block.
    fn follow(&mut self, wal: &mut CopiedWal) -> Result<(), BackupError> {
        let mut len = BLOCK;
        loop {
            let bytes = read_aligned(self.source.as_ref(), self.at, len).map_err(failed(&self.from))?;
            let read = bytes.len();
            let mut end = 0;
            while let Some(record) = read_record(&bytes[end..read], &self.header, self.lsn) {
                record.entries.iter().for_each(|(entry, batch)| wal.add(entry, batch.as_ref()));
                end += record.len;
                self.lsn += 1;
            }
            self.copy.write_all(&bytes[..end]).map_err(failed(&self.to))?;
            self.at += end as u64;
            let next = RecordHeader::peek(&bytes[end..read]).filter(|next| next.lsn == self.lsn);
            let needed = next.map_or(BLOCK, |next| next.len as usize);
            if read < len || end + needed <= read {
                return Ok(());
            }
            len = (len * 8).min(STEP).max(needed + BLOCK);
        }
    }

    /// Checks that the copy has not ended at a damaged record. Only the last record can be incomplete.
    fn check_end(&self) -> Result<(), BackupError> {
        match find_later(&self.read()?, self.at as usize, &self.header, self.lsn) {
            Some(_) => self.check_next_record(),
            None => Ok(()),
        }
    }

    /// Checks the record after the copied ones, which must be complete because a later one exists.
    fn check_next_record(&self) -> Result<(), BackupError> {
        let bytes = self.read()?;
        let rest = bytes.get(self.at as usize..).unwrap_or_default();
        if read_record(rest, &self.header, self.lsn).is_none() && self.is_unchanged()? {
            let what = format!("record {} is damaged, but later ones exist", self.lsn);
            return Err(Finding::new(&self.from, Some(self.at), &what).into());
        }
        Ok(())
    }

    fn read(&self) -> Result<Bytes, BackupError> {
        let len = self.source.len().map_err(failed(&self.from))?;
        read_blocks(self.source.as_ref(), len.min(LONGEST_FILE)).map_err(failed(&self.from))
    }

    /// Whether the broker has not reused the file yet. A reused file looks as if it ended early.
    fn is_unchanged(&self) -> Result<bool, BackupError> {
        Ok(read_header(self.source.as_ref()).map_err(failed(&self.from))? == Ok(self.header))
    }
}

/// The files that have a valid header, by sequence.
fn in_use(dir: &Path) -> Result<SortedMap<u64, (u64, FileHeader)>, BackupError> {
    let mut files = SortedMap::new();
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
    RealDisk::new(true).open(path, Access::Read, FileKind::Durable)
}
