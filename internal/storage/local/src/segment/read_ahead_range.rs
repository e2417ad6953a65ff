//! The range of a segment that is being read ahead of its reader.

use std::mem;

/// The range that is being read ahead. There is at most one for each segment. A second reader elsewhere in
/// the segment gets no read-ahead.
#[derive(Debug)]
pub(super) struct ReadAheadRange {
    /// Everything from the reader's position up to here is checked.
    at: u64,
    /// The system was asked to load everything up to here.
    asked: u64,
    /// The end of the range.
    until: u64,
}

/// The next step of read-ahead.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct ReadAheadStep {
    /// Where to continue checking batches.
    pub(crate) at: u64,
    /// The system was already asked to load everything up to here.
    pub(crate) asked: u64,
    /// The end of the range.
    pub(crate) until: u64,
}

impl ReadAheadRange {
    /// Begins read-ahead up to `until`, for a reader that read `from..end`.
    pub(super) fn new(from: u64, end: u64, until: u64) -> Self {
        Self { at: from, asked: end, until }
    }

    /// Extends the range to `until` for a reader that has reached `end`. Only a reader near the range extends
    /// it: `end` must lie in the range, in the checked bytes after it, or shortly before it.
    pub(super) fn go_on(&mut self, end: u64, until: u64) {
        let length = until.saturating_sub(end);
        if end <= self.until.max(self.at) && end.saturating_add(length) >= self.at {
            self.until = self.until.max(until);
        }
    }

    /// Where checking continues.
    pub(super) fn at(&self) -> u64 {
        self.at
    }

    /// Records that everything before `done` is checked.
    pub(super) fn came_to(&mut self, done: u64) {
        self.at = self.at.max(done);
    }

    /// Returns the next step; `None` at the end of the range.
    pub(super) fn step(&mut self) -> Option<ReadAheadStep> {
        if self.at.min(self.asked) >= self.until {
            return None;
        }
        let asked = mem::replace(&mut self.asked, self.until);
        Some(ReadAheadStep { at: self.at, asked, until: self.until })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_range_is_asked_for_once_and_goes_on_with_its_reader() {
        let mut ahead = ReadAheadRange::new(0, 100, 300);
        assert_eq!(ahead.step(), Some(ReadAheadStep { at: 0, asked: 100, until: 300 }));
        ahead.came_to(180);
        assert_eq!(ahead.step(), Some(ReadAheadStep { at: 180, asked: 300, until: 300 }));
        ahead.go_on(200, 400);
        ahead.came_to(250);
        assert_eq!(ahead.step(), Some(ReadAheadStep { at: 250, asked: 300, until: 400 }));
        ahead.came_to(400);
        assert_eq!(ahead.step(), None);
    }

    #[test]
    fn a_reader_elsewhere_changes_nothing() {
        let mut ahead = ReadAheadRange::new(1000, 1100, 1300);
        ahead.go_on(2000, 2200);
        ahead.go_on(100, 300);
        assert_eq!(ahead.step(), Some(ReadAheadStep { at: 1000, asked: 1100, until: 1300 }));
        ahead.came_to(1300);
        assert_eq!(ahead.step(), None);
    }

    /// A step checks more than was asked for. A reader that has used all of that before the next step must
    /// still get read-ahead.
    #[test]
    fn a_reader_that_has_caught_up_is_read_ahead_for() {
        let mut ahead = ReadAheadRange::new(0, 100, 300);
        assert!(ahead.step().is_some());
        ahead.came_to(800);
        ahead.go_on(800, 1000);
        assert_eq!(ahead.step(), Some(ReadAheadStep { at: 800, asked: 300, until: 1000 }));
    }

    #[test]
    fn what_is_checked_already_is_only_asked_for() {
        let mut ahead = ReadAheadRange::new(0, 100, 300);
        ahead.came_to(500);
        assert_eq!(ahead.step(), Some(ReadAheadStep { at: 500, asked: 100, until: 300 }));
        assert_eq!(ahead.step(), None);
    }
}
