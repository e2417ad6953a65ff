//! Lists and describes transactional ids, and aborts their transactions.

use std::ops::ControlFlow;

use hyper::StatusCode;
use ottla_budget::RAISE_BUDGET;
use ottla_engine::{
    coordinator::transaction::{Record, State, Transaction},
    rules::{Operation, ResourceKind},
    transactions::{TransactionError, TransactionOverview},
};
use ottla_records::TimestampMs;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{complete, done, ranked_list};
use crate::{
    cluster::owners::Owners,
    memory::{UNCOUNTED_BYTES, try_reserve},
    reply::{Answer, Error, Reply},
    request::{Request, parse_json},
};

/// The memory for an id in a list, besides its text. It includes the space by which the list grows.
const ID_BYTES: usize = 320;

/// The optional body of an abort.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Abort {
    started: i64,
}

pub(crate) async fn list(request: Request) -> Answer {
    let broker = request.broker();
    let query = &request.query;
    query.allow_only(&["state", "search", "sort", "order", "offset", "limit"])?;
    let sort = query.choice("sort", &["id", "state", "started", "open_ms"])?;
    let state =
        query.text("state").map(|_| query.choice("state", &State::ALL.map(State::name))).transpose()?;
    let mut found = Vec::new();
    let mut bytes = 0_usize;
    let mut held = try_reserve(broker.memory(), 0)?;
    let add = |it: TransactionOverview| {
        if state.is_none_or(|state| state == it.state.name())
            && query.finds(&it.id)
            && request.sees(ResourceKind::TransactionalId, &it.id)
        {
            bytes += ID_BYTES + it.id.len();
            match try_reserve(broker.memory(), bytes.saturating_sub(UNCOUNTED_BYTES + held.bytes())) {
                Ok(more) => held.merge(more),
                Err(_) => return ControlFlow::Break(()),
            }
            found.push(it);
        }
        ControlFlow::Continue(())
    };
    if broker.transactions().list_all_transactions(add).await?.is_break() {
        return Err(Error::unavailable(format!(
            "the list is too long; give search or state, or {RAISE_BUDGET}"
        )));
    }
    let now = broker.clock().wall();
    let rank = |(at, it): (usize, &TransactionOverview)| match sort {
        "state" => (0, it.state.name(), at),
        "started" => (it.record.started_at().map_or(-1, |time| time.0), "", at),
        "open_ms" => (open_ms(&it.record, now).unwrap_or(-1), "", at),
        _ => (0, "", at),
    };
    ranked_list(query, found.iter().enumerate().map(rank).collect(), &|at| {
        item(&found[at].id, &found[at].record, found[at].state, now)
    })
}

pub(crate) async fn get(request: Request) -> Answer {
    let transaction = find(&request).await?;
    let topics = request.broker().topics();
    let partitions = topics.in_transaction(&transaction);
    let visible = partitions.chunk_by(|one, other| one.topic == other.topic).filter_map(|partitions| {
        let name = &*topics.with_id(partitions[0].topic)?.name;
        let numbers = Vec::from_iter(partitions.iter().map(|it| it.partition.0));
        request.sees(ResourceKind::Topic, name).then_some((name, numbers))
    });
    let mut visible = Vec::from_iter(visible);
    visible.sort();
    let now = request.broker().clock().wall();
    let mut item = item(&request.names[0], transaction.record(), transaction.state(), now);
    item["topics"] =
        visible.iter().map(|(name, numbers)| json!({ "topic": name, "partitions": numbers })).collect();
    Ok(Reply::json(&item))
}

/// Takes the id away from its producer, like InitProducerId. With `started`, it spares a later transaction of that id.
pub(crate) async fn abort(request: Request) -> Answer {
    request.check(Operation::Write, ResourceKind::TransactionalId, &request.names[0])?;
    let body = (!request.body.is_empty()).then(|| parse_json::<Abort>(&request.body)).transpose()?;
    let started = body.map(|it| TimestampMs(it.started));
    complete(Box::pin(async move {
        let transaction = find(&request).await?;
        let broker = request.broker();
        let id = &request.names[0];
        if transaction.state() != State::Ongoing {
            let why = format!("{id:?} has no open transaction: its state is {}", transaction.state().name());
            return Err(Error::new(StatusCode::CONFLICT, why));
        }
        if started.is_some() && started != transaction.record().started_at() {
            let why = format!("that transaction of {id:?} has ended, and a later one is open");
            return Err(Error::new(StatusCode::CONFLICT, why));
        }
        let timeout = transaction.record().timeout.min(broker.settings().transaction_max_timeout);
        broker.transactions().init_transactions(id, None, timeout).await?;
        request.audit("aborted a transaction", id);
        done()
    }))
    .await?
}

async fn find(request: &Request) -> Result<Transaction, Error> {
    let id = &request.names[0];
    request.check(Operation::Describe, ResourceKind::TransactionalId, id)?;
    match request.broker().transactions().describe_transaction(id).await {
        Err(TransactionError::Moved) => Err(Owners::of(request.broker()).not_transaction_coordinator(id)),
        found => found?.ok_or_else(|| Error::not_found(format!("there is no transactional id {id:?}"))),
    }
}

fn item(id: &str, record: &Record, state: State, now: TimestampMs) -> Value {
    json!({
        "id": id,
        "state": state.name(),
        "producer_id": record.producer.id.0,
        "epoch": record.producer.epoch.0,
        "timeout_ms": record.timeout.as_millis() as u64,
        "started": record.started_at().map(|time| time.0),
        "open_ms": open_ms(record, now),
    })
}

/// The age of an open transaction.
fn open_ms(record: &Record, now: TimestampMs) -> Option<i64> {
    record
        .started_at()
        .filter(|_| record.state() == State::Ongoing)
        .map(|start| now.0.saturating_sub(start.0).max(0))
}
