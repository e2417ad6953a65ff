//! The JSON API of topics, records, groups, transactions, users and settings. Each handler asks for the same permissions, and
//! writes the same audit lines, as the matching Kafka request.

pub(crate) mod brokers;
pub(crate) mod connections;
pub(crate) mod dead_letters;
pub(crate) mod deleted_topics;
mod deletion_plan;
pub(crate) mod empty;
mod errors;
pub(crate) mod groups;
pub(crate) mod jobs;
pub(crate) mod offsets;
pub(crate) mod open_transactions;
pub(crate) mod operator;
pub(crate) mod pending_offsets;
pub(crate) mod permissions;
mod positions;
pub(crate) mod produce;
pub(crate) mod queues;
pub(crate) mod quotas;
pub(crate) mod records;
pub(crate) mod reports;
pub(crate) mod scheduled;
pub(crate) mod settings;
pub(crate) mod topics;
pub(crate) mod transactions;
pub(crate) mod users;
pub(crate) mod waiting;

use std::pin::Pin;

use ottla_engine::{lag::Total, revocation_warning};
use ottla_monitor::Visible;
use serde_json::{Value, json};
use tokio::task::{JoinHandle, spawn_local};

use crate::{
    reply::{Answer, Error, Reply},
    request::{Query, Request},
};

/// Runs a change as a task, so that it is completed and audited even if the client leaves. The task must own the
/// request, whose body holds its place among the running changes.
pub(crate) fn complete(change: Pin<Box<dyn Future<Output = Answer>>>) -> JoinHandle<Answer> {
    spawn_local(change)
}

/// The answer to a change that has no result.
fn done() -> Answer {
    Ok(Reply::json(&json!({})))
}

/// The answer to a change of users or permissions. It says if a restore would undo a revocation.
fn changed_access(request: &Request, mut answer: Value) -> Reply {
    if let Some(warning) = revocation_warning(request.broker().controller()) {
        answer["backup_warning"] = warning.into();
    }
    Reply::json(&answer)
}

/// Adds `lag` to an object of the API, and the fields that mark it as incomplete.
fn with_lag(total: &Total, mut item: Value) -> Value {
    item["lag"] = total.lag().into();
    if total.is_incomplete() {
        item["lag_incomplete"] = true.into();
    }
    if total.uncommitted > 0 {
        item["uncommitted"] = total.uncommitted.into();
    }
    item
}

/// The place of an item in a list: a number and a text to sort by, and its index. One type keeps the binary small.
type Rank<'a> = (i64, &'a str, usize);

/// Sorts a list, and answers with a page of it. `item` gets the index.
fn ranked_list(query: &Query, ranks: Vec<Rank<'_>>, item: &dyn Fn(usize) -> Value) -> Answer {
    Ok(Reply::json(&ranked(query, ranks, item)?))
}

/// The body of that answer.
fn ranked(query: &Query, mut ranks: Vec<Rank<'_>>, item: &dyn Fn(usize) -> Value) -> Result<Value, Error> {
    ranks.sort();
    query.listing(&mut ranks, |rank| item(rank.2))
}
