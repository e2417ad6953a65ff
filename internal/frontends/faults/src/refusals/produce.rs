//! Produce requests. A refused batch never reaches the broker, so the broker cannot keep later batches from overtaking it.
//!
//! Usually their sequences give them away. But a broker accepts any sequence from a producer that it has not seen. So
//! [`FirstBatches`] refuses the batches behind a producer's refused first batch, with the error that the broker would give.

use std::collections::HashSet;

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode, Records, RequestFrame, Str, Uuid,
    messages::produce::{
        PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceData,
        TopicProduceResponse,
    },
};
use ottla_records::BatchHeader;

use super::{Refusals, Selection};
use crate::plan::{Answer, Plan, Unreadable};

/// The most first batches that are remembered.
const FIRST_BATCHES_MAX: usize = 100_000;

/// The refused first batches that their producers will send again: the topic, the partition, and the producer's id and epoch.
#[derive(Debug, Default)]
pub(crate) struct FirstBatches(HashSet<(Str, Uuid, i32, i64, i16)>);

impl FirstBatches {
    /// The error for a batch. `refusal` is that of a fault.
    fn judge(
        &mut self,
        (name, id): (&Str, Uuid),
        partition: &PartitionProduceData,
        refusal: Option<ErrorCode>,
    ) -> Option<ErrorCode> {
        let Records::Bytes(records) = &partition.records else { return refusal };
        let Some(header) = BatchHeader::parse(records).ok().filter(|it| it.has_producer_id()) else {
            return refusal;
        };
        let key = (name.detached(), id, partition.index, header.producer_id.0, header.producer_epoch.0);
        if header.base_sequence.0 != 0 {
            return refusal.or(self.0.contains(&key).then_some(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER));
        }
        if refusal.is_some_and(ErrorCode::is_retriable) && self.0.len() < FIRST_BATCHES_MAX {
            self.0.insert(key);
        } else {
            self.0.remove(&key);
        }
        refusal
    }
}

/// Plans any Produce request.
pub(super) fn plan(
    bytes: &Bytes,
    frame: &RequestFrame,
    refusals: &Refusals,
    first_batches: &mut FirstBatches,
) -> Result<Plan, Unreadable> {
    let mut request = frame.request::<ProduceRequest>()?;
    let mut refused = Vec::new();
    for TopicProduceData { name, topic_id, partition_data, .. } in &mut request.topic_data {
        let mut partition_responses = Vec::new();
        partition_data.retain(|partition| {
            let refusal = refusals.iter().find(|it| it.1.has((name, *topic_id), Some(partition.index)));
            let code = first_batches.judge((name, *topic_id), partition, refusal.map(|it| it.0));
            partition_responses.extend(code.map(|code| failed(partition, code)));
            code.is_none()
        });
        if !partition_responses.is_empty() {
            let name = name.clone();
            let topic_id = *topic_id;
            refused.push(TopicProduceResponse { name, topic_id, partition_responses, ..Default::default() });
        }
    }
    if refused.is_empty() {
        return Ok(Plan::pass(
            bytes.clone(),
            if request.acks == 0 { Answer::Nothing } else { Answer::FromBroker },
        ));
    }
    request.topic_data.retain(|topic| !topic.partition_data.is_empty());
    let plan = if request.topic_data.is_empty() {
        Plan::respond(&frame.header, &ProduceResponse { responses: refused, ..Default::default() })?
    } else {
        Plan::edit(&frame.header, &request, move |response| merge(response, refused))?
    };
    // Without a response, only the end of the connection can report an error.
    Ok(if request.acks == 0 { Plan { answer: Answer::Close, ..plan } } else { plan })
}

fn failed(partition: &PartitionProduceData, error_code: ErrorCode) -> PartitionProduceResponse {
    PartitionProduceResponse { index: partition.index, error_code, base_offset: -1, ..Default::default() }
}

/// Some clients keep only the last entry of a topic, so each topic appears once.
fn merge(response: &mut ProduceResponse, refused: Vec<TopicProduceResponse>) {
    for topic in refused {
        match response.responses.iter_mut().find(|it| it.name == topic.name && it.topic_id == topic.topic_id)
        {
            Some(answered) => answered.partition_responses.extend(topic.partition_responses),
            None => response.responses.push(topic),
        }
    }
}

pub(super) fn names_any(frame: &RequestFrame, selection: &Selection) -> Result<bool, Unreadable> {
    Ok(frame.request::<ProduceRequest>()?.topic_data.iter().any(|topic| {
        topic.partition_data.iter().any(|it| selection.has((&topic.name, topic.topic_id), Some(it.index)))
    }))
}
