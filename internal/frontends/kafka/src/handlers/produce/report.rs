//! Reports refused batches to the engine, which counts them and raises their conditions.

use std::fmt::Display;

use ottla_engine::{Broker, Refused, RefusedFor};
use ottla_protocol::{ErrorCode, Records, Uuid, messages::produce::PartitionProduceData};
use ottla_records::{
    TopicId,
    batch::{MAGIC_AT, RECORD_COUNT_AT},
};
use ottla_storage::AppendError;

use super::{Refusal, Started};
use crate::{context::Context, metrics};

/// `ottla doctor --probe` reports its own refusals.
const PROBE_CLIENT: &str = "ottla-doctor";

/// The partition of a batch, and its number of records.
#[derive(Clone, Copy)]
pub(super) struct Offered {
    pub(super) index: i32,
    records: u32,
}

impl Offered {
    /// Messages of the old formats, and bytes that are no batch, count as one record.
    pub(super) fn of(partition: &PartitionProduceData) -> Self {
        let records = match &partition.records {
            Records::Bytes(bytes) => claimed_records(bytes),
            _ => None,
        };
        Self { index: partition.index, records: records.unwrap_or(1) }
    }
}

/// `None` for the errors that belong to normal operation, such as a concurrent transaction or a fenced producer.
pub(super) fn reason_of(code: ErrorCode) -> Option<RefusedFor> {
    Some(match code {
        ErrorCode::INVALID_TIMESTAMP => RefusedFor::Timestamp,
        ErrorCode::MESSAGE_TOO_LARGE => RefusedFor::Size,
        ErrorCode::INVALID_RECORD
        | ErrorCode::CORRUPT_MESSAGE
        | ErrorCode::UNSUPPORTED_COMPRESSION_TYPE
        | ErrorCode::INVALID_REQUIRED_ACKS => RefusedFor::Invalid,
        ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => {
            RefusedFor::Permission
        }
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        | ErrorCode::UNKNOWN_TOPIC_ID
        | ErrorCode::INVALID_TOPIC_EXCEPTION => RefusedFor::Topic,
        ErrorCode::POLICY_VIOLATION | ErrorCode::REQUEST_TIMED_OUT => RefusedFor::Storage,
        _ => return None,
    })
}

/// Reports the batches that have not reached the storage.
pub(super) fn refusals(context: &Context, acks: i16, started: &[Started]) {
    for topic in started {
        for (offered, outcome) in &topic.outcomes {
            if let Err(refusal) = outcome {
                report_refusal(context, acks, topic, *offered, refusal);
            }
        }
    }
}

/// Reports a batch that the storage has refused.
#[cold]
pub(super) fn failure(name: &str, id: Uuid, offered: Offered, error: &AppendError) {
    if let Some((broker, reason)) = metrics::broker().zip(RefusedFor::of_append(error)) {
        report(&broker, id, Refused::new(name, reason, offered.records.into()), error);
    }
}

/// Reports a batch whose connection closes, so that its client sends it again.
#[cold]
pub(super) fn resend(context: &Context, name: &str, id: Uuid, offered: Offered, why: &dyn Display) {
    report(context.broker(), id, Refused::new(name, RefusedFor::Storage, offered.records.into()), why);
}

#[cold]
fn report_refusal(context: &Context, acks: i16, topic: &Started, offered: Offered, refusal: &Refusal) {
    let Some(reason) = refusal.reason else { return };
    let mut refused = Refused::new(&topic.name, reason, offered.records.into());
    let is_probe = context.session.connection.names.lock().client_id.as_deref() == Some(PROBE_CLIENT);
    match refusal.code {
        _ if is_probe => return context.broker().refused().count_refused(refused),
        // Only a deleted topic has an unknown id. The client asks for the new one.
        ErrorCode::UNKNOWN_TOPIC_ID => return context.broker().refused().count_refused(refused),
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => refused.is_retried = true,
        ErrorCode::MESSAGE_TOO_LARGE => {
            refused.is_retried = acks != 0 && offered.records > 1 && context.splits_batches()
        }
        _ => {}
    }
    let why = format_args!("{}: {}", context.session.connection.describe(), refusal.why);
    report(context.broker(), topic.topic_id, refused, &why);
}

fn report(broker: &Broker, id: Uuid, refused: Refused<'_>, why: &dyn Display) {
    let topics = broker.topics();
    let topic = topics.with_id(TopicId(id.into())).map_or(refused.topic, |it| &it.name);
    broker.refused().report_refused(Refused { topic, ..refused }, why);
}

/// Every batch passes here, so this reads only two fields of its header.
fn claimed_records(batch: &[u8]) -> Option<u32> {
    let count = i32::from_be_bytes(*batch.get(RECORD_COUNT_AT..)?.first_chunk()?);
    (batch[MAGIC_AT] == 2 && count > 0).then_some(count.unsigned_abs())
}
