//! Chooses the runs that move to the store as a *page*, and the pages that return.
//!
//! One run with a summary replaces the runs of a page, and can become part of another page. So the size of a window does not depend
//! on the number of records in back-off, and its start and its totals stay exact.

use std::{ops::Range, time::Duration};

use super::{
    offsets::Window,
    rules::Rules,
    runs::{Page, Run, State, truncate},
};

/// A window keeps this many of the runs that could move, and this many failed records.
const KEPT_RUNS: usize = 1024;
const KEPT_RECORDS: i64 = 10_000;
const PAGE_RUNS: usize = 256;
/// Fewer runs or records are not worth a page.
const PAGE_MIN: usize = 32;
/// Due pages return until this many retries are available. These retries never move, so a page cannot go back and forth.
const READY_RETRIES: i64 = 500;

/// Neighbouring runs that can become a page. The first one is not finished.
struct Candidate {
    indexes: Range<usize>,
    unfinished: i64,
    level: u8,
}

impl Window {
    pub fn has_pages(&self) -> bool {
        self.runs.list().iter().any(|it| it.page().is_some())
    }

    pub fn should_page_out(&self, now: Duration) -> bool {
        self.best_candidate(now).is_some()
    }

    /// Replaces some runs with a page of this number, if the window is too large. Returns their first offset, and the runs.
    pub fn page_out(&mut self, number: u32, now: Duration) -> Option<(i64, Vec<Run>)> {
        let Candidate { indexes, unfinished, level } = self.best_candidate(now)?;
        let start = self.runs.start_of(indexes.start);
        let runs = self.runs.list()[indexes.clone()].to_vec();
        let mut due = Duration::MAX;
        let mut deliveries = u16::MAX;
        for run in &runs {
            match run.state {
                State::Available => due = due.min(now),
                State::Delayed(time) => due = due.min(time),
                State::Waiting(time) | State::Paged(Page { due: time, .. }) => {
                    due = due.min(time);
                    deliveries = deliveries.min(run.deliveries);
                }
                _ => {}
            }
        }
        let state = State::Paged(Page { number, level: level.saturating_add(1), unfinished, due });
        self.runs.replace(indexes, &[Run { deliveries, ..Run::new(runs.last()?.end, state) }]);
        self.runs.tidy();
        Some((start, runs))
    }

    /// The first offset and the number of the page that should return now.
    pub fn wanted_page(&self, rules: &Rules, now: Duration) -> Option<(i64, u32)> {
        let (start, number) = self.first_due_page(now)?;
        let totals = self.runs.totals();
        let is_needed = start < self.log_start
            || (totals.retries < READY_RETRIES
                && rules.counted_locks(totals.held) + totals.dead < rules.unfinished_max);
        (is_needed && self.has_space_for_page(rules)).then_some((start, number))
    }

    /// Like [`wanted_page`](Self::wanted_page), for a page that has one of these offsets.
    pub fn page_with(&self, offsets: &Range<i64>, rules: &Rules) -> Option<(i64, u32)> {
        let list = self.runs.list();
        let indexes = list.partition_point(|it| it.end <= offsets.start)..list.len();
        let starts = indexes.map(|index| (self.runs.start_of(index), &list[index]));
        let found = starts
            .take_while(|(start, _)| *start < offsets.end)
            .find_map(|(start, run)| Some((start, run.page()?.number)));
        found.filter(|_| self.has_space_for_page(rules))
    }

    /// Replaces a page with its runs, which must ascend from its first offset. Offsets that they lack become new records, so a lost
    /// page loses no job. Returns whether the window had the page.
    pub fn page_in(&mut self, (start, number): (i64, u32), mut runs: Vec<Run>) -> bool {
        let is_wanted = |(offsets, run): (Range<i64>, Run)| {
            offsets.start == start && run.page().is_some_and(|it| it.number == number)
        };
        let Some(index) = self.runs().position(is_wanted) else { return false };
        runs.push(Run::new(i64::MAX, State::Available));
        truncate(&mut runs, self.runs.list()[index].end);
        self.runs.replace(index..index + 1, &runs);
        self.runs.tidy();
        self.delete_before(self.log_start);
        true
    }

    /// This bounds the window while no page can be written.
    fn has_space_for_page(&self, rules: &Rules) -> bool {
        self.runs.list().len() <= 2 * KEPT_RUNS + 2 * rules.overtaken_max as usize
    }

    /// The first page that has available or deleted records.
    fn first_due_page(&self, now: Duration) -> Option<(i64, u32)> {
        self.runs().find_map(|(offsets, run)| {
            let page = run.page().filter(|it| it.due <= now || offsets.start < self.log_start)?;
            Some((offsets.start, page.number))
        })
    }

    fn best_candidate(&self, now: Duration) -> Option<Candidate> {
        if self.runs.list().len() > KEPT_RUNS {
            let mut all = self.candidates(u8::MAX, now);
            all.retain(|it| it.indexes.len() >= PAGE_MIN);
            if all.iter().map(|it| it.indexes.len()).sum::<usize>() > KEPT_RUNS {
                // Full pages of the lowest level keep the tree of pages flat.
                let full =
                    |level| self.candidates(level, now).into_iter().find(|it| it.indexes.len() == PAGE_RUNS);
                let lowest = (0..=all.iter().map(|it| it.level).max()?).find_map(full);
                return lowest.or_else(|| all.into_iter().max_by_key(|it| it.indexes.len()));
            }
        }
        (self.runs.totals().waiting + self.runs.totals().retries > KEPT_RECORDS).then_some(())?;
        let largest = self.candidates(0, now).into_iter().max_by_key(|it| it.unfinished);
        largest.filter(|it| it.unfinished >= PAGE_MIN as i64)
    }

    fn candidates(&self, level_max: u8, now: Duration) -> Vec<Candidate> {
        let mut all = Vec::<Candidate>::new();
        let mut retries = 0;
        let first_due = self.first_due_page(now).map(|(start, _)| start);
        for (index, (offsets, run)) in self.runs().enumerate() {
            let length = offsets.end - offsets.start;
            let (unfinished, level) = match run.state {
                State::Held(..) | State::Dead(_) => continue,
                State::Available if run.deliveries == 0 => continue,
                State::Available if retries < READY_RETRIES => {
                    retries += length;
                    continue;
                }
                State::Paged(page) if page.level > level_max || first_due == Some(offsets.start) => continue,
                State::Paged(page) => (page.unfinished.min(length), page.level),
                State::Available | State::Waiting(_) | State::Delayed(_) => (length, 0),
                State::Finished => (0, 0),
            };
            match all.last_mut().filter(|it| it.indexes.end == index && it.indexes.len() < PAGE_RUNS) {
                Some(last) => {
                    last.indexes.end += 1;
                    last.unfinished += unfinished;
                    last.level = last.level.max(level);
                }
                None if unfinished > 0 => {
                    all.push(Candidate { indexes: index..index + 1, unfinished, level })
                }
                None => {}
            }
        }
        all
    }
}
