//! OffsetCommit 0 and OffsetFetch 0. These offsets were in ZooKeeper, so clients send the requests to any broker. Now only the
//! group's coordinator has them, and the gateway connects to it for the one request.

use std::{
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use ottla_protocol::{
    ApiKey, ErrorCode, Message, Reader, RequestFrame, decode_response,
    messages::{
        find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse},
        offset_commit::OffsetCommitResponse,
        offset_fetch::OffsetFetchResponse,
    },
};
use tokio::time::sleep;

use super::removed::steps;
use crate::{
    cluster::address,
    connection::{Call, Connection},
    error::{Error, Result},
    memory::{Frame, hurry},
    peer::{Head, Peer},
    translation::Allowance,
};

/// These clients do not expect that a group's coordinator is missing, loading or moving, so the gateway asks several times.
const ATTEMPTS: usize = 15;
const BETWEEN_ATTEMPTS: Duration = Duration::from_millis(200);
const FIND_COORDINATOR_VERSION: i16 = 1;

/// The broker that is to answer.
enum Coordinator {
    /// The connection's own broker.
    Own,
    Other(Peer),
    /// The group has no coordinator at the moment.
    Missing,
}

pub(super) async fn serve(connection: &mut Connection, call: Call, head: Head) -> Result {
    let request = connection.request(&call, head).await?;
    let response = hurry(request.pool(), Box::pin(final_response(connection, &call, &request))).await?;
    drop(request);
    connection.client.send(response).await
}

/// Repeats the request until the coordinator serves it, or the attempts are used up.
async fn final_response(connection: &mut Connection, call: &Call, request: &Frame) -> Result<Frame> {
    let mut attempts_left = ATTEMPTS;
    loop {
        attempts_left -= 1;
        let coordinator = find(connection, call, request).await?;
        if attempts_left == 0 || !matches!(coordinator, Coordinator::Missing) {
            let own = match coordinator {
                Coordinator::Other(other) => Some(mem::replace(&mut connection.broker, other)),
                Coordinator::Own | Coordinator::Missing => None,
            };
            let (response, is_temporary) = exchange(connection, call, request).await?;
            if let Some(own) = own {
                connection.broker = own;
            }
            if attempts_left == 0 || !is_temporary {
                return Ok(response);
            }
        }
        sleep(BETWEEN_ATTEMPTS).await;
    }
}

/// Looks the coordinator up, and connects to it.
async fn find(connection: &mut Connection, call: &Call, request: &Frame) -> Result<Coordinator> {
    // The gateway cannot repeat a client's login.
    if connection.has_login {
        return Ok(Coordinator::Own);
    }
    let header = call.clone();
    let request = request.clone();
    let question = move |allowance: &mut Allowance| {
        // Both requests start with the group, which is all that FindCoordinator 0 consists of.
        let body = RequestFrame::decode(&request.content())?.body;
        let question = FindCoordinatorRequest::decode(&mut Reader::new(&body), 0)?;
        allowance.for_broker(&header, FIND_COORDINATOR_VERSION, &question)
    };
    connection.ask(0, Arc::new(question)).await?;
    let (_, found): (_, FindCoordinatorResponse) =
        decode_response(&connection.response(call).await?.content(), FIND_COORDINATOR_VERSION)?;
    let address = address(&found.host, found.port);
    if found.error_code.is_none() && address != connection.broker_address {
        return connection.shared.cluster.connect(&address).await.map(Coordinator::Other);
    }
    Ok(if found.error_code.is_retriable() { Coordinator::Missing } else { Coordinator::Own })
}

/// Sends the request to the broker. Returns the response for the client, and whether another attempt may get a better one.
async fn exchange(connection: &mut Connection, call: &Call, request: &Frame) -> Result<(Frame, bool)> {
    let (version, up, down) =
        steps(call.api_key).ok_or(Error::Unsupported(call.api_key, call.api_version))?;
    let header = call.clone();
    let frame = request.clone();
    connection
        .ask(request.bytes().len(), Arc::new(move |allowance| up(allowance, &header, &frame, version)))
        .await?;
    let response = connection.response(call).await?;
    let size = response.bytes().len();
    let can_move_on = !connection.has_login;
    let is_temporary = move |code| match code {
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS | ErrorCode::COORDINATOR_NOT_AVAILABLE => true,
        ErrorCode::NOT_COORDINATOR => can_move_on,
        _ => false,
    };
    let found = Arc::new(AtomicBool::new(false));
    let header = call.clone();
    let noted = found.clone();
    let translation = move |allowance: &mut Allowance| {
        let has_temporary = if header.api_key == ApiKey::OFFSET_COMMIT {
            let topics = allowance.response::<OffsetCommitResponse>(&response, version)?.topics;
            topics.iter().flat_map(|topic| &topic.partitions).any(|it| is_temporary(it.error_code))
        } else {
            let topics = allowance.response::<OffsetFetchResponse>(&response, version)?.topics;
            topics.iter().flat_map(|topic| &topic.partitions).any(|it| is_temporary(it.error_code))
        };
        noted.store(has_temporary, Relaxed);
        down(allowance, &header, &response, version)
    };
    let translated = connection.shared.translator.run(size, Arc::new(translation)).await?;
    Ok((translated, found.load(Relaxed)))
}
