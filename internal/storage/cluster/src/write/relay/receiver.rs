//! The owner's side: downloads the staged batches of each call, appends all its batches, and answers when they are durable.
//!
//! Calls proceed side by side, with two exceptions. A call appends after the earlier calls of its relay that share a log with
//! it. And downloads get their memory in the order of their calls, so no call waits for memory that a later one holds.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use ottla_budget::{Budget, Reservation, as_own_holder};
use ottla_records::{LogId, crc::crc32c};
use ottla_storage::{AppendError, Clock, PeerCall, PeerService, Stamp, Ticket};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{ANSWER_MAX, admin};
use crate::{
    format::relayed::{Payload, RelayedBatch, Shipment, WriteAnswer, WriteCall},
    state::{Counted, Gauge, Owners, Terms},
    status::StopPhase,
    write::Writer,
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
    queues: BTreeSet<LogId>,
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

/// The memory for staged batches, from their download to their answer. It leaves space for the broker's own producers.
#[derive(Clone)]
struct Staged {
    budget: Budget,
    /// The state's waits can look at this count of the same bytes.
    used: Gauge,
}

/// The calls of all relays.
struct Receiver<'a> {
    writer: &'a Writer,
    staged: Staged,
    waiting: Vec<WaitingCall>,
    last_download: Option<Passed>,
}

/// Answers the calls of relays until the storage is closed.
pub(crate) async fn serve_relays(writer: Arc<Writer>) {
    let mut calls = writer.peers.serve(PeerService::Writes);
    let staged =
        Staged { budget: Budget::new(writer.limits.relayed), used: Gauge::new(&writer.state.signals) };
    let mut receiver = Receiver { writer: &writer, staged, waiting: Vec::new(), last_download: None };
    let mut running = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            () = writer.status.reached(StopPhase::Closed) => return,
            Some(()) = running.next() => {}
            Some(PeerCall { from, body, answer }) = calls.recv() => {
                let send = |result: Result<WriteAnswer, _>| drop(answer.send(result.unwrap_or_else(WriteAnswer::Refused).encode()));
                running.push(receiver.begin(from, &body).map(send));
            }
        }
    }
}

impl<'a> Receiver<'a> {
    fn begin(&mut self, relay: i32, body: &Bytes) -> BoxFuture<'a, Result<WriteAnswer, AppendError>> {
        let writer = self.writer;
        match WriteCall::decode(body) {
            Ok(WriteCall::Append(shipment)) => self.begin_append(relay, shipment, body.len()),
            Ok(WriteCall::DeleteRecords(log, before)) => Box::pin(admin::delete_records(writer, log, before)),
            Ok(WriteCall::Producers(log)) => Box::pin(async move { admin::list_producers(writer, log) }),
            Err(_) => Box::pin(async { Err(AppendError::Moved) }),
        }
    }

    fn begin_append(
        &mut self,
        relay: i32,
        shipment: Shipment,
        bytes: usize,
    ) -> BoxFuture<'a, Result<WriteAnswer, AppendError>> {
        let writer = self.writer;
        let staged = self.staged.clone();
        self.waiting.retain(|call| call.appended.has_changed().is_ok());
        let waiting_bytes: usize = self.waiting.iter().map(|call| call.bytes).sum();
        if self.waiting.len() >= WAITING_CALLS_MAX || waiting_bytes > writer.limits.relayed_calls {
            return Box::pin(async { Err(AppendError::Unavailable) });
        }
        let queues = BTreeSet::from_iter(shipment.batches.iter().map(|it| it.order_view.unwrap_or(it.log)));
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
            let received = writer.state.received.count(bytes);
            let admitted =
                timeout(ADMISSION_MAX, admit(writer, &staged, shipment, to_download, &mut to_append)).await;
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
    writer: &Writer,
    Staged { budget, used }: &Staged,
    Shipment { staged_at, batches }: Shipment,
    to_download: Option<Turn>,
    to_append: &mut Turn,
) -> Option<(Vec<Ticket>, Option<(Reservation, Counted)>)> {
    let len: usize = batches.iter().map(|batch| batch.payload.staged_len()).sum();
    let mut download = Bytes::new();
    let mut memory = None;
    let mut _received = None;
    if let Some(((object, at), mut turn)) = staged_at.zip(to_download) {
        turn.wait().await;
        let at = usize::try_from(at).ok().filter(|_| len <= writer.limits.pending + DOWNLOAD_EXCESS_MAX)?;
        writer
            .bucket
            .unless_failing(writer.state.wait_for(|it| has_space(writer, it, used.bytes() == 0)))
            .await?;
        let reserved = writer.bucket.unless_failing(budget.reserve(len.min(budget.total()))).await?;
        memory = reserved.map(|it| (it, used.count(len)));
        _received = Some(writer.state.received.count(len));
        drop(turn);
        if len > 0 {
            download = writer
                .bucket
                .unless_failing(writer.bucket.get(object, at..at.checked_add(len)?))
                .await?
                .ok()?;
        }
    }
    let batches = with_bytes(batches, download)?;
    to_append.wait().await;
    // The bytes are in memory already. But the relay's producers must wait too while this broker is behind.
    writer
        .bucket
        .unless_failing(writer.state.wait_for(|it| memory.is_some() || has_space(writer, it, true)))
        .await;
    let _ = timeout(NEW_TOPIC_MAX, wait_for_topics(writer, &batches)).await;
    Some((batches.into_iter().map(|(batch, bytes)| append(writer, batch, &bytes)).collect(), memory))
}

/// Whether a call may take memory. The batches that this broker relays could fill it while they wait for a broker that waits for
/// this one. So a call that `is_alone` only waits for this broker's own commits.
fn has_space(writer: &Writer, state: &Owners, is_alone: bool) -> bool {
    (state.pending.memory() <= writer.limits.pending || (is_alone && state.pending.own_memory() == 0))
        && state.logs.objects().runs() < writer.limits.runs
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

async fn wait_for_topics(writer: &Writer, batches: &[(RelayedBatch, Bytes)]) {
    let is_early = |batch: &RelayedBatch| {
        let state = writer.state.read();
        state.epoch(batch.log) == Some(batch.epoch)
            && state.open.get(batch.order_view.unwrap_or(batch.log)).is_none()
    };
    while batches.iter().any(|(batch, _)| is_early(batch)) {
        sleep(Duration::from_millis(10)).await;
    }
}

fn append(writer: &Writer, batch: RelayedBatch, bytes: &[u8]) -> Ticket {
    let RelayedBatch { log, order_view, epoch, stamp, gap_error, payload } = batch;
    // With the clocks of several relays, the times in a log would go back and forth.
    let stamp = stamp.append_time().map_or(stamp, |_| Stamp::AppendTime(writer.time.wall()));
    let terms =
        Terms { epoch: Some(epoch), gap_error, may_overtake: true, must_upload: payload.staged_len() > 0 };
    writer.append_relayed(log, order_view, bytes, stamp, terms)
}
