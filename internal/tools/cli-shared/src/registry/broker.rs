//! Calls the REST API of the broker's registry through the Kafka connection, which has the user's TLS and login.

use std::{
    panic::resume_unwind,
    sync::atomic::{AtomicI32, Ordering::Relaxed},
    thread,
};

use bytes::Bytes;
use ottla_client::{Admin, ErrorKind};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

use crate::failure::{Exit, Failure};

const PAGE_ITEMS: usize = 1000;
const TOO_LARGE: u16 = 413;
const UNAVAILABLE: u16 = 503;
const INVALID_SCHEMA: u32 = 42201;

/// The registry of a cluster. Any broker can answer.
pub struct BrokerRegistry {
    admin: Admin,
    /// The broker that has answered last, or -1.
    preferred: AtomicI32,
}

/// Why a call has failed.
#[derive(Debug)]
pub enum Refusal {
    /// The cluster is Apache Kafka.
    NoRegistry,
    /// An error of the REST API.
    Answered { status: u16, code: u32, message: String },
    /// No broker has given a usable answer.
    Failed(Failure),
}

#[derive(Deserialize)]
struct ErrorBody {
    error_code: u32,
    message: String,
}

impl BrokerRegistry {
    /// It sends nothing yet.
    pub fn new(admin: Admin) -> Self {
        Self { admin, preferred: AtomicI32::new(-1) }
    }

    pub fn get<T: DeserializeOwned>(&self, target: &str) -> Result<T, Refusal> {
        self.call("GET", target, &Value::Null)
    }

    /// Like [`get`](Self::get), with `None` for something that does not exist.
    pub fn find<T: DeserializeOwned>(&self, target: &str) -> Result<Option<T>, Refusal> {
        match self.get(target) {
            Err(Refusal::Answered { status: 404, .. }) => Ok(None),
            answer => answer.map(Some),
        }
    }

    /// Reads all pages of a list. `target` must have a parameter already.
    pub fn list<T: DeserializeOwned>(&self, target: &str) -> Result<Vec<T>, Refusal> {
        let mut all = Vec::new();
        let mut limit = PAGE_ITEMS;
        loop {
            match self.get::<Vec<T>>(&format!("{target}&offset={}&limit={limit}", all.len())) {
                Err(Refusal::Answered { status: TOO_LARGE, .. }) if limit > 1 => limit = limit.div_ceil(4),
                page => {
                    let before = all.len();
                    all.extend(page?);
                    if all.len() - before < limit {
                        return Ok(all);
                    }
                }
            }
        }
    }

    /// If a broker fails, the next one gets the call. So a repetition of the call must do no harm.
    pub fn call<T: DeserializeOwned>(&self, method: &str, target: &str, body: &Value) -> Result<T, Refusal> {
        serde_json::from_slice(&self.send(method, target, body)?).map_err(unreadable)
    }

    fn send(&self, method: &str, target: &str, body: &Value) -> Result<Bytes, Refusal> {
        let call = Bytes::from(format!("registry {method} {target}\n{body}"));
        let cannot_start = |error| Refusal::Failed(Failure::other(format!("cannot start a thread: {error}")));
        // The loops over records cannot await, and a thread cannot enter a second runtime.
        let work = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.map_err(cannot_start)?.block_on(self.ask_any(&call))
        };
        thread::scope(|scope| {
            let thread = thread::Builder::new().spawn_scoped(scope, work).map_err(cannot_start)?;
            thread.join().unwrap_or_else(|panic| resume_unwind(panic))
        })
    }

    async fn ask_any(&self, call: &Bytes) -> Result<Bytes, Refusal> {
        let preferred = self.preferred.load(Relaxed);
        let mut answer = match preferred {
            ..0 => Err(Refusal::Failed(Failure::new(Exit::Unreachable, "the cluster has no broker"))),
            _ => self.ask(preferred, call).await,
        };
        if !answer.as_ref().is_err_and(Refusal::is_about_broker) {
            return answer;
        }
        let cluster = self.admin.describe_cluster().await.map_err(|error| Refusal::Failed(error.into()))?;
        let mut brokers = Vec::from_iter(cluster.brokers.iter().map(|it| it.id));
        brokers.sort_by_key(|it| *it == preferred);
        for broker in brokers {
            answer = self.ask(broker, call).await;
            if !answer.as_ref().is_err_and(Refusal::is_about_broker) {
                self.preferred.store(broker, Relaxed);
                break;
            }
        }
        answer
    }

    async fn ask(&self, broker: i32, call: &Bytes) -> Result<Bytes, Refusal> {
        let answer = match self.admin.operate(broker, call.clone()).await {
            Err(error) if error.kind() == ErrorKind::UnsupportedVersion => None,
            answer => answer.map_err(|error| Refusal::Failed(error.into()))?,
        };
        let answer = answer.unwrap_or_default();
        let (line, body) = answer.split_at_checked("200\n".len()).ok_or(Refusal::NoRegistry)?;
        match String::from_utf8_lossy(line).trim_end().parse().map_err(|_| Refusal::NoRegistry)? {
            200 => Ok(answer.slice_ref(body)),
            status => {
                let ErrorBody { error_code, message } = serde_json::from_slice(body).map_err(unreadable)?;
                Err(Refusal::Answered { status, code: error_code, message })
            }
        }
    }
}

impl Refusal {
    /// Whether another broker may do better.
    fn is_about_broker(&self) -> bool {
        matches!(self, Self::Failed(_) | Self::Answered { status: UNAVAILABLE, .. })
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NoRegistry => Self::other("this cluster has no schema registry")
                .hint("Only Ottla brokers have one built in."),
            Refusal::Failed(failure) => failure,
            Refusal::Answered { status, code, message } => match (status, code) {
                (400, _) | (_, INVALID_SCHEMA) => Self::usage(message),
                (403, _) => Self::new(Exit::Denied, format!("{message} (AUTHORIZATION_FAILED)"))
                    .hint("An administrator can grant the permission with `ottla acl add`."),
                (404, _) => Self::new(Exit::NotFound, message).hint(
                    "`ottla schema list --deleted` lists the subjects, and with a subject its versions.",
                ),
                (UNAVAILABLE, _) => Self::new(Exit::Unreachable, message),
                _ => Self::other(message),
            },
        }
    }
}

fn unreadable(error: serde_json::Error) -> Refusal {
    Refusal::Failed(Failure::other(format!("cannot read the broker's answer: {error}")))
}
