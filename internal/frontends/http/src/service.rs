//! Routes a request: the health paths, admission, the files of the console, authentication, and then an endpoint.

use std::{cell::RefCell, rc::Rc, time::Duration};

use bytes::Bytes;
use hyper::{Method, StatusCode, body::Incoming, http::request::Parts};
use ottla_engine::{
    registry::Call,
    rules::{Operation, ResourceKind},
};
use ottla_monitor::PEER_TIMEOUT;
use ottla_storage::Shard;
use tokio::time::timeout;

use crate::{
    api::produce::Reporter,
    body::read,
    bootstrap::Bootstrap,
    cluster::calls::Scope,
    console,
    endpoints::{Endpoint, Kind, Owner},
    error_page, forward,
    guard::{Access, header},
    login::{self, TokenChecks, User},
    memory::{name_slow_storage, reserve_response},
    peer::Peer,
    registry,
    reply::{Answer, Error, Reply, holding},
    request::{Caller, Query, Request},
    services::Services,
};

/// How long the owner may take for a report. It may itself wait for a third broker.
const REPORT_PATIENCE: Duration = PEER_TIMEOUT.saturating_add(Duration::from_millis(700));
/// The longest body without records, in bytes. The HTTP thread parses such a body itself.
const SMALL_BODY_BYTES: usize = 64 << 10;
/// About how much memory the registry needs to parse each byte of a schema.
const SCHEMA_BYTES_PER_BYTE: usize = 32;
/// The longest body from a client that has not authenticated. It holds the longest name and password, in escapes.
const LOGIN_BODY_BYTES: usize = 16 << 10;
/// How long a request waits to learn of a topic that another broker may have created.
const NEW_TOPIC_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long a change waits for a slot among the running ones. Hundreds of producers may send at the same moment.
const CHANGE_WAIT_MAX: Duration = Duration::from_secs(5);

/// Answers requests.
pub(crate) struct Service {
    pub(crate) access: Access,
    pub(crate) tokens: TokenChecks,
    pub(crate) bootstrap: Bootstrap,
    /// The running broker, or why there is none.
    pub(crate) services: RefCell<Result<Rc<Services>, &'static str>>,
}

impl Service {
    pub(crate) async fn answer(&self, request: hyper::Request<Incoming>, peer: &Peer) -> Answer {
        let (head, body) = request.into_parts();
        let failure = match registry::target(&head, peer) {
            _ if error_page::is_wanted(&head) => error_page::of_error,
            Some(_) => registry::failure,
            None => Reply::from,
        };
        self.route(&head, body, peer)
            .await
            .or_else(|error| Ok(login::challenge(self.tokens.of(peer), &head, failure(error))))
    }

    async fn route(&self, head: &Parts, body: Incoming, peer: &Peer) -> Answer {
        let method = if head.method == Method::HEAD { "GET" } else { head.method.as_str() };
        let path = head.uri.path();
        let services = self.services.borrow().clone().map_err(Error::unavailable);
        if matches!(path, "/healthz" | "/readyz" | "/readyz/mqtt") {
            return probe(path, services).await.map(|()| Reply::text("text/plain", "ok\n"));
        }
        // These show the condition, also on a site that has no probes.
        if let ("/metrics" | "/api/v1/findings", Ok(services)) = (path, &services) {
            _ = services.monitor.check_network().await;
        }

        let needs_user = match self.access.admit(head, peer) {
            Err(refusal) if error_page::is_wanted(head) => return Ok(error_page::of_refusal(refusal)),
            outcome => outcome?,
        };
        let services = services?;
        // The files are the same for all brokers, and the login page is among them.
        if method == "GET"
            && !peer.is_on_registry_port
            && let Some(file) = console::file(path)
        {
            peer.is_admitted.set(peer.is_admitted.get() || !needs_user);
            return Ok(file);
        }
        if path == login::SESSION_PATH && !peer.is_on_registry_port {
            let body = read(body, LOGIN_BODY_BYTES, Some(&services.bodies)).await?;
            return match method {
                "POST" if needs_user => login::sign_in(&services, head, &body, peer).await,
                "POST" => Err(Error::invalid("this broker asks you for no user")),
                "DELETE" => login::sign_out(&services, head, peer),
                _ => Err(Error::new(StatusCode::METHOD_NOT_ALLOWED, "this path takes POST, DELETE")),
            };
        }
        let user = if needs_user {
            Some(login::user(&services, self.tokens.of(peer), head, peer).await?)
        } else {
            None
        };
        peer.is_admitted.set(true);
        let name = user.as_ref().map(|user| user.name.clone());
        let caller = Caller::new(name, user.as_ref().is_some_and(User::has_session), peer.address);
        if let Some(target) = registry::target(head, peer) {
            let body = read(body, services.bodies.ordinary_bytes, Some(&services.bodies)).await?;
            services.bodies.admit(SCHEMA_BYTES_PER_BYTE * body.len()).await?;
            registry::await_cluster(&services).await?;
            check_not_revoked(user.as_ref())?;
            return registry::answer(
                &services,
                &caller,
                Call { method: method.into(), target: target.into(), body },
            )
            .await;
        }
        let (endpoint, names) = Endpoint::find(method, path)?;

        // An ignored `?dry_run=true` would do harm.
        if method != "GET" && head.uri.query().is_some_and(|query| !query.is_empty()) {
            return Err(Error::invalid(format!("{method} takes no parameters in the URL")));
        }
        let most =
            if endpoint.kind == Kind::Produce { services.bodies.large_bytes } else { SMALL_BODY_BYTES };
        let content_type = header(&head.headers, "content-type")
            .and_then(|it| it.split(';').next())
            .unwrap_or_default()
            .trim()
            .to_ascii_lowercase();
        let query = Query::parse(head.uri.query().unwrap_or_default());
        let command_flags = self.bootstrap.flags(header(&head.headers, "host").unwrap_or_default());
        let mut request = Request {
            services: services.clone(),
            caller,
            command_flags,
            method: endpoint.method,
            path: path.into(),
            scope: Scope::Cluster,
            names,
            query,
            content_type,
            body: Bytes::new(),
        };
        // The handler refuses such a user in the format of its endpoint, before it looks at the body.
        let is_refused = endpoint.kind == Kind::Produce
            && !request.allows(Operation::Write, ResourceKind::Topic, &request.names[0]);
        let body = read(body, most, (!is_refused).then_some(&request.services.bodies)).await;
        let body = body.map_err(|error| name_slow_storage(request.broker(), error));
        request.body = body.inspect_err(|error| {
            // The other errors mean that the client has left or stalls.
            if endpoint.kind == Kind::Produce
                && (error.status == StatusCode::PAYLOAD_TOO_LARGE || error.status.is_server_error())
            {
                Reporter::of(&request).request(error);
            }
        })?;
        check_not_revoked(user.as_ref())?;
        // As in the Kafka protocol, outdated topics and permissions must not decide a request.
        if endpoint.kind != Kind::Report {
            request.services.monitor.check_cluster()?;
            if user.is_some() && request.broker().ownership().may_be_dropped() {
                return Err(Error::unavailable("the broker's heartbeat is late; try again"));
            }
        }
        // Behind a load balancer, a client may have created the topic through another broker a moment ago.
        if endpoint.names_topic() && request.broker().topics().named(&request.names[0]).is_none() {
            let _ = timeout(NEW_TOPIC_WAIT_MAX, request.broker().controller().catch_up()).await;
        }
        let reply = if peer.is_worker() && endpoint.kind == Kind::Jobs {
            as_long_poll(endpoint, request)
        } else {
            run(endpoint, request).await?
        };
        if reply.later.is_some() {
            services.admit_worker(peer)?;
        }
        Ok(match user {
            Some(user) => reply.until(user.revoked()),
            None => reply,
        })
    }
}

/// Runs an admitted request, from a client or from another broker.
pub(crate) async fn run(endpoint: &Endpoint, mut request: Request) -> Answer {
    if endpoint.kind == Kind::Jobs {
        // Busy workers must not take the slots of producers and operators.
        return (endpoint.handler)(request).await;
    } else if request.method != "GET" {
        // All work that goes on after its client has left keeps the body.
        let slot = timeout(CHANGE_WAIT_MAX, request.services.changes.clone().acquire_owned()).await;
        let slot = slot.ok().and_then(Result::ok);
        let slot = slot.ok_or_else(|| Error::unavailable("too many changes are running; try again"))?;
        request.body = holding(request.body, slot);
        // The client must learn of a change that has happened. So handlers count a long response before they make the change.
        let broker = request.broker().clone();
        let answer = dispatch(endpoint, request).await;
        // Appends wait by themselves. The two errors can tell a client that its earlier request has succeeded.
        let is_repeat = |error: &Error| [StatusCode::CONFLICT, StatusCode::NOT_FOUND].contains(&error.status);
        if endpoint.kind != Kind::Produce && answer.as_ref().err().is_none_or(is_repeat) {
            let upload = broker.env().wait_until_durable().await;
            upload.map_err(|error| match &answer {
                Ok(_) => Error::unavailable(error.for_client()),
                Err(refusal) => Error::unavailable(format!(
                    "{}; the upload to the bucket has failed too ({error})",
                    refusal.message
                )),
            })?;
        }
        return answer;
    }
    let broker = request.broker().clone();
    let reply = dispatch(endpoint, request).await?;
    let held = reserve_response(broker.memory(), &broker.settings().memory, reply.len())?;
    Ok(reply.holding(held))
}

async fn probe(path: &str, services: Result<Rc<Services>, Error>) -> Result<(), Error> {
    if path == "/healthz" {
        // A long recovery is no reason for a restart.
        let Ok(services) = services else { return Ok(()) };
        return Ok(services.monitor.check_threads().await?);
    }
    let services = services?;
    match path {
        "/readyz/mqtt" => services.broker().operator().check_mqtt().map_err(Error::unavailable)?,
        _ => services.monitor.check_cluster()?,
    }
    Ok(services.monitor.check_network().await?)
}

/// Frees hyper's buffers also while a worker settles a job, and until its next request. With them, 1,000 busy workers took 39 MiB.
fn as_long_poll(endpoint: &'static Endpoint, request: Request) -> Reply {
    let running = Box::pin(run(endpoint, request));
    Reply::later(Box::pin(async move {
        let mut reply = running.await?;
        match reply.later.take() {
            Some(answer) => answer.await,
            None => Ok(reply),
        }
    }))
}

fn check_not_revoked(user: Option<&User>) -> Result<(), Error> {
    if user.is_some_and(User::is_revoked) {
        return Err(Error::revoked());
    }
    Ok(())
}

/// Runs the handler on the broker that owns the subject of the request.
async fn dispatch(endpoint: &Endpoint, mut request: Request) -> Answer {
    let node = match endpoint.owner {
        Owner::Any => None,
        Owner::Coordinator => forward::owner(&request, Shard::of_name(&request.names[0])),
        Owner::Named => {
            let node = named(&request)?;
            request.names.remove(0);
            request.scope = Scope::Broker;
            node
        }
    };
    match node {
        None => (endpoint.handler)(request).await,
        Some(node) if request.method == "GET" => forward::pass(&request, node, REPORT_PATIENCE).await,
        Some(node) => forward::work_at(&request, node).await,
    }
}

/// The broker in the path, unless it is this one.
fn named(request: &Request) -> Result<Option<i32>, Error> {
    let broker = request.broker();
    let name = &request.names[0];
    match name.parse() {
        Ok(id) if id == broker.settings().node_id => Ok(None),
        Ok(id) if request.scope == Scope::Cluster && broker.ownership().view().node(id).is_some() => {
            Ok(Some(id))
        }
        _ => Err(Error::not_found(format!("no running broker has the id {name:?}"))),
    }
}
