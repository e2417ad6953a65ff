//! The input of a handler: the parts of the request, its user's permissions, and the broker.

use std::{fmt::Debug, net::SocketAddr, rc::Rc, str::FromStr, sync::Arc};

use bytes::Bytes;
pub(crate) use ottla_engine::rules::CLUSTER;
use ottla_engine::{
    AUDIT, Broker, Requester,
    records::schemas::RegistryUser,
    rules::{ANONYMOUS, Client, Operation, ResourceKind},
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{cluster::calls::Scope, reply::Error, services::Services};

/// The usual and the greatest number of items in a page of a list.
const PAGE: (usize, usize) = (50, 1000);

/// The sender of a request.
pub(crate) struct Caller {
    /// `None` if the request needed no user.
    pub(crate) user: Option<String>,
    /// Whether the user has signed in, instead of sending a password with the request.
    pub(crate) has_session: bool,
    pub(crate) peer: SocketAddr,
    principal: String,
    host: String,
}

impl Caller {
    pub(crate) fn new(user: Option<String>, has_session: bool, peer: SocketAddr) -> Self {
        let principal = format!("User:{}", user.as_deref().unwrap_or(ANONYMOUS));
        Self { user, has_session, peer, principal, host: peer.ip().to_canonical().to_string() }
    }

    pub(crate) fn for_registry(&self, broker: &Arc<Broker>) -> Arc<RegistryUser> {
        RegistryUser::new(broker.security(), self.client(), self.peer)
    }

    pub(crate) fn client(&self) -> Client<'_> {
        Client { principal: &self.principal, host: &self.host }
    }
}

/// A request to an endpoint.
pub(crate) struct Request {
    pub(crate) services: Rc<Services>,
    pub(crate) caller: Caller,
    /// The flags with which the caller's `ottla` commands reach this broker.
    pub(crate) command_flags: String,
    pub(crate) method: &'static str,
    pub(crate) path: String,
    pub(crate) scope: Scope,
    /// The variable parts of the path, decoded.
    pub(crate) names: Vec<String>,
    pub(crate) query: Query,
    /// The media type of the body in lower case, without parameters.
    pub(crate) content_type: String,
    pub(crate) body: Bytes,
}

impl Request {
    pub(crate) fn broker(&self) -> &Arc<Broker> {
        self.services.broker()
    }

    /// Whether another broker asks for this one's part of the answer.
    pub(crate) fn is_part(&self) -> bool {
        matches!(self.scope, Scope::Part { .. })
    }

    /// Whether the user may describe this.
    pub(crate) fn sees(&self, kind: ResourceKind, name: &str) -> bool {
        self.allows(Operation::Describe, kind, name)
    }

    /// Whether the user may do this. For lists, which leave out the rest.
    pub(crate) fn allows(&self, operation: Operation, kind: ResourceKind, name: &str) -> bool {
        self.broker().security().allows(self.caller.client(), operation, kind, name)
    }

    /// Checks that the user may do this. Call it before looking anything up.
    pub(crate) fn check(&self, operation: Operation, kind: ResourceKind, name: &str) -> Result<(), Error> {
        if self.allows(operation, kind, name) {
            return Ok(());
        }
        let source = self.broker().security().denied_job_topic(self.caller.client(), operation, kind, name);
        let source = source.filter(|it| self.sees(kind, it)).map(Into::into);
        let other = self.broker().catalog().also_affected(operation, kind, name).or(source);
        let other = other.filter(|_| self.sees(kind, name));
        let or_other = other.map(|other| format!(" or on {other:?}; it needs both")).unwrap_or_default();
        let Caller { principal: user, peer, .. } = &self.caller;
        let operation = operation.name();
        let resource = kind.name();
        tracing::info!(target: AUDIT, ?user, %peer, operation, resource, ?name, "denied");
        Err(Error::forbidden(format!(
            "{user} lacks the permission {operation} on {resource} {name:?}{or_other}"
        )))
    }

    /// The client, for the lines that the engine logs about deletions.
    pub(crate) fn requester(&self) -> Requester {
        Requester::client(&self.caller.principal, self.caller.peer)
    }

    /// Records a change in the audit log, such as "created a topic".
    pub(crate) fn audit(&self, change: &str, name: &dyn Debug) {
        tracing::info!(target: AUDIT, user = ?self.caller.principal, peer = %self.caller.peer, ?name, "{change}");
    }
}

/// Reads a body, or a part of it.
pub(crate) fn parse_json<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, Error> {
    if body.iter().take(4).any(|byte| *byte == 0) {
        return Err(Error::invalid("the body is not UTF-8; it may be UTF-16"));
    }
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    serde_json::from_slice(body).map_err(|error| unexpected_json(&error))
}

/// Reads a value within a body that [`parse_json`] has accepted. It does not check the UTF-8 again.
pub(crate) fn parse_part<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T, Error> {
    serde_json::from_str(json).map_err(|error| unexpected_json(&error))
}

fn unexpected_json(error: &serde_json::Error) -> Error {
    Error::invalid(format!("the body is not the expected JSON in UTF-8: {error}"))
}

/// The parameters in a URL. An empty one counts as missing.
pub(crate) struct Query {
    pairs: Vec<(String, String)>,
    /// The parameter `search` in lower case, without spaces at its ends.
    search: Option<String>,
}

impl Query {
    pub(crate) fn parse(text: &str) -> Self {
        let pairs = form_urlencoded::parse(text.as_bytes())
            .into_owned()
            .filter(|(_, value)| !value.is_empty())
            .collect();
        let query = Self { pairs, search: None };
        Self { search: query.text("search").map(|it| it.trim().to_lowercase()), ..query }
    }

    /// The reverse of [`parse`](Self::parse).
    pub(crate) fn encoded(&self) -> String {
        form_urlencoded::Serializer::new(String::new()).extend_pairs(&self.pairs).finish()
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.pairs.iter().find(|(other, _)| other == name).map(|(_, value)| &**value)
    }

    /// Refuses parameters with other names.
    pub(crate) fn allow_only(&self, names: &[&str]) -> Result<(), Error> {
        match self.pairs.iter().find(|(name, _)| !names.contains(&&**name)) {
            Some((name, _)) => {
                Err(Error::invalid(format!("the parameter {name:?} is not one of: {}", names.join(", "))))
            }
            None => Ok(()),
        }
    }

    /// A number or a boolean.
    pub(crate) fn value<T: FromStr>(&self, name: &str) -> Result<Option<T>, Error> {
        self.text(name)
            .map(|text| {
                text.parse()
                    .map_err(|_| Error::invalid(format!("{text:?} is not valid for the parameter {name}")))
            })
            .transpose()
    }

    /// One of some words. The first is the default.
    pub(crate) fn choice(&self, name: &str, words: &[&'static str]) -> Result<&'static str, Error> {
        let found = words.iter().find(|word| self.text(name).is_none_or(|text| text == **word));
        found.copied().ok_or_else(|| {
            Error::invalid(format!("the parameter {name} must be one of: {}", words.join(", ")))
        })
    }

    /// Whether a name contains the parameter `search`, in any case.
    pub(crate) fn finds(&self, name: &str) -> bool {
        self.search.as_deref().is_none_or(|search| name.to_lowercase().contains(search))
    }

    /// The part of an ascending list that `order`, `offset` and `limit` select.
    pub(crate) fn page<'a, T>(&self, sorted: &'a mut [T]) -> Result<&'a [T], Error> {
        Ok(self.first_pages(sorted)?.get(self.value("offset")?.unwrap_or(0)..).unwrap_or_default())
    }

    /// That page, with all items before it.
    pub(crate) fn first_pages<'a, T>(&self, sorted: &'a mut [T]) -> Result<&'a [T], Error> {
        if self.choice("order", &["asc", "desc"])? == "desc" {
            sorted.reverse();
        }
        let limit = self.value("limit")?.unwrap_or(PAGE.0);
        if limit > PAGE.1 {
            return Err(Error::invalid(format!("the parameter limit may be at most {}", PAGE.1)));
        }
        let end = limit.saturating_add(self.value("offset")?.unwrap_or(0));
        Ok(&sorted[..end.min(sorted.len())])
    }

    /// The page, and the length of the list.
    pub(crate) fn listing<T>(&self, sorted: &mut [T], item: impl FnMut(&T) -> Value) -> Result<Value, Error> {
        let total = sorted.len();
        let items = Value::from_iter(self.page(sorted)?.iter().map(item));
        Ok(json!({ "total": total, "items": items }))
    }
}
