//! The monitor's reports: metrics, memory, history and findings.

use ottla_engine::rules::{Operation, ResourceKind};
use ottla_monitor::{METRICS_CONTENT_TYPE, Monitor, Plots, Span, Subject, Unavailable};
use serde_json::json;

use super::topics;
use crate::{
    cluster::calls::Scope,
    forward,
    memory::{UNCOUNTED_BYTES, try_reserve},
    reply::{Answer, Error, Reply},
    request::{CLUSTER, Request},
};

pub(crate) async fn metrics(request: Request) -> Answer {
    let monitor = admit(&request, Operation::Describe)?;
    let reserve = |bytes: usize, held: usize| {
        let needed = bytes.saturating_sub(UNCOUNTED_BYTES + held);
        try_reserve(request.broker().memory(), needed).map_err(|error| Unavailable(error.message))
    };
    Ok(match request.query.choice("names", &["ottla", "jmx", "kafka_exporter"])? {
        "jmx" => Reply::streamed(METRICS_CONTENT_TYPE, monitor.jmx_metrics().await),
        "kafka_exporter" => {
            Reply::streamed(METRICS_CONTENT_TYPE, monitor.kafka_exporter_metrics(&reserve).await?)
        }
        _ => Reply::text(METRICS_CONTENT_TYPE, monitor.metrics().await),
    })
}

pub(crate) async fn memory(request: Request) -> Answer {
    let monitor = admit(&request, Operation::Describe)?;
    Ok(Reply::json(&monitor.memory_report(&|kind, name| request.sees(kind, name))))
}

pub(crate) async fn history(request: Request) -> Answer {
    let query = &request.query;
    let is_short = query.choice("range", &["10m", "24h"])? == "10m";
    let (span, minutes) = if is_short { (Span::Short, 10) } else { (Span::Long, 24 * 60) };
    let topic = query.text("topic");
    let group = query.text("group");
    let has_subject = topic.is_some() || group.is_some();
    if !has_subject {
        request.check(Operation::Describe, ResourceKind::Cluster, CLUSTER)?;
    }
    group.map_or(Ok(()), |id| request.check(Operation::Describe, ResourceKind::Group, id))?;
    let topic = topic.map(|name| topics::find(&request, Operation::Describe, name)).transpose()?;
    let asking = forward::parts::<Plots>(&request);
    request.broker().metrics().note_activity();
    let subject = Subject { topic: topic.as_deref(), group, visible: &|kind, name| request.sees(kind, name) };
    let mut own = request.services.monitor.plots(has_subject.then_some(&subject), span).await;
    own.broker_left = own.broker_left.filter(|_| request.scope != Scope::Broker);
    if let Scope::Part { brokers } = request.scope {
        own.coarsen(brokers, minutes * 60_000);
        return Reply::of(&own);
    }
    let others = asking.await;
    own.coarsen(others.parts.len() + 1, minutes * 60_000);
    let sum = own.sum(&Vec::from_iter(others.parts.iter().map(|(_, it)| it)), others.missing.is_empty());
    Ok(Reply::partial(&others.missing, json!(sum)))
}

pub(crate) async fn findings(request: Request) -> Answer {
    let monitor = admit(&request, Operation::Describe)?;
    let visible = |kind, name: &str| request.sees(kind, name);
    if request.is_part() {
        return Reply::of(&monitor.own_findings(&visible, &request.command_flags).await);
    }
    Ok(Reply::json(&monitor.findings(&visible, &request.command_flags, forward::parts(&request)).await))
}

/// Checks the permission, and wakes the sampler, so that the next report is current.
pub(super) fn admit(request: &Request, operation: Operation) -> Result<&Monitor, Error> {
    request.check(operation, ResourceKind::Cluster, CLUSTER)?;
    request.broker().metrics().note_activity();
    Ok(&request.services.monitor)
}
