//! Copies the changed pages of the state database without a snapshot, which would let its journal grow during an outage.
//!
//! A *pass* reads a few pages at a time while the writer goes on. It leaves the pages that change meanwhile to the next pass. When
//! few pages are left, the writer pauses, and those are set aside together.

use std::{
    fs::{self, File},
    io::{self, Read, Seek, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use ottla_storage_state::{CommittedPages, PAGE};

use super::{Capture, CaptureError, Captured, Sink};

/// How many pages are read at a time.
pub(super) const STEP: usize = 64;
/// How many pages are set aside in memory. Further ones go into a file.
const IN_MEMORY: usize = 4 * STEP;
const SPOOL_FILE: &str = "state.db-pages";

impl Capture {
    /// Makes passes over the commits from `first` on, as long as that shortens the pause. Returns the first commit that is left.
    pub(super) fn send_most_pages<E: From<CaptureError>>(
        &self,
        mut first: u64,
        each: Sink<'_, E>,
    ) -> Result<u64, E> {
        let mut before = usize::MAX;
        loop {
            let left = self.state.page_versions().map_err(failed)?.count_from(first);
            if left <= IN_MEMORY || left > before / 2 {
                return Ok(first);
            }
            first = self.send_pass(first, each)? + 1;
            before = left;
        }
    }

    /// Sends the pages that the commits from `first` up to the present one were the last to write. Returns that commit.
    pub(super) fn send_pass<E: From<CaptureError>>(&self, first: u64, each: Sink<'_, E>) -> Result<u64, E> {
        let last = self.state.page_versions().map_err(failed)?.last_commit();
        let mut next = Some(1);
        while let Some(number) = next {
            let pages;
            (pages, next) =
                self.state.between_commits(move |it| it.read(first..=last, number, STEP)).map_err(failed)?;
            send(&pages, each)?;
        }
        Ok(last)
    }
}

/// The pages that were set aside at a moment.
pub(super) struct LastPages {
    memory: Vec<u8>,
    /// It has no name, so a crash leaves nothing.
    spool: Option<File>,
}

impl LastPages {
    /// Sets aside the pages of the commits from `first` on.
    pub(super) fn read(pages: &CommittedPages<'_>, first: u64, dir: &Path) -> io::Result<Self> {
        let (memory, mut next) = pages.read(first..=u64::MAX, 1, IN_MEMORY)?;
        if next.is_none() {
            return Ok(Self { memory, spool: None });
        }
        let mut spool = unnamed_file(&dir.join(SPOOL_FILE))?;
        while let Some(number) = next {
            let step;
            (step, next) = pages.read(first..=u64::MAX, number, STEP)?;
            spool.write_all(&step)?;
        }
        spool.rewind()?;
        Ok(Self { memory, spool: Some(spool) })
    }

    pub(super) fn send<E: From<CaptureError>>(mut self, each: Sink<'_, E>) -> Result<(), E> {
        while !self.memory.is_empty() {
            send(&self.memory, each)?;
            self.memory.clear();
            if let Some(spool) = &self.spool {
                spool.take((STEP * PAGE) as u64).read_to_end(&mut self.memory).map_err(failed)?;
            }
        }
        Ok(())
    }
}

/// Creates a file, and removes its name at once. No other thread may use this path.
pub(super) fn unnamed_file(path: &Path) -> io::Result<File> {
    let file = File::options().read(true).write(true).create(true).truncate(true).mode(0o600).open(path)?;
    fs::remove_file(path).map(|()| file)
}

fn send<E>(pages: &[u8], each: Sink<'_, E>) -> Result<(), E> {
    pages.chunks(STEP * PAGE).try_for_each(|step| each(Captured::Pages(step)))
}

pub(super) fn failed(error: impl std::fmt::Display) -> CaptureError {
    CaptureError::Failed(format!("cannot back up state.db: {error}"))
}
