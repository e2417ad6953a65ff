//! Rule 2 in a partition with records: finds out whether a member begins at the end.
//!
//! When a member finds no commit, its coordinator lets all brokers watch the member's client id and address in that partition. The
//! member has begun at the end if that client asks for the end, and then fetches there on a connection that had not fetched before.
//! Other consumers can have the same id. So each watching group needs a connection of its own, and a lower fetch ends the watch.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use ottla_records::{LogId, Offset};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{
    Consumer,
    news::{News, Outbox},
};
use crate::fetch_positions::Fetcher;

/// The call that starts watches. The JSON of a [`WatchRequest`] follows.
pub(crate) const WATCH_CALL: &[u8] = b"watch ";
const WATCH_TIME: Duration = Duration::from_secs(60);
/// How long a lower fetch can take a position back.
const DOUBT_TIME: Duration = Duration::from_secs(10);
const PURGE_INTERVAL: Duration = Duration::from_secs(1);
/// About how much memory a watch takes, without its group's id.
const WATCH_BYTES: usize = 256;
/// The most groups that one client can start in a partition at the same time.
const GROUPS_MAX: usize = 256;

#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct WatchRequest {
    pub(crate) group: Arc<str>,
    pub(crate) fetcher: Fetcher,
    pub(crate) partitions: Vec<WatchedPartition>,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct WatchedPartition {
    pub(crate) topic: [u8; 16],
    pub(crate) partition: i32,
    pub(crate) log: u64,
    /// The last stable offset when the member asked for its commit.
    pub(crate) end: i64,
}

#[derive(Default)]
pub(crate) struct Starts {
    /// Without watches, a fetch takes no lock.
    has_watches: AtomicBool,
    watches: Mutex<Watches>,
    bytes_max: usize,
}

#[derive(Default)]
struct Watches {
    all: HashMap<(LogId, Fetcher), Vec<Watch>>,
    bytes: usize,
    purged_at: Duration,
}

struct Watch {
    group: Arc<str>,
    partition: WatchedPartition,
    since: Duration,
    until: Duration,
    /// How many other groups have been starting with the same client id.
    rivals: usize,
    has_asked_for_end: bool,
    /// The connections that have begun at the end, and their offsets.
    began: Vec<(u64, Offset)>,
}

impl Starts {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(crate) fn watch(&self, WatchRequest { group, fetcher, partitions }: &WatchRequest, now: Duration) {
        let watches = &mut *self.watches.lock();
        watches.purge(now);
        for &partition in partitions {
            let key = (LogId(partition.log), *fetcher);
            let mut same = watches.all.remove(&key).unwrap_or_default();
            same.retain(|it| now < it.until && (it.group != *group || !it.is_decided()));
            if same.iter().all(|it| it.group != *group) {
                let mut rivals = 0;
                for rival in same.iter_mut().filter(|it| !it.is_decided()) {
                    (rival.rivals, rivals) = (rival.rivals + 1, rivals + 1);
                }
                if watches.bytes < self.bytes_max && same.len() < GROUPS_MAX {
                    watches.bytes += WATCH_BYTES + group.len();
                    same.reserve_exact(1);
                    same.push(Watch {
                        group: group.clone(),
                        partition,
                        since: now,
                        until: now + WATCH_TIME,
                        rivals,
                        has_asked_for_end: false,
                        began: Vec::new(),
                    });
                }
            }
            if !same.is_empty() {
                watches.all.insert(key, same);
            }
        }
        self.has_watches.store(!watches.all.is_empty(), Ordering::Release);
    }

    /// Follows a [`WATCH_CALL`].
    pub(crate) fn watch_for_peer(&self, body: &[u8], now: Duration) {
        if let Ok(request) = serde_json::from_slice(body) {
            self.watch(&request, now);
        }
    }

    pub(super) fn note_latest(&self, consumer: Consumer, log: LogId) {
        if self.has_watches.load(Ordering::Acquire)
            && let Some(same) = self.watches.lock().all.get_mut(&(log, consumer.fetcher))
        {
            same.iter_mut().for_each(|it| it.has_asked_for_end = true);
        }
    }

    /// The member begins at the first record. KafkaJS has given up its commit for this reset, so the group needs a position.
    pub(super) fn note_reset(&self, consumer: Consumer, log: LogId, now: Duration, outbox: &Outbox) {
        if self.has_watches.load(Ordering::Acquire)
            && let Some(same) = self.watches.lock().all.get_mut(&(log, consumer.fetcher))
        {
            for watch in same.iter_mut().filter(|it| now < it.until && !it.is_decided()) {
                watch.report(Some(0), outbox);
                watch.until = now;
            }
        }
    }

    pub(super) fn note_fetch(
        &self,
        consumer: Consumer,
        first_fetch_at: Duration,
        offsets: impl Iterator<Item = (LogId, Offset)>,
        now: Duration,
        outbox: &Outbox,
    ) {
        if !self.has_watches.load(Ordering::Acquire) {
            return;
        }
        let watches = &mut *self.watches.lock();
        for (log, offset) in offsets {
            let Some(same) = watches.all.get_mut(&(log, consumer.fetcher)) else { continue };
            for watch in same.iter_mut().filter(|it| now < it.until) {
                if offset.0 < watch.partition.end {
                    if watch.is_decided() {
                        watch.report(None, outbox);
                    }
                    watch.until = now;
                } else if watch.has_asked_for_end && first_fetch_at >= watch.since {
                    watch.note_start(consumer.connection, offset, now, outbox);
                }
            }
        }
        watches.purge(now);
        self.has_watches.store(!watches.all.is_empty(), Ordering::Release);
    }
}

impl Watches {
    fn purge(&mut self, now: Duration) {
        if now >= self.purged_at + PURGE_INTERVAL {
            self.all.retain(|_, same| {
                same.retain(|it| now < it.until);
                !same.is_empty()
            });
            self.all.shrink_to_fit();
            self.bytes = self.all.values().flatten().map(|it| WATCH_BYTES + it.group.len()).sum();
            self.purged_at = now;
        }
    }
}

impl Watch {
    fn is_decided(&self) -> bool {
        self.began.len() > self.rivals
    }

    fn note_start(&mut self, connection: u64, offset: Offset, now: Duration, outbox: &Outbox) {
        if self.is_decided() || self.began.iter().any(|it| it.0 == connection) {
            return;
        }
        self.began.push((connection, offset));
        if self.is_decided() {
            self.until = now + DOUBT_TIME;
            self.report(self.began.iter().map(|it| it.1.0).min(), outbox);
        }
    }

    fn report(&self, offset: Option<i64>, outbox: &Outbox) {
        let WatchedPartition { topic, partition, .. } = self.partition;
        outbox.add(&self.group, News::Began { topic, partition, offset });
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::positions::ConsumerWatch;

    enum Event {
        /// A member of this group finds no commit. The log ends at 100.
        Start(&'static str),
        Latest,
        /// A new connection fetches at an offset.
        Fetch(u64, i64),
        /// So does one that has fetched before.
        OldFetch(i64),
        Wait(u64),
    }
    use Event::*;

    fn reports(events: &[Event]) -> Vec<(String, Option<i64>)> {
        let (watch, fetcher) = (ConsumerWatch::new(1 << 20), Fetcher::new("rdkafka", "/10.0.0.1"));
        let (mut now, on) =
            (Duration::from_secs(5), |connection| Consumer { fetcher, connection, repeats_resets: false });
        let partitions = vec![WatchedPartition { topic: [1; 16], partition: 0, log: 7, end: 100 }];
        for event in events {
            let at = |offset| [(LogId(7), Offset(offset))].into_iter();
            match *event {
                Start(group) => {
                    let request =
                        WatchRequest { group: group.into(), fetcher, partitions: partitions.clone() };
                    watch.starts.watch_for_peer(&serde_json::to_vec(&request).unwrap(), now);
                }
                Latest => assert!(!watch.note_latest(on(9), LogId(7), now)),
                Fetch(connection, offset) => watch.note_fetch(on(connection), now, at(offset), now),
                OldFetch(offset) => watch.note_fetch(on(9), Duration::ZERO, at(offset), now),
                Wait(seconds) => now += Duration::from_secs(seconds),
            }
        }
        let mut found = Vec::new();
        for (group, news) in watch.outbox.take().now_or_never().unwrap_or_default() {
            for news in news {
                let News::Began { offset, .. } = news else { panic!("{news:?}") };
                found.push((group.to_string(), offset));
            }
        }
        found
    }

    #[test]
    fn a_member_that_asks_for_the_end_and_fetches_there_has_begun_there() {
        let found = reports(&[Start("a"), Start("a"), Latest, Fetch(1, 103), Fetch(1, 110)]);
        assert_eq!(found, [("a".into(), Some(103))]);
    }

    #[test]
    fn no_other_reader_gives_a_member_a_position() {
        for events in [
            &[Start("a"), Fetch(1, 0), Latest, Fetch(1, 100)][..],
            &[Start("a"), Fetch(1, 100)],
            &[Start("a"), Latest, OldFetch(100)],
            &[Start("a"), Wait(60), Latest, Fetch(1, 100)],
            &[Start("a"), Start("b"), Latest, Fetch(1, 100), Fetch(1, 101)],
            &[Start("a"), Start("b"), Latest, Fetch(1, 100), Fetch(2, 0)],
        ] {
            assert_eq!(reports(events), []);
        }
    }

    #[test]
    fn groups_with_one_client_id_get_positions_if_each_begins_at_the_end() {
        let together = reports(&[Start("a"), Start("b"), Latest, Fetch(1, 102), Fetch(2, 101)]);
        assert_eq!(together, [("a".into(), Some(101)), ("b".into(), Some(101))]);
        let in_turn =
            reports(&[Start("a"), Latest, Fetch(1, 100), Start("b"), Latest, OldFetch(100), Fetch(2, 105)]);
        assert_eq!(in_turn, [("a".into(), Some(100)), ("b".into(), Some(105))]);
    }

    #[test]
    fn a_lower_fetch_takes_a_new_position_back() {
        let after = |seconds| reports(&[Start("a"), Latest, Fetch(1, 100), Wait(seconds), Fetch(2, 0)]);
        assert_eq!(after(9), [("a".into(), Some(100)), ("a".into(), None)]);
        assert_eq!(after(10), [("a".into(), Some(100))]);
    }
}
