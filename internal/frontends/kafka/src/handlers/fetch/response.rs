//! The result of each partition, and the response that is made of them.

use std::{mem, sync::Arc};

use ottla_engine::topics::read::AbortedList;
use ottla_protocol::{
    EncodeError, ErrorCode, Records,
    messages::fetch::{
        AbortedTransaction, EpochEndOffset, FetchResponse, FetchableTopicResponse, PartitionData,
    },
};
use ottla_records::{Offset, ProducerId};
use ottla_storage::{EpochEnd, Log, LogBounds, ReadError};

use super::slots::Slot;
use crate::{
    context::{Call, Context},
    errors,
    fetch_session::PartitionSummary,
    handlers::storage_error_known_from,
    metrics,
    reply::{Frame, Part, frame_with},
};

/// The first version whose clients know KAFKA_STORAGE_ERROR.
const STORAGE_ERROR_FROM: i16 = 6;

#[derive(Default)]
pub(super) struct PartitionResult {
    pub(super) error: ErrorCode,
    pub(super) bounds: Option<LogBounds>,
    pub(super) parts: Vec<Part>,
    pub(super) bytes: usize,
    /// The records have to be converted for the client. They are not in `parts`.
    pub(super) to_convert: bool,
    /// The partition has more records than were read. The response is then sent at once, so that the client can fetch them.
    pub(super) more: bool,
    pub(super) diverging: Option<EpochEnd>,
    /// The broker that the client should ask instead.
    pub(super) preferred: Option<i32>,
    /// Set for a consumer of committed records.
    pub(super) aborted: Option<AbortedList>,
}

impl PartitionResult {
    pub(super) fn empty(log: &Arc<dyn Log>) -> Self {
        Self { bounds: Some(log.bounds()), ..Self::default() }
    }

    pub(super) fn failed(error: ErrorCode, bounds: Option<LogBounds>) -> Self {
        Self { error, bounds, ..Self::default() }
    }

    pub(super) fn of_read_error(context: &Context, log: &Arc<dyn Log>, error: &ReadError) -> Self {
        if let ReadError::Damaged { offset, detail } = error {
            let why = format!("{} (log {}) is damaged at offset {offset}: {detail}", log.name(), log.id());
            // No condition: the storage raises one for each failed read.
            context.broker().notices().failed("reading records for a client", &why);
        }
        let bounds = if let ReadError::OutOfRange { bounds, .. } = error { Some(*bounds) } else { None };
        Self::failed(errors::read(error), bounds)
    }

    /// Drops the records, but keeps their size.
    pub(super) fn drop_records(&mut self) {
        self.parts = Vec::new();
    }

    pub(super) fn is_dropped(&self) -> bool {
        self.bytes > 0 && self.parts.is_empty() && !self.to_convert
    }

    /// The summary for the fetch session.
    pub(super) fn summary(&self) -> PartitionSummary {
        PartitionSummary {
            high_watermark: self.bounds.map_or(-1, |bounds| bounds.high_watermark.0),
            log_start: self.bounds.map_or(-1, |bounds| bounds.log_start.0),
            records: self.bytes > 0,
            exception: self.error != ErrorCode::NONE || self.diverging.is_some() || self.preferred.is_some(),
        }
    }

    fn data(&mut self, call: Call, index: i32, externals: &mut Vec<Vec<Part>>) -> PartitionData {
        let summary = self.summary();
        let id = u32::try_from(externals.len()).unwrap_or(u32::MAX);
        let records = Records::External { id, len: u32::try_from(self.bytes).unwrap_or(u32::MAX) };
        externals.push(mem::take(&mut self.parts));
        let aborted = |(first, id): (Offset, ProducerId)| AbortedTransaction {
            producer_id: id.0,
            first_offset: first.0,
            ..AbortedTransaction::default()
        };
        let diverging = |end: EpochEnd| EpochEndOffset {
            epoch: end.epoch.0,
            end_offset: end.end_offset.0,
            ..EpochEndOffset::default()
        };
        let transactions = self.aborted.take().map(|list| list.transactions);
        PartitionData {
            partition_index: index,
            error_code: storage_error_known_from(STORAGE_ERROR_FROM, call, self.error),
            high_watermark: summary.high_watermark,
            last_stable_offset: self.bounds.map_or(-1, |bounds| bounds.last_stable.0),
            log_start_offset: summary.log_start,
            diverging_epoch: self.diverging.map(diverging).unwrap_or_default(),
            preferred_read_replica: self.preferred.unwrap_or(-1),
            aborted_transactions: transactions.map(|all| all.into_iter().map(aborted).collect()),
            records,
            ..PartitionData::default()
        }
    }
}

pub(super) async fn encode(
    context: &Context,
    call: Call,
    session_id: i32,
    mut slots: Vec<Slot<'_>>,
) -> Result<Frame, EncodeError> {
    let mut responses = Vec::new();
    let mut externals = Vec::new();
    let mut count = 0;
    for of_topic in slots.chunk_by_mut(|one, next| one.wanted.topic == next.wanted.topic) {
        let (name, id) = of_topic[0].wanted.topic.name_and_id();
        let topic_id = id.unwrap_or_default();
        let mut partitions = Vec::with_capacity(of_topic.len());
        for Slot { wanted, result, .. } in of_topic {
            if result.error != ErrorCode::NONE {
                metrics::topic_error(&name, topic_id, result.error, |it| &it.fetches);
            }
            partitions.push(result.data(call, wanted.from.partition, &mut externals));
            count += 1;
            context.pause_after(count).await;
        }
        responses.push(FetchableTopicResponse { topic: name, topic_id, partitions, ..Default::default() });
    }
    let response = FetchResponse { session_id, responses, ..FetchResponse::default() };
    frame_with(call.correlation_id, call.version, &response, externals)
}
