//! Read-ahead: after a long read of a segment, a reader thread [loads](super::loader) the next bytes before they are requested.
//! So loading and checking overlap with sending.
//!
//! A *window* is the range ahead of one consumer. Only the page cache holds its bytes. All windows share a limit, because a consumer
//! of many partitions would otherwise evict them before it returns.

use std::{
    collections::VecDeque,
    ops::Range,
    sync::{Arc, Weak},
    time::Duration,
};

use super::{
    loader::{IfBusy, ONE_STEP},
    readers::Readers,
};
use crate::{
    log::{LocalLog, epochs::Epochs},
    segment::{BatchStart, Segment, TRUST_PERIOD},
};

/// A window has twice the length that its consumer asks for, up to this limit.
const WINDOW_BYTES_MAX: u64 = 32 << 20;
/// Each long read searches the windows, so their number has a limit too.
const WINDOWS_MAX: usize = 512;

/// The windows of a store. The one that was used longest ago comes first.
#[derive(Default)]
pub(super) struct Windows {
    windows: VecDeque<Window>,
    bytes_max: u64,
}

struct Window {
    segment: Weak<Segment>,
    range: Range<u64>,
    /// By the monotonic clock.
    read_at: Duration,
    /// The next batch to load. `None` while a thread loads the window, and when it is loaded.
    unloaded: Option<(BatchStart, Epochs)>,
}

/// The part of a window that a reader thread has taken.
pub(super) struct ReadAhead {
    segment: Weak<Segment>,
    from: BatchStart,
    until: u64,
    epochs: Epochs,
}

impl Readers {
    /// Moves the window of a consumer that has asked for `wanted` bytes, and has read from the batch `first` up to position `end`.
    pub(super) fn request_read_ahead(
        &self,
        log: &LocalLog,
        segment: &Arc<Segment>,
        (first, end): (BatchStart, u64),
        wanted: usize,
    ) {
        let until = end + WINDOW_BYTES_MAX.min((wanted as u64).saturating_mul(2));
        self.move_window(log, segment, first, end..until);
        if let Some(rest @ 1..) = until.checked_sub(segment.len())
            && let Some(next) = log.view(|view| view.segment_with(view.end_of(segment)?).cloned())
        {
            self.move_window(log, &next, BatchStart { at: 0, offset: next.base() }, 0..rest);
        }
    }

    /// Loads one step of a window. Then other readers get their turn.
    pub(super) fn read_ahead(&self, work: ReadAhead) {
        let Some(Ok(file)) = work.segment.upgrade().map(|segment| self.open_log(&segment)) else { return };
        let reached = self.load(&file, &work.epochs, work.from, work.until, ONE_STEP, IfBusy::Stop);
        if let Some(reached) = reached.ok().filter(|it| *it != work.from) {
            self.queue.lock().windows.go_on(ReadAhead { from: reached, ..work });
        }
    }

    fn move_window(&self, log: &LocalLog, segment: &Arc<Segment>, first: BatchStart, ahead: Range<u64>) {
        let range = ahead.start..ahead.end.min(segment.len());
        let is_loaded = range.is_empty() || segment.checked().contains(range.start, range.end);
        let window = (!is_loaded && !segment.is_remote()).then(|| Window {
            segment: Arc::downgrade(segment),
            range,
            read_at: self.clock.monotonic(),
            unloaded: Some((first, log.view(|view| view.epochs.since(first.offset)))),
        });
        let windows = &mut self.queue.lock().windows;
        windows.leave(segment, first.at..ahead.start);
        if window.is_some_and(|window| windows.add(window)) {
            self.wake.notify_one();
        }
    }
}

impl Windows {
    pub(super) fn new(bytes_max: u64) -> Self {
        Self { windows: VecDeque::new(), bytes_max }
    }

    /// Takes the work of the window whose consumer has read longest ago, because that one will probably be needed first.
    pub(super) fn next_work(&mut self) -> Option<ReadAhead> {
        self.windows.iter_mut().find_map(|window| {
            let (from, epochs) = window.unloaded.take()?;
            Some(ReadAhead { segment: window.segment.clone(), from, until: window.range.end, epochs })
        })
    }

    /// Returns unfinished work to its window, which may have moved meanwhile.
    fn go_on(&mut self, ReadAhead { segment, from, epochs, .. }: ReadAhead) {
        let mut windows = self.windows.iter_mut();
        if let Some(window) = windows.find(|it| it.segment.ptr_eq(&segment) && it.range.contains(&from.at)) {
            window.unloaded = Some((from, epochs));
        }
    }

    /// Removes the windows that a read has reached.
    fn leave(&mut self, segment: &Arc<Segment>, read: Range<u64>) {
        self.windows.retain(|it| {
            it.segment.as_ptr() != Arc::as_ptr(segment)
                || read.end < it.range.start
                || it.range.end < read.start
        });
    }

    /// Returns `false` if the limits leave no room. Only windows whose checks have expired make room, so the others stay useful.
    fn add(&mut self, window: Window) -> bool {
        while self.windows.pop_front_if(|oldest| oldest.read_at + TRUST_PERIOD <= window.read_at).is_some() {}
        let bytes: u64 = self.windows.iter().chain([&window]).map(|it| it.range.end - it.range.start).sum();
        let fits = bytes <= self.bytes_max && self.windows.len() < WINDOWS_MAX;
        self.windows.extend(fits.then_some(window));
        fits
    }
}

#[cfg(test)]
mod tests {
    use ottla_records::{LogId, Offset};

    use super::*;

    fn segment() -> Arc<Segment> {
        Arc::new(Segment::closed(LogId(1), Offset(0), 10_000, 0, 0))
    }

    fn start(at: u64) -> BatchStart {
        BatchStart { at, offset: Offset(at as i64) }
    }

    /// Reads 100 bytes, and asks for a window of 200.
    fn read(windows: &mut Windows, segment: &Arc<Segment>, at: u64, read_at: Duration) -> bool {
        windows.leave(segment, at..at + 100);
        let segment = Arc::downgrade(segment);
        let unloaded = Some((start(at), Epochs::default()));
        windows.add(Window { segment, range: at + 100..at + 300, read_at, unloaded })
    }

    #[test]
    fn each_consumer_of_a_segment_has_a_window_that_moves_with_it() {
        let mut windows = Windows::new(400);
        let segment = segment();
        for at in [0, 5000, 90, 5100, 190] {
            assert!(read(&mut windows, &segment, at, Duration::ZERO));
        }
        let older = windows.next_work().unwrap();
        let newer = windows.next_work().unwrap();
        assert_eq!([(older.from.at, older.until), (newer.from.at, newer.until)], [(5100, 5400), (190, 490)]);
        windows.go_on(ReadAhead { from: start(5400), ..older });
        assert!(windows.next_work().is_none(), "the older window is loaded");
        windows.go_on(ReadAhead { from: start(350), ..newer });
        assert_eq!(windows.next_work().map(|work| work.from), Some(start(350)));
    }

    #[test]
    fn a_window_beyond_the_limit_waits_until_an_abandoned_one_expires() {
        let mut windows = Windows::new(400);
        let segments = [segment(), segment(), segment()];
        let mut sweep = |at, segments: &[Arc<Segment>], now| {
            Vec::from_iter(segments.iter().map(|segment| read(&mut windows, segment, at, now)))
        };
        assert_eq!(sweep(0, &segments, Duration::ZERO), [true, true, false]);
        assert_eq!(sweep(100, &segments[1..], TRUST_PERIOD / 2), [true, false]);
        assert_eq!(sweep(200, &segments[1..], TRUST_PERIOD), [true, true]);
    }
}
