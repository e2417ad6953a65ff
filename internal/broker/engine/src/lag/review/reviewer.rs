//! One pass over all groups, and the history between two passes.

use std::{
    collections::{HashMap, HashSet},
    mem,
    sync::atomic::Ordering,
    time::Duration,
};

use futures_util::future::join_all;
use ottla_health::consumers::DAY_MS;
use ottla_records::{LogId, Offset, TopicId};
use ottla_storage::{StateStoreError, deletion_notes};
use tokio::time::Instant;

use super::{
    cases::Cases,
    group_positions::{self, Fetches},
    holds::{self, Ends},
    pass::{Facts, Results},
};
use crate::{
    Broker, Topic, Topics,
    consumers::{
        StoredGroups,
        fetch_positions::POSITION_BYTES,
        history::{Basis, Change, LossCause, PairKey, Tracked},
    },
    groups::GroupSettings,
    metadata::internal_topics::RESEND_GROUP_PREFIX,
    services::periodic,
    settings::Value,
    topics::losses::{self, Count},
};

const STUCK_SETTING: &str = "alert.group.stuck.ms";
const STUCK_AFTER_MS: i64 = 300_000;
/// Each group and each of its partitions makes the time between two reviews this much longer. So reviews take about 1 % of a core.
const TIME_PER_GROUP: Duration = Duration::from_millis(10);
const TIME_PER_PARTITION: Duration = Duration::from_micros(500);
/// How many groups are read together. An id can have 32 KiB.
const GROUP_PAGE: usize = 32;
/// About how much memory the history of a group in a partition takes.
pub(super) const TRACKED_BYTES: usize = 360;
/// The loss that the deletion of a topic has announced is void if the topic still exists after this time.
const DELETION_MS_MAX: i64 = 60_000;

pub(super) struct Reviewer<'a> {
    pub(super) broker: &'a Broker,
    pub(super) settings: GroupSettings,
    pub(super) stuck_after_ms: i64,
    /// The date at which the monotonic clock began. The rules use a time that never jumps, but that other brokers can compare.
    origin_ms: i64,
    pub(super) tracked: HashMap<PairKey, Tracked>,
    /// Since when each group with a usual pause has run without a pause.
    pub(super) running_since: HashMap<PairKey, i64>,
    /// The logs in which the last review has judged a member by its fetches. Their positions stay.
    logs_of_members: HashSet<LogId>,
    /// The earliest and the latest time of the next review.
    next: (Duration, Duration),
    /// The earliest time of a review that only the disk limit wants.
    rested_at: Duration,
    /// When retention and compaction must next learn who waits.
    retention_due: Instant,
    /// A checksum of the bounds of all logs at the last review.
    bounds: i64,
}

impl<'a> Reviewer<'a> {
    pub(super) fn new(broker: &'a Broker, settings: GroupSettings) -> Self {
        let clock = broker.clock();
        let given = broker.settings().given(STUCK_SETTING).cloned();
        Self {
            broker,
            settings,
            stuck_after_ms: if let Some(Value::Number(ms)) = given { ms } else { STUCK_AFTER_MS },
            origin_ms: clock.wall().0 - clock.monotonic().as_millis() as i64,
            tracked: HashMap::new(),
            running_since: HashMap::new(),
            logs_of_members: HashSet::new(),
            next: Default::default(),
            rested_at: Duration::ZERO,
            retention_due: Instant::now(),
            bounds: 0,
        }
    }

    /// How long the reviewer may wait for the timer of the condition checks.
    pub(super) fn pause_max(&self) -> Duration {
        let usual = Some(self.interval())
            .filter(|it| *it < periodic::CONDITION_CHECKS)
            .unwrap_or(periodic::IDLE_CONSUMER_REVIEW);
        let usual = usual.min(self.retention_due.saturating_duration_since(Instant::now()));
        self.time_until_holds().map_or(usual, |it| it.min(usual))
    }

    pub(super) fn is_due(&self) -> bool {
        let now = self.broker.clock().monotonic();
        now >= self.next.1
            || Instant::now() >= self.retention_due
            || (now >= self.next.0 && self.bounds_checksum() != self.bounds)
            || self.time_until_holds() == Some(Duration::ZERO)
    }

    /// Returns whether it has succeeded. After a failure, the conditions stay as they are.
    pub(super) async fn review(&mut self) -> bool {
        let env = self.broker.env();
        let began = self.broker.clock().monotonic();
        let now = self.origin_ms + began.as_millis() as i64;
        let mut results = Results::default();
        env.reviews.are_holds_outdated.store(false, Ordering::Release);
        let is_for_retention = env.reviews.are_all_holds_wanted.swap(false, Ordering::AcqRel)
            || Instant::now() >= self.retention_due;
        let outcome = self.review_groups(now, is_for_retention, &mut results).await;
        if is_for_retention {
            let interval = periodic::reader_retention(&env.settings());
            let pause = if outcome.is_ok() { interval } else { interval.min(periodic::CONDITION_CHECKS) };
            self.retention_due = Instant::now() + pause.max(results.cost);
        }
        self.rested_at = began + results.cost;
        // The timer is not exact, and must not miss a turn.
        let earliest = began + results.cost.max(self.interval() / 2);
        let idle = Duration::from_millis(self.stuck_after_ms as u64).min(periodic::IDLE_CONSUMER_REVIEW);
        let is_idle = outcome.is_ok() && !results.has_backlog;
        self.next = (earliest, if is_idle { earliest.max(began + idle) } else { earliest });
        match &outcome {
            Ok(facts) => {
                env.fetch_positions.watch_skips(mem::take(&mut results.exposed), began);
                self.finish(facts, results);
            }
            Err(error) => {
                Cases::set_unknown(&env.conditions, &format_args!("cannot read the groups: {error}"))
            }
        }
        // The changes stay pending if the store cannot take them, and its failure has a condition of its own.
        let _ = env.consumer_history.synchronize().await;
        losses::publish(env, &self.broker.topics());
        outcome.is_ok()
    }

    /// `None` unless the disk limit wants a review.
    fn time_until_holds(&self) -> Option<Duration> {
        let is_wanted = self.broker.env().reviews.are_holds_outdated.load(Ordering::Acquire);
        is_wanted.then(|| self.rested_at.saturating_sub(self.broker.clock().monotonic()))
    }

    fn interval(&self) -> Duration {
        periodic::consumer_review(self.stuck_after_ms)
    }

    async fn review_groups(
        &mut self,
        now: i64,
        is_for_retention: bool,
        results: &mut Results,
    ) -> Result<Facts, StateStoreError> {
        let broker = self.broker;
        self.bounds = self.bounds_checksum();
        // Another broker may have counted a loss, or stored a fault, before it handed over a partition.
        let _ = broker.env().consumer_history.synchronize().await;
        if is_for_retention {
            broker.env().reader_holds.begin_review();
        }
        let topics = broker.topics();
        let ends = is_for_retention.then(|| Ends::of(&topics));
        let stalled = broker.queues.stalled_groups();
        let is_first_count = broker.env().consumer_history.contents().has_no_losses();
        let mut facts = Facts { now, stalled, is_first_count, ..Facts::default() };
        self.inspect_logs(&topics, &mut facts, results);
        let fetches = self.fetches(&topics);
        facts.late_starts = broker.env().fetch_positions.late_starts();
        results.has_backlog = !fetches.late.is_empty() || !facts.late_starts.is_empty();
        let has_disk_limit = broker.settings().retention_disk_percent.is_some();
        let mut readers = match has_disk_limit || is_for_retention {
            true => Some(self.readers_beside_groups(&topics).await?),
            false => None,
        };
        let mut stored_groups = StoredGroups::all(broker.storage().groups(), GROUP_PAGE);
        while let Some(mut page) = stored_groups.next_page().await? {
            page.retain(|it| !it.id.starts_with(RESEND_GROUP_PREFIX));
            let reading = Vec::from_iter(
                page.iter().map(|it| group_positions::read(broker, &self.settings, it, &fetches)),
            );
            for (group, positions) in page.iter().zip(join_all(reading).await) {
                let group_positions::GroupPositions { mut positions, given_lag_in } = positions?;
                if let Some(topic) = given_lag_in {
                    results.cases.add_without_commits(&group.id, &topic);
                }
                let is_spared = match &mut readers {
                    Some(readers) => self.add_reader(group, &positions, readers).await?,
                    None => false,
                };
                positions.retain(|it| !it.topic.is_internal && broker.ownership().leads(it.log()));
                results.cost += TIME_PER_GROUP + TIME_PER_PARTITION * positions.len() as u32;
                self.clear_late_starts(group, &facts).await?;
                self.judge_group(group, &positions, is_spared, &facts, results).await?;
            }
        }
        results.cases.name_transactions(broker.storage().groups()).await?;
        let env = broker.env();
        if let Some(readers) = readers.as_ref().filter(|_| has_disk_limit) {
            results.has_backlog |= holds::hold_for_disk_limit(&topics, readers, &env.conditions);
        }
        if let Some((readers, ends)) = readers.zip(ends) {
            holds::hold_for_named_readers(env, &topics, &broker.topics(), &readers, &ends);
            holds::hold_for_built_in_retention(env, &topics, &readers, &ends).await;
        }
        Ok(facts)
    }

    /// Notes the deletions before any offset is read. A later deletion belongs to the next review.
    fn inspect_logs(&self, topics: &Topics, facts: &mut Facts, results: &mut Results) {
        let env = self.broker.env();
        let settings = self.broker.settings();
        for topic in topics.all() {
            let mut taken = 0;
            for log in &topic.partitions {
                if !env.ownership.leads(log) {
                    results.foreign.insert(log.id());
                    continue;
                }
                let notes = deletion_notes(&**log);
                let count = notes.take_count_of_disk_limit();
                if notes.is_protected() {
                    taken += count;
                }
                let start = log.bounds().log_start;
                if start.0 > 0 {
                    facts.deleted.insert(log.id(), (losses::counted_start(env, log.id()).min(start), start));
                }
            }
            losses::record(
                env,
                None,
                topic,
                LossCause::DiskLimit,
                Count { records: taken, is_partial: false },
                i64::MAX,
            );
        }
        let Some(percent) = settings.retention_disk_percent else { return };
        results.read_ends = Some(HashMap::new());
        let Some(disk) = self.broker.condition_checks().disk_use().map(|it| it.dir) else { return };
        if disk.total_bytes.saturating_sub(disk.free_bytes)
            >= disk.total_bytes / 100 * u64::from(percent) / 4 * 3
        {
            let size = |topic: &Topic| topic.partitions.iter().map(|log| log.local_size()).sum::<u64>();
            let largest = topics.all().map(|it| size(it)).max().unwrap_or(0);
            // Small topics do not fill the disk, however full it is.
            let least = (largest / 4).max(disk.total_bytes / 100);
            facts.crowding.extend(topics.all().filter(|it| size(it) > least).map(|it| it.id));
        }
    }

    /// A client is late if it has not reached the end that the last review saw. This forgets the positions that no member can have.
    fn fetches(&self, topics: &Topics) -> Fetches {
        let env = self.broker.env();
        let now = self.broker.clock().monotonic();
        let mut fetches =
            Fetches { steady_time: Duration::from_millis(self.stuck_after_ms as u64), ..Fetches::default() };
        let earlier: HashMap<_, _> = (env.consumer_history.contents().faults.iter().chain(&self.tracked))
            .filter(|(_, it)| it.basis == Basis::Fetch)
            .map(|(key, it)| (*key, Offset(it.wait.work())))
            .collect();
        let mut wanted: HashSet<_> = env.fetch_positions.all.lock().keys().map(|(log, _)| *log).collect();
        wanted.extend(earlier.keys().map(|key| key.log()));
        let logs = topics
            .all()
            .flat_map(|topic| (0..).zip(&topic.partitions).map(move |(at, log)| (topic, at, log)));
        let logs = logs.filter(|(.., log)| wanted.contains(&log.id()) && env.ownership.leads(log));
        let logs: HashMap<_, _> =
            logs.map(|(topic, at, log)| (log.id(), (topic, at, log.bounds()))).collect();
        for (key, offset) in earlier {
            let position =
                logs.get(&key.log()).map(|(topic, partition, _)| ((*topic).clone(), *partition, offset));
            fetches.earlier.entry(key.group()).or_default().extend(position);
        }
        let starts = mem::take(&mut *env.fetch_positions.starts.lock());
        let mut positions = env.fetch_positions.all.lock();
        for (key, fetcher) in starts {
            let offset = positions.get(&(key.log(), fetcher)).and_then(|it| it.offset(now));
            if let Some((offset, (topic, partition, bounds))) = offset.zip(logs.get(&key.log()))
                && offset < bounds.last_stable
            {
                fetches.started.entry(key.group()).or_default().push(((*topic).clone(), *partition, offset));
            }
        }
        let is_crowded = positions.len() * POSITION_BYTES > env.reviews.bytes_max / 8;
        positions.retain(|(log, fetcher), position| {
            let Some((topic, partition, bounds)) = logs.get(log) else { return !wanted.contains(log) };
            let offset = position.offset(now);
            let end = mem::replace(&mut position.reviewed_end, bounds.last_stable);
            let idle_ms = (now - position.fetched_at.min(now)).as_millis() as i64;
            let late = offset.filter(|it| *it < end.max(bounds.log_start));
            if let Some(offset) = late {
                fetches.late.entry(*fetcher).or_default().push(((*topic).clone(), *partition, offset));
            }
            self.logs_of_members.contains(log)
                || position.has_late_start()
                || idle_ms
                    < if late.is_some() || is_crowded { self.stuck_after_ms.min(DAY_MS) } else { DAY_MS }
        });
        fetches
    }

    fn finish(&mut self, facts: &Facts, mut results: Results) {
        let env = self.broker.env();
        let topics = self.broker.topics();
        self.record_late_starts(&topics, facts);
        self.tracked.retain(|key, _| results.seen.contains(key));
        self.tracked.shrink_to(2 * self.tracked.len());
        let positions = env.fetch_positions.all.lock().len();
        env.reviews
            .bytes
            .store(self.tracked.len() * TRACKED_BYTES + positions * POSITION_BYTES, Ordering::Relaxed);
        self.logs_of_members = mem::take(&mut results.logs_of_members);
        for log in topics.all().flat_map(|it| &it.partitions) {
            results.foreign.extend((!env.ownership.leads(log)).then(|| log.id()));
            if let Some(ends) = &results.read_ends {
                deletion_notes(&**log).set_read_end(ends.get(&log.id()).copied().unwrap_or(Offset::ZERO));
            }
        }
        self.changes(facts, &results, &topics)
            .into_iter()
            .for_each(|change| env.consumer_history.change(change));
        *env.reviews.counted.lock() = facts.deleted.iter().map(|(log, (_, start))| (*log, *start)).collect();
        mem::take(&mut results.cases).publish(&env.conditions);
    }

    /// Brings the consumer history's entries about this broker's logs up to date, and removes those that are too old.
    fn changes(&mut self, facts: &Facts, results: &Results, topics: &Topics) -> Vec<Change> {
        let contents = self.broker.env().consumer_history.contents();
        let wall = self.broker.clock().wall().0;
        let mut changes = Vec::new();
        for log in &results.overtaken {
            let start = facts.deleted.get(log).map(|(_, start)| start.0);
            changes.extend(
                (contents.counted.get(&log.0) != start.as_ref()).then_some(Change::Counted(log.0, start)),
            );
        }
        let is_unused = |log: &&u64| {
            !results.foreign.contains(&LogId(**log)) && !results.overtaken.contains(&LogId(**log))
        };
        changes.extend(contents.counted.keys().filter(is_unused).map(|log| Change::Counted(*log, None)));
        for (key, tracked) in &results.faults {
            let is_stored =
                contents.faults.get(key).is_some_and(|it| it.wait.verdict() == tracked.wait.verdict());
            changes.extend((!is_stored).then_some(Change::Fault(*key, Some(*tracked))));
        }
        let has_ended =
            |key: &&PairKey| !results.foreign.contains(&key.log()) && !results.faults.contains_key(key);
        changes.extend(contents.faults.keys().filter(has_ended).map(|key| Change::Fault(*key, None)));
        self.running_since.retain(|key, _| contents.usual_pauses.contains_key(key));
        let ended = contents
            .usual_pauses
            .iter()
            .filter(|(key, it)| it.is_over(self.running_since.get(key).copied(), facts.now));
        changes.extend(ended.map(|(key, _)| Change::UsualPause(*key, None)));
        changes.extend(contents.losses.iter().any(|it| it.is_forgotten(wall)).then_some(Change::Age(wall)));
        let announced = contents
            .losses
            .iter()
            .filter(|it| it.cause == LossCause::DeletedTopic && wall - it.at > DELETION_MS_MAX);
        changes.extend(
            announced.filter_map(|it| topics.with_id(TopicId(it.topic_id))).map(|it| Change::Survived(it.id)),
        );
        changes
    }

    fn bounds_checksum(&self) -> i64 {
        let topics = self.broker.topics();
        let version = self.broker.ownership().view().versions.settings;
        let bounds =
            topics.all().filter(|it| !it.is_internal).flat_map(|it| &it.partitions).map(|log| log.bounds());
        bounds.fold(version as i64, |sum, it| {
            sum.wrapping_mul(31).wrapping_add(it.log_start.0).wrapping_add(it.high_watermark.0)
        })
    }
}
