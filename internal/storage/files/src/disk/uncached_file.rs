//! Reads a file from the disk itself. The page cache would hide damage, and would lose pages that consumers need.

use std::{fmt, io, ops::Range, path::Path, sync::Arc};

use ottla_storage::{Access, BLOCK, Disk, DiskFile, FileKind};
use parking_lot::Mutex;

use super::{aligned::AlignedBuffer, bad_blocks::read_around_bad_blocks};

/// The most bytes of one read. A commit of the WAL may have to wait for it.
const WINDOW: u64 = 128 << 10;

/// Waits until this many bytes may be read. Fails with `Stopping` when the store stops.
pub type Pace<'a> = &'a dyn Fn(usize) -> io::Result<()>;

/// Gets the length of each read before it begins. It may wait, or end the reading with an error.
pub type BeforeRead = Box<dyn Fn(usize) -> io::Result<()> + Send + Sync>;

/// A file for reading in order, at any alignment. Bad blocks read as zeros.
pub struct UncachedFile {
    file: Arc<dyn DiskFile>,
    before_read: BeforeRead,
    /// The bytes of the last read, and their positions in the file.
    window: Mutex<(AlignedBuffer, Range<u64>)>,
}

impl UncachedFile {
    pub fn open(disk: &dyn Disk, path: &Path, before_read: BeforeRead) -> io::Result<Self> {
        let file = disk.open(path, Access::Read, FileKind::Direct)?;
        let buffer = AlignedBuffer::new(file.len()?.clamp(BLOCK as u64, WINDOW) as usize);
        Ok(Self { file, before_read, window: Mutex::new((buffer, 0..0)) })
    }
}

impl DiskFile for UncachedFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let (bytes, held) = &mut *self.window.lock();
        let mut done = 0;
        while done < buf.len() {
            let position = at + done as u64;
            if !held.contains(&position) {
                (self.before_read)(bytes.len())?;
                let start = position - position % BLOCK as u64;
                *held = start..start;
                held.end += read_around_bad_blocks(self.file.as_ref(), bytes.as_mut(), start)? as u64;
                if held.end <= position {
                    break;
                }
            }
            let len = (buf.len() - done).min((held.end - position) as usize);
            buf[done..][..len].copy_from_slice(&bytes[(position - held.start) as usize..][..len]);
            done += len;
        }
        Ok(done)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
}

impl fmt::Debug for UncachedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.fmt(f)
    }
}
