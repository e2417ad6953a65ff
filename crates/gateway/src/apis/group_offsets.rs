//! OffsetCommit 0 and OffsetFetch 0. These offsets were in ZooKeeper, so clients send the requests to any broker. Now only the
//! group's coordinator has them, and the gateway connects to it for the one request.

use std::{mem, sync::Arc, time::Duration};

use ottla_protocol::{
    Message, Reader, RequestFrame, decode_response,
    messages::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse},
};
use tokio::time::sleep;

use super::removed::translate;
use crate::{
    cluster::address,
    connection::{Call, Connection},
    error::Result,
    memory::{Frame, hurry},
    peer::{Head, Peer},
    translation::Room,
};

/// These clients do not expect that a group has no coordinator for a moment, so the gateway asks several times.
const ATTEMPTS: usize = 15;
const BETWEEN_ATTEMPTS: Duration = Duration::from_millis(200);
const FIND_COORDINATOR_VERSION: i16 = 1;

pub(super) async fn serve(connection: &mut Connection, call: Call, head: Head) -> Result {
    let request = connection.request(&call, head).await?;
    let coordinator = hurry(request.pool(), Box::pin(other_coordinator(connection, &call, &request))).await?;
    let own = coordinator.map(|coordinator| mem::replace(&mut connection.broker, coordinator));
    translate(connection, call, request).await?;
    if let Some(own) = own {
        connection.broker = own;
    }
    Ok(())
}

/// Connects to the coordinator. `None` if the connection's own broker is to answer.
async fn other_coordinator(
    connection: &mut Connection,
    call: &Call,
    request: &Frame,
) -> Result<Option<Peer>> {
    // The gateway cannot repeat a client's login.
    if connection.has_login {
        return Ok(None);
    }
    for _ in 0..ATTEMPTS {
        let (header, request) = (call.clone(), request.clone());
        let question = move |room: &mut Room| {
            // Both requests start with the group, which is all that FindCoordinator 0 consists of.
            let body = RequestFrame::decode(&request.content())?.body;
            let question = FindCoordinatorRequest::decode(&mut Reader::new(&body), 0)?;
            room.for_broker(&header, FIND_COORDINATOR_VERSION, &question)
        };
        connection.ask(0, Arc::new(question)).await?;
        let (_, found): (_, FindCoordinatorResponse) =
            decode_response(&connection.response(call).await?.content(), FIND_COORDINATOR_VERSION)?;
        let address = address(&found.host, found.port);
        if found.error_code.is_none() && address != connection.broker_address {
            return connection.shared.cluster.connect(&address).await.map(Some);
        }
        if !found.error_code.is_retriable() {
            break;
        }
        sleep(BETWEEN_ATTEMPTS).await;
    }
    Ok(None)
}
