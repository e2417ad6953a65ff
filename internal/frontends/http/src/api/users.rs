//! Lists, adds and removes users, and changes their passwords.

use hyper::StatusCode;
use ottla_engine::{
    UserChange, credentials,
    rules::{Mechanism, Operation, ResourceKind, check_password, check_user_name},
};
use ottla_operator::{EndedLogins, OperatorCall};
use serde::Deserialize;
use serde_json::json;
use tokio::task::spawn_blocking;

use super::{
    changed_access, complete, done,
    operator::{operate, run_and_audit},
    ranked_list,
};
use crate::{
    reply::{Answer, Error},
    request::{CLUSTER, Request, parse_json},
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UserBody {
    name: Option<String>,
    password: String,
    /// Whether the connections with the old password stay open.
    #[serde(default)]
    rotate: bool,
}

pub(crate) async fn list(request: Request) -> Answer {
    request.check(Operation::Describe, ResourceKind::Cluster, CLUSTER)?;
    request.query.allow_only(&["search", "sort", "order", "offset", "limit"])?;
    request.query.choice("sort", &["name"])?;
    let passwords = request.broker().security().users();
    let settings = request.broker().settings();
    let by_user = passwords.chunk_by(|one, other| one.0 == other.0);
    let users = Vec::from_iter(by_user.filter(|passwords| request.query.finds(&passwords[0].0)));
    ranked_list(&request.query, (0..users.len()).map(|at| (0, "", at)).collect(), &|at| {
        let name = &users[at][0].0;
        json!({
            "name": name,
            "mechanisms": Vec::from_iter(users[at].iter().map(|(_, mechanism, _)| mechanism.name())),
            "super_user": settings.super_users.contains(&format!("User:{name}")),
        })
    })
}

pub(crate) async fn add(request: Request) -> Answer {
    request.check(Operation::Alter, ResourceKind::Cluster, CLUSTER)?;
    let UserBody { name, password, .. } = parse_json(&request.body)?;
    let name = name.filter(|name| !name.is_empty()).ok_or_else(|| Error::invalid("the user needs a name"))?;
    if !mechanisms(&request, &name).is_empty() {
        return Err(Error::new(StatusCode::CONFLICT, format!("the user {name:?} exists")));
    }
    check_user_name(&name).map_err(Error::invalid)?;
    if request.broker().security().would_take_over(&name) {
        let why = format!(
            "the name {name:?} has Allows that may belong to a token or a certificate; choose another name, or remove them first"
        );
        return Err(Error::new(StatusCode::CONFLICT, why));
    }
    let reply = complete(Box::pin(async move { set_password(&request, &name, password).await })).await??;
    Ok(reply.with_status(StatusCode::CREATED))
}

pub(crate) async fn change(request: Request) -> Answer {
    let name = find(&request)?;
    check_user_name(&name).map_err(Error::invalid)?;
    let UserBody { name: None, password, rotate } = parse_json(&request.body)? else {
        return Err(Error::invalid("the name of a user cannot change"));
    };
    complete(Box::pin(async move {
        set_password(&request, &name, password).await?;
        if !rotate {
            end_old_logins(&request, name).await?;
        }
        Ok(changed_access(&request, json!({})))
    }))
    .await?
}

pub(crate) async fn remove(request: Request) -> Answer {
    let call = OperatorCall::RemoveUser(request.names[0].clone());
    complete(Box::pin(async move { operate(&request, call).await })).await?
}

/// The user in the path, if the caller may change users.
fn find(request: &Request) -> Result<String, Error> {
    request.check(Operation::Alter, ResourceKind::Cluster, CLUSTER)?;
    let name = &request.names[0];
    if mechanisms(request, name).is_empty() {
        return Err(Error::not_found(format!("there is no user {name:?}")));
    }
    Ok(name.clone())
}

fn mechanisms(request: &Request, name: &str) -> Vec<Mechanism> {
    Mechanism::ALL.into_iter().filter(|it| request.broker().security().has_password(name, *it)).collect()
}

async fn set_password(request: &Request, name: &str, password: String) -> Answer {
    check_password(&password).map_err(|why| Error::invalid(format!("the password {why}")))?;
    let random = request.broker().random().clone();
    let stored = spawn_blocking(move || credentials(&password, &*random)).await?;
    let changes = stored.map(|it| (name.to_owned(), UserChange::Set(it)));
    request.broker().controller().alter_users(changes.into()).await?;
    request.audit("changed or removed the password of a user", &name);
    done()
}

async fn end_old_logins(request: &Request, name: String) -> Result<(), Error> {
    let why = match run_and_audit(request, OperatorCall::EndLogins(name)).await {
        Ok(answer) => match EndedLogins::deserialize(answer).map_err(Error::unavailable)?.older_broker {
            None => return Ok(()),
            Some(node) => {
                format!("broker {node} is older, and keeps the connections until you disconnect the user")
            }
        },
        Err(error) => error.message,
    };
    Err(Error::unavailable(format!("the password is changed, but {why}")))
}
