//! The JSON API of topics, records, groups, transactions, users and settings. Each handler asks for the same permissions, and
//! writes the same audit lines, as the matching Kafka request.

pub(crate) mod body;
pub(crate) mod dead_letters;
pub(crate) mod empty;
mod errors;
pub(crate) mod groups;
pub(crate) mod offsets;
pub(crate) mod open_transactions;
pub(crate) mod operator;
pub(crate) mod partitions;
pub(crate) mod peers;
pub(crate) mod permissions;
mod positions;
pub(crate) mod produce;
pub(crate) mod quotas;
pub(crate) mod records;
pub(crate) mod settings;
pub(crate) mod topics;
pub(crate) mod transactions;
pub(crate) mod users;
pub(crate) mod waiting;

use std::{pin::Pin, time::Duration};

use ottla_budget::{Budget, Reservation};
use ottla_engine::rules::ResourceKind;
use ottla_lean::LeanSort;
use serde_json::{Value, json};
use tokio::{
    runtime::Handle,
    task::{JoinHandle, spawn_local},
    time::sleep,
};

use crate::{
    reply::{Answer, Error, Reply},
    request::Query,
};

/// Shorter bodies and responses do not count against the budget. So an operator can still see why memory is short.
pub(crate) const UNCOUNTED_BYTES: usize = 256 << 10;
/// How often a request asks for memory, and the pause in between.
const MEMORY_ATTEMPTS: usize = 100;
pub(crate) const MEMORY_PAUSE: Duration = Duration::from_millis(10);
const SHORT_OF_MEMORY: &str = "the broker is short of memory; try again, or raise memory.budget";

/// Whether the user may describe a topic or a group.
type Sees<'a> = &'a dyn Fn(ResourceKind, &str) -> bool;

/// Runs a change as a task, so that it is completed and audited even if the client leaves. The task must own the
/// request, whose body holds its place among the running changes.
pub(crate) fn complete(change: Pin<Box<dyn Future<Output = Answer>>>) -> JoinHandle<Answer> {
    spawn_local(change)
}

/// The answer to a change that has no result.
fn done() -> Answer {
    Ok(Reply::json(&json!({})))
}

/// The place of an item in a list: a number and a text to sort by, and its index. One type keeps the binary small.
type Rank<'a> = (i64, &'a str, usize);

/// Sorts a list, and answers with a page of it. `item` gets the index.
fn ranked_list(query: &Query, ranks: Vec<Rank<'_>>, item: &dyn Fn(usize) -> Value) -> Answer {
    Ok(Reply::json(&ranked(query, ranks, item)?))
}

/// The body of that answer.
fn ranked(query: &Query, mut ranks: Vec<Rank<'_>>, item: &dyn Fn(usize) -> Value) -> Result<Value, Error> {
    ranks.lean_sort();
    query.listing(&mut ranks, |rank| item(rank.2))
}

/// Takes memory from the budget, but leaves a quarter to Kafka clients.
pub(crate) fn try_reserve(memory: &Budget, bytes: usize) -> Result<Reservation, Error> {
    (bytes <= memory.spare()).then(|| memory.try_reserve(bytes)).flatten().ok_or_else(short_of_memory)
}

pub(crate) fn short_of_memory() -> Error {
    Error::unavailable(SHORT_OF_MEMORY)
}

fn is_short_of_memory(error: &Error) -> bool {
    error.message == SHORT_OF_MEMORY
}

/// Like [`try_reserve`], but it blocks for a while if memory is short. So the HTTP thread must not call it.
fn reserve(memory: &Budget, bytes: usize) -> Result<Reservation, Error> {
    for _ in 1..MEMORY_ATTEMPTS {
        if let Ok(held) = try_reserve(memory, bytes) {
            return Ok(held);
        }
        Handle::current().block_on(sleep(MEMORY_PAUSE));
    }
    try_reserve(memory, bytes)
}
