//! Copies records. It writes what has been fetched, while the consumer fetches more.
//!
//! A partition has one write in flight, and nothing is sent twice. After any error the partition stops, until `run` has
//! found out how far it is copied.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    time::{Duration, Instant},
};

use futures_util::FutureExt;
use ottla_cli_shared::{
    failure::{Failure, Result},
    lookup::Partition,
};
use ottla_client::{
    Consumer, Error, ErrorKind, Window,
    admin::RecordsToDelete,
    consumer::{StartAt, StoredBatches},
};
use ottla_records::copied::BATCHES_MAX;
use tokio::{
    sync::{mpsc, oneshot},
    time::{MissedTickBehavior, interval},
};

use crate::{
    mirror::{Mirror, OBJECTS_PER_REQUEST, in_source, in_target},
    pack::{self, REQUEST_BYTES, Write},
    partition::{Progresses, SOURCE_HAS_LOST},
    read::{self, Edge},
    selection::OWN_GROUP,
    topic::Topics,
};

/// After a crash, a target that does not keep offsets gets the records of this time again.
const SAVE_INTERVAL: Duration = Duration::from_millis(500);
/// A target that keeps offsets does not need the position.
const SAVE_INTERVAL_WITH_OFFSETS: Duration = Duration::from_secs(5);
/// Committed offsets expire, so those of idle partitions are renewed.
const RENEW_INTERVAL: Duration = Duration::from_secs(600);

/// The copier's progress. Only the copier changes it, except for `pause_at` and the gaps of the source.
#[derive(Default)]
pub struct Copied {
    pub progresses: RefCell<Progresses>,
    /// The partitions that are being copied.
    pub running: RefCell<BTreeSet<Partition>>,
    pub records: Cell<u64>,
    pub bytes: Cell<u64>,
    /// The copier pauses when `bytes` has reached this. It looks again after each assignment.
    pub pause_at: Cell<Option<u64>>,
    /// Whether the gap before the first record of a partition stays.
    pub keeps_gaps: bool,
}

impl Copied {
    pub fn is_paused(&self) -> bool {
        self.pause_at.get().is_some_and(|limit| self.bytes.get() >= limit)
    }
}

/// New orders for the copier.
pub struct Assignment {
    /// The topics that are ready. Partitions of others stop.
    pub topics: Topics,
    /// The partitions to start.
    pub found: Progresses,
    /// Dropped when the orders are in effect.
    pub _done: oneshot::Sender<()>,
}

/// Copies until the sender of the assignments is dropped.
pub async fn run(mirror: &Mirror, copied: &Copied, mut assignments: mpsc::Receiver<Assignment>) -> Result {
    let consumer = mirror.source.consumer().wait_longer_when_idle().build()?;
    let mut copier = Copier {
        mirror,
        copied,
        consumer,
        window: Window::default(),
        unsaved: BTreeSet::new(),
        out_of_range: BTreeSet::new(),
        overtaken: BTreeSet::new(),
        renewed: Instant::now(),
    };
    let mut saves = interval(if mirror.keeps_offsets { SAVE_INTERVAL_WITH_OFFSETS } else { SAVE_INTERVAL });
    saves.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            assignment = assignments.recv() => match assignment {
                Some(assignment) => copier.assign(assignment).await,
                None => return copier.save().await,
            },
            _ = saves.tick() => {
                mirror.notes.check(copier.save().await);
                saves.reset();
            }
            fetched = copier.consumer.recv_stored(), if !copied.is_paused() => copier.copy(fetched).await?,
        }
    }
}

struct Copier<'a> {
    mirror: &'a Mirror,
    copied: &'a Copied,
    consumer: Consumer,
    /// Fits the writes to the link.
    window: Window,
    /// The partitions that have advanced since the last save.
    unsaved: BTreeSet<Partition>,
    /// The partitions that have stopped because the source no longer has their position.
    out_of_range: BTreeSet<Partition>,
    /// The partitions whose last write has landed behind unknown records.
    overtaken: BTreeSet<Partition>,
    renewed: Instant,
}

impl Copier<'_> {
    async fn assign(&mut self, assignment: Assignment) {
        let Self { mirror, copied, .. } = *self;
        copied.progresses.borrow_mut().retain(|partition, progress| {
            let topic = assignment.topics.get(&partition.0).filter(|it| it.is_same(&progress.topic));
            match topic {
                Some(topic) => progress.topic = topic.clone(),
                None => self.stop(partition),
            }
            topic.is_some()
        });
        let mut starts = Vec::new();
        let has_news = !assignment.found.is_empty();
        for (partition, mut progress) in assignment.found {
            let mut progresses = copied.progresses.borrow_mut();
            let was_out_of_range = self.out_of_range.remove(&partition);
            if let Some(known) = progresses.get(&partition) {
                progress.missed = known.missed;
                // The saved map may be older.
                if !mirror.keeps_offsets && known.map.end().target <= progress.target.end {
                    progress.map = known.map.clone();
                }
                // The source may soon have other records at these offsets. Then only the commit tells.
                if was_out_of_range && known.position() > progress.source.start {
                    progress.conflict = Some(SOURCE_HAS_LOST.into());
                    progress.has_stranger = false;
                    self.unsaved.insert(partition.clone());
                }
            }
            if progress.conflict.is_some() {
                self.overtaken.remove(&partition);
            } else {
                // The consumer notices a truncation only after it has read a batch, which tells it a leader epoch.
                starts.push((partition.clone(), (progress.position() - 1).max(progress.source.start)));
                self.unsaved.insert(partition.clone());
            }
            progresses.insert(partition, progress);
        }
        if has_news {
            mirror.notes.check(self.save().await);
        }
        // Records without a saved progress would look like those of a stranger.
        starts.retain(|(partition, _)| !self.unsaved.contains(partition));
        copied.running.borrow_mut().extend(starts.iter().map(|(partition, _)| partition.clone()));
        self.consumer
            .assign(starts.into_iter().map(|((topic, number), at)| (topic, number, StartAt::Offset(at))));
    }

    /// Writes these batches, and others that have been fetched already.
    async fn copy(&mut self, first: Result<StoredBatches, Error>) -> Result {
        let mut queues = self.pack(first)?;
        while !queues.is_empty() {
            let mut writes = BTreeMap::new();
            let mut bytes = 0;
            let mut batches = 0;
            for (partition, queue) in &mut queues {
                let fits = |it: &mut Write| {
                    bytes == 0
                        || (bytes + it.bytes.len() <= self.request_bytes()
                            && batches + it.batches <= BATCHES_MAX)
                };
                if let Some(write) = queue.pop_front_if(fits) {
                    bytes += write.bytes.len();
                    batches += write.batches;
                    writes.insert(partition.clone(), write);
                }
            }
            let began = Instant::now();
            self.write(writes).await;
            self.window.observe(bytes, began.elapsed());
            queues.retain(|partition, queue| {
                !queue.is_empty() && self.copied.running.borrow().contains(partition)
            });
        }
        Ok(())
    }

    fn request_bytes(&self) -> usize {
        self.window.bytes().min(REQUEST_BYTES)
    }

    fn pack(&mut self, first: Result<StoredBatches, Error>) -> Result<BTreeMap<Partition, VecDeque<Write>>> {
        let mut fetched = BTreeMap::<_, (Vec<_>, i64)>::new();
        let mut bytes = 0;
        let mut next = Some(first);
        let request_bytes = self.request_bytes();
        while let Some(result) = next {
            match result {
                Ok(mut stored) => {
                    bytes += stored.batches.iter().map(|it| it.bytes().len()).sum::<usize>();
                    let (batches, end) = fetched.entry(stored.partition.clone()).or_default();
                    batches.append(&mut stored.batches);
                    *end = stored.next_offset;
                }
                Err(error) => match read::partition_of(&error) {
                    Some(partition) => {
                        if error.kind() == ErrorKind::OffsetOutOfRange {
                            self.out_of_range.insert(partition.clone());
                        }
                        self.fail(&partition, &in_source(error));
                    }
                    None => return Err(in_source(error)),
                },
            }
            next = if bytes < request_bytes / 2 { self.consumer.recv_stored().now_or_never() } else { None };
        }
        let mut queues = BTreeMap::new();
        let progresses = self.copied.progresses.borrow();
        for (partition, (mut batches, end)) in fetched {
            let Some(progress) = progresses.get(&partition) else { continue };
            let offsets = progress.position()..end;
            let log_start = progress.source.start;
            batches.retain(|it| it.header().next_offset().0 > offsets.start);
            let packed = match self.mirror.keeps_offsets {
                true => pack::with_offsets(&batches, offsets, log_start, request_bytes),
                false => pack::renumbered(
                    &batches,
                    offsets,
                    log_start,
                    request_bytes,
                    progress.topic.settings.batch_bytes_max(),
                ),
            };
            match packed {
                Ok(writes) => drop(queues.insert(partition, writes)),
                Err(error) => self.fail(
                    &partition,
                    &Failure::other(format!(
                        "{} cannot be copied after offset {}: {error}",
                        read::name(&partition),
                        progress.position()
                    )),
                ),
            }
        }
        // A stopped partition must not advance, because `run` may be looking for its end.
        queues
            .retain(|partition, queue| !queue.is_empty() && self.copied.running.borrow().contains(partition));
        Ok(queues)
    }

    async fn write(&mut self, mut writes: BTreeMap<Partition, Write>) {
        let Self { mirror, copied, .. } = *self;
        let mut request = BTreeMap::new();
        for (partition, write) in writes.iter_mut().filter(|(_, it)| it.batches > 0) {
            request.insert(
                copied.progresses.borrow()[partition].topic.copy_of(partition.1),
                mem::take(&mut write.bytes).freeze(),
            );
        }
        let mut results = mirror.target.admin().write_batches(&request, mirror.keeps_offsets).await;
        let mut new_starts = Vec::new();
        for (partition, write) in writes {
            let mut progresses = copied.progresses.borrow_mut();
            let Some(progress) = progresses.get_mut(&partition) else { continue };
            self.unsaved.insert(partition.clone());
            let copy = progress.topic.copy_of(partition.1);
            let end = progress.map.end();
            let known_end = match (mirror.keeps_offsets, mirror.consent.accept_other_producers) {
                (true, _) => end.target,
                (false, false) => end.target.max(progress.target.end),
                (false, true) => i64::MAX,
            };
            match results
                .as_mut()
                .map_err(|error| error.clone())
                .and_then(|all| all.remove(&copy).unwrap_or(Ok(end.target)))
            {
                // Unknown records lie before this write. `run` finds out whether they are copies, unless it has just done so.
                Ok(offset) if offset > known_end && !mirror.keeps_offsets => {
                    if !self.overtaken.insert(partition.clone()) {
                        progress.meet_stranger(format!("another producer has written at offset {known_end}"));
                    }
                    self.stop(&partition);
                }
                Ok(offset) if (end.target..=known_end).contains(&offset) => {
                    if write.batches > 0 {
                        self.overtaken.remove(&partition);
                    }
                    progress.map.advance(write.source_end, offset, write.offsets);
                    copied.records.update(|it| it + write.records);
                    copied.bytes.update(|it| it + request.get(&copy).map_or(0, |bytes| bytes.len() as u64));
                    let start = progress.source.start;
                    if progress.is_resumed && end.source < start {
                        progress.missed = progress
                            .missed
                            .saturating_add(progress.gaps.records(end.source..start.min(write.source_end)));
                        progress.warn_of_missed(mirror, &partition);
                    }
                    if mirror.keeps_offsets
                        && !copied.keeps_gaps
                        && progress.target.is_empty()
                        && end.source < start
                        && start <= write.source_end
                    {
                        new_starts.push((copy.0, copy.1, RecordsToDelete::Before(start)));
                    }
                }
                Ok(offset) => {
                    progress.conflict =
                        Some(format!("the target continues at offset {offset} instead of {}", end.target));
                    self.stop(&partition);
                }
                Err(error) => self.fail(&partition, &in_target(error)),
            }
        }
        if !new_starts.is_empty() {
            // This only removes the gap before the first record. If it fails, as in a compacted topic, readers skip the gap.
            let _ = mirror.target.admin().delete_records(new_starts).await;
        }
    }

    /// Stops the partitions in which a producer has written to the target. Without new records in the source, no write shows that.
    async fn stop_taken_over(&mut self) -> Result {
        let running = Vec::from_iter(self.copied.running.borrow().iter().cloned());
        let copy_of = |it: &Partition| self.copied.progresses.borrow()[it].topic.copy_of(it.1);
        let copies = Vec::from_iter(running.iter().map(copy_of));
        let ends = read::offsets(&self.mirror.target, &copies, Edge::End).await.map_err(in_target)?;
        for (partition, end) in running.iter().zip(ends) {
            if end.is_ok_and(|end| end > self.copied.progresses.borrow()[partition].map.end().target) {
                self.stop(partition);
            }
        }
        Ok(())
    }

    /// Commits the progress. A partition that the target refuses stays unsaved, and does not affect the others.
    async fn save(&mut self) -> Result {
        if self.renewed.elapsed() > RENEW_INTERVAL {
            self.renewed = Instant::now();
            if self.mirror.keeps_offsets {
                let outcome = self.stop_taken_over().await;
                self.mirror.notes.check(outcome);
            }
            self.unsaved.extend(self.copied.running.borrow().iter().cloned());
        }
        let mut commits = Vec::new();
        self.unsaved.retain(|partition| {
            let progresses = self.copied.progresses.borrow();
            let Some(progress) = progresses.get(partition) else { return false };
            commits.push((partition.clone(), progress.topic.copy_of(partition.1), progress.to_commit()));
            true
        });
        let mut first_refusal = None;
        for commits in commits.chunks(OBJECTS_PER_REQUEST) {
            let request = commits.iter().map(|(_, copy, commit)| (copy.clone(), commit.clone())).collect();
            let refused =
                self.mirror.target.admin().write_commits(OWN_GROUP, &request).await.map_err(in_target)?;
            for (partition, ..) in commits.iter().filter(|(_, copy, _)| !refused.contains_key(copy)) {
                self.unsaved.remove(partition);
            }
            first_refusal = first_refusal.or(refused.into_values().next());
        }
        first_refusal.map_or(Ok(()), |error| Err(in_target(error)))
    }

    fn fail(&mut self, partition: &Partition, failure: &Failure) {
        self.mirror.notes.problem(&failure.message);
        self.stop(partition);
    }

    fn stop(&mut self, partition: &Partition) {
        self.consumer.unassign([(&*partition.0, partition.1)]);
        self.copied.running.borrow_mut().remove(partition);
    }
}
