//! The part of transactions that the leader of a log does. Their coordinator may be another broker.
//!
//! The first batch of a transaction in a log is parked until the database confirms that the transaction is open and has
//! the log; [`Admission::of`] is the rule. A decision leaves a row for each marker, which the leader writes and then deletes.
//!
//! The questions overlap, so that a distant database delays a marker by no further round trip. Invariants:
//! - No marker comes between the confirmation of a batch and its append. So no batch follows the marker of its transaction.
//! - A poll ignores the markers of a producer that has had a marker or a confirmation in that log since the poll began. So an old
//!   answer cannot end the next transaction.

use std::{collections::BTreeMap, convert::Infallible, mem, time::Duration};

use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use ottla_records::{LogId, ProducerId, ProducerInstance};
use ottla_storage::{Admission, AppendError, Clock, Ticket};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep_until},
};

use super::Writer;
use crate::{
    incarnation::Incarnation,
    meta::{Lost, MarkerRow},
};

/// How often a broker with open transactions looks for markers.
const BUSY_INTERVAL: Duration = Duration::from_millis(10);
/// How often another broker does. A transaction may have added a log without writing to it.
const IDLE_INTERVAL: Duration = Duration::from_millis(250);
/// After this many short intervals without any work, they grow.
const BUSY_ROUNDS: u32 = 100;
/// How many polls for markers run at a time.
const POLLS_MAX: usize = 4;
/// Stands for the number of a poll while a marker is being written.
const NO_POLL: u64 = u64::MAX;

/// A producer in one log.
type LogProducer = (LogId, ProducerId);

/// Verifies parked batches, and writes markers.
pub(crate) async fn follow_transactions(
    writer: &Writer,
    incarnation: &Incarnation,
) -> Result<Infallible, Lost> {
    let turn = &Mutex::new(());
    // A shard must not leave and return between a question and the append: the answer could be outdated.
    let poll = |number: u64| async move {
        let (staying, began) = (incarnation.moving.read().await, Instant::now());
        let shards = *writer.state.read().shards.served();
        let rows = incarnation.meta.markers(shards).await?;
        let took = began.elapsed();
        let turn = if rows.is_empty() { None } else { Some(turn.lock().await) };
        Ok::<_, Lost>((number, rows, took, (staying, turn)))
    };
    let admit = || async move {
        let _staying = incarnation.moving.read().await;
        let _turn = turn.lock().await;
        admit_parked(writer, incarnation).await
    };
    let delete = |rows: Vec<MarkerRow>| async move {
        incarnation
            .meta
            .markers_written(Vec::from_iter(rows.iter().map(|row| row.number)))
            .await
            .map(|()| rows)
    };
    let mut polls = FuturesUnordered::new();
    let mut admissions = FuturesUnordered::new();
    let mut appends = FuturesUnordered::new();
    let mut deletions = FuturesUnordered::new();
    // For each recent producer, the number of the first poll whose answer counts for it.
    let mut valid_from = BTreeMap::<LogProducer, u64>::new();
    let mut running = Vec::new();
    let mut next_poll = 0;
    let mut written = Vec::new();
    let mut polled_at = Instant::now();
    let mut is_woken = false;
    let mut idle_rounds = BUSY_ROUNDS * 25;
    // The least pause between polls, which spreads them over a round trip.
    let mut spacing = Duration::ZERO;
    loop {
        let interval = (BUSY_INTERVAL * (1 + idle_rounds / BUSY_ROUNDS).pow(2)).min(IDLE_INTERVAL);
        let due = polled_at + spacing.max(if is_woken { BUSY_INTERVAL } else { interval });
        if polls.len() < POLLS_MAX && (due <= Instant::now() || (is_woken && polls.is_empty())) {
            running.push(next_poll);
            polls.push(poll(next_poll));
            polled_at = Instant::now();
            is_woken = false;
            next_poll += 1;
            continue;
        }
        if admissions.is_empty() && writer.state.read().pending.parked().next().is_some() {
            admissions.push(admit());
        }
        tokio::select! {
            biased;
            // This comes first, because a poll may have the turn next.
            Some(admitted) = admissions.next() => {
                for producer in admitted? {
                    let first = valid_from.entry(producer).or_default();
                    *first = next_poll.max(*first);
                }
                idle_rounds = 0;
            }
            Some(answer) = polls.next() => {
                let (number, rows, took, _locks) = answer?;
                spacing = took / POLLS_MAX as u32;
                idle_rounds = if rows.is_empty() { (idle_rounds + 1).min(BUSY_ROUNDS * 25) } else { 0 };
                for row in rows {
                    if valid_from.get(&producer_of(&row)).is_none_or(|first| *first <= number) {
                        valid_from.insert(producer_of(&row), NO_POLL);
                        appends.push(append_marker(writer, &row).map(move |result| (row, result)));
                    }
                }
                running.retain(|other| *other != number);
                valid_from.retain(|_, first| *first > running.first().copied().unwrap_or(next_poll));
            }
            Some((row, result)) = appends.next() => match result {
                Ok(_) | Err(AppendError::Deleted) => written.push(row),
                // The marker is tried again, because its row stays.
                Err(_) => _ = valid_from.insert(producer_of(&row), next_poll),
            },
            Some(deleted) = deletions.next() => {
                for row in deleted? {
                    valid_from.insert(producer_of(&row), next_poll);
                }
            }
            () = async {}, if deletions.is_empty() && !written.is_empty() => deletions.push(delete(mem::take(&mut written))),
            () = writer.state.signals.to_verify.notified() => is_woken = true,
            () = sleep_until(due), if polls.len() < POLLS_MAX => {}
        }
    }
}

fn producer_of(row: &MarkerRow) -> LogProducer {
    (row.log, row.marker.producer.id)
}

fn append_marker(writer: &Writer, row: &MarkerRow) -> Ticket {
    let bytes = row.marker.to_batch(writer.time.wall(), 0);
    writer.append_marker(row.log, row.order_view, &bytes)
}

/// Asks the database about the parked batches, and appends or refuses them. Returns the producers that it has confirmed.
async fn admit_parked(writer: &Writer, incarnation: &Incarnation) -> Result<Vec<LogProducer>, Lost> {
    let mut logs = Vec::new();
    let mut producers = Vec::new();
    for (log, headers) in writer.state.read().pending.parked() {
        logs.push((log, headers.len()));
        producers
            .extend(headers.filter(|it| it.is_transactional()).map(|it| (log, ProducerInstance::of(it))));
    }
    if logs.is_empty() {
        return Ok(Vec::new());
    }
    let key = |(log, producer): &(LogId, ProducerInstance)| (*log, producer.id, producer.epoch);
    producers.sort_by_key(key);
    producers.dedup();
    let answers: BTreeMap<_, _> =
        producers.iter().map(key).zip(incarnation.meta.admissions(&producers).await?).collect();
    let answer = |log, producer| answers.get(&key(&(log, producer))).copied();
    writer.report_forgotten(writer.state.admit_parked(&logs, answer, &writer.capacity()));
    let admitted = answers.iter().filter(|(_, admission)| **admission == Admission::Admitted);
    Ok(admitted.map(|((log, producer, _), _)| (*log, *producer)).collect())
}
