//! Routes a request: the two health paths, admission, authentication, and then an endpoint or a file of the console.

use std::{cell::RefCell, rc::Rc, time::Duration};

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::{
    Method, StatusCode,
    body::{Body, Incoming},
};
use ottla_storage::{Budget, Reservation, Storage};
use tokio::time::timeout;

use crate::{
    connection::Peer,
    console,
    endpoints::Endpoint,
    guard::{Access, header},
    passwords::Passwords,
    reply::{Answer, Error, Reply, holding},
    request::{Caller, Query, Request},
    services::Services,
    status,
};

/// The longest body without records, in bytes. The HTTP thread parses such a body itself.
const SMALL_BODY_BYTES: usize = 64 << 10;
/// A body with records may take this part of the memory for responses: 4 MiB by default.
const BODY_SHARE: usize = 16;
/// A body counts this many times, for its parsed form and the records made of it.
const BODY_COPIES: usize = 3;
/// How long a body may take to arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// Shorter bodies and responses do not count against the budget. So an operator can still see why memory is short.
const UNCOUNTED_BYTES: usize = 256 << 10;

/// Answers requests.
pub(crate) struct Service<S: Storage> {
    pub(crate) access: Access,
    pub(crate) passwords: Passwords,
    /// The running broker, or why there is none.
    pub(crate) services: RefCell<Result<Rc<Services<S>>, &'static str>>,
}

impl<S: Storage> Service<S> {
    pub(crate) async fn answer(&self, request: hyper::Request<Incoming>, peer: &Peer) -> Answer {
        let (head, body) = request.into_parts();
        let (method, path) =
            (if head.method == Method::HEAD { "GET" } else { head.method.as_str() }, head.uri.path());
        let services = self.services.borrow().clone().map_err(Error::unavailable);
        let ok = || Reply::text("text/plain", "ok\n");
        match (path, &services) {
            ("/healthz", Ok(services)) => return status::check_threads(services).await.map(|()| ok()),
            // A long recovery is no reason for a restart.
            ("/healthz", Err(_)) => return Ok(ok()),
            ("/readyz", _) => return services.map(|_| ok()),
            _ => {}
        }

        let needs_user = self.access.admit(&head, peer.address.ip(), peer.has_tls.get())?;
        let services = services?;
        let user = match needs_user {
            true => Some(
                self.passwords
                    .user(services.broker(), header(&head.headers, "authorization"), peer.address)
                    .await?,
            ),
            false => None,
        };
        peer.is_admitted.set(true);
        let Some((endpoint, names)) = Endpoint::find(method, path)? else {
            return console::file(path)
                .filter(|_| method == "GET")
                .ok_or_else(|| Error::not_found("there is no such path"));
        };

        // An ignored `?dry_run=true` would do harm.
        if method != "GET" && head.uri.query().is_some_and(|query| !query.is_empty()) {
            return Err(Error::invalid(format!("{method} takes no parameters in the URL")));
        }
        let memory = services.broker().memory().clone();
        let most = if endpoint.takes_records() { memory.total() / BODY_SHARE } else { SMALL_BODY_BYTES };
        let too_slow = |_| {
            Error::new(
                StatusCode::REQUEST_TIMEOUT,
                format!("the body did not arrive within {BODY_TIMEOUT:?}"),
            )
        };
        let body = timeout(BODY_TIMEOUT, read(body, most, &memory)).await.map_err(too_slow)??;
        let content_type = header(&head.headers, "content-type")
            .and_then(|it| it.split(';').next())
            .unwrap_or_default()
            .trim()
            .to_ascii_lowercase();
        let (caller, query) =
            (Caller::new(user, peer.address), Query::parse(head.uri.query().unwrap_or_default()));
        let reply =
            (endpoint.handler)(Request { services, caller, names, query, content_type, body }).await?;
        // The client must learn of a change that has happened.
        let counted = if method == "GET" { reply.len().saturating_sub(UNCOUNTED_BYTES) } else { 0 };
        Ok(reply.holding(reserve(&memory, counted)?))
    }
}

/// Reads a body. It takes memory as its bytes arrive, and holds it until it is dropped.
async fn read(mut body: Incoming, most: usize, memory: &Budget) -> Result<Bytes, Error> {
    let (mut bytes, mut held) = (Vec::new(), reserve(memory, 0)?);
    loop {
        if body.size_hint().lower().saturating_add(bytes.len() as u64) > most as u64 {
            return Err(Error::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                format!(
                    "the body may have at most {most} bytes; for records, a larger memory.budget raises the limit"
                ),
            ));
        }
        let Some(frame) = body.frame().await else { return Ok(holding(bytes.into(), held)) };
        bytes.extend_from_slice(&frame.map_err(Error::invalid)?.into_data().unwrap_or_default());
        held.merge(reserve(
            memory,
            (BODY_COPIES * bytes.len()).saturating_sub(UNCOUNTED_BYTES + held.bytes()),
        )?);
    }
}

fn reserve(memory: &Budget, bytes: usize) -> Result<Reservation, Error> {
    memory.try_reserve(bytes).ok_or_else(|| Error::unavailable("the broker is short of memory; try again"))
}
