//! Lists the open dead letters of a group, and sends their jobs again or discards them.
//!
//! Only the leader of a partition handles its letters. It appends the jobs of a step before it moves the [mark](super::marks), so a
//! failure can repeat one step, but loses no job.

use std::{cmp::Reverse, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_lean::{LeanSort, SortedMap, boxed};
use ottla_records::{Record, TimestampMs};
use ottla_security::Operation;
use ottla_storage::{AppendError, Log, ReadError, StateStoreError, Ticket};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::time::{Instant, timeout};

use super::{
    context::Delivery,
    copies,
    letter::{self, Letter},
    marks::Mark,
};
use crate::{
    Followed, Reach, Topic, WriteError,
    queues::Progress,
    read::Isolation,
    records::{BatchAppender, Origin, Page, PageRequest, Unreadable},
};

/// How long a list searches among the letters of other groups.
const LIST_PATIENCE: Duration = Duration::from_secs(1);
/// A request sends no further letter after this time. It waits twice as long for other requests.
const PATIENCE: Duration = Duration::from_secs(3);
/// How long a letter without a copy waits for the leader of its source.
const LEADER_PATIENCE: Duration = Duration::from_millis(1500);
/// The most letters in one step.
const STEP_LETTERS: usize = 500;
/// The most letters that a request can name. Each takes two commits.
const CHOSEN_MAX: usize = 100;
/// How many offsets at the start of a partition tell its age. The first ones may have no record.
const FIRST_OFFSETS: i64 = 16;

#[derive(Debug, Error)]
pub enum ResendError {
    #[error("the group has no dead-letter topic")]
    NoTopic,
    #[error("the dead-letter topic {0} does not exist")]
    MissingTopic(Arc<str>),
    #[error("the group reads no topic, so it would not get the records")]
    NoSource,
    #[error("other requests are sending dead letters; try again")]
    Busy,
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

/// Says which letters a request handles, and how. The default sends all again. Its JSON passes between programs.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct LetterChoice {
    pub discards: bool,
    /// The partitions and offsets in the dead-letter topic. `None` stands for all open letters.
    pub letters: Option<Vec<(usize, i64)>>,
}

impl LetterChoice {
    /// The permission that the user needs on the group, and the words for the audit log.
    pub fn permission_and_change(&self) -> (Operation, &'static str) {
        match self.discards {
            true => (Operation::Delete, "discarded dead letters of a group"),
            false => (Operation::Describe, "sent the dead letters of a group again"),
        }
    }
}

/// One request to send the dead letters of a group again, or to discard them.
pub struct Resend<'a> {
    pub sent: usize,
    pub discarded: usize,
    /// The letters whose jobs are gone, are refused by their topic, or belong to a topic that the group does not read.
    pub skipped: usize,
    /// The dead-letter topic.
    pub topic: Arc<Topic>,
    delivery: &'a Delivery,
    group: &'a str,
    check: CheckTopic<'a>,
    choice: LetterChoice,
    /// The topics that the group reads, each with the partition that it has begun first. A forged letter must not make the user write
    /// to any other topic.
    sources: SortedMap<Arc<str>, Progress>,
}

/// Finds the group's dead-letter topic and the topics that it reads. [`Resend::run`] then handles the letters.
pub async fn prepare_letters<'a>(
    delivery: &'a Delivery,
    group: &'a str,
    check: CheckTopic<'a>,
    choice: LetterChoice,
) -> Result<Resend<'a>, ResendError> {
    if choice.letters.as_ref().is_some_and(|it| it.len() > CHOSEN_MAX) {
        return Err(ResendError::TooManyChosen);
    }
    let name = delivery.env.live_settings.queue_settings(group).dead_letters.ok_or(ResendError::NoTopic)?;
    check(Operation::Read, &name).map_err(ResendError::Denied)?;
    let topic = delivery.catalog.topics().named(&name).cloned().ok_or(ResendError::MissingTopic(name))?;
    let mut progress = delivery.queues.progress(group).await?;
    if progress.is_empty() && !choice.discards {
        return Err(ResendError::NoSource);
    }
    progress.lean_sort_by_key(|it| it.since.map(Reverse));
    let sources = progress.into_iter().map(|it| (it.topic.name.clone(), it)).collect();
    Ok(Resend { sent: 0, discarded: 0, skipped: 0, topic, delivery, group, check, choice, sources })
}

impl Delivery {
    /// The first `max` open letters in the partitions that this broker leads, each with its partition, and whether there may be more.
    #[boxed]
    pub async fn list_letters(
        &self,
        group: &str,
        topic: &Topic,
        max: usize,
    ) -> Result<(Vec<(usize, Letter)>, bool), ResendError> {
        let (mut letters, deadline) = (Vec::new(), Instant::now() + LIST_PATIENCE);
        for mut mark in self.marks(group, topic).await? {
            while !mark.offsets.is_empty() {
                if letters.len() >= max || Instant::now() > deadline {
                    return Ok((letters, true));
                }
                let page = match self.read_letters(group, topic, &mark, max - letters.len(), None).await {
                    // The error appears when these letters have been sent.
                    Err(_) if !letters.is_empty() => return Ok((letters, true)),
                    page => page?,
                };
                letters.extend(page.items.into_iter().map(|(letter, _)| (mark.partition, letter)));
                mark.advance(page.next.0);
            }
        }
        Ok((letters, false))
    }

    /// The same as [`prepare_letters`] with the default choice.
    pub async fn prepare_resend<'a>(
        &'a self,
        group: &'a str,
        check: CheckTopic<'a>,
    ) -> Result<Resend<'a>, ResendError> {
        prepare_letters(self, group, check, LetterChoice::default()).await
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
        let (group, open) = (group.to_owned(), mark.clone());
        let parse = move |record: &Record<'_>| {
            let letter = Letter::parse(record, &group).filter(|it| open.is_open(it.offset))?;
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
        let Letter { source_partition: partition, source_offset: offset, time, .. } = *letter;
        let lacking = followed.reach(&self.env.ownership, &source.topic, &[partition], LEADER_PATIENCE).await;
        let (log, now) = (&source.topic.partitions[partition], self.env.clock.wall());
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
        // A topic that was created again after the letter has an unrelated record at this offset. If the group cannot rule that out,
        // timestamps tell the topic's age. The first records count too, because the clock of the job's producer may be ahead.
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
    /// Handles the chosen letters that exist now. Returns whether some are left for another request.
    #[boxed(?Send)]
    pub async fn run(&mut self, appender: &BatchAppender) -> Result<bool, ResendError> {
        let delivery = self.delivery;
        let _turn = timeout(2 * PATIENCE, delivery.resending.lock()).await.map_err(|_| ResendError::Busy)?;
        let deadline = Instant::now() + PATIENCE;
        for mut mark in delivery.marks(self.group, &self.topic).await? {
            if !mark.offsets.is_empty() {
                // If no mark can be stored, each attempt would send the same records.
                self.store(&mark).await?;
            }
            if let Some(chosen) = self.choice.letters.clone() {
                let partition = mark.partition;
                for (_, offset) in chosen.into_iter().filter(|it| it.0 == partition) {
                    self.handle_one(appender, &mut mark, offset).await?;
                }
                continue;
            }
            while !mark.offsets.is_empty() {
                if Instant::now() > deadline {
                    return Ok(true);
                }
                let (end, failure) = self.step(appender, &mark, deadline).await?;
                mark.advance(end);
                self.store(&mark).await?;
                failure.map_or(Ok(()), Err)?;
            }
        }
        Ok(false)
    }

    /// The number of letters that are no longer open.
    pub fn handled(&self) -> usize {
        self.sent + self.discarded + self.skipped
    }

    /// Does nothing if no open letter of the group has this offset.
    async fn handle_one(
        &mut self,
        appender: &BatchAppender,
        mark: &mut Mark,
        offset: i64,
    ) -> Result<(), ResendError> {
        if !mark.is_open(offset) {
            return Ok(());
        }
        let (mut after, handled_before) = (mark.clone(), self.handled());
        after.add(offset);
        if !after.fits() {
            return Err(ResendError::TooScattered);
        }
        let alone = Mark { offsets: offset..offset + 1, handled: Vec::new(), ..*mark };
        let (_, failure) = self.step(appender, &alone, Instant::now()).await?;
        if self.handled() > handled_before {
            *mark = after;
            self.store(mark).await?;
        }
        failure.map_or(Ok(()), Err)
    }

    /// Handles the first open letters, until one fails or the deadline has passed. Returns the offset behind the handled ones, and
    /// the failure.
    async fn step(
        &mut self,
        appender: &BatchAppender,
        mark: &Mark,
        deadline: Instant,
    ) -> Result<(i64, Option<ResendError>), ResendError> {
        let copy_time = (!self.choice.discards).then(|| self.delivery.env.clock.wall());
        let page =
            match self.delivery.read_letters(self.group, &self.topic, mark, STEP_LETTERS, copy_time).await {
                // Nothing else gets past a letter that the broker cannot read.
                Err(ResendError::Unreadable(it)) if self.choice.discards => {
                    self.discarded += 1;
                    return Ok((it.offsets.end.0, None));
                }
                page => page?,
            };
        if self.choice.discards {
            self.discarded += page.items.len();
            return Ok((page.next.0, None));
        }
        for source in page.items.iter().filter_map(|(letter, _)| self.source_of(letter)) {
            (self.check)(Operation::Write, &source.topic.name).map_err(ResendError::Denied)?;
        }
        let (mut tickets, mut followed, mut end, mut failure) =
            (Vec::new(), Followed::default(), page.next.0, None);
        for (letter, copy) in page.items {
            if !tickets.is_empty() && Instant::now() > deadline {
                end = letter.offset;
                break;
            }
            match self.send(appender, &letter, copy, &mut followed).await {
                Ok(ticket) => tickets.push(ticket),
                Err(error) => {
                    (end, failure) = (letter.offset, Some(error));
                    break;
                }
            }
        }
        for ticket in tickets {
            match ticket {
                Some(ticket) => self.sent += ticket.await.map(|_| 1)?,
                None => self.skipped += 1,
            }
        }
        Ok((end, failure))
    }

    /// Begins to append the job of a letter. `None` if the letter is skipped.
    async fn send(
        &self,
        appender: &BatchAppender,
        letter: &Letter,
        mut job: Option<Bytes>,
        followed: &mut Followed,
    ) -> Result<Option<Ticket>, ResendError> {
        let Some(source) = self.source_of(letter) else { return Ok(None) };
        if job.is_none() {
            job = self.delivery.original(letter, source, followed).await?;
        }
        let Some(job) = job else { return Ok(None) };
        let partition = letter.source_partition as i32;
        match appender.write(&source.topic, partition, &job, Origin::Resent, Reach::Anywhere).await {
            Err(error) if error.is_about_records() => {
                let why = format!("offset {}: {error}", letter.offset);
                // No condition: the letter stays in its topic, and the answer tells the user that it was skipped.
                self.delivery.env.notices.failed("sending a dead letter again", &why);
                Ok(None)
            }
            ticket => Ok(Some(ticket?)),
        }
    }

    /// `None` if the group does not read the letter's source, or if that topic is read-only.
    fn source_of(&self, letter: &Letter) -> Option<&Progress> {
        self.sources
            .get(&*letter.source_topic)
            .filter(|it| letter.source_partition < it.topic.partitions.len())
            .filter(|it| !it.topic.is_view() && !it.topic.is_internal)
    }

    async fn store(&self, mark: &Mark) -> Result<(), StateStoreError> {
        self.delivery.store_mark(self.group, &self.topic, mark).await
    }
}
