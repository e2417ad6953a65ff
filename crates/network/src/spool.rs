//! A temporary file for frames that arrive slowly while others wait for their memory.
//!
//! All frames share one file, so they need only one descriptor. The file has no name, and exists only while it holds a frame.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::PathBuf,
    process,
    sync::{Arc, Weak},
};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::task::spawn_blocking;

/// The maximum length of the file.
const BYTES_MAX: u64 = 1 << 30;

/// The file, and the ranges of it that are in use.
#[derive(Clone, Debug)]
pub struct Spool(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// The directories to try, in this order.
    dirs: Vec<PathBuf>,
    /// Only blocking threads take this lock.
    file: Mutex<Weak<File>>,
    /// The end of each range, by its start.
    ranges: Mutex<BTreeMap<u64, u64>>,
}

/// The bytes of a frame so far. Dropping it frees their range.
#[derive(Debug)]
pub struct Spooled {
    range: Arc<Range>,
    len: usize,
}

/// A blocking thread keeps its range in use, even if the connection has ended.
#[derive(Debug)]
struct Range {
    spool: Spool,
    start: u64,
    file: Arc<File>,
}

impl Spool {
    pub(crate) fn new(dirs: Vec<PathBuf>) -> Self {
        Self(Arc::new(Shared { dirs, file: Mutex::default(), ranges: Mutex::default() }))
    }

    /// Starts a frame of `len` bytes with its first bytes.
    ///
    /// # Errors
    /// Returns those bytes if the file is full or cannot be written, and nothing if the runtime is stopping.
    pub async fn begin(&self, len: usize, first: BytesMut) -> Result<Spooled, Option<BytesMut>> {
        let spool = self.clone();
        let begin = move |first: &[u8]| {
            let file = spool.open()?;
            let range = Range { start: spool.take_range(len as u64)?, spool, file };
            range.file.write_all_at(first, range.start).ok()?;
            Some(Spooled { range: Arc::new(range), len: first.len() })
        };
        spawn_blocking(move || begin(&first).ok_or(Some(first))).await.unwrap_or(Err(None))
    }

    /// Takes the first gap that is long enough.
    fn take_range(&self, len: u64) -> Option<u64> {
        let (mut ranges, mut start) = (self.0.ranges.lock(), 0);
        for (used, end) in ranges.iter() {
            if start + len <= *used {
                break;
            }
            start = *end;
        }
        (start + len <= BYTES_MAX).then(|| ranges.insert(start, start + len)).map(|_| start)
    }

    fn open(&self) -> Option<Arc<File>> {
        let mut shared = self.0.file.lock();
        let file = shared.upgrade().or_else(|| {
            self.0.dirs.iter().find_map(|dir| {
                let path =
                    dir.join(format!("ottla-spool-{}-{:x}", process::id(), Arc::as_ptr(&self.0).addr()));
                let file =
                    File::options().read(true).write(true).create_new(true).mode(0o600).open(&path).ok()?;
                fs::remove_file(&path).ok().map(|()| Arc::new(file))
            })
        })?;
        *shared = Arc::downgrade(&file);
        Some(file)
    }
}

impl Spooled {
    /// How many bytes it has.
    pub fn bytes(&self) -> usize {
        self.len
    }

    /// Adds the next bytes. They must not exceed the length of the frame.
    ///
    /// # Errors
    /// If the disk is full or fails.
    pub async fn append(&mut self, bytes: Bytes) -> io::Result<()> {
        let (range, at) = (self.range.clone(), self.len as u64);
        self.len += bytes.len();
        spawn_blocking(move || range.file.write_all_at(&bytes, range.start + at)).await?
    }

    /// Reads the frame into an empty buffer that has room for it.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn read(self, mut buffer: BytesMut) -> io::Result<Bytes> {
        let reading = move || {
            let Self { range, len } = self;
            buffer.resize(len, 0);
            range.file.read_exact_at(&mut buffer, range.start).map(|()| buffer.freeze())
        };
        spawn_blocking(reading).await?
    }
}

impl Drop for Range {
    fn drop(&mut self) {
        self.spool.0.ranges.lock().remove(&self.start);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_share_the_file_and_reuse_its_gaps() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(async {
            let spool = Spool::new(vec!["/no/such/directory".into(), std::env::temp_dir()]);
            let mut first = spool.begin(4, "ab".into()).await.unwrap();
            let mut second = spool.begin(3, "x".into()).await.unwrap();
            assert!(spool.begin(BYTES_MAX as usize, BytesMut::new()).await.is_err());
            first.append("cd".into()).await.unwrap();
            assert_eq!(first.read(BytesMut::new()).await.unwrap(), "abcd");
            let third = spool.begin(4, "1234".into()).await.unwrap();
            assert_eq!(third.range.start, 0);
            second.append("yz".into()).await.unwrap();
            assert_eq!(second.read(BytesMut::new()).await.unwrap(), "xyz");
            drop(third);
            assert!(spool.0.file.lock().upgrade().is_none(), "the file is closed");
            assert_eq!(Spool::new(Vec::new()).begin(1, "a".into()).await.unwrap_err().unwrap(), "a");
        });
    }
}
