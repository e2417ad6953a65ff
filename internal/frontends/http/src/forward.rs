//! Passes a client's request to other brokers. They run the same handler for the same user and address, so they check the
//! permissions. The owner of a change writes its audit line.

use std::time::Duration;

use ottla_monitor::{Answers, PEER_TIMEOUT, other_nodes};
use ottla_storage::Shard;
use serde::de::DeserializeOwned;

use crate::{
    cluster::{
        calls::{Passed, Question, Scope, ask, ask_each},
        owners::Owners,
    },
    reply::{Answer, Error, Reply},
    request::Request,
};

/// How long a broker that has just answered may take for a change or a search.
pub(crate) const WORK_PATIENCE: Duration = Duration::from_secs(30);

/// The broker that serves a shard, if the request can be passed to it.
pub(crate) fn owner(request: &Request, shard: Shard) -> Option<i32> {
    Owners::of(request.broker()).other_leader(shard).filter(|_| request.scope == Scope::Cluster)
}

/// Passes on a request that may take long. A broker that hangs does not get it, so the client soon learns that nothing has changed.
pub(crate) async fn work_at(request: &Request, node: i32) -> Answer {
    let is_change = request.method != "GET";
    let explained = |error: Error, outcome: &str| match is_change {
        true => Error::new(error.status, format!("{}; {outcome}", error.message)),
        false => error,
    };
    let ping = ask(request.broker(), node, &Question::Ping, PEER_TIMEOUT);
    ping.await.map_err(|error| explained(error, "nothing has changed"))?;
    let answer = pass(request, node, WORK_PATIENCE).await;
    if is_change {
        request.services.monitor.surveys.outdate();
    }
    answer.map_err(|error| explained(error, "the change may have happened"))
}

/// Asks all other brokers for their parts of the answer.
pub(crate) fn parts<T: DeserializeOwned>(request: &Request) -> impl Future<Output = Answers<T>> + use<T> {
    parts_of(request, &other_nodes(request.broker()), PEER_TIMEOUT)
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

pub(crate) async fn pass(request: &Request, node: i32, patience: Duration) -> Answer {
    let (status, body) =
        ask(request.broker(), node, &Passed::question(request, Scope::Broker), patience).await?;
    Ok(Reply::text("application/json", body).with_status(status))
}

impl Passed {
    fn question(request: &Request, scope: Scope) -> Question {
        Question::Request(Self {
            method: request.method.into(),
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
}
