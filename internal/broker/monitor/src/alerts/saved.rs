//! Saves the sent alerts of a single broker, so that a restart repeats none.
//!
//! Their file is padded and written in place, so a full disk still takes it. No backup has that file, so the broker's state has a copy.

use std::{
    fs::File,
    io::{self, Read},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::PathBuf,
    rc::{Rc, Weak},
    time::Duration,
};

use ottla_engine::{load_note, store_note};
use tokio::{
    task::{JoinHandle, spawn_blocking, spawn_local},
    time::{sleep, timeout},
};

use super::{Alerts, SentAlerts, sent::Summary};
use crate::Monitor;

/// The name of the file, and of the note with the copy.
const NAME: &str = "alerts";
const PADDED_BYTES: usize = 64 << 10;
const BYTES_MAX: u64 = 8 << 20;
const COPY_INTERVAL: Duration = Duration::from_secs(10);
/// A disk or a database that hangs must delay neither an alert nor a stop.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct SentFile {
    path: PathBuf,
    /// At most one thread waits for the disk.
    writing: Option<JoinHandle<io::Result<()>>>,
    /// The summary of the last write.
    written: Option<Summary>,
}

impl SentFile {
    pub(super) fn in_dir(dir: PathBuf) -> Self {
        Self { path: dir.join(NAME), writing: None, written: None }
    }

    pub(super) async fn read(&self) -> Option<SentAlerts> {
        let path = self.path.clone();
        let read =
            move || serde_json::from_reader(io::BufReader::new(File::open(path).ok()?.take(BYTES_MAX))).ok();
        timeout(STORE_TIMEOUT, spawn_blocking(read)).await.ok()?.ok()?
    }

    /// Writes the file before the broker stops.
    pub(super) async fn save_last(mut self, sent: &SentAlerts) {
        self.save(sent).await;
        if let Some(writing) = self.writing {
            let _ = timeout(STORE_TIMEOUT, writing).await;
        }
    }

    /// Starts to write the file if the alerts have changed, or if the last write has failed.
    pub(super) async fn save(&mut self, sent: &SentAlerts) {
        if let Some(writing) = self.writing.take_if(|it| it.is_finished())
            && !matches!(writing.await, Ok(Ok(())))
        {
            self.written = None;
        }
        if self.writing.is_some() || self.written.replace(sent.summary()) == Some(sent.summary()) {
            return;
        }
        let path = self.path.clone();
        let mut bytes = serde_json::to_vec(sent).unwrap_or_default();
        self.writing = Some(spawn_blocking(move || {
            let file = File::options().write(true).create(true).truncate(false).mode(0o600).open(path)?;
            bytes.resize(bytes.len().next_multiple_of(PADDED_BYTES), b' ');
            file.write_all_at(&bytes, 0)?;
            file.set_len(bytes.len() as u64)
        }));
    }
}

/// Reads the sent alerts, and starts to keep their copy current. `None` if the broker has no data directory.
pub(super) async fn open(monitor: &Weak<Monitor>, alerts: &Rc<Alerts>) -> Option<SentFile> {
    let running = monitor.upgrade()?;
    running.broker.condition_checks().measure().await;
    let file = file_of(&running)?;
    let mut sent = match file.read().await {
        None => read_copy(&running).await.unwrap_or_default(),
        Some(sent) => sent,
    };
    sent.hold(running.broker.clock().wall().0);
    alerts.sent.replace(sent);
    spawn_local(keep_copy(monitor.clone(), alerts.clone()));
    Some(file)
}

pub(super) fn file_of(monitor: &Monitor) -> Option<SentFile> {
    Some(SentFile::in_dir(monitor.broker.condition_checks().disk_use()?.dir.path))
}

async fn read_copy(monitor: &Monitor) -> Option<SentAlerts> {
    let text = timeout(STORE_TIMEOUT, load_note(monitor.broker.env(), NAME)).await.ok()?.ok()??;
    serde_json::from_str(&text).ok()
}

/// A write that fails is repeated. The storage reports its own faults.
async fn keep_copy(monitor: Weak<Monitor>, alerts: Rc<Alerts>) {
    let mut copied = SentAlerts::default().summary();
    loop {
        sleep(COPY_INTERVAL).await;
        let Some(env) = monitor.upgrade().map(|it| it.broker.env().clone()) else { return };
        let summary = alerts.sent.borrow().summary();
        if summary != copied {
            let text = serde_json::to_string(&*alerts.sent.borrow()).unwrap_or_default();
            if let Ok(Ok(())) = timeout(STORE_TIMEOUT, store_note(&env, NAME, text)).await {
                copied = summary;
            }
        }
    }
}
