//! Rule 2: records how all clients together have read a partition since a coordinator noted its end.
//!
//! A watch changes no answer. A missing watch proves nothing, so the broker may drop any of them.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
};

use ottla_records::{LogId, Offset};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The JSON of a [`WatchCall`] and its watches follows. The answer is the JSON of what the broker has seen for each.
pub(crate) const WATCH_CALL: &[u8] = b"watch ";
/// About how much memory a watch takes, if it is the only one of its log.
const WATCH_BYTES: usize = 128;
/// The most watches of one log. Each fetch visits them all.
const PER_LOG_MAX: usize = 256;

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) enum WatchCall {
    Begin,
    Report,
    End,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Watch {
    /// A random number.
    pub(crate) id: u64,
    pub(crate) log: u64,
    /// The noted end. A fetch below it ends the watch.
    pub(crate) end: i64,
}

/// The requests since the beginning of a watch.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(crate) struct Seen {
    is_fetched: bool,
    questions_for_start: u32,
    questions_for_end: u32,
}

impl Seen {
    /// Adds the requests that another broker has seen.
    pub(crate) fn and(self, other: Self) -> Self {
        Self {
            is_fetched: self.is_fetched || other.is_fetched,
            questions_for_start: self.questions_for_start.saturating_add(other.questions_for_start),
            questions_for_end: self.questions_for_end.saturating_add(other.questions_for_end),
        }
    }

    /// Whether somebody has asked for the end and has fetched there. A paused member with `earliest` shows only in its
    /// question for the start, so each such question needs one for the end beside it.
    pub(crate) fn shows_start_at_end(self) -> bool {
        self.is_fetched && self.questions_for_end >= self.questions_for_start.max(1)
    }
}

#[derive(Default)]
pub struct FetchWatch {
    /// Without watches, a request takes no lock.
    has_watches: AtomicBool,
    watches: Mutex<Watches>,
    len_max: usize,
}

#[derive(Default)]
struct Watches {
    /// The oldest watch of a log comes first.
    by_log: BTreeMap<LogId, Vec<(Watch, Seen)>>,
    len: usize,
}

impl FetchWatch {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { len_max: bytes_max / WATCH_BYTES, ..Self::default() }
    }

    /// Call it when a fetch arrives.
    pub fn note_fetch(&self, offsets: impl Iterator<Item = (LogId, Offset)>) {
        self.change_if_any(|watches| {
            for (log, offset) in offsets {
                watches.retain(log, |watch, seen| {
                    seen.is_fetched = true;
                    offset.0 >= watch.end
                });
            }
        });
    }

    pub fn note_question_for_start(&self, log: LogId) {
        self.add(log, Seen { questions_for_start: 1, ..Seen::default() });
    }

    pub fn note_question_for_end(&self, log: LogId) {
        self.add(log, Seen { questions_for_end: 1, ..Seen::default() });
    }

    /// Returns for each watch what this broker has seen, if it has the watch after the call.
    pub(crate) fn answer(&self, call: WatchCall, asked: &[Watch]) -> Vec<Option<Seen>> {
        let watches = &mut *self.watches.lock();
        let answer = |watch: &Watch| {
            let log = LogId(watch.log);
            match call {
                WatchCall::Begin => watches.insert(*watch, self.len_max),
                WatchCall::Report => {}
                WatchCall::End => watches.retain(log, |it, _| it != watch),
            }
            watches.by_log.get(&log)?.iter().find(|(it, _)| it == watch).map(|(_, seen)| *seen)
        };
        let answers = asked.iter().map(answer).collect();
        self.has_watches.store(watches.len > 0, Ordering::Release);
        answers
    }

    /// Follows a [`WATCH_CALL`].
    pub(crate) fn answer_peer(&self, body: &[u8]) -> Option<Vec<u8>> {
        let (call, watches) = serde_json::from_slice::<(WatchCall, Vec<Watch>)>(body).ok()?;
        serde_json::to_vec(&self.answer(call, &watches)).ok()
    }

    fn add(&self, log: LogId, request: Seen) {
        self.change_if_any(|watches| {
            watches
                .by_log
                .get_mut(&log)
                .into_iter()
                .flatten()
                .for_each(|(_, seen)| *seen = seen.and(request));
        });
    }

    fn change_if_any(&self, change: impl FnOnce(&mut Watches)) {
        if self.has_watches.load(Ordering::Acquire) {
            let watches = &mut *self.watches.lock();
            change(watches);
            self.has_watches.store(watches.len > 0, Ordering::Release);
        }
    }
}

impl Watches {
    /// A coordinator that has failed does not end its watches. So a new watch displaces those of the oldest log, or the oldest of its own.
    fn insert(&mut self, watch: Watch, len_max: usize) {
        while self.len >= len_max
            && let Some((_, dropped)) = self.by_log.pop_first()
        {
            self.len -= dropped.len();
        }
        let of_log = self.by_log.entry(LogId(watch.log)).or_default();
        if of_log.len() >= PER_LOG_MAX {
            of_log.remove(0);
        } else {
            of_log.reserve_exact(1);
            self.len += 1;
        }
        of_log.push((watch, Seen::default()));
    }

    fn retain(&mut self, log: LogId, mut stays: impl FnMut(&Watch, &mut Seen) -> bool) {
        let Some(of_log) = self.by_log.get_mut(&log) else { return };
        self.len -= of_log.extract_if(.., |(watch, seen)| !stays(watch, seen)).count();
        if of_log.is_empty() {
            self.by_log.remove(&log);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn watch(id: u64, log: u64) -> Watch {
        Watch { id, log, end: 10 }
    }

    #[test]
    fn watches_that_nobody_ends_make_room_for_new_ones() {
        let fetches = FetchWatch::new(300 * WATCH_BYTES);
        let kept = |all: &[Watch]| fetches.answer(WatchCall::Report, all).iter().flatten().count();
        let of_one_log = Vec::from_iter((0..1000).map(|id| watch(id, 0)));
        fetches.answer(WatchCall::Begin, &of_one_log);
        assert_eq!([kept(&of_one_log), kept(&of_one_log[999..])], [PER_LOG_MAX, 1]);

        let of_many_logs = Vec::from_iter((1..=1000).map(|log| watch(0, log)));
        fetches.answer(WatchCall::Begin, &of_many_logs);
        assert_eq!([kept(&of_one_log), kept(&of_many_logs), kept(&of_many_logs[999..])], [0, 300, 1]);

        fetches.answer(WatchCall::End, &of_many_logs);
        assert!(!fetches.has_watches.load(Ordering::Acquire));
    }
}
