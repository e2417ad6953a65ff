//! A rule as a test writes it, and its checks.

use std::time::Duration;

use ottla_protocol::{ApiKey, ErrorCode};
use serde::{Deserialize, Deserializer, Serialize, de};
use thiserror::Error;
use tokio::sync::watch;

use crate::refusals::Kind;

/// The longest delay, in milliseconds.
const DELAY_MS_MAX: u64 = 3_600_000;

/// A fault for some of Kafka's requests. Without a condition, it applies to all of them until it is removed.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[must_use]
pub struct Rule {
    request: Option<String>,
    topic: Option<String>,
    partition: Option<i32>,
    client: Option<String>,
    broker: Option<i32>,
    count: Option<u64>,
    #[serde(default, deserialize_with = "milliseconds")]
    delay_ms: Option<u64>,
    error: Option<Code>,
    drop: Option<Moment>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(untagged, expecting = "error must be the name or the number of one of Kafka's error codes")]
enum Code {
    Name(String),
    Number(i16),
}

/// When a connection is dropped, relative to the effect of its request.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Moment {
    Before,
    After,
}

/// Why a rule is refused.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct InvalidRule(pub(crate) String);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Action {
    Delay(Duration),
    Refuse(ErrorCode),
    Drop(Moment),
}

/// A rule that can apply.
#[derive(Debug)]
pub(crate) struct Checked {
    pub(crate) request: Option<ApiKey>,
    pub(crate) topic: Option<String>,
    pub(crate) partition: Option<i32>,
    pub(crate) client: Option<String>,
    pub(crate) broker: Option<i32>,
    pub(crate) count: Option<u64>,
    pub(crate) action: Action,
    /// Dropping this ends the delays that the rule has begun.
    pub(crate) in_force: watch::Sender<()>,
}

impl Rule {
    /// Holds a request back for this time, and then lets it take effect. Later requests on its connection wait behind it.
    pub fn delay(time: Duration) -> Self {
        Self {
            delay_ms: Some(time.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX)),
            ..Self::default()
        }
    }

    /// Answers with this error, such as `NOT_ENOUGH_REPLICAS`. The request has no effect. The rule needs a [`request`](Self::request).
    pub fn error(name: impl Into<String>) -> Self {
        Self { error: Some(Code::Name(name.into())), ..Self::default() }
    }

    /// Closes the connection before the request takes effect.
    pub fn drop_before() -> Self {
        Self { drop: Some(Moment::Before), ..Self::default() }
    }

    /// Lets the request take effect, and closes the connection instead of answering.
    pub fn drop_after() -> Self {
        Self { drop: Some(Moment::After), ..Self::default() }
    }

    /// Applies only to this kind of request, such as `Produce`.
    pub fn request(self, name: impl Into<String>) -> Self {
        Self { request: Some(name.into()), ..self }
    }

    /// Applies only to requests that name this topic. An error leaves their other topics alone.
    pub fn topic(self, name: impl Into<String>) -> Self {
        Self { topic: Some(name.into()), ..self }
    }

    /// Applies only to requests that name this partition of the rule's [`topic`](Self::topic). An error leaves their other partitions alone.
    pub fn partition(self, index: i32) -> Self {
        Self { partition: Some(index), ..self }
    }

    /// Applies only to requests with this client id.
    pub fn client(self, id: impl Into<String>) -> Self {
        Self { client: Some(id.into()), ..self }
    }

    /// Applies only to requests to this broker.
    pub fn broker(self, id: i32) -> Self {
        Self { broker: Some(id), ..self }
    }

    /// Applies only this many times.
    pub fn count(self, times: u64) -> Self {
        Self { count: Some(times), ..self }
    }

    /// Refuses a rule that could never apply, because its test would pass without the fault.
    pub(crate) fn check(&self, brokers: &[i32]) -> Result<Checked, InvalidRule> {
        let request = self.request.as_deref().map(find_request).transpose()?;
        let action = self.action()?;
        let kind = request.and_then(Kind::of);
        let fault = if matches!(action, Action::Refuse(_)) && kind.is_none() {
            format!("a rule with an error needs one of these requests: {}", Kind::names(|_| true))
        } else if self.topic.is_some() && request.is_some() && !kind.is_some_and(Kind::has_topics) {
            format!("a rule can name a topic only for these requests: {}", Kind::names(Kind::has_topics))
        } else if self.partition.is_some() && self.topic.is_none() {
            "a rule with a partition needs a topic".into()
        } else if self.partition.is_some_and(i32::is_negative) {
            "partition must be at least 0; without a partition, a rule applies to the whole topic".into()
        } else if self.partition.is_some() && kind.is_some_and(|kind| !kind.has_partitions()) {
            format!(
                "a rule can name a partition only for these requests: {}",
                Kind::names(Kind::has_partitions)
            )
        } else if let Some(id) = self.broker.filter(|id| !brokers.contains(id)) {
            format!("there is no broker {id}; the ids are {brokers:?}")
        } else if self.count == Some(0) {
            "count must be at least 1; without a count, a rule applies until it is removed".into()
        } else {
            let Self { topic, partition, client, broker, count, .. } = self.clone();
            return Ok(Checked {
                request,
                topic,
                partition,
                client,
                broker,
                count,
                action,
                in_force: watch::Sender::new(()),
            });
        };
        Err(InvalidRule(fault))
    }

    fn action(&self) -> Result<Action, InvalidRule> {
        match (self.delay_ms, &self.error, self.drop) {
            (Some(ms @ ..=DELAY_MS_MAX), None, None) => Ok(Action::Delay(Duration::from_millis(ms))),
            (Some(_), None, None) => Err(InvalidRule(format!("delay_ms may be at most {DELAY_MS_MAX}"))),
            (None, Some(code), None) => code.find().map(Action::Refuse),
            (None, None, Some(moment)) => Ok(Action::Drop(moment)),
            _ => Err(InvalidRule("a rule needs exactly one of delay_ms, error and drop".into())),
        }
    }
}

impl Code {
    fn find(&self) -> Result<ErrorCode, InvalidRule> {
        let code = match self {
            // Clients give their own errors negative numbers, which no broker sends.
            Self::Number(number @ ..-1) => return Err(InvalidRule(format!("Kafka has no error {number}"))),
            Self::Number(number) => ErrorCode(*number),
            Self::Name(name) if is_same_name(Some("NOT_LEADER_FOR_PARTITION"), name) => {
                ErrorCode::NOT_LEADER_OR_FOLLOWER
            }
            Self::Name(name) => {
                let found = ErrorCode::ALL.iter().find(|code| is_same_name(code.name(), name));
                *found.ok_or_else(|| {
                    InvalidRule(format!(
                        "Kafka has no error {name:?}; write a name such as NOT_ENOUGH_REPLICAS"
                    ))
                })?
            }
        };
        if code.is_none() { Err(InvalidRule("NONE is not an error".into())) } else { Ok(code) }
    }
}

/// Takes fractions too, because a test may compute the number.
fn milliseconds<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u64>, D::Error> {
    match Option::<f64>::deserialize(input) {
        Ok(None) => Ok(None),
        Ok(Some(ms @ 0.0..)) => Ok(Some(ms.ceil() as u64)),
        _ => Err(de::Error::custom("delay_ms must be a number from 0 on")),
    }
}

fn find_request(name: &str) -> Result<ApiKey, InvalidRule> {
    let found = ApiKey::ALL.iter().copied().find(|key| is_same_name(key.name(), name));
    found.ok_or_else(|| InvalidRule(format!("Kafka has no request {name:?}; write a name such as Produce")))
}

/// Clients spell Kafka's names in their own ways, such as `OffsetCommit` and `OFFSET_COMMIT`.
fn is_same_name(known: Option<&str>, given: &str) -> bool {
    known.is_some_and(|known| known.replace('_', "").eq_ignore_ascii_case(&given.replace('_', "")))
}
