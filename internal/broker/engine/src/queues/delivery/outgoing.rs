//! Appends pending records exactly once.
//!
//! 1. One commit takes due records from their route, and stores them as an *outgoing batch* of an idempotent producer.
//! 2. The target's leader appends the batch. The log ignores it if another attempt came first.
//! 3. Another commit deletes the batch.
//!
//! Invariant: no record of an ordinary route is in its target. So moves and cancellations need to know nothing of appends.

use std::{convert::Infallible, error::Error, mem, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_budget::Worker;
use ottla_records::{
    BatchBuilder, BatchHeader, ProducerInstance, RecordBatch, TimestampMs, batch::HEADER_SIZE,
};
use ottla_storage::{
    AppendError, BoxFuture, Log, PendingRecord, QueueChange, ReadError, ReadRequest, Route, StateStoreError,
    Ticket,
};

use super::{context::Delivery, copies};
use crate::{
    Reach, Topic, WriteError,
    metadata::route_sources::Outgoing,
    queues::headers,
    records::{BatchAppender, Origin},
};

/// The wait of a record that is too large for the memory budget.
pub(super) const POSTPONEMENT: Duration = Duration::from_secs(60);
const ANY_TIME: TimestampMs = TimestampMs(i64::MAX);

pub(super) type AnyError = Box<dyn Error + Send + Sync>;
pub(super) type Commit = BoxFuture<Result<(), StateStoreError>>;

/// A route with due records for a partition that this broker leads.
pub(super) struct DueRoute<'a> {
    pub(super) route: &'a Route,
    pub(super) topic: Arc<Topic>,
    pub(super) partition: i32,
    /// The time up to which its records are due.
    pub(super) until: TimestampMs,
}

/// One attempt to append an outgoing batch.
pub(super) struct Attempt<'a> {
    pub(super) due: DueRoute<'a>,
    /// The batch's own route.
    route: Route,
    pub(super) header: BatchHeader,
    /// The batch's number in the database, once the attempt has read it.
    number: i64,
    /// The numbers that its records had. Empty if an earlier attempt has stored the batch.
    taken: Vec<i64>,
}

impl DueRoute<'_> {
    fn log(&self) -> &Arc<dyn Log> {
        &self.topic.partitions[self.partition as usize]
    }
}

impl Attempt<'_> {
    pub(super) fn removal(&self) -> QueueChange {
        QueueChange::Remove(self.route.to_row(), vec![self.number])
    }
}

impl Delivery {
    /// Begins to store about `bytes` of due records as an outgoing batch, unless the route is that of such a batch.
    pub(super) async fn begin_attempt<'a>(
        &self,
        due: DueRoute<'a>,
        bytes: usize,
    ) -> Result<Option<(Attempt<'a>, Option<Commit>)>, AnyError> {
        let store = self.env.storage.groups();
        let route = due.route;
        if Outgoing::of(route).is_some() {
            let Some((number, stored)) = self.outgoing_batch(route).await? else { return Ok(None) };
            let header = BatchHeader::parse(&stored.batch)?;
            return Ok(Some((
                Attempt { due, route: route.clone(), header, number, taken: Vec::new() },
                None,
            )));
        }
        let bytes_max =
            self.writer.batch_bytes_max(&due.topic).min(due.topic.settings.max_message_bytes as usize);
        let mut records = store.pending_records(route, due.until, bytes.min(bytes_max)).await?;
        let permitted = self.permitted(route, &records);
        if permitted < records.len() && self.move_denied_aside(route, &records).await? {
            return Ok(None);
        }
        records.truncate(permitted);
        if self.redirect_unprotected(route, &due.topic, due.partition, &records).await? {
            return Ok(None);
        }
        let log_end = due.log().bounds().high_watermark;
        let Some(first_due) = records.first().map(|it| it.1.due).filter(|_| log_end.0 >= 0) else {
            return Ok(None);
        };
        // An earlier reading of the clock could precede the due time of a record.
        let now = self.env.clock.wall();
        let memory = records.iter().map(|it| 2 * it.1.batch.len()).sum();
        let mut empty = self.producers.begin_batch(due.log().id()).await?;
        let job = move |_: &mut Worker| {
            Ok::<_, Infallible>(join(mem::replace(&mut empty, BatchBuilder::new()), &records, bytes_max, now))
        };
        let (batch, taken) = self.writer.workers.run(memory, job).await??;
        let header = BatchHeader::parse(&batch)?;
        let records = taken.len() as u64;
        let outgoing = Outgoing {
            origin: route.clone(),
            topic: due.topic.id,
            partition: due.partition,
            log_end,
            records,
        };
        let own = outgoing.route(&header);
        let commit = store.change_queues(vec![
            QueueChange::Take(route.to_row(), taken.clone()),
            QueueChange::Add(own.to_row(), vec![PendingRecord { due: first_due, batch }]),
        ]);
        Ok(Some((Attempt { due, route: own, header, number: 0, taken }, Some(commit))))
    }

    /// Begins to append the batch when its commit has succeeded. `None` if its records have gone elsewhere.
    pub(super) async fn append_outgoing(
        &self,
        appender: &BatchAppender,
        attempt: &mut Attempt<'_>,
        commit: Option<Commit>,
    ) -> Result<Option<Ticket>, AnyError> {
        if let Some(commit) = commit {
            match commit.await {
                Err(StateStoreError::Refused(_)) if self.has_lost_records(attempt).await? => return Ok(None),
                committed => committed?,
            }
        } else if self.has_arrived(attempt).await? {
            return Ok(Some(Ticket::nothing_appended()));
        }
        let Some((number, stored)) = self.outgoing_batch(&attempt.route).await? else { return Ok(None) };
        attempt.number = number;
        let DueRoute { topic, partition, .. } = &attempt.due;
        let written = appender.write(topic, *partition, &stored.batch, Origin::Delivery, Reach::Led).await;
        drop(stored);
        match written {
            Ok(ticket) => Ok(Some(ticket)),
            Err(WriteError::TooLargeForBudget { bytes, limit }) if attempt.header.record_count == 1 => {
                let text = format!(
                    "a record of {bytes} bytes waits for this topic, whose batches may have {limit}. The other records pass it. \
                     The broker tries it once a minute, also after a restart"
                );
                self.note_oversized(&topic.name, bytes, text, POSTPONEMENT * 3 / 2);
                let later =
                    TimestampMs(self.env.clock.wall().0.saturating_add(POSTPONEMENT.as_millis() as i64));
                self.give_back(&attempt.route, Some(later)).await.map(|()| None)
            }
            Err(error) => self.give_back(&attempt.route, None).await.and(Err(error.into())),
        }
    }

    /// Waits for an append. After a failure, the batch stays for the next attempt, unless its log will never take it.
    pub(super) async fn await_append(&self, attempt: &Attempt<'_>, ticket: Ticket) -> Result<(), AnyError> {
        use AppendError::{InTransaction, OutOfOrderSequence, StaleProducerEpoch, TooLarge};
        let Err(error) = ticket.await else { return Ok(()) };
        if matches!(
            error,
            OutOfOrderSequence { .. } | StaleProducerEpoch { .. } | InTransaction | TooLarge { .. }
        ) {
            self.give_back(&attempt.route, None).await?;
        }
        Err(error.into())
    }

    /// Call this when the batch has left the database.
    pub(super) fn finish_attempt(&self, attempt: &Attempt<'_>) {
        // The producer of an earlier attempt may belong to another broker.
        if !attempt.taken.is_empty() {
            self.producers.finish_batch(attempt.due.log().id(), &attempt.header, &self.catalog.topics());
        }
    }

    /// Returns the records of an outgoing batch that is in no log to their route. Without a new due time, they come first there.
    pub(super) async fn give_back(&self, route: &Route, due: Option<TimestampMs>) -> Result<(), AnyError> {
        let Some(((number, stored), outgoing)) = self.outgoing_batch(route).await?.zip(Outgoing::of(route))
        else {
            return Ok(());
        };
        let due = due.unwrap_or(TimestampMs(stored.due.0.saturating_sub(1)));
        let mut records = Vec::new();
        for record in RecordBatch::parse(stored.batch)?.records()? {
            records.push(PendingRecord {
                due,
                batch: copies::renewed(&record?, TimestampMs(0), copies::batch_of),
            });
        }
        let changes = vec![
            QueueChange::Take(route.to_row(), vec![number]),
            QueueChange::Add(outgoing.origin.to_row(), records),
        ];
        Ok(self.env.storage.groups().change_queues(changes).await?)
    }

    async fn outgoing_batch(&self, route: &Route) -> Result<Option<(i64, PendingRecord)>, StateStoreError> {
        Ok(self.env.storage.groups().pending_records(route, ANY_TIME, 0).await?.pop())
    }

    /// Whether another broker, or a deletion, has taken some of the attempt's records first.
    async fn has_lost_records(
        &self,
        Attempt { due, header, taken, .. }: &Attempt<'_>,
    ) -> Result<bool, StateStoreError> {
        // Alone, each record has a batch header.
        let bytes = header.length + taken.len() * HEADER_SIZE;
        let left = self.env.storage.groups().pending_records(due.route, ANY_TIME, bytes).await?;
        Ok(!left.iter().map(|it| &it.0).take(taken.len()).eq(taken))
    }

    /// Whether an earlier attempt has appended the batch. The log's memory of the producer outlasts retention and compaction, and the
    /// batch itself outlasts the expiry of the producer.
    async fn has_arrived(&self, Attempt { due, route, header, .. }: &Attempt<'_>) -> Result<bool, ReadError> {
        let log = due.log();
        let header = *header;
        let producers = self.env.storage.producers(log).await;
        let end = log.bounds().high_watermark;
        if end.0 < 0 {
            return Err(ReadError::Moved);
        } else if let Some(known) = producers
            .iter()
            .find(|it| it.producer_id == header.producer_id && it.producer_epoch == header.producer_epoch)
        {
            return Ok(known
                .batches
                .iter()
                .any(|it| it.first_sequence == header.base_sequence && it.base_offset < end));
        }
        let mut next = Outgoing::of(route).map_or(end, |it| it.log_end).max(log.bounds().log_start);
        let is_wanted = |it: &BatchHeader| {
            ProducerInstance::of(it) == ProducerInstance::of(&header)
                && it.base_sequence == header.base_sequence
        };
        while next < end {
            tokio::task::yield_now().await;
            let read = log.read_now_or_later(ReadRequest::new(next, copies::STEP_BYTES)).await;
            let batches = match read.and_then(|it| headers(&it)) {
                // A repetition is better than a route that waits for ever.
                Err(ReadError::Damaged { .. }) => break,
                batches => batches?,
            };
            if batches.iter().any(is_wanted) {
                return Ok(true);
            }
            match batches.last() {
                Some(last) if last.next_offset() > next => next = last.next_offset(),
                _ => break,
            }
        }
        Ok(false)
    }
}

/// Fills a batch with the first record, and with more up to `bytes_max`. Also returns their numbers. All records get the time `now`,
/// so that the target's retention counts from then.
fn join(
    mut batch: BatchBuilder,
    due: &[(i64, PendingRecord)],
    bytes_max: usize,
    now: TimestampMs,
) -> Result<(Bytes, Vec<i64>), AnyError> {
    let mut numbers = Vec::new();
    for (number, pending) in due {
        if !numbers.is_empty() && batch.size() + pending.batch.len() > bytes_max {
            break;
        }
        numbers.push(*number);
        for record in RecordBatch::parse(pending.batch.clone())?.records()? {
            copies::renewed(&record?, now, |record| batch.push(record))?;
        }
    }
    Ok((batch.build()?, numbers))
}
