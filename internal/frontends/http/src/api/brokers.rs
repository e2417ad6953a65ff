//! This broker, and the list of all brokers with the load of each.

use ottla_engine::rules::{Operation, ResourceKind};
use serde_json::{Map, Value, json};

use super::reports::admit;
use crate::{
    forward,
    reply::{Answer, Reply},
    request::Request,
};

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

pub(crate) async fn list(request: Request) -> Answer {
    let own = admit(&request, Operation::Describe)?.load();
    if request.is_part() {
        return Ok(Reply::json(&own));
    }
    let others = forward::parts::<Value>(&request).await;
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
    let mut items = vec![item(me, &own)];
    items.extend(others.parts.iter().map(|(id, figures)| item(*id, figures)));
    items.extend(others.missing.brokers().map(|(id, _)| item(id, &Value::Null)));
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    items.retain(|it| {
        [it["id"].to_string(), text(&it["zone"]), text(&it["address"])].iter().any(|it| query.finds(it))
    });
    items.sort_by_key(|it| {
        (it[sort].as_f64().map(|number| number.ceil() as i64), text(&it[sort]), it["id"].as_i64())
    });
    Ok(Reply::partial(&others.missing, query.listing(&mut items, Value::clone)?))
}

/// The broker that gets the request, and the user.
pub(crate) async fn own(request: Request) -> Answer {
    let broker = request.broker();
    let settings = request.broker().settings();
    let topics = request.broker().topics();
    let visible = Vec::from_iter(topics.all().filter(|it| request.sees(ResourceKind::Topic, &it.name)));
    let mut item = json!({
        "version": env!("CARGO_PKG_VERSION"),
        "cluster_id": broker.cluster_id(),
        "node_id": settings.node_id,
        "command_flags": request.command_flags,
        "user": request.caller.user,
        "session": request.caller.has_session,
        "mqtt": broker.operator().serves_mqtt(),
        "checks_permissions": broker.security().checks_permissions(),
        "topics": visible.len(),
        "partitions": visible.iter().map(|it| it.partitions.len()).sum::<usize>(),
        "durability": settings.durability.to_string(),
        "schema_registry": settings.given("schema.registry.url").is_some(),
    });
    if broker.capabilities().moves_shards {
        item["brokers"] =
            broker.ownership().is_in_touch().then_some(broker.ownership().view().nodes.len()).into();
        item["node_ids"] = broker.ownership().view().nodes.iter().map(|node| node.id).collect();
        item["durability"] = "cluster".into();
    }
    Ok(Reply::json(&item))
}
