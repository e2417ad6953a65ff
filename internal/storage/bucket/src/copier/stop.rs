//! Copies the last changes at a stop, for as long as bytes move, and marks the stop in the bucket.

use std::time::Duration;

use bytes::Bytes;
use ottla_storage::{BucketCall, Clock};

use super::shared::{CopierState, Requests, Shared};
use crate::cuts::keys::Stop;

/// The stop gives up if no upload ends within this time, plus the time that the running ones need on this link.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// How often the stop looks for progress, and the pause after a failure.
const PAUSE: Duration = Duration::from_millis(500);
/// A longer stop says what it waits for.
const QUIET_TIME: Duration = Duration::from_secs(2);
/// The longest wait for the mark of a stop.
const MARK_PATIENCE: Duration = Duration::from_secs(2);

struct LastCopy<'a> {
    shared: &'a Shared,
    began: Duration,
    uploaded_bytes: u64,
    progressed_at: Duration,
    failure: Option<String>,
    is_logged: bool,
}

/// Returns the reason if the copy stays incomplete.
pub(super) fn copy_last_changes(shared: &Shared) -> Result<(), String> {
    // A supervisor may kill the process during the upload. The state database is always durable.
    shared.capture.sync_wal().map_err(|error| error.to_string())?;
    let began = shared.now();
    let uploaded_bytes = uploaded_bytes(shared);
    let mut copy =
        LastCopy { shared, began, uploaded_bytes, progressed_at: began, failure: None, is_logged: false };
    let needs_base = || {
        let state = shared.state.lock();
        state.chain.is_none() || state.lacks_objects
    };
    loop {
        shared.bases_bucket.set_paused(!needs_base());
        copy.ask(|state| &mut state.cuts)?;
        if copy.failure.is_none() && needs_base() {
            shared.bases_bucket.set_paused(false);
            copy.ask(|state| &mut state.bases)?;
        }
        if copy.failure.is_none() && !needs_base() {
            return Ok(());
        }
        copy.wait(&|_| false)?;
    }
}

/// Tells a restore that it loses nothing. Without the mark, the restore only warns, so a failure is ignored.
pub(super) fn mark_if_complete(shared: &Shared) {
    let CopierState { last, is_reachable, lacks_objects, .. } = *shared.state.lock();
    let is_complete = is_reachable && !lacks_objects && shared.state.lock().stop_failure.is_none();
    if let Some((after, _)) = last.filter(|_| is_complete && !shared.capture.has_changes()) {
        let key = Stop { after, time: shared.time.wall() }.key();
        let _ = shared.bucket.with_time_limit(MARK_PATIENCE).write(&key, Bytes::new());
    }
}

impl LastCopy<'_> {
    /// Waits for one attempt, and notes its outcome.
    fn ask(&mut self, requests: fn(&mut CopierState) -> &mut Requests) -> Result<(), String> {
        let number = self.shared.change(|state| requests(state).ask());
        while !self.wait(&|state| requests(state).answered >= number)? {}
        self.failure = requests(&mut self.shared.state.lock()).failure.clone();
        Ok(())
    }

    /// Waits for a moment. Returns whether `is_done` holds, and fails if the stop must give up.
    fn wait(&mut self, is_done: &dyn Fn(&mut CopierState) -> bool) -> Result<bool, String> {
        let Shared { bucket, options, .. } = self.shared;
        let left = options.stop_limit.saturating_sub(self.shared.now() - self.began);
        if is_done(&mut *self.shared.wait(PAUSE.min(left), is_done).ok_or("the backup has stopped")?) {
            return Ok(true);
        }
        let now = self.shared.now();
        let upload_time = bucket.upload_time();
        let uploaded_bytes = uploaded_bytes(self.shared);
        // Without a request or a failure, the copier works on the disk.
        if uploaded_bytes > self.uploaded_bytes || (upload_time.is_none() && self.failure.is_none()) {
            self.uploaded_bytes = uploaded_bytes;
            self.progressed_at = now;
        }
        if now - self.progressed_at >= SILENCE_MAX + upload_time.unwrap_or_default() {
            return Err(self.failure.take().unwrap_or_else(|| "the bucket does not answer".into()));
        }
        let limit = options.stop_limit;
        if now - self.began >= limit {
            let slow = || format!("the upload takes longer than bucket.stop.timeout.ms, which is {limit:?}");
            return Err(self.failure.take().unwrap_or_else(slow));
        }
        if !self.is_logged && now - self.began >= QUIET_TIME {
            self.is_logged = true;
            tracing::info!(
                "all data is safe on the disk; uploading the last changes to the backup for up to {limit:?}"
            );
        }
        Ok(false)
    }
}

fn uploaded_bytes(shared: &Shared) -> u64 {
    shared.bucket.calls()[BucketCall::Put as usize].bytes
}
