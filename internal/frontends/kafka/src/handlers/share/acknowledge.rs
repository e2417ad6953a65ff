//! ShareAcknowledge (79), versions 1 and 2: a member tells the outcomes of its records. ShareFetch carries acknowledgements too.

use std::{collections::BTreeMap, sync::Arc};

use ottla_engine::{
    coordinator::share::{Acknowledgement, Outcome},
    queues::follow_notes,
    settings::QueueSettings,
};
use ottla_protocol::{
    ErrorCode, FAILURE_NOTES, TaggedFields,
    messages::share_acknowledge::{
        LeaderIdAndEpoch, PartitionData, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
        ShareAcknowledgeTopicResponse,
    },
};
use ottla_storage::{BoxFuture, OffsetKey, StateStoreError};

use super::{Refusal, by_topic, key_of, refusal};
use crate::{
    context::{Call, Context},
    share_session::{OPENS, ShareSession},
};

/// The most ranges with different outcomes in one partition. No window has that many unfinished records.
const RANGES_MAX: usize = 1 << 16;

/// The first and the last offset, and the types.
type Batch<'a> = (i64, i64, &'a [i8]);

/// The answers of a member in one partition.
#[derive(Default)]
pub(super) struct Answers<'a> {
    batches: Vec<Batch<'a>>,
    /// The value of the field [`FAILURE_NOTES`].
    notes: &'a [u8],
}

impl<'a> Answers<'a> {
    pub(super) fn add(&mut self, batches: impl Iterator<Item = Batch<'a>>, fields: &'a TaggedFields) {
        self.batches.extend(batches);
        self.notes = fields.get(FAILURE_NOTES).map_or(self.notes, |it| it);
    }
}

/// Acknowledgements that have taken effect, or were refused. They may not be durable yet.
pub(super) struct Begun(BTreeMap<OffsetKey, Result<BoxFuture<Result<(), StateStoreError>>, Refusal>>);

pub(crate) async fn answer(
    context: Context,
    _: Call,
    request: ShareAcknowledgeRequest,
) -> ShareAcknowledgeResponse {
    let session = match request.share_session_epoch {
        OPENS => Err((ErrorCode::INVALID_SHARE_SESSION_EPOCH, None)),
        epoch => context.share_session(request.group_id.as_deref(), request.member_id.as_deref(), epoch),
    };
    let session = match session {
        Ok(session) => session,
        Err((error_code, error_message)) => {
            return ShareAcknowledgeResponse { error_code, error_message, ..Default::default() };
        }
    };
    let mut batches = BTreeMap::<_, Answers<'_>>::new();
    for (topic, partition) in
        request.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)))
    {
        let each = partition
            .acknowledgement_batches
            .iter()
            .map(|it| (it.first_offset, it.last_offset, &it.acknowledge_types[..]));
        let answers = batches.entry(key_of(topic.topic_id, partition.partition_index)).or_default();
        answers.add(each, &partition.unknown_tagged_fields);
    }
    let settings = context.broker().live_settings().queue_settings(&session.group);
    let begun = begin(&context, &session, batches, request.is_renew_ack, &settings).await;
    session.measure(&settings);
    drop(session);
    let partitions = begun.finish(&context).await.into_iter().map(|(key, (error_code, error_message))| {
        let current_leader = LeaderIdAndEpoch { leader_id: -1, leader_epoch: -1, ..Default::default() };
        (
            key,
            PartitionData {
                partition_index: key.partition.0,
                error_code,
                error_message,
                current_leader,
                ..Default::default()
            },
        )
    });
    let topic =
        |(topic_id, partitions)| ShareAcknowledgeTopicResponse { topic_id, partitions, ..Default::default() };
    ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: settings.rules.lock.as_millis() as i32,
        responses: by_topic(partitions).map(topic).collect(),
        ..Default::default()
    }
}

/// Applies the acknowledgements of each partition together or not at all. All partitions then share one sync.
pub(super) async fn begin(
    context: &Context,
    session: &Arc<ShareSession>,
    answers: BTreeMap<OffsetKey, Answers<'_>>,
    is_renewal: bool,
    settings: &QueueSettings,
) -> Begun {
    let mut begun = BTreeMap::new();
    for (key, Answers { batches, notes }) in answers {
        let apply = async {
            let topic = context.shared_topic(key)?;
            let mut acknowledgements = read(&batches, is_renewal)?;
            if !settings.may_renew && acknowledgements.iter().any(|it| it.outcome == Outcome::Renew) {
                return Err(refusal(
                    ErrorCode::INVALID_RECORD_STATE,
                    "the group has share.renew.acknowledge.enable=false",
                ));
            }
            let queue = session.queue(&topic, key).await.map_err(|error| context.refusal_of(&error))?;
            follow_notes(&queue, session.holder, notes, &mut acknowledgements);
            let durable = queue.acknowledge(session.holder, &acknowledgements).await;
            Ok(Box::pin(durable.map_err(|error| context.refusal_of(&error))?) as BoxFuture<_>)
        };
        begun.insert(key, apply.await);
    }
    Begun(begun)
}

impl Begun {
    pub(super) fn has_refusals(&self) -> bool {
        self.0.values().any(Result::is_err)
    }

    /// Waits until they are durable. Returns the result of each partition.
    pub(super) async fn finish(self, context: &Context) -> BTreeMap<OffsetKey, Refusal> {
        let mut results = BTreeMap::new();
        for (key, begun) in self.0 {
            let done = async { begun?.await.map_err(|error| context.refusal_of(&error.into())) };
            results.insert(key, done.await.err().unwrap_or_default());
        }
        results
    }
}

fn read(batches: &[Batch<'_>], is_renewal: bool) -> Result<Vec<Acknowledgement>, Refusal> {
    let invalid = |why| refusal(ErrorCode::INVALID_REQUEST, why);
    let mut all = Vec::new();
    let mut next = 0;
    for &(first, last, types) in batches {
        if first < next || last < first || last == i64::MAX {
            return Err(invalid("the offsets of acknowledgements must ascend"));
        } else if types.len() != 1 && types.len() as i64 != last - first + 1 {
            return Err(invalid("a batch of acknowledgements needs one type, or one for each offset"));
        }
        next = first;
        for same in types.chunk_by(|one, other| one == other) {
            let outcome = match same[0] {
                0 => Outcome::Gap,
                1 => Outcome::Accept,
                2 => Outcome::Release,
                3 => Outcome::Reject,
                4 if is_renewal => Outcome::Renew,
                _ => {
                    return Err(invalid(
                        "the type of an acknowledgement is unknown, or it renews without IsRenewAck",
                    ));
                }
            };
            if all.len() == RANGES_MAX {
                return Err(refusal(
                    ErrorCode::INVALID_RECORD_STATE,
                    "the member cannot hold so many records",
                ));
            }
            let end = if types.len() == 1 { last + 1 } else { next + same.len() as i64 };
            all.push(Acknowledgement { offsets: next..end, outcome });
            next = end;
        }
    }
    Ok(all)
}
