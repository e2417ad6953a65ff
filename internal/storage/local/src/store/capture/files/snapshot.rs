//! The files of one checkpoint.
//!
//! The checkpointer lists them before its next checkpoint. So the cleaner has not touched a segment that this one has as active,
//! and no sealed file is released. A pinned segment stays readable when the cleaner replaces it. Retention needs no pin: the
//! cut of the base comes later, and has the new log start.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    io::{self, ErrorKind},
    path::Path,
    sync::{Arc, Weak},
};

use bytes::BytesMut;
use ottla_records::{LogId, Offset};
use ottla_storage::{DiskFile, Log};
use ottla_storage_files::{
    checkpoint::{Checkpoint, Checkpoints, LogCheckpoint, decode_frames, encode_frame, encode_header},
    sealed::SealedFile,
    segment::{ActiveSegment, Part, TxnIndex},
};
use ottla_storage_state::catalog::{CatalogFile, FileName};

use crate::{
    log::{LocalLog, Logs, Readers},
    segment::Segment,
    wal::sealed,
    work_queues::{Removals, SealedPin},
};

/// A durable checkpoint, and its files.
pub struct Snapshot {
    /// Compacted logs come first, because their pins cost space. Sealed files come last, because sorting may remove them.
    pub groups: Vec<FileGroup>,
    /// For each log that is not deleted, the offset after the records in its files.
    pub ends: BTreeMap<LogId, Offset>,
    pub coverage: Coverage,
    checkpoint: (Arc<dyn DiskFile>, u64),
}

/// The part of a snapshot that its confirmation needs.
pub struct Coverage {
    /// See [`Files::layout`](super::Files::layout).
    pub layout: u64,
    pub(super) closed: Vec<Weak<Segment>>,
}

/// The files of one log, or the sealed files with their directories.
pub struct FileGroup {
    pub(super) readers: Arc<Readers>,
    members: Members,
    pins: (Vec<Arc<Segment>>, Option<SealedPin>),
}

/// For each log with unsorted records, the first offset that needs a sealed file.
pub(super) type UnsortedStarts = Arc<BTreeMap<LogId, Offset>>;

enum Members {
    Log {
        log: Arc<LocalLog>,
        segments: Vec<ListedSegment>,
        active: Option<ActiveSegment>,
        indexes: Vec<TxnIndex>,
    },
    Sealed(Vec<SealedFile>, UnsortedStarts),
}

#[derive(Clone)]
pub(super) struct ListedSegment {
    pub(super) segment: Weak<Segment>,
    pub(super) end: Offset,
}

/// A file of a snapshot.
pub struct LocalFile {
    pub name: FileName,
    /// How many bytes the checkpoint covers.
    pub len: u64,
    pub(super) generation: u64,
    /// Whether a rebuild may have changed it in place.
    pub(super) is_rebuilt: bool,
    pub(super) origin: Origin,
}

pub(super) enum Origin {
    /// With the CRC of the whole file, if that is known.
    Segment(Arc<LocalLog>, ListedSegment, Part, Option<u32>),
    /// The content of a `.cleaned` file.
    Memory(Vec<u8>),
    Sealed(SealedFile, UnsortedStarts),
    Directory(u64),
}

impl Snapshot {
    pub(super) fn take(
        written: &Checkpoints,
        logs: &Logs,
        readers: &Arc<Readers>,
        removals: &Arc<Removals>,
    ) -> Option<Self> {
        let mut coverage = Coverage { layout: layout(logs, readers), closed: Vec::new() };
        let mut groups = Vec::new();
        let mut ends = BTreeMap::new();
        let mut starts = BTreeMap::new();
        for (id, saved) in written.current().logs.iter() {
            // A log that the start has not recovered keeps its copy as it is.
            let log = logs.lock().get(id).cloned();
            if log.as_ref().is_none_or(|log| !log.is_deleted()) {
                ends.insert(*id, saved.unsorted.map_or(saved.flushed_end, |it| it.end));
                starts.extend(saved.unsorted.map(|_| (*id, saved.flushed_end.max(saved.log_start))));
                groups.extend(log.map(|log| FileGroup::of_log(log, saved, readers, &mut coverage)));
            }
        }
        groups.sort_by_key(|group| (!group.pins.0.first().is_some_and(|it| it.has_gaps()), group.log()));
        let sealed = written.current().sealed.clone();
        let pins = (Vec::new(), (!sealed.is_empty()).then(|| removals.pin_sealed()));
        let members = Members::Sealed(sealed, Arc::new(starts));
        groups.push(FileGroup { readers: readers.clone(), members, pins });
        Some(Self { groups, ends, coverage, checkpoint: written.file()? })
    }

    /// The checkpoint as a file with one frame. It comes from the disk, because the checkpointer remembers no producers.
    pub fn read_checkpoint(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.checkpoint.1 as usize];
        let mut whole = Checkpoint::default();
        self.checkpoint.0.read_at(&mut bytes, 0)?;
        if decode_frames(&bytes, Path::new(""), |_, frame| whole.apply(frame)).ok() != Some(bytes.len()) {
            return Err(io::Error::new(ErrorKind::InvalidData, "the checkpoint is damaged"));
        }
        drop(bytes);
        let mut file = BytesMut::new();
        let logs = std::mem::take(&mut whole.logs);
        let mut frame = whole.to_increment();
        frame.changed.extend(logs);
        encode_header(&mut file);
        encode_frame(0, &frame, &mut file);
        Ok(file.into())
    }
}

impl FileGroup {
    fn of_log(
        log: Arc<LocalLog>,
        saved: &LogCheckpoint,
        readers: &Arc<Readers>,
        coverage: &mut Coverage,
    ) -> Self {
        let mut pinned = Vec::new();
        let mut segments = Vec::new();
        let last = saved.active.map(|active| active.base);
        log.view(|view| {
            for (at, segment) in view.segments.iter().enumerate().filter(|(_, it)| Some(it.base()) <= last) {
                let end = view.segment_end(at).min(saved.flushed_end);
                if end > saved.log_start {
                    coverage.closed.extend((Some(segment.base()) < last).then(|| Arc::downgrade(segment)));
                    segments.push(ListedSegment { segment: Arc::downgrade(segment), end });
                    pinned.push(segment.clone());
                }
            }
        });
        let members =
            Members::Log { log, segments, active: saved.active, indexes: saved.transactions.indexes.clone() };
        Self { readers: readers.clone(), members, pins: (pinned, None) }
    }

    /// `None` for the sealed files.
    pub fn log(&self) -> Option<LogId> {
        if let Members::Log { log, .. } = &self.members { Some(log.id()) } else { None }
    }

    /// Lets the broker free the files at any time.
    pub fn unpin(&mut self) {
        self.pins = Default::default();
    }

    pub fn files(&self) -> io::Result<Vec<LocalFile>> {
        let mut files = Vec::new();
        match &self.members {
            Members::Log { log, segments, active, indexes } => {
                segments.iter().for_each(|listed| add_segment(log, listed, *active, indexes, &mut files));
            }
            Members::Sealed(sealed, starts) => {
                let mut add = |name, len, generation, origin| {
                    files.push(LocalFile { name, len, generation, is_rebuilt: false, origin });
                };
                for group in sealed.chunk_by(|one, other| one.directory == other.directory) {
                    let number = group[0].directory;
                    let len = self.directory_len(number)?;
                    add(FileName::Directory(number), len, 0, Origin::Directory(number));
                    for file in group {
                        let origin = Origin::Sealed(*file, starts.clone());
                        add(FileName::Sealed(file.number), file.len, file.sequence, origin);
                    }
                }
            }
        }
        Ok(files)
    }

    fn directory_len(&self, number: u64) -> io::Result<u64> {
        let files = &self.readers.files;
        let len = files.disk().file_len(&files.sealed.path(sealed::FileName::Directory(number)));
        // A file that somebody has removed may still be open.
        let len = len.or_else(|_| files.sealed.directory(number)?.file.len());
        len.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(0) } else { Err(error) })
    }
}

impl LocalFile {
    /// A number that changes when one of the files changes.
    pub fn digest(files: &[Self]) -> u64 {
        digest(files.iter().map(|it| (it.name, it.len, it.generation, it.is_rebuilt)))
    }

    /// About how many bytes a copy lacks.
    pub fn uncopied_bytes(&self, copy: Option<&CatalogFile>) -> u64 {
        self.len.saturating_sub(copy.filter(|copy| !self.has_replaced(copy)).map_or(0, |copy| copy.len))
    }

    /// Whether the copy is known to be complete without reading the file. Programs can change a file while no broker runs, so
    /// each run must have compared it once.
    pub fn is_copied(&self, copy: &CatalogFile, was_compared: bool) -> bool {
        let is_unchanged = was_compared && !self.is_rebuilt;
        let is_remote_state = copy.is_remote && copy.content.is_some();
        !self.has_replaced(copy)
            && (is_remote_state || copy.len == self.len && (is_unchanged || copy.is_remote))
    }

    /// A segment whose `.cleaned` is damaged has no generation, but is still the same.
    pub(super) fn has_replaced(&self, copy: &CatalogFile) -> bool {
        self.generation != 0 && self.generation != copy.identity.generation
    }
}

pub(super) fn layout(logs: &Logs, readers: &Readers) -> u64 {
    let logs = Vec::from_iter(logs.lock().values().filter(|log| !log.is_deleted()).cloned());
    let of_log = |log: &Arc<LocalLog>| {
        let (start, segments) = log.view(|view| (view.log_start, view.segments.clone()));
        digest(segments.iter().map(|it| (generation(it), it.base())).chain([(log.id().0, start)]))
    };
    let sealed = digest(readers.files.sealed.list().iter().map(|file| file.sequence));
    logs.iter().map(of_log).fold(sealed, u64::wrapping_add)
}

fn add_segment(
    log: &Arc<LocalLog>,
    listed: &ListedSegment,
    active: Option<ActiveSegment>,
    indexes: &[TxnIndex],
    files: &mut Vec<LocalFile>,
) {
    let Some(segment) = listed.segment.upgrade() else { return };
    let base = segment.base();
    let generation = generation(&segment);
    let file = |part, len, crc| LocalFile {
        name: FileName::Segment(log.id(), base, part),
        len,
        generation,
        is_rebuilt: matches!(part, Part::Index | Part::TimeIndex) && segment.is_rebuilt(),
        origin: Origin::Segment(log.clone(), listed.clone(), part, crc),
    };
    let (len, index_len, time_index_len) = match active.filter(|it| it.base == base) {
        Some(active) => (active.len, active.index_len, active.time_index_len),
        None => (segment.len(), segment.index_len(), segment.time_index_len()),
    };
    files.push(file(Part::Log, len, None));
    files.push(file(Part::Index, index_len, segment.digest().map(|digest| digest.index_crc)));
    files.push(file(Part::TimeIndex, time_index_len, None));
    // Compaction removes a `.txnindex` before the checkpoint forgets it.
    if let Some(bytes) = segment.cleaned().map(|it| it.encode()) {
        let cleaned = file(Part::Cleaned, bytes.len() as u64, None);
        files.push(LocalFile { origin: Origin::Memory(bytes), ..cleaned });
    } else if let Ok(at) = indexes.binary_search_by_key(&base, |index| index.base) {
        files.push(file(Part::TxnIndex, indexes[at].len(), Some(indexes[at].crc)));
    }
}

/// One more than the CRC in a `.cleaned` file with a digest, or else 0.
fn generation(segment: &Segment) -> u64 {
    let crc = segment.digest().and(segment.cleaned()).and_then(|it| it.encode().last_chunk().copied());
    crc.map_or(0, |crc| u64::from(u32::from_le_bytes(crc)) + 1)
}

fn digest(items: impl Iterator<Item = impl Hash>) -> u64 {
    let mut hasher = DefaultHasher::new();
    items.for_each(|item| item.hash(&mut hasher));
    hasher.finish()
}
