//! Finds the next matches in one partition.
//!
//! A log can only be read forwards. So a scan reads windows of offsets, and for the newest records first, each window ends
//! where the previous one began. Windows start small and grow, which also gets them quickly through the gaps of compaction.

use std::{
    collections::VecDeque,
    mem,
    ops::{ControlFlow, Range},
};

use ottla_records::Record;
use ottla_storage::gaps::Gaps;

use super::{
    judge::{Judge, Verdict},
    line,
    options::Options,
    reader::Reader,
};
use crate::reply::Error;

/// Windows grow until they have this many bytes.
const WINDOW_BYTES: usize = 2 << 20;
/// A window that turns out larger is given up for a smaller one.
const WINDOW_BYTES_MAX: usize = 8 * WINDOW_BYTES;
/// The window after one of this size still counts as small.
const SMALL_WINDOW_BYTES: u64 = 64 << 10;
/// How often a scan goes on with newer records. Without a limit, it would never end on a busy topic.
pub(super) const RENEWALS_MAX: u8 = 3;

/// A record that matches.
#[derive(Clone, Copy)]
pub(super) struct Hit {
    pub(super) offset: i64,
    pub(super) time: i64,
    /// About the length of its line.
    pub(super) len: usize,
    standing: Standing,
    /// The records of its window that the search passes before it.
    before: Counts,
}

/// Tells whether the next record of a partition matches the search.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Standing {
    NoMatch,
    /// Only in a lookup. A tombstone hides only the values of its own partition, so it comes after all other partitions.
    Tombstone,
    Match,
}

/// How many records there are, and how many of them the filter could not parse.
#[derive(Clone, Copy, Default)]
struct Counts {
    records: u32,
    unparsed: u32,
}

/// How much a search has passed. A search that continues from its cursor counts none of it again.
#[derive(Clone, Copy, Default)]
pub(super) struct Passed {
    pub(super) records: u64,
    pub(super) unparsed: u64,
    /// The stored size.
    pub(super) bytes: u64,
}

/// The state of a search in one partition.
#[derive(Default)]
pub(super) struct Scan {
    pub(super) partition: usize,
    /// The offsets that are not searched yet.
    pub(super) rest: Range<i64>,
    /// The matches that are not sent yet, in the order of the search.
    pub(super) hits: VecDeque<Hit>,
    /// The windows before the last one.
    earlier: Passed,
    /// The records and the stored bytes that the last window has taken from `rest`.
    last_window: (Counts, u64),
    /// The time of the last record that was searched.
    time: Option<i64>,
    /// The number of offsets in the next window.
    span: i64,
    /// Whether the storage has been told of the next window.
    is_prepared: bool,
    /// The offset from which it goes back, and how often [`renew`](Self::renew) has moved that.
    end: i64,
    renewals: u8,
}

/// The result of reading a window.
#[derive(Default)]
struct Window {
    offsets: Range<i64>,
    /// By offset.
    hits: VecDeque<Hit>,
    /// Whether there were more matches than `hits` may have.
    overflows: bool,
    /// The times of the first and the last record.
    times: Option<(i64, i64)>,
    counts: Counts,
    bytes: usize,
}

impl Scan {
    pub(super) fn new(partition: usize, rest: Range<i64>) -> Self {
        Self { partition, end: rest.end, rest, span: 1, ..Self::default() }
    }

    /// Gives a finished scan, newest first, the offsets that were appended since it began. Returns their number.
    pub(super) fn renew(&mut self, end: i64) -> i64 {
        if end <= self.end || self.renewals == RENEWALS_MAX {
            return 0;
        }
        self.rest = self.end..end;
        self.end = end;
        self.time = None;
        self.span = 1;
        self.renewals += 1;
        end - self.rest.start
    }

    /// The offsets that another search must cover to continue this one.
    pub(super) fn unsent(&self, newest_first: bool) -> Range<i64> {
        match self.hits.front() {
            Some(hit) if newest_first => self.rest.start..hit.offset + 1,
            Some(hit) => hit.offset..self.rest.end,
            None => self.rest.clone(),
        }
    }

    /// Everything before [`unsent`](Self::unsent).
    pub(super) fn passed(&self) -> Passed {
        let (all, bytes) = self.last_window;
        let (counts, bytes) = match self.hits.front() {
            Some(hit) => (hit.before, bytes * u64::from(hit.before.records) / u64::from(all.records)),
            None => (all, bytes),
        };
        Passed {
            records: self.earlier.records + u64::from(counts.records),
            unparsed: self.earlier.unparsed + u64::from(counts.unparsed),
            bytes: self.earlier.bytes + bytes,
        }
    }

    /// The partition with the greatest priority is next. `None` at the end.
    pub(super) fn priority(&self, newest_first: bool) -> Option<(bool, i64, Standing)> {
        let time = self.hits.front().map(|it| it.time).or(self.time);
        let standing = self.hits.front().map_or(Standing::NoMatch, |it| it.standing);
        let urgency = time.map_or(i64::MAX, |time| if newest_first { time } else { time.saturating_neg() });
        let priority = (standing != Standing::Tombstone, urgency, standing);
        (!self.hits.is_empty() || !self.rest.is_empty()).then_some(priority)
    }

    pub(super) fn next_window(&self, newest_first: bool) -> Range<i64> {
        let Range { start, end } = self.rest;
        let span = self.span.min(end - start);
        if newest_first { end - span..end } else { start..start + span }
    }

    /// Whether it needs another window, and waiting for that takes longer than searching it.
    pub(super) fn needs_small_window(&self) -> bool {
        self.hits.is_empty() && self.last_window.1 <= SMALL_WINDOW_BYTES
    }

    /// Lets the storage load the next window, which the search needs after the matches of this one.
    pub(super) fn prepare(&mut self, reader: &Reader<'_>, newest_first: bool) {
        if !self.rest.is_empty() && !mem::replace(&mut self.is_prepared, true) {
            reader.prepare(self.partition, &self.next_window(newest_first));
        }
    }

    /// Searches the next window for at most `hits_max` matches. There must be none left. An error changes nothing.
    pub(super) fn advance(
        &mut self,
        reader: &mut Reader<'_>,
        options: &Options,
        judge: &mut Judge,
        hits_max: usize,
    ) -> Result<(), Error> {
        let mut window = self.read(reader, options, judge, hits_max)?;
        self.is_prepared = false;
        let gaps = reader.gaps(self.partition);
        let before = gaps.records(self.rest.clone());
        if options.newest_first {
            if window.offsets.end < self.rest.end {
                self.span = (i64::from(window.counts.records) / 8).min(self.span / 2).max(1);
                return Ok(());
            }
            window.hits.make_contiguous().reverse();
            for Hit { before, .. } in &mut window.hits {
                before.records = window.counts.records - before.records - 1;
                before.unparsed = window.counts.unparsed - before.unparsed;
            }
        }
        // The next window finds the matches again that did not fit.
        let last = window.hits.back().filter(|_| window.overflows);
        let time = if options.newest_first {
            self.rest.end = last.map_or(window.offsets.start, |it| it.offset);
            window.times.map(|it| it.0)
        } else {
            self.rest.start = last.map_or(window.offsets.end, |it| it.offset + 1);
            window.times.map(|it| it.1)
        };
        self.time = last.map(|it| it.time).or(time).or(self.time);
        self.pass_gap(&gaps, options.newest_first);
        let done = (before - gaps.records(self.rest.clone())).max(1);
        let len = gaps.records(window.offsets.clone()).max(1);
        let counts = last.map_or(window.counts, |it| Counts { records: it.before.records + 1, ..it.before });
        self.earlier = self.passed();
        self.last_window = (counts, (window.bytes as f64 * done as f64 / len as f64).round() as u64);
        self.span = match window.bytes {
            _ if window.overflows => done,
            ..WINDOW_BYTES => done.saturating_mul(4),
            _ => done,
        };
        self.hits = window.hits;
        Ok(())
    }

    /// Skips the gap of a restore if the next window would begin in it. Windows that grew across it would cover the whole log.
    fn pass_gap(&mut self, gaps: &Gaps, newest_first: bool) {
        let Range { start, end } = self.rest;
        if !newest_first {
            self.rest.start = gaps.pass(start).min(end.max(start));
        } else if let Some(gap) = gaps.ranges().iter().find(|gap| gap.contains(&(end - 1))) {
            self.rest.end = gap.start.max(start);
        }
    }

    fn read(
        &self,
        reader: &mut Reader<'_>,
        options: &Options,
        judge: &mut Judge,
        hits_max: usize,
    ) -> Result<Window, Error> {
        let Range { start, end } = self.rest.clone();
        let wanted = self.next_window(options.newest_first);
        let mut window = Window { offsets: wanted.start..wanted.start, ..Window::default() };
        let mut next = start;
        judge.begin_window();
        loop {
            let unread = window.offsets.end..wanted.end;
            let covered = reader.read(self.partition, unread, next..end, &mut |record, batch| {
                next = record.offset.0 + 1;
                let verdict = if !options.includes(record.timestamp) || judge.rules_out(record, batch) {
                    Verdict::Skip
                } else {
                    judge.verdict(self.partition, record)
                };
                window.add(record, verdict, options, hits_max)
            });
            judge.check_time()?;
            let (covered, bytes) = match covered {
                Ok(it) => (it.offsets.start.0..it.offsets.end.0, it.stored_bytes),
                // An analysis has counted these records, so another attempt must begin after them.
                Err(_) if !options.newest_first && next > start => (start..next, 0),
                Err(error) => return Err(error),
            };
            // The window grows to whole batches, so that none is decompressed twice.
            window.offsets = window.offsets.start.min(covered.start).max(start)..covered.end.max(next);
            window.bytes += bytes;
            if !options.newest_first || window.offsets.end >= wanted.end || window.bytes > WINDOW_BYTES_MAX {
                return Ok(window);
            }
        }
    }
}

impl Window {
    /// Breaks if no later record can become a hit.
    fn add(
        &mut self,
        record: &Record<'_>,
        verdict: Verdict,
        options: &Options,
        hits_max: usize,
    ) -> ControlFlow<()> {
        let time = record.timestamp.0;
        let before = self.counts;
        self.counts.records = before.records.saturating_add(1);
        self.counts.unparsed = before.unparsed.saturating_add((verdict == Verdict::Unparsed).into());
        self.times = Some((self.times.map_or(time, |it| it.0), time));
        if verdict != Verdict::Send {
            return ControlFlow::Continue(());
        }
        if self.hits.len() == hits_max {
            self.overflows = true;
            if !options.newest_first {
                return ControlFlow::Break(());
            }
            self.hits.pop_front();
        }
        self.hits.push_back(Hit {
            offset: record.offset.0,
            time,
            len: line::expected_len(record, options.format),
            standing: if options.is_lookup && record.value.is_none() {
                Standing::Tombstone
            } else {
                Standing::Match
            },
            before,
        });
        ControlFlow::Continue(())
    }
}
