//! Sends dead letters again, in steps. Each step stores its records before it moves the mark. So a failure can repeat the records
//! of one step, but loses none. Each leader of the dead-letter topic sends its own letters.

use std::{cmp::Reverse, ops::Range, slice, sync::Arc, time::Duration};

use bytes::Bytes;
use hyper::StatusCode;
use ottla_engine::{
    Topic,
    queues::Progress,
    rules::{Operation, ResourceKind},
};
use ottla_lean::{LeanSort, SortedMap, task::spawn_blocking};
use ottla_storage::Reservation;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::{Instant, timeout};

use super::{
    letter::{self, Found, Letter, STEP_BYTES, Source},
    mark,
    original::{self, Destination},
};
use crate::{
    api::{UNCOUNTED_BYTES, complete, partitions, peers::Peers, reserve, topics},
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
    sources: SortedMap<Arc<str>, Progress>,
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

/// The topics that the group reads, each with the partition that it has begun first. A forged letter must not make the user write to any other.
async fn sources(request: &Request) -> Result<SortedMap<Arc<str>, Progress>, Error> {
    let mut progress = request.broker().queue_progress(&request.names[0]).await?;
    if progress.is_empty() {
        return Err(Error::new(
            StatusCode::CONFLICT,
            "the group reads no topic, so it would not get the records",
        ));
    }
    progress.lean_sort_by_key(|it| it.since.map(Reverse));
    Ok(progress.into_iter().map(|it| (it.topic.name.clone(), it)).collect())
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
                let batch =
                    batch.and_then(|batch| original::validated(&broker, letter, &destination.topic, batch));
                match batch.and_then(|batch| original::fitted(batch, &destination.limits, &memory)) {
                    Ok(Some(batch)) => {
                        bytes += batch.len();
                        batches.push((destination, letter.source.partition, batch));
                    }
                    Ok(None) => skipped += 1,
                    Err(failure) => {
                        (next, error) = (letter.offset, Some(failure));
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
        for Progress { topic, .. } in self.sources.values() {
            let is_source = |it: &Source| *it.topic == *topic.name && it.partition < topic.partitions.len();
            let bare = letters.iter().filter(|it| !it.has_copy() && is_source(&it.source));
            let mut wanted = Vec::from_iter(bare.clone().map(|it| it.source.partition));
            wanted.lean_sort();
            wanted.dedup();
            let lacking = followed.reach(self.request.broker(), topic, &wanted, cluster::PATIENCE).await;
            unreadable.extend(bare.filter(|it| lacking.contains(&it.source.partition)).map(|it| it.offset));
        }
        (followed, unreadable)
    }

    /// `None` if the group does not read the letter's source.
    fn destination(&self, Letter { source, .. }: &Letter) -> Result<Option<Destination>, Error> {
        let Some(Progress { topic, since, .. }) =
            self.sources.get(&*source.topic).filter(|it| source.partition < it.topic.partitions.len())
        else {
            return Ok(None);
        };
        self.request.check(Operation::Write, ResourceKind::Topic, &topic.name)?;
        topic.check_writable().map_err(Error::invalid)?;
        Ok(Some(Destination {
            topic: topic.clone(),
            existed_at: *since,
            limits: self.request.services.handle.limits(topic),
        }))
    }

    async fn append(&self, batches: &[(Destination, usize, Bytes)]) -> Result<(), Error> {
        let (handle, mut tickets) = (&self.request.services.handle, Vec::new());
        handle.ready(batches.iter().map(|(.., batch)| batch.len()).sum()).await;
        for (Destination { topic, limits, .. }, partition, batch) in batches {
            tickets.push(
                handle
                    .append_anywhere(topic, *partition as i32, batch, limits, None)
                    .map_err(Error::invalid)?,
            );
        }
        for ticket in tickets {
            ticket.await?;
        }
        Ok(())
    }
}
