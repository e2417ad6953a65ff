//! Reports about the brokers: metrics, memory, history, findings and connections.
//!
//! | module | contents |
//! |---|---|
//! | `facts` | reads the state of the broker |
//! | `queues` | reads the state of share groups and of waiting records, and writes their metrics |
//! | `sampler` | reads the counters each second, and sleeps while the broker is idle |
//! | `metrics` | the list of metrics |
//! | `exporters` | the metrics under the names of exporters for Apache Kafka |
//! | `memory`, `findings`, `disk`, `connections`, `brokers` | one report each |
//! | `merged` | joins the findings of all brokers |

mod brokers;
mod connections;
mod disk;
mod exporters;
mod facts;
mod findings;
mod memory;
mod merged;
mod metrics;
mod queues;
mod sampler;

use ottla_engine::rules::{Operation, ResourceKind};
use serde_json::{Value, json};
use tokio::time::timeout;

pub(crate) use self::sampler::{note_departures, sample};
use self::{
    exporters::{jmx, kafka_exporter},
    facts::Facts,
    findings::{Elsewhere, Shared},
    queues::QueueFacts,
};
use crate::{
    api::topics,
    cluster::calls::Scope,
    forward,
    missing::Missing,
    observed::{exposition, plots::Plots, tracks::Span, trends::Subject},
    reply::{Answer, Error, Reply},
    request::{CLUSTER, Request},
    services::Services,
};

pub(crate) async fn metrics(request: Request) -> Answer {
    let services = admit(&request, Operation::Describe)?;
    match request.query.choice("names", &["ottla", "jmx", "kafka_exporter"])? {
        "jmx" => return Ok(jmx::answer(services).await),
        "kafka_exporter" => return kafka_exporter::answer(services).await,
        _ => {}
    }
    let (lag, waiting, ()) = tokio::join!(
        facts::lag(services),
        queues::waiting(services.broker()),
        services.broker().monitor().measure()
    );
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
    let services = &request.services;
    let broker = request.broker();
    let query = &request.query;
    let (span, minutes) = if query.choice("range", &["10m", "24h"])? == "10m" {
        (Span::Short, 10)
    } else {
        (Span::Long, 24 * 60)
    };
    let topic = query.text("topic");
    let group = query.text("group");
    let has_subject = topic.is_some() || group.is_some();
    if !has_subject {
        admit(&request, Operation::Describe)?;
    }
    group.map_or(Ok(()), |id| request.check(Operation::Describe, ResourceKind::Group, id))?;
    let topic = topic.map(|name| topics::find(&request, Operation::Describe, name)).transpose()?;
    let asking = forward::parts::<Plots>(&request);
    let mut own = if has_subject {
        broker.metrics().note_activity();
        let lag = facts::lag(services).await;
        let subject =
            Subject { topic: topic.as_deref(), group, visible: &|kind, name| request.sees(kind, name) };
        let mut trends = services.observed.trends.borrow_mut();
        trends.report(&subject, span, &broker.topics(), lag.as_deref(), &**broker.clock())
    } else {
        let lag = facts::lag(services).await;
        let lag_incomplete = lag.is_none_or(|it| it.is_incomplete || it.uncommitted().next().is_some());
        Plots { lag_incomplete, ..services.observed.history.borrow_mut().report(span, &**broker.clock()) }
    };
    own.broker_left = services.observed.broker_left.get().filter(|_| request.scope != Scope::Broker);
    if let Scope::Part { brokers } = request.scope {
        own.coarsen(brokers, minutes * 60_000);
        return Reply::of(&own);
    }
    let others = asking.await;
    own.coarsen(others.parts.len() + 1, minutes * 60_000);
    let sum = own.sum(&Vec::from_iter(others.parts.iter().map(|(_, it)| it)), others.missing.is_empty());
    Ok(others.missing.reply(json!(sum)))
}

pub(crate) async fn findings(request: Request) -> Answer {
    let services = admit(&request, Operation::Describe)?;
    let report = |shared| {
        let facts = Facts::of(services);
        let visible = |kind, name: &str| request.sees(kind, name);
        findings::report(
            &facts,
            &services.observed.history.borrow(),
            shared,
            &visible,
            &request.command_flags,
        )
    };
    if request.is_part() {
        services.broker().monitor().measure().await;
        return Ok(Reply::json(&report(Shared::Omit)));
    }
    let (survey, (), others) = tokio::join!(
        timeout(facts::LAG_PATIENCE, services.survey()),
        services.broker().monitor().measure(),
        forward::parts::<Value>(&request),
    );
    let lag = survey.ok().map(|it| it.lag);
    // One finding explains all gaps of a broker that is out of touch.
    let silent =
        if services.broker().ownership().is_in_touch() { &others.missing } else { &Missing::default() };
    let groups = lag.as_ref().map_or(&[][..], |it| &it.groups);
    let elsewhere = Elsewhere::ask(services.broker(), groups, &others.parts, &others.missing).await;
    let own = report(Shared::Include(lag.as_deref(), &elsewhere));
    Ok(Reply::json(&merged::findings(&own, &others.parts, silent, groups)))
}

pub(crate) async fn brokers(request: Request) -> Answer {
    let own = brokers::own(admit(&request, Operation::Describe)?);
    if request.is_part() {
        return Ok(Reply::json(&own));
    }
    brokers::list(&request, &own, &forward::parts(&request).await)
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

/// Checks the permission, and wakes the sampler, so that the next report is current.
fn admit(request: &Request, operation: Operation) -> Result<&Services, Error> {
    request.check(operation, ResourceKind::Cluster, CLUSTER)?;
    request.broker().metrics().note_activity();
    Ok(&request.services)
}
