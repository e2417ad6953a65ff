//! The list of Kafka and MQTT connections.

use std::collections::BinaryHeap;

use ottla_engine::{diagnostics::metrics::Connection, rules::Operation};
use ottla_monitor::Rates;
use serde_json::{Value, json};

use super::reports::admit;
use crate::{
    reply::{Answer, Error, Reply},
    request::Request,
};

type Field = (&'static str, fn(&Connection, &Rates) -> Value);

/// The fields of an item. The list can be sorted by each, and a search looks at those with text.
const FIELDS: [Field; 13] = [
    ("id", |it, _| it.id.into()),
    ("peer", |it, _| it.peer.to_string().into()),
    ("protocol", |it, _| it.protocol.into()),
    ("listener", |it, _| (*it.listener).into()),
    ("user", |it, _| it.names.lock().user.as_deref().into()),
    ("client_id", |it, _| it.names.lock().client_id.as_deref().into()),
    ("software", |it, _| it.names.lock().software.as_deref().into()),
    ("version", |it, _| it.names.lock().version.as_deref().into()),
    ("opened", |it, _| it.opened.0.into()),
    ("requests", |it, _| it.usage.requests.get().into()),
    ("bytes_in_rate", |it, rates| rates.of_connection(it.id).0.into()),
    ("bytes_out_rate", |it, rates| rates.of_connection(it.id).1.into()),
    ("bytes_held", |it, _| it.usage.held().into()),
];

pub(crate) async fn list(request: Request) -> Answer {
    let rates = &admit(&request, Operation::Describe)?.rates;
    let query = &request.query;
    let sort = query.choice("sort", &FIELDS.map(|(name, _)| name))?;
    let (_, sort) = FIELDS.into_iter().find(|(name, _)| *name == sort).unwrap_or(FIELDS[0]);
    let mut open = request.broker().metrics().connections.all();
    open.retain(|it| {
        FIELDS.iter().any(|(_, field)| field(it, rates).as_str().is_some_and(|text| query.finds(text)))
    });
    // The values change meanwhile, so each is read once.
    let keys = open.iter().enumerate().map(|(at, it)| {
        let key = sort(it, rates);
        (key.as_f64().map(|number| number.ceil() as u64), key.as_str().map(String::from), it.id, at)
    });
    let listing = query.listing(&mut BinaryHeap::from_iter(keys).into_sorted_vec(), |&(.., at)| {
        let mut item = Value::Null;
        FIELDS.iter().for_each(|(name, field)| item[name] = field(&open[at], rates));
        item
    });
    Ok(Reply::json(&listing?))
}

/// Tells a connection to close, without answering its pending requests.
pub(crate) async fn close(request: Request) -> Answer {
    admit(&request, Operation::Alter)?;
    let id = &request.names[0];
    let found = id.parse().ok().and_then(|id| request.broker().metrics().connections.get(id));
    let connection =
        found.ok_or_else(|| Error::not_found(format!("no open connection has the id {id:?}")))?;
    connection.close.notify_one();
    request.audit("closed a connection", &connection.peer);
    Ok(Reply::json(&json!({ "id": connection.id })))
}
