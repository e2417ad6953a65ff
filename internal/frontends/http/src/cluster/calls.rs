//! Asks the HTTP threads of other brokers. A question is JSON. An answer is an HTTP status in two bytes, and a body.
//!
//! Brokers of different versions exchange these messages. So add variants and optional fields, but change none.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::{Buf, Bytes};
use hyper::StatusCode;
use ottla_engine::{Broker, queues::workers::LeaderCall};
use ottla_monitor::{Answers, Asking, Missing, PEER_TIMEOUT, Peers, Report, SentAlerts, Share, other_nodes};
use ottla_storage::{BoxFuture, PeerError, PeerService};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use crate::{
    memory::{UNCOUNTED_BYTES, try_reserve},
    reply::Error,
};

#[derive(Deserialize, Serialize)]
pub(crate) enum Question {
    Ping,
    Survey,
    Partitions(Vec<Lookup>, Detail),
    Request(Passed),
    Jobs(LeaderCall),
    /// Asks which of these queues have HTTP workers.
    HttpWorkers(Vec<Arc<str>>),
    /// Asks for the faults of a broker, with the id of the one that sends alerts, and what that one has sent.
    Alerts(i32, SentAlerts),
    /// Asks for the settings about retention that clients have set for that broker alone.
    OwnRetention,
}

/// Asks for the monitor.
pub(crate) struct OtherBrokers;

impl Peers for OtherBrokers {
    fn survey(&self, broker: &Broker) -> Asking<Share> {
        let mut questions = other_nodes(broker).into_iter().map(|node| (node, Question::Survey));
        Box::pin(ask_each(broker, &mut questions, PEER_TIMEOUT))
    }

    fn alerts(&self, broker: &Broker, sent: &SentAlerts, timeout: Duration) -> Asking<(Report, SentAlerts)> {
        let question = |node| (node, Question::Alerts(broker.settings().node_id, sent.clone()));
        Box::pin(ask_each(broker, &mut other_nodes(broker).into_iter().map(question), timeout))
    }

    fn http_workers(&self, broker: &Broker, nodes: &[i32], queues: &[Arc<str>]) -> Asking<Vec<Arc<str>>> {
        let mut questions = nodes.iter().map(|node| (*node, Question::HttpWorkers(queues.into())));
        Box::pin(ask_each(broker, &mut questions, PEER_TIMEOUT))
    }
}

/// Sends a question at once. The error says why there is no answer.
pub(crate) fn ask(
    broker: &Broker,
    node: i32,
    question: &Question,
    patience: Duration,
) -> BoxFuture<Result<(StatusCode, Bytes), Error>> {
    let failure = move |what: &str| Error::unavailable(format!("broker {node} {what}"));
    let cluster = broker.ownership().peers();
    let call = if !broker.ownership().is_in_touch() {
        Err(failure("cannot be asked, because this broker is out of touch with its cluster"))
    } else if cluster.view().node(node).is_none() {
        Err(failure("has left the cluster"))
    } else {
        serde_json::to_vec(question)
            .map(|body| cluster.ask(node, PeerService::Http, body.into(), patience))
            .map_err(Error::invalid)
    };
    let deadline = Instant::now() + patience;
    Box::pin(async move {
        let mut body = match timeout_at(deadline, call?).await {
            Ok(Ok(body)) => body,
            Ok(Err(PeerError::Unreachable(why))) => return Err(failure(&format!("cannot be asked: {why}"))),
            Ok(Err(PeerError::Unanswered)) | Err(_) => return Err(failure("does not answer")),
        };
        let status = body.try_get_u16().ok().and_then(|it| StatusCode::from_u16(it).ok());
        Ok((status.ok_or_else(|| failure("has sent an unreadable answer"))?, body))
    })
}

/// Sends all questions at once, so that the caller can work on its own part meanwhile.
pub(crate) fn ask_each<T: DeserializeOwned>(
    broker: &Broker,
    questions: &mut dyn Iterator<Item = (i32, Question)>,
    patience: Duration,
) -> impl Future<Output = Answers<T>> + use<T> {
    let calls = Vec::from_iter(questions.map(|(node, it)| (node, ask(broker, node, &it, patience))));
    let budget = broker.memory().clone();
    async move {
        let mut parts = Vec::new();
        let mut missing = Missing::default();
        let mut held = Vec::new();
        let mut bytes = 0;
        for (node, call) in calls {
            let part = call.await.and_then(|(status, body)| {
                check_status(node, status, &body)?;
                let counted = UNCOUNTED_BYTES.max(bytes);
                held.push(try_reserve(&budget, (bytes + body.len()).saturating_sub(counted))?);
                bytes += body.len();
                serde_json::from_slice(&body).map_err(|error| {
                    Error::unavailable(format!("broker {node} has sent an unreadable answer: {error}"))
                })
            });
            match part {
                Ok(part) => parts.push((node, part)),
                Err(error) => missing.add(Some(node), error.message),
            }
        }
        Answers { parts, missing, held }
    }
}

pub(crate) fn check_status(node: i32, status: StatusCode, body: &[u8]) -> Result<(), Error> {
    if status.is_success() {
        return Ok(());
    }
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let why = body["error"].as_str().unwrap_or(status.as_str());
    Err(Error::new(status, format!("broker {node} has answered: {why}")))
}

/// Which brokers a request is for.
#[derive(Clone, Copy, Deserialize, PartialEq, Serialize)]
pub(crate) enum Scope {
    Cluster,
    /// Only this one: the path names it, or another broker has passed the request on.
    Broker,
    /// Another broker joins the answers of this many.
    Part {
        brokers: usize,
    },
}

/// A request between brokers.
#[derive(Deserialize, Serialize)]
pub(crate) struct Passed {
    pub(crate) method: String,
    pub(crate) path: String,
    pub(crate) query: String,
    pub(crate) body: Vec<u8>,
    pub(crate) user: Option<String>,
    pub(crate) peer: SocketAddr,
    pub(crate) command_flags: String,
    pub(crate) checks_permissions: bool,
    pub(crate) scope: Scope,
}

/// A topic, a partition, and the offset for [`Detail::UnreadTime`] or [`Detail::StartAfterCheck`].
pub(crate) type Lookup = (Arc<str>, usize, i64);

/// The details that a leader looks up besides the [`Extent`](ottla_monitor::Extent).
#[derive(Clone, Deserialize, Serialize)]
pub(crate) enum Detail {
    None,
    /// The backlog of this share group.
    Backlog(String),
    /// The time of the first batch from the offset on, or -1 if it has none.
    UnreadTime,
    /// The first offset with this time or a later one, or else the end.
    OffsetAt(i64),
    /// The first offset after a retention check that deletes the records before this time, and those before the offset.
    StartAfterCheck(Option<i64>),
}
