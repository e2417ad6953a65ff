//! Rule 2 in a partition with records: finds out whether a member begins at the end, and leads its successor to that position.
//!
//! When a member finds no commit, its coordinator lets all brokers watch the member's client id and address in that partition.
//!
//! | the group has | the watch |
//! |---|---|
//! | no position | reports one if the client asks for the end, and then fetches there |
//! | a position | answers the client's question for the end with it, until the client has fetched |
//!
//! Other consumers can have the same id and address. A position only ever replaces the end, so a mistake repeats records and skips none.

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
    BoundsQuestion, Consumer, PURGE_INTERVAL,
    news::{News, Outbox},
};
use crate::consumers::fetch_positions::Fetcher;

/// The call that starts watches. The JSON of a [`WatchRequest`] follows. The answer is empty if the broker has taken them all.
pub(crate) const WATCH_CALL: &[u8] = b"watch ";
const WATCH_TIME: Duration = Duration::from_secs(60);
/// About how much memory a watch takes, without its group's id.
const WATCH_BYTES: usize = 256;
/// The most groups, and the most connections, of one client in a partition.
const SHARERS_MAX: usize = 256;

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
    /// The group's position, or else the last stable offset when the member asked for its commit.
    pub(crate) offset: i64,
    pub(crate) is_position: bool,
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
    all: HashMap<(LogId, Fetcher), Client>,
    bytes: usize,
    purged_at: Duration,
}

/// A client id and an address in one log.
#[derive(Default)]
struct Client {
    /// One for each group.
    watches: Vec<Watch>,
    /// The connections that have fetched before the end, or have ended a watch, since the last one began.
    begun: Vec<u64>,
    bounds_question: BoundsQuestion,
}

struct Watch {
    group: Arc<str>,
    partition: WatchedPartition,
    until: Duration,
    /// The last connection that has asked for the end.
    asked_on: Option<u64>,
}

impl Starts {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// Returns whether it has had the memory for all watches.
    pub(crate) fn watch(
        &self,
        WatchRequest { group, fetcher, partitions }: &WatchRequest,
        now: Duration,
    ) -> bool {
        let watches = &mut *self.watches.lock();
        watches.purge(now);
        let is_complete = partitions.iter().all(|&partition| {
            if watches.bytes >= self.bytes_max {
                return false;
            }
            let client = watches.all.entry((LogId(partition.log), *fetcher)).or_default();
            client.watches.retain(|it| it.group != *group);
            if client.watches.len() >= SHARERS_MAX {
                return false;
            }
            watches.bytes += WATCH_BYTES + group.len();
            client.watches.reserve_exact(1);
            client.watches.push(Watch {
                group: group.clone(),
                partition,
                until: now + WATCH_TIME,
                asked_on: None,
            });
            (client.begun, client.bounds_question) = Default::default();
            true
        });
        self.has_watches.store(!watches.all.is_empty(), Ordering::Release);
        is_complete
    }

    /// Follows a [`WATCH_CALL`], and returns its answer.
    pub(crate) fn watch_for_peer(&self, body: &[u8], now: Duration) -> &'static [u8] {
        if serde_json::from_slice(body).is_ok_and(|request| self.watch(&request, now)) {
            b""
        } else {
            b"refused"
        }
    }

    pub(super) fn note_earliest(&self, consumer: Consumer, log: LogId, now: Duration) {
        self.with_client(consumer, log, now, |client| client.bounds_question.begin(consumer, now));
    }

    /// Notes a question for the end. Returns the position that must replace the answer.
    pub(super) fn note_latest(&self, consumer: Consumer, log: LogId, now: Duration) -> Option<Offset> {
        let position = self.with_client(consumer, log, now, |client| {
            let is_for_bounds = client.bounds_question.end(consumer, now);
            // sarama always asks for both bounds, so that also counts for a watch without a position.
            for watch in client.watches.iter_mut().filter(|it| !is_for_bounds || !it.partition.is_position) {
                watch.asked_on = Some(consumer.connection);
            }
            let positions = client.watches.iter().map(|it| it.partition).filter(|it| it.is_position);
            positions.map(|it| Offset(it.offset)).min().filter(|_| !is_for_bounds)
        });
        position.flatten()
    }

    /// The member begins at the first record. KafkaJS has given up its commit for this reset, so the group needs a position.
    pub(super) fn note_reset(&self, consumer: Consumer, log: LogId, now: Duration, outbox: &Outbox) {
        self.with_client(consumer, log, now, |client| {
            client.watches.extract_if(.., |it| !it.partition.is_position).for_each(|it| it.report(0, outbox));
        });
    }

    pub(super) fn note_fetch(
        &self,
        consumer: Consumer,
        offsets: impl Iterator<Item = (LogId, Offset)>,
        now: Duration,
        outbox: &Outbox,
    ) {
        if !self.has_watches.load(Ordering::Acquire) {
            return;
        }
        let watches = &mut *self.watches.lock();
        watches.purge(now);
        for (log, offset) in offsets {
            if let Some(client) = watches.all.get_mut(&(log, consumer.fetcher)) {
                client.note_fetch(consumer.connection, offset.0, outbox);
            }
        }
        self.has_watches.store(!watches.all.is_empty(), Ordering::Release);
    }

    fn with_client<T>(
        &self,
        consumer: Consumer,
        log: LogId,
        now: Duration,
        work: impl FnOnce(&mut Client) -> T,
    ) -> Option<T> {
        if !self.has_watches.load(Ordering::Acquire) {
            return None;
        }
        let watches = &mut *self.watches.lock();
        watches.purge(now);
        watches.all.get_mut(&(log, consumer.fetcher)).map(work)
    }
}

impl Watches {
    fn purge(&mut self, now: Duration) {
        if now >= self.purged_at + PURGE_INTERVAL {
            self.all.retain(|_, client| {
                client.watches.retain(|it| now < it.until);
                !client.watches.is_empty()
            });
            self.all.shrink_to_fit();
            self.bytes =
                self.all.values().flat_map(|it| &it.watches).map(|it| WATCH_BYTES + it.group.len()).sum();
            self.purged_at = now;
        }
    }
}

impl Client {
    fn note_fetch(&mut self, connection: u64, offset: i64, outbox: &Outbox) {
        if self.begun.contains(&connection) {
            return;
        }
        let is_at_end = |it: &mut Watch| {
            !it.partition.is_position && it.asked_on.is_some() && offset >= it.partition.offset
        };
        self.watches.extract_if(.., is_at_end).for_each(|it| it.report(it.partition.offset, outbox));
        // One connection is the start of one group. The lower positions stay, so the other groups skip nothing.
        let used = self.watches.iter().enumerate().filter(|(_, it)| it.is_used_by(connection, offset));
        let highest = used.max_by_key(|(_, it)| it.partition.offset).map(|(at, _)| at);
        let is_before_end = self.watches.iter().any(|it| offset < it.partition.offset);
        if (highest.map(|at| self.watches.swap_remove(at)).is_some() || is_before_end)
            && self.begun.len() < SHARERS_MAX
        {
            self.begun.push(connection);
        }
    }
}

impl Watch {
    /// Whether a fetch shows that a member has got the position, or does not want it.
    fn is_used_by(&self, connection: u64, offset: i64) -> bool {
        let WatchedPartition { offset: position, is_position, .. } = self.partition;
        is_position
            && (offset < position || self.asked_on.is_some_and(|it| it == connection || offset == position))
    }

    fn report(&self, offset: i64, outbox: &Outbox) {
        let WatchedPartition { topic, partition, .. } = self.partition;
        outbox.add(&self.group, News::Began { topic, partition, offset });
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::consumers::start_positions::ConsumerWatch;

    enum Event {
        /// A member of this group finds neither a commit nor a position. The log ends at 100.
        Start(&'static str),
        /// A member finds no commit, and the group has this position.
        Return(&'static str, i64),
        Earliest(u64),
        /// A connection asks for the end, and must get this position instead.
        Latest(u64, Option<i64>),
        Fetch(u64, i64),
        Wait(u64),
    }
    use Event::*;

    /// Returns the groups that have got the position 100.
    fn run(events: &[Event]) -> Vec<String> {
        let watch = ConsumerWatch::new(1 << 20);
        let fetcher = Fetcher::new("rdkafka", "/10.0.0.1");
        let mut now = Duration::from_secs(5);
        let on = |connection| Consumer { fetcher, connection, repeats_resets: false, seeks_position: false };
        let begin = |group: &str, offset, is_position, now| {
            let partitions =
                vec![WatchedPartition { topic: [1; 16], partition: 0, log: 7, offset, is_position }];
            let request =
                serde_json::to_vec(&WatchRequest { group: group.into(), fetcher, partitions }).unwrap();
            assert_eq!(watch.starts.watch_for_peer(&request, now), b"");
        };
        for (at, event) in events.iter().enumerate() {
            match *event {
                Start(group) => begin(group, 100, false, now),
                Return(group, position) => begin(group, position, true, now),
                Earliest(connection) => watch.note_earliest(on(connection), LogId(7), now),
                Latest(connection, expected) => {
                    assert_eq!(
                        watch.note_latest(on(connection), LogId(7), now),
                        expected.map(Offset),
                        "event {at}"
                    );
                }
                Fetch(connection, offset) => {
                    watch.note_fetch(on(connection), [(LogId(7), Offset(offset))].into_iter(), now)
                }
                Wait(seconds) => now += Duration::from_secs(seconds),
            }
        }
        let batch = watch.outbox.take().now_or_never().unwrap_or_default();
        let began = News::Began { topic: [1; 16], partition: 0, offset: 100 };
        assert!(batch.values().all(|news| *news == [began.clone()]), "{batch:?}");
        batch.keys().map(ToString::to_string).collect()
    }

    #[test]
    fn a_member_that_asks_for_the_end_and_fetches_there_gives_its_group_a_position() {
        assert_eq!(run(&[Start("a"), Start("a"), Latest(1, None), Fetch(1, 103), Fetch(1, 110)]), ["a"]);
        // Another consumer with the same id reads older records.
        assert_eq!(run(&[Start("a"), Start("b"), Fetch(2, 0), Latest(1, None), Fetch(1, 100)]), ["a", "b"]);
    }

    #[test]
    fn a_member_that_begins_elsewhere_gives_its_group_no_position() {
        for events in [
            &[Start("a"), Fetch(1, 0), Latest(1, None), Fetch(1, 100)][..],
            &[Start("a"), Fetch(1, 100)],
            &[Start("a"), Wait(60), Latest(1, None), Fetch(1, 100)],
        ] {
            assert_eq!(run(events), [""; 0]);
        }
    }

    #[test]
    fn a_position_replaces_the_end_until_the_member_has_fetched() {
        for last in [Fetch(2, 40), Fetch(2, 0), Fetch(1, 70), Wait(60)] {
            let other_reader = Fetch(3, 100);
            run(&[
                Return("a", 40),
                Latest(1, Some(40)),
                other_reader,
                Earliest(1),
                Latest(1, None),
                Latest(1, Some(40)),
                last,
                Latest(1, None),
            ]);
        }
    }

    #[test]
    fn groups_with_one_client_id_get_the_lower_position_until_both_have_fetched() {
        let (a, b) = (Return("a", 40), Return("b", 60));
        run(&[
            a,
            b,
            Latest(1, Some(40)),
            Fetch(1, 40),
            Fetch(1, 40),
            Latest(2, Some(40)),
            Fetch(2, 40),
            Latest(2, None),
        ]);
    }
}
