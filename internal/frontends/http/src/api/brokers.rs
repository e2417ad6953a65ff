//! The list of brokers, with the load of each.

use serde_json::{Map, Value, json};

use super::facts::Facts;
use crate::{cluster::Answers, observed::gauges, reply::Answer, request::Request, services::Services};

/// The fields that the list can be sorted by.
const SORTS: [&str; 9] = [
    "id",
    "zone",
    "partitions",
    "bytes",
    "bytes_in_rate",
    "bytes_out_rate",
    "connections",
    "memory_used",
    "uptime_ms",
];

/// The figures that only this broker knows.
pub(super) fn own(services: &Services) -> Value {
    let facts = Facts::of(services);
    let topics = services.broker().topics();
    let rates = topics.all().map(|it| services.rates.of_topic(it.id));
    let (bytes_in, bytes_out) = rates.fold((0.0, 0.0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
    json!({
        "version": env!("CARGO_PKG_VERSION"),
        "uptime_ms": facts.uptime.as_millis() as u64,
        "partitions": facts.share.partitions,
        "bytes": facts.topics.iter().map(|it| it.size).sum::<u64>(),
        "bytes_in_rate": bytes_in,
        "bytes_out_rate": bytes_out,
        "connections": facts.gauges.connections.len(),
        "memory_used": gauges::of_budget(&facts.gauges),
        "memory_budget": facts.settings.memory_budget,
    })
}

pub(super) fn list(request: &Request, own: &Value, others: &Answers<Value>) -> Answer {
    let view = request.broker().ownership().view();
    let me = request.broker().settings().node_id;
    let query = &request.query;
    let sort = query.choice("sort", &SORTS)?;
    let item = |id: i32, figures: &Value| {
        let names = own.as_object().into_iter().flat_map(Map::keys);
        let mut item = Value::from_iter(names.map(|name| (name.clone(), figures[name].clone())));
        let node = view.node(id);
        item["id"] = id.into();
        item["zone"] = node.and_then(|it| it.zone.clone()).into();
        item["address"] =
            node.and_then(|it| it.endpoints.first()).map(|it| format!("{}:{}", it.host, it.port)).into();
        item
    };
    let mut items = vec![item(me, own)];
    items.extend(others.parts.iter().map(|(id, figures)| item(*id, figures)));
    items.extend(others.missing.brokers().map(|(id, _)| item(id, &Value::Null)));
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    items.retain(|it| {
        [it["id"].to_string(), text(&it["zone"]), text(&it["address"])].iter().any(|it| query.finds(it))
    });
    items.sort_by_key(|it| {
        (it[sort].as_f64().map(|number| number.ceil() as i64), text(&it[sort]), it["id"].as_i64())
    });
    Ok(others.missing.reply(query.listing(&mut items, Value::clone)?))
}
