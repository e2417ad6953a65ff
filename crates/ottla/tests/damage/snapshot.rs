//! The files of a data directory at one moment, in memory.

use std::{collections::BTreeMap, fs, io, path::Path};

use bytes::Bytes;
use ottla_storage::BLOCK;
use ottla_storage_files::file_names::RESERVE_FILE;

/// The contents by relative path. The path of a directory ends with a slash.
#[derive(Clone, Default, PartialEq)]
pub struct Snapshot(pub BTreeMap<String, Bytes>);

impl Snapshot {
    /// Fails if a broker removes a file meanwhile.
    pub fn read(root: &Path) -> io::Result<Self> {
        let mut files = BTreeMap::new();
        let mut dirs = vec![String::new()];
        while let Some(dir) = dirs.pop() {
            for entry in fs::read_dir(root.join(&dir))? {
                let entry = entry?;
                let path = format!("{dir}{}", entry.file_name().display());
                if entry.file_type()?.is_dir() {
                    files.insert(format!("{path}/"), Bytes::new());
                    dirs.push(format!("{path}/"));
                } else if path == RESERVE_FILE {
                    // It has megabytes of zeros, and each start allocates it again.
                    files.insert(path, vec![0; BLOCK].into());
                } else {
                    files.insert(path, fs::read(entry.path())?.into());
                }
            }
        }
        Ok(Self(files))
    }

    /// Replaces the directory `root`.
    pub fn write(&self, root: &Path) {
        if root.exists() {
            fs::remove_dir_all(root).unwrap();
        }
        fs::create_dir_all(root).unwrap();
        for (path, bytes) in self.0.iter() {
            let target = root.join(path);
            if path.ends_with('/') { fs::create_dir(target) } else { fs::write(target, bytes) }.unwrap();
        }
    }

    /// A missing file has no bytes.
    pub fn bytes(&self, path: &str) -> &[u8] {
        self.0.get(path).map_or(&[], |bytes| bytes)
    }

    pub fn has_sealed_files(&self) -> bool {
        self.0.keys().any(|path| path.ends_with(".directory"))
    }

    pub fn matching<'a>(&'a self, pattern: &'a str) -> impl Iterator<Item = (&'a String, &'a Bytes)> {
        self.0.iter().filter(move |(path, _)| matches(pattern, path))
    }
}

/// A pattern is a path, or the start of paths and a star.
pub fn matches(pattern: &str, path: &str) -> bool {
    pattern.strip_suffix('*').map_or(path == pattern, |start| path.starts_with(start))
}
