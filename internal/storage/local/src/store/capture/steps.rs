//! The capture's part in `durability = "bucket"`. Readers then see a batch only when the bucket has it.
//!
//! A *step* is a moment between two cuts. The next cut repeats the changes of all steps, so only a cut releases the held batches.

use std::{mem, sync::Arc};

use ottla_storage_state::BucketWait;

use super::{Capture, CaptureError, Moment, pages::failed};

impl Capture {
    /// The fact that the database stores about the last start.
    pub fn bucket_wait(&self) -> Result<BucketWait, CaptureError> {
        self.state.bucket_wait().map_err(failed)
    }

    pub fn set_bucket_wait(&self, wait: BucketWait) -> Result<(), CaptureError> {
        self.state.set_bucket_wait(wait).map_err(failed)
    }

    /// Keeps all further batches from readers until a cut or a step has them. No moment may be [kept](Self::keep_moment) from then on.
    pub fn hide_uncopied(&self) {
        self.state.track_commits();
        self.changes.lock().upload_room = Some(self.logs.inbox.upload_room.clone());
    }

    /// Lets producers wait while more than this many bytes wait for the next moment.
    pub fn limit_waiting_bytes(&self, bytes: u64) {
        self.logs.inbox.upload_room.set_limit(bytes);
    }

    /// The length of the hidden batches that no moment has.
    pub fn waiting_bytes(&self) -> u64 {
        self.logs.inbox.upload_room.waiting_bytes()
    }

    /// Like [`has_commits`](Self::has_commits), but the steps count as copied.
    pub fn has_commits_after_steps(&self) -> bool {
        let Some(step) = self.last_step.lock().clone() else { return self.has_commits() };
        let commit = self.state.page_versions().map_or(u64::MAX, |versions| versions.last_to_copy());
        step.commit < commit || step.log_changes < self.changes.lock().count
    }

    /// Records that the step of this moment is stored.
    pub fn confirm_step(&self, mut moment: Moment) {
        self.reveal(&mut moment);
        *self.last_step.lock() = Some(Arc::new(moment));
    }

    /// Shows readers the batches of a stored moment.
    pub(super) fn reveal(&self, moment: &mut Moment) {
        self.state.note_copied(moment.commit);
        let hidden = mem::take(&mut moment.hidden);
        let no_commit = self.changes.lock();
        let advanced =
            Vec::from_iter(hidden.iter().filter_map(|(log, end)| log.state.reveal(*end).then_some(log)));
        drop(no_commit);
        self.logs.inbox.notify_watchers(advanced);
    }
}
