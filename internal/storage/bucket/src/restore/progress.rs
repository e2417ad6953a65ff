//! How far a restore or a check has come.

use std::{fmt, sync::Arc};

use parking_lot::Mutex;

use crate::bucket::Bucket;

/// Clones share their state. It prints as `downloading the records: 512 of 2048 MiB (25 %)`, and as nothing while no step runs.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    count: Arc<Mutex<Option<Count>>>,
    /// Why requests wait.
    outage: Arc<Mutex<Option<String>>>,
}

#[derive(Clone, Copy, Debug)]
struct Count {
    activity: &'static str,
    unit: Unit,
    done: u64,
    total: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Unit {
    Bytes,
    Parts,
    Objects,
}

/// The step that is shown until this is dropped.
pub(super) struct Step<'a>(&'a Progress);

/// A handle whose requests outlast an outage, which `progress` then shows.
pub fn patient(bucket: &Bucket, progress: &Progress) -> Bucket {
    let outage = progress.outage.clone();
    bucket.outlasting_outages(Arc::new(move |why| *outage.lock() = why.map(Into::into)))
}

impl Progress {
    pub(super) fn step(&self, activity: &'static str, total: u64, unit: Unit) -> Step<'_> {
        *self.count.lock() = Some(Count { activity, unit, done: 0, total });
        Step(self)
    }
}

impl Step<'_> {
    pub(super) fn add(&self, done: u64) {
        if let Some(count) = &mut *self.0.count.lock() {
            count.done = count.done.saturating_add(done).min(count.total);
        }
    }
}

impl Drop for Step<'_> {
    fn drop(&mut self) {
        *self.0.count.lock() = None;
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(why) = &*self.outage.lock() {
            return write!(f, "waiting for the bucket, for up to 10 minutes: {why}");
        }
        let Some(Count { activity, unit, done, total }) = *self.count.lock() else { return Ok(()) };
        let (shift, unit) = match unit {
            Unit::Bytes => (20, "MiB"),
            Unit::Parts => (0, "parts"),
            Unit::Objects => (0, "objects"),
        };
        let percent = done.saturating_mul(100) / total.max(1);
        write!(f, "{activity}: {} of {} {unit} ({percent} %)", done >> shift, total >> shift)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_running_step_is_shown() {
        let progress = Progress::default();
        let step = progress.step("downloading", 8 << 20, Unit::Bytes);
        step.add(2 << 20);
        assert_eq!(progress.to_string(), "downloading: 2 of 8 MiB (25 %)");
        drop(step);
        assert_eq!(progress.to_string(), "");
    }
}
