//! Frees the space of removed segments in small steps.
//!
//! Some file systems discard blocks as they free them. Freeing a large file at once then keeps the disk busy
//! for many milliseconds, and every commit meanwhile waits. A file that is still being read stays whole. It
//! is closed here, because closing it frees its space, and no network thread may wait for that. A file that has
//! another name stays whole too: somebody has made a hard link to keep it.

use std::{collections::VecDeque, sync::Arc};

use ottla_storage::DiskFile;
use ottla_storage_files::disk::{is_cached, system};

/// Bytes to free at a time. Cached files are cut only at multiples of this. The pages before a cut may still be on
/// their way to a client (`sendfile`), and the system fills the rest of a partly cut page with zeros. No page
/// is larger than this.
const PIECE: u64 = 4 << 20;
/// Bytes to free in one paced step, if the cut hits no cached page. A discard can take a millisecond for each MiB.
const SHORT_PIECE: u64 = 512 << 10;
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
    }

    /// Whether the caller must free files before it adds more. A low limit of open files allows only `files_max`.
    pub(crate) fn is_full(&self, files_max: usize) -> bool {
        self.files.len() > FILES_MAX.min(files_max)
    }

    /// Frees one piece, which is a short one if that is wanted and safe. Returns `false` if all files are in use, or none is left.
    pub(crate) fn step(&mut self, is_short: bool) -> bool {
        let Some(at) = self.unused() else { return false };
        let (file, len) = &mut self.files[at];
        let left = next_cut(file.as_ref(), *len, is_short);
        if left > 0 && count_names(file.as_ref()) == Some(0) && file.set_len(left).is_ok() {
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

/// The length of a file after its next piece is freed.
pub(super) fn next_cut(file: &dyn DiskFile, len: u64, is_short: bool) -> u64 {
    let [long, short] = [PIECE, SHORT_PIECE].map(|piece| len.saturating_sub(1) / piece * piece);
    let Some(descriptor) = file.as_fd().filter(|_| is_short) else { return long };
    system().evict(descriptor, long, PIECE);
    if is_cached(file, short..short + 1) { long } else { short }
}

/// How many names a file has in the file system. A simulated file has none.
pub(crate) fn count_names(file: &dyn DiskFile) -> Option<usize> {
    file.as_fd().map_or(Some(0), |fd| rustix::fs::fstat(fd).ok()?.st_nlink.try_into().ok())
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use ottla_storage::{Access, Disk, FileKind};
    use ottla_storage_files::disk::RealDisk;
    use tempfile::TempDir;

    use super::*;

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
        let (first, watched) = file(&dir, "first", 2 * PIECE + 7);
        let (second, _) = file(&dir, "second", 10);
        let mut freeing = Freeing::default();
        assert!(!freeing.step(false));
        freeing.add(first);
        freeing.add(second);
        for left in [2 * PIECE, PIECE] {
            assert!(freeing.step(false));
            assert_eq!(watched.metadata().unwrap().len(), left);
        }
        assert!(freeing.step(false) && !freeing.is_empty(), "the second one is left");
        assert!(freeing.step(false) && freeing.is_empty());
        assert_eq!(freeing.bytes, 0);
    }

    #[test]
    fn a_file_that_is_read_stays_whole_and_is_closed_here() {
        let dir = tempfile::tempdir().unwrap();
        let (read, watched) = file(&dir, "read", 2 * PIECE);
        let mut freeing = Freeing::default();
        freeing.add(read.clone());
        freeing.add(file(&dir, "other", 10).0);
        assert!(freeing.step(false), "the other one is freed");
        assert!(!freeing.step(false));
        freeing.finish();
        assert_eq!(watched.metadata().unwrap().len(), 2 * PIECE);
        drop(read);
        assert!(!freeing.is_empty(), "it is still open");
        assert!(freeing.step(false));
        assert_eq!(watched.metadata().unwrap().len(), PIECE);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_short_cut_spares_the_pages_that_a_client_has_yet_to_receive() {
        use std::{
            io::{IoSlice, Read},
            os::unix::net::UnixStream,
        };

        let dir = tempfile::tempdir().unwrap();
        let (file, watched) = file(&dir, "sent", 2 * PIECE);
        assert_eq!(next_cut(file.as_ref(), 2 * PIECE, true), 2 * PIECE - SHORT_PIECE);
        file.write_all_at(&[IoSlice::new(&vec![7; PIECE as usize])], PIECE).unwrap();
        file.sync().unwrap();
        // Otherwise the broker does not use `sendfile`.
        if is_cached(file.as_ref(), PIECE..2 * PIECE) {
            let (sender, mut client) = UnixStream::pair().unwrap();
            let mut bytes = [0; 8192];
            rustix::fs::sendfile(&sender, &watched, Some(&mut (2 * PIECE - SHORT_PIECE)), bytes.len())
                .unwrap();
            file.set_len(next_cut(file.as_ref(), 2 * PIECE, true)).unwrap();
            client.read_exact(&mut bytes).unwrap();
            assert!(bytes == [7; 8192]);
        }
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
        assert!(freeing.step(false) && freeing.is_empty());
        assert_eq!((freeing.bytes, fs::metadata(&link).unwrap().len()), (0, 3 * PIECE));
    }
}
