//! Decides where a group starts in a partition without a valid commit, so that `auto.offset.reset=latest` skips no record.
//! If no rule applies, the client's `auto.offset.reset` decides. A group's *interest* in a topic begins when it first subscribes
//! or commits there. `docs/internals/positions.md` gives the reasons.
//!
//! | rule | module |
//! |---|---|
//! | 1. A partition that is younger than a group's interest in its topic starts at its first record. | `interests`, `patterns`, `creators` |
//! | 2. In any other partition, the group keeps the position at which its member began. | `interests`, `starts` |
//! | 3. A reset after lost records leads to the first record that exists. | `resets` |
//! | 4. A stopped group keeps its offsets. | `stopped` |
//!
//! `news` sends a broker's observations to the group's coordinator. `groups/start_positions.rs` applies the rules to the group's requests.
//!
//! Invariant: a rule only makes a consumer read more. It gives the consumer the first record, or replaces the end with an earlier offset.

mod creators;
mod interests;
mod news;
mod patterns;
mod resets;
mod starts;
mod stopped;

use std::time::Duration;

use ottla_records::{LogId, Offset};
use ottla_storage::Log;

pub(crate) use self::{
    creators::CREATOR_CALL,
    interests::{Assignee, INTEREST_BYTES, Interests, POSITION_BYTES, Start},
    news::{NEWS_CALL, News},
    starts::{WATCH_CALL, WatchRequest, WatchedPartition},
    stopped::StoppedGroups,
};
use self::{creators::Creators, news::Outbox, patterns::Patterns, resets::Resets, starts::Starts};
use crate::consumers::fetch_positions::Fetcher;

/// How often old watches and resets are freed.
const PURGE_INTERVAL: Duration = Duration::from_secs(1);
/// A request for the end that follows one for the start within this time is a question for both bounds.
const BOUNDS_TIME: Duration = Duration::from_secs(1);

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub struct Consumer {
    pub fetcher: Fetcher,
    /// The id of its connection.
    pub connection: u64,
    /// Whether its library asks for the end again if a rebalance has overtaken the answer, even after it has fetched elsewhere.
    pub repeats_resets: bool,
    /// Whether this request for the end is known to look for a position, even if it follows one for the start.
    pub seeks_position: bool,
}

/// Watches the requests with which consumers find their first offsets. These requests name no group.
pub struct ConsumerWatch {
    pub(crate) starts: Starts,
    pub(crate) resets: Resets,
    pub(crate) patterns: Patterns,
    pub(crate) creators: Creators,
    pub(crate) outbox: Outbox,
}

impl ConsumerWatch {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let eighth = bytes_max / 8;
        Self {
            starts: Starts::new(4 * eighth),
            resets: Resets::new(2 * eighth),
            patterns: Patterns::new(eighth),
            creators: Creators::default(),
            outbox: Outbox::new(eighth),
        }
    }

    /// Notes that one connection has asked for a group's coordinator and for a topic that does not exist.
    pub fn note_missing_topic(&self, group: &str, topic: &str) {
        self.outbox.add(group, News::MissingTopic(topic.into()));
    }

    /// Notes that one connection has asked for a group's coordinator and for all topics. It did so first when this log was the newest.
    pub fn note_all_topics(&self, group: &str, fetcher: Fetcher, newest_log: LogId) {
        self.outbox.add(group, News::AllTopics { fetcher, newest_log: newest_log.0 });
    }

    /// Whether a topic of this log's name was deleted at this time or later, as far as the broker remembers.
    pub fn was_deleted_since(&self, log: &dyn Log, time: Duration) -> bool {
        self.resets.was_deleted_since(log, time)
    }

    /// Whether a fetch continues at the connection's position in a deleted topic. It must then be out of range.
    pub fn is_old_position(&self, consumer: Consumer, log: LogId, offset: Offset, now: Duration) -> bool {
        self.resets.take_old_position(consumer, log, now).is_some_and(|it| it.contains(&offset))
    }

    /// Call it when a fetch arrives.
    pub fn note_fetch(
        &self,
        consumer: Consumer,
        offsets: impl Iterator<Item = (LogId, Offset)>,
        now: Duration,
    ) {
        self.starts.note_fetch(consumer, offsets, now, &self.outbox);
    }

    /// Notes the logs in which a fetch has succeeded.
    pub fn note_success(&self, consumer: Consumer, logs: impl Iterator<Item = LogId>, now: Duration) {
        self.resets.end(consumer, logs, now);
    }

    /// Notes that a fetch at this offset was out of range. `is_shared` tells whether the consumer may ask for the end on another connection.
    pub fn note_out_of_range(
        &self,
        consumer: Consumer,
        log: &dyn Log,
        offset: Offset,
        is_shared: bool,
        now: Duration,
    ) {
        self.resets.begin(consumer, log, offset, is_shared, now);
    }

    /// Notes a request for the start of a log.
    pub fn note_earliest(&self, consumer: Consumer, log: LogId, now: Duration) {
        self.resets.note_earliest(consumer, log, now);
        self.starts.note_earliest(consumer, log, now);
    }

    /// Notes a request for the end of a log. Returns the offset that the consumer must get instead, as far as the log has it.
    pub fn note_latest(&self, consumer: Consumer, log: LogId, now: Duration) -> Option<Offset> {
        // The consumer chooses a new position.
        self.resets.take_old_position(consumer, log, now);
        if self.resets.leads_to_start(consumer, log, now) {
            self.starts.note_reset(consumer, log, now, &self.outbox);
            return Some(Offset::ZERO);
        }
        self.starts.note_latest(consumer, log, now)
    }
}

/// The connection that has just asked for the start of a log, and the time. It gets the true end once.
#[derive(Default)]
struct BoundsQuestion(Option<(u64, Duration)>);

impl BoundsQuestion {
    fn begin(&mut self, consumer: Consumer, now: Duration) {
        self.0 = Some((consumer.connection, now));
    }

    /// Whether a request for the end completes the question.
    fn end(&mut self, consumer: Consumer, now: Duration) -> bool {
        self.0
            .take_if(|(connection, _)| *connection == consumer.connection && !consumer.seeks_position)
            .is_some_and(|(_, at)| now <= at + BOUNDS_TIME)
    }
}
