//! The logs whose next batch the flusher cannot read, and when it tries them again. There is no I/O here.

use std::{collections::BTreeMap, io, time::Duration};

use ottla_records::{LogId, Offset};
use ottla_storage::conditions::{
    Case, Conditions,
    catalogue::{FILE_READ_FAILS, SUBJECT_UNSORTED},
};
use ottla_storage_files::disk::RemoteError;
use parking_lot::Mutex;

/// A batch counts as lost when all attempts in this time have found it so.
const LOST_AFTER: Duration = Duration::from_secs(600);
/// The flusher can be busy for hours between two attempts, so time alone proves nothing.
const ATTEMPTS_MIN: u32 = 5;
/// The pause after an attempt doubles from one second up to this.
const PAUSE_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct ReadFailures(Mutex<BTreeMap<LogId, ReadFailure>>);

#[derive(Debug)]
struct ReadFailure {
    offset: Offset,
    is_loss: bool,
    /// `None` while the batch only waits for its download.
    case: Option<Case>,
    since: Duration,
    attempts: u32,
    retry_at: Duration,
}

/// Why a batch cannot be read.
pub(crate) struct Unreadable {
    pub(crate) file: String,
    pub(crate) error: io::Error,
    /// Whether the bytes seem to be gone. A missing permission or a lack of memory says nothing about them.
    pub(crate) is_loss: bool,
}

impl ReadFailures {
    /// Records a failed attempt. Returns whether the batch counts as lost.
    pub(crate) fn add(&self, log: LogId, offset: Offset, why: &Unreadable, now: Duration) -> bool {
        let mut failures = self.0.lock();
        let is_loss = why.is_loss;
        let same = failures.get(&log).filter(|it| (it.offset, it.is_loss) == (offset, is_loss));
        let (since, attempts) = same.map_or((now, 1), |it| (it.since, it.attempts + 1));
        let retry_at = now + PAUSE_MAX.min(Duration::from_secs(2_u64.saturating_pow(attempts - 1)));
        let case = (!RemoteError::is_not_local(&why.error))
            .then(|| Case::new(&format!("{SUBJECT_UNSORTED}{}", why.file), &why.error));
        failures.insert(log, ReadFailure { offset, is_loss, case, since, attempts, retry_at });
        is_loss && attempts >= ATTEMPTS_MIN && now >= since + LOST_AFTER
    }

    /// Whether the next attempt for the batch at this offset must wait.
    pub(crate) fn is_paused(&self, log: LogId, offset: Offset, now: Duration) -> bool {
        self.0.lock().get(&log).is_some_and(|it| it.offset == offset && now < it.retry_at)
    }

    /// Forgets the batches that have been flushed or deleted, and reports the others.
    pub(crate) fn report(&self, conditions: &Conditions, next_to_flush: &dyn Fn(LogId) -> Option<Offset>) {
        let mut failures = self.0.lock();
        if failures.is_empty() {
            return;
        }
        failures.retain(|log, failure| next_to_flush(*log) == Some(failure.offset));
        let cases = || failures.values().flat_map(|failure| &failure.case);
        // The other cases are the scrubber's.
        conditions.retain(&FILE_READ_FAILS, &|open| {
            !open.subject.starts_with(SUBJECT_UNSORTED) || cases().any(|it| it.subject == open.subject)
        });
        cases().for_each(|case| conditions.raise(&FILE_READ_FAILS, case.clone()));
    }
}
