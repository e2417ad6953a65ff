//! Lists and cancels the waiting records of a topic with a schedule. The engine answers these calls.

use hyper::StatusCode;
use ottla_engine::{
    queues::delivery::{ScheduleError, schedule_change},
    rules::ResourceKind,
};
use ottla_operator::{OperatorError, ScheduleCall};
use serde::Deserialize;

use super::complete;
use crate::{
    reply::{Answer, Error, Reply},
    request::{Request, parse_json},
};

/// The body of a cancellation.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Cancellation {
    key: Option<String>,
    key_base64: Option<String>,
    all: bool,
    after: Option<String>,
}

pub(crate) async fn list(request: Request) -> Answer {
    let query = &request.query;
    let topic = request.names[0].clone();
    query.allow_only(&["key", "key_base64", "after", "limit"])?;
    let [key, key_base64, after] =
        ["key", "key_base64", "after"].map(|name| query.text(name).map(Into::into));
    let limit = query.value("limit")?;
    answer(request, ScheduleCall { cancels: false, topic, key, key_base64, all: false, after, limit }).await
}

pub(crate) async fn cancel(request: Request) -> Answer {
    let Cancellation { key, key_base64, all, after } = parse_json(&request.body)?;
    let topic = request.names[0].clone();
    let call = ScheduleCall { cancels: true, topic, key, key_base64, all, after, limit: None };
    complete(Box::pin(answer(request, call))).await?
}

async fn answer(request: Request, call: ScheduleCall) -> Answer {
    request.check(call.operation(), ResourceKind::Topic, &call.topic)?;
    let outcome = request.broker().delivery().answer_schedule_call(&call).await;
    if let Some(change) = schedule_change(&call, &outcome) {
        request.audit(change, &call.topic);
    }
    match outcome {
        // HTTP reports a conflict here, whereas the command reports an invalid call.
        Err(ScheduleError::Protected(why)) => Err(Error::new(StatusCode::CONFLICT, why.to_string())),
        answer => Ok(Reply::json(&answer.map_err(OperatorError::from)?)),
    }
}
