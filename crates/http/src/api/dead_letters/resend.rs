//! Sends dead letters again, in steps. Each step stores its records before it moves the mark. So a failure can repeat the records
//! of one step, but loses none. Each leader of the dead-letter topic sends its own letters.

use std::{collections::BTreeMap, ops::Range, slice, sync::Arc, time::Duration};

use bytes::Bytes;
use hyper::StatusCode;
use ottla_engine::{
    Topic,
    rules::{Operation, ResourceKind},
};
use ottla_storage::{Forward, Lane, QueueChange, Reservation};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::{
    task::spawn_blocking,
    time::{Instant, timeout},
};

use super::{
    letter::{self, Found, Letter, STEP_BYTES, Source},
    mark,
    original::{self, Destination},
};
use crate::{
    api::{UNCOUNTED_BYTES, complete, partitions, peers::Peers, reserve, topics},
    bootstrap::quoted,
    cluster::{
        self, Followed, forward,
        leaders::{self, Detail},
    },
    reply::{Answer, Error, Reply},
    request::{Request, parse_json},
};

/// A request begins no step after this time. It waits twice as long for other requests.
const PATIENCE: Duration = Duration::from_secs(3);
/// The most letters in one step.
const STEP_LETTERS: usize = 500;

pub(crate) async fn resend(request: Request) -> Answer {
    complete(Box::pin(async move {
        let (services, group) = (&request.services, &request.names[0]);
        request.check(Operation::Describe, ResourceKind::Group, group)?;
        if !request.body.is_empty() {
            parse_json::<NoOptions>(&request.body)?;
        }
        let name = request.broker().queue_settings(group).dead_letters;
        let name =
            name.ok_or_else(|| Error::new(StatusCode::CONFLICT, "the group has no dead-letter topic"))?;
        let topic = topics::find(&request, Operation::Read, &name)?;
        let sources = sources(&request).await?;
        let own = Resend { request: &request, topic: topic.clone(), sources, sent: 0, skipped: 0 };
        if request.is_part() {
            return Reply::of(&own.part().await);
        }
        // A leader that hangs would delay the answer, and send its letters at some later time.
        let (_, mut missing) =
            leaders::ask(request.broker(), &leaders::places(&topic), &Detail::None).await?;
        let mut nodes = Peers::of(request.broker()).other_leaders(slice::from_ref(&topic));
        nodes.retain(|node| missing.brokers().all(|(silent, _)| silent != *node));
        let asking = forward::parts_of::<Part>(&request, &nodes, forward::WORK_PATIENCE);
        let (own, others) = (own.part().await, asking.await);
        let Part { partitions, sent, skipped, has_more, error } =
            others.parts.into_iter().map(|(_, part)| part).fold(own, Part::join);
        if sent > 0 || skipped > 0 || !others.missing.is_empty() {
            request.audit("sent the dead letters of a group again", group);
            services.renew_groups().await;
        }
        if let Some((status, mut message)) = error {
            if sent > 0 {
                message += &format!("; letters that were sent before that: {sent}");
            }
            return Err(Error::new(StatusCode::from_u16(status).map_err(Error::unavailable)?, message));
        }
        missing.extend(&others.missing);
        let others = topic.partitions.len().saturating_sub(partitions);
        Ok(missing
            .reply(json!({ "sent": sent, "skipped": skipped, "more": has_more, "other_partitions": others })))
    }))
    .await?
}

/// The outcome in the partitions of one leader, or of several.
#[derive(Deserialize, Serialize)]
struct Part {
    partitions: usize,
    sent: usize,
    skipped: usize,
    has_more: bool,
    /// The status and the message.
    error: Option<(u16, String)>,
}

impl Part {
    fn join(self, other: Self) -> Self {
        Self {
            partitions: self.partitions.saturating_add(other.partitions),
            sent: self.sent.saturating_add(other.sent),
            skipped: self.skipped.saturating_add(other.skipped),
            has_more: self.has_more || other.has_more,
            error: self.error.or(other.error),
        }
    }
}

/// A body that asks for something, such as a dry run, must not send anything.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NoOptions {}

struct Resend<'a> {
    request: &'a Request,
    /// The dead-letter topic.
    topic: Arc<Topic>,
    sources: BTreeMap<Arc<str>, Arc<Topic>>,
    sent: usize,
    skipped: usize,
}

/// The records of one step.
struct Step {
    /// Each with its partition.
    batches: Vec<(Destination, usize, Bytes)>,
    skipped: usize,
    /// The offset of the dead-letter topic at which to go on, or to stop with the error.
    next: i64,
    error: Option<Error>,
    _memory: Reservation,
}

/// The topics that the group reads. A forged letter must not make the user write to any other.
async fn sources(request: &Request) -> Result<BTreeMap<Arc<str>, Arc<Topic>>, Error> {
    let progress = request.broker().queue_progress(&request.names[0]).await?;
    if progress.is_empty() {
        return Err(Error::new(
            StatusCode::CONFLICT,
            "the group reads no topic, so it would not get the records",
        ));
    }
    Ok(progress.into_iter().map(|it| (it.topic.name.clone(), it.topic)).collect())
}

/// A letter without a copy cannot be sent if a broker of version 0.2.0 has its record. The command line reaches that broker.
/// `pass` is the start of the command that moves the mark.
fn advise(error: Error, letter: &Letter, pass: &str, flags: &str) -> Error {
    if error.status != StatusCode::MISDIRECTED_REQUEST {
        return error;
    }
    let Source { topic, partition, offset } = &letter.source;
    let (place, end) = (format!("{topic} -p {partition} {flags}"), offset.saturating_add(1));
    let send =
        format!("ottla consume {place} --from {offset} --until {end} -o json | ottla produce {place} --json");
    let message = format!(
        "{}. Send the record with `{send}`, pass the letter with `{pass} --to {} {flags}`, and try again. \
         To give later letters a copy, set errors.deadletterqueue.copy.record.enable=true for the group",
        error.message,
        letter.offset + 1
    );
    Error::new(StatusCode::CONFLICT, message)
}

impl Resend<'_> {
    async fn part(mut self) -> Part {
        let partitions = partitions::led(self.request.broker(), &self.topic).len();
        let outcome = self.run().await;
        let has_more = matches!(outcome, Ok(true));
        let error = outcome.err().map(|it| (it.status.as_u16(), it.message));
        Part { partitions, sent: self.sent, skipped: self.skipped, has_more, error }
    }

    /// Sends the letters that exist now. Returns whether some are left for another request.
    async fn run(&mut self) -> Result<bool, Error> {
        let request = self.request;
        let turn = timeout(2 * PATIENCE, request.services.resending.lock()).await;
        let _turn =
            turn.map_err(|_| Error::unavailable("other requests are sending dead letters; try again"))?;
        let deadline = Instant::now() + PATIENCE;
        let (broker, group) = (request.broker(), &request.names[0]);
        for (partition, mut offsets) in mark::unsent(broker, group, &self.topic).await? {
            if !offsets.is_empty() {
                // If no mark can be stored, each attempt would send the same records.
                mark::set(broker, group, &self.topic, partition, offsets.start).await?;
            }
            while !offsets.is_empty() {
                if Instant::now() > deadline {
                    return Ok(true);
                }
                let step = self.prepare(partition, offsets.clone(), deadline).await?;
                self.append(&step.batches).await?;
                (self.sent, self.skipped) = (self.sent + step.batches.len(), self.skipped + step.skipped);
                mark::set(broker, group, &self.topic, partition, step.next).await?;
                offsets.start = step.error.map_or(Ok(step.next), Err)?;
            }
        }
        Ok(false)
    }

    async fn prepare(&self, partition: usize, offsets: Range<i64>, deadline: Instant) -> Result<Step, Error> {
        let (broker, group) = (self.request.broker(), &self.request.names[0]);
        let found: Found =
            letter::find(broker, group, &self.topic, partition, offsets, STEP_LETTERS).await??;
        let destinations =
            found.letters.iter().map(|it| self.destination(it)).collect::<Result<Vec<_>, _>>()?;
        let (_followed, unreadable) = self.follow_originals(&found.letters).await;
        let (peers, memory, now) = (Peers::of(broker), broker.memory().clone(), broker.clock().wall());
        let (flags, mark) = (self.request.command_flags.clone(), quoted(&mark::id(group)));
        let pass = format!("ottla group reset-offsets {mark} --topic={}:{partition} --yes", self.topic.name);
        let broker = broker.clone();
        let build = move || {
            let found = found;
            let (mut batches, mut skipped, mut bytes) = (Vec::new(), 0, 0);
            let (mut next, mut error) = (found.next, None);
            for (at, (letter, destination)) in found.letters.iter().zip(destinations).enumerate() {
                if bytes > STEP_BYTES || (at > 0 && Instant::now() > deadline) {
                    next = letter.offset;
                    break;
                }
                let Some(destination) = destination else {
                    skipped += 1;
                    continue;
                };
                let batch = match unreadable.contains(&letter.offset) {
                    true => Err(original::unreadable(&peers, &destination.topic, letter.source.partition)),
                    false => original::batch(letter, &destination, now, &peers, &memory),
                };
                match batch.and_then(|batch| original::validated(&broker, letter, &destination.topic, batch))
                {
                    Ok(Some(batch)) => {
                        bytes += batch.len();
                        batches.push((destination, letter.source.partition, batch));
                    }
                    Ok(None) => skipped += 1,
                    Err(failure) => {
                        (next, error) = (letter.offset, Some(advise(failure, letter, &pass, &flags)));
                        break;
                    }
                }
            }
            let _memory = reserve(&memory, bytes.saturating_sub(UNCOUNTED_BYTES))?;
            Ok(Step { batches, skipped, next, error, _memory })
        };
        spawn_blocking(build).await?
    }

    /// Makes the records of the letters without a copy readable. Also returns the offsets of the letters for which that has failed.
    async fn follow_originals(&self, letters: &[Letter]) -> (Followed, Vec<i64>) {
        let (mut followed, mut unreadable) = (Followed::default(), Vec::new());
        for topic in self.sources.values() {
            let is_source = |it: &Source| *it.topic == *topic.name && it.partition < topic.partitions.len();
            let bare = letters.iter().filter(|it| !it.has_copy() && is_source(&it.source));
            let mut wanted = Vec::from_iter(bare.clone().map(|it| it.source.partition));
            wanted.sort_unstable();
            wanted.dedup();
            let lacking = followed.reach(self.request.broker(), topic, &wanted, cluster::PATIENCE).await;
            unreadable.extend(bare.filter(|it| lacking.contains(&it.source.partition)).map(|it| it.offset));
        }
        (followed, unreadable)
    }

    /// `None` if the group does not read the letter's source.
    fn destination(&self, Letter { source, .. }: &Letter) -> Result<Option<Destination>, Error> {
        let Some(topic) =
            self.sources.get(&*source.topic).filter(|it| source.partition < it.partitions.len())
        else {
            return Ok(None);
        };
        self.request.check(Operation::Write, ResourceKind::Topic, &topic.name)?;
        topic.check_writable().map_err(Error::invalid)?;
        Ok(Some(Destination { topic: topic.clone(), limits: self.request.services.handle.limits(topic) }))
    }

    /// Records for the partitions of other brokers go into lanes, like scheduled records that are due.
    async fn append(&self, batches: &[(Destination, usize, Bytes)]) -> Result<(), Error> {
        let (handle, broker) = (&self.request.services.handle, self.request.broker());
        handle.ready(batches.iter().map(|(.., batch)| batch.len()).sum()).await;
        let (mut tickets, mut lanes, due) = (Vec::new(), BTreeMap::<_, Vec<_>>::new(), broker.clock().wall());
        for (Destination { topic, limits }, partition, batch) in batches {
            let index = *partition as i32;
            if partitions::led_bounds(broker, &topic.partitions[*partition]).is_some() {
                tickets.push(
                    handle.append_validated(topic, index, batch, limits, None).map_err(Error::invalid)?,
                );
            } else {
                let lane = Lane { topic: topic.name.clone(), partition: index, has_dead_letters: false };
                lanes.entry(lane).or_default().push(Forward { due, batch: batch.clone() });
            }
        }
        for ticket in tickets {
            ticket.await?;
        }
        if !lanes.is_empty() {
            let changes = lanes.into_iter().map(|(lane, forwards)| QueueChange::Add(lane, forwards));
            broker.storage().groups().change_queues(changes.collect()).await?;
        }
        Ok(())
    }
}
