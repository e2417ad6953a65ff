//! The scheduled records and dead letters that have not reached their topics yet.

use ottla_engine::{
    queues::delivery::{Obstacle, Waiting},
    rules::ResourceKind,
};
use ottla_monitor::waiting_kind;
use serde_json::{Value, json};

use super::ranked_list;
use crate::{reply::Answer, request::Request};

pub(crate) async fn list(request: Request) -> Answer {
    let waiting = request.broker().delivery().waiting().await?;
    let query = &request.query;
    let by_records = query.choice("sort", &["topic", "records"])? == "records";
    let found = waiting.iter().enumerate();
    let found =
        found.filter(|(_, it)| query.finds(&it.topic) && request.sees(ResourceKind::Topic, &it.topic));
    let ranks = found.map(|(at, it)| (if by_records { it.records as i64 } else { 0 }, "", at));
    ranked_list(query, ranks.collect(), &|at| to_json(&waiting[at]))
}

pub(super) fn to_json(waiting: &Waiting) -> Value {
    json!({
        "topic": waiting.topic,
        "kind": waiting_kind(waiting.has_dead_letters),
        "records": waiting.records,
        "bytes": waiting.bytes,
        "first_due": waiting.first_due.0,
        "obstacle": waiting.obstacle.as_ref().map(Obstacle::to_string),
    })
}
