//! Passes a client's request to other brokers. They run the same handler for the same user and address, so they check the
//! permissions. The owner of a change writes its audit line.

use std::{net::SocketAddr, rc::Rc, time::Duration};

use ottla_storage::Shard;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    Answers, PATIENCE,
    calls::{Question, ask, ask_each},
    other_nodes,
};
use crate::{
    api::peers::Peers,
    endpoints::{Endpoint, Owner},
    reply::{Answer, Error, Reply},
    request::{Caller, Query, Request, Scope},
    service,
    services::Services,
};

/// How long the owner may take for a report. It may itself wait for a third broker.
const REPORT_PATIENCE: Duration = PATIENCE.saturating_add(Duration::from_millis(700));
/// How long a broker that has just answered may take for a change or a search.
pub(crate) const WORK_PATIENCE: Duration = Duration::from_secs(30);

/// A request between brokers.
#[derive(Deserialize, Serialize)]
pub(super) struct Passed {
    method: String,
    path: String,
    query: String,
    body: Vec<u8>,
    user: Option<String>,
    peer: SocketAddr,
    command_flags: String,
    checks_permissions: bool,
    scope: Scope,
}

/// Runs the handler on the broker that owns the subject of the request.
pub(crate) async fn dispatch(mut request: Request) -> Answer {
    let node = match request.endpoint.owner() {
        Owner::Any => None,
        Owner::Coordinator => owner(&request, Shard::of_name(&request.names[0])),
        Owner::Named => {
            let node = named(&request)?;
            request.names.remove(0);
            request.scope = Scope::Broker;
            node
        }
    };
    match node {
        None => (request.endpoint.handler)(request).await,
        Some(node) if request.endpoint.method == "GET" => pass(&request, node, REPORT_PATIENCE).await,
        Some(node) => work_at(&request, node).await,
    }
}

/// The broker that serves a shard, if the request can be passed to it.
pub(crate) fn owner(request: &Request, shard: Shard) -> Option<i32> {
    Peers::of(request.broker()).callable_leader(shard).filter(|_| request.scope == Scope::Cluster)
}

/// Passes on a request that may take long. A broker that hangs does not get it, so the client soon learns that nothing has changed.
pub(crate) async fn work_at(request: &Request, node: i32) -> Answer {
    let is_change = request.endpoint.method != "GET";
    let explained = |error: Error, outcome: &str| match is_change {
        true => Error::new(error.status, format!("{}; {outcome}", error.message)),
        false => error,
    };
    let ping = ask(request.broker(), node, &Question::Ping, PATIENCE);
    ping.await.map_err(|error| explained(error, "nothing has changed"))?;
    let answer = pass(request, node, WORK_PATIENCE).await;
    if is_change {
        request.services.surveys.outdate();
    }
    answer.map_err(|error| explained(error, "the change may have happened"))
}

/// Asks all other brokers for their parts of the answer.
pub(crate) fn parts<T: DeserializeOwned>(request: &Request) -> impl Future<Output = Answers<T>> + use<T> {
    parts_of(request, &other_nodes(request.broker()), PATIENCE)
}

/// The same for some brokers. A request for one broker's part asks nobody.
pub(crate) fn parts_of<T: DeserializeOwned>(
    request: &Request,
    nodes: &[i32],
    patience: Duration,
) -> impl Future<Output = Answers<T>> + use<T> {
    let scope = Scope::Part { brokers: nodes.len() + 1 };
    let nodes = nodes.iter().filter(|_| request.scope == Scope::Cluster);
    ask_each(request.broker(), &mut nodes.map(|node| (*node, Passed::question(request, scope))), patience)
}

/// The broker in the path, unless it is this one.
fn named(request: &Request) -> Result<Option<i32>, Error> {
    let (broker, name) = (request.broker(), &request.names[0]);
    match name.parse() {
        Ok(id) if id == broker.settings().node_id => Ok(None),
        Ok(id) if request.scope == Scope::Cluster && broker.ownership().view().node(id).is_some() => {
            Ok(Some(id))
        }
        _ => Err(Error::not_found(format!("no running broker has the id {name:?}"))),
    }
}

async fn pass(request: &Request, node: i32, patience: Duration) -> Answer {
    let (status, body) =
        ask(request.broker(), node, &Passed::question(request, Scope::Broker), patience).await?;
    Ok(Reply::text("application/json", body).with_status(status))
}

impl Passed {
    fn question(request: &Request, scope: Scope) -> Question {
        Question::Request(Self {
            method: request.endpoint.method.into(),
            path: request.path.clone(),
            query: request.query.encoded(),
            body: request.body.to_vec(),
            user: request.caller.user.clone(),
            peer: request.caller.peer,
            command_flags: request.command_flags.clone(),
            checks_permissions: request.broker().security().checks_permissions(),
            scope,
        })
    }

    pub(super) async fn answer(self, services: &Rc<Services>) -> Answer {
        if self.checks_permissions && !services.broker().security().checks_permissions() {
            let me = services.broker().settings().node_id;
            return Err(Error::forbidden(format!(
                "broker {me} checks no permissions, so it takes no requests through a broker that does"
            )));
        }
        let (endpoint, names) = Endpoint::find(&self.method, &self.path)?;
        let request = Request {
            services: services.clone(),
            caller: Caller::new(self.user, false, self.peer),
            command_flags: self.command_flags,
            endpoint,
            path: self.path,
            scope: self.scope,
            names,
            query: Query::parse(&self.query),
            content_type: String::new(),
            body: self.body.into(),
        };
        service::run(request).await
    }
}
