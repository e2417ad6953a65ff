//! Passes a client's login on to the broker. The gateway knows no mechanism, and keeps no credentials of clients.

use ottla_protocol::ApiKey;

use super::starts_without_error;
use crate::{
    connection::{Call, Connection},
    error::{Error, Result},
    memory::hurry,
    peer::Head,
};

/// Serves SaslHandshake or SaslAuthenticate. Returns the start of the next request.
pub(super) async fn serve(connection: &mut Connection, call: &Call, head: Head) -> Result<Head> {
    if connection.shared.cluster.links.logs_in {
        return Err(Error::Protocol("the client tries to log in, but this gateway logs in for its clients"));
    }
    if !(connection.shared.takes_login_from)(connection.client_address) {
        return Err(Error::ClearText);
    }
    connection.has_login = true;
    connection.pass_request(head).await?;
    let response = connection.response(call).await?;
    let tokens_follow =
        (call.api_key, call.api_version) == (ApiKey::SASL_HANDSHAKE, 0) && starts_without_error(&response);
    connection.client.send(response).await?;
    let next = connection.next_head().await?;
    let pool = connection.shared.memory.connections.clone();
    if tokens_follow { hurry(Some(&pool), pass_tokens(connection, next)).await } else { Ok(next) }
}

/// After SaslHandshake 0, both sides send frames without headers, and only the mechanism knows how many.
///
/// Every request starts with a zero byte, the upper half of its API key. Of all tokens, only that of PLAIN does, and it is
/// the first. The first token always gets a reply, but the last one of GSSAPI gets none.
async fn pass_tokens(connection: &mut Connection, first: Head) -> Result<Head> {
    connection.pass_request(first).await?;
    let Connection { client, broker, shared, .. } = connection;
    let mut is_from_broker = true;
    loop {
        let (from, to) =
            if is_from_broker { (&mut *broker, &mut *client) } else { (&mut *client, &mut *broker) };
        let head = from.head().await?;
        if !is_from_broker && head.content().starts_with(&[0]) {
            return Ok(head);
        }
        from.pass(head, to, &shared.memory.connections).await?;
        is_from_broker = tokio::select! {
            biased;
            _ = broker.ready() => true,
            _ = client.ready() => false,
        };
    }
}
