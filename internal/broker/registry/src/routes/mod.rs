//! The routes of Confluent's REST API. A route checks its permission before it looks anything up.

mod lists;
mod lookups;
mod request;
mod schemas;
mod settings;
mod subjects;

use std::{borrow::Cow, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_storage::BoxFuture;
use percent_encoding::percent_decode_str;
use tokio::time::timeout;

pub use self::lookups::{find_version, readable_subjects};
use self::request::Request;
use crate::{Error, Registry, error::Code, index::GLOBAL};

/// How long a call may take.
const TIME_MAX: Duration = Duration::from_secs(30);

/// The JSON of a response.
type Answer = Result<String, Error>;

/// A request of the REST API.
#[derive(Clone, Debug)]
pub struct Call {
    pub method: String,
    /// The path with its parameters, such as `/subjects?deleted=true`.
    pub target: String,
    pub body: Bytes,
}

/// The things that a caller does with a subject.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Action {
    Read,
    Register,
    Delete,
    Configure,
}

/// The sender of a call. The empty subject stands for the whole registry.
pub trait Caller: Send + Sync {
    fn may(&self, action: Action, subject: &str) -> bool;

    /// Records a refusal, and returns its explanation.
    fn refuse(&self, action: Action, subject: &str) -> String;

    /// Records a change, such as "registered a schema".
    fn audit(&self, change: &'static str, name: &str);
}

impl Registry {
    /// Answers a call with JSON. Only the routes that end in `/schema` return the plain text of a schema.
    pub fn answer(self: &Arc<Self>, call: Call, caller: Arc<dyn Caller>) -> BoxFuture<Answer> {
        let registry = self.clone();
        Box::pin(async move {
            let (path, query) = call.target.split_once('?').unwrap_or((&call.target, ""));
            // A client whose URL ends in a slash doubles it. An empty name later in the path must not select another route.
            let path = path.trim_start_matches('/');
            let parts = path
                .strip_suffix('/')
                .unwrap_or(path)
                .splitn(7, '/')
                .map(|it| percent_decode_str(it).decode_utf8());
            let parts: Vec<Cow<'_, str>> = parts
                .collect::<Result<_, _>>()
                .map_err(|_| Code::BadRequest.because("the path is not UTF-8"))?;
            let parts = Vec::from_iter(parts.iter().map(AsRef::as_ref));
            let request = Request { registry: &registry, caller: &*caller, query, body: &call.body };
            let answer = in_time(request.answer(&call.method, &parts)).await;
            if call.method != "GET" {
                registry.wait_until_durable().await?;
            }
            answer
        })
    }

    /// Whether a caller may read the schema with this id. That needs the permission for one of its subjects.
    pub fn may_read(&self, caller: &dyn Caller, id: i32) -> bool {
        self.index().uses(id, "").any(|(subject, _)| caller.may(Action::Read, subject))
    }
}

impl Request<'_> {
    async fn answer(&self, method: &str, path: &[&str]) -> Answer {
        // The schema of an id never changes.
        if let ("GET", ["schemas", "ids", id]) = (method, path)
            && let Ok(id) = id.parse()
            && self.registry.may_read(self.caller, id)
        {
            return self.schema_json(id).await;
        }
        let answering = async {
            let _admitted = self.registry.admit(self.body).await;
            Box::pin(self.route(method, path)).await
        };
        self.after_catching_up(answering).await
    }

    /// Another broker may have made a change a moment ago. If the database cannot tell, the index still answers with what it has, but
    /// never says that something is missing or invalid: clients would not ask again.
    async fn after_catching_up<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let caught_up = self.registry.catch_up().await;
        work.await.map_err(|error| caught_up.err().unwrap_or(error))
    }

    async fn route(&self, method: &str, path: &[&str]) -> Answer {
        match (method, path) {
            ("GET" | "POST", [""]) => Ok("{}".into()),
            ("GET", ["contexts"]) => self.list_contexts(),
            ("GET", ["schemas"]) => self.list_schemas().await,
            ("GET", ["schemas", "types"]) => Ok(r#"["JSON","PROTOBUF","AVRO"]"#.into()),
            ("GET", ["schemas", "ids", id]) => self.schema_json(self.id(id)?).await,
            ("GET", ["schemas", "ids", id, "schema"]) => self.schema_text(self.id(id)?).await,
            ("GET", ["schemas", "ids", id, "subjects"]) => self.subjects_of(self.id(id)?),
            ("GET", ["schemas", "ids", id, "versions"]) => self.versions_of(self.id(id)?),
            ("POST", ["schemas", "ids", id, "reserve"]) => self.reserve(id).await,
            ("GET", ["schemas", "guids", guid]) => self.schema_json(self.id_of_guid(guid)?).await,
            ("GET", ["subjects"]) => self.list_subjects().await,
            ("POST", ["subjects", subject]) => self.look_up(subject).await,
            ("DELETE", ["subjects", subject]) => self.delete(subject, None).await,
            ("GET", ["subjects", subject, "metadata"]) => self.latest_with_metadata(subject).await,
            ("GET", ["subjects", subject, "versions"]) => self.list_versions(subject),
            ("POST", ["subjects", subject, "versions"]) => self.register(subject).await,
            ("GET", ["subjects", subject, "versions", number]) => {
                let (subject, version) = self.version(subject, number)?;
                self.version_json(&subject, version).await
            }
            ("DELETE", ["subjects", subject, "versions", number]) => self.delete(subject, Some(number)).await,
            ("GET", ["subjects", subject, "versions", number, "schema"]) => {
                self.schema_text(self.version(subject, number)?.1.id).await
            }
            ("GET", ["subjects", subject, "versions", number, "referencedby"]) => {
                self.referrers(subject, number)
            }
            ("POST", ["compatibility", "subjects", subject, "versions"]) => self.test(subject, None).await,
            ("POST", ["compatibility", "subjects", subject, "versions", number]) => {
                self.test(subject, Some(number)).await
            }
            (_, [kind @ ("config" | "mode")]) => self.settings(method, kind, GLOBAL).await,
            (_, [kind @ ("config" | "mode"), subject]) => {
                self.settings(method, kind, request::subject_name(subject)?).await
            }
            _ => Err(no_route(method)),
        }
    }
}

async fn in_time<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    timeout(TIME_MAX, work).await.map_err(|_| Code::Unavailable.because("the registry is busy; try again"))?
}

fn no_route(method: &str) -> Error {
    Code::NoPath.because(format!("the schema registry has no such path for {method}"))
}
