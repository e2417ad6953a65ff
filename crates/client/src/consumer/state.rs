//! The state of a consumer, and planning its next steps. This module does not wait and reads no clock: times
//! are arguments, and steps are results.
//!
//! Reader and driver share the state through a lock. The reader takes the lock once per chunk, not once per
//! record.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    task::Waker,
    time::Duration,
};

use tokio::time::Instant;

use super::{
    chunk::Chunk,
    partition::{Check, Item, Key, Listing, Partition, Phase, Position, StartAt},
    progress::Progress,
    session::Session,
};
use crate::{
    config::{ClientConfig, ConsumerConfig, IsolationLevel},
    error::{Error, ErrorKind},
    jitter::Jitter,
    logging::FailureLog,
    metadata::cluster::Cluster,
};

/// If a partition of a broker is full and the others had nothing new, the next fetch waits for
/// `fetch_max_wait` divided by this number.
const QUIET_PART: u32 = 10;
/// The minimum for that wait.
const QUIET_MIN: Duration = Duration::from_millis(10);
/// After a replica has failed, fetch only from the leader for up to this time.
const LEADER_ONLY: Duration = Duration::from_secs(30);
/// After this many consecutive invalid responses, the reader gets an error.
const UNREADABLE_MAX: u32 = 3;

/// An action for the driver.
#[derive(Debug)]
pub(super) enum Step {
    /// Refresh the metadata with these topics.
    Refresh(Vec<Arc<str>>),
    /// Look up offsets at a broker.
    List(i32, Vec<Listing>),
    /// Ask a broker whether positions are still in its log.
    Check(i32, Vec<Check>),
    /// Fetch from a broker. Reserve between the first and the second number of bytes.
    Fetch(i32, usize, usize),
}

/// The steps to take now, and when to plan again.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    pub(super) wake_at: Option<Instant>,
}

impl Plan {
    /// Plans again at this time or earlier.
    fn wake(&mut self, at: Instant) {
        self.wake_at = Some(self.wake_at.map_or(at, |before| before.min(at)));
    }

    /// Whether an action must wait until `not_before`. If so, plans again at that time.
    fn is_later(&mut self, not_before: Option<Instant>, now: Instant) -> bool {
        let later = not_before.filter(|at| *at > now);
        later.into_iter().for_each(|at| self.wake(at));
        later.is_some()
    }
}

/// The fetch state of a broker.
#[derive(Debug, Default)]
pub(super) struct Broker {
    pub(super) session: Session,
    pub(super) is_fetching: bool,
    pub(super) is_asked: bool,
    /// The bytes reserved for the fetch in flight, or 0 if the broker may never answer.
    pub(super) in_flight: usize,
    /// Whether the last fetch has ended after its bytes had gone to other brokers.
    pub(super) was_late: bool,
    /// The number of consecutive failures, and when to try again.
    pub(super) failures: u32,
    pub(super) not_before: Option<Instant>,
    log: FailureLog,
    /// Until when to pause, because some partitions are full and the others had nothing new.
    pub(super) quiet_until: Option<Instant>,
    /// When the broker was last fetched from, as an increasing number.
    pub(super) last_fetch: u64,
    /// Partitions to fetch one at a time, because one of them has a batch of about `alone_bytes`.
    pub(super) alone: VecDeque<Key>,
    pub(super) alone_bytes: usize,
}

/// The state of metadata refreshes.
#[derive(Debug, Default)]
struct Refreshing {
    is_wanted: bool,
    /// Whether it is wanted for more than the topics that the snapshot lacks.
    wants_all: bool,
    is_under_way: bool,
    /// Whether the refresh under way asks only for those topics.
    is_partial: bool,
    /// The number of consecutive refreshes that were not sufficient, and when to try again.
    failures: u32,
    not_before: Option<Instant>,
    /// The end of the last refresh of all topics.
    last: Option<Instant>,
}

/// The state of a consumer.
#[derive(Debug)]
pub(super) struct ConsumerState {
    pub(super) config: Arc<ConsumerConfig>,
    pub(super) client: Arc<ClientConfig>,
    pub(super) partitions: BTreeMap<Key, Partition>,
    pub(super) brokers: BTreeMap<i32, Broker>,
    pub(super) cluster: Option<Arc<Cluster>>,
    refreshing: Refreshing,
    /// The partitions with something for the reader.
    ready: VecDeque<Key>,
    /// The bytes of all data that waits for the reader.
    pub(super) untaken: usize,
    /// Whether more would be fetched if less data waited for the reader.
    pub(super) is_short_of_space: bool,
    /// The number of fetches that wait for memory.
    pub(super) waiting_for_space: usize,
    /// The size of the largest response that did not fit into its reservation.
    pub(super) batch_bytes: usize,
    /// The broker whose late response may have taken the consumer beyond its memory.
    pub(super) overdrawn_by: Option<i32>,
    last_fetch: u64,
    pub(super) jitter: Jitter,
    pub(super) last_generation: u64,
    pub(super) last_served: u64,
    /// The reader is reserving memory for a large batch, so nothing is fetched.
    pub(super) is_claiming: bool,
    /// The consumer was dropped.
    pub(super) is_closed: bool,
    /// The driver has ended.
    pub(super) has_ended: bool,
    reader: Option<Waker>,
}

impl ConsumerState {
    pub(super) fn new(config: Arc<ConsumerConfig>, client: Arc<ClientConfig>, jitter: Jitter) -> Self {
        Self {
            config,
            client,
            partitions: BTreeMap::new(),
            brokers: BTreeMap::new(),
            cluster: None,
            refreshing: Refreshing::default(),
            ready: VecDeque::new(),
            untaken: 0,
            is_short_of_space: false,
            waiting_for_space: 0,
            batch_bytes: 0,
            overdrawn_by: None,
            last_fetch: 0,
            jitter,
            last_generation: 0,
            last_served: 0,
            is_claiming: false,
            is_closed: false,
            has_ended: false,
            reader: None,
        }
    }

    /// Starts reading a partition here, whether it was assigned before or not.
    pub(super) fn start(&mut self, key: &Key, start: StartAt, now: Instant) {
        self.last_generation += 1;
        let generation = self.last_generation;
        match self.partitions.get_mut(key) {
            Some(partition) => {
                self.untaken -= partition.untaken;
                partition.restart_progress();
                partition.start(start, generation);
            }
            None => {
                self.partitions.insert(key.clone(), Partition::new(start, generation));
                match self.cluster.clone() {
                    Some(cluster) => {
                        if !cluster.topics.contains_key(&key.topic) {
                            // Do not wait for the backoff of other, missing topics.
                            self.refreshing.not_before = None;
                        }
                        self.lead(key, &cluster, now);
                    }
                    None => self.want_refresh(),
                }
            }
        }
    }

    /// Stops reading a partition.
    pub(super) fn remove(&mut self, key: &Key) {
        if let Some(partition) = self.partitions.remove(key) {
            self.untaken -= partition.untaken;
        }
    }

    /// Pauses a partition. `read` is the chunk that the reader had started. Fetched data is kept, unless a
    /// fetch waits for memory. In that case it is dropped and fetched again later.
    pub(super) fn pause(&mut self, key: &Key, read: Option<Box<Chunk>>) {
        let Some(partition) = self.partitions.get_mut(key) else { return };
        partition.is_paused = true;
        self.put_back(key, read);
    }

    /// Holds a partition's data back from the reader, or releases it. `read` is the chunk that the reader had started.
    pub(super) fn hold(&mut self, key: &Key, is_held: bool, read: Option<Box<Chunk>>) {
        let Some(partition) = self.partitions.get_mut(key) else { return };
        partition.is_held = is_held;
        partition.is_evicted = false;
        self.put_back(key, read);
        self.announce(key);
    }

    fn put_back(&mut self, key: &Key, read: Option<Box<Chunk>>) {
        let Some(partition) = self.partitions.get_mut(key) else { return };
        if let Some(chunk) = read {
            partition.untaken += chunk.size();
            self.untaken += chunk.size();
            partition.queue.push_front(Item::Chunk(chunk));
        }
        if self.waiting_for_space > 0 {
            self.drop_ahead(|partition| partition.is_paused);
        }
    }

    /// Continues a paused partition.
    pub(super) fn resume(&mut self, key: &Key) {
        if let Some(partition) = self.partitions.get_mut(key) {
            partition.is_paused = false;
            self.announce(key);
        }
    }

    /// Adds the partition to the reader's list if there is something to read.
    pub(super) fn announce(&mut self, key: &Key) {
        let Some(partition) = self.partitions.get_mut(key) else { return };
        if !partition.queue.is_empty() && !partition.is_paused && !partition.is_held && !partition.is_ready {
            partition.is_ready = true;
            self.ready.push_back(key.clone());
        }
    }

    /// The next item for the reader, and whether the driver can now do more.
    pub(super) fn take(&mut self) -> Option<(Key, Item, bool)> {
        while let Some(key) = self.ready.pop_front() {
            let Some(partition) = self.partitions.get_mut(&key) else { continue };
            partition.is_ready = false;
            if let Some((item, goes_on)) = self.take_of(&key, |_| true) {
                return Some((key, item, goes_on));
            }
        }
        None
    }

    /// Like [`take`](Self::take), but only the next item of this partition, and only if it is wanted.
    pub(super) fn take_of(
        &mut self,
        key: &Key,
        is_wanted: impl FnOnce(&Item) -> bool,
    ) -> Option<(Item, bool)> {
        let full = self.config.max_partition_fetch_bytes;
        let partition = self.partitions.get_mut(key)?;
        if partition.is_paused || partition.is_held || !is_wanted(partition.queue.front()?) {
            return None;
        }
        let item = partition.queue.pop_front()?;
        let size = match &item {
            Item::Chunk(chunk) => chunk.size(),
            _ => 0,
        };
        if matches!(item, Item::Reset(_)) && partition.phase != Phase::Stopped {
            partition.catch_up();
        }
        let was_full = partition.untaken >= full;
        partition.untaken -= size;
        self.untaken -= size;
        let goes_on = self.is_short_of_space || (was_full && partition.untaken < full);
        self.announce(key);
        Some((item, goes_on))
    }

    /// Queues a chunk for the reader.
    pub(super) fn give(&mut self, key: &Key, mut chunk: Chunk) {
        if let Some(partition) = self.partitions.get_mut(key) {
            chunk.progress = partition.progress.as_ref().map(Progress::reporter);
            partition.has_fetched = true;
            partition.untaken += chunk.size();
            self.untaken += chunk.size();
            partition.queue.push_back(Item::Chunk(Box::new(chunk)));
            self.announce(key);
        }
    }

    /// Queues the end of a partition for the reader, if the fetches have reached a new one.
    pub(super) fn report_end(&mut self, key: &Key) {
        let Some(partition) = self.partitions.get_mut(key) else { return };
        let Some(watermarks) = partition.watermarks else { return };
        let stable =
            watermarks.last_stable.filter(|_| self.config.isolation_level == IsolationLevel::ReadCommitted);
        let offset = partition.position.offset;
        let is_at_end = partition.phase == Phase::Fetching && offset >= stable.unwrap_or(watermarks.high);
        if is_at_end && partition.reported_end.replace(offset) != Some(offset) {
            partition.queue.push_back(Item::End(offset));
            self.announce(key);
        }
    }

    /// The reader cannot continue a chunk at this offset. The partition stops there.
    pub(super) fn stop_reading(&mut self, key: &Key, generation: u64, offset: i64) {
        self.last_generation += 1;
        let next_generation = self.last_generation;
        let of_chunk = |partition: &&mut Partition| partition.generation == generation;
        let Some(partition) = self.partitions.get_mut(key).filter(of_chunk) else { return };
        self.untaken -= partition.untaken;
        partition.start(StartAt::Offset(offset), next_generation);
        partition.phase = Phase::Stopped;
    }

    /// Drops data that was fetched in advance, because its memory is needed. It is fetched again later.
    pub(super) fn drop_ahead(&mut self, which: impl Fn(&Partition) -> bool) {
        for partition in self.partitions.values_mut().filter(|partition| which(partition)) {
            // Data from before a reset cannot be fetched again.
            let kept = partition.last_reset().map_or(0, |at| at + 1);
            let first = partition.queue.range(kept..).find_map(|item| match item {
                Item::Chunk(chunk) => Some(chunk.position()),
                _ => None,
            });
            // Keep data that is followed by an error. Otherwise, the error would be reported again.
            let Some(start) = first.filter(|_| partition.phase == Phase::Fetching) else { continue };
            for item in partition.queue.drain(kept..) {
                if let Item::Chunk(chunk) = item {
                    partition.untaken -= chunk.size();
                    self.untaken -= chunk.size();
                }
            }
            partition.reported_end = None;
            partition.position = start;
            partition.is_evicted = partition.is_held;
        }
    }

    /// A fetch waits for memory. Frees the data of partitions that nobody reads for now.
    pub(super) fn begin_to_wait_for_space(&mut self) {
        self.waiting_for_space += 1;
        self.drop_ahead(|partition| partition.is_paused || partition.is_held);
    }

    /// Registers the reader, which waits for an item.
    pub(super) fn set_reader(&mut self, waker: &Waker) {
        match &mut self.reader {
            Some(reader) => reader.clone_from(waker),
            None => self.reader = Some(waker.clone()),
        }
    }

    /// Removes and returns the waiting reader if there is something for it.
    pub(super) fn reader_to_wake(&mut self) -> Option<Waker> {
        if self.ready.is_empty() && !self.has_ended { None } else { self.reader.take() }
    }

    /// Requests a refresh of the metadata.
    pub(super) fn want_refresh(&mut self) {
        self.refreshing.is_wanted = true;
        self.refreshing.wants_all = true;
    }

    /// Requests the metadata of the topics that the snapshot lacks.
    pub(super) fn want_new_topics(&mut self) {
        self.refreshing.is_wanted = true;
    }

    /// Processes the result of a refresh: the new metadata, or `None` if no broker responded.
    pub(super) fn refreshed(&mut self, cluster: Option<Arc<Cluster>>, now: Instant) {
        self.refreshing.is_under_way = false;
        if !std::mem::take(&mut self.refreshing.is_partial) && cluster.is_some() {
            self.refreshing.wants_all = false;
            self.refreshing.last = Some(now);
        }
        self.refreshing.is_wanted = self.refreshing.wants_all || cluster.is_none();
        if let Some(cluster) = cluster {
            self.set_cluster(cluster, now);
        }
        let Refreshing { is_wanted, failures, not_before, .. } = &mut self.refreshing;
        *failures = if *is_wanted { failures.saturating_add(1) } else { 0 };
        let (least, most) = (self.client.retry_backoff, self.client.retry_backoff_max);
        *not_before = is_wanted.then(|| now + self.jitter.backoff(*failures, least, most));
    }

    /// Retries a partition after a backoff.
    pub(super) fn put_off(&mut self, key: &Key, now: Instant) {
        let (least, most) = (self.client.retry_backoff, self.client.retry_backoff_max);
        if let Some(partition) = self.partitions.get_mut(key) {
            partition.failures = partition.failures.saturating_add(1);
            partition.not_before = Some(now + self.jitter.backoff(partition.failures, least, most));
        }
    }

    /// Plans the next steps. `share` is the number of bytes that this consumer may use.
    pub(super) fn plan(&mut self, now: Instant, share: usize) -> Plan {
        let mut plan = Plan::default();
        self.plan_refresh(&mut plan, now);
        let sources = self.plan_lookups(&mut plan, now);
        self.plan_fetches(&mut plan, &sources, now, share);
        if self.is_short_of_space && self.ready.is_empty() && self.reader.is_some() {
            // The reader waits for other partitions, and paused or held data uses their space.
            self.drop_ahead(|partition| partition.is_paused || partition.is_held);
            self.plan_fetches(&mut plan, &sources, now, share);
        }
        plan
    }

    fn plan_refresh(&mut self, plan: &mut Plan, now: Instant) {
        let Refreshing { is_wanted, wants_all, is_under_way, is_partial, not_before, last, .. } =
            &mut self.refreshing;
        if self.partitions.is_empty() || *is_under_way {
            return;
        }
        let is_too_old_at = last.map(|last| last + self.client.metadata_max_age);
        if !plan.is_later(if *is_wanted { *not_before } else { is_too_old_at }, now) {
            *is_under_way = true;
            let topics: BTreeSet<&Arc<str>> = self.partitions.keys().map(|key| &key.topic).collect();
            let is_new =
                |topic: &&Arc<str>| self.cluster.as_ref().is_none_or(|it| !it.topics.contains_key(*topic));
            let new = Vec::from_iter(topics.iter().copied().filter(is_new).cloned());
            *is_partial = !*wants_all && !new.is_empty() && is_too_old_at.is_some_and(|at| now < at);
            plan.steps.push(Step::Refresh(if *is_partial {
                new
            } else {
                topics.into_iter().cloned().collect()
            }));
        }
    }

    /// Plans lookups. Returns the brokers that may have something to fetch.
    fn plan_lookups(&mut self, plan: &mut Plan, now: Instant) -> BTreeSet<i32> {
        let mut sources = BTreeSet::new();
        let mut listings: BTreeMap<i32, Vec<Listing>> = BTreeMap::new();
        let mut checks: BTreeMap<i32, Vec<Check>> = BTreeMap::new();
        for (key, partition) in &mut self.partitions {
            partition.replica = partition.replica.filter(|(_, until)| *until > now);
            partition.leader_only_until = partition.leader_only_until.filter(|until| *until > now);
            let Some(source) = partition.source() else { continue };
            if partition.is_asking || plan.is_later(partition.not_before, now) {
                continue;
            }
            // Only the leader answers lookups.
            let leader = partition.leadership.leader.filter(|leader| !is_asked(&self.brokers, *leader));
            match (partition.phase, leader) {
                (Phase::Fetching, _) if !partition.is_paused => drop(sources.insert(source)),
                (Phase::Locating(_) | Phase::Ranging { .. } | Phase::Rewinding, Some(leader)) => {
                    partition.is_asking = true;
                    listings.entry(leader).or_default().push(Listing::of(key, partition));
                }
                (Phase::Validating, Some(leader)) => {
                    partition.is_asking = true;
                    checks.entry(leader).or_default().push(Check::of(key, partition));
                }
                _ => {}
            }
        }
        for leader in listings.keys().chain(checks.keys()) {
            self.brokers.entry(*leader).or_default().is_asked = true;
        }
        plan.steps.extend(listings.into_iter().map(|(leader, listings)| Step::List(leader, listings)));
        plan.steps.extend(checks.into_iter().map(|(leader, checks)| Step::Check(leader, checks)));
        sources
    }

    fn plan_fetches(&mut self, plan: &mut Plan, sources: &BTreeSet<i32>, now: Instant, share: usize) {
        self.is_short_of_space = false;
        if self.is_claiming {
            return;
        }
        // The other half is for decompressed data, and for records that the caller keeps.
        let ahead_max = share / 2;
        self.make_up_for_late_response(ahead_max);
        let most = self.config.fetch_max_bytes;
        // Each broker has its own part, so none waits for another. They take turns only if a batch has needed more.
        let fair = ahead_max / sources.len().max(1);
        let least = self.config.max_partition_fetch_bytes.min(most).min(ahead_max);
        let least = least.min(fair.max(self.batch_bytes)).max(1);
        let mut sources: Vec<i32> = sources.iter().copied().collect();
        sources.sort_by_key(|source| self.brokers.get(source).map(|broker| broker.last_fetch));
        for source in sources {
            let used = self.untaken + self.brokers.values().map(|broker| broker.in_flight).sum::<usize>();
            let full = self.has_full_partition(source);
            let broker = self.brokers.entry(source).or_default();
            let is_quiet = full && plan.is_later(broker.quiet_until, now);
            if broker.is_fetching || is_quiet || plan.is_later(broker.not_before, now) {
                continue;
            }
            if !self.has_something_to_fetch(source, now) {
                continue;
            }
            if used > 0 && used + least > ahead_max {
                self.is_short_of_space = true;
                continue;
            }
            let into = fair.min(ahead_max.saturating_sub(used)).clamp(least, most);
            let broker = self.brokers.entry(source).or_default();
            self.last_fetch += 1;
            let in_flight = if broker.failures == 0 { into } else { 0 };
            broker.is_fetching = true;
            broker.in_flight = in_flight;
            broker.last_fetch = self.last_fetch;
            plan.steps.push(Step::Fetch(source, least, into));
        }
    }

    /// Drops data of other brokers until a late response fits. Otherwise a consumer that nobody reads would keep the memory of
    /// others. The late data stays, because a slow broker would never get its turn.
    fn make_up_for_late_response(&mut self, ahead_max: usize) {
        let Some(late) = self.overdrawn_by else { return };
        let excess = Cell::new(self.untaken.saturating_sub(ahead_max));
        self.drop_ahead(|it| {
            it.source() != Some(late) && excess.replace(excess.get().saturating_sub(it.untaken)) > 0
        });
        let in_flight: usize = self.brokers.values().map(|broker| broker.in_flight).sum();
        if in_flight == 0 || self.untaken + in_flight <= ahead_max {
            self.overdrawn_by = None;
        }
    }

    /// The partitions that can be fetched from a broker now, including full ones.
    pub(super) fn fetchable(&self, source: i32, now: Instant) -> impl Iterator<Item = (&Key, &Partition)> {
        self.partitions.iter().filter(move |(_, partition)| {
            partition.phase == Phase::Fetching
                && !partition.is_paused
                && partition.source() == Some(source)
                && partition.not_before.is_none_or(|at| at <= now)
        })
    }

    /// Whether so much of a partition waits for the reader that no more is fetched.
    pub(super) fn is_full(&self, partition: &Partition) -> bool {
        partition.is_evicted || partition.untaken >= self.config.max_partition_fetch_bytes
    }

    fn has_full_partition(&self, source: i32) -> bool {
        let of_source = self.partitions.values().filter(|partition| partition.source() == Some(source));
        of_source.into_iter().any(|partition| !partition.is_paused && self.is_full(partition))
    }

    fn has_something_to_fetch(&self, source: i32, now: Instant) -> bool {
        self.fetchable(source, now).any(|(_, partition)| !self.is_full(partition))
    }

    /// How long to pause fetching from a broker that has nothing new, while one of its partitions is full.
    pub(super) fn quiet(&self) -> Duration {
        (self.config.fetch_max_wait / QUIET_PART).max(QUIET_MIN)
    }

    /// A fetch from a broker has ended.
    pub(super) fn fetch_is_over(&mut self, source: i32) {
        let broker = self.brokers.entry(source).or_default();
        broker.was_late = broker.is_fetching && broker.in_flight == 0;
        broker.is_fetching = false;
        broker.in_flight = 0;
    }

    /// A broker is silent for too long. The partitions may have a new leader, and other brokers may need the memory of its fetch.
    pub(super) fn note_silence(&mut self, broker: i32) {
        self.brokers.entry(broker).or_default().in_flight = 0;
        self.want_refresh();
    }

    /// Forgets all brokers, and the steps under way.
    pub(super) fn forget_steps(&mut self) {
        self.brokers.clear();
        self.waiting_for_space = 0;
        self.refreshing = Refreshing { last: self.refreshing.last, ..Refreshing::default() };
    }

    /// The lookups at a broker have ended.
    pub(super) fn lookups_are_over(&mut self, leader: i32) {
        self.brokers.entry(leader).or_default().is_asked = false;
    }

    /// A fetch from a broker has failed. It is retried after a backoff, but not before `again_at`. If the
    /// metadata names another leader, that one is used.
    pub(super) fn fetch_failed(
        &mut self,
        source: i32,
        error: &Error,
        again_at: Option<Instant>,
        now: Instant,
    ) {
        let (least, most) = (self.client.retry_backoff, self.client.retry_backoff_max);
        let broker = self.brokers.entry(source).or_default();
        broker.session.end();
        broker.failures = broker.failures.saturating_add(1);
        let backoff = now + self.jitter.backoff(broker.failures, least, most);
        broker.not_before = Some(again_at.map_or(backoff, |at| at.max(backoff)));
        broker.log.fails(now, || tracing::warn!(broker = source, %error, "fetching from broker failed"));
        let will_pass = match error.kind() {
            ErrorKind::Retriable | ErrorKind::Timeout => true,
            ErrorKind::DataCorruption => broker.failures < UNREADABLE_MAX,
            _ => false,
        };
        let mut told = Vec::new();
        let leader_only_until = self.leader_only_until(now);
        for (key, partition) in &mut self.partitions {
            if partition.source() == Some(source) && partition.phase == Phase::Fetching && !will_pass {
                partition.tell(error.clone());
                told.push(key.clone());
            }
            if partition.replica.is_some_and(|(replica, _)| replica == source) {
                partition.go_to_leader(leader_only_until);
            }
        }
        told.iter().for_each(|key| self.announce(key));
        self.want_refresh();
    }

    /// If a replica fails now, fetch only from the leader until this time.
    pub(super) fn leader_only_until(&self, now: Instant) -> Instant {
        now + LEADER_ONLY.min(self.client.metadata_max_age)
    }

    /// A broker has responded to a fetch.
    pub(super) fn fetch_succeeded(&mut self, source: i32) {
        let broker = self.brokers.entry(source).or_default();
        broker.failures = 0;
        broker.log.is_over(|| tracing::info!(broker = source, "fetching from broker works again"));
        broker.not_before = None;
    }

    /// The position of a partition is known now.
    pub(super) fn located(&mut self, key: &Key, position: Position) {
        if let Some(partition) = self.partitions.get_mut(key) {
            partition.succeeded();
            partition.go_on_at(position);
        }
    }

    /// Stops a partition until the caller seeks, and reports the error.
    pub(super) fn stop(&mut self, key: &Key, error: Error) {
        if let Some(partition) = self.partitions.get_mut(key) {
            partition.stop(error);
            self.announce(key);
        }
    }

    /// Reports an error that is being retried, once.
    pub(super) fn tell(&mut self, key: &Key, error: Error) {
        if let Some(partition) = self.partitions.get_mut(key) {
            partition.tell(error);
            self.announce(key);
        }
    }
}

fn is_asked(brokers: &BTreeMap<i32, Broker>, leader: i32) -> bool {
    brokers.get(&leader).is_some_and(|broker| broker.is_asked)
}
