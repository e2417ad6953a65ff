//! Positions in the routed logs, and the spans of records that a session has yet to read.

use std::ops::Range;

use ottla_records::{LogId, Offset};

use crate::record::Location;

/// The most spans in one log. Beyond it, a quarter of them are joined with their neighbours.
const SPANS_MAX: usize = 512;
/// A read returns many records anyway, so a shorter gap does not begin a new span.
const GAP_MIN: i64 = 64;

/// How far the follower had read some logs at one moment.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Positions(Box<[Location]>);

impl Positions {
    pub(crate) fn locations(&self) -> &[Location] {
        &self.0
    }

    pub(crate) fn locations_mut(&mut self) -> &mut [Location] {
        &mut self.0
    }

    pub(crate) fn get(&self, log: LogId) -> Option<Offset> {
        self.0.binary_search_by_key(&log, |location| location.log).ok().map(|at| self.0[at].offset)
    }

    /// Whether the follower had read this record.
    pub(crate) fn covers(&self, location: Location) -> bool {
        self.get(location.log).is_some_and(|offset| location.offset < offset)
    }

    /// For the positions of all logs: the first offset of a log that the follower read later. A missing log is either newer
    /// than all others, or was gone already.
    pub(crate) fn first_later(&self, log: LogId) -> Offset {
        let is_newer = || self.0.last().is_some_and(|last| last.log < log);
        self.get(log).unwrap_or_else(|| if is_newer() { Offset::ZERO } else { Offset(i64::MAX) })
    }

    /// For the positions of all logs: whether the follower read this record later.
    pub(crate) fn precede(&self, location: Location) -> bool {
        self.first_later(location.log) <= location.offset
    }
}

impl FromIterator<Location> for Positions {
    fn from_iter<I: IntoIterator<Item = Location>>(locations: I) -> Self {
        let mut locations = Box::<[Location]>::from_iter(locations);
        locations.sort_unstable();
        Self(locations)
    }
}

/// Consecutive records of a log, some of which are wanted.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Span {
    pub(crate) log: LogId,
    pub(crate) start: Offset,
    pub(crate) end: Offset,
    /// How many of them are wanted. It becomes an estimate when a span with other records is cut.
    pub(crate) messages: u64,
}

impl Span {
    pub(crate) fn first(&self) -> Location {
        Location { log: self.log, offset: self.start }
    }

    fn len(&self) -> u64 {
        self.end.0.abs_diff(self.start.0)
    }

    fn join(&mut self, later: &Self) {
        self.end = self.end.max(later.end);
        self.messages = self.messages.saturating_add(later.messages).min(self.len());
    }

    /// Keeps only these offsets. Returns whether any is left.
    fn clip(&mut self, offsets: Range<Offset>) -> bool {
        let before = self.len().max(1);
        (self.start, self.end) = (self.start.max(offsets.start), self.end.min(offsets.end));
        let kept = (u128::from(self.messages) * u128::from(self.len())).div_ceil(before.into());
        self.messages = u64::try_from(kept).unwrap_or(u64::MAX);
        self.start < self.end
    }
}

/// Spans that contain all wanted records. They are sorted, and do not overlap. Their number is bounded, so they can contain
/// other records too.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Backlog(Vec<Span>);

impl Backlog {
    pub(crate) fn spans(&self) -> &[Span] {
        &self.0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.capacity() * size_of::<Span>()
    }

    /// About how many records are wanted.
    pub(crate) fn messages(&self) -> u64 {
        self.0.iter().fold(0, |sum, span| sum.saturating_add(span.messages))
    }

    /// The first record in a log.
    pub(crate) fn first_in(&self, log: LogId) -> Option<Offset> {
        self.0
            .get(self.0.partition_point(|span| span.log < log))
            .filter(|span| span.log == log)
            .map(|span| span.start)
    }

    /// The first record in each log.
    pub(crate) fn firsts(&self) -> impl Iterator<Item = Location> + Clone {
        let next = |span: &&Span| self.0.get(self.0.partition_point(|other| other.log <= span.log));
        std::iter::successors(self.0.first(), next).map(Span::first)
    }

    /// Adds a record. Unless it `may_grow`, it takes memory only for the first span of a log.
    pub(crate) fn add(&mut self, Location { log, offset }: Location, may_grow: bool) {
        let new = Span { log, start: offset, end: offset.plus(1), messages: 1 };
        let at = self.0.partition_point(|span| span.log <= log);
        let has_space = may_grow || self.0.len() < self.0.capacity();
        match self.0[..at].last_mut().filter(|last| last.log == log) {
            Some(last) if last.start <= offset && (offset.0 - last.end.0 < GAP_MIN || !has_space) => {
                last.join(&new)
            }
            Some(last) if offset < last.start => self.merge(&Self(vec![new])),
            _ => {
                if self.0.len() == self.0.capacity() {
                    self.0.reserve_exact(1 + if may_grow { self.0.len() / 2 } else { 0 });
                }
                self.0.insert(at, new);
                self.limit_spans(log);
            }
        }
    }

    /// Adds the records of another backlog.
    pub(crate) fn merge(&mut self, other: &Self) {
        if !other.is_empty() {
            *self = self.0.iter().chain(&other.0).copied().collect();
        }
    }

    /// Keeps only the offsets that `kept` names for each log.
    pub(crate) fn clip(&mut self, kept: impl Fn(LogId) -> Range<Offset>) {
        self.0.retain_mut(|span| span.clip(kept(span.log)));
        self.0.shrink_to(2 * self.0.len());
    }

    /// Drops the records of one log that come before this one.
    pub(crate) fn drop_before(&mut self, location: Location) {
        let begin = self.0.partition_point(|span| span.log < location.log);
        let mut end = self.0.partition_point(|span| span.first() < location);
        end -= usize::from(begin < end && self.0[end - 1].clip(location.offset..Offset(i64::MAX)));
        self.0.drain(begin..end);
        self.0.shrink_to(2 * self.0.len());
    }

    /// Closes the gaps that are shortest for their age. Most sessions need only the newer spans of a filter.
    fn limit_spans(&mut self, log: LogId) {
        let of_log = self.0.partition_point(|it| it.log < log)..self.0.partition_point(|it| it.log <= log);
        if of_log.len() <= SPANS_MAX {
            return;
        }
        let mut spans = self.0[of_log.clone()].to_vec();
        let end = spans[spans.len() - 1].end.0;
        let cost =
            |at: usize| (spans[at].start.0 - spans[at - 1].end.0) as f64 / (end - spans[at - 1].end.0) as f64;
        let mut gaps = Vec::from_iter((1..spans.len()).map(|at| (cost(at).to_bits(), at)));
        gaps.sort_unstable();
        let mut is_closed = vec![false; spans.len()];
        gaps[..spans.len() - SPANS_MAX / 4 * 3].iter().for_each(|(_, at)| is_closed[*at] = true);
        let mut is_closed = is_closed[1..].iter();
        spans.dedup_by(|later, earlier| {
            is_closed.next().is_some_and(|it| *it).then(|| earlier.join(later)).is_some()
        });
        self.0.splice(of_log, spans);
    }
}

impl FromIterator<Span> for Backlog {
    fn from_iter<I: IntoIterator<Item = Span>>(spans: I) -> Self {
        let mut spans = Vec::from_iter(spans.into_iter().filter(|span| span.start < span.end));
        spans.sort();
        let touch = |later: &Span, earlier: &Span| later.log == earlier.log && later.start <= earlier.end;
        spans.dedup_by(|later, earlier| touch(later, earlier).then(|| earlier.join(later)).is_some());
        let mut backlog = Self(spans);
        Vec::from_iter(backlog.firsts()).into_iter().for_each(|first| backlog.limit_spans(first.log));
        backlog.0.shrink_to_fit();
        backlog
    }
}

#[cfg(test)]
mod tests {

    use std::collections::BTreeSet;

    use ottla_storage::{Random, SeededRandom};

    use super::*;

    fn at(log: u64, offset: i64) -> Location {
        Location { log: LogId(log), offset: Offset(offset) }
    }

    #[test]
    fn no_record_leaves_a_backlog_until_it_is_dropped() {
        for seed in 0..6 {
            let random = SeededRandom::new(seed);
            let mut wanted = BTreeSet::new();
            let mut halves = [Backlog::default(), Backlog::default()];
            let mut end = 0;
            for _ in 0..5000 {
                end += 1 + (random.next_u64() % [3, 300, 30_000][seed as usize % 3]) as i64;
                let location = at(1 + random.next_u64() % 2, end);
                halves[random.next_u64() as usize % 2].add(location, seed < 5);
                wanted.insert(location);
            }
            let [mut backlog, other] = halves;
            backlog.merge(&other);
            assert_eq!(backlog.messages(), 5000);
            backlog.drop_before(at(2, end / 2));
            wanted.retain(|location| location.log.0 == 1 || location.offset.0 >= end / 2);
            let has = |it: &Location| {
                backlog.0.iter().any(|span| span.log == it.log && (span.start..span.end).contains(&it.offset))
            };
            assert!(wanted.iter().all(has) && backlog.0.len() <= 2 * SPANS_MAX, "seed {seed}");
            assert!(backlog.0.is_sorted() && backlog.first_in(LogId(2)) >= Some(Offset(end / 2)));
        }
    }

    #[test]
    fn a_long_gap_stays_open_when_spans_are_joined() {
        let mut backlog = Backlog::default();
        let offsets = (0..1000).map(|number| 100 * number);
        offsets
            .clone()
            .chain(offsets.map(|offset| offset + 1_000_000))
            .for_each(|it| backlog.add(at(1, it), true));
        assert!(backlog.0.iter().map(Span::len).sum::<u64>() < 200_000);
    }
}
