//! Requests for offsets. ListOffsets finds where to start, and which offsets exist. OffsetForLeaderEpoch
//! finds out whether the records that were read still exist.

use std::{collections::BTreeMap, sync::Arc};

use ottla_protocol::{
    ErrorCode,
    messages::{
        list_offsets::{
            ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
            ListOffsetsTopic,
        },
        offset_for_leader_epoch::{
            EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
            OffsetForLeaderPartition, OffsetForLeaderTopic,
        },
    },
};
use tokio::time::Instant;

use super::{
    epochs::ReadEpochs,
    fetch::place,
    partition::{Check, Item, Key, Listing, LookupTarget, Partition, Phase, Position},
    state::ConsumerState,
};
use crate::{
    config::OffsetReset,
    error::{Error, ErrorKind},
    net::cluster_id::is_replaced,
};

/// The first version of ListOffsets that returns a single offset (KIP-79).
pub(super) const ONE_OFFSET_FROM: i16 = 1;
/// The first version of OffsetForLeaderEpoch that clients may use. Older ones are reserved for brokers.
pub(super) const CHECK_FROM: i16 = 3;
/// The replica id that clients use.
const CLIENT: i32 = -1;
/// The protocol's number for the end of a partition.
const LATEST: i64 = -1;
/// The protocol's number for the beginning of a partition.
const EARLIEST: i64 = -2;

impl Listing {
    /// The number that the protocol uses for the requested position.
    fn timestamp(&self) -> i64 {
        match self.phase {
            Phase::Locating(LookupTarget::Timestamp(timestamp)) => timestamp,
            Phase::Locating(LookupTarget::Earliest) | Phase::Ranging { start: None } | Phase::Rewinding => {
                EARLIEST
            }
            _ => LATEST,
        }
    }
}

/// Builds the request for these lookups.
pub(super) fn listing_request(listings: &[Listing], isolation_level: i8) -> ListOffsetsRequest {
    let mut topics: BTreeMap<&Arc<str>, Vec<ListOffsetsPartition>> = BTreeMap::new();
    for listing in listings {
        topics.entry(&listing.key.topic).or_default().push(ListOffsetsPartition {
            partition_index: listing.key.partition,
            current_leader_epoch: listing.leader_epoch,
            timestamp: listing.timestamp(),
            ..ListOffsetsPartition::default()
        });
    }
    let topic = |(name, partitions): (&Arc<str>, Vec<ListOffsetsPartition>)| ListOffsetsTopic {
        name: (&**name).into(),
        partitions,
        ..ListOffsetsTopic::default()
    };
    ListOffsetsRequest {
        replica_id: CLIENT,
        isolation_level,
        topics: topics.into_iter().map(topic).collect(),
        ..ListOffsetsRequest::default()
    }
}

/// Builds the request for these checks.
pub(super) fn check_request(checks: &[Check]) -> OffsetForLeaderEpochRequest {
    let mut topics: BTreeMap<&Arc<str>, Vec<OffsetForLeaderPartition>> = BTreeMap::new();
    for check in checks {
        topics.entry(&check.key.topic).or_default().push(OffsetForLeaderPartition {
            partition: check.key.partition,
            current_leader_epoch: check.leader_epoch,
            leader_epoch: check.position.epoch.unwrap_or(-1),
            ..OffsetForLeaderPartition::default()
        });
    }
    let topic = |(name, partitions): (&Arc<str>, Vec<OffsetForLeaderPartition>)| OffsetForLeaderTopic {
        topic: (&**name).into(),
        partitions,
        ..OffsetForLeaderTopic::default()
    };
    OffsetForLeaderEpochRequest {
        replica_id: CLIENT,
        topics: topics.into_iter().map(topic).collect(),
        ..OffsetForLeaderEpochRequest::default()
    }
}

impl ConsumerState {
    /// Processes a broker's response to lookups.
    pub(super) fn listed(
        &mut self,
        listings: Vec<Listing>,
        answer: Result<ListOffsetsResponse, Error>,
        now: Instant,
    ) {
        for listing in listings {
            let Some(partition) = self.partitions.get_mut(&listing.key) else { continue };
            if partition.generation != listing.generation {
                continue;
            }
            partition.is_asking = false;
            if partition.phase != listing.phase {
                continue;
            }
            match answer.as_ref().map_err(Clone::clone).and_then(|answer| listed(answer, &listing.key)) {
                Ok(told) => self.one_listed(&listing, told),
                Err(error) => self.lookup_failed(&listing.key, error, now),
            }
        }
    }

    fn one_listed(&mut self, listing: &Listing, told: &ListOffsetsPartitionResponse) {
        let key = &listing.key;
        let offset = told.offset;
        let epoch = Some(told.leader_epoch).filter(|epoch| *epoch >= 0);
        match listing.phase {
            Phase::Locating(LookupTarget::Timestamp(_)) if offset < 0 => {
                // No record has such a late timestamp, so start at the end.
                self.set_phase(key, Phase::Locating(LookupTarget::Latest));
            }
            Phase::Locating(_) => self.located(key, Position { offset, epoch }),
            Phase::Ranging { start: None } => self.set_phase(key, Phase::Ranging { start: Some(offset) }),
            Phase::Ranging { start: Some(start) } => self.out_of_range(key, start, offset),
            Phase::Rewinding => self.rewind(key, offset),
            _ => {}
        }
    }

    fn set_phase(&mut self, key: &Key, phase: Phase) {
        if let Some(partition) = self.partitions.get_mut(key) {
            partition.phase = phase;
        }
    }

    /// The broker reported the position as out of range. The offsets from `start` to `end` exist.
    pub(super) fn out_of_range(&mut self, key: &Key, start: i64, end: i64) {
        let Some(partition) = self.partitions.get_mut(key) else { return };
        let position = partition.position;
        if (start..=end).contains(&position.offset) {
            // The position exists after all. If the log was truncated, it may have grown again since, so the
            // position must be validated.
            let is_to_be_checked = position.epoch.is_some();
            partition.phase = if is_to_be_checked { Phase::Validating } else { Phase::Fetching };
            return;
        }
        if position.offset > end && position.epoch.is_some() {
            partition.phase = Phase::Validating;
            partition.has_gone_back = true;
        } else if position.offset > end && partition.has_fetched {
            self.rewind(key, start);
        } else {
            let offset = position.offset;
            let what =
                format!("offset {offset} of {key} is out of range: the log has offsets {start} to {end}");
            partition.restart_progress();
            self.reset(key, self.position_error(what, "seek to one of them to continue").with_offset(start));
        }
    }

    /// The error for a position that is not in the log. It has the advice only if the partition stops.
    pub(super) fn position_error(&self, what: String, advice: &str) -> Error {
        let stops = self.config.offset_reset == OffsetReset::None;
        Error::new(ErrorKind::OffsetOutOfRange, if stops { format!("{what}; {advice}") } else { what })
    }

    /// The position does not exist any more, for the reason in `error`. Applies `offset_reset`, or stops the
    /// partition.
    pub(super) fn reset(&mut self, key: &Key, error: Error) {
        let to = match self.config.offset_reset {
            OffsetReset::None => return self.stop(key, error),
            OffsetReset::Earliest => LookupTarget::Earliest,
            OffsetReset::Latest => LookupTarget::Latest,
        };
        tracing::info!(topic = &*key.topic, partition = key.partition, ?to, %error, "position reset");
        if let Some(partition) = self.partitions.get_mut(key) {
            partition.phase = Phase::Locating(to);
            partition.epochs = ReadEpochs::default();
        }
        self.report_reset(key, error);
    }

    fn report_reset(&mut self, key: &Key, error: Error) {
        let Some(partition) = self.partitions.get_mut(key) else { return };
        // The queue of a partition that nobody reads must not grow.
        while matches!(partition.queue.back(), Some(Item::Reset(_) | Item::End(_))) {
            partition.queue.pop_back();
        }
        partition.queue.push_back(Item::Reset(error));
        partition.reported_end = None;
        self.announce(key);
    }

    /// The leader's log differs from what was read, from offset `end` on.
    pub(super) fn truncated(&mut self, key: &Key, end: i64) {
        let Some(partition) = self.partitions.get_mut(key) else { return };
        let from = end.min(partition.restart_progress().unwrap_or(partition.position.offset));
        self.go_back(key, from, &format!("the leader's log has the same records only up to offset {end}"));
    }

    /// Any record of the log, which starts at `start`, may differ from what was read.
    fn rewind(&mut self, key: &Key, start: i64) {
        self.partitions.get_mut(key).and_then(Partition::restart_progress);
        self.go_back(key, start, "the leader cannot tell which of its records are the same");
    }

    /// Continues at an earlier offset. `OffsetReset::Latest` does that too, because the end would skip records.
    fn go_back(&mut self, key: &Key, offset: i64, why: &str) {
        let Some(partition) = self.partitions.get_mut(key) else { return };
        partition.change_log(Some(offset));
        partition.epochs.truncate(offset);
        let position = Position { offset, epoch: partition.epochs.last() };
        let what = format!(
            "the log of {key} was truncated: the position was {}, but {why}",
            place(partition.position)
        );
        let error =
            self.position_error(what, &format!("seek to offset {offset} to continue")).with_offset(offset);
        if self.config.offset_reset == OffsetReset::None {
            return self.stop(key, error);
        }
        tracing::warn!(topic = &*key.topic, partition = key.partition, offset, "{error}");
        self.report_reset(key, error);
        self.located(key, position);
    }

    /// Processes a broker's response to checks.
    pub(super) fn checked(
        &mut self,
        checks: Vec<Check>,
        answer: Result<OffsetForLeaderEpochResponse, Error>,
        now: Instant,
    ) {
        for check in checks {
            let Some(partition) = self.partitions.get_mut(&check.key) else { continue };
            if partition.generation != check.generation {
                continue;
            }
            partition.is_asking = false;
            if partition.phase != Phase::Validating || partition.leadership.epoch != check.leader_epoch {
                continue;
            }
            match answer.as_ref().map_err(Clone::clone).and_then(|answer| checked(answer, &check.key)) {
                Ok(told) => self.one_checked(&check, told),
                // The broker is too old for this request.
                Err(error) if error.kind() == ErrorKind::UnsupportedVersion => {
                    partition.phase =
                        if partition.has_gone_back { Phase::Rewinding } else { Phase::Fetching };
                }
                Err(error) => self.lookup_failed(&check.key, error, now),
            }
        }
    }

    fn one_checked(&mut self, check: &Check, told: &EpochEndOffset) {
        let Some(partition) = self.partitions.get_mut(&check.key) else { return };
        let Position { offset, epoch } = check.position;
        // A restored log can have new records in the epoch of the position, and nothing marks where they begin.
        let is_reused =
            epoch >= Some(check.leader_epoch) && (partition.has_gone_back || told.end_offset < offset);
        if told.end_offset < 0 || is_reused {
            partition.phase = Phase::Rewinding;
            return;
        }
        let leader_has = Some(told.leader_epoch).filter(|epoch| *epoch >= 0);
        let read_end = leader_has.and_then(|epoch| partition.epochs.first_after(epoch));
        let end = told.end_offset.min(read_end.unwrap_or(i64::MAX));
        if end < offset {
            return self.truncated(&check.key, end);
        }
        partition.succeeded();
        // A commit can have the epoch of later records. If only those are lost, a fetch must not report a truncation.
        if partition.inherited == Some(check.position) {
            partition.position.epoch = leader_has.or(epoch);
        }
        // Records that were fetched in advance and dropped may be gone.
        partition.epochs.truncate(offset);
        partition.phase = Phase::Fetching;
        partition.has_gone_back = false;
    }

    /// Retries a lookup after a backoff, at the leader of that time.
    fn lookup_failed(&mut self, key: &Key, error: Error, now: Instant) {
        let will_pass =
            matches!(error.kind(), ErrorKind::Retriable | ErrorKind::Timeout | ErrorKind::UnknownTopic);
        if !will_pass && !is_replaced(&error) {
            self.tell(key, error);
        }
        self.put_off(key, now);
        self.want_refresh();
    }
}

fn listed<'a>(answer: &'a ListOffsetsResponse, key: &Key) -> Result<&'a ListOffsetsPartitionResponse, Error> {
    let of_topic = answer.topics.iter().filter(|told| *told.name == *key.topic);
    let told = of_topic.flat_map(|told| &told.partitions).find(|told| told.partition_index == key.partition);
    let told = told.ok_or_else(|| unanswered(key))?;
    refused_or(told, told.error_code, key)
}

fn checked<'a>(answer: &'a OffsetForLeaderEpochResponse, key: &Key) -> Result<&'a EpochEndOffset, Error> {
    let of_topic = answer.topics.iter().filter(|told| *told.topic == *key.topic);
    let told = of_topic.flat_map(|told| &told.partitions).find(|told| told.partition == key.partition);
    let told = told.ok_or_else(|| unanswered(key))?;
    refused_or(told, told.error_code, key)
}

fn refused_or<'a, T>(told: &'a T, code: ErrorCode, key: &Key) -> Result<&'a T, Error> {
    if code.is_none() {
        Ok(told)
    } else {
        Err(Error::refused(code, &format!("looking up offsets of {key}"), None))
    }
}

fn unanswered(key: &Key) -> Error {
    Error::new(ErrorKind::Retriable, format!("the broker's response does not mention {key}"))
}
