//! The range of a segment that is being read ahead of its reader.

use std::ops::Range;

/// The range that is being read ahead. There is at most one for each segment. A second reader elsewhere in
/// the segment gets no read-ahead.
#[derive(Debug)]
pub(super) struct ReadAheadRange {
    /// Everything from the reader's position up to here is checked.
    at: u64,
    /// The end of the range.
    until: u64,
}

impl ReadAheadRange {
    /// Begins read-ahead up to `until`, for a reader that began at `from`.
    pub(super) fn new(from: u64, until: u64) -> Self {
        Self { at: from, until }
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

    /// The part that is not checked yet, if there is one.
    pub(super) fn step(&self) -> Option<Range<u64>> {
        (self.at < self.until).then_some(self.at..self.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_range_goes_on_with_its_reader() {
        let mut ahead = ReadAheadRange::new(0, 300);
        assert_eq!(ahead.step(), Some(0..300));
        ahead.came_to(180);
        assert_eq!(ahead.step(), Some(180..300));
        ahead.go_on(200, 400);
        ahead.came_to(250);
        assert_eq!(ahead.step(), Some(250..400));
        ahead.came_to(400);
        assert_eq!(ahead.step(), None);
    }

    #[test]
    fn a_reader_elsewhere_changes_nothing() {
        let mut ahead = ReadAheadRange::new(1000, 1300);
        ahead.go_on(2000, 2200);
        ahead.go_on(100, 300);
        assert_eq!(ahead.step(), Some(1000..1300));
        ahead.came_to(1300);
        assert_eq!(ahead.step(), None);
    }

    /// A step checks more than was asked for. A reader that has used all of that before the next step must
    /// still get read-ahead.
    #[test]
    fn a_reader_that_has_caught_up_is_read_ahead_for() {
        let mut ahead = ReadAheadRange::new(0, 300);
        assert!(ahead.step().is_some());
        ahead.came_to(800);
        ahead.go_on(800, 1000);
        assert_eq!(ahead.step(), Some(800..1000));
    }
}
