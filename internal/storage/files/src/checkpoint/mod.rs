//! The checkpoint: the state that recovery needs besides the WAL, in one file.
//!
//! `docs/internals/formats/checkpoint.md` describes the layout. A file holds frames. The first frame is the base, which
//! holds the whole state. Each later frame is an increment, which holds what has changed. Only whole frames
//! count. The last one may be torn by a crash; nothing relied on it, because WAL files are freed only after
//! their frame is durable. When the increments have grown larger than the base, a new file begins with a new
//! base.
//!
//! [`Checkpoints`] does the I/O, and `format` encodes and decodes.

mod content;
mod error;
mod format;
mod transactions;

use std::{
    io::{self, IoSlice},
    mem,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::BytesMut;
use ottla_storage::{Access, Disk, DiskFile, FileKind};

use self::{content::LeaderEpochOrZero, format::FILE_HEADER};
pub use self::{
    content::{Checkpoint, Increment, LogCheckpoint},
    error::CheckpointError,
    format::{decode_frames, encode_frame, encode_header, salvage_frames},
    transactions::LogTransactions,
};
use crate::{
    disk::{UncachedFile, create_anew, is_full, read_file, rewrite_range},
    watermark::{CHECKPOINT_MARK, Watermark, unless_full},
};

/// Increments may always reach this many bytes before a new base is written.
const MIN_INCREMENTS: u64 = 1 << 20;

/// The checkpoint file and its content.
#[derive(Debug)]
pub struct Checkpoints {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    current: Checkpoint,
    unreadable_frame: Option<(PathBuf, usize)>,
    /// Where the last increment lies in the file found at the start; empty if that file holds only a base.
    last_increment: Range<u64>,
    /// The end of the file found at the start, and the number of its next frame. `None` once a newer file has
    /// replaced it.
    found_end: Option<(u64, u64)>,
    /// Whether an earlier version has written the file found at the start.
    found_older_format: bool,
    /// The file that increments are appended to.
    file: Option<Open>,
    next_number: u64,
}

#[derive(Debug)]
struct Open {
    file: Arc<dyn DiskFile>,
    len: u64,
    base_len: u64,
    next_frame: u64,
}

impl Checkpoints {
    /// Reads the newest checkpoint in `dir`; an empty one if there is none.
    pub fn load(disk: Arc<dyn Disk>, dir: PathBuf) -> Result<Self, CheckpointError> {
        let io = |path: &Path| {
            let path = path.to_path_buf();
            move |error| CheckpointError::Io { path, error }
        };
        let mark = dir.with_file_name(CHECKPOINT_MARK);
        let durable = Watermark::read(disk.as_ref(), &mark).map_err(io(&mark))?.unwrap_or(0);
        let names = disk.list(&dir).map_err(io(&dir))?;
        let newest = names.iter().filter_map(|name| number_of(name)).max();
        // The WAL shows whether lost increments matter. But only a new file lists the logs of an import.
        if newest.unwrap_or(0) < durable {
            return Err(CheckpointError::Damaged {
                path: path(&dir, durable),
                at: 0,
                what: "it is missing, but checkpoint.mark names it",
            });
        }
        let mut loaded = Self {
            disk,
            dir,
            current: Checkpoint::default(),
            unreadable_frame: None,
            last_increment: 0..0,
            found_end: None,
            found_older_format: false,
            file: None,
            next_number: newest.map_or(1, |number| number + 1),
        };
        let Some(number) = newest else { return Ok(loaded) };
        let path = path(&loaded.dir, number);
        let bytes = read_file(loaded.disk.as_ref(), &path).map_err(io(&path))?;
        let mut last = 0;
        let mut frames = 0;
        let end = decode_frames(&bytes, &path, |at, frame| {
            last = at;
            frames += 1;
            loaded.current.apply(frame);
        })?;
        if last > FILE_HEADER {
            loaded.last_increment = last as u64..end as u64;
        }
        loaded.found_end = Some((end as u64, frames));
        loaded.found_older_format = !format::is_current_format(&bytes);
        loaded.unreadable_frame = (end < bytes.len()).then_some((path, end));
        Ok(loaded)
    }

    /// The path of the file found at the start and the position of its last frame, if that frame is
    /// unreadable. Either a crash interrupted its write, or it is damaged.
    pub fn unreadable_frame(&self) -> Option<(&Path, usize)> {
        self.unreadable_frame.as_ref().map(|(path, at)| (path.as_path(), *at))
    }

    /// Makes the file found at the start durable, with its directory entry. Rewrites its last increment,
    /// because the sync of it may have failed. The base needs no rewrite: it was synced before the file got
    /// its name.
    ///
    /// # Errors
    /// The path that failed, and the cause.
    pub fn make_found_durable(&self) -> Result<(), (PathBuf, io::Error)> {
        if let Some(newest) = self.next_number.checked_sub(1).filter(|number| *number > 0) {
            let path = path(&self.dir, newest);
            let file = self.disk.open(&path, Access::Write, FileKind::Cached);
            let durable = file.and_then(|file| {
                rewrite_range(file.as_ref(), self.last_increment.clone())?;
                Ok(file.sync()?)
            });
            durable.map_err(|error| (path, error))?;
        }
        self.disk.sync_dir(&self.dir).map_err(|error| (self.dir.clone(), error.into()))
    }

    /// Whether the data directory had no checkpoint, which means that it is new.
    pub fn is_new(&self) -> bool {
        self.next_number == 1
    }

    /// The current content.
    pub fn current(&self) -> &Checkpoint {
        &self.current
    }

    /// The file of the last write and its length, unless that write has failed.
    pub fn file(&self) -> Option<(Arc<dyn DiskFile>, u64)> {
        self.file.as_ref().map(|open| (open.file.clone(), open.len))
    }

    /// Records that a new run of the broker has begun, in `epoch`. From here on, [`current`](Self::current)
    /// holds no producers.
    ///
    /// This writes a new file. With many logs and producers that may need more space than a full disk has.
    /// Then an increment is appended to the file of the previous run instead.
    pub fn begin_incarnation(&mut self, epoch: LeaderEpochOrZero) -> io::Result<()> {
        // The write puts the logs back, even if it fails.
        let changed = mem::take(&mut self.current.logs).into_iter().collect();
        match self.write(Increment { epoch, clean: false, changed, ..self.current.to_increment() }) {
            Err(error) if is_full(&error) => self.append_to_found(error),
            written => written,
        }
    }

    /// Appends an increment to the file found at the start. It needs no logs: the file already lists them.
    fn append_to_found(&mut self, no_space: io::Error) -> io::Result<()> {
        let Some((end, next_frame)) = self.found_end else { return Err(no_space) };
        let file = self.disk.open(&path(&self.dir, self.next_number - 1), Access::Write, FileKind::Cached)?;
        // Removes a torn frame after the end, if there is one.
        file.set_len(end)?;
        self.file = Some(Open { file, len: end, base_len: end, next_frame });
        let Checkpoint { replay_from, epoch, clean, .. } = self.current;
        self.write(Increment {
            replay_from,
            epoch,
            clean,
            sealed: self.current.sealed.clone(),
            ..Increment::default()
        })
    }

    /// Lets the next increment begin a new file, if a full disk has made the start continue one of an earlier version.
    pub fn leave_older_format(&mut self) {
        self.file.take_if(|_| self.found_older_format && self.found_end.is_some());
    }

    /// Whether the next increment begins a new file. This is so for the first increment, after an error, and
    /// when the increments have grown larger than the base.
    pub fn begins_file(&self) -> bool {
        let grown = |open: &Open| open.len - open.base_len > open.base_len.max(MIN_INCREMENTS);
        self.file.as_ref().is_none_or(grown)
    }

    /// Reads the file from the disk again. If it is damaged, returns the cause, and the next increment begins a new file.
    pub fn verify(&mut self) -> Result<(), String> {
        let Some(open) = self.file.take() else { return Ok(()) };
        let path = path(&self.dir, self.next_number - 1);
        let mut bytes = vec![0; open.len as usize];
        let file = UncachedFile::open(self.disk.as_ref(), &path, Box::new(|_| Ok(())));
        let read = file.and_then(|file| file.read_at(&mut bytes, 0));
        let read = read.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        if decode_frames(&bytes[..read], &path, |_, _| {}).ok() != Some(bytes.len()) {
            return Err(format!("{} is damaged", path.display()));
        }
        self.file = Some(open);
        Ok(())
    }

    /// Makes an increment durable. An increment that begins a file must list every log.
    pub fn write(&mut self, increment: Increment) -> io::Result<()> {
        self.try_write(increment).inspect_err(|_| self.file = None)
    }

    fn try_write(&mut self, mut increment: Increment) -> io::Result<()> {
        if self.begins_file() {
            self.file = None;
        }
        let mut bytes = BytesMut::new();
        if self.file.is_none() {
            encode_header(&mut bytes);
        }
        let number = self.file.as_ref().map_or(0, |open| open.next_frame);
        encode_frame(number, &increment, &mut bytes);
        increment.changed.iter_mut().for_each(|(_, log)| log.producers = Vec::new());
        self.current.apply(increment);
        let Some(open) = &mut self.file else { return self.begin_file(&bytes) };
        open.file.write_all_at(&[IoSlice::new(&bytes)], open.len)?;
        open.file.sync()?;
        open.len += bytes.len() as u64;
        open.next_frame += 1;
        Ok(())
    }

    /// Writes a new file and then removes the old ones.
    fn begin_file(&mut self, bytes: &[u8]) -> io::Result<()> {
        let number = self.next_number;
        let path = path(&self.dir, number);
        let unfinished = path.with_extension("tmp");
        let file = create_anew(self.disk.as_ref(), &unfinished)?;
        let written = file.write_all_at(&[IoSlice::new(bytes)], 0).and_then(|()| Ok(file.sync()?));
        if let Err(error) = written.and_then(|()| self.disk.rename(&unfinished, &path)) {
            // Frees the space for other writes. If this fails, the next attempt removes the file.
            let _ = self.disk.remove_file(&unfinished);
            return Err(error);
        }
        self.found_end = None;
        self.disk.sync_dir(&self.dir)?;
        let len = bytes.len() as u64;
        self.file = Some(Open { file, len, base_len: len, next_frame: 1 });
        self.next_number += 1;
        self.remove_older(number)?;
        let mark = Watermark::open(self.disk.as_ref(), &self.dir.with_file_name(CHECKPOINT_MARK));
        unless_full(mark.and_then(|mark| mark.write(number))).map(drop)
    }

    fn remove_older(&self, number: u64) -> io::Result<()> {
        for name in self.disk.list(&self.dir)? {
            if number_of(&name).is_some_and(|older| older < number) {
                self.disk.remove_file(&self.dir.join(name))?;
            }
        }
        Ok(())
    }
}

/// The path of the checkpoint with this number.
pub fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:010}.checkpoint"))
}

/// Parses the number of a checkpoint from its file name.
pub fn number_of(name: &Path) -> Option<u64> {
    let number = name.to_str()?.strip_suffix(".checkpoint")?;
    (number.len() == 10).then(|| number.parse().ok())?
}

#[cfg(test)]
mod tests {
    use ottla_records::{LeaderEpoch, LogId, Offset, ProducerEpoch, ProducerId, TimestampMs};
    use ottla_storage::ProducerEntry;
    use ottla_testing_internal::{FailingDisk, Failure, SimDisk};

    use super::*;

    /// A start must not need space for a second full file: with 200,000 producers that exceeds the reserve,
    /// and the broker could not start.
    #[test]
    fn a_start_on_a_full_disk_goes_on_with_the_old_file() {
        let dir = Path::new("/checkpoint");
        let disk = SimDisk::recording(Path::new("/"));
        disk.create_dir(dir).unwrap();
        let producer = ProducerEntry {
            producer_id: ProducerId(9),
            producer_epoch: ProducerEpoch(1),
            last_timestamp: TimestampMs(5),
            batches: Vec::new(),
        };
        let log = LogCheckpoint {
            transactions: LogCheckpoint::empty().transactions,
            log_start: Offset(1),
            flushed_end: Offset(2),
            active: None,
            unsorted: None,
            epochs: vec![(LeaderEpoch(1), Offset(0))],
            state_end: Offset(2),
            producers: vec![producer],
        };
        let changed = vec![(LogId(1), log)];
        let mut checkpoints = Checkpoints::load(Arc::new(disk.clone()), dir.into()).unwrap();
        checkpoints
            .write(Increment { replay_from: 5, clean: true, changed, ..Increment::default() })
            .unwrap();
        let image = disk.image();
        let expected = checkpoints.current().clone();
        let mut went_on = 0;
        for at in 0.. {
            let disk: Arc<dyn Disk> = Arc::new(SimDisk::from_image(image.clone()));
            let failing = FailingDisk::new(disk.clone(), Failure::Full(1), at);
            let mut checkpoints = Checkpoints::load(Arc::new(failing.clone()), dir.into()).unwrap();
            let found = checkpoints.current().clone();
            assert_eq!(found.logs[&LogId(1)].producers.len(), 1);
            checkpoints.begin_incarnation(7).unwrap();
            let is_met = failing.has_failed();
            went_on += usize::from(is_met);
            failing.mend();
            let left = Checkpoints::load(disk.clone(), dir.into()).unwrap();
            assert_eq!(left.current(), &Checkpoint { epoch: 7, clean: false, ..found }, "operation {at}");
            assert_eq!(disk.list(dir).unwrap().len(), 1, "operation {at} left an unfinished file");
            checkpoints.write(Increment { replay_from: 6, ..Increment::default() }).unwrap();
            let left = Checkpoints::load(disk, dir.into()).unwrap();
            assert_eq!(left.current().replay_from, 6);
            assert!(left.current().logs.keys().eq(expected.logs.keys()));
            if !is_met {
                break;
            }
        }
        assert!(went_on > 1, "{went_on} starts met a full disk");
    }

    /// After a failed sync, the last increment may exist in memory only, and a later sync does not write it.
    #[test]
    fn an_increment_that_never_reached_the_disk_is_written_again() {
        let dir = Path::new("/checkpoint");
        let disk = SimDisk::recording(Path::new("/"));
        disk.create_dir(dir).unwrap();
        let mut checkpoints = Checkpoints::load(Arc::new(disk.clone()), dir.into()).unwrap();
        checkpoints.write(Increment { replay_from: 5, ..Increment::default() }).unwrap();
        let mut on_disk = disk.image();
        checkpoints.write(Increment { replay_from: 6, ..Increment::default() }).unwrap();

        let in_memory = SimDisk::recording_on(disk.image());
        let found = Checkpoints::load(Arc::new(in_memory.clone()), dir.into()).unwrap();
        found.make_found_durable().unwrap();
        in_memory.record().ops().iter().for_each(|op| on_disk.apply(op));
        let left = Checkpoints::load(Arc::new(SimDisk::from_image(on_disk)), dir.into()).unwrap();
        assert_eq!(left.current().replay_from, 6);
    }
}
