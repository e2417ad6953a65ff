//! The list of Kafka and MQTT connections.

use std::{collections::BinaryHeap, net::SocketAddr};

use ottla_engine::metrics::{Connection, Connections};
use serde_json::{Value, json};

use crate::{
    observed::rates::Rates,
    reply::{Answer, Error, Reply},
    request::Query,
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

pub(super) fn list(connections: &Connections, rates: &Rates, query: &Query) -> Answer {
    let sort = query.choice("sort", &FIELDS.map(|(name, _)| name))?;
    let (_, sort) = FIELDS.into_iter().find(|(name, _)| *name == sort).unwrap_or(FIELDS[0]);
    let mut open = connections.all();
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
pub(super) fn close(connections: &Connections, id: &str) -> Result<(SocketAddr, Reply), Error> {
    let found = id.parse().ok().and_then(|id| connections.get(id));
    let connection =
        found.ok_or_else(|| Error::not_found(format!("no open connection has the id {id:?}")))?;
    connection.close.notify_one();
    Ok((connection.peer, Reply::json(&json!({ "id": connection.id }))))
}
