//! The rows of the catalog.

use std::{
    fmt, io,
    path::{Path, PathBuf},
};

use ottla_records::{LogId, Offset, TimestampMs, batch::HEADER_SIZE};
use ottla_storage::{BLOCK, DiskFile};
use ottla_storage_files::{
    disk::read_around_bad_blocks,
    sealed::{directory_number, directory_path},
    segment::{Part, file_name, parse_dir_name, parse_name},
    wal,
};

/// A file of the data directory that a base can have.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum FileName {
    Segment(LogId, Offset, Part),
    /// A sealed file, by the number in its name.
    Sealed(u64),
    /// A directory of sealed files.
    Directory(u64),
}

/// Names one content. It stays while a file grows, and changes when the file is replaced.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct FileId(pub u64);

/// An object that holds pieces.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ObjectId {
    pub claim: u64,
    pub number: u64,
}

impl ObjectId {
    /// The common beginning of these objects' keys in the bucket.
    pub const PREFIX: &str = "data";

    /// Its key. Keys have the same order as ids.
    pub fn key(self) -> String {
        format!("{}/{:016x}/{:016x}", Self::PREFIX, self.claim, self.number)
    }

    /// The object that has this key.
    pub fn parse(key: &str) -> Option<Self> {
        let mut numbers = key.split('/').skip(1).map(|text| u64::from_str_radix(text, 16).ok());
        let id = Self { claim: numbers.next()??, number: numbers.next()?? };
        (id.key() == key).then_some(id)
    }
}

/// The copy of a file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CatalogFile {
    pub id: FileId,
    pub name: FileName,
    /// How many bytes are copied.
    pub len: u64,
    pub modified: TimestampMs,
    /// The greatest timestamp in a `.log` file.
    pub newest: TimestampMs,
    /// Whether `newest` ignores a batch, because that has records and no greatest timestamp, or is damaged.
    pub has_untimed: bool,
    /// The bytes of a `.cleaned` file, which has no pieces.
    pub content: Option<Vec<u8>>,
    /// Whether the file is only in the bucket.
    pub is_remote: bool,
    /// Whether some bytes were damaged before their upload.
    pub is_damaged: bool,
    /// Whether a confirmed base has this row.
    pub is_confirmed: bool,
    pub identity: Identity,
}

/// Tells apart the files that have had the same name. It depends on content alone, because copying a directory changes
/// inodes and times.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Identity {
    /// Differs for each result of compaction, and for each sealed file. Otherwise 0.
    pub generation: u64,
    /// The position of the last batch that begins in the copy of a `.log` file.
    pub last_batch: u64,
    /// See [`CatalogFile::sample`].
    pub sample: u32,
}

/// A range of a file, and its place in an object.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Piece {
    /// The position in the file.
    pub position: u64,
    pub len: u64,
    pub object: ObjectId,
    /// The position in the object.
    pub at: u64,
    /// The CRC-32C of the bytes.
    pub crc: u32,
}

/// A difference between a base and the previous one.
#[derive(Clone, Debug)]
pub enum CatalogChange {
    /// An object with this length is stored.
    Stored(ObjectId, u64),
    /// An object may be stored, but will get no pieces. Ignored if the catalog has it.
    Abandoned(ObjectId),
    /// Adds a piece, in place of those that begin within its range.
    Piece(FileId, Piece),
    /// A file is new, or longer.
    File(CatalogFile),
    Removed(FileId),
    /// A local file differs from this copy. Refused if the file was evicted meanwhile.
    Replaced(FileId),
    /// Makes the objects with pieces of this file [due](super::Catalog::partly_used) at once. It must precede the file's end.
    Erased(FileId),
}

/// The number of a base. A later claim has higher numbers, even if it has restored an early base.
pub fn base_number(claim: u64, count: u64) -> u64 {
    claim << 32 | count
}

impl FileName {
    /// The path in the data directory `root`.
    pub fn path(self, root: &Path) -> PathBuf {
        match self {
            Self::Segment(log, base, part) => root.join(format!("logs/{}/{}", log.0, file_name(base, part))),
            Self::Sealed(number) => wal::path(&root.join("wal"), number),
            Self::Directory(number) => directory_path(&root.join("wal"), number),
        }
    }

    /// Parses a path that is relative to the data directory.
    pub fn parse(path: &Path) -> Option<Self> {
        if let Ok(name) = path.strip_prefix("wal") {
            return wal::number_of(name).map(Self::Sealed).or(directory_number(name).map(Self::Directory));
        }
        let path = path.strip_prefix("logs").ok()?;
        let (base, part) = parse_name(path.file_name()?.as_ref())?;
        Some(Self::Segment(parse_dir_name(path.parent()?)?, base, part))
    }

    pub fn log(self) -> Option<LogId> {
        if let Self::Segment(log, ..) = self { Some(log) } else { None }
    }

    /// The columns `log`, `number` and `suffix`.
    pub(super) fn columns(self) -> (i64, i64, &'static str) {
        match self {
            Self::Segment(log, base, part) => (log.0.cast_signed(), base.0, part.suffix()),
            Self::Sealed(number) => (0, number.cast_signed(), "wal"),
            Self::Directory(number) => (0, number.cast_signed(), "directory"),
        }
    }

    pub(super) fn from_columns(log: u64, number: u64, suffix: &str) -> Option<Self> {
        match (log, suffix) {
            (0, "wal") => Some(Self::Sealed(number)),
            (0, "directory") => Some(Self::Directory(number)),
            _ => {
                let part = Part::ALL.into_iter().find(|part| part.suffix() == suffix)?;
                Some(Self::Segment(LogId(log), Offset(number.cast_signed()), part))
            }
        }
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path(Path::new("")).display().fmt(f)
    }
}

impl Piece {
    pub fn crc_of(bytes: &[u8]) -> u32 {
        crc32c::crc32c(bytes)
    }
}

impl CatalogFile {
    /// A copy without bytes.
    pub fn empty(id: FileId, name: FileName) -> Self {
        Self {
            id,
            name,
            len: 0,
            modified: TimestampMs::NONE,
            newest: TimestampMs::NONE,
            has_untimed: false,
            content: None,
            is_remote: false,
            is_damaged: false,
            is_confirmed: false,
            identity: Identity::default(),
        }
    }

    /// Whether this is a copy of the first bytes of `local`. Damage in the compared sample also gives `false`.
    pub fn is_start_of(&self, local: &dyn DiskFile) -> io::Result<bool> {
        Ok(local.len()? >= self.len && self.sample(local)? == self.identity.sample)
    }

    /// The CRC of bytes that any replacement of the file changes. A replacement that drops a batch moves all later ones.
    pub fn sample(&self, local: &dyn DiskFile) -> io::Result<u32> {
        let last_batch = self.identity.last_batch;
        let range = match self.name {
            FileName::Segment(.., Part::Log) => last_batch..self.len.min(last_batch + HEADER_SIZE as u64),
            FileName::Segment(..) => self.len.saturating_sub(BLOCK as u64)..self.len,
            FileName::Sealed(_) => 0..self.len.min(BLOCK as u64),
            FileName::Directory(_) => 0..self.len,
        };
        let mut block = [0; BLOCK];
        let mut crc = 0u32;
        for at in range.clone().step_by(BLOCK) {
            let read = read_around_bad_blocks(local, &mut block[..BLOCK.min((range.end - at) as usize)], at)?;
            // All blocks that end with their own CRC would give the same result.
            block[..read].reverse();
            crc = crc32c::crc32c_append(crc, &block[..read]);
        }
        Ok(crc)
    }
}
