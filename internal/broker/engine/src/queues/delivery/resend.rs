//! Lists the open dead letters of a group, and sends their jobs again or discards them.
//!
//! Only the leader of a partition handles its letters. One commit moves the [mark](super::marks) and stores the jobs of a step as
//! pending records, and `outgoing.rs` appends them. So each job is sent once, even across a crash or a change of leaders.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    mem,
    ops::Range,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use ottla_health::queues::group_names;
use ottla_operator::{Letter, LetterChoice, LetterPlace};
use ottla_records::{Record, TimestampMs};
use ottla_security::Operation;
use ottla_storage::{
    AppendError, Destination, Log, PendingRecord, QueueChange, ReadError, Route, RouteRow, StateStoreError,
};
use thiserror::Error;
use tokio::time::{Instant, sleep, timeout};

use super::{context::Delivery, copies, default_topic::LetterTopic, letter, marks::Mark};
use crate::{
    Followed, Topic, WriteError,
    groups::GroupError,
    metadata::route_sources::{Outgoing, retry_of},
    queues::Progress,
    records::{BatchAppender, Origin, Page, PageRequest, Unreadable},
    topics::read::Isolation,
};

/// How long a list searches among the letters of other groups.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);
/// A request sends no further letter after this time. It waits twice as long for other requests, and for its jobs to arrive.
const SEND_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a letter without a copy waits for the leader of its source.
const LEADER_TIMEOUT: Duration = Duration::from_millis(1500);
/// The most letters in one step.
const STEP_LETTERS: usize = 500;
/// A step waits while the jobs of earlier ones take more bytes of the database.
const PENDING_BYTES_MAX: u64 = 2 * copies::STEP_BYTES as u64;
/// The least and the most time between two checks of those jobs.
const POLL_INTERVALS: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(100));
/// The most letters that a request can name. Each takes a commit.
const CHOSEN_MAX: usize = 100;
/// How many offsets at the start of a partition tell its age. The first ones may have no record.
const FIRST_OFFSETS: i64 = 16;

#[derive(Debug, Error)]
pub enum ResendError {
    #[error("the group has no dead-letter topic")]
    NoTopic,
    #[error("the dead-letter topic {0} does not exist")]
    MissingTopic(Arc<str>),
    /// The broker creates the group's default topic only for the first letter.
    #[error("the group has no dead letters")]
    NoLetters,
    #[error(
        "dead letters wait in the broker until it has created their topic {0}; see `ottla doctor`, and try again"
    )]
    AwaitsTopic(Arc<str>),
    #[error("the group reads no topic, so it would not get the records")]
    NoSource,
    #[error("other requests are sending dead letters; try again")]
    Busy,
    #[error(
        "earlier jobs still wait in the broker until their topic takes them; see `ottla doctor`, and try again"
    )]
    Delayed,
    /// The user may not read the letters, or write to the source of one.
    #[error("{0}")]
    Denied(String),
    /// The leader of the letter's source does not answer.
    #[error("a letter has no copy of its record")]
    NoLeader { topic: Arc<Topic>, partition: usize },
    #[error("a request can name at most {CHOSEN_MAX} letters")]
    TooManyChosen,
    #[error("too many letters were handled one by one; retry or discard the oldest ones, or all")]
    TooScattered,
    /// `None` stands for groups that the user is not told of.
    #[error("other groups read the topic, and would get the jobs again too: {}; confirm that first", group_names(.0))]
    Unconfirmed(BTreeSet<Option<String>>),
    #[error("cannot tell which other groups read the topic: {0}")]
    UnknownGroups(GroupError),
    #[error("letters that stay open, because their job cannot be sent: {} (the first is {})", .0.count, .0.first)]
    Refused(Refused),
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Produce(#[from] WriteError),
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error(transparent)]
    Store(#[from] StateStoreError),
}

/// Checks the user's permission for a topic. The error is the message for the user.
type CheckTopic<'a> = &'a dyn Fn(Operation, &str) -> Result<(), String>;

/// The letters of a request whose jobs cannot be sent.
#[derive(Debug, Default)]
pub struct Refused {
    count: usize,
    /// The first letter, with the reason.
    first: String,
}

/// One request to send the dead letters of a group again, or to discard them.
pub struct Resend<'a> {
    pub sent: usize,
    pub discarded: usize,
    /// The letters without a copy whose jobs are gone, or belong to a topic that the group does not read.
    pub skipped: usize,
    refused: Refused,
    /// The dead-letter topic.
    pub topic: Arc<Topic>,
    delivery: &'a Delivery,
    group: &'a str,
    check: CheckTopic<'a>,
    choice: LetterChoice,
    /// The other groups that would get the jobs, and that the choice does not name.
    unconfirmed: BTreeSet<Option<String>>,
    /// The topics that the group reads, each with the partition that it has begun first. A forged letter must not make the user write
    /// to any other topic.
    sources: BTreeMap<Arc<str>, Progress>,
    /// The routes of its jobs.
    routes: BTreeSet<RouteRow>,
}

/// The outcome of some letters, before its commit.
#[derive(Default)]
struct Step {
    /// The offset behind them.
    end: i64,
    jobs: BTreeMap<RouteRow, Vec<PendingRecord>>,
    discarded: usize,
    skipped: usize,
    /// The offsets of the letters that stay open because their job cannot be sent, and the reason of the first one.
    refused: Vec<i64>,
    refusal: Option<String>,
    /// Why the letter at `end` stays open.
    failure: Option<ResendError>,
}

impl Delivery {
    /// The dead-letter topic of a group, if it exists and the user may read it.
    pub async fn readable_letter_topic(
        &self,
        group: &str,
        check: CheckTopic<'_>,
    ) -> Result<Arc<Topic>, ResendError> {
        let LetterTopic { name, topic, is_default } = self.letter_topic(group).ok_or(ResendError::NoTopic)?;
        check(Operation::Read, &name).map_err(ResendError::Denied)?;
        match topic {
            Some(topic) => Ok(topic),
            None if !is_default => Err(ResendError::MissingTopic(name)),
            None => {
                let routes = self.env.storage.groups().routes().await?;
                let has_letters =
                    routes.iter().any(|it| it.route.has_dead_letters() && *it.route.source == *group);
                // The letters may have arrived meanwhile.
                self.controller.catch_up().await?;
                let has_letters = has_letters || self.default_topic(group).topic.is_some();
                Err(if has_letters { ResendError::AwaitsTopic(name) } else { ResendError::NoLetters })
            }
        }
    }

    /// The first `max` open letters from a position on, in the partitions that this broker leads, each with its partition. If there may
    /// be more, it also returns the position at which the list continues.
    pub async fn list_letters(
        &self,
        group: &str,
        topic: &Topic,
        from: LetterPlace,
        max: usize,
    ) -> Result<(Vec<Letter>, Option<LetterPlace>), ResendError> {
        let mut letters = Vec::new();
        let deadline = Instant::now() + LIST_TIMEOUT;
        for mut mark in self.marks(group, topic).await?.into_iter().filter(|it| it.partition >= from.0) {
            if mark.partition == from.0 {
                mark.advance(from.1.max(mark.offsets.start));
            }
            while !mark.offsets.is_empty() {
                let next = Some((mark.partition, mark.offsets.start));
                if letters.len() >= max || Instant::now() > deadline {
                    return Ok((letters, next));
                }
                let page = match self.read_letters(group, topic, &mark, max - letters.len(), None).await {
                    // The error appears when these letters have been sent.
                    Err(_) if !letters.is_empty() => return Ok((letters, next)),
                    page => page?,
                };
                letters.extend(page.items.into_iter().map(|(letter, _)| letter));
                mark.advance(page.next.0);
            }
        }
        Ok((letters, None))
    }

    /// Finds the group's dead-letter topic and the topics that it reads. [`Resend::run`] then handles the letters.
    pub(crate) async fn prepare_resend<'a>(
        &'a self,
        group: &'a str,
        check: CheckTopic<'a>,
        choice: LetterChoice,
        unconfirmed: BTreeSet<Option<String>>,
    ) -> Result<Resend<'a>, ResendError> {
        if choice.letters.as_ref().is_some_and(|it| it.len() > CHOSEN_MAX) {
            return Err(ResendError::TooManyChosen);
        }
        let topic = self.readable_letter_topic(group, check).await?;
        let mut progress = self.queues.progress(group).await?;
        if progress.is_empty() && !choice.discards {
            return Err(ResendError::NoSource);
        }
        progress.sort_by_key(|it| it.since.map(Reverse));
        Ok(Resend {
            sent: 0,
            discarded: 0,
            skipped: 0,
            refused: Refused::default(),
            topic,
            delivery: self,
            group,
            check,
            choice,
            unconfirmed,
            sources: progress.into_iter().map(|it| (it.topic.name.clone(), it)).collect(),
            routes: BTreeSet::new(),
        })
    }

    /// Reads one step of open letters. With `copy_time`, it also returns their copies, with that timestamp. It fails if the first
    /// record is unreadable.
    async fn read_letters(
        &self,
        group: &str,
        topic: &Topic,
        mark: &Mark,
        items_max: usize,
        copy_time: Option<TimestampMs>,
    ) -> Result<Page<(Letter, Option<Bytes>)>, ResendError> {
        let group = group.to_owned();
        let open = mark.clone();
        let parse = move |record: &Record<'_>| {
            let letter = letter::read(record, open.partition, &group).filter(|it| open.is_open(it.offset))?;
            let copy = copy_time.filter(|_| letter.has_copy).map(|time| letter::copied_job(record, time));
            Some((letter, copy))
        };
        let request = PageRequest { items_max, ..copies::step(mark.offsets.clone(), Isolation::Committed) };
        let page = self.reader.read(&topic.partitions[mark.partition], request, parse).await?;
        match page.unreadable {
            Some(unreadable) if page.next.0 == mark.offsets.start => Err(unreadable.into()),
            _ => Ok(page),
        }
    }

    /// Reads the job of a letter without a copy from its source. `None` if the job is gone.
    async fn original(
        &self,
        letter: &Letter,
        source: &Progress,
        followed: &mut Followed,
    ) -> Result<Option<Bytes>, ResendError> {
        let (partition, offset, time) =
            (letter.source.partition, letter.source.offset, TimestampMs(letter.time));
        let lacking = followed.reach(&self.env.ownership, &source.topic, &[partition], LEADER_TIMEOUT).await;
        let log = &source.topic.partitions[partition];
        let now = self.env.clock.wall();
        let bounds = log.bounds();
        let (start, end) = (bounds.log_start.0, bounds.high_watermark.0);
        if !lacking.is_empty() || end < 0 {
            return Err(ResendError::NoLeader { topic: source.topic.clone(), partition });
        } else if !(start..end).contains(&offset) {
            return Ok(None);
        }
        let copy = move |it: &Record<'_>| Some((it.timestamp, copies::renewed(it, now, copies::batch_of)));
        let Some((produced_at, job)) = self.find(log, offset..offset + 1, copy).await? else {
            return Ok(None);
        };
        // A topic that was created again after the letter has an unrelated record at this offset. But a mirror or an undelete gives
        // the topic a new id too, and keeps the timestamps.
        if let Some(id) = letter.source_id {
            return Ok((id == source.topic.id || letter.job_time == Some(produced_at)).then_some(job));
        }
        // A letter may have no id, as those of Apache Kafka. If the group cannot rule out a new topic, timestamps tell the
        // topic's age. The first records count too, because the clock of the job's producer may be ahead.
        let first = start..start.saturating_add(FIRST_OFFSETS).min(offset);
        let predates_letter = source.since.is_some_and(|it| it <= time)
            || produced_at <= time
            || self.find(log, first, move |it| (it.timestamp <= time).then_some(())).await?.is_some();
        Ok(predates_letter.then_some(job))
    }

    /// The first result of `convert` in one step of records.
    async fn find<T: Send + 'static>(
        &self,
        log: &Arc<dyn Log>,
        offsets: Range<i64>,
        convert: impl FnMut(&Record<'_>) -> Option<T> + Send + 'static,
    ) -> Result<Option<T>, ResendError> {
        if offsets.is_empty() {
            return Ok(None);
        }
        let request = PageRequest { items_max: 1, ..copies::step(offsets, Isolation::Uncommitted) };
        let mut page = self.reader.read(log, request, convert).await?;
        match (page.items.pop(), page.unreadable) {
            (None, Some(unreadable)) => Err(unreadable.into()),
            (found, _) => Ok(found),
        }
    }
}

impl Resend<'_> {
    /// Handles the chosen letters that exist now. Returns whether some are left for another request. It no longer uses the appender.
    pub async fn run(&mut self, _appender: &BatchAppender) -> Result<bool, ResendError> {
        let outcome = self.handle_letters().await;
        if !matches!(outcome, Err(ResendError::Delayed)) {
            // The jobs are durable. If their topic does not take them now, a condition says why.
            let _ = self.await_jobs(0).await;
        }
        match outcome {
            Ok(_) if self.refused.count > 0 => Err(ResendError::Refused(mem::take(&mut self.refused))),
            outcome => outcome,
        }
    }

    /// The number of letters that are no longer open.
    pub fn handled(&self) -> usize {
        self.sent + self.discarded + self.skipped
    }

    async fn handle_letters(&mut self) -> Result<bool, ResendError> {
        let delivery = self.delivery;
        let _turn =
            timeout(2 * SEND_TIMEOUT, delivery.resending.lock()).await.map_err(|_| ResendError::Busy)?;
        let deadline = Instant::now() + SEND_TIMEOUT;
        let bounds = self.choice.bounds.take().map(BTreeMap::from_iter);
        for mut mark in delivery.marks(self.group, &self.topic).await? {
            if let Some(bounds) = &bounds {
                let bound = bounds.get(&self.topic.partitions[mark.partition].id().0);
                mark.offsets.end = mark.offsets.end.min(bound.copied().unwrap_or(0));
            }
            if let Some(chosen) = self.choice.letters.clone() {
                let partition = mark.partition;
                for (_, offset) in chosen.into_iter().filter(|it| it.0 == partition) {
                    self.handle_one(&mut mark, offset).await?;
                }
                continue;
            }
            // The mark itself does not pass a refused letter.
            let mut rest = mark.clone();
            while !rest.offsets.is_empty() {
                if Instant::now() > deadline {
                    return Ok(true);
                }
                let step = self.step(&rest, deadline).await?;
                mark.add_all(rest.offsets.start..step.end, &step.refused);
                rest.advance(step.end);
                self.commit(&mut mark, step).await?;
            }
        }
        Ok(false)
    }

    /// Does nothing if no open letter of the group has this offset.
    async fn handle_one(&mut self, mark: &mut Mark, offset: i64) -> Result<(), ResendError> {
        if !mark.is_open(offset) {
            return Ok(());
        }
        let step = self.step(&mark.only(offset), Instant::now()).await?;
        if step.jobs.is_empty() && step.discarded + step.skipped == 0 {
            return self.count(mark.partition, step);
        }
        mark.add(offset);
        self.commit(mark, step).await
    }

    /// Prepares the first open letters, until one fails or the deadline has passed. It changes nothing.
    async fn step(&self, mark: &Mark, deadline: Instant) -> Result<Step, ResendError> {
        let now = self.delivery.env.clock.wall();
        let copy_time = (!self.choice.discards).then_some(now);
        let page =
            match self.delivery.read_letters(self.group, &self.topic, mark, STEP_LETTERS, copy_time).await {
                // Nothing else gets past a letter that the broker cannot read.
                Err(ResendError::Unreadable(it)) if self.choice.discards => {
                    return Ok(Step { end: it.offsets.end.0, discarded: 1, ..Step::default() });
                }
                page => page?,
            };
        let mut step = Step { end: page.next.0, ..Step::default() };
        if self.choice.discards {
            return Ok(Step { discarded: page.items.len(), ..step });
        }
        for source in page.items.iter().filter_map(|(letter, _)| self.source_of(letter)) {
            (self.check)(Operation::Write, &source.topic.name).map_err(ResendError::Denied)?;
            if !self.unconfirmed.is_empty() {
                return Err(ResendError::Unconfirmed(self.unconfirmed.clone()));
            }
        }
        let source = retry_of(self.topic.partitions[mark.partition].id());
        let mut followed = Followed::default();
        let mut bytes = 0;
        for (index, (letter, copy)) in page.items.into_iter().enumerate() {
            if index > 0 && (bytes > copies::STEP_BYTES || Instant::now() > deadline) {
                return Ok(Step { end: letter.offset, ..step });
            }
            if copy.is_some() && self.source_of(&letter).is_none() {
                step.refused.push(letter.offset);
                step.refusal
                    .get_or_insert_with(|| "the queue does not read its topic, or that is read-only".into());
                continue;
            }
            match self.job_of(&letter, copy, &mut followed).await {
                Ok(Some((destination, batch))) => {
                    bytes += batch.len();
                    let route = Route { source: source.clone(), destination };
                    step.jobs.entry(route.to_row()).or_default().push(PendingRecord { due: now, batch });
                }
                Ok(None) => step.skipped += 1,
                Err(ResendError::Produce(error)) if error.is_about_records() => {
                    step.refused.push(letter.offset);
                    step.refusal.get_or_insert_with(|| error.to_string());
                }
                Err(error) => return Ok(Step { end: letter.offset, failure: Some(error), ..step }),
            }
        }
        Ok(step)
    }

    /// The job of a letter, if its topic takes it. `None` if the letter is skipped.
    async fn job_of(
        &self,
        letter: &Letter,
        mut job: Option<Bytes>,
        followed: &mut Followed,
    ) -> Result<Option<(Destination, Bytes)>, ResendError> {
        let Some(source) = self.source_of(letter) else { return Ok(None) };
        let partitions = source.topic.partitions.len();
        if job.is_none() && letter.source.partition < partitions {
            job = self.delivery.original(letter, source, followed).await?;
        }
        let Some(job) = job else { return Ok(None) };
        // The topic may have been created again with fewer partitions.
        let partition = (letter.source.partition % partitions) as i32;
        self.delivery.writer.prepare(&source.topic, partition, &job, Origin::Resent).await?;
        Ok(Some((Destination::Scheduled { topic: source.topic.name.clone(), partition }, job)))
    }

    /// Stores the jobs of a step together with the mark that has passed their letters. Then it returns the step's failure.
    async fn commit(&mut self, mark: &mut Mark, mut step: Step) -> Result<(), ResendError> {
        if !mark.fits() {
            return Err(ResendError::TooScattered);
        }
        self.routes.extend(step.jobs.keys().cloned());
        self.await_jobs(PENDING_BYTES_MAX).await?;
        let sent: usize = step.jobs.values().map(Vec::len).sum();
        let adds = mem::take(&mut step.jobs)
            .into_iter()
            .map(|(route, jobs)| QueueChange::Add(route, jobs))
            .collect();
        match self.delivery.store_mark(self.group, &self.topic, mark, adds).await {
            // Another leader or an operator has moved the mark.
            Err(StateStoreError::Refused(_)) if self.is_outdated(mark).await? => {
                return Err(ResendError::Busy);
            }
            stored => stored?,
        }
        self.delivery.waiting.changed.notify_one();
        self.sent += sent;
        self.count(mark.partition, step)
    }

    /// Adds the letters that a step has not sent to the totals. Then it returns the step's failure.
    fn count(&mut self, partition: usize, step: Step) -> Result<(), ResendError> {
        self.discarded += step.discarded;
        self.skipped += step.skipped;
        if let Some((offset, why)) =
            step.refused.first().zip(step.refusal).filter(|_| self.refused.count == 0)
        {
            self.refused.first = format!("{partition}:{offset}: {why}");
        }
        self.refused.count += step.refused.len();
        step.failure.map_or(Ok(()), Err)
    }

    async fn is_outdated(&self, mark: &Mark) -> Result<bool, StateStoreError> {
        let marks = self.delivery.marks(self.group, &self.topic).await?;
        Ok(!marks.iter().any(|it| it.partition == mark.partition && it.stored == mark.stored))
    }

    /// Waits until the routes of this request have at most this many bytes.
    async fn await_jobs(&self, bytes_max: u64) -> Result<(), ResendError> {
        let deadline = Instant::now() + 2 * SEND_TIMEOUT;
        let mut interval = POLL_INTERVALS.0;
        let is_own = |route: &Route| {
            self.routes.contains(&Outgoing::of(route).map_or_else(|| route.to_row(), |it| it.origin.to_row()))
        };
        while !self.routes.is_empty() {
            let routes = self.delivery.env.storage.groups().routes().await?;
            if routes.iter().filter(|it| is_own(&it.route)).map(|it| it.bytes).sum::<u64>() <= bytes_max {
                break;
            } else if Instant::now() > deadline {
                return Err(ResendError::Delayed);
            }
            sleep(interval).await;
            interval = (2 * interval).min(POLL_INTERVALS.1);
        }
        Ok(())
    }

    /// `None` if the group does not read the letter's source, or if that topic is read-only.
    fn source_of(&self, letter: &Letter) -> Option<&Progress> {
        self.sources.get(&*letter.source.topic).filter(|it| !it.topic.is_view() && !it.topic.is_internal)
    }
}
