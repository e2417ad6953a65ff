//! Schedules. The leader reads the committed records of a topic with `schedule.target`. One commit stores their copies as pending
//! records and moves its position, which is the row of the empty group. Retention and compaction stop at that position.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::Duration,
};

use ottla_health::catalogue::SKIPPED_RECORDS;
use ottla_records::{BatchHeader, Offset, Record, copied::UNDELETE_PRODUCERS_FROM};
use ottla_storage::{
    Destination, Log, PendingRecord, QueueChange, ReadError, Route, ShareKey, ShareRow, StateStoreError,
    conditions::Case,
};
use tokio::time::sleep;

use super::{agenda::Additions, context::Delivery, copies, letter};
use crate::{
    Topic, Watcher,
    metadata::ownership::ShardWatch,
    queues::{QueueError, start_at},
    records::{TopicKeys, schemas::due_time},
    topics::read::Isolation,
};

/// The wait after a failure, and the least time between two checks of all topics while none has a schedule.
const PAUSE: Duration = Duration::from_millis(500);
const IDLE_INTERVAL: Duration = Duration::from_millis(50);
/// The longest name of a topic.
const NAME_BYTES_MAX: usize = 249;
const READING: &str = "reading scheduled records";

/// A partition with scheduled records that this broker leads.
struct Source {
    topic: Arc<Topic>,
    partition: i32,
    target: Arc<str>,
}

/// How far a source is copied.
struct Position {
    row: ShareRow,
    /// Spreads the records without a key.
    turn: usize,
}

impl Source {
    fn log(&self) -> &Arc<dyn Log> {
        &self.topic.partitions[self.partition as usize]
    }

    /// If retention also waits for groups, `lag/review/holds.rs` releases the records instead.
    fn release_before(&self, offset: Offset) {
        if !self.topic.waits_for_readers() {
            self.log().release_before(offset);
        }
    }
}

impl Delivery {
    /// Never returns.
    pub(super) async fn read_schedules(&self, watcher: &Watcher, keys: &TopicKeys) {
        let mut topics = self.catalog.topic_changes();
        let mut shards = ShardWatch::new(&self.env.ownership);
        let mut positions = BTreeMap::new();
        loop {
            let sources = self.sources();
            positions.retain(|key, _| sources.binary_search_by_key(&key, |it| &it.0).is_ok());
            if sources.is_empty() {
                sleep(IDLE_INTERVAL).await;
            }
            let watch = watcher.watch(sources.iter().map(|(_, it)| it.log()));
            let by_log =
                BTreeMap::from_iter(sources.iter().enumerate().map(|(at, it)| (it.1.log().id(), at)));
            // The indexes of the sources that may have records to copy.
            let mut ready = BTreeSet::from_iter(0..sources.len());
            let mut paused = BTreeMap::new();
            loop {
                // A step after a pause claims the position again. That would make the cancellation of a full schedule fail.
                if !self.waiting.is_full() {
                    let now = self.env.clock.monotonic();
                    ready.extend(paused.extract_if(.., |_, until| *until <= now).map(|(at, _)| at));
                }
                for at in mem::take(&mut ready) {
                    if paused.contains_key(&at) {
                        continue;
                    }
                    let (key, source) = &sources[at];
                    let stepped = self.step(source, positions.remove(key), keys).await;
                    let report = |error: &QueueError| {
                        self.env.failures.failed_in(&source.log().name(), READING, error)
                    };
                    if let Ok(Some(position)) = stepped.inspect_err(report) {
                        if position.row.start < source.log().bounds().last_stable {
                            ready.insert(at);
                        }
                        positions.insert(key.clone(), position);
                    } else {
                        paused.insert(at, self.env.clock.monotonic() + PAUSE);
                    }
                }
                let pause =
                    (!ready.is_empty()).then_some(Duration::ZERO).or((!paused.is_empty()).then_some(PAUSE));
                tokio::select! {
                    biased;
                    _ = topics.changed() => break,
                    () = shards.changed() => break,
                    logs = watch.advanced() => ready.extend(logs.iter().filter_map(|log| by_log.get(log))),
                    () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
                }
            }
        }
    }

    /// Sorted by their keys.
    fn sources(&self) -> Vec<(ShareKey, Source)> {
        let mut sources = Vec::new();
        for topic in self.catalog.topics().schedules() {
            let Some(target) = &topic.settings.schedule_target else { continue };
            for (partition, _) in
                (0..).zip(&topic.partitions).filter(|(_, log)| self.env.ownership.leads(log))
            {
                let key = ShareKey { group: Arc::default(), partition: topic.offset_key(partition) };
                sources.push((key, Source { topic: topic.clone(), partition, target: target.clone() }));
            }
        }
        sources.sort_by(|one, other| one.0.cmp(&other.0));
        sources
    }

    /// Claims the row with the schedule's position in a partition.
    pub(super) async fn claim_position(&self, topic: &Topic, partition: i32) -> Result<ShareRow, QueueError> {
        let key = ShareKey { group: Arc::default(), partition: topic.offset_key(partition) };
        let new = start_at(key.clone(), Offset(0), topic.partitions.len(), &*self.env.random);
        self.env.storage.groups().claim_share(key, new.version, Some(new)).await?.ok_or(QueueError::NoGroup)
    }

    /// Stores copies of the next records. Returns the new position, or `None` if the schedule must pause.
    async fn step(
        &self,
        source: &Source,
        known: Option<Position>,
        keys: &TopicKeys,
    ) -> Result<Option<Position>, QueueError> {
        let store = self.env.storage.groups();
        let log = source.log();
        let was_known = known.is_some();
        let Position { mut row, mut turn } = match known {
            Some(position) => position,
            None => {
                let row = self.claim_position(&source.topic, source.partition).await?;
                Position { turn: row.start.plus(source.partition.into()).0 as usize, row }
            }
        };
        let bounds = log.bounds();
        let mut changes = Vec::new();
        if (0..row.start.0).contains(&bounds.high_watermark.0) {
            // A repair has cut the log. The records that come next must not count as copied.
            row.start = bounds.high_watermark;
        } else {
            source.release_before(row.start);
            if row.start >= bounds.last_stable {
                return Ok(Some(Position { row, turn }));
            }
            let Some(copied) = self.copy(source, row.start, bounds.last_stable, &mut turn, keys).await?
            else {
                return Ok(None);
            };
            (row.start, changes) = copied;
        }
        row.version += 1;
        changes.insert(0, QueueChange::Advance(row.clone()));
        let added = Additions::of(&changes);
        match store.change_queues(changes).await {
            // A cancellation has moved the position.
            Err(StateStoreError::Refused(_)) if was_known => return Ok(None),
            changed => changed?,
        }
        source.release_before(row.start);
        self.additions.note(added);
        Ok(Some(Position { row, turn }))
    }

    /// Returns the offset at which to go on, and the changes that store the copies. `None` if a limit holds the schedule back.
    async fn copy(
        &self,
        source: &Source,
        start: Offset,
        end: Offset,
        turn: &mut usize,
        keys: &TopicKeys,
    ) -> Result<Option<(Offset, Vec<QueueChange>)>, ReadError> {
        if self.waiting.is_full() {
            return Ok(None);
        }
        let env = self.env.clone();
        let name = source.log().name();
        let partition = source.partition;
        let now = env.clock.wall();
        let copy = move |record: &Record<'_>, batch: &BatchHeader| {
            // An undelete has appended this record. The deleted topic's schedule has read it, or it repeats a new record.
            if batch.producer_id.0 >= UNDELETE_PRODUCERS_FROM {
                return None;
            }
            let due = due_time(record, now).inspect_err(|error| {
                let why = format!("offset {} of {name} is due at once: {error}", record.offset);
                // No condition: the record is delivered, and newer ones with this mistake are refused.
                env.notices.failed("scheduling a record", &why);
            });
            let due = due.unwrap_or(now);
            let pending = PendingRecord { due, batch: copies::renewed(record, due, copies::batch_of) };
            Some((record.offset, pending))
        };
        let request = copies::step(start.0..end.0, Isolation::Committed);
        let page = self.reader.read_with_headers(source.log(), request, copy).await?;
        let Some(unreadable) = page.unreadable.filter(|_| page.next == start) else {
            let (offsets, records): (Vec<_>, Vec<_>) = page.items.into_iter().unzip();
            let (name, target) = (&source.topic.name, &source.target);
            let partitioner = Box::pin(self.partitioner(keys, name, Some(partition), target, &records)).await;
            let (changes, added) = partitioner.add(name, target, records, turn);
            return Ok(Some((offsets.get(added).copied().unwrap_or(page.next), changes)));
        };
        // Producers cannot write such records to a topic with a schedule, but the topic may have had them before.
        let next = unreadable.offsets.end;
        // Their letter is stored in the commit that passes them. It waits until somebody creates its topic.
        let topic = letter_topic(&self.env.settings().queues.dead_letter_prefix, &source.topic.name);
        let why = format!("the schedule has skipped to offset {next}: {unreadable}");
        let detail = format!("{why}. It writes a dead letter to {topic}");
        self.env.conditions.raise(&SKIPPED_RECORDS, Case::of_log(&source.log().name(), &detail));
        let batch = letter::of_schedule(&source.topic.name, partition, unreadable.offsets.start.0, why, now);
        let route =
            Route { source: Arc::default(), destination: Destination::DeadLetters { topic, partition } };
        Ok(Some((next, vec![QueueChange::Add(route.to_row(), vec![PendingRecord { due: now, batch }])])))
    }
}

/// The dead-letter topic of a schedule. It must differ from the source, and have a valid name.
fn letter_topic(prefix: &str, source: &str) -> Arc<str> {
    let name = [if prefix.is_empty() { "dlq." } else { prefix }, source].concat();
    name[..name.floor_char_boundary(NAME_BYTES_MAX)].into()
}
