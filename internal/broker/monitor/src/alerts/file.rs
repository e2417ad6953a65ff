//! Keeps the ledger of a single broker in its data directory, so that a restart repeats no alert.
//!
//! The file is padded and written in place, so a full disk still takes it. If it is lost or damaged, the broker uses the
//! copy in its state.

use std::{
    fs::File,
    io::{self, Read},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::PathBuf,
    time::Duration,
};

use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::timeout,
};

use super::ledger::{Ledger, Summary};

const NAME: &str = "alerts";
const PADDED_BYTES: usize = 64 << 10;
const BYTES_MAX: u64 = 8 << 20;
/// A disk that hangs must delay neither the alert about it nor a stop.
const PATIENCE: Duration = Duration::from_secs(2);

pub(crate) struct LedgerFile {
    path: PathBuf,
    /// At most one thread waits for the disk.
    writing: Option<JoinHandle<io::Result<()>>>,
    /// The summary of the ledger in the last write.
    written: Option<Summary>,
}

impl LedgerFile {
    pub(crate) fn in_dir(dir: PathBuf) -> Self {
        Self { path: dir.join(NAME), writing: None, written: None }
    }

    pub(crate) async fn read(&self) -> Option<Ledger> {
        let path = self.path.clone();
        let read =
            move || serde_json::from_reader(io::BufReader::new(File::open(path).ok()?.take(BYTES_MAX))).ok();
        timeout(PATIENCE, spawn_blocking(read)).await.ok()?.ok()?
    }

    /// Writes the ledger before the broker stops.
    pub(crate) async fn save_last(mut self, ledger: &Ledger) {
        self.save(ledger).await;
        if let Some(writing) = self.writing {
            let _ = timeout(PATIENCE, writing).await;
        }
    }

    /// Starts to write the ledger if it has changed, or if the last write has failed.
    pub(crate) async fn save(&mut self, ledger: &Ledger) {
        if let Some(writing) = self.writing.take_if(|it| it.is_finished())
            && !matches!(writing.await, Ok(Ok(())))
        {
            self.written = None;
        }
        if self.writing.is_some() || self.written.replace(ledger.summary()) == Some(ledger.summary()) {
            return;
        }
        let path = self.path.clone();
        let mut bytes = serde_json::to_vec(ledger).unwrap_or_default();
        self.writing = Some(spawn_blocking(move || {
            let file = File::options().write(true).create(true).truncate(false).mode(0o600).open(path)?;
            bytes.resize(bytes.len().next_multiple_of(PADDED_BYTES), b' ');
            file.write_all_at(&bytes, 0)?;
            file.set_len(bytes.len() as u64)
        }));
    }
}
