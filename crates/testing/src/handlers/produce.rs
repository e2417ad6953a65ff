//! Produce (0), versions 3 to 13. Appends one record batch per partition. With acks=0 there is no response,
//! and an error closes the connection.
//!
//! Features by version: zstd since 7 (KIP-110), the leader in errors since 10 (KIP-951), and topic ids since
//! 13.

use std::{collections::BTreeSet, time::Duration};

use ottla_protocol::{
    ErrorCode, Records, RequestFrame, Uuid,
    messages::produce::{
        BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceData,
        PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
    },
};
use ottla_records::{BatchError, BatchHeader, Compression, ProducerId, RecordFault};
use tokio::time::{Instant, timeout_at};

use super::{Answer, Call, Done, admit, after, finish, unserved};
use crate::{
    faults::Asked,
    partition_log::AppendError,
    refusal::Refusal,
    settings,
    state::{ClusterState, SharedCluster, append_time, produce_limits},
};

/// The first version that identifies topics by id.
const BY_ID_FROM: i16 = 13;
/// The first version that allows zstd.
const ZSTD_FROM: i16 = 7;
/// The first version with the leader in errors.
const LEADER_FROM: i16 = 10;

pub(super) async fn serve(shared: &SharedCluster, node: i32, frame: RequestFrame) -> Answer {
    let Ok(request) = frame.request::<ProduceRequest>() else { return Answer::Close };
    let mut changes = shared.changes();
    let awaits_replicas = request.acks == -1;
    let deadline = Instant::now() + Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let (call, hit, done) = {
        let mut state = shared.state.lock();
        let (call, hit) = admit(&mut state, node, &frame, |state| asked(&request, state));
        let done = unserved(&hit).map_or_else(|| Ok(handle(&mut state, &call, request)), Err);
        (call, hit, done)
    };
    drop(frame);
    shared.notify();
    let answer = match done {
        Ok(Done::Answer(mut response)) if awaits_replicas => {
            let mut awaited = written(&mut response);
            loop {
                changes.mark_unchanged();
                awaited.retain_mut(|it| it.awaits_replicas(&mut shared.state.lock(), node));
                if awaited.is_empty() || timeout_at(deadline, changes.changed()).await.is_err() {
                    break;
                }
            }
            awaited.into_iter().for_each(|mut it| it.fail(ErrorCode::REQUEST_TIMED_OUT));
            finish(&call, Done::Answer(response))
        }
        Ok(done) => finish(&call, done),
        Err(answer) => answer,
    };
    after(hit, answer).await
}

/// A partition that has appended its batch.
struct Written<'a> {
    topic: &'a str,
    topic_id: Uuid,
    response: &'a mut PartitionProduceResponse,
}

fn written(response: &mut ProduceResponse) -> Vec<Written<'_>> {
    let all = response.responses.iter_mut().flat_map(|it| {
        let topic = &*it.name;
        let topic_id = it.topic_id;
        it.partition_responses.iter_mut().map(move |response| Written { topic, topic_id, response })
    });
    all.filter(|it| it.response.error_code.is_none()).collect()
}

impl Written<'_> {
    /// Whether a replica still lacks the batch. If the node has lost the partition, the write fails.
    fn awaits_replicas(&mut self, state: &mut ClusterState, node: i32) -> bool {
        let topic = name(state, self.topic, self.topic_id).unwrap_or_default();
        let live: Vec<i32> = state.live_nodes().map(|node| node.id).collect();
        let Ok((partition, configs)) = state.led(node, &topic, self.response.index, -1) else {
            self.fail(ErrorCode::NOT_LEADER_OR_FOLLOWER);
            return false;
        };
        let in_sync: Vec<i32> = partition.in_sync().filter(|id| live.contains(id)).collect();
        in_sync.len() < in_sync_min(configs) || in_sync.iter().any(|id| partition.stopped.contains(id))
    }

    fn fail(&mut self, code: ErrorCode) {
        (self.response.error_code, self.response.base_offset) = (code, -1);
    }
}

fn in_sync_min(configs: &settings::Given) -> usize {
    settings::value(configs, settings::MIN_INSYNC_REPLICAS).parse().unwrap_or(1)
}

fn asked(request: &ProduceRequest, state: &ClusterState) -> Vec<Asked> {
    let topics =
        request.topic_data.iter().filter_map(|data| Some((name(state, &data.name, data.topic_id)?, data)));
    let asked = topics.flat_map(|(topic, data)| {
        data.partition_data
            .iter()
            .map(move |data| Asked { topic: topic.clone(), partition: Some(data.index) })
    });
    asked.collect()
}

fn handle(state: &mut ClusterState, call: &Call, request: ProduceRequest) -> Done<ProduceResponse> {
    let mut leaders = BTreeSet::new();
    let mut failed = false;
    let transaction = request.transactional_id.as_deref().unwrap_or("");
    let mut responses = Vec::with_capacity(request.topic_data.len());
    for data in request.topic_data {
        let name = name(state, &data.name, data.topic_id).filter(|name| state.topics.contains_key(name));
        let mut partition_responses = Vec::with_capacity(data.partition_data.len());
        for partition in &data.partition_data {
            let index = partition.index;
            let appended = match &name {
                None => Err(unknown(call).into()),
                Some(name) => call.on_partition(name, index, || {
                    append(state, call, name, request.acks, transaction, partition)
                }),
            };
            failed |= appended.is_err();
            let mut response = appended.unwrap_or_else(|failure| failure.response(index));
            let partition = name.as_ref().and_then(|name| state.partition(name, index));
            if let (true, Some(partition)) =
                (call.version >= LEADER_FROM && not_here(response.error_code), partition)
            {
                let leader_id = partition.leader.unwrap_or(-1);
                let leader_epoch = partition.leader_epoch;
                response.current_leader =
                    LeaderIdAndEpoch { leader_id, leader_epoch, ..LeaderIdAndEpoch::default() };
                leaders.extend(partition.leader);
            }
            partition_responses.push(response);
        }
        let name = data.name;
        let topic_id = data.topic_id;
        responses.push(TopicProduceResponse {
            name,
            topic_id,
            partition_responses,
            ..TopicProduceResponse::default()
        });
    }
    match request.acks {
        0 if failed => Done::Close,
        0 => Done::Nothing,
        _ => {
            let endpoint = |id: i32| {
                let node = state.node(id)?;
                let (host, port) = node.endpoint();
                Some(NodeEndpoint { node_id: id, host, port, ..NodeEndpoint::default() })
            };
            let node_endpoints = leaders.into_iter().filter_map(endpoint).collect();
            Done::Answer(ProduceResponse { responses, node_endpoints, ..ProduceResponse::default() })
        }
    }
}

/// Whether the response names the leader for this error.
pub(super) fn not_here(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::FENCED_LEADER_EPOCH)
}

/// The name of the requested topic, if it is known.
fn name(state: &ClusterState, name: &str, id: Uuid) -> Option<String> {
    // Each version has only one of the two fields.
    if id.is_zero() { Some(name.to_owned()) } else { state.name_of(id).cloned() }
}

fn unknown(call: &Call) -> Refusal {
    let code = match call.version {
        BY_ID_FROM.. => ErrorCode::UNKNOWN_TOPIC_ID,
        _ => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    };
    Refusal::new(code, "there is no such topic")
}

/// The reason why a batch was not appended, and the record that caused it.
struct Failure {
    refusal: Refusal,
    record: Option<(u32, String)>,
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self { refusal, record: None }
    }
}

impl Failure {
    fn response(self, index: i32) -> PartitionProduceResponse {
        let record_error = |(index, why): (u32, String)| BatchIndexAndErrorMessage {
            batch_index: i32::try_from(index).unwrap_or(i32::MAX),
            batch_index_error_message: Some(why.into()),
            ..BatchIndexAndErrorMessage::default()
        };
        PartitionProduceResponse {
            index,
            error_code: self.refusal.code,
            base_offset: -1,
            record_errors: self.record.map(record_error).into_iter().collect(),
            error_message: Some(self.refusal.why.into()),
            ..PartitionProduceResponse::default()
        }
    }
}

fn append(
    state: &mut ClusterState,
    call: &Call,
    topic: &str,
    acks: i16,
    transaction: &str,
    data: &PartitionProduceData,
) -> Result<PartitionProduceResponse, Failure> {
    if !(-1..=1).contains(&acks) {
        let why = format!("acks is {acks}, but must be 0, 1 or -1 (all)");
        return Err(Refusal::new(ErrorCode::INVALID_REQUIRED_ACKS, why).into());
    }
    let writer = check_transaction(state, transaction, topic, data)?;
    let live: Vec<i32> = state.live_nodes().map(|node| node.id).collect();
    let led = state.led(call.node, topic, data.index, -1);
    let (partition, configs) = led.map_err(|code| {
        let why = match code {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => "there is no such partition",
            _ => "this broker is not the leader of the partition",
        };
        Refusal::new(code, why)
    })?;
    let in_sync = partition.in_sync().filter(|id| live.contains(id)).count();
    let wanted = in_sync_min(configs);
    if acks == -1 && in_sync < wanted {
        let why = format!("only {in_sync} replicas are in sync, but min.insync.replicas is {wanted}");
        return Err(Refusal::new(ErrorCode::NOT_ENOUGH_REPLICAS, why).into());
    }
    let Records::Bytes(bytes) = &data.records else {
        return Err(Refusal::new(ErrorCode::INVALID_RECORD, "the partition has no records").into());
    };
    check_offered(call, bytes)?;
    let end = partition.log.end();
    let appended = partition.log.append(
        bytes,
        partition.leader_epoch,
        &produce_limits(configs),
        append_time(configs),
    )?;
    // A duplicate opens no transaction.
    if let Some(writer) = writer.filter(|_| appended.base_offset == end) {
        partition.log.transactions.write(writer, end);
    }
    Ok(PartitionProduceResponse {
        index: data.index,
        base_offset: appended.base_offset,
        log_append_time_ms: appended.append_time.map_or(-1, |time| time.0),
        log_start_offset: partition.log.start(),
        ..PartitionProduceResponse::default()
    })
}

/// Checks that a transactional batch belongs to an open transaction, and returns its producer.
fn check_transaction(
    state: &mut ClusterState,
    id: &str,
    topic: &str,
    data: &PartitionProduceData,
) -> Result<Option<ProducerId>, Refusal> {
    let Records::Bytes(bytes) = &data.records else { return Ok(None) };
    let header = BatchHeader::parse(bytes).ok().filter(BatchHeader::is_transactional);
    let Some((header, partition)) = header.zip(state.partition_id(topic, data.index)) else {
        return Ok(None);
    };
    match state.transaction(id, (header.producer_id.0, header.producer_epoch.0)) {
        Ok(transaction) if transaction.partitions.contains(&partition) => Ok(Some(header.producer_id)),
        Ok(_) => {
            Err(Refusal::new(ErrorCode::INVALID_TXN_STATE, "the partition was not added to the transaction"))
        }
        Err(code) => Err(Refusal::new(code, "the producer does not own the transactional id")),
    }
}

/// Refuses batches that this version of the request does not support. Other checks of
/// the batch follow later.
fn check_offered(call: &Call, bytes: &[u8]) -> Result<(), Refusal> {
    let Ok(header) = BatchHeader::parse(bytes) else { return Ok(()) };
    if call.version < ZSTD_FROM && header.compression() == Ok(Compression::Zstd) {
        let why = format!("zstd requires version {ZSTD_FROM} of the request: update the client");
        return Err(Refusal::new(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE, why));
    }
    Ok(())
}

impl From<AppendError> for Failure {
    fn from(error: AppendError) -> Self {
        let code = match &error {
            AppendError::Batch(error) => batch_error(error),
            AppendError::OutOfOrderSequence { .. } => ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
            AppendError::StaleProducerEpoch { .. } => ErrorCode::INVALID_PRODUCER_EPOCH,
            AppendError::Full(_) => ErrorCode::KAFKA_STORAGE_ERROR,
        };
        let record = match &error {
            AppendError::Batch(BatchError::Record { index, fault }) => Some((*index, fault.to_string())),
            _ => None,
        };
        Self { refusal: Refusal::new(code, error.to_string()), record }
    }
}

fn batch_error(error: &BatchError) -> ErrorCode {
    match error {
        BatchError::BadLength { .. } | BatchError::Crc { .. } => ErrorCode::CORRUPT_MESSAGE,
        BatchError::TooLarge { .. } => ErrorCode::MESSAGE_TOO_LARGE,
        BatchError::AppendTime
        | BatchError::Timestamp { .. }
        | BatchError::Record { fault: RecordFault::Timestamp { .. }, .. } => ErrorCode::INVALID_TIMESTAMP,
        _ => ErrorCode::INVALID_RECORD,
    }
}
