//! The part of transactions that the leader of a log does. Their coordinator may be another broker.
//!
//! The first batch of a transaction in a log is parked until the database confirms that the transaction is open and has
//! the log; [`Admission::of`] is the rule. A decision leaves a row for each marker, which the leader writes and then deletes.
//!
//! Invariant: one task does both, one after the other. So no marker comes between the confirmation of a batch and its append, and
//! no batch follows the marker of its transaction.

use std::{convert::Infallible, mem, time::Duration};

use futures_util::FutureExt;
use ottla_lean::{LeanSort, SortedMap};
use ottla_records::{LogId, ProducerInstance};
use ottla_storage::{Admission, AppendError, Ticket};
use tokio::time::timeout;

use crate::{
    incarnation::Incarnation,
    meta::{Lost, MarkerRow},
    shared::Shared,
};

/// How often a broker with open transactions looks for markers.
const BUSY_INTERVAL: Duration = Duration::from_millis(10);
/// How often another broker does. A transaction may have added a log without writing to it.
const IDLE_INTERVAL: Duration = Duration::from_millis(250);
/// After this many short intervals without any work, they grow.
const BUSY_ROUNDS: u32 = 100;

/// Verifies parked batches, and writes markers.
pub(crate) async fn follow_transactions(
    shared: &Shared,
    incarnation: &Incarnation,
) -> Result<Infallible, Lost> {
    // The markers that are being appended, by the numbers of their rows.
    let mut appending: SortedMap<i64, Ticket> = SortedMap::new();
    let mut idle_rounds = BUSY_ROUNDS * 25;
    loop {
        let interval = (BUSY_INTERVAL * (1 + idle_rounds / BUSY_ROUNDS).pow(2)).min(IDLE_INTERVAL);
        let _ = timeout(interval, shared.to_verify.notified()).await;

        let mut written = Vec::new();
        appending.retain(|number, ticket| match ticket.now_or_never() {
            Some(Ok(_) | Err(AppendError::Deleted)) => {
                written.push(*number);
                false
            }
            // The marker is tried again, because its row stays.
            Some(Err(_)) => false,
            None => true,
        });
        if !written.is_empty() {
            incarnation.meta.markers_written(written).await?;
        }
        // A shard must not leave and return between the question and the append: the answer could be outdated.
        let _staying = incarnation.moving.read().await;
        let shards = shared.state.lock().served;
        for row in incarnation.meta.markers(shards).await? {
            appending.entry(row.number).or_insert_with(|| append_marker(shared, &row));
        }
        let has_parked = admit_parked(shared, incarnation).await?;
        idle_rounds =
            if has_parked || !appending.is_empty() { 0 } else { (idle_rounds + 1).min(BUSY_ROUNDS * 25) };
    }
}

fn append_marker(shared: &Shared, row: &MarkerRow) -> Ticket {
    let bytes = row.marker.to_batch(shared.environment.clock.wall(), 0);
    shared.append_marker(row.log, row.order_view, &bytes)
}

/// Asks the database about the parked batches, and appends or refuses them. Returns whether there were any.
async fn admit_parked(shared: &Shared, incarnation: &Incarnation) -> Result<bool, Lost> {
    let (logs, mut writers) = {
        let mut state = shared.state.lock();
        let logs = mem::take(&mut state.intake.parked);
        let parked = logs.iter().filter_map(|log| Some((*log, &state.logs.get(log)?.parked)));
        let headers =
            parked.flat_map(|(log, appends)| appends.iter().map(move |append| (log, append.header)));
        let transactional = headers.filter(|(_, header)| header.is_transactional());
        let writers = Vec::from_iter(transactional.map(|(log, header)| (log, ProducerInstance::of(&header))));
        let count = |log| state.logs.get(&log).map_or(0, |content| content.parked.len());
        (Vec::from_iter(logs.iter().map(|log| (*log, count(*log)))), writers)
    };
    if logs.is_empty() {
        return Ok(false);
    }
    let key = |(log, producer): &(LogId, ProducerInstance)| (*log, producer.id, producer.epoch);
    writers.lean_sort_by_key(key);
    writers.dedup();
    let answers: SortedMap<_, _> =
        writers.iter().map(key).zip(incarnation.meta.admissions(&writers).await?).collect();

    let mut state = shared.state.lock();
    for (log, mut asked) in logs {
        while let Some(header) = state.logs.get(&log).and_then(|content| Some(content.parked.front()?.header))
        {
            let admission = match answers.get(&key(&(log, ProducerInstance::of(&header)))) {
                _ if !state.needs_admission(log, &header) => Admission::Admitted,
                Some(admission) if asked > 0 || *admission == Admission::Admitted => *admission,
                // It came after the question, and has put its log on the list again.
                _ => break,
            };
            asked = asked.saturating_sub(1);
            let Some(append) = state.logs.get_mut(&log).and_then(|content| content.parked.pop_front()) else {
                break;
            };
            state.intake.pending_bytes -= append.memory();
            match admission.append_error(&header) {
                None => shared.sequence(&mut state, append),
                Some(error) => state.refuse(append, error),
            }
        }
    }
    drop(state);
    shared.progress.notify_waiters();
    Ok(true)
}
