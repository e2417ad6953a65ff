//! The directories of a spool. Each command writes to a folder of its own, and holds a lock on it.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind},
    os::unix::fs::{DirBuilderExt, FileExt, MetadataExt},
    path::{Path, PathBuf},
};

use bytes::Buf;

use super::frame::{NUMBER_MAX, checksum};

/// Contains the version of the format.
const FOLDER_PREFIX: &str = "v1-";
const FILE_PREFIX: &str = "lines-";
const PROGRESS: &str = "progress";

/// How many lines a command has read, and how many of them need not be sent again.
#[derive(Clone, Copy, Default)]
pub struct Progress {
    pub read: u64,
    pub sent: u64,
}

/// A locked folder.
pub struct Folder {
    pub path: PathBuf,
    lock: File,
    /// `None` if the disk is read-only, or has no space for the missing file.
    progress: Option<File>,
}

impl Folder {
    /// Creates a folder that sorts after all others. Only the user may read it, because logs can contain secrets.
    pub fn create(spool: &Path) -> io::Result<Self> {
        fs::create_dir_all(spool)?;
        let mut number = folders(spool)?.pop_last().map_or(0, |(number, _)| number);
        for _ in 0..100 {
            number += 1;
            let path = spool.join(format!("{FOLDER_PREFIX}{number:010}"));
            match DirBuilder::new().mode(0o700).create(&path).and_then(|()| Self::open(path)) {
                Ok(Some(folder)) => return Ok(folder),
                Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
                // Another command has taken this number.
                _ => {}
            }
        }
        Err(ErrorKind::ResourceBusy.into())
    }

    /// Returns `None` if another command uses the folder, or has removed it.
    pub fn open(path: PathBuf) -> io::Result<Option<Self>> {
        let lock = match File::open(&path).and_then(|lock| Ok(lock.try_lock().map(|()| lock)?)) {
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::NotFound) => {
                return Ok(None);
            }
            lock => lock?,
        };
        if !is_at(&lock, &path) {
            return Ok(None);
        }
        let progress = match open_progress(&path) {
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::ReadOnlyFilesystem
                ) =>
            {
                None
            }
            file => Some(file?),
        };
        Ok(Some(Self { path, lock, progress }))
    }

    /// Whether nobody has removed or moved the folder.
    pub fn exists(&self) -> bool {
        is_at(&self.lock, &self.path)
    }

    /// The path of the file that begins with this line.
    pub fn file(&self, first_line: u64) -> PathBuf {
        self.path.join(format!("{FILE_PREFIX}{first_line:020}"))
    }

    /// Returns `None` if the file is damaged.
    pub fn load(&self) -> Option<Progress> {
        let mut bytes = [0; 20];
        File::open(self.path.join(PROGRESS)).ok()?.read_exact_at(&mut bytes, 0).ok()?;
        let mut fields = &bytes[..];
        let read = fields.get_u64();
        let sent = fields.get_u64();
        let crc = fields.get_u32();
        (crc == checksum(&bytes[..16])).then_some(Progress { read, sent })
    }

    /// Overwrites the file in place, which usually works on a full disk too.
    pub fn save(&mut self, progress: Progress) -> io::Result<()> {
        let mut bytes = [progress.read, progress.sent].map(u64::to_be_bytes).concat();
        bytes.extend(checksum(&bytes).to_be_bytes());
        let file = self.progress.take().map_or_else(|| open_progress(&self.path), Ok)?;
        self.progress.insert(file).write_all_at(&bytes, 0)
    }

    /// Removes our files, the progress last, and then the folder unless it has other files.
    pub fn remove(&self) -> io::Result<()> {
        files(&self.path)?.values().try_for_each(fs::remove_file)?;
        // An empty folder that remains does no harm.
        let _ = fs::remove_file(self.path.join(PROGRESS));
        let _ = fs::remove_dir(&self.path);
        Ok(())
    }
}

/// Makes a folder survive a power cut, with its progress and the given files. Files that are gone do not count.
pub fn sync(folder: &Path, files: &[PathBuf]) -> io::Result<()> {
    use ErrorKind::{InvalidInput, NotFound, PermissionDenied};
    let progress = folder.join(PROGRESS);
    // A new file may be the first in a new folder, of a new topic, in a new spool.
    let directories = folder.ancestors().take(if files.is_empty() { 0 } else { 3 });
    for path in files.iter().map(PathBuf::as_path).chain([&*progress]).chain(directories) {
        match File::open(path).and_then(|it| it.sync_all()) {
            // The user need not be allowed to list the spool, and some file systems cannot sync a directory.
            Err(error) if matches!(error.kind(), NotFound | PermissionDenied | InvalidInput) => {}
            synced => synced?,
        }
    }
    Ok(())
}

/// The folders of a spool, oldest first.
pub fn folders(spool: &Path) -> io::Result<BTreeMap<u64, PathBuf>> {
    numbered(spool, FOLDER_PREFIX)
}

/// The files of a folder, by the number of their first line.
pub fn files(folder: &Path) -> io::Result<BTreeMap<u64, PathBuf>> {
    numbered(folder, FILE_PREFIX)
}

/// The size of the files that the user can see in all folders but one.
pub fn bytes(spool: &Path, except: Option<&Path>) -> u64 {
    let folders = folders(spool).into_iter().flatten().filter(|(_, path)| Some(&**path) != except);
    let files = folders.flat_map(|(_, path)| files(&path)).flatten();
    files.flat_map(|(_, path)| path.metadata()).map(|it| it.len()).sum()
}

/// Whether a path still leads to an open file.
pub fn is_at(file: &File, path: &Path) -> bool {
    matches!((file.metadata(), path.metadata()), (Ok(open), Ok(named)) if open.ino() == named.ino())
}

fn open_progress(folder: &Path) -> io::Result<File> {
    File::options().read(true).write(true).create(true).truncate(false).open(folder.join(PROGRESS))
}

fn numbered(directory: &Path, prefix: &str) -> io::Result<BTreeMap<u64, PathBuf>> {
    let mut found = BTreeMap::new();
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(found),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let number = entry.file_name().to_str().and_then(|name| name.strip_prefix(prefix)?.parse().ok());
        if let Some(number) = number.filter(|it| *it < NUMBER_MAX) {
            found.insert(number, entry.path());
        }
    }
    Ok(found)
}
