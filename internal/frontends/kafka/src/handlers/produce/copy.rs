//! Produce requests with the tag [`KEEP_OFFSETS`](ottla_protocol::KEEP_OFFSETS), which `ottla mirror` sends. A partition has
//! any number of batches, which must continue its log without a gap. Batches with the producer id of an undelete go to
//! the end of the log instead.

use ottla_engine::{
    Topic, WriteError,
    records::Origin,
    rules::{Operation, ResourceKind},
};
use ottla_protocol::{
    ErrorCode,
    messages::produce::{PartitionProduceData, ProduceRequest},
};
use ottla_records::{
    Batches, RecordBatch,
    copied::{BATCHES_MAX, OFFSETS_MAX},
};
use ottla_storage::{Ticket, mirroring::MirrorState};

use super::{Offered, Outcome, Producing, Refusal, Started, answer, find, reach, refusal, report};
use crate::{
    context::{Call, Context},
    reply::{Reply, RequestError},
};

pub(super) fn handle(context: &Context, call: Call, request: &ProduceRequest) -> Result<Reply, RequestError> {
    if request.acks == 0 {
        return Err(RequestError::Unanswered("batches that keep their offsets need acks".into()));
    }
    let topics = context.broker().topics();
    let producing = Producing { call, acks: request.acks, lock: Ok(None), to_name: 0, unread: None };
    let mut pending = Vec::new();
    let mut batches_left = BATCHES_MAX;
    for data in &request.topic_data {
        // Copies ignore the topic's limits, so the client must be one that could change them.
        let topic = find(context, &topics, call, data).and_then(|topic| {
            context.check(Operation::AlterConfigs, ResourceKind::Topic, &topic.name).map(|()| topic)
        });
        let mut start = |partition: &PartitionProduceData| {
            let (topic, records) = producing.check(context, topic, partition)?;
            let batches = split(Batches::new(records.clone()), &mut batches_left)?;
            append(context, topic, partition.index, &batches).map_err(|error| refusal(&error))
        };
        let tickets: Vec<_> = data.partition_data.iter().map(|it| (Offered::of(it), start(it))).collect();
        let new_target = topic
            .ok()
            .filter(|it| it.given.mirror_state() == MirrorState::None && !it.has_partner())
            .map(|it| it.id);
        pending.push((
            Started { name: data.name.detached(), topic_id: data.topic_id, outcomes: Vec::new() },
            tickets,
            new_target,
        ));
    }
    let context = context.clone();
    let acks = request.acks;
    Ok(Reply::Detached(Box::pin(async move {
        let mut started = Vec::new();
        let mut new_targets = Vec::new();
        for (mut topic, partitions, new_target) in pending {
            let mut has_copies = false;
            for (offered, tickets) in partitions {
                let (outcome, is_appended) = join(tickets).await;
                has_copies |= is_appended;
                topic.outcomes.push((offered, outcome));
            }
            new_targets.extend(new_target.filter(|_| has_copies));
            started.push(topic);
        }
        if !new_targets.is_empty() {
            let controller = context.broker().controller().clone();
            controller.note_mirror_targets(new_targets).await;
        }
        report::refusals(&context, acks, &started);
        answer(call, started).await
    })))
}

/// Appends nothing unless all batches pass.
fn append(
    context: &Context,
    topic: &Topic,
    partition: i32,
    batches: &[RecordBatch],
) -> Result<Vec<Ticket>, WriteError> {
    // A request without batches must learn of a wrong partition too.
    topic.writable_log(partition, Origin::Mirror { is_first: true })?;
    let mut prepared = Vec::with_capacity(batches.len());
    for batch in batches {
        let origin = Origin::Mirror { is_first: prepared.is_empty() };
        prepared.push(context.broker().writer().try_prepare(topic, partition, batch.bytes(), origin)?);
    }
    let reach = reach::in_zone(context, topic, partition);
    prepared.into_iter().map(|batch| context.broker_handle.appender().append(batch, None, reach)).collect()
}

fn split(batches: Batches, batches_left: &mut usize) -> Result<Vec<RecordBatch>, Refusal> {
    let invalid = |why: String| Refusal::new(ErrorCode::INVALID_RECORD, why);
    let mut all = Vec::new();
    let mut offsets = 0;
    for batch in batches {
        let batch = batch.map_err(|error| refusal(&WriteError::Batch(error)))?;
        *batches_left = batches_left
            .checked_sub(1)
            .ok_or_else(|| invalid(format!("a request may have {BATCHES_MAX} batches")))?;
        offsets += i64::from(batch.header().last_offset_delta) + 1;
        if offsets > OFFSETS_MAX {
            return Err(invalid(format!("a request may cover {OFFSETS_MAX} offsets of a partition")));
        }
        all.push(batch);
    }
    Ok(all)
}

/// Waits for all batches. Returns the first error, or else the outcome of the first batch, and whether any batch was appended.
async fn join(tickets: Result<Vec<Ticket>, Refusal>) -> (Outcome, bool) {
    let tickets = match tickets {
        Ok(tickets) => tickets,
        Err(refusal) => return (Err(refusal), false),
    };
    let mut results = Vec::new();
    for ticket in tickets {
        results.push(ticket.await);
    }
    let is_appended = results.iter().any(Result::is_ok);
    let first = results.into_iter().min_by_key(Result::is_ok);
    (Ok(first.map_or_else(Ticket::nothing_appended, Ticket::done)), is_appended)
}
