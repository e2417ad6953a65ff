//! Uploads the stages, calls the owners, and has the staged objects deleted.
//!
//! A staged object has a key of its incarnation. So if that ends first, the sweep finds the object like any upload without a row.

use std::{convert::Infallible, mem, sync::Arc, time::Duration};

use futures_util::{
    StreamExt,
    future::OptionFuture,
    stream::{FuturesOrdered, FuturesUnordered},
};
use ottla_storage::AppendError;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::{
    format::relayed::{RelayedBatch, Shipment, WriteAnswer, WriteCall},
    incarnation::Incarnation,
    meta::Lost,
    objects::ObjectId,
    rope::Rope,
    state::{BatchKey, Unsent},
    write::{
        Writer,
        upload::{UPLOADS_MAX, upload_time},
    },
};

/// The least time between two rounds of calls with small batches.
const CALL_INTERVAL: Duration = Duration::from_millis(5);
/// The most batches in a call. It keeps the call and its answer within their limit.
const CALL_BATCHES_MAX: usize = 8192;
/// The batches of a stage are refused if its upload takes longer.
const UPLOAD_MAX: Duration = Duration::from_secs(30);
/// How long used objects are gathered for one statement.
const DISCARD_INTERVAL: Duration = Duration::from_secs(1);

/// The staged objects that no call needs any more.
#[derive(Default)]
struct UsedObjects {
    ids: Mutex<Vec<ObjectId>>,
    added: Notify,
}

/// A staged object. Dropping this has it deleted.
struct StagedObject {
    id: ObjectId,
    used: Arc<UsedObjects>,
}

impl Drop for StagedObject {
    fn drop(&mut self) {
        self.used.ids.lock().push(self.id);
        self.used.added.notify_one();
    }
}

/// A call that is not sent yet.
struct Outgoing {
    owner: i32,
    keys: Vec<BatchKey>,
    shipment: Shipment,
}

/// Relays batches until the incarnation ends.
pub(crate) async fn relay_batches(writer: &Writer, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    let used = Arc::default();
    tokio::select! {
        biased;
        never = keep_sending(writer, incarnation, &used) => Ok(never),
        lost = keep_discarding(incarnation, &used) => lost,
    }
}

async fn keep_discarding(incarnation: &Incarnation, used: &UsedObjects) -> Result<Infallible, Lost> {
    loop {
        used.added.notified().await;
        sleep(DISCARD_INTERVAL).await;
        let objects = mem::take(&mut *used.ids.lock());
        if !objects.is_empty() {
            incarnation.meta.mark_dead(objects).await?;
        }
    }
}

async fn keep_sending(writer: &Writer, incarnation: &Incarnation, used: &Arc<UsedObjects>) -> Infallible {
    // The uploads belong to the first stages, in order.
    let mut uploads = FuturesOrdered::new();
    let mut calls = FuturesUnordered::new();
    let mut next_round = Instant::now();
    loop {
        let has_ready = writer.state.read().pending.has_ready();
        let due = next_upload(writer, uploads.len());
        tokio::select! {
            biased;
            Some(()) = calls.next() => {}
            Some(uploaded) = uploads.next() => {
                let object: Option<Arc<StagedObject>> = uploaded;
                // The small batches in `ready` are older than those of their logs in the stage.
                calls.extend(take_ready(writer).into_iter().map(|call| send(writer, call, None)));
                let staged = take_stage(writer, object.as_ref().map(|object| object.id));
                calls.extend(staged.into_iter().map(|call| send(writer, call, object.clone())));
            }
            () = sleep_until(due.unwrap_or(next_round)), if due.is_some() => {
                let object = StagedObject { id: incarnation.new_object(), used: used.clone() };
                uploads.push_back(upload(writer, object, writer.state.seal_stage(uploads.len())));
            }
            () = sleep_until(next_round), if has_ready => {
                calls.extend(take_ready(writer).into_iter().map(|call| send(writer, call, None)));
                next_round = Instant::now() + CALL_INTERVAL;
            }
            () = writer.state.signals.to_relay.notified() => {}
        }
    }
}

/// When the stage behind this many running uploads is due.
fn next_upload(writer: &Writer, running: usize) -> Option<Instant> {
    let state = writer.state.read();
    let stage = state.pending.stage(running).filter(|_| running < UPLOADS_MAX)?;
    // An upload into the database has no price.
    let may_go_early = running == 0 && (stage.has_full_window || writer.bucket.is_database());
    Some(upload_time(writer, stage.times?, stage.is_full(writer.limits.upload), may_go_early))
}

async fn upload(writer: &Writer, object: StagedObject, batches: Rope) -> Option<Arc<StagedObject>> {
    let key = object.id.key();
    let pieces = Vec::from_iter(batches.pieces());
    let put = timeout(UPLOAD_MAX, writer.bucket.try_put(&key, &pieces, usize::MAX));
    matches!(writer.bucket.unless_failing(put).await, Some(Ok(Ok(())))).then(|| Arc::new(object))
}

/// The calls for the small batches. A call has one answer, so batches behind staged ones get calls of their own.
fn take_ready(writer: &Writer) -> Vec<Outgoing> {
    writer.state.take_ready().into_iter().flat_map(|batches| into_calls(batches, None)).collect()
}

/// The calls for the first stage. Without an object, its upload has failed, and its batches are refused.
fn take_stage(writer: &Writer, object: Option<ObjectId>) -> Vec<Outgoing> {
    let mut batches = writer.state.take_stage();
    if object.is_none() {
        writer.state.answer_relayed(batches.drain(..).map(|it| (it.key, Err(AppendError::Unavailable))));
    }
    into_calls(batches, object)
}

/// Divides batches by their owners, in the order of their staged bytes.
fn into_calls(mut batches: Vec<Unsent>, object: Option<ObjectId>) -> Vec<Outgoing> {
    batches.sort_by_key(|unsent| unsent.owner);
    let mut calls = Vec::<Outgoing>::new();
    let mut at = 0;
    for Unsent { key, owner, batch } in batches {
        let filling = calls.pop_if(|call| call.owner == owner && call.keys.len() < CALL_BATCHES_MAX);
        let mut call = filling.unwrap_or_else(|| {
            let shipment = Shipment { staged_at: object.map(|object| (object, at)), batches: Vec::new() };
            Outgoing { owner, keys: Vec::new(), shipment }
        });
        at += batch.payload.staged_len() as u64;
        call.keys.push(key);
        call.shipment.batches.push(batch);
        calls.push(call);
    }
    calls
}

/// Queues a call at once. The result answers the producers, and keeps the object until then.
fn send(writer: &Writer, call: Outgoing, object: Option<Arc<StagedObject>>) -> impl Future<Output = ()> {
    let Outgoing { owner, keys, shipment } = call;
    // The owner may have left during the upload. A call would then get no answer, which leaves the outcome open.
    let leads = |batch: &RelayedBatch| writer.status.leader(batch.log).node == Some(owner);
    let answer =
        shipment.batches.iter().any(leads).then(|| writer.call_owner(owner, &WriteCall::Append(shipment)));
    async move {
        let results = match OptionFuture::from(answer).await.unwrap_or(Err(AppendError::NotLeader)) {
            Ok(WriteAnswer::Appended(results)) if results.len() == keys.len() => results,
            other => vec![Err(other.err().unwrap_or(AppendError::Moved)); keys.len()],
        };
        writer.state.answer_relayed(keys.into_iter().zip(results));
        drop(object);
    }
}
