//! Uploads the [steps](crate::cuts::steps) after the last cut, on the cutter's thread.

use ottla_storage_local::capture::{CaptureError, Captured, Since};

use super::shared::{CopyError, Shared};
use crate::{
    claims::Claim,
    cuts::{
        CutId,
        steps::{BYTES_MAX, COUNT_MAX, Step, StepWriter},
    },
};

/// The steps of one cut.
pub(super) struct Stepper {
    cut: CutId,
    count: u64,
    bytes: usize,
}

impl Stepper {
    pub(super) fn after(cut: CutId) -> Self {
        Self { cut, count: 0, bytes: 0 }
    }

    /// Stores and confirms a step with all changes up to now. Only a cut can follow an error, because the step may still arrive.
    pub(super) fn step(mut self, shared: &Shared, claim: &Claim) -> Result<Self, CopyError> {
        let needs_cut = || CopyError::from(CaptureError::Failed("the changes need a cut".into()));
        if self.cut.claim != claim.number()
            || self.count == COUNT_MAX
            || shared.capture.uncopied_bytes() > BYTES_MAX as u64
        {
            return Err(needs_cut());
        }
        let mut writer = StepWriter::new(BYTES_MAX - self.bytes);
        let moment = shared.capture.cut(Since::LastStep, &mut |captured| {
            // A cut reports the hole.
            let is_written = !matches!(captured, Captured::Hole { .. }) && writer.write(&captured.into());
            if is_written { Ok(()) } else { Err(needs_cut()) }
        })?;
        let bytes = writer.finish();
        self.count += 1;
        self.bytes += bytes.len();
        claim.note_step(self.count)?;
        shared.state.lock().last_with_steps = Some(self.cut);
        shared.bucket.write(&Step { cut: self.cut, number: self.count, time: moment.time }.key(), bytes)?;
        claim.confirm()?;
        shared.set_complete_at(moment.at);
        shared.capture.confirm_step(moment);
        Ok(self)
    }
}
