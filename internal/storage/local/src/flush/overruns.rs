//! Notices that flushes keep missing their deadlines on a disk with known limits. There is no I/O here.
//!
//! Producers then wait for the flusher. That lowers their rate, so the limits alone would still seem to leave room for it.

use std::{ops::Range, time::Duration};

/// Overruns count if they go on for this long. A single stall of the disk causes fewer.
const TIME_MIN: Duration = Duration::from_millis(2500);
/// After this time without an overrun, they have ended.
const GAP: Duration = Duration::from_secs(2);

/// The time from the first of the recent overruns to the last.
#[derive(Debug, Default)]
pub(super) struct Overruns(Option<Range<Duration>>);

impl Overruns {
    pub(super) fn note(&mut self, now: Duration) {
        self.0 = Some(self.recent(now).map_or(now, |it| it.start)..now);
    }

    pub(super) fn go_on(&self, now: Duration) -> bool {
        self.recent(now).is_some_and(|it| it.end - it.start >= TIME_MIN)
    }

    fn recent(&self, now: Duration) -> Option<&Range<Duration>> {
        self.0.as_ref().filter(|it| now < it.end + GAP)
    }
}
