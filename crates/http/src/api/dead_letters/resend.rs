//! Sends dead letters again, in steps. Each step stores its records before it moves the mark. So a failure can repeat the records
//! of one step, but loses none.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use hyper::StatusCode;
use ottla_engine::{
    Topic,
    rules::{Operation, ResourceKind},
};
use ottla_storage::{Forward, Lane, QueueChange, Reservation};
use serde::Deserialize;
use serde_json::json;
use tokio::{
    task::spawn_blocking,
    time::{Instant, timeout},
};

use super::{
    letter::{self, Found, Letter, STEP_BYTES, Source},
    mark,
    original::{self, Destination},
    other_partitions,
};
use crate::{
    api::{UNCOUNTED_BYTES, complete, partitions, peers::Peers, reserve, topics},
    bootstrap::quoted,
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
        let turn = timeout(2 * PATIENCE, services.resending.lock()).await;
        let _turn =
            turn.map_err(|_| Error::unavailable("other requests are sending dead letters; try again"))?;
        let mut resend =
            Resend { request: &request, topic, sources: sources(&request).await?, sent: 0, skipped: 0 };
        let outcome = resend.run().await;
        let Resend { sent, skipped, topic, .. } = resend;
        if sent + skipped > 0 {
            request.audit("sent the dead letters of a group again", group);
            services.lag.renew(services).await;
        }
        let has_more = outcome.map_err(|error| match sent {
            0 => error,
            _ => Error::new(
                error.status,
                format!("{}; letters that were sent before that: {sent}", error.message),
            ),
        })?;
        let others = other_partitions(&topic);
        Ok(Reply::json(
            &json!({ "sent": sent, "skipped": skipped, "more": has_more, "other_partitions": others }),
        ))
    }))
    .await?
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

/// No broker can send a letter without a copy if the letter and its record have different leaders. The command line reaches both.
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
    /// Sends the letters that exist now. Returns whether some are left for another request.
    async fn run(&mut self) -> Result<bool, Error> {
        let (request, deadline) = (self.request, Instant::now() + PATIENCE);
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
                let batch = original::batch(letter, &destination, now, &peers, &memory);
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
            if partitions::led_bounds(topic, *partition).is_some() {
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
