//! Answers the [questions](Question) of other brokers.

use std::{
    rc::{Rc, Weak},
    sync::Arc,
};

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::StatusCode;
use ottla_monitor::{PEER_TIMEOUT, Share};
use ottla_storage::{PEER_BYTES_MAX, PeerCall};
use tokio::{
    sync::{Semaphore, mpsc},
    task::spawn_local,
    time::timeout,
};

use crate::{
    cluster::{
        calls::{Passed, Question},
        defaults, leaders,
    },
    endpoints::Endpoint,
    memory::{UNCOUNTED_BYTES, try_reserve},
    reply::{Answer, Error, Reply, holding},
    request::{Caller, Query, Request, parse_json},
    service,
    services::Services,
};

/// How many questions are answered at a time.
const RUNNING_MAX: usize = 256;

/// Runs until the services are dropped.
pub(crate) async fn serve(services: Weak<Services>, mut calls: mpsc::Receiver<PeerCall>) {
    let lookups = Arc::new(Semaphore::new(RUNNING_MAX));
    while let Some(PeerCall { body, answer: sender, .. }) = calls.recv().await {
        let Some(services) = services.upgrade() else { return };
        if sender.is_closed() {
            continue;
        }
        let Ok(lookup) = lookups.clone().try_acquire_owned() else {
            let _ = sender.send(refusal(&Error::unavailable("too many requests are running; try again")));
            continue;
        };
        spawn_local(async move {
            let answering = async {
                let question = parse_json(&body)?;
                // Hundreds of queues may wait for jobs. Their memory and their callers limit these calls.
                let _lookup = (!matches!(&question, Question::Jobs(_))).then_some(lookup);
                encode(&services, answer(&services, question).await?).await
            };
            let _ = sender.send(answering.await.unwrap_or_else(|error| refusal(&error)));
        });
    }
}

async fn answer(services: &Rc<Services>, question: Question) -> Answer {
    let broker = services.broker();
    // The caller may know a topic or a permission that has not arrived here yet.
    let late = |_| Error::unavailable("the broker has not read the latest changes yet; try again");
    timeout(PEER_TIMEOUT, broker.controller().catch_up()).await.map_err(late)??;
    services.monitor.check_cluster()?;
    match question {
        Question::Ping => Reply::of(&()),
        Question::Survey => Reply::of(&Share::of(&services.monitor).await),
        Question::Partitions(lookups, detail) => Reply::of(&leaders::look(broker, &lookups, &detail).await?),
        Question::Jobs(call) => Reply::of(&services.workers.answer_peer(call).await),
        Question::Alerts(sender, sent) => Reply::of(&services.monitor.answer_sender(sender, sent).await),
        Question::HttpWorkers(mut queues) => {
            queues.retain(|it| broker.queues().has_http_workers(it));
            Reply::of(&queues)
        }
        Question::OwnRetention => Reply::of(&defaults::own_retention(broker)),
        Question::Request(passed) => passed.answer(services).await,
    }
}

async fn encode(services: &Services, reply: Reply) -> Result<Bytes, Error> {
    let status = reply.status;
    let body = Limited::new(reply.into_response().into_body(), PEER_BYTES_MAX - size_of::<u16>());
    let body = body.collect().await.map_err(|_| {
        let me = services.broker().settings().node_id;
        let why = format!(
            "broker {me} has run the request, but its answer is too long to pass on; ask it directly"
        );
        Error::new(StatusCode::MISDIRECTED_REQUEST, why)
    })?;
    let bytes = framed(status, &body.to_bytes());
    // The client must learn of a change that has happened, even if memory is short.
    let held = try_reserve(services.broker().memory(), bytes.len().saturating_sub(UNCOUNTED_BYTES)).ok();
    Ok(holding(bytes, held))
}

fn refusal(error: &Error) -> Bytes {
    framed(error.status, format!("{}\n", error.to_json()).as_bytes())
}

fn framed(status: StatusCode, body: &[u8]) -> Bytes {
    [&status.as_u16().to_be_bytes(), body].concat().into()
}

impl Passed {
    async fn answer(self, services: &Rc<Services>) -> Answer {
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
            method: endpoint.method,
            path: self.path,
            scope: self.scope,
            names,
            query: Query::parse(&self.query),
            content_type: String::new(),
            body: self.body.into(),
        };
        service::run(endpoint, request).await
    }
}
