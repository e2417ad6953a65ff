//! Reports about the broker: metrics, memory, history, findings and connections.
//!
//! | module | contents |
//! |---|---|
//! | `facts`, `process` | read the state of the broker and of its process |
//! | `sampler` | reads the counters each second, and sleeps while the broker is idle |
//! | `rates`, `history` | what the sampler keeps |
//! | `metrics`, `exposition` | the list of metrics, and Prometheus's format |
//! | `memory`, `findings`, `connections` | one report each |

mod connections;
mod exposition;
mod facts;
mod findings;
mod history;
mod memory;
mod metrics;
mod process;
mod rates;
mod sampler;

use std::cell::RefCell;

use ottla_engine::rules::{Operation, ResourceKind};

use self::{facts::Facts, history::History, metrics::LagSeries};
pub(crate) use self::{rates::Rates, sampler::sample};
use crate::{
    reply::{Answer, Error, Reply},
    request::{CLUSTER, Request},
    services::Services,
};

/// The state of the reports between requests.
#[derive(Default)]
pub(crate) struct Observed {
    history: RefCell<History>,
    lag_series: RefCell<LagSeries>,
}

pub(crate) async fn metrics(request: Request) -> Answer {
    let services = admit(&request, Operation::Describe)?;
    let lag = facts::lag(services).await;
    sampler::count_topics(services);
    let text = metrics::write(&Facts::of(services), &services.rates, &services.observed, lag.as_deref());
    Ok(Reply::text("text/plain; version=0.0.4; charset=utf-8", text))
}

pub(crate) async fn memory(request: Request) -> Answer {
    let facts = Facts::of(admit(&request, Operation::Describe)?);
    Ok(memory::report(facts, &|kind, name| request.allows(Operation::Describe, kind, name)))
}

pub(crate) async fn history(request: Request) -> Answer {
    let (services, clock) = (admit(&request, Operation::Describe)?, request.broker().clock());
    services.observed.history.borrow_mut().report(&request.query, &**clock)
}

pub(crate) async fn findings(request: Request) -> Answer {
    let services = admit(&request, Operation::Describe)?;
    let lag = facts::lag(services).await;
    let visible = |kind, name: &str| request.allows(Operation::Describe, kind, name);
    Ok(findings::report(
        &Facts::of(services),
        &services.observed.history.borrow(),
        lag.as_deref(),
        &visible,
        &request.command_flags,
    ))
}

pub(crate) async fn connections(request: Request) -> Answer {
    let services = admit(&request, Operation::Describe)?;
    connections::list(&services.broker().metrics().connections, &services.rates, &request.query)
}

pub(crate) async fn close_connection(request: Request) -> Answer {
    let open = &admit(&request, Operation::Alter)?.broker().metrics().connections;
    let (peer, reply) = connections::close(open, &request.names[0])?;
    request.audit("closed a connection", &peer);
    Ok(reply)
}

/// Tells whether the user may describe a resource.
type Visible<'a> = &'a dyn Fn(ResourceKind, &str) -> bool;

/// Checks the permission, and wakes the sampler, so that the next report is current.
fn admit(request: &Request, operation: Operation) -> Result<&Services, Error> {
    request.check(operation, ResourceKind::Cluster, CLUSTER)?;
    request.broker().metrics().note_activity();
    Ok(&request.services)
}
