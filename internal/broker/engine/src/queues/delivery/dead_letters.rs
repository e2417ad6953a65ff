//! A job becomes a dead letter here.
//!
//! 1. A member rejects the job, or its deliveries run out. The [window](ottla_coordinator::share::Window) marks it as dead.
//! 2. `store_letters` builds its letter. One commit finishes the job and stores the letter as a pending record, so a crash loses none.
//! 3. `outgoing.rs` appends the letter to the dead-letter topic.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ottla_coordinator::share::Cause;
use ottla_health::catalogue::SKIPPED_RECORDS;
use ottla_records::{NewRecord, Record};
use ottla_storage::{
    Destination, PendingRecord, QueueChange, ReadError, Route, StateStoreError, conditions::Case,
};
use tokio::time::{sleep, timeout};

use super::{
    agenda::Additions,
    context::Delivery,
    copies,
    letter::{self, Job},
    routes::Obstacle,
};
use crate::{
    metadata::{ownership::ShardWatch, route_sources::JobTopic},
    queues::{DeadRecords, Queue, QueueError},
    topics::read::Isolation,
};

/// The wait of a queue that cannot store its letters.
const PAUSE: Duration = Duration::from_secs(1);

impl Delivery {
    /// Never returns.
    pub(super) async fn write_dead_letters(&self) {
        let mut paused = BTreeMap::new();
        let clock = &self.env.clock;
        loop {
            if paused.is_empty() {
                self.queues.wait_for_dead_records().await;
            } else {
                let _ = timeout(PAUSE, self.queues.wait_for_dead_records()).await;
            }
            paused.retain(|_, until| *until > clock.monotonic());
            let mut queues = self.queues.all();
            queues.retain(|it| it.has_work() && !paused.contains_key(&it.key));
            for queue in queues {
                let stored = self.store_letters(&queue).await.inspect_err(|error| {
                    let Case { subject, names, .. } = queue.case(&"");
                    self.env.failures.failed_for(
                        names,
                        "storing dead letters",
                        &format!("{subject}: {error}"),
                    );
                });
                // A failed commit drops the window, and its dead records are then only in the store.
                if stored.is_err() && !queue.has_work() {
                    self.lost_window.notify_one();
                }
                if !matches!(stored, Ok(true)) {
                    paused.insert(queue.key.clone(), clock.monotonic() + PAUSE);
                }
            }
        }
    }

    /// Finds the dead records that a stop, another leader or a failed commit has left without letters. Never returns.
    pub(super) async fn resume_dead_records(&self) {
        let ownership = &self.env.ownership;
        let mut topics = self.catalog.topic_changes();
        let mut shards = ShardWatch::new(ownership);
        loop {
            // If the store or the memory keeps failing, other conditions say so.
            while !self.queues.open_with_dead_records().await.unwrap_or(false) {
                sleep(PAUSE).await;
            }
            sleep(PAUSE).await;
            while shards.gained(ownership).is_none() {
                tokio::select! {
                    biased;
                    () = self.lost_window.notified() => break,
                    () = shards.changed() => {}
                    // A broker that has joined counts its shards only when it has read the topics.
                    Ok(()) = topics.changed() => {}
                }
            }
        }
    }

    /// Stores the letters of the first dead records. If there are more, the queue wakes the caller again. Returns `false` if
    /// `queue.waiting.bytes` holds the letters back.
    async fn store_letters(&self, queue: &Arc<Queue>) -> Result<bool, QueueError> {
        let Some(mut dead) = queue.dead_records() else { return Ok(true) };
        let mut letters = None;
        // The group may have lost its topic since the records died.
        if dead.settings.rules.has_dead_letters {
            let topics = self.catalog.topics();
            let at = queue.key.partition;
            let destination = match (dead.settings.dead_letters.clone(), topics.with_id(at.topic)) {
                (Some(topic), _) => Destination::DeadLetters { topic, partition: at.partition.0 },
                (None, Some(jobs)) => {
                    Destination::DeadLetters { topic: JobTopic::target(jobs), partition: 0 }
                }
                // The window ends with its topic.
                (None, None) => return Ok(false),
            };
            drop(topics);
            let route = Route { source: queue.key.group.clone(), destination };
            // Letters leave the database at once if their topic takes them, so the limit applies only to the others.
            if self.waiting.is_full()
                && let Err(obstacle) = self.target_of(&route)
            {
                if obstacle == Obstacle::Missing
                    && let Err(error) = self.prepare_default_topic(&route).await
                {
                    self.report(&route, &error);
                }
                return Ok(false);
            }
            letters =
                Some(QueueChange::Add(route.to_row(), self.build_fitting_letters(queue, &mut dead).await?));
        }
        let added = Additions::of(letters.as_slice());
        if let Some(written) = queue.finish(dead, letters) {
            written.await?;
            self.additions.note(added);
        }
        Ok(true)
    }

    /// Like [`build_letters`](Self::build_letters), for as many letters as the disk takes. A refused commit would end all locks of
    /// the queue.
    async fn build_fitting_letters(
        &self,
        queue: &Arc<Queue>,
        dead: &mut DeadRecords,
    ) -> Result<Vec<PendingRecord>, QueueError> {
        let storage = &self.env.storage;
        while storage.make_space_for_letters(0).await {
            let letters = self.build_letters(queue, dead).await?;
            if storage.make_space_for_letters(letters.iter().map(|it| it.batch.len()).sum()).await {
                return Ok(letters);
            }
            let Some(&end) = dead.offsets.keys().nth(dead.offsets.len().div_ceil(4)) else { break };
            dead.offsets.split_off(&end);
        }
        Err(StateStoreError::DiskFull.into())
    }

    /// Builds the letters of one step, and removes the later offsets from `dead`. A record that is deleted or unreadable gets a
    /// letter without a copy, because waiting for it would stop the queue. A letter that fails gets no letter in a topic that it has
    /// passed already, because it could then circle for ever.
    async fn build_letters(
        &self,
        queue: &Arc<Queue>,
        dead: &mut DeadRecords,
    ) -> Result<Vec<PendingRecord>, ReadError> {
        let target = dead.settings.dead_letters.clone();
        let target = target.unwrap_or_else(|| self.default_topic(&queue.key.group).name);
        let copies_records = dead.settings.copies_records;
        let notes = &dead.notes;
        let dropped = &mut dead.dropped;
        let dead = &mut dead.offsets;
        let timestamp = self.env.clock.wall();
        let empty = NewRecord { timestamp, key: None, value: None, headers: &[] };
        let mut found = BTreeMap::new();
        let mut decoded = 0..0;
        let mut remark = String::new();
        let topic = self.catalog.topics().with_id(queue.key.partition.topic).cloned();
        // A view has the records of its ordered topic.
        let name = topic.as_ref().and_then(|it| it.given.viewed_name()).unwrap_or(&queue.topic_name);
        let letter_topic = self
            .catalog
            .topics()
            .named(name)
            .filter(|it| it.settings.takes_dead_letters)
            .map(|it| it.name.clone());
        let origins = Vec::from_iter(topic.iter().flat_map(|it| it.given.origins())).join(",");
        // The other letters only take the timestamp of their job, and can do without it.
        let needs_records = copies_records
            || letter_topic.is_some()
            || topic.is_some_and(|it| it.settings.compaction.is_some());
        'read: {
            let Some((&first, &last)) = dead.keys().next().zip(dead.keys().next_back()) else { break 'read };
            let source = queue.clone();
            let wanted = dead.clone();
            let notes = notes.clone();
            let origins = origins.clone();
            let build = move |record: &Record<'_>| {
                let (&offset, &death) = wanted.get_key_value(&record.offset.0)?;
                let path = letter_topic.as_ref().and_then(|topic| letter::path(record, topic));
                if path.as_ref().is_some_and(|path| path.split(',').any(|it| *it == *target)) {
                    return Some((offset, None));
                }
                let letter = copies::renewed(record, timestamp, |job| {
                    let job = Job {
                        copy: if copies_records { *job } else { empty },
                        time: Some(record.timestamp),
                        path,
                        origins: &origins,
                    };
                    letter::build(&source, offset, death, notes.get(&offset), job, "")
                });
                Some((offset, Some(letter)))
            };
            let request = copies::step(first..last + 1, Isolation::Uncommitted);
            let page = match self.reader.read(queue.log(), request, build).await {
                Err(_) if !needs_records => break 'read,
                page => page?,
            };
            dead.split_off(&page.unreadable.as_ref().map_or(page.next, |it| it.offsets.end).0);
            if let Some(unreadable) = page.unreadable.filter(|_| copies_records)
                && let Some((offset, _)) = dead.range(page.next.0..).next()
            {
                // The reader has reported a record that is too large.
                if unreadable.is_too_large() {
                    remark = format!(" The letter has no copy: {unreadable}.");
                } else {
                    remark = " The letter has no copy, because the batch is damaged.".into();
                    let why = format!("offset {offset} has become a dead letter.{remark}");
                    self.env.conditions.raise(&SKIPPED_RECORDS, queue.case(&why));
                }
            }
            if let Some((offset, _)) = page.items.iter().find(|it| it.1.is_none()) {
                let why = format!(
                    "the dead letter at offset {offset} has failed too, and gets no new letter in a topic that it has passed"
                );
                self.env.conditions.raise(&SKIPPED_RECORDS, queue.case(&why));
            }
            *dropped = page.items.iter().filter(|it| it.1.is_none()).count();
            found.extend(page.items);
            decoded = queue.log().bounds().log_start.0..page.next.0;
        }
        let letters = dead.iter().filter_map(|(offset, death)| {
            // The offsets that compaction has emptied are delivered with their batch, and run out of deliveries with it.
            let is_gap = death.0 == Cause::Exhausted && decoded.contains(offset);
            let remark = if *offset >= decoded.start.max(decoded.end) { &*remark } else { "" };
            let without_copy = || {
                let job = Job { copy: empty, origins: &origins, ..Job::default() };
                (!is_gap).then(|| letter::build(queue, *offset, *death, notes.get(offset), job, remark))
            };
            Some(PendingRecord { due: timestamp, batch: found.remove(offset).unwrap_or_else(without_copy)? })
        });
        Ok(letters.collect())
    }
}
