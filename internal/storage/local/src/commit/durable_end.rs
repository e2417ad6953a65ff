//! Keeps the [watermark](ottla_storage_files::watermark) of the WAL up to date.
//!
//! The WAL thread writes it after it has answered a commit, unless it did so a moment ago. The checkpointer writes the value that is
//! left after a burst of commits, and syncs the file.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use ottla_storage::Disk;
use ottla_storage_files::watermark::{SYNC_DELAY, WAL_MARK, Watermark, unless_full};
use parking_lot::Mutex;

/// The shortest time between two writes by the WAL thread. A write for every commit would slow small requests down.
const WRITE_INTERVAL: Duration = Duration::from_millis(5);

/// The end of the durable records of the WAL.
pub(crate) struct DurableEnd {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    /// All records before this one are durable.
    lsn: AtomicU64,
    /// Empty while the disk has no space for the file.
    mark: OnceLock<Watermark>,
    /// Held during a write. The WAL thread never waits for it.
    written: Mutex<Written>,
}

#[derive(Default)]
struct Written {
    lsn: u64,
    /// The WAL thread does not write before this time.
    pause_until: Duration,
    /// `None` if the file is synced.
    sync_due: Option<Duration>,
}

impl DurableEnd {
    /// Opens the watermark of the data directory `root`. The records before `lsn` must be durable.
    pub(crate) fn open(disk: Arc<dyn Disk>, root: &Path, lsn: u64) -> io::Result<Self> {
        let (mark, written) = Default::default();
        let end = Self { disk, root: root.into(), lsn: lsn.into(), mark, written };
        end.open_mark()?;
        Ok(end)
    }

    pub(crate) fn lsn(&self) -> u64 {
        self.lsn.load(Ordering::Acquire)
    }

    /// Records that all records before `lsn` are durable. Only the WAL thread calls this.
    pub(super) fn advance(&self, lsn: u64, now: Duration) -> io::Result<()> {
        self.lsn.store(lsn, Ordering::Release);
        match self.written.try_lock() {
            Some(mut written) if now >= written.pause_until => self.write(&mut written, now),
            _ => Ok(()),
        }
    }

    /// Writes the latest value. Syncs it if that is due, or if the store stops. Only the checkpointer calls this.
    pub(crate) fn save(&self, now: Duration, is_stopping: bool) -> io::Result<()> {
        let mut written = self.written.lock();
        self.write(&mut written, now)?;
        let is_due = written.sync_due.take_if(|due| is_stopping || now >= *due).is_some();
        drop(written);
        match self.mark.get() {
            _ if !is_due => Ok(()),
            Some(mark) => mark.sync(),
            None => self.open_mark(),
        }
    }

    fn write(&self, written: &mut Written, now: Duration) -> io::Result<()> {
        let lsn = self.lsn();
        if written.lsn < lsn {
            written.pause_until = now + WRITE_INTERVAL;
            written.sync_due.get_or_insert(now + SYNC_DELAY);
            if let Some(mark) = self.mark.get()
                && unless_full(mark.write(lsn))?.is_some()
            {
                written.lsn = lsn;
            }
        }
        Ok(())
    }

    fn open_mark(&self) -> io::Result<()> {
        if let Some(mark) = unless_full(Watermark::open(self.disk.as_ref(), &self.root.join(WAL_MARK)))? {
            self.mark.get_or_init(|| mark);
        }
        Ok(())
    }
}
