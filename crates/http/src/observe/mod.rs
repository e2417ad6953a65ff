//! Reports about the broker: metrics, memory, history, findings and connections.
//!
//! | module | contents |
//! |---|---|
//! | `facts`, `process` | read the state of the broker and of its process |
//! | `queues` | reads the state of share groups and of waiting records, and writes their metrics |
//! | `sampler` | reads the counters each second, and sleeps while the broker is idle |
//! | `rates`, `history` | what the sampler keeps |
//! | `trends`, `tracks` | the history of each topic and group, and the table that limits its memory |
//! | `metrics`, `exposition` | the list of metrics, and Prometheus's format |
//! | `exporters` | the metrics under the names of exporters for Apache Kafka |
//! | `memory`, `findings`, `disk`, `connections` | one report each |

mod connections;
mod disk;
mod exporters;
mod exposition;
mod facts;
mod findings;
mod history;
mod memory;
mod metrics;
mod process;
mod queues;
mod rates;
mod sampler;
mod tracks;
mod trends;

use std::cell::RefCell;

use ottla_engine::rules::{Operation, ResourceKind};

use self::{
    exporters::{Exporters, jmx, kafka_exporter},
    facts::Facts,
    history::History,
    metrics::LagSeries,
    queues::QueueFacts,
    tracks::Span,
    trends::{Subject, Trends},
};
pub(crate) use self::{rates::Rates, sampler::sample};
use crate::{
    api::topics,
    reply::{Answer, Error, Reply},
    request::{CLUSTER, Request},
    services::Services,
};

/// The state of the reports between requests.
#[derive(Default)]
pub(crate) struct Observed {
    history: RefCell<History>,
    trends: RefCell<Trends>,
    lag_series: RefCell<LagSeries>,
    exporters: Exporters,
}

pub(crate) async fn metrics(request: Request) -> Answer {
    let services = admit(&request, Operation::Describe)?;
    match request.query.choice("names", &["ottla", "jmx", "kafka_exporter"])? {
        "jmx" => return Ok(jmx::answer(services).await),
        "kafka_exporter" => return kafka_exporter::answer(services).await,
        _ => {}
    }
    let (lag, waiting) = tokio::join!(facts::lag(services), queues::waiting(services.broker()));
    let queues = QueueFacts::of(services.broker(), lag.as_deref(), waiting).await;
    sampler::count_topics(services);
    let text =
        metrics::write(&Facts::of(services), &services.rates, &services.observed, lag.as_deref(), &queues);
    Ok(Reply::text(exposition::CONTENT_TYPE, text))
}

pub(crate) async fn memory(request: Request) -> Answer {
    let facts = Facts::of(admit(&request, Operation::Describe)?);
    Ok(memory::report(facts, &|kind, name| request.allows(Operation::Describe, kind, name)))
}

pub(crate) async fn history(request: Request) -> Answer {
    let (services, broker, query) = (&request.services, request.broker(), &request.query);
    let span = if query.choice("range", &["10m", "24h"])? == "10m" { Span::Short } else { Span::Long };
    let (topic, group) = (query.text("topic"), query.text("group"));
    if topic.is_none() && group.is_none() {
        admit(&request, Operation::Describe)?;
        return Ok(services.observed.history.borrow_mut().report(span, &**broker.clock()));
    }
    group.map_or(Ok(()), |id| request.check(Operation::Describe, ResourceKind::Group, id))?;
    let topic = topic.map(|name| topics::find(&request, Operation::Describe, name)).transpose()?;
    broker.metrics().note_activity();
    let lag = facts::lag(services).await;
    let subject = Subject { topic: topic.as_deref(), group, visible: &|kind, name| request.sees(kind, name) };
    let mut trends = services.observed.trends.borrow_mut();
    Ok(trends.report(&subject, span, &broker.topics(), lag.as_deref(), &**broker.clock()))
}

pub(crate) async fn findings(request: Request) -> Answer {
    let services = admit(&request, Operation::Describe)?;
    let (lag, waiting) = tokio::join!(facts::lag(services), queues::waiting(services.broker()));
    let visible = |kind, name: &str| request.allows(Operation::Describe, kind, name);
    Ok(findings::report(
        &Facts::of(services),
        &services.observed.history.borrow(),
        lag.as_deref(),
        &waiting.unwrap_or_default(),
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
