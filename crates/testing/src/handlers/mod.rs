//! Processing requests: one file per API, headed by its versions.
//!
//! A handler is a function of the state and a request. This file decodes requests, applies faults, and
//! encodes responses.

mod alter_configs;
mod api_versions;
mod classic_group;
mod consumer_group_heartbeat;
mod create_partitions;
mod create_topics;
mod delete_records;
mod delete_topics;
mod describe_cluster;
mod describe_configs;
mod fetch;
mod find_coordinator;
mod incremental_alter_configs;
mod init_producer_id;
mod list_offsets;
mod metadata;
mod offset_commit;
mod offset_fetch;
mod offset_for_leader_epoch;
mod produce;
mod resources;
mod throttle;
mod transaction;

use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::{
    ApiKey, Encoder, ErrorCode, Piece, Request, RequestFrame, Response, Str, encode_response,
};

use self::throttle::Throttled;
use crate::{
    faults::{Action, Asked, Filter, Hit},
    refusal::Refusal,
    state::{ClusterState, SharedCluster},
};

/// The answer that a connection gives to a request.
#[derive(Debug)]
pub(crate) enum Answer {
    /// These bytes.
    Frame(Vec<Bytes>),
    /// These bytes. The connection then reads nothing for this time.
    Throttled(Vec<Bytes>, Duration),
    /// Nothing. The connection stays open.
    Nothing,
    /// Nothing. The connection is closed.
    Close,
}

/// The result of a handler.
#[derive(Debug)]
enum Done<R> {
    Answer(R),
    Nothing,
    Close,
}

/// The header of a request, and the fault that applies to it.
#[derive(Debug)]
struct Call {
    node: i32,
    version: i16,
    correlation_id: i32,
    client_id: Str,
    fault: Option<Fault>,
    /// The pause that the response asks for.
    throttle: Option<Duration>,
}

/// An error to return for everything that matches a filter.
#[derive(Debug)]
struct Fault {
    filter: Filter,
    code: ErrorCode,
    /// Whether to process the request first.
    after: bool,
}

impl Fault {
    fn of(hit: &Hit) -> Option<Self> {
        let (code, after) = match hit.action {
            Action::Fail(code) => (code, false),
            Action::FailAfter(code) => (code, true),
            _ => return None,
        };
        Some(Self { filter: hit.filter.clone(), code, after })
    }

    fn means_topic(&self, topic: &str) -> bool {
        !self.filter.names_partition() && self.filter.means(topic, None)
    }

    fn means_partition(&self, topic: &str, partition: i32) -> bool {
        self.filter.means(topic, Some(partition))
    }
}

impl Call {
    /// The error for the whole request, if there is one.
    fn error(&self) -> Option<ErrorCode> {
        self.fault.as_ref().map(|fault| fault.code)
    }

    /// The error for a whole topic, for requests that only read.
    fn topic_error(&self, topic: &str) -> Option<ErrorCode> {
        self.fault.as_ref().filter(|fault| fault.means_topic(topic)).map(|fault| fault.code)
    }

    /// The same for a partition.
    fn partition_error(&self, topic: &str, partition: i32) -> Option<ErrorCode> {
        self.fault.as_ref().filter(|fault| fault.means_partition(topic, partition)).map(|fault| fault.code)
    }

    /// Processes the part of a request for a topic. A fault may make it fail before or after the processing.
    fn on_topic<T, E: From<Refusal>>(&self, topic: &str, act: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        meet(self.fault.as_ref().filter(|fault| fault.means_topic(topic)), act)
    }

    /// Processes the part of a request for a broker or a group, like `on_topic`.
    fn on_broker<T, E: From<Refusal>>(&self, act: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        meet(self.fault.as_ref().filter(|fault| !fault.filter.names_topics()), act)
    }

    /// The same for a partition.
    fn on_partition<T, E: From<Refusal>>(
        &self,
        topic: &str,
        partition: i32,
        act: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        meet(self.fault.as_ref().filter(|fault| fault.means_partition(topic, partition)), act)
    }
}

fn meet<T, E: From<Refusal>>(fault: Option<&Fault>, act: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    let Some(fault) = fault else { return act() };
    if fault.after {
        act()?;
    }
    Err(Refusal::new(fault.code, "this error was requested by the test").into())
}

/// Processes a frame, which is given without its length field.
pub(crate) async fn answer(shared: &SharedCluster, node: i32, frame: Bytes) -> Answer {
    let Ok(frame) = RequestFrame::decode(&frame) else { return Answer::Close };
    let api = frame.header.api_key;
    let version = frame.header.api_version;
    let Some(kafka) = shared.state.lock().node(node).map(|node| node.version) else { return Answer::Close };
    if !kafka.served(api).is_some_and(|served| served.contains(&version)) {
        return match api {
            // Clients start with this API, and may be newer than the broker.
            ApiKey::API_VERSIONS => encode(frame.header.correlation_id, 0, &api_versions::refuse(kafka)),
            _ => Answer::Close,
        };
    }
    match api {
        ApiKey::PRODUCE => produce::serve(shared, node, frame).await,
        ApiKey::FETCH => fetch::serve(shared, node, frame).await,
        ApiKey::LIST_OFFSETS => serve(shared, node, frame, list_offsets::asked, list_offsets::handle).await,
        ApiKey::METADATA => serve(shared, node, frame, metadata::asked, metadata::handle).await,
        ApiKey::API_VERSIONS => serve(shared, node, frame, nothing, api_versions::handle).await,
        ApiKey::CREATE_TOPICS => {
            serve(shared, node, frame, create_topics::asked, create_topics::handle).await
        }
        ApiKey::DELETE_TOPICS => {
            serve(shared, node, frame, delete_topics::asked, delete_topics::handle).await
        }
        ApiKey::DELETE_RECORDS => {
            serve(shared, node, frame, delete_records::asked, delete_records::handle).await
        }
        ApiKey::INIT_PRODUCER_ID => serve(shared, node, frame, nothing, init_producer_id::handle).await,
        ApiKey::OFFSET_FOR_LEADER_EPOCH => {
            serve(shared, node, frame, offset_for_leader_epoch::asked, offset_for_leader_epoch::handle).await
        }
        ApiKey::DESCRIBE_CONFIGS => {
            serve(shared, node, frame, describe_configs::asked, describe_configs::handle).await
        }
        ApiKey::ALTER_CONFIGS => {
            serve(shared, node, frame, alter_configs::asked, alter_configs::handle).await
        }
        ApiKey::CREATE_PARTITIONS => {
            serve(shared, node, frame, create_partitions::asked, create_partitions::handle).await
        }
        ApiKey::INCREMENTAL_ALTER_CONFIGS => {
            serve(shared, node, frame, incremental_alter_configs::asked, incremental_alter_configs::handle)
                .await
        }
        ApiKey::DESCRIBE_CLUSTER => serve(shared, node, frame, nothing, describe_cluster::handle).await,
        ApiKey::OFFSET_COMMIT => {
            serve(shared, node, frame, offset_commit::asked, offset_commit::handle).await
        }
        ApiKey::OFFSET_FETCH => serve(shared, node, frame, offset_fetch::asked, offset_fetch::handle).await,
        ApiKey::FIND_COORDINATOR => serve(shared, node, frame, nothing, find_coordinator::handle).await,
        ApiKey::JOIN_GROUP => classic_group::join(shared, node, frame).await,
        ApiKey::HEARTBEAT => serve(shared, node, frame, nothing, classic_group::heartbeat).await,
        ApiKey::LEAVE_GROUP => serve(shared, node, frame, nothing, classic_group::leave).await,
        ApiKey::SYNC_GROUP => classic_group::sync(shared, node, frame).await,
        ApiKey::CONSUMER_GROUP_HEARTBEAT => {
            serve(shared, node, frame, nothing, consumer_group_heartbeat::handle).await
        }
        ApiKey::ADD_PARTITIONS_TO_TXN => {
            serve(shared, node, frame, nothing, transaction::add_partitions).await
        }
        ApiKey::ADD_OFFSETS_TO_TXN => serve(shared, node, frame, nothing, transaction::add_offsets).await,
        ApiKey::END_TXN => serve(shared, node, frame, nothing, transaction::end).await,
        ApiKey::TXN_OFFSET_COMMIT => serve(shared, node, frame, nothing, transaction::commit_offsets).await,
        // No simulated version has other APIs.
        _ => Answer::Close,
    }
}

/// The partitions that a request names.
fn partitions<'a, P: Iterator<Item = i32>>(topics: impl Iterator<Item = (&'a str, P)>) -> Vec<Asked> {
    let asked = topics.flat_map(|(topic, partitions)| {
        partitions.map(move |partition| Asked { topic: topic.to_owned(), partition: Some(partition) })
    });
    asked.collect()
}

fn code(result: Result<(), ErrorCode>) -> ErrorCode {
    result.err().unwrap_or(ErrorCode::NONE)
}

/// For APIs whose requests name no topics.
fn nothing<R>(_: &R, _: &ClusterState) -> Vec<Asked> {
    Vec::new()
}

async fn serve<R: Request<Response: Throttled>>(
    shared: &SharedCluster,
    node: i32,
    frame: RequestFrame,
    asked: fn(&R, &ClusterState) -> Vec<Asked>,
    handle: fn(&mut ClusterState, &Call, R) -> Done<R::Response>,
) -> Answer {
    let (hit, answer) = {
        let Ok(request) = frame.request::<R>() else { return Answer::Close };
        let mut state = shared.state.lock();
        let (call, hit) = admit(&mut state, node, &frame, |state| asked(&request, state));
        let answer = unserved(&hit).unwrap_or_else(|| finish(&call, handle(&mut state, &call, request)));
        (hit, answer)
    };
    shared.notify();
    after(hit, answer).await
}

/// Counts a request, and finds the fault that applies to it.
fn admit(
    state: &mut ClusterState,
    node: i32,
    frame: &RequestFrame,
    asked: impl FnOnce(&ClusterState) -> Vec<Asked>,
) -> (Call, Option<Hit>) {
    let api = frame.header.api_key;
    if let Some(node) = state.node_mut(node) {
        *node.counts.requests.entry(api).or_default() += 1;
    }
    let asked = if state.hooks.is_empty() { Vec::new() } else { asked(state) };
    let hit = state.hooks.hit(api, node, &asked);
    let fault = hit.as_ref().and_then(Fault::of);
    let version = frame.header.api_version;
    let correlation_id = frame.header.correlation_id;
    let client_id = frame.header.client_id.clone().unwrap_or_default();
    let throttle = hit.as_ref().and_then(|hit| match hit.action {
        Action::Throttle(time) => Some(time),
        _ => None,
    });
    (Call { node, version, correlation_id, client_id, fault, throttle }, hit)
}

/// Returns the answer if a fault keeps the request from its handler.
fn unserved(hit: &Option<Hit>) -> Option<Answer> {
    match hit.as_ref()?.action {
        Action::LoseRequest => Some(Answer::Close),
        Action::Ignore => Some(Answer::Nothing),
        _ => None,
    }
}

fn finish<R: Throttled>(call: &Call, done: Done<R>) -> Answer {
    match done {
        Done::Answer(mut response) => {
            if let Some(time) = call.throttle {
                response.set_throttle_time_ms(time.as_millis().try_into().unwrap_or(i32::MAX));
            }
            encode(call.correlation_id, call.version, &response)
        }
        Done::Nothing => Answer::Nothing,
        Done::Close => Answer::Close,
    }
}

fn encode<R: Response>(correlation_id: i32, version: i16, response: &R) -> Answer {
    let mut out = Encoder::new();
    // If the version cannot express the response, close the connection. To the client, this looks like a
    // failed broker.
    if encode_response(&mut out, correlation_id, version, response).is_err() {
        return Answer::Close;
    }
    let bytes = out.finish().map(|piece| match piece {
        Piece::Bytes(bytes) => bytes,
        Piece::External { .. } => unreachable!("handlers include the records in their responses"),
    });
    Answer::Frame(bytes.collect())
}

/// Applies a fault to the response.
async fn after(hit: Option<Hit>, answer: Answer) -> Answer {
    let Some(hit) = hit else { return answer };
    match hit.action {
        Action::LoseAnswer => return Answer::Close,
        Action::Delay(time) => tokio::time::sleep(time).await,
        Action::Hold => hit.released().await,
        Action::Throttle(time) => {
            return match answer {
                Answer::Frame(pieces) => Answer::Throttled(pieces, time),
                Answer::Nothing => Answer::Throttled(Vec::new(), time),
                other => other,
            };
        }
        Action::Fail(_) | Action::FailAfter(_) | Action::LoseRequest | Action::Ignore => {}
    }
    answer
}
