//! Produce (0), versions 0 to 13: appends one record batch per partition. Requests in versions 0 to 2 contain
//! messages of formats 0 and 1, which are converted first, like batches whose topic has another codec. Batches
//! may be compressed with zstd from version 7 on. Topics are identified by id from version 13 on.
//!
//! The response is sent when all batches are durable. With acks=0 there is no response, so an error closes
//! the connection.
//!
//! The path of a batch: `handle`, `start_all`, `Producing::start`, and then the engine's
//! [`records`](ottla_engine::records). `answer` waits for its result.

mod copy;
mod parts;
mod reach;
mod report;
mod transaction;

use std::{iter, sync::Arc, vec};

use bytes::Bytes;
use ottla_engine::{
    RefusedFor, Topic, Topics, WriteError,
    records::Origin,
    rules::{Operation, ResourceKind},
    transactions::TransactionLock,
};
use ottla_protocol::{
    ApiKey, EncodeError, ErrorCode, KEEP_OFFSETS, Records, Str, Uuid,
    messages::produce::{
        BatchIndexAndErrorMessage, PartitionProduceData, PartitionProduceResponse, ProduceRequest,
        ProduceResponse, TopicProduceData, TopicProduceResponse,
    },
};
use ottla_records::{
    BatchError, BatchHeader, Compression, RecordBatch, RecordFault, convert::ConvertError, invalid_records,
};
use ottla_storage::{AppendError, Appended, Ticket};

pub(crate) use self::parts::Parts;
use self::report::Offered;
use super::storage_error_known_from;
use crate::{
    context::{Call, Context, lacks_partitions, permitted_topic},
    errors, metrics,
    permissions::DENIED,
    reply::{Frame, Reply, RequestError, frame},
};

/// The first version whose clients write record batches.
pub(crate) const BATCHES_FROM: i16 = 3;
/// The first version that identifies topics by id.
pub(crate) const BY_ID_FROM: i16 = 13;
/// The first version whose clients know KAFKA_STORAGE_ERROR.
const STORAGE_ERROR_FROM: i16 = 4;
/// The first version whose clients know zstd (KIP-110).
const ZSTD_FROM: i16 = 7;

/// The maximum number of invalid records that a response lists, over all partitions. Each takes far more
/// space there than in the request. Records that are not listed fail too, with their batch.
const NAMED_RECORDS_MAX: usize = 1000;

/// The state of a partition's batch: started or refused.
type Outcome = Result<Ticket, Refusal>;

/// Why a batch was refused.
#[derive(Clone)]
struct Refusal {
    code: ErrorCode,
    reason: Option<RefusedFor>,
    why: String,
    /// The invalid records, by their index in the batch.
    records: Vec<(u32, String)>,
}

impl Refusal {
    fn new(code: ErrorCode, why: impl Into<String>) -> Self {
        Self { code, reason: report::reason_of(code), why: why.into(), records: Vec::new() }
    }
}

/// A topic whose batches were started. It does not keep the request's memory alive.
struct Started {
    name: Str,
    topic_id: Uuid,
    outcomes: Vec<(Offered, Outcome)>,
}

pub(crate) fn handle(context: &Context, call: Call, request: ProduceRequest) -> Result<Reply, RequestError> {
    if !context.broker().controller().may_lack_topics(|topics| has_unknown(topics, call, &request)) {
        return handle_known(context, call, request);
    }
    let context = context.clone();
    Ok(Reply::First(Box::pin(async move {
        context.broker().controller().look_for_topics(|topics| has_unknown(topics, call, &request)).await;
        match handle_known(&context, call, request)? {
            Reply::First(reply) => reply.await,
            reply => Ok(reply),
        }
    })))
}

/// Whether the request has a partition that these topics lack.
fn has_unknown(topics: &Topics, call: Call, request: &ProduceRequest) -> bool {
    let is_unknown = |data: &TopicProduceData| {
        let id = (call.version >= BY_ID_FROM).then_some(data.topic_id);
        lacks_partitions(topics, &data.name, id, data.partition_data.iter().map(|it| it.index))
    };
    request.topic_data.iter().any(is_unknown)
}

fn handle_known(context: &Context, call: Call, request: ProduceRequest) -> Result<Reply, RequestError> {
    if request.unknown_tagged_fields.get(KEEP_OFFSETS).is_some() {
        return copy::handle(context, call, &request);
    }
    let Some(sender) = transaction::first_sender(&request) else {
        let batch_bytes = context.broker().capabilities().has_slow_appends.then(|| largest_batch(&request));
        return Ok(count_in_window(context, batch_bytes, start_all(context, call, request, Ok(None))?));
    };
    let context = context.clone();
    Ok(Reply::First(Box::pin(async move {
        let lock = transaction::lock(&context, call, &request, sender).await?;
        start_all(&context, call, request, lock)
    })))
}

fn largest_batch(request: &ProduceRequest) -> usize {
    let length = |partition: &PartitionProduceData| match &partition.records {
        Records::Bytes(records) => records.len(),
        _ => 0,
    };
    request.topic_data.iter().flat_map(|topic| &topic.partition_data).map(length).max().unwrap_or(0)
}

/// Counts a request until it is answered. `batch_bytes` is the length of its largest batch, or `None` if it is not counted.
fn count_in_window(context: &Context, batch_bytes: Option<usize>, reply: Reply) -> Reply {
    match (batch_bytes, reply) {
        (Some(bytes), Reply::Detached(answer)) => {
            let connection = Arc::clone(&context.session.connection);
            connection.usage.window.begin(bytes);
            Reply::Detached(Box::pin(async move {
                let frame = answer.await;
                connection.usage.window.end();
                frame
            }))
        }
        (_, reply) => reply,
    }
}

/// Starts to append all batches.
fn start_all(
    context: &Context,
    call: Call,
    request: ProduceRequest,
    lock: Result<Option<TransactionLock>, Refusal>,
) -> Result<Reply, RequestError> {
    let topics = context.broker().topics();
    let mut producing =
        Producing { call, acks: request.acks, lock, to_name: NAMED_RECORDS_MAX, unread: None };
    let mut started = Vec::with_capacity(request.topic_data.len());
    let mut rest = request.topic_data.into_iter();
    while let Some(data) = rest.as_slice().first() {
        let topic = (call.version >= BATCHES_FROM).then(|| find(context, &topics, call, data));
        let start = |partition: &PartitionProduceData| {
            Some((Offered::of(partition), producing.start(context, topic?, partition)?))
        };
        let mut outcomes = Vec::with_capacity(data.partition_data.len());
        outcomes.extend(data.partition_data.iter().map_while(start));
        if outcomes.len() < data.partition_data.len() {
            let context = context.clone();
            return Ok(Reply::First(Box::pin(async move {
                start_rest(&context, &mut producing, &mut started, outcomes, rest).await?;
                reply(&context, call, producing.acks, started)
            })));
        }
        started.push(Started { name: data.name.detached(), topic_id: data.topic_id, outcomes });
        rest.next();
    }
    reply(context, call, producing.acks, started)
}

/// Finds a topic that the client may write to.
fn find<'a>(
    context: &Context,
    topics: &'a Topics,
    call: Call,
    data: &TopicProduceData,
) -> Result<&'a Arc<Topic>, ErrorCode> {
    let id = (call.version >= BY_ID_FROM).then_some(data.topic_id);
    permitted_topic(topics, &data.name, id, |name| context.check(Operation::Write, ResourceKind::Topic, name))
}

/// Appends the `rest` of a request, which may need workers. It prepares one partition at a time, and the connection's later
/// requests wait. `outcomes` belong to the first partitions of `rest`, which have started already.
async fn start_rest(
    context: &Context,
    producing: &mut Producing,
    started: &mut Vec<Started>,
    mut outcomes: Vec<(Offered, Outcome)>,
    rest: vec::IntoIter<TopicProduceData>,
) -> Result<(), RequestError> {
    let call = producing.call;
    for mut data in rest {
        let topic = find(context, &context.broker().topics(), call, &data).cloned();
        let topic = topic.as_ref().map_err(|code| *code);
        let is_denied = matches!(topic, Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
        outcomes.reserve_exact(data.partition_data.len() - outcomes.len());
        for partition in &mut data.partition_data[outcomes.len()..] {
            let offered = Offered::of(partition);
            let is_empty = matches!(&partition.records, Records::Bytes(messages) if messages.is_empty());
            // Kafka treats a partition without messages as a success.
            let outcome = if call.version < BATCHES_FROM && is_empty && !is_denied {
                Ok(Ticket::nothing_appended())
            } else {
                let outcome = producing.prepare_and_start(context, topic, partition).await;
                outcome
                    .inspect_err(|why| report::resend(context, &data.name, data.topic_id, offered, why))?
                    .inspect_err(|_| producing.note_refused(context, topic, partition))
            };
            partition.records = Records::default();
            outcomes.push((offered, outcome));
        }
        let outcomes = std::mem::take(&mut outcomes);
        started.push(Started { name: data.name.detached(), topic_id: data.topic_id, outcomes });
    }
    Ok(())
}

/// The values that all partitions of a request share.
struct Producing {
    call: Call,
    acks: i16,
    /// If the request has transactional batches: the lock of their transactional id.
    lock: Result<Option<TransactionLock>, Refusal>,
    /// How many more invalid records the response may list.
    to_name: usize,
    /// The size of a batch that is too large. Only its header was read.
    unread: Option<usize>,
}

impl Producing {
    /// Starts to append the batch of a partition. `None` if it needs a worker.
    fn start(
        &mut self,
        context: &Context,
        topic: Result<&Arc<Topic>, ErrorCode>,
        partition: &PartitionProduceData,
    ) -> Option<Outcome> {
        let outcome = match self.check(context, topic, partition) {
            Ok((topic, batch)) => {
                let reach = reach::of_batch(context, self.call, self.acks, topic, partition.index, batch);
                let appended = match context.broker().writer().try_prepare(
                    topic,
                    partition.index,
                    batch,
                    Origin::Producer,
                ) {
                    Ok(prepared) => context.broker_handle.appender().append(prepared, self.lock(), reach),
                    Err(WriteError::NeedsWorker) => return None,
                    Err(error) => Err(error),
                };
                appended.map_err(|error| self.refuse(context, topic, partition.index, batch, error))
            }
            Err(refusal) => Err(refusal),
        };
        Some(outcome.inspect_err(|_| self.note_refused(context, topic, partition)))
    }

    /// Tells the engine that the batch of a partition was refused.
    fn note_refused(
        &mut self,
        context: &Context,
        topic: Result<&Arc<Topic>, ErrorCode>,
        partition: &PartitionProduceData,
    ) {
        if let (Ok(topic), Records::Bytes(records)) = (topic, &partition.records) {
            context.broker_handle.appender().note_refused(topic, partition.index, records, self.lock());
        }
    }

    fn lock(&mut self) -> Option<&mut TransactionLock> {
        self.lock.as_mut().ok()?.as_mut()
    }

    /// Like [`start`](Self::start), but it can wait for a worker. An error closes the connection.
    async fn prepare_and_start(
        &mut self,
        context: &Context,
        topic: Result<&Arc<Topic>, ErrorCode>,
        partition: &PartitionProduceData,
    ) -> Result<Outcome, RequestError> {
        let (topic, records) = match self.check(context, topic, partition) {
            Ok(checked) => checked,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let origin = if self.call.version < BATCHES_FROM { Origin::OldProducer } else { Origin::Producer };
        let batch = match context.broker().writer().prepare(topic, partition.index, records, origin).await {
            Ok(batch) => batch,
            // The later batches of an idempotent producer must not overtake this one.
            Err(WriteError::CannotValidate(why))
                if BatchHeader::parse(records).is_ok_and(|it| it.has_producer_id()) =>
            {
                return Err(RequestError::Resend(why));
            }
            Err(error) => return Ok(Err(self.refuse(context, topic, partition.index, records, error))),
        };
        let appender = context.broker_handle.appender();
        // The connection has waited only for the size of the records as they arrived.
        if batch.size() > records.len() {
            appender.ready(batch.size()).await;
        }
        let reach = reach::of_batch(context, self.call, self.acks, topic, partition.index, records);
        let appended = appender.append(batch, self.lock(), reach);
        Ok(appended.map_err(|error| self.refuse(context, topic, partition.index, records, error)))
    }

    /// Checks what does not depend on the records themselves.
    fn check<'a>(
        &self,
        context: &Context,
        topic: Result<&'a Arc<Topic>, ErrorCode>,
        partition: &'a PartitionProduceData,
    ) -> Result<(&'a Arc<Topic>, &'a Bytes), Refusal> {
        let Self { call, acks, .. } = *self;
        self.lock.as_ref().map_err(Refusal::clone)?;
        let topic = topic.map_err(|code| match code {
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => Refusal::new(code, DENIED),
            _ => Refusal::new(code, "there is no such topic"),
        })?;
        if !(-1..=1).contains(&acks) {
            let why = format!("acks is {acks}, but must be 0, 1 or -1 (all)");
            return Err(Refusal::new(ErrorCode::INVALID_REQUIRED_ACKS, why));
        }
        let Records::Bytes(records) = &partition.records else {
            return Err(Refusal::new(ErrorCode::INVALID_RECORD, "the partition has no records"));
        };
        if let Some(bytes) = self.unread {
            return Err(parts::too_large(context, topic, bytes));
        }
        check_offered(call, records)?;
        if context.broker().time().wants_evidence() {
            note_remote_time(context, records);
        }
        Ok((topic, records))
    }

    #[cold]
    fn refuse(
        &mut self,
        context: &Context,
        topic: &Topic,
        partition: i32,
        batch: &Bytes,
        error: WriteError,
    ) -> Refusal {
        let refusal = match error {
            WriteError::Transaction(refused) => transaction::refusal(self.call, refused.into()),
            WriteError::Batch(BatchError::Record { index, fault }) => {
                let batch = RecordBatch::parse(batch.clone()).ok();
                let limits = context.broker().writer().limits(topic);
                let all = || {
                    let others = batch.iter().flat_map(|batch| invalid_records(batch, &limits));
                    iter::once((index, fault)).chain(others.filter(move |(other, _)| *other > index))
                };
                invalid(all, self.to_name)
            }
            WriteError::Convert(ref error) if let ConvertError::Records(faults) = &**error => {
                invalid(|| faults.iter().copied(), self.to_name)
            }
            WriteError::InvalidRecords(ref records) if let Some((index, why)) = records.first() => {
                let why = format!("record {index} of a batch for partition {partition}: {why}");
                let connection = &context.session.connection;
                let client = connection.names.lock().client_id.clone().unwrap_or_default();
                // The condition leaves out the part of the reason that quotes the record.
                context.broker().notices().of_client("a record's schema", &client, connection.peer, &why);
                let records = records.iter().take(self.to_name).cloned().collect();
                Refusal { code: ErrorCode::INVALID_RECORD, reason: Some(RefusedFor::Schema), why, records }
            }
            error => refusal(&error),
        };
        self.to_name -= refusal.records.len();
        refusal
    }
}

fn reply(context: &Context, call: Call, acks: i16, started: Vec<Started>) -> Result<Reply, RequestError> {
    report::refusals(context, acks, &started);
    if acks == 0 {
        return unanswered(started);
    }
    Ok(Reply::Detached(Box::pin(answer(call, started))))
}

/// The code for a topic that does not exist.
fn unknown(call: Call) -> ErrorCode {
    match call.version {
        BY_ID_FROM.. => ErrorCode::UNKNOWN_TOPIC_ID,
        _ => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    }
}

/// Refuses a batch because of its invalid records, and lists up to `to_name` of them. If any of them has an
/// invalid timestamp, that is the error of the whole batch, as in Kafka.
fn invalid<I: Iterator<Item = (u32, RecordFault)>>(all: impl Fn() -> I, to_name: usize) -> Refusal {
    let is_timestamp = |(_, fault): &(u32, RecordFault)| matches!(fault, RecordFault::Timestamp { .. });
    let decisive = all().find(is_timestamp).or_else(|| all().next());
    let refusal = decisive.map(|(index, fault)| refusal(&BatchError::Record { index, fault }.into()));
    let refusal = refusal.unwrap_or_else(|| Refusal::new(ErrorCode::INVALID_RECORD, "a record is invalid"));
    Refusal {
        records: all().take(to_name).map(|(index, fault)| (index, fault.to_string())).collect(),
        ..refusal
    }
}

fn refusal(error: &WriteError) -> Refusal {
    Refusal::new(errors::produce(error), error.to_string())
}

/// A producer on another machine has another clock.
#[cold]
fn note_remote_time(context: &Context, batch: &[u8]) {
    let peer = context.peer.ip();
    let local = context.local.ip();
    let is_local =
        peer == local || peer.to_canonical().is_loopback() || context.session.is_from_host(peer, local);
    if !is_local && let Ok(header) = BatchHeader::parse(batch) {
        context.broker().time().note_remote(header.max_timestamp);
    }
}

/// Rejects batches that this version of the request does not allow.
/// Malformed batches are detected later.
fn check_offered(call: Call, bytes: &Bytes) -> Result<(), Refusal> {
    let Ok(header) = BatchHeader::parse(bytes) else { return Ok(()) };

    if call.version < ZSTD_FROM && matches!(header.compression(), Ok(Compression::Zstd)) {
        let why = format!("zstd needs version {ZSTD_FROM} of the request: update the client");
        return Err(Refusal::new(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE, why));
    }
    Ok(())
}

/// The reply for acks=0: nothing, or an error that closes the connection.
fn unanswered(started: Vec<Started>) -> Result<Reply, RequestError> {
    let mut reply = Ok(Reply::Nothing);
    for Started { name, topic_id, outcomes } in started {
        for (offered, outcome) in outcomes {
            let Refusal { code, why, .. } = match outcome.map(Ticket::now) {
                Err(refusal) => refusal,
                // Otherwise the client would never look for the new leader.
                Ok(Some(Err(error @ (AppendError::NotLeader | AppendError::Moved)))) => {
                    Refusal::new(errors::append(&error), error.to_string())
                }
                Ok(Some(Err(error))) => {
                    report::failure(&name, topic_id, offered, &error);
                    continue;
                }
                Ok(_) => continue,
            };
            if reply.is_ok() {
                metrics::errors(ApiKey::PRODUCE, &[(code, 1)]);
                metrics::topic_error(&name, topic_id, code, |it| &it.produces);
                reply = Err(RequestError::Unanswered(format!("partition {}: {code}: {why}", offered.index)));
            }
        }
    }
    reply
}

async fn answer(call: Call, started: Vec<Started>) -> Result<Frame, EncodeError> {
    let mut responses = Vec::with_capacity(started.len());
    for Started { name, topic_id, outcomes } in started {
        let mut partition_responses = Vec::with_capacity(outcomes.len());
        for (offered, outcome) in outcomes {
            let response = match outcome {
                Err(refusal) => refused(offered.index, refusal),
                Ok(ticket) => {
                    let answer = ticket.await.inspect_err(|it| report::failure(&name, topic_id, offered, it));
                    appended(call, offered.index, answer)
                }
            };
            if response.error_code != ErrorCode::NONE {
                metrics::topic_error(&name, topic_id, response.error_code, |it| &it.produces);
            }
            partition_responses.push(response);
        }
        responses.push(TopicProduceResponse {
            name,
            topic_id,
            partition_responses,
            ..TopicProduceResponse::default()
        });
    }
    let response = ProduceResponse { responses, ..ProduceResponse::default() };
    frame(call.correlation_id, call.version, &response)
}

fn appended(call: Call, index: i32, answer: Result<Appended, AppendError>) -> PartitionProduceResponse {
    match answer {
        Ok(appended) => PartitionProduceResponse {
            index,
            base_offset: appended.base_offset.0,
            log_append_time_ms: appended.append_time.map_or(-1, |time| time.0),
            log_start_offset: appended.log_start.0,
            ..PartitionProduceResponse::default()
        },
        Err(error) => {
            let code = match &error {
                AppendError::Deleted => unknown(call),
                error => storage_error_known_from(STORAGE_ERROR_FROM, call, errors::append(error)),
            };
            refused(index, Refusal::new(code, error.to_string()))
        }
    }
}

fn refused(index: i32, Refusal { code, why, records, .. }: Refusal) -> PartitionProduceResponse {
    let record_error = |(index, fault): (u32, String)| BatchIndexAndErrorMessage {
        batch_index: i32::try_from(index).unwrap_or(i32::MAX),
        batch_index_error_message: Some(Str::from(fault)),
        ..BatchIndexAndErrorMessage::default()
    };
    PartitionProduceResponse {
        index,
        error_code: code,
        base_offset: -1,
        record_errors: records.into_iter().map(record_error).collect(),
        error_message: Some(why.into()),
        ..PartitionProduceResponse::default()
    }
}
