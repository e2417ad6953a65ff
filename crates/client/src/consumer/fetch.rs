//! Builds Fetch requests and interprets the responses.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use ottla_protocol::{
    ErrorCode, Records, Str, Uuid,
    messages::fetch::{
        FetchPartition, FetchRequest, FetchResponse, FetchTopic, ForgottenTopic, PartitionData,
    },
};
use tokio::time::Instant;

use super::{
    aborted::Aborted,
    chunk::{Chunk, Complete, complete, damaged, leader_epochs, too_large},
    partition::{Key, NO_ID, Phase, Position, Watermarks},
    session::{Ask, Session, Want, is_of_session},
    state::ConsumerState,
};
use crate::{
    budget::Reservation,
    config::IsolationLevel,
    error::{Error, ErrorKind},
    net::wire::TooLong,
};

/// The first version with isolation levels (KIP-98), and the oldest that this client uses.
pub(super) const FIRST_VERSION: i16 = 4;
/// The first version with sessions (KIP-227).
const SESSIONS_FROM: i16 = 7;
/// The first version that identifies topics by id (KIP-516).
const BY_ID_FROM: i16 = 13;
/// The maximum size of a response without its records: a fixed part, and a part per partition.
const FRAMING: usize = 64 << 10;
const FRAMING_OF_PARTITION: usize = 512;
/// The maximum size of the list of aborted transactions.
const ABORTED_MAX: usize = 1 << 20;
/// An idle fetch that may wait longer takes `fetch_max_wait` once for this many partitions, up to [`IDLE_WAITS_MAX`] times.
const PARTITIONS_PER_IDLE_WAIT: usize = 500;
const IDLE_WAITS_MAX: usize = 4;

/// A Fetch request, and what is needed to interpret the response.
#[derive(Debug)]
pub(super) struct Asked {
    pub(super) request: FetchRequest,
    /// The version of the request.
    pub(super) version: i16,
    /// All partitions that the response may cover.
    wanted: BTreeMap<Key, Want>,
    /// The request is for a single partition, outside of any session.
    is_alone: bool,
    /// Some partitions of the broker were left out, because enough of their data waits for the reader.
    some_are_full: bool,
}

impl Asked {
    /// Asks for at most `bytes`, unless the request is for one large batch. A broker returns the first batch whatever its size, so
    /// the reserved memory stays. So do the limits of the partitions, because a session remembers them.
    pub(super) fn fit_to_link(&mut self, bytes: usize) {
        if !self.is_alone {
            self.request.max_bytes = self.request.max_bytes.min(in_i32(bytes).max(self.request.min_bytes));
        }
    }

    /// The maximum size of the response. `records` is the limit for records.
    pub(super) fn answer_max(&self, records: usize) -> usize {
        let aborted = if self.request.isolation_level > 0 { ABORTED_MAX } else { 0 };
        records + FRAMING + aborted + self.wanted.len() * FRAMING_OF_PARTITION
    }
}

impl ConsumerState {
    /// If the next fetch from a broker is for a single partition with a large batch: the number of bytes to
    /// reserve.
    pub(super) fn bytes_alone(&self, source: i32) -> Option<usize> {
        let broker = self.brokers.get(&source).filter(|broker| !broker.alone.is_empty())?;
        Some(broker.alone_bytes)
    }

    /// Builds the next Fetch request for a broker. `version` is the newest that the broker supports, and
    /// `into` the number of bytes reserved for records. `None` if there is nothing to fetch now.
    pub(super) fn ask(&mut self, source: i32, version: i16, into: usize, now: Instant) -> Option<Asked> {
        let mut wanted: BTreeMap<Key, Want> = BTreeMap::new();
        let mut order: Vec<(u64, Key)> = Vec::new();
        let mut some_are_full = false;
        for (key, partition) in self.fetchable(source, now) {
            if self.is_full(partition) {
                some_are_full = true;
                continue;
            }
            let want = Want {
                generation: partition.generation,
                position: partition.position,
                leader_epoch: partition.leadership.epoch,
                topic_id: partition.topic_id,
            };
            wanted.insert(key.clone(), want);
            order.push((partition.served, key.clone()));
        }
        let alone = self.next_alone(source, &wanted);
        if let Some(alone) = &alone {
            wanted.retain(|key, _| key == alone);
            order.retain(|(_, key)| key == alone);
        }
        if wanted.is_empty() {
            return None;
        }
        // The partition that had records most recently goes last. So each partition is first at some time,
        // and the first one gets a whole batch even if it is large.
        order.sort();
        let order = order.into_iter().map(|(_, key)| key).collect();
        let has_ids = wanted.values().all(|want| want.topic_id != NO_ID);
        let version = if has_ids { version } else { version.min(BY_ID_FROM - 1) };
        let by_id = version >= BY_ID_FROM;
        let session = &mut self.brokers.entry(source).or_default().session;
        let ask = match alone {
            None if version >= SESSIONS_FROM => session.ask(&wanted, order, by_id),
            _ => Session::without(order),
        };
        let max_wait = match &alone {
            None if some_are_full => Duration::ZERO,
            // Other fetches wait for the memory that this one has reserved.
            None if self.is_short_of_space => self.quiet().min(self.config.fetch_max_wait),
            None if ask.named.is_empty() && ask.forgotten.is_empty() => self.idle_wait(wanted.len()),
            None => self.config.fetch_max_wait,
            Some(_) => Duration::ZERO,
        };
        let request = self.request(ask, &wanted, by_id, max_wait, into);
        Some(Asked { request, version, wanted, is_alone: alone.is_some(), some_are_full })
    }

    /// The wait of a fetch that repeats the last one. Both sides pay for each of its partitions.
    fn idle_wait(&self, partitions: usize) -> Duration {
        let wait = self.config.fetch_max_wait;
        // With a higher minimum, records would wait too.
        if !self.config.waits_longer_when_idle || self.config.fetch_min_bytes > 1 {
            return wait;
        }
        let waits = (partitions / PARTITIONS_PER_IDLE_WAIT).min(IDLE_WAITS_MAX) as u32;
        (wait * waits).min(self.client.request_timeout / 2).max(wait)
    }

    fn next_alone(&mut self, source: i32, wanted: &BTreeMap<Key, Want>) -> Option<Key> {
        let alone = &mut self.brokers.get_mut(&source)?.alone;
        while let Some(key) = alone.pop_front() {
            if wanted.contains_key(&key) {
                return Some(key);
            }
        }
        None
    }

    fn request(
        &self,
        ask: Ask,
        wanted: &BTreeMap<Key, Want>,
        by_id: bool,
        max_wait: Duration,
        into: usize,
    ) -> FetchRequest {
        let config = &self.config;
        let into = into.min(config.fetch_max_bytes);
        let named = ask.named.iter().filter_map(|key| {
            let Want { position, leader_epoch, topic_id, .. } = wanted.get(key)?;
            let partition = FetchPartition {
                partition: key.partition,
                current_leader_epoch: *leader_epoch,
                fetch_offset: position.offset,
                partition_max_bytes: in_i32(config.max_partition_fetch_bytes.min(into)),
                ..FetchPartition::default()
            };
            Some((&key.topic, *topic_id, partition))
        });
        let topics = by_topic(named).into_iter().map(|(name, id, partitions)| {
            let (topic, topic_id) = name_or_id(name, id, by_id);
            FetchTopic { topic, topic_id, partitions, ..FetchTopic::default() }
        });
        let forgotten = ask.forgotten.iter().map(|(key, id)| (&key.topic, *id, key.partition));
        let forgotten = by_topic(forgotten).into_iter().map(|(name, id, partitions)| {
            let (topic, topic_id) = name_or_id(name, id, by_id);
            ForgottenTopic { topic, topic_id, partitions, ..ForgottenTopic::default() }
        });
        // If the leader knows our rack, it returns a replica in that rack instead of records.
        let near = |key: &Key| self.partitions.get(key).is_none_or(|it| it.leader_only_until.is_none());
        let rack = self.client.client_rack.as_deref().filter(|_| wanted.keys().all(near));
        FetchRequest {
            max_wait_ms: i32::try_from(max_wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: in_i32(config.fetch_min_bytes.min(into)),
            max_bytes: in_i32(into),
            isolation_level: isolation_level(config.isolation_level),
            session_id: ask.session_id,
            session_epoch: ask.session_epoch,
            topics: topics.collect(),
            forgotten_topics_data: forgotten.collect(),
            rack_id: rack.unwrap_or_default().into(),
            ..FetchRequest::default()
        }
    }

    /// Processes a broker's response. `space` is the memory reserved for it, reduced to what it uses.
    pub(super) fn fetched(
        &mut self,
        source: i32,
        asked: &Asked,
        answer: FetchResponse,
        space: Reservation,
        now: Instant,
    ) {
        let in_session = !asked.is_alone && asked.version >= SESSIONS_FROM;
        if in_session {
            let session = &mut self.brokers.entry(source).or_default().session;
            if let Err(code) = session.answered(answer.session_id, answer.error_code) {
                if !is_of_session(code) {
                    self.fetch_failed(source, &Error::refused(code, "fetching", None), None, now);
                }
                return;
            }
        } else if !answer.error_code.is_none() {
            return self.fetch_failed(
                source,
                &Error::refused(answer.error_code, "fetching", None),
                None,
                now,
            );
        }
        self.fetch_succeeded(source);
        let topics = topics_of(&asked.wanted);
        let space = Arc::new(space);
        let mut has_records = false;
        for told in answer.responses {
            let by_id = asked.version >= BY_ID_FROM;
            let topic =
                if by_id { topics.by_id.get(&told.topic_id) } else { topics.by_name.get(&*told.topic) };
            let Some(topic) = topic else { continue };
            for data in told.partitions {
                let key = Key { topic: (*topic).clone(), partition: data.partition_index };
                let Some(want) = asked.wanted.get(&key) else { continue };
                has_records |= !data.records.is_empty();
                self.partition_fetched(source, &key, want, data, &space, now);
            }
        }
        if self.config.report_partition_ends {
            // In a fetch session, the response leaves out the partitions without news.
            let is_current = |(key, want): &(&Key, &Want)| {
                self.partitions
                    .get(key)
                    .is_some_and(|it| it.generation == want.generation && it.failures == 0)
            };
            let current: Vec<_> = asked.wanted.iter().filter(is_current).collect();
            current.into_iter().for_each(|(key, _)| self.report_end(key));
        }
        let quiet = now + self.quiet();
        let broker = self.brokers.entry(source).or_default();
        if broker.was_late && has_records {
            self.overdrawn_by = Some(source);
        }
        broker.quiet_until = (asked.some_are_full && !has_records).then_some(quiet);
    }

    /// Handles a response that is larger than the reserved memory, because one of the requested partitions
    /// has a large batch. `most` is the limit for all consumers.
    pub(super) fn too_long(&mut self, source: i32, asked: &Asked, too_long: TooLong, most: usize) {
        let broker = self.brokers.entry(source).or_default();
        broker.session.end();
        let announced = usize::try_from(too_long.length).unwrap_or(usize::MAX);
        match asked.wanted.iter().next() {
            Some((key, want)) if asked.is_alone && announced > most => {
                let is_there = self.partitions.get(key).is_some_and(|it| it.generation == want.generation);
                if is_there {
                    let how = format!("needs a response of {announced} bytes");
                    self.stop(key, too_large(key, want.position.offset, &how, None));
                }
            }
            _ => {
                self.batch_bytes = self.batch_bytes.max(announced);
                broker.alone_bytes = announced.min(most);
                broker.alone = asked.wanted.keys().cloned().collect();
            }
        }
    }

    fn partition_fetched(
        &mut self,
        source: i32,
        key: &Key,
        want: &Want,
        data: PartitionData,
        space: &Arc<Reservation>,
        now: Instant,
    ) {
        let Some(partition) = self.partitions.get_mut(key) else { return };
        let is_meant = partition.generation == want.generation && partition.position == want.position;
        if !is_meant || partition.phase != Phase::Fetching {
            return;
        }
        partition.is_unreadable = data.error_code == ErrorCode::KAFKA_STORAGE_ERROR;
        if !data.error_code.is_none() {
            return self.partition_failed(source, key, data.error_code, now);
        }
        partition.succeeded();
        partition.watermarks = Some(Watermarks {
            log_start: Some(data.log_start_offset).filter(|offset| *offset >= 0),
            high: data.high_watermark,
            last_stable: Some(data.last_stable_offset).filter(|offset| *offset >= 0),
        });
        let diverging = &data.diverging_epoch;
        if diverging.epoch >= 0 || diverging.end_offset >= 0 {
            return self.truncated(key, diverging.end_offset.max(0));
        }
        let is_near = |replica: &i32| {
            *replica >= 0
                && *replica != source
                && self.cluster.as_ref().is_some_and(|it| it.brokers.contains_key(replica))
        };
        let preferred = partition.leader_only_until.is_none().then_some(data.preferred_read_replica);
        if let Some(replica) = preferred.filter(is_near) {
            partition.replica = Some((replica, now + self.client.metadata_max_age));
        }
        let Records::Bytes(records) = data.records else { return };
        // Drop the records if their memory is needed for a batch that was fetched earlier, or if the
        // partition is paused.
        if records.is_empty() || self.is_claiming || partition.is_paused {
            return;
        }
        let aborted = match self.config.isolation_level {
            IsolationLevel::ReadCommitted => {
                Some(Aborted::new(data.aborted_transactions.as_deref().unwrap_or_default()))
            }
            IsolationLevel::ReadUncommitted => None,
        };
        let came = complete(records, want.position);
        if let Some(bytes) = self.take_records(key, want, came, aborted, space) {
            self.was_cut_off(source, key, bytes, now);
        }
    }

    /// Passes the fetched records to the reader. Returns the size of the first batch if it was incomplete.
    fn take_records(
        &mut self,
        key: &Key,
        want: &Want,
        came: Complete,
        aborted: Option<Aborted>,
        space: &Arc<Reservation>,
    ) -> Option<usize> {
        let start = want.position;
        self.last_served += 1;
        let served = self.last_served;
        let partition = self.partitions.get_mut(key)?;
        partition.served = served;
        let is_behind = !came.bytes.is_empty() && came.next.offset <= start.offset;
        if !came.bytes.is_empty() && !is_behind {
            partition.position = came.next;
            if came.next.epoch > partition.epochs.last() {
                leader_epochs(&came.bytes, start.offset)
                    .for_each(|(epoch, at)| partition.epochs.note(epoch, at));
            }
            let chunk = Chunk::new(key.clone(), want.generation, start, came.bytes, aborted, space.clone());
            self.give(key, chunk);
        }
        if is_behind {
            let what =
                format!("the broker returned records before the requested offset {} of {key}", start.offset);
            self.stop(key, Error::new(ErrorKind::DataCorruption, what));
        } else if let Some(fault) = came.fault {
            self.stop(key, damaged(key, came.next.offset, fault));
        }
        came.cut_off
    }

    /// Fetches a batch alone if it is larger than the limit for one partition.
    fn was_cut_off(&mut self, source: i32, key: &Key, bytes: usize, now: Instant) {
        let broker = self.brokers.entry(source).or_default();
        if bytes <= self.config.max_partition_fetch_bytes || broker.alone.contains(key) {
            return;
        }
        if broker.alone.is_empty() {
            broker.alone_bytes = bytes;
        }
        broker.alone_bytes = broker.alone_bytes.max(bytes);
        broker.alone.push_back(key.clone());
        // Back off, in case the broker keeps returning an incomplete batch.
        self.put_off(key, now);
    }

    /// Handles a partition's error code.
    fn partition_failed(&mut self, source: i32, key: &Key, code: ErrorCode, now: Instant) {
        let leader_only_until = self.leader_only_until(now);
        let Some(partition) = self.partitions.get_mut(key) else { return };
        if partition.leadership.leader != Some(source) {
            // Ask the leader, which knows more than a replica.
            if partition.replica.is_some_and(|(replica, _)| replica == source) {
                partition.go_to_leader(leader_only_until);
            }
            return self.put_off(key, now);
        }
        let offset = partition.position.offset;
        match code {
            ErrorCode::OFFSET_OUT_OF_RANGE => {
                partition.phase = Phase::Ranging { start: None };
                return;
            }
            ErrorCode::CORRUPT_MESSAGE => {
                let what = format!(
                    "the broker reports that the batch of {key} at offset {offset} is damaged; seek past it \
                     to continue"
                );
                return self.stop(key, Error::new(ErrorKind::DataCorruption, what));
            }
            ErrorCode::UNSUPPORTED_COMPRESSION_TYPE => {
                let what = format!(
                    "the batch of {key} at offset {offset} has a compression that the broker does not return \
                     to clients of this version"
                );
                return self.stop(key, Error::new(ErrorKind::UnsupportedVersion, what));
            }
            code if code.is_retriable() => {}
            code => {
                let error = Error::refused(code, &format!("fetching {key} from offset {offset}"), None);
                self.tell(key, error);
            }
        }
        self.put_off(key, now);
        // The epoch is unknown if the broker is behind, but also if the cluster has gone back.
        if code.is_invalid_metadata() || !code.is_retriable() || code == ErrorCode::UNKNOWN_LEADER_EPOCH {
            self.want_refresh();
        }
    }
}

/// The protocol's number for an isolation level.
pub(super) fn isolation_level(level: IsolationLevel) -> i8 {
    match level {
        IsolationLevel::ReadUncommitted => 0,
        IsolationLevel::ReadCommitted => 1,
    }
}

fn in_i32(bytes: usize) -> i32 {
    i32::try_from(bytes).unwrap_or(i32::MAX)
}

fn name_or_id(name: &Arc<str>, id: [u8; 16], by_id: bool) -> (Str, Uuid) {
    if by_id { (Str::default(), id.into()) } else { ((&**name).into(), Uuid::default()) }
}

/// Groups items by topic. Topics are in the order of their first item.
fn by_topic<'a, T>(
    all: impl Iterator<Item = (&'a Arc<str>, [u8; 16], T)>,
) -> Vec<(&'a Arc<str>, [u8; 16], Vec<T>)> {
    let mut topics: Vec<(&Arc<str>, [u8; 16], Vec<T>)> = Vec::new();
    let mut places: HashMap<(&Arc<str>, [u8; 16]), usize> = HashMap::new();
    for (name, id, one) in all {
        let place = *places.entry((name, id)).or_insert_with(|| {
            topics.push((name, id, Vec::new()));
            topics.len() - 1
        });
        topics[place].2.push(one);
    }
    topics
}

/// Finds the requested topics by the id or name in a response.
struct Topics<'a> {
    by_id: HashMap<Uuid, &'a Arc<str>>,
    by_name: HashMap<&'a str, &'a Arc<str>>,
}

fn topics_of(wanted: &BTreeMap<Key, Want>) -> Topics<'_> {
    let by_id = wanted.iter().map(|(key, want)| (want.topic_id.into(), &key.topic)).collect();
    let by_name = wanted.keys().map(|key| (&*key.topic, &key.topic)).collect();
    Topics { by_id, by_name }
}

/// Describes a position for error messages.
pub(super) fn place(position: Position) -> String {
    match position.epoch {
        Some(epoch) => format!("offset {} (leader epoch {epoch})", position.offset),
        None => format!("offset {}", position.offset),
    }
}
