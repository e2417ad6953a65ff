//! The sessions and retained messages of MQTT, and the connections of a user. The engine answers these calls.

use ottla_engine::operator::{OperatorCall, Paging, SessionName, SessionQuery};
use serde_json::{Value, json};

use crate::{
    forward,
    reply::{Answer, Error, Reply},
    request::{Query, Request},
};

/// The usual number of items in a page.
const PAGE_ITEMS: usize = 50;

pub(crate) async fn sessions(request: Request) -> Answer {
    let query = &request.query;
    query.allow_only(&["user", "client_id", "search", "connected", "after", "limit"])?;
    let [user, client_id, search] =
        ["user", "client_id", "search"].map(|name| query.text(name).map(Into::into));
    let selected = SessionQuery { user, client_id, search, connected: query.value("connected")? };
    operate(&request, OperatorCall::Sessions(selected, paging(query)?)).await
}

pub(crate) async fn session(request: Request) -> Answer {
    request.query.allow_only(&["after", "limit"])?;
    operate(&request, OperatorCall::Session(name(&request), paging(&request.query)?)).await
}

pub(crate) async fn kick(request: Request) -> Answer {
    operate(&request, OperatorCall::Kick(name(&request))).await
}

pub(crate) async fn delete_session(request: Request) -> Answer {
    operate(&request, OperatorCall::DeleteSession(name(&request))).await
}

pub(crate) async fn retained(request: Request) -> Answer {
    request.query.allow_only(&["filter", "after", "limit"])?;
    let filter = request.query.text("filter").unwrap_or("#");
    operate(&request, OperatorCall::Retained(filter.into(), paging(&request.query)?)).await
}

pub(crate) async fn disconnect_user(request: Request) -> Answer {
    let call = OperatorCall::DisconnectUser(request.names[0].clone());
    admit(&request, &call)?;
    let asking = forward::parts::<Value>(&request);
    let (own, others) = (request.broker().operator().operate(call).await?, asking.await);
    let closed =
        others.parts.iter().map(|(_, it)| it).chain([&own]).filter_map(|it| it["connections"].as_u64());
    Ok(others.missing.reply(json!({ "connections": closed.fold(0, u64::saturating_add) })))
}

async fn operate(request: &Request, call: OperatorCall) -> Answer {
    admit(request, &call)?;
    Ok(Reply::json(&request.broker().operator().operate(call).await?))
}

/// Checks the permission, and audits a change.
fn admit(request: &Request, call: &OperatorCall) -> Result<(), Error> {
    let (operation, kind, name) = call.permission();
    request.check(operation, kind, name)?;
    if let Some((change, name)) = call.change().filter(|_| !request.is_part()) {
        request.audit(change, &name);
    }
    Ok(())
}

fn name(request: &Request) -> SessionName {
    SessionName { user: request.names[0].clone(), client_id: request.names[1].clone() }
}

fn paging(query: &Query) -> Result<Paging, Error> {
    Ok(Paging {
        after: query.text("after").map(Into::into),
        limit: query.value("limit")?.unwrap_or(PAGE_ITEMS),
    })
}
