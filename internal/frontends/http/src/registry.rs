//! Passes requests to the schema registry: those below `/registry`, and all on the port of `registry.listen`.

use std::time::Duration;

use hyper::{StatusCode, http::request::Parts};
use ottla_engine::registry::{self, Call};
use tokio::time::{Instant, sleep};

use crate::{
    api::complete,
    memory::reserve_response,
    peer::Peer,
    reply::{Answer, Error, Reply},
    request::Caller,
    services::Services,
};

/// The console uses the second, because browsers send its cookie only to the API.
const PREFIXES: [&str; 2] = ["/registry", "/api/v1/registry"];
const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// How long a request waits for a broker that is out of touch, and how often it looks. Go's client gives up after ten seconds.
const CLUSTER_WAIT_MAX: Duration = Duration::from_secs(8);
const CLUSTER_PAUSE: Duration = Duration::from_millis(100);

/// The path and the parameters within the registry, if the request is for it.
pub(crate) fn target<'a>(head: &'a Parts, peer: &Peer) -> Option<&'a str> {
    let whole = head.uri.path_and_query()?.as_str();
    let below = PREFIXES.iter().find_map(|prefix| whole.strip_prefix(prefix));
    let below = below.filter(|rest| rest.is_empty() || rest.starts_with(['/', '?']));
    below.or(peer.is_on_registry_port.then_some(whole))
}

/// Waits for the end of a failover of the database, because many serializers do not repeat a request.
pub(crate) async fn await_cluster(services: &Services) -> Result<(), Error> {
    let deadline = Instant::now() + CLUSTER_WAIT_MAX;
    while !services.broker().ownership().is_in_touch() && Instant::now() < deadline {
        sleep(CLUSTER_PAUSE).await;
    }
    Ok(services.monitor.check_cluster()?)
}

pub(crate) async fn answer(services: &Services, caller: &Caller, call: Call) -> Answer {
    let broker = services.broker();
    let is_reading = call.method == "GET";
    let answering = broker.registry().answer(call, caller.for_registry(broker));
    let reporter = broker.clone();
    let reply = async move {
        let answer = answering.await;
        if let Err(error) = &answer
            && error.is_temporary()
        {
            reporter.failures().failed("serving the schema registry", error);
        }
        answer.map_or_else(|error| refusal(&error), |json| Reply::text(CONTENT_TYPE, json))
    };
    let reply = if is_reading {
        reply.await
    } else {
        // Hundreds of producers may start at once, so they wait for a place.
        let place = services.registrations.clone().acquire_owned().await;
        complete(Box::pin(async move { Ok((reply.await, place).0) })).await??
    };
    // A client can safely repeat a registration whose answer has found no memory.
    let held = reserve_response(broker.memory(), &broker.settings().memory, reply.len())?;
    Ok(reply.holding(held))
}

/// An error of the HTTP server, in the form that clients of a registry read.
pub(crate) fn failure(error: Error) -> Reply {
    refusal(&registry::Error::new(error.status.as_u16(), &error.message))
}

fn refusal(error: &registry::Error) -> Reply {
    let status = StatusCode::from_u16(error.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    Reply::text(CONTENT_TYPE, error.to_json()).with_status(status)
}
