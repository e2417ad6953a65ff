//! Hides the move of a shard from producers. A *detour* keeps the shard's batches, in order, until an owner has taken them.
//!
//! Invariants:
//! - A batch is repeated only after [`AppendError::NotLeader`], which means that it is not stored, and only if all later ones
//!   got that answer too. [`Relaying::UntilStored`] is the exception: the batch's sequence prevents duplicates and keeps the order.
//! - Several batches are relayed at once only to an owner that has loaded the shard. Otherwise it could refuse the first batch,
//!   and take the second.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, stream::FuturesOrdered};
use ottla_records::LeaderEpoch;
use ottla_storage::{AppendError, Appended, Leader, Produced, Relaying, Shard, Ticket};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

use super::moves::{KeptBatch, ShardMove};
use crate::{
    meta::Condition,
    state::{APPEND_BYTES, Opened, SMALL_BYTES_MAX, Terms},
    write::Writer,
};

/// How long a client may have old metadata. By default, sarama renews it after ten minutes, and most others after five.
const OLD_METADATA_MAX: Duration = Duration::from_secs(11 * 60);
/// How long batches wait for a shard that nobody serves. They delay all later answers of their connections.
const STALL_MAX: Duration = Duration::from_secs(5);
/// How long one batch waits, even if its shard moves again and again.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// The same for [`Relaying::UntilStored`]. It outlasts the takeover from a frozen owner, but not a client's usual time-out of 30 s.
const LONG_WAIT_MAX: Duration = Duration::from_secs(25);
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The next step for a batch.
enum Route {
    Append(Terms),
    Relay(Leader),
    Wait,
    Refuse,
}

impl Writer {
    /// See [`Appender::append_across_moves`](ottla_storage::Appender::append_across_moves).
    pub(crate) fn append_across_moves(
        self: &Arc<Self>,
        appender: usize,
        log: &Arc<Opened>,
        batch: Produced,
        relaying: Relaying,
    ) -> Ticket {
        let shard = Shard::of_log(log.id);
        let (route, has_detour) = {
            let mut moved = self.moves.of(shard);
            (self.route(&mut moved, log, &batch, relaying), moved.detour.is_some())
        };
        match route {
            Route::Append(terms) if !has_detour => {
                if let Some(ticket) = self.try_append(Some(appender), log, &batch, terms) {
                    return ticket;
                }
            }
            Route::Refuse => return self.refuse_relay(log.id, &batch, AppendError::NotLeader),
            _ => {}
        }
        // The copy frees the frame of the request.
        let batch = Produced { bytes: Bytes::copy_from_slice(&batch.bytes), ..batch };
        let _memory = self.state.received.count(batch.bytes.len() + APPEND_BYTES);
        let (ticket, answer) = Ticket::new();
        let kept =
            KeptBatch { log: log.clone(), batch, relaying, arrived_at: Instant::now(), ticket, _memory };
        let _ = self.moves.of(shard).detour.get_or_insert_with(|| Detour::start(self, shard)).send(kept);
        answer
    }

    fn route(&self, moved: &mut ShardMove, log: &Opened, batch: &Produced, relaying: Relaying) -> Route {
        let has_moved = || moved.moved_at.is_some_and(|at| at.elapsed() < OLD_METADATA_MAX);
        let (may_relay, may_overtake) = match relaying {
            Relaying::Never => (false, false),
            Relaying::AfterMove => (has_moved(), has_moved()),
            Relaying::Always => (true, true),
            // Its producer should see no refusal.
            Relaying::UntilStored => (true, has_moved()),
        };
        let shard = Shard::of_log(log.id);
        let state = self.state.read();
        if state.shards.served().contains(shard) || log.is_deleted() {
            moved.stalled_since = None;
            let must_upload = matches!(relaying, Relaying::Always | Relaying::UntilStored)
                && batch.bytes.len() > SMALL_BYTES_MAX;
            return Route::Append(Terms { may_overtake, must_upload, ..Terms::default() });
        }
        let has_withdrawn = state.shards.served().is_empty() && self.bucket.is_failing();
        let Some(incarnation) = state.shards.incarnation().cloned().filter(|_| !has_withdrawn) else {
            return Route::Refuse;
        };
        let is_held = state.shards.held_epoch(shard).is_some();
        drop(state);
        let leader = self.status.view.borrow().leader(shard);
        let all_stop =
            || incarnation.roster.borrow().brokers.iter().all(|row| row.condition == Condition::Stopping);
        match leader.node.filter(|node| !is_held && *node != self.node) {
            Some(owner) if may_relay && self.peers.is_member(owner) => Route::Relay(leader),
            None if moved.stalled_since.is_none_or(|it| it.elapsed() < STALL_MAX) && !all_stop() => {
                Route::Wait
            }
            _ => Route::Refuse,
        }
    }

    /// Appends to a log of this broker. `None` if a handover has just begun.
    fn try_append(
        &self,
        appender: Option<usize>,
        log: &Opened,
        batch: &Produced,
        terms: Terms,
    ) -> Option<Ticket> {
        let ticket = self.append(appender, log, batch, terms);
        if !ticket.is_done() || self.state.read().epoch(log.id).is_some() {
            return Some(ticket);
        }
        ticket.now().filter(|result| *result != Err(AppendError::NotLeader)).map(Ticket::done)
    }
}

/// The task that delivers the kept batches of one shard.
struct Detour {
    writer: Arc<Writer>,
    shard: Shard,
    batches: VecDeque<KeptBatch>,
    /// The answers for the first batches, and the epoch in which they were relayed.
    relayed: FuturesOrdered<Ticket>,
    epoch: Option<LeaderEpoch>,
}

impl Detour {
    fn start(writer: &Arc<Writer>, shard: Shard) -> mpsc::UnboundedSender<KeptBatch> {
        let (sender, arriving) = mpsc::unbounded_channel();
        let detour = Self {
            writer: writer.clone(),
            shard,
            batches: VecDeque::new(),
            relayed: FuturesOrdered::new(),
            epoch: None,
        };
        writer.tasks.spawn(detour.run(arriving));
        sender
    }

    async fn run(mut self, mut arriving: mpsc::UnboundedReceiver<KeptBatch>) {
        while self.refill(&mut arriving) {
            while self.send_next().is_some() {}
            if self.relayed.is_empty() {
                self.pause().await;
                continue;
            }
            tokio::select! {
                biased;
                Some(result) = self.relayed.next() => self.settle(result).await,
                kept = arriving.recv() => self.batches.extend(kept),
            }
        }
    }

    /// Takes the new batches. Ends the detour, and returns false, if no batch is left.
    fn refill(&mut self, arriving: &mut mpsc::UnboundedReceiver<KeptBatch>) -> bool {
        let mut moved = self.writer.moves.of(self.shard);
        self.batches.extend(std::iter::from_fn(|| arriving.try_recv().ok()));
        moved.detour.take_if(|_| self.batches.is_empty()).is_none()
    }

    /// Appends, relays or refuses the next batch. `None` if there is none, or it must wait.
    fn send_next(&mut self) -> Option<()> {
        let KeptBatch { log, batch, relaying, .. } = self.batches.get(self.relayed.len())?;
        let (route, loaded_epoch) = {
            let mut moved = self.writer.moves.of(self.shard);
            (self.writer.route(&mut moved, log, batch, *relaying), moved.loaded_epoch)
        };
        let is_first = self.relayed.is_empty();
        match route {
            Route::Relay(leader) if is_first || loaded_epoch == Some(leader.epoch) => {
                self.epoch = Some(leader.epoch);
                self.relayed.push_back(self.writer.relay_to(leader, log.id, batch));
            }
            Route::Append(terms) if is_first => {
                // The log keeps the order from here on, so the detour can end before the answer comes.
                let answer = self.writer.try_append(None, log, batch, terms)?;
                let ticket = self.batches.pop_front()?.ticket;
                self.writer.tasks.spawn(async { drop(ticket.send(answer.await)) });
            }
            Route::Refuse if is_first => self.answer(0, Err(AppendError::NotLeader)),
            _ => return None,
        }
        Some(())
    }

    /// Handles the owner's answer for the first batch.
    async fn settle(&mut self, first: Result<Appended, AppendError>) {
        let is_refused = |result: &Result<Appended, AppendError>| *result == Err(AppendError::NotLeader);
        if !is_refused(&first) && !self.batches.front().is_some_and(|kept| insists(kept, &first)) {
            self.answer(0, first);
            let mut moved = self.writer.moves.of(self.shard);
            moved.loaded_epoch = self.epoch;
            moved.stalled_since = None;
            return;
        }
        self.writer.moves.of(self.shard).loaded_epoch = None;
        let mut results = vec![first];
        while let Some(result) = self.relayed.next().await {
            results.push(result);
        }
        let refused_last = results.iter().rev().take_while(|result| is_refused(result)).count();
        results.truncate(results.len() - refused_last);
        let mut repeated = 0;
        for result in results {
            if insists(&self.batches[repeated], &result) {
                repeated += 1;
            } else {
                self.answer(repeated, result);
            }
        }
        self.pause().await;
    }

    /// Waits before the next attempt, or refuses all batches if the time is up.
    async fn pause(&mut self) {
        let Some(first) = self.batches.front() else { return };
        let wait_max = if first.relaying == Relaying::UntilStored { LONG_WAIT_MAX } else { WAIT_MAX };
        let stalled_since = *self.writer.moves.of(self.shard).stalled_since.get_or_insert_with(Instant::now);
        if stalled_since.elapsed() < STALL_MAX && first.arrived_at.elapsed() < wait_max {
            sleep(RETRY_PAUSE).await;
        } else {
            (0..self.batches.len()).for_each(|_| self.answer(0, Err(AppendError::NotLeader)));
        }
    }

    /// Answers the producer of the batch at this index.
    fn answer(&mut self, at: usize, result: Result<Appended, AppendError>) {
        let Some(KeptBatch { log, batch, ticket, .. }) = self.batches.remove(at) else { return };
        if let Err(error) = &result {
            self.writer.state.note_refusal(log.id, &batch.header, Some(error));
        }
        // The connection may be gone.
        let _ = ticket.send(result);
    }
}

/// Whether a batch is repeated after this answer, whatever the answers for the later ones are.
fn insists(kept: &KeptBatch, result: &Result<Appended, AppendError>) -> bool {
    kept.relaying == Relaying::UntilStored
        && matches!(result, Err(AppendError::NotLeader | AppendError::Moved))
}
