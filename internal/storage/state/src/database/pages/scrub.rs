//! Compares the files of an open database with its ledger. This reads past the page cache, and holds no snapshot, which
//! would let the journal grow.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_storage::{Access, Damage, Disk, DiskFile, FileKind};
use ottla_storage_files::{
    disk::{AlignedBuffer, Pace, UncachedFile, read_around_bad_blocks, unless_missing},
    faults::Stopping,
};
use parking_lot::Mutex;

use super::{
    damage::OUTDATED_PAGES,
    journal::Journal,
    ledger::SharedLedger,
    trailer::{PAGE, Trailer},
};
use crate::database::{beside, files::direct_disk};

/// How many pages are read at a time.
const STEP: usize = 32;

pub(crate) struct PageScrubber {
    path: PathBuf,
    inode: u64,
    /// Closing any descriptor of the database releases SQLite's locks. So this one stays open as long as the connections.
    file: Mutex<Option<Arc<dyn DiskFile>>>,
    ledger: SharedLedger,
}

impl PageScrubber {
    pub(crate) fn new(path: &Path, ledger: SharedLedger) -> io::Result<Self> {
        let inode = fs::metadata(path)?.ino();
        let file = direct_disk().open(path, Access::Read, FileKind::Direct)?;
        Ok(Self { path: path.into(), inode, file: Mutex::new(Some(file)), ledger })
    }

    /// Call this after the last connection is closed.
    pub(crate) fn close(&self) {
        self.file.lock().take();
    }

    pub(crate) fn damage(&self) -> Vec<Damage> {
        self.ledger.lock().damage.list()
    }

    pub(crate) fn scrub(&self, pace: Pace<'_>) -> io::Result<()> {
        let file = self.file.lock().clone().ok_or(Stopping)?;
        self.scrub_journal(file.as_ref(), pace)?;
        let (count, mut piece) = (self.ledger.lock().page_count(), AlignedBuffer::new(STEP * PAGE));
        let buf = &mut piece[..STEP * PAGE];
        for first in (1..=count).step_by(STEP) {
            pace(buf.len())?;
            let copied = self.ledger.lock().copied();
            let len = read_around_bad_blocks(file.as_ref(), buf, u64::from(first - 1) * PAGE as u64)?;
            buf[len..].fill(0);
            for (page, number) in buf.chunks(PAGE).zip(first..=count) {
                let trailer = Trailer::of(page, number);
                self.ledger.lock().judge_stored(number, trailer, copied);
            }
        }
        let is_gone = unless_missing(fs::metadata(&self.path))?.is_none_or(|found| found.ino() != self.inode);
        let mut ledger = self.ledger.lock();
        let outdated = ledger.has_wrong_sum().then_some(OUTDATED_PAGES);
        ledger.damage.set_file(is_gone.then_some("it was removed or replaced").or(outdated));
        Ok(())
    }

    /// Checks that a start after a crash would find all commits.
    fn scrub_journal(&self, database: &dyn DiskFile, pace: Pace<'_>) -> io::Result<()> {
        let ledger = self.ledger.lock();
        let commits = ledger.commits();
        let copied = ledger.copied();
        drop(ledger);
        let file = UncachedFile::open(&direct_disk(), &beside(&self.path, "-wal")?, Box::new(|_| Ok(())));
        let journal = match unless_missing(file)? {
            None => Journal::default(),
            Some(file) => {
                Journal::read(&|buf, at| pace(buf.len()).and_then(|()| file.read_at(buf, at)), commits)?
            }
        };
        let has_all = match journal.last_commit() {
            Some(last) => last == commits,
            // A shell can make a checkpoint and empty the journal.
            None => commits == copied || stored_commits(database)? >= commits,
        };
        let is_bad = !has_all || journal.frames.values().any(|frame| frame.trailer.is_none());
        let mut ledger = self.ledger.lock();
        if ledger.copied() == copied {
            ledger.damage.set_journal(is_bad);
        }
        Ok(())
    }
}

fn stored_commits(database: &dyn DiskFile) -> io::Result<u64> {
    let mut piece = AlignedBuffer::new(PAGE);
    let len = read_around_bad_blocks(database, &mut piece[..PAGE], 0)?;
    Ok(Trailer::of(&piece[..len], 1).map_or(0, |trailer| trailer.commit))
}
