//! A bucket in a folder: each object is a file, and its key is its path.
//!
//! An upload is written in [`UPLOADS`], synced, and then renamed. Only `create` makes that directory, so it also shows that the
//! folder is mounted. Without it, no upload fills the disk below the mount point, and no read reports a lost object.
//!
//! A network file system can remember that a name was missing. So a name counts as missing only if its directory does not list it.

use std::{
    collections::{BTreeSet, BinaryHeap},
    fs::{self, DirBuilder, File, OpenOptions},
    hash::{BuildHasher, RandomState},
    io::{self, ErrorKind, Write},
    ops::Range,
    os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use async_trait::async_trait;
use bytes::Bytes;
use ottla_storage::{Creation, ObjectError, Objects, Revision};
use tokio::{sync::Semaphore, task::spawn_blocking};

use crate::limits::{PAGE, REVISION_BYTES_MAX};

const UPLOADS: &str = ".ottla-uploads";
/// The most reads, and the most changes, at a time. A call to a hanging mount keeps its thread and bytes after its time limit.
const CALLS_MAX: usize = 8;

/// A folder that the operator has created.
#[derive(Debug)]
pub(crate) struct Folder {
    root: Arc<Root>,
    reads: Arc<Semaphore>,
    changes: Arc<Semaphore>,
}

impl Folder {
    pub(crate) fn new(path: &Path) -> Self {
        let turns = || Arc::new(Semaphore::new(CALLS_MAX));
        Self { root: Arc::new(Root(path.into())), reads: turns(), changes: turns() }
    }

    async fn call<T: Send + 'static>(
        &self,
        turns: &Arc<Semaphore>,
        work: impl FnOnce(&Root) -> io::Result<T> + Send + 'static,
    ) -> Result<T, ObjectError> {
        let turn = turns.clone().acquire_owned().await;
        let root = self.root.clone();
        let result = spawn_blocking(move || {
            let _turn = turn;
            work(&root)
        });
        result.await.unwrap_or_else(|error| Err(error.into())).map_err(|error| {
            let advice = match error.kind() {
                ErrorKind::NotFound => "; check that the folder exists, and that its disk is mounted",
                ErrorKind::ReadOnlyFilesystem => "; under systemd, add the folder to ReadWritePaths",
                _ => "",
            };
            ObjectError::Failed(format!("{}: {error}{advice}", self.root.0.display()).into())
        })
    }
}

#[async_trait]
impl Objects for Folder {
    async fn put(&self, key: &str, pieces: Vec<Bytes>) -> Result<(), ObjectError> {
        let key = key.to_owned();
        self.call(&self.changes, move |root| root.store(&key, &pieces, &|from, to| fs::rename(from, to)))
            .await
    }

    async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        let wanted = key.to_owned();
        let read = move |root: &Root| match root.read(&wanted, range)? {
            None => root.check_mounted().map(|()| None),
            found => Ok(found),
        };
        self.call(&self.reads, read).await?.ok_or_else(|| ObjectError::Missing(key.into()))
    }

    async fn revision(&self, key: &str) -> Result<Option<Revision>, ObjectError> {
        let key = key.to_owned();
        let read = move |root: &Root| match root.read(&key, 0..REVISION_BYTES_MAX as u64)? {
            None => fs::metadata(&root.0).map(|_| None),
            found => Ok(found),
        };
        Ok(self.call(&self.reads, read).await?.map(|bytes| Revision { bytes, ..Revision::default() }))
    }

    async fn create(&self, key: &str, bytes: Bytes) -> Result<Creation, ObjectError> {
        let key = key.to_owned();
        self.call(&self.changes, move |root| root.create(&key, &[bytes])).await
    }

    async fn replace(&self, key: &str, bytes: Bytes, _seen: Option<&Revision>) -> Result<bool, ObjectError> {
        self.put(key, vec![bytes]).await.map(|()| true)
    }

    async fn delete(&self, keys: Vec<String>) -> Result<(), ObjectError> {
        self.call(&self.changes, move |root| root.delete(&keys)).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<String>, ObjectError> {
        let prefix = prefix.to_owned();
        let after = after.unwrap_or_default().to_owned();
        self.call(&self.reads, move |root| {
            fs::metadata(&root.0)?;
            let mut page = BinaryHeap::new();
            root.list(&prefix, &after, &mut page)?;
            Ok(page.into_sorted_vec())
        })
        .await
    }
}

/// The path of the folder, with the blocking calls.
#[derive(Debug)]
struct Root(PathBuf);

impl Root {
    fn path(&self, key: &str) -> io::Result<PathBuf> {
        if key.split('/').any(|name| name.is_empty() || name.starts_with('.')) {
            return Err(io::Error::other(format!("{key:?} is not a valid key")));
        }
        Ok(self.0.join(key))
    }

    fn check_mounted(&self) -> io::Result<()> {
        fs::metadata(self.0.join(UPLOADS)).map(drop)
    }

    /// Opens a file or a directory. `None` if it is missing, and an error if the mount hides it.
    fn open<T>(&self, path: &Path, open: fn(&Path) -> io::Result<T>) -> io::Result<Option<T>> {
        if let Some(opened) = if_found(open(path))? {
            return Ok(Some(opened));
        }
        if !self.is_listed(path)? {
            return Ok(None);
        }
        // NFS forgets the missing names of a directory when it lists that.
        match if_found(open(path))? {
            None if self.is_listed(path)? => {
                Err(io::Error::other(format!("{} is listed, but cannot be opened", path.display())))
            }
            opened => Ok(opened),
        }
    }

    fn is_listed(&self, path: &Path) -> io::Result<bool> {
        let Some(dir) = path.parent().filter(|_| path != self.0) else { return Ok(false) };
        for entry in self.open(dir, |dir| fs::read_dir(dir))?.into_iter().flatten() {
            if Some(&*entry?.file_name()) == path.file_name() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn read(&self, key: &str, range: Range<u64>) -> io::Result<Option<Bytes>> {
        let Some(file) = self.open(&self.path(key)?, |path| File::open(path))? else { return Ok(None) };
        let mut bytes = vec![0; range.end.min(file.metadata()?.len()).saturating_sub(range.start) as usize];
        file.read_exact_at(&mut bytes, range.start)?;
        Ok(Some(bytes.into()))
    }

    /// Writes a temporary file, and lets `publish` give it the object's path.
    fn store(
        &self,
        key: &str,
        pieces: &[Bytes],
        publish: &dyn Fn(&Path, &Path) -> io::Result<()>,
    ) -> io::Result<()> {
        let path = self.path(key)?;
        let temporary = self.0.join(UPLOADS).join(format!("{:016x}", RandomState::new().hash_one(key)));
        let stored = write_new(&temporary, pieces)
            .and_then(|()| key.match_indices('/').try_for_each(|(at, _)| make_dir(&self.0.join(&key[..at]))))
            .and_then(|()| publish(&temporary, &path));
        let _ = fs::remove_file(&temporary);
        stored?;
        path.ancestors().skip(1).take_while(|dir| dir.starts_with(&self.0)).try_for_each(sync_dir)
    }

    fn create(&self, key: &str, pieces: &[Bytes]) -> io::Result<Creation> {
        let uploads = self.0.join(UPLOADS);
        make_dir(&uploads)?;
        // Each start creates a claim, so this removes the remains of a crash. A running upload would fail and be repeated.
        fs::read_dir(uploads)?.flatten().for_each(|entry| drop(fs::remove_file(entry.path())));
        // exFAT and some network file systems have no hard links.
        match self.store(key, pieces, &|from, to| fs::hard_link(from, to).or_else(|_| write_new(to, pieces)))
        {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(Creation::Exists),
            stored => stored.map(|()| Creation::Stored),
        }
    }

    fn delete(&self, keys: &[String]) -> io::Result<()> {
        let mut result = Ok(());
        let mut dirs = BTreeSet::default();
        for key in keys {
            result = result.and(if_found(fs::remove_file(self.path(key)?)).map(drop));
            dirs.insert(key.rsplit_once('/').map_or("", |(dir, _)| dir));
        }
        for dir in dirs {
            let dir = self.0.join(dir);
            if_found(sync_dir(&dir))?;
            // This ends at the first directory that is not empty.
            let _ = dir.ancestors().take_while(|dir| *dir != self.0).try_for_each(fs::remove_dir);
        }
        result.and_then(|()| self.check_mounted())
    }

    /// Keeps the first keys below `prefix` and after `after` in `page`.
    fn list(&self, prefix: &str, after: &str, page: &mut BinaryHeap<String>) -> io::Result<()> {
        for entry in self.open(&self.path(prefix)?, |dir| fs::read_dir(dir))?.into_iter().flatten() {
            let entry = entry?;
            let name = entry.file_name();
            let Some(name) = name.to_str().filter(|name| !name.starts_with('.')) else { continue };
            let key = format!("{prefix}/{name}");
            if page.len() == PAGE && page.peek() < Some(&key) {
                continue;
            }
            let is_later = key.as_str() > after;
            if entry.file_type()?.is_dir() {
                if is_later || after.starts_with(&key) {
                    self.list(&key, after, page)?;
                }
            } else if is_later {
                page.push(key);
                if page.len() > PAGE {
                    page.pop();
                }
            }
        }
        Ok(())
    }
}

fn write_new(path: &Path, pieces: &[Bytes]) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o640).open(path)?;
    pieces.iter().try_for_each(|piece| file.write_all(piece))?;
    file.sync_data()
}

fn make_dir(path: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o750).create(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        made => made,
    }
}

fn sync_dir(path: &Path) -> io::Result<()> {
    match File::open(path)?.sync_all() {
        // Some network file systems cannot sync a directory.
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => Ok(()),
        synced => synced,
    }
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
