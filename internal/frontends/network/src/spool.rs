//! A temporary file in which frames arrive while memory is short: those that are slow, and those that find no memory. So only
//! complete frames queue for memory, and slow senders delay nobody for long.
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
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use rustix::{
    fs::fstatvfs,
    process::{Resource, getrlimit},
};
use tokio::task::spawn_blocking;

/// After waiting this long for memory, a frame with records begins to arrive in the spool.
pub const SPOOL_AFTER: Duration = Duration::from_millis(500);
/// The file may take this fraction of the free space: a quarter.
const FREE_SPACE_SHARE: u64 = 4;

/// How many bytes a connection reads for the spool at a time.
pub const SPOOL_PIECE_BYTES: usize = 16 << 10;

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

/// Why bytes did not go into the file.
#[derive(Debug)]
pub struct Unspooled {
    /// The bytes; `None` if the runtime is stopping.
    pub bytes: Option<BytesMut>,
    pub error: io::Error,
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
    pub async fn begin(&self, len: usize, first: BytesMut) -> Result<Spooled, Unspooled> {
        let spool = self.clone();
        let begin = move |first: &[u8]| {
            let file = spool.open()?;
            let range = Range { start: spool.take_range(&file, len as u64)?, spool, file };
            range.file.write_all_at(first, range.start)?;
            Ok(Spooled { range: Arc::new(range), len: first.len() })
        };
        let begun =
            spawn_blocking(move || begin(&first).map_err(|error| Unspooled { bytes: Some(first), error }));
        begun.await.unwrap_or_else(|error| Err(Unspooled { bytes: None, error: error.into() }))
    }

    /// Takes the first gap that is long enough.
    fn take_range(&self, file: &File, len: u64) -> io::Result<u64> {
        let space = fstatvfs(file)?;
        // A write beyond the process's limit would end it with a signal.
        let allowed = getrlimit(Resource::Fsize).current.unwrap_or(u64::MAX);
        let len_max = (space.f_bavail.saturating_mul(space.f_frsize) / FREE_SPACE_SHARE).min(allowed);
        let mut ranges = self.0.ranges.lock();
        let mut start = 0;
        for (used, end) in ranges.iter() {
            if start + len <= *used {
                break;
            }
            start = *end;
        }
        if start + len > len_max {
            return Err(io::Error::other(format!("it may have only {} MiB", len_max >> 20)));
        }
        ranges.insert(start, start + len);
        Ok(start)
    }

    fn open(&self) -> io::Result<Arc<File>> {
        let mut shared = self.0.file.lock();
        let name = format!("ottla-spool-{}-{:x}", process::id(), Arc::as_ptr(&self.0).addr());
        let create = |dir: &PathBuf| {
            let path = dir.join(&name);
            let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path);
            let file = file.and_then(|file| fs::remove_file(&path).map(|()| Arc::new(file)));
            file.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", dir.display())))
        };
        let open = shared.upgrade().ok_or(io::Error::from(io::ErrorKind::NotFound));
        let file = self.0.dirs.iter().fold(open, |file, dir| file.or_else(|_| create(dir)))?;
        *shared = Arc::downgrade(&file);
        Ok(file)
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
    /// If the disk is full or fails. The earlier bytes can still be read.
    pub async fn append(&mut self, bytes: Bytes) -> io::Result<()> {
        let range = self.range.clone();
        let at = self.len as u64;
        let len = bytes.len();
        spawn_blocking(move || range.file.write_all_at(&bytes, range.start + at)).await??;
        self.len += len;
        Ok(())
    }

    /// Reads its bytes into an empty buffer that has space for them.
    pub async fn read(self, mut buffer: BytesMut) -> io::Result<BytesMut> {
        let reading = move || {
            let Self { range, len } = self;
            buffer.resize(len, 0);
            range.file.read_exact_at(&mut buffer, range.start).map(|()| buffer)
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
            assert!(spool.begin(1 << 60, BytesMut::new()).await.is_err());
            first.append("cd".into()).await.unwrap();
            assert_eq!(first.read(BytesMut::new()).await.unwrap(), "abcd");
            let third = spool.begin(4, "1234".into()).await.unwrap();
            assert_eq!(third.range.start, 0);
            second.append("yz".into()).await.unwrap();
            assert_eq!(second.read(BytesMut::new()).await.unwrap(), "xyz");
            drop(third);
            assert!(spool.0.file.lock().upgrade().is_none(), "the file is closed");
            assert_eq!(Spool::new(Vec::new()).begin(1, "a".into()).await.unwrap_err().bytes.unwrap(), "a");
        });
    }
}
