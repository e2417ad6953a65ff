//! The owner's side: downloads the staged batches of each call, appends all its batches, and answers when they are durable.
//!
//! Calls proceed side by side, with two exceptions. A call appends after the earlier calls of its relay that share a log with
//! it. And downloads get their memory in the order of their calls, so no call waits for memory that a later one holds.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use ottla_budget::{Budget, Reservation, as_own_holder};
use ottla_lean::SortedSet;
use ottla_records::{LogId, crc::crc32c};
use ottla_storage::{AppendError, PeerCall, PeerService, Stamp, Ticket};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{ANSWER_MAX, admin};
use crate::{
    append::Terms,
    format::relayed::{Payload, RelayedBatch, Shipment, WriteAnswer, WriteCall},
    shared::{Shared, StopPhase, StorageState},
};

/// A call is refused if its batches are not appended after this time.
const ADMISSION_MAX: Duration = Duration::from_secs(15);
/// How long a batch waits for its topic, which the relay may know before this broker does.
const NEW_TOPIC_MAX: Duration = Duration::from_secs(2);
/// More calls than this are refused while the earlier ones are not appended.
const WAITING_CALLS_MAX: usize = 4096;
/// A relay with more memory than this broker may add this many bytes to its largest batch.
const DOWNLOAD_EXCESS_MAX: usize = 8 << 20;

/// Closes when a call has passed a step, or has failed.
type Passed = watch::Receiver<()>;

/// A call whose batches are not appended yet.
struct WaitingCall {
    relay: i32,
    /// The logs of its batches, or the views of their topics.
    queues: SortedSet<LogId>,
    bytes: usize,
    appended: Passed,
}

/// A call's place at a step. Dropping it lets the later calls pass.
struct Turn {
    earlier: Vec<Passed>,
    own: watch::Sender<()>,
}

impl Turn {
    async fn wait(&mut self) {
        for earlier in &mut self.earlier {
            let _closed = earlier.changed().await;
        }
    }
}

/// Counts bytes in [`Intake::received_bytes`](crate::intake::Intake::received_bytes) until it is dropped.
struct Received<'a>(&'a Shared, usize);

impl<'a> Received<'a> {
    fn new(shared: &'a Shared, bytes: usize) -> Self {
        shared.state.lock().intake.received_bytes += bytes;
        Self(shared, bytes)
    }
}

impl Drop for Received<'_> {
    fn drop(&mut self) {
        self.0.state.lock().intake.received_bytes -= self.1;
        self.0.progress.notify_waiters();
    }
}

/// The calls of all relays.
struct Receiver<'a> {
    shared: &'a Shared,
    /// For staged batches, from their download to their answer. It leaves space for the broker's own producers.
    staged: Budget,
    waiting: Vec<WaitingCall>,
    last_download: Option<Passed>,
}

/// Answers the calls of relays until the storage is closed.
pub(crate) async fn serve_relays(shared: Arc<Shared>) {
    let (mut calls, mut stop_phase) =
        (shared.peers.serve(PeerService::Writes), shared.stop_phase.subscribe());
    let staged = Budget::new(shared.limits.relayed);
    let mut receiver = Receiver { shared: &shared, staged, waiting: Vec::new(), last_download: None };
    let mut running = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            () = stop_phase.wait_for(|phase| *phase == StopPhase::Closed).map(drop) => return,
            Some(()) = running.next() => shared.progress.notify_waiters(),
            Some(PeerCall { from, body, answer }) = calls.recv() => {
                let send = |result: Result<WriteAnswer, _>| drop(answer.send(result.unwrap_or_else(WriteAnswer::Refused).encode()));
                running.push(receiver.begin(from, &body).map(send));
            }
        }
    }
}

impl<'a> Receiver<'a> {
    fn begin(&mut self, relay: i32, body: &Bytes) -> BoxFuture<'a, Result<WriteAnswer, AppendError>> {
        let shared = self.shared;
        match WriteCall::decode(body) {
            Ok(WriteCall::Append(shipment)) => self.begin_append(relay, shipment, body.len()),
            Ok(WriteCall::DeleteRecords(log, before)) => Box::pin(admin::delete_records(shared, log, before)),
            Ok(WriteCall::Producers(log)) => Box::pin(async move { admin::list_producers(shared, log) }),
            Err(_) => Box::pin(async { Err(AppendError::Moved) }),
        }
    }

    fn begin_append(
        &mut self,
        relay: i32,
        shipment: Shipment,
        bytes: usize,
    ) -> BoxFuture<'a, Result<WriteAnswer, AppendError>> {
        let (shared, staged) = (self.shared, self.staged.clone());
        self.waiting.retain(|call| call.appended.has_changed().is_ok());
        let waiting_bytes: usize = self.waiting.iter().map(|call| call.bytes).sum();
        if self.waiting.len() >= WAITING_CALLS_MAX || waiting_bytes > shared.limits.relayed_calls {
            return Box::pin(async { Err(AppendError::Unavailable) });
        }
        let queues = SortedSet::from_iter(shipment.batches.iter().map(|it| it.order_view.unwrap_or(it.log)));
        // Each call waits for its own predecessors, so the last call of each log is enough.
        let mut unseen = queues.clone();
        let earlier = self.waiting.iter().rev().filter(|call| {
            call.relay == relay && call.queues.iter().filter(|queue| unseen.remove(queue)).count() > 0
        });
        let mut to_append = Turn {
            earlier: earlier.map(|call| call.appended.clone()).collect(),
            own: watch::Sender::new(()),
        };
        self.waiting.push(WaitingCall { relay, queues, bytes, appended: to_append.own.subscribe() });
        let to_download = shipment.staged_at.map(|_| {
            let (own, passed) = watch::channel(());
            Turn { earlier: Vec::from_iter(self.last_download.replace(passed)), own }
        });
        Box::pin(as_own_holder(async move {
            let received = Received::new(shared, bytes);
            let admitted =
                timeout(ADMISSION_MAX, admit(shared, &staged, shipment, to_download, &mut to_append)).await;
            // A call that has failed must not let later ones overtake the earlier ones.
            to_append.wait().await;
            drop((to_append, received));
            let (tickets, _memory) = admitted.ok().flatten().ok_or(AppendError::Unavailable)?;
            let results = futures_util::stream::iter(tickets).then(|ticket| ticket).collect();
            timeout(ANSWER_MAX, results).await.map(WriteAnswer::Appended).map_err(|_| AppendError::Moved)
        }))
    }
}

/// Appends the batches of a call. `None` if their bytes cannot be read, in which case none is appended.
async fn admit(
    shared: &Shared,
    staged: &Budget,
    Shipment { staged_at, batches }: Shipment,
    to_download: Option<Turn>,
    to_append: &mut Turn,
) -> Option<(Vec<Ticket>, Option<Reservation>)> {
    let len: usize = batches.iter().map(|batch| batch.payload.staged_len()).sum();
    let (mut download, mut memory, mut _received) = (Bytes::new(), None, None);
    if let Some(((object, at), mut turn)) = staged_at.zip(to_download) {
        turn.wait().await;
        let at = usize::try_from(at).ok().filter(|_| len <= shared.limits.pending + DOWNLOAD_EXCESS_MAX)?;
        shared.wait_for(|state| has_space(shared, state, staged.used() == 0)).await;
        memory = shared.unless_bucket_fails(staged.reserve(len.min(staged.total()))).await?;
        _received = Some(Received::new(shared, len));
        drop(turn);
        if len > 0 {
            download = shared
                .unless_bucket_fails(shared.bucket.get(object, at..at.checked_add(len)?))
                .await?
                .ok()?;
        }
    }
    let batches = with_bytes(batches, download)?;
    to_append.wait().await;
    // The bytes are in memory already. But the relay's producers must wait too while this broker is behind.
    shared.wait_for(|state| memory.is_some() || has_space(shared, state, true)).await;
    let _ = timeout(NEW_TOPIC_MAX, wait_for_topics(shared, &batches)).await;
    Some((batches.into_iter().map(|(batch, bytes)| append(shared, batch, &bytes)).collect(), memory))
}

/// Whether a call may take memory. The batches that this broker relays could fill it while they wait for a broker that waits for
/// this one. So a call that `is_alone` only waits for this broker's own commits.
fn has_space(shared: &Shared, state: &StorageState, is_alone: bool) -> bool {
    let Shared { limits, bucket, .. } = shared;
    let has_memory = state.intake.memory() <= limits.pending || (is_alone && state.intake.pending_bytes == 0);
    (has_memory && state.runs < limits.runs) || bucket.is_failing()
}

/// Gives each batch its bytes. `None` if the download is short or damaged.
fn with_bytes(batches: Vec<RelayedBatch>, mut download: Bytes) -> Option<Vec<(RelayedBatch, Bytes)>> {
    let with_bytes = |batch: RelayedBatch| {
        let bytes = match batch.payload {
            Payload::Inline(ref bytes) => bytes.clone(),
            Payload::Staged { len, crc } if crc32c(download.get(..len as usize)?) == crc => {
                download.split_to(len as usize)
            }
            Payload::Staged { .. } => return None,
        };
        Some((batch, bytes))
    };
    batches.into_iter().map(with_bytes).collect()
}

async fn wait_for_topics(shared: &Shared, batches: &[(RelayedBatch, Bytes)]) {
    let is_early = |batch: &RelayedBatch| {
        let state = shared.state.lock();
        state.epoch(batch.log) == Some(batch.epoch)
            && !state.opened.contains_key(&batch.order_view.unwrap_or(batch.log))
    };
    while batches.iter().any(|(batch, _)| is_early(batch)) {
        sleep(Duration::from_millis(10)).await;
    }
}

fn append(shared: &Shared, batch: RelayedBatch, bytes: &[u8]) -> Ticket {
    let RelayedBatch { log, order_view, epoch, stamp, gap_error, payload } = batch;
    // With the clocks of several relays, the times in a log would go back and forth.
    let stamp = stamp.append_time().map_or(stamp, |_| Stamp::AppendTime(shared.environment.clock.wall()));
    let terms =
        Terms { epoch: Some(epoch), gap_error, may_overtake: true, must_upload: payload.staged_len() > 0 };
    shared.append_relayed(log, order_view, bytes, stamp, terms)
}
