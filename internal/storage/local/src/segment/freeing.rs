//! Frees the space of removed segments in small steps.
//!
//! Some file systems discard blocks as they free them. Freeing a large file at once then keeps the disk busy
//! for many milliseconds, and every commit meanwhile waits. A file that is still being read stays whole. It
//! is closed here, because closing it frees its space, and no network thread may wait for that. A file that has
//! another name stays whole too: somebody has made a hard link to keep it.

use std::{collections::VecDeque, sync::Arc};

use ottla_storage::DiskFile;

/// Bytes to free at a time. Files are cut only at multiples of this. The pages before a cut may still be on
/// their way to a client (`sendfile`), and the system fills the rest of a partly cut page with zeros. No page
/// is larger than this.
const PIECE: u64 = 4 << 20;
/// Above this many bytes, files are freed at once: space is then more urgent than disk time.
const BYTES_MAX: u64 = 2 << 30;
/// The most files that may wait, because each holds a descriptor.
const FILES_MAX: usize = 128;

/// Removed files that still occupy disk space. Dropping them frees it.
#[derive(Debug, Default)]
pub(crate) struct Freeing {
    files: VecDeque<(Arc<dyn DiskFile>, u64)>,
    bytes: u64,
}

impl Freeing {
    /// Adds a file that was removed and that no thread can open any more.
    pub(crate) fn add(&mut self, file: Arc<dyn DiskFile>) {
        // If the length is unknown, the file is freed in one step.
        let len = file.len().unwrap_or(0);
        self.bytes += len;
        self.files.push_back((file, len));
        while self.bytes > BYTES_MAX || self.files.len() > FILES_MAX {
            let Some(at) = self.unused() else { break };
            self.drop_at(at);
        }
    }

    /// Frees one piece. Returns `false` if all files are in use, or none is left.
    pub(crate) fn step(&mut self) -> bool {
        let Some(at) = self.unused() else { return false };
        let (file, len) = &mut self.files[at];
        let left = len.saturating_sub(1) / PIECE * PIECE;
        if left > 0 && !has_name(file.as_ref()) && file.set_len(left).is_ok() {
            self.bytes -= *len - left;
            *len = left;
        } else {
            self.drop_at(at);
        }
        true
    }

    /// Frees all files that are not in use.
    pub(crate) fn finish(&mut self) {
        while let Some(at) = self.unused() {
            self.drop_at(at);
        }
    }

    /// How many bytes are left.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether nothing is left.
    pub(crate) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// The first file that has no other user.
    fn unused(&self) -> Option<usize> {
        self.files.iter().position(|(file, _)| Arc::strong_count(file) == 1)
    }

    fn drop_at(&mut self, at: usize) {
        if let Some((_, len)) = self.files.remove(at) {
            self.bytes -= len;
        }
    }
}

/// Whether a removed file may still have a name.
fn has_name(file: &dyn DiskFile) -> bool {
    file.as_fd().is_some_and(|fd| !rustix::fs::fstat(fd).is_ok_and(|about| about.st_nlink == 0))
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use ottla_storage::{Access, Disk, FileKind};
    use tempfile::TempDir;

    use super::*;
    use crate::disk::RealDisk;

    /// Creates and removes a file. Returns it with a second descriptor.
    fn file(dir: &TempDir, name: &str, len: u64) -> (Arc<dyn DiskFile>, File) {
        let path = dir.path().join(name);
        let file = RealDisk::new(false).open(&path, Access::CreateNew, FileKind::Cached).unwrap();
        file.set_len(len).unwrap();
        let second = File::open(&path).unwrap();
        fs::remove_file(path).unwrap();
        (file, second)
    }

    /// Cuts must lie at fixed multiples, wherever the file ends. Otherwise a cut zeroes part of a page that a
    /// client has yet to receive.
    #[test]
    fn files_are_cut_at_multiples_of_a_piece_and_are_gone() {
        let dir = tempfile::tempdir().unwrap();
        let ((first, watched), (second, _)) = (file(&dir, "first", 2 * PIECE + 7), file(&dir, "second", 10));
        let mut freeing = Freeing::default();
        assert!(!freeing.step());
        freeing.add(first);
        freeing.add(second);
        for left in [2 * PIECE, PIECE] {
            assert!(freeing.step());
            assert_eq!(watched.metadata().unwrap().len(), left);
        }
        assert!(freeing.step() && !freeing.is_empty(), "the second one is left");
        assert!(freeing.step() && freeing.is_empty());
        assert_eq!(freeing.bytes, 0);
    }

    #[test]
    fn a_file_that_is_read_stays_whole_and_is_closed_here() {
        let dir = tempfile::tempdir().unwrap();
        let (read, watched) = file(&dir, "read", 2 * PIECE);
        let mut freeing = Freeing::default();
        freeing.add(read.clone());
        freeing.add(file(&dir, "other", 10).0);
        assert!(freeing.step(), "the other one is freed");
        assert!(!freeing.step());
        freeing.finish();
        assert_eq!(watched.metadata().unwrap().len(), 2 * PIECE);
        drop(read);
        assert!(!freeing.is_empty(), "it is still open");
        assert!(freeing.step());
        assert_eq!(watched.metadata().unwrap().len(), PIECE);
    }

    #[test]
    fn a_file_with_a_hard_link_stays_whole() {
        let dir = tempfile::tempdir().unwrap();
        let [path, link] = ["segment", "link"].map(|name| dir.path().join(name));
        let file = RealDisk::new(false).open(&path, Access::CreateNew, FileKind::Cached).unwrap();
        file.set_len(3 * PIECE).unwrap();
        fs::hard_link(&path, &link).unwrap();
        fs::remove_file(&path).unwrap();
        let mut freeing = Freeing::default();
        freeing.add(file);
        assert!(freeing.step() && freeing.is_empty());
        assert_eq!((freeing.bytes, fs::metadata(&link).unwrap().len()), (0, 3 * PIECE));
    }

    #[test]
    fn not_much_waits() {
        let dir = tempfile::tempdir().unwrap();
        let mut freeing = Freeing::default();
        for name in ["a", "b", "c"] {
            freeing.add(file(&dir, name, BYTES_MAX / 2).0);
        }
        assert_eq!((freeing.files.len(), freeing.bytes), (2, BYTES_MAX));
        freeing.finish();
        for number in 0..2 * FILES_MAX {
            freeing.add(file(&dir, &number.to_string(), 1).0);
        }
        assert_eq!(freeing.files.len(), FILES_MAX);
    }
}
