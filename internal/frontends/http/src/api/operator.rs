//! The sessions and retained messages of MQTT, and the connections of a user. The engine answers these calls.

use ottla_operator::{Disconnected, OperatorCall, Paging, SessionName, SessionQuery};
use serde::Deserialize;
use serde_json::{Value, json};

use super::complete;
use crate::{
    forward,
    reply::{Answer, Error, Reply},
    request::{Query, Request, parse_json},
};

/// The usual number of items in a page.
const PAGE_ITEMS: usize = 50;

pub(crate) async fn sessions(request: Request) -> Answer {
    let query = &request.query;
    query.allow_only(&["user", "client_id", "search", "connected", "after", "limit"])?;
    let [user, client_id] = ["user", "client_id"].map(|name| query.text(name).map(Into::into));
    let search = query.text("search").map(|it| it.trim().into());
    let selected = SessionQuery { user, client_id, search, connected: query.value("connected")? };
    operate(&request, OperatorCall::Sessions(selected, paging(query)?)).await
}

pub(crate) async fn session(request: Request) -> Answer {
    request.query.allow_only(&["after", "limit"])?;
    operate(&request, OperatorCall::Session(name(&request), paging(&request.query)?)).await
}

pub(crate) async fn kick(request: Request) -> Answer {
    change_session(request, OperatorCall::Kick).await
}

pub(crate) async fn delete_session(request: Request) -> Answer {
    change_session(request, OperatorCall::DeleteSession).await
}

pub(crate) async fn retained(request: Request) -> Answer {
    request.query.allow_only(&["filter", "after", "limit"])?;
    let filter = request.query.text("filter").unwrap_or("#");
    operate(&request, OperatorCall::Retained(filter.into(), paging(&request.query)?)).await
}

pub(crate) async fn remove_retained(request: Request) -> Answer {
    let call = OperatorCall::RemoveRetained(parse_json(&request.body)?);
    complete(Box::pin(async move { operate(&request, call).await })).await?
}

pub(crate) async fn disconnect_user(request: Request) -> Answer {
    complete(Box::pin(disconnect_everywhere(request))).await?
}

async fn disconnect_everywhere(request: Request) -> Answer {
    let call = OperatorCall::DisconnectUser(request.names[0].clone());
    check_permission(&request, &call)?;
    let asking = forward::parts::<Disconnected>(&request);
    let own = run_and_audit(&request, call).await;
    let others = asking.await;
    if !request.is_part() {
        // This also reaches a broker that is out of touch, and so was not asked.
        request.broker().operator().operate(OperatorCall::EndLogins(request.names[0].clone())).await?;
    }
    if let Some((_, reason)) = others.missing.brokers().next() {
        return Err(Error::unavailable(format!(
            "{reason}, so {:?} may still be connected",
            request.names[0]
        )));
    }
    let own = Disconnected::deserialize(own?).map_or(0, |it| it.connections);
    let connections = others.parts.iter().map(|(_, it)| it.connections).fold(own, usize::saturating_add);
    Ok(Reply::json(&json!(Disconnected { connections })))
}

async fn change_session(request: Request, change: fn(SessionName) -> OperatorCall) -> Answer {
    complete(Box::pin(async move { operate(&request, change(name(&request))).await })).await?
}

pub(super) async fn operate(request: &Request, call: OperatorCall) -> Answer {
    check_permission(request, &call)?;
    Ok(Reply::json(&run_and_audit(request, call).await?))
}

fn check_permission(request: &Request, call: &OperatorCall) -> Result<(), Error> {
    call.permission().map_or(Ok(()), |(operation, kind, name)| request.check(operation, kind, name))
}

pub(super) async fn run_and_audit(request: &Request, call: OperatorCall) -> Result<Value, Error> {
    let outcome = request.broker().operator().operate(call.clone()).await;
    if let Some((change, name)) = call.audit_line(&outcome).filter(|_| !request.is_part()) {
        request.audit(&change, &name);
    }
    Ok(outcome?)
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
