//! The state of one partition: position, source, and the data that waits for the reader.

use std::{collections::VecDeque, fmt, sync::Arc};

use tokio::time::Instant;

use super::{chunk::Chunk, epochs::ReadEpochs, progress::Progress};
use crate::{
    error::{Error, ErrorKind},
    metadata::cluster::Leadership,
};

/// A partition: topic name and number.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) struct Key {
    pub(super) topic: Arc<str>,
    pub(super) partition: i32,
}

impl Key {
    /// Topic and number, as the public interface has them.
    pub(super) fn to_pair(&self) -> (Arc<str>, i32) {
        (self.topic.clone(), self.partition)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "partition {} of topic {}", self.partition, self.topic)
    }
}

/// Where to start reading a partition.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub enum StartAt {
    /// At the first record that still exists.
    #[default]
    Earliest,
    /// At the end: only new records are read. With [read
    /// committed](crate::config::IsolationLevel::ReadCommitted), this is the last stable offset.
    Latest,
    /// At an offset, 0 or higher.
    Offset(i64),
    /// At the first record with this timestamp or a later one, in milliseconds since 1970. If there is none,
    /// at the end.
    Timestamp(i64),
}

/// The offsets of a partition, as reported with the last response to a fetch.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Watermarks {
    /// The offset of the first record that still exists. `None` if the brokers are too old to report it.
    pub log_start: Option<i64>,
    /// The offset after the last record that can be read with `ReadUncommitted`.
    pub high: i64,
    /// All transactions before this offset have ended. `None` if the brokers do not report it.
    pub last_stable: Option<i64>,
}

/// An offset, and the leader epoch of the record before it, if known (KIP-320).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Position {
    pub(super) offset: i64,
    pub(super) epoch: Option<i32>,
}

impl Position {
    /// An offset without a known epoch.
    pub(super) fn at(offset: i64) -> Self {
        Self { offset, epoch: None }
    }
}

/// A position that a broker must look up.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum LookupTarget {
    Earliest,
    Latest,
    Timestamp(i64),
}

/// The next step for a partition.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Phase {
    /// Look up where to start.
    Locating(LookupTarget),
    /// Look up which offsets exist, because the position was reported as out of range. `start` is `None`
    /// until the first offset is known.
    Ranging { start: Option<i64> },
    /// Find out whether the records that were read still exist under the new leader.
    Validating,
    /// Look up the start of the log, because it has gone back and the leader cannot tell how far.
    Rewinding,
    /// Fetch from the position.
    Fetching,
    /// Nothing, until the caller seeks.
    Stopped,
}

/// Something for the reader.
#[derive(Debug)]
pub(super) enum Item {
    Chunk(Box<Chunk>),
    /// The partition has stopped.
    Failed(Error),
    /// The client keeps trying.
    Retrying(Error),
    /// The position has moved. Later items are from the new one.
    Reset(Error),
    /// The partition ends at this offset.
    End(i64),
}

/// A truncation or a replacement of the log that was read.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogChange {
    /// The offsets up to this one still mean the same. `None` if the topic or the cluster is a new one.
    pub(super) kept: Option<i64>,
    /// Whether the reader has not continued in the changed log yet.
    pub(super) is_stale: bool,
}

/// The state of a partition.
#[derive(Debug)]
pub(super) struct Partition {
    /// Changes whenever the caller changes the position, or the topic is a new one. Responses to earlier requests are then ignored.
    pub(super) generation: u64,
    /// The generation of the last seek. The reader drops its data from before.
    pub(super) sought: u64,
    pub(super) phase: Phase,
    /// The position to fetch from. Undefined while the phase is `Locating`.
    pub(super) position: Position,
    /// The committed position at which reading has started.
    pub(super) inherited: Option<Position>,
    pub(super) epochs: ReadEpochs,
    /// Whether the leader epoch has fallen or the log ends before the position, and the position is not validated yet.
    pub(super) has_gone_back: bool,
    /// The last change of the log since the caller set the position. The program may still have offsets from before it.
    pub(super) change: Option<LogChange>,
    pub(super) is_paused: bool,
    /// Whether the reader takes nothing for now. Unlike a pause, this does not stop fetching.
    pub(super) is_held: bool,
    /// Whether its data was dropped while it was held. Then fetching stops too, until the release.
    pub(super) is_evicted: bool,
    /// `None` outside of a group.
    pub(super) progress: Option<Arc<Progress>>,
    /// Whether any data was fetched since the caller set the position.
    pub(super) has_fetched: bool,
    /// The last end of the partition that was queued for the reader.
    pub(super) reported_end: Option<i64>,
    /// The id of the topic that the position belongs to, or zero if unknown.
    pub(super) topic_id: [u8; 16],
    /// The last known leader, or none.
    pub(super) leadership: Leadership,
    /// The replica to fetch from instead of the leader, and until when (KIP-392).
    pub(super) replica: Option<(i32, Instant)>,
    /// Fetch only from the leader until this time, because a replica failed.
    pub(super) leader_only_until: Option<Instant>,
    /// Fetched data and errors that wait for the reader, and their size in bytes.
    pub(super) queue: VecDeque<Item>,
    pub(super) untaken: usize,
    /// Whether the partition is in the reader's list.
    pub(super) is_ready: bool,
    pub(super) watermarks: Option<Watermarks>,
    /// Whether a lookup is in flight.
    pub(super) is_asking: bool,
    /// The number of consecutive failures, and when to try again.
    pub(super) failures: u32,
    pub(super) not_before: Option<Instant>,
    /// The kind of a persistent error that the caller was told about.
    pub(super) told: Option<ErrorKind>,
    /// Whether a broker has answered the last fetch with a storage error.
    pub(super) is_unreadable: bool,
    /// Since when the partition has been missing from the metadata.
    pub(super) unknown_since: Option<Instant>,
    /// When the partition last returned records, as an increasing number.
    pub(super) served: u64,
}

/// The id of a topic is unknown.
pub(super) const NO_ID: [u8; 16] = [0; 16];
/// There is no known leader.
pub(super) const NO_LEADER: Leadership = Leadership { leader: None, epoch: -1 };

impl Partition {
    pub(super) fn new(start: StartAt, generation: u64) -> Self {
        let mut partition = Self {
            generation,
            sought: 0,
            phase: Phase::Stopped,
            position: Position::at(0),
            inherited: None,
            epochs: ReadEpochs::default(),
            has_gone_back: false,
            change: None,
            is_paused: false,
            is_held: false,
            is_evicted: false,
            progress: None,
            has_fetched: false,
            reported_end: None,
            topic_id: NO_ID,
            leadership: NO_LEADER,
            replica: None,
            leader_only_until: None,
            queue: VecDeque::new(),
            untaken: 0,
            is_ready: false,
            watermarks: None,
            is_asking: false,
            failures: 0,
            not_before: None,
            told: None,
            is_unreadable: false,
            unknown_since: None,
            served: 0,
        };
        partition.start(start, generation);
        partition
    }

    /// Restarts reading at this position.
    pub(super) fn start(&mut self, start: StartAt, generation: u64) {
        self.generation = generation;
        self.failures = 0;
        self.not_before = None;
        self.told = None;
        self.is_asking = false;
        self.drop_queue();
        self.epochs = ReadEpochs::default();
        self.inherited = None;
        self.change = None;
        self.catch_up();
        match start {
            StartAt::Earliest => self.phase = Phase::Locating(LookupTarget::Earliest),
            StartAt::Latest => self.phase = Phase::Locating(LookupTarget::Latest),
            // Negative timestamps have other meanings in the protocol.
            StartAt::Timestamp(timestamp) => {
                self.phase = Phase::Locating(LookupTarget::Timestamp(timestamp.max(0)))
            }
            StartAt::Offset(offset) => self.go_on_at(Position::at(offset)),
        }
    }

    /// Makes a partition that has just started a part of a group.
    pub(super) fn join_group(&mut self, progress: Arc<Progress>) {
        self.inherit(progress.epoch_at(self.position.offset));
        match progress.log().topic_id {
            NO_ID => progress.name_topic(self.topic_id),
            // The commit belongs to this topic, even if the name has gone to another one since.
            id => self.topic_id = id,
        }
        self.progress = Some(progress);
    }

    /// Gives a partition that has just started at a commit the epoch of that commit. The leader must first confirm it.
    pub(super) fn inherit(&mut self, epoch: Option<i32>) {
        if let (Phase::Fetching, Some(epoch)) = (self.phase, epoch) {
            self.position.epoch = Some(epoch);
            self.inherited = Some(self.position);
            // Otherwise the check begins when the leader is known.
            if self.leadership.epoch >= 0 {
                self.phase = Phase::Validating;
            }
        }
    }

    /// The leader epoch for a commit outside of a group: that of the last fetched record, whose log also has all earlier ones.
    pub(super) fn epoch_at(&self, offset: i64) -> Option<i32> {
        let has_position = matches!(self.phase, Phase::Fetching | Phase::Validating);
        self.position.epoch.filter(|_| has_position && offset <= self.position.offset)
    }

    /// Continues to fetch from this position.
    pub(super) fn go_on_at(&mut self, position: Position) {
        self.position = position;
        self.phase = Phase::Fetching;
        self.has_gone_back = false;
        // The group commits where it starts. Otherwise the next owner could start at a later end, and skip records.
        if let Some(progress) = self.progress.as_ref().filter(|_| !self.has_fetched) {
            progress.reporter().reach(position);
        }
    }

    /// Tells the group that the data fetched so far no longer counts. Returns the offset of its first unprocessed record.
    pub(super) fn restart_progress(&mut self) -> Option<i64> {
        self.has_fetched = false;
        self.progress.as_ref()?.restart()
    }

    /// Follows [`restart_progress`](Self::restart_progress). Only the offsets up to `kept` still mean the same, or none.
    pub(super) fn change_log(&mut self, kept: Option<i64>) {
        self.progress.iter().for_each(|progress| progress.change_log(kept));
        let earlier = self.change.filter(|change| change.is_stale);
        self.change = Some(LogChange { kept: earlier.map_or(kept, |it| it.kept.min(kept)), is_stale: true });
        self.inherited = None;
    }

    /// The place in the queue of an unread report that the log has changed before this offset.
    pub(super) fn report_against(&self, offset: i64) -> Option<usize> {
        self.change.filter(|change| change.is_stale)?;
        self.queue.iter().position(|item| match item {
            Item::Reset(error) | Item::Failed(error) => {
                error.kind() == ErrorKind::OffsetOutOfRange && offset > error.offset().unwrap_or(0)
            }
            _ => false,
        })
    }

    /// The change of the log after which this offset must not be committed. Once the reader is in the changed log, offsets up
    /// to its position may come from there.
    pub(super) fn change_against(&self, offset: i64) -> Option<LogChange> {
        let change = self.change?;
        let read = self.reader_position().filter(|_| !change.is_stale);
        (Some(offset) > change.kept.max(read)).then_some(change)
    }

    /// Notes that the program knows of every change of the log, unless a reset still waits for the reader.
    pub(super) fn catch_up(&mut self) {
        if self.last_reset().is_none() {
            self.change.iter_mut().for_each(|change| change.is_stale = false);
            self.progress.iter().for_each(|progress| progress.catch_up());
        }
    }

    /// The place of the last reset in the queue.
    pub(super) fn last_reset(&self) -> Option<usize> {
        self.queue.iter().rposition(|item| matches!(item, Item::Reset(_)))
    }

    /// Drops everything that waits for the reader.
    pub(super) fn drop_queue(&mut self) {
        self.queue.clear();
        self.untaken = 0;
        self.reported_end = None;
    }

    /// The offset of the next record for the reader. `None` while it is being looked up.
    pub(super) fn reader_position(&self) -> Option<i64> {
        let waiting = self.queue.iter().find_map(|item| match item {
            Item::Chunk(chunk) => Some(chunk.position().offset),
            _ => None,
        });
        let fetched = || match self.phase {
            Phase::Locating(_) => None,
            _ => Some(self.position.offset),
        };
        waiting.or_else(fetched)
    }

    /// The number of records between the reader and the end of the partition, or 0 if unknown.
    pub(super) fn lag(&self) -> u64 {
        let end = self.watermarks.map(|watermarks| watermarks.high);
        let lag = end.zip(self.reader_position()).map_or(0, |(end, position)| end.saturating_sub(position));
        u64::try_from(lag).unwrap_or(0)
    }

    /// The broker to fetch from: the assigned replica, or else the leader.
    pub(super) fn source(&self) -> Option<i32> {
        self.replica.map(|(replica, _)| replica).or(self.leadership.leader)
    }

    /// Fetches only from the leader until then, even if the leader names a replica.
    pub(super) fn go_to_leader(&mut self, until: Instant) {
        self.replica = None;
        self.leader_only_until = Some(until);
    }

    /// Stops the partition until the caller seeks, and reports the error.
    pub(super) fn stop(&mut self, error: Error) {
        self.phase = Phase::Stopped;
        self.queue.push_back(Item::Failed(error));
    }

    /// Reports an error that is being retried. Each kind is reported only once until something succeeds.
    pub(super) fn tell(&mut self, error: Error) {
        if self.told != Some(error.kind()) {
            self.told = Some(error.kind());
            self.queue.push_back(Item::Retrying(error));
        }
    }

    /// Resets the failures after a success.
    pub(super) fn succeeded(&mut self) {
        self.failures = 0;
        self.not_before = None;
        self.told = None;
    }
}

/// An offset to look up.
#[derive(Clone, Debug)]
pub(super) struct Listing {
    pub(super) key: Key,
    pub(super) generation: u64,
    pub(super) phase: Phase,
    pub(super) leader_epoch: i32,
}

impl Listing {
    pub(super) fn of(key: &Key, partition: &Partition) -> Self {
        let Partition { generation, phase, leadership, .. } = *partition;
        Self { key: key.clone(), generation, phase, leader_epoch: leadership.epoch }
    }
}

/// A position to validate after a change of the leader (KIP-320).
#[derive(Clone, Debug)]
pub(super) struct Check {
    pub(super) key: Key,
    pub(super) generation: u64,
    pub(super) position: Position,
    pub(super) leader_epoch: i32,
}

impl Check {
    pub(super) fn of(key: &Key, partition: &Partition) -> Self {
        let Partition { generation, position, leadership, .. } = *partition;
        Self { key: key.clone(), generation, position, leader_epoch: leadership.epoch }
    }
}
