//! Creating, listing and deleting topics.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::{
    ErrorCode, Request,
    messages::{
        create_topics::{
            CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreatableTopicResult,
            CreateTopicsRequest, CreateTopicsResponse,
        },
        delete_topics::{DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse},
    },
};

use super::{Admin, BROKER_TIMEOUT_MS, split_request::given_up, unanswered};
use crate::{
    error::{Error, ErrorKind},
    kafka::{Kafka, Whom},
};

/// The first version of CreateTopics that accepts the broker's defaults for partitions and replicas (KIP-464,
/// Kafka 2.4).
const DEFAULTS_FROM: i16 = 4;
/// The protocol's number for the broker's default.
const BROKERS_DEFAULT: i16 = -1;
/// The first version of DeleteTopics that can identify topics by id. Its list has a different format.
const STATES_FROM: i16 = 6;

/// An entry in the list of topics.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct TopicListing {
    /// The name.
    pub name: String,
    /// Whether the cluster uses the topic for its own data.
    pub is_internal: bool,
}

/// A topic to create.
#[derive(Clone, Debug)]
#[must_use = "pass it to Admin::create_topics"]
pub struct NewTopic {
    name: String,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    assignments: Vec<Vec<i32>>,
    settings: Vec<(String, String)>,
}

impl NewTopic {
    /// A topic with the broker's default numbers of partitions and replicas. Brokers before Kafka 2.4 require
    /// both numbers to be set.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            partitions: None,
            replication_factor: None,
            assignments: Vec::new(),
            settings: Vec::new(),
        }
    }

    /// Sets the number of partitions.
    pub fn partitions(mut self, partitions: i32) -> Self {
        self.partitions = Some(partitions);
        self
    }

    /// Sets the number of replicas per partition.
    pub fn replication_factor(mut self, replicas: i16) -> Self {
        self.replication_factor = Some(replicas);
        self
    }

    /// Chooses the brokers of each partition, instead of the numbers of partitions and replicas. The first broker is the
    /// preferred leader.
    pub fn assignments(mut self, assignments: impl IntoIterator<Item = Vec<i32>>) -> Self {
        self.assignments = assignments.into_iter().collect();
        self
    }

    /// Sets a topic setting, such as `retention.ms`.
    pub fn setting(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.settings.push((name.into(), value.into()));
        self
    }

    fn wants_defaults(&self) -> bool {
        self.assignments.is_empty() && (self.partitions.is_none() || self.replication_factor.is_none())
    }

    fn creatable(&self) -> CreatableTopic {
        let setting = |(name, value): &(String, String)| CreatableTopicConfig {
            name: name.as_str().into(),
            value: Some(value.as_str().into()),
            ..CreatableTopicConfig::default()
        };
        let assignment = |(partition_index, broker_ids)| CreatableReplicaAssignment {
            partition_index,
            broker_ids,
            ..Default::default()
        };
        CreatableTopic {
            name: self.name.as_str().into(),
            num_partitions: self.partitions.unwrap_or(BROKERS_DEFAULT.into()),
            replication_factor: self.replication_factor.unwrap_or(BROKERS_DEFAULT),
            assignments: (0..).zip(self.assignments.clone()).map(assignment).collect(),
            configs: self.settings.iter().map(setting).collect(),
            ..CreatableTopic::default()
        }
    }
}

impl Admin {
    /// Creates topics. Returns the results in the given order.
    ///
    /// Dropping the future does not undo anything: the topics may still be created.
    ///
    /// # Errors
    /// The controller does not respond in time. Each topic has its own result, so one failure does not affect
    /// the others.
    pub async fn create_topics(
        &self,
        topics: impl IntoIterator<Item = NewTopic>,
    ) -> Result<Vec<(String, Result<(), Error>)>, Error> {
        let topics: Vec<NewTopic> = topics.into_iter().collect();
        self.create_or_validate(topics, false).await
    }

    /// Asks whether the cluster would create a topic. It is for the command line, and no part of the stable API.
    ///
    /// # Errors
    /// The cluster would refuse, or does not respond in time.
    #[doc(hidden)]
    pub async fn validate_topic(&self, topic: NewTopic) -> Result<(), Error> {
        self.create_or_validate(vec![topic], true).await?.remove(0).1
    }

    async fn create_or_validate(
        &self,
        topics: Vec<NewTopic>,
        validate_only: bool,
    ) -> Result<Vec<(String, Result<(), Error>)>, Error> {
        let request = CreateTopicsRequest {
            topics: topics.iter().map(NewTopic::creatable).collect(),
            timeout_ms: BROKER_TIMEOUT_MS,
            validate_only,
            ..CreateTopicsRequest::default()
        };
        let least = if topics.iter().any(NewTopic::wants_defaults) { DEFAULTS_FROM } else { 0 };
        let names = topics.into_iter().map(|topic| topic.name).collect();
        let request = |_, left: &BTreeSet<&str>| {
            let topics =
                request.topics.iter().filter(|topic| left.contains(&&*topic.name)).cloned().collect();
            CreateTopicsRequest { topics, ..request.clone() }
        };
        let told = |answer: &CreateTopicsResponse| {
            let told = |topic: &CreatableTopicResult| {
                (
                    topic.name.to_string(),
                    topic.error_code,
                    topic.error_message.as_ref().map(ToString::to_string),
                )
            };
            answer.topics.iter().map(told).collect()
        };
        by_controller(&self.kafka, least, names, "creating", request, told).await
    }

    /// Deletes topics and all their records. Returns the results in the given order.
    ///
    /// Dropping the future does not undo anything: the topics may still be deleted.
    ///
    /// # Errors
    /// The controller does not respond in time. Each topic has its own result, so one failure does not affect
    /// the others.
    pub async fn delete_topics<N: AsRef<str>>(
        &self,
        names: impl IntoIterator<Item = N>,
    ) -> Result<Vec<(String, Result<(), Error>)>, Error> {
        let names: Vec<String> = names.into_iter().map(|name| name.as_ref().to_owned()).collect();
        let state =
            |name: &String| DeleteTopicState { name: Some(name.as_str().into()), ..Default::default() };
        // Older versions have a list of names, newer ones a list of structs.
        let request = |version, left: &BTreeSet<&str>| {
            let left = names.iter().filter(|name| left.contains(&name.as_str()));
            let request =
                DeleteTopicsRequest { timeout_ms: BROKER_TIMEOUT_MS, ..DeleteTopicsRequest::default() };
            if version < STATES_FROM {
                DeleteTopicsRequest {
                    topic_names: left.map(|name| name.as_str().into()).collect(),
                    ..request
                }
            } else {
                DeleteTopicsRequest { topics: left.map(state).collect(), ..request }
            }
        };
        let told = |answer: &DeleteTopicsResponse| {
            let told = |topic: &DeletableTopicResult| {
                let name = topic.name.as_ref()?.to_string();
                Some((name, topic.error_code, topic.error_message.as_ref().map(ToString::to_string)))
            };
            answer.responses.iter().filter_map(told).collect()
        };
        by_controller(&self.kafka, 0, names.clone(), "deleting", request, told).await
    }
}

/// A broker's result for a topic: name, error code and message.
pub(super) type Told = (String, ErrorCode, Option<String>);

/// Asks the controller to change topics. Repeats the request for topics with temporary errors until the
/// deadline. Returns the results in the order of `names`. `request` builds the request for the remaining
/// topics.
///
/// # Errors
/// The first request got no response in time.
pub(super) async fn by_controller<R: Request>(
    kafka: &Kafka,
    least: i16,
    names: Vec<String>,
    doing: &str,
    request: impl Fn(i16, &BTreeSet<&str>) -> R + Sync,
    told: impl Fn(&R::Response) -> Vec<Told> + Sync,
) -> Result<Vec<(String, Result<(), Error>)>, Error> {
    let deadline = kafka.deadline();
    let mut failures = 0;
    let mut done: BTreeMap<&str, Result<(), Error>> = BTreeMap::new();
    let is_for_another = |answer: &R::Response| match told(answer)
        .iter()
        .any(|(_, code, _)| *code == ErrorCode::NOT_CONTROLLER)
    {
        true => Err(Error::new(ErrorKind::Retriable, "the controller has changed")),
        false => Ok(()),
    };
    loop {
        let is_left = |name: &&str| done.get(name).is_none_or(|done| done.as_ref().is_err_and(may_pass));
        let left: BTreeSet<&str> = names.iter().map(String::as_str).filter(is_left).collect();
        let asked = |version| request(version, &left);
        let answer = match kafka.call_with(Whom::Controller, least, asked, deadline, is_for_another).await {
            Ok(answer) => told(&answer),
            Err(error) if done.is_empty() => return Err(error),
            Err(error) => {
                done.extend(left.into_iter().map(|name| (name, Err(error.clone()))));
                break;
            }
        };
        let answer: BTreeMap<_, _> =
            answer.iter().map(|(name, code, why)| (name.as_str(), (*code, why.as_deref()))).collect();
        for name in left {
            done.insert(name, outcome(name, doing, answer.get(name).copied()));
        }
        let open: Vec<(&str, Error)> = done
            .iter()
            .filter_map(|(name, done)| Some((*name, done.as_ref().err().filter(|it| may_pass(it))?.clone())))
            .collect();
        let Some((_, last)) = open.last().cloned() else { break };
        failures += 1;
        if let Err(late) = kafka.again(&[], deadline, failures, last).await {
            let given_up = |(name, error)| (name, Err(given_up(&late, error)));
            done.extend(open.into_iter().map(given_up));
            break;
        }
    }
    Ok(names.iter().map(|name| (name.clone(), done[name.as_str()].clone())).collect())
}

/// Whether the same request may succeed later.
fn may_pass(error: &Error) -> bool {
    error.kind() == ErrorKind::Retriable
}

/// Converts a broker's result for a topic. `None` if the response does not mention it.
fn outcome(name: &str, doing: &str, told: Option<(ErrorCode, Option<&str>)>) -> Result<(), Error> {
    match told {
        Some((ErrorCode::NONE, _)) => Ok(()),
        // The change may have been made, and then a retry would be refused.
        Some((code @ ErrorCode::REQUEST_TIMED_OUT, reason)) => {
            let refused = Error::refused(code, &format!("{doing} topic {name}"), reason);
            Err(Error::new(ErrorKind::Timeout, refused.to_string()))
        }
        Some((code, reason)) => Err(Error::refused(code, &format!("{doing} topic {name}"), reason)),
        None => Err(unanswered(&format!("topic {name}"))),
    }
}
