//! Reading the configurations of topics, groups and brokers.

use std::collections::BTreeMap;

use ottla_protocol::{
    Str,
    messages::describe_configs::{
        DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
        DescribeConfigsResponse, DescribeConfigsSynonym,
    },
};

use super::{
    Admin, check,
    split_request::{Answers, SplitRequest, ask_all},
};
use crate::{
    error::{Error, ErrorKind},
    metadata::cluster::Cluster,
};

/// The first version of DescribeConfigs that reports sources and synonyms (KIP-226, Kafka 1.1).
const SOURCES_FROM: i16 = 1;
/// The protocol's number for the resource type "topic".
const TOPIC: i8 = 2;
/// The protocol's number for the resource type "broker".
const BROKER: i8 = 4;
/// The protocol's number for the resource type "group".
const GROUP: i8 = 32;

/// An object that has a configuration.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[non_exhaustive]
pub enum ConfigResource {
    /// A topic.
    Topic(String),
    /// A broker. Requests for it go to this broker.
    Broker(i32),
    /// The dynamic defaults for all brokers (`kafka-configs.sh --entity-default`).
    AllBrokers,
    /// A group, which need not exist. Requires Kafka 4.0.
    Group(String),
}

impl ConfigResource {
    /// A topic.
    pub fn topic(name: impl Into<String>) -> Self {
        Self::Topic(name.into())
    }

    /// A group.
    pub fn group(id: impl Into<String>) -> Self {
        Self::Group(id.into())
    }

    /// The type and name used in the protocol.
    pub(super) fn wire(&self) -> (i8, String) {
        match self {
            Self::Topic(name) => (TOPIC, name.clone()),
            Self::Broker(id) => (BROKER, id.to_string()),
            Self::AllBrokers => (BROKER, String::new()),
            Self::Group(id) => (GROUP, id.clone()),
        }
    }

    /// The broker to ask. If every broker can answer, each failure leads to another one.
    pub(super) fn asked_of(&self, cluster: &Cluster, failures: u32) -> Result<i32, Error> {
        match self {
            Self::Broker(id) => Ok(*id),
            Self::Topic(_) | Self::Group(_) | Self::AllBrokers => {
                let turn = failures as usize % cluster.brokers.len().max(1);
                let nobody = || Error::new(ErrorKind::Retriable, "the cluster has no brokers at the moment");
                cluster.brokers.keys().nth(turn).copied().ok_or_else(nobody)
            }
        }
    }

    /// The name used in errors.
    pub(super) fn name(&self) -> String {
        match self {
            Self::Topic(name) => format!("topic {name}"),
            Self::Broker(id) => format!("broker {id}"),
            Self::AllBrokers => "all brokers".to_owned(),
            Self::Group(id) => format!("group {id}"),
        }
    }
}

/// The configuration of a resource.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct ConfigDescription {
    /// The settings, sorted by name.
    pub entries: Vec<ConfigEntry>,
}

impl ConfigDescription {
    /// The setting with this name, such as `retention.ms`.
    pub fn get(&self, name: &str) -> Option<&ConfigEntry> {
        self.entries.iter().find(|entry| entry.name == name)
    }
}

/// A setting.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct ConfigEntry {
    /// The name.
    pub name: String,
    /// The value. `None` if it is not set, or if it is a secret.
    pub value: Option<String>,
    /// Where the value comes from.
    pub source: ConfigSource,
    /// Whether the setting cannot be changed while the broker runs.
    pub is_read_only: bool,
    /// Whether the value is a secret, such as a password. Brokers do not return secrets.
    pub is_sensitive: bool,
    /// All values that could apply, including the current one, in order of precedence (KIP-226). If the first
    /// is deleted, the next one applies.
    pub synonyms: Vec<ConfigSynonym>,
}

impl ConfigEntry {
    /// Whether the value is Kafka's own default.
    pub fn is_default(&self) -> bool {
        self.source == ConfigSource::DefaultConfig
    }
}

/// A value that could apply to a setting. It comes from the same setting at another level, or from a related
/// one.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct ConfigSynonym {
    /// The name, for example `log.retention.ms` for the `retention.ms` of a topic.
    pub name: String,
    /// The value. `None` if it is not set, or if it is a secret.
    pub value: Option<String>,
    /// Where the value comes from.
    pub source: ConfigSource,
}

/// Where the value of a setting comes from.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
#[non_exhaustive]
pub enum ConfigSource {
    /// Set for the topic.
    DynamicTopicConfig,
    /// Set dynamically for this broker.
    DynamicBrokerConfig,
    /// Set dynamically for all brokers.
    DynamicDefaultBrokerConfig,
    /// From the configuration file of the broker.
    StaticBrokerConfig,
    /// Not set: Kafka's default.
    DefaultConfig,
    /// A source that this client does not know.
    Unknown,
    /// Set for the group.
    DynamicGroupConfig,
}

impl ConfigSource {
    fn numbered(number: i8) -> Self {
        match number {
            1 => Self::DynamicTopicConfig,
            2 => Self::DynamicBrokerConfig,
            3 => Self::DynamicDefaultBrokerConfig,
            4 => Self::StaticBrokerConfig,
            5 => Self::DefaultConfig,
            8 => Self::DynamicGroupConfig,
            _ => Self::Unknown,
        }
    }
}

impl Admin {
    /// Returns all settings of topics, groups and brokers, in the order in which the resources were named.
    ///
    /// For [`ConfigResource::AllBrokers`], this only returns settings that were set dynamically.
    ///
    /// # Errors
    /// No broker responds in time. Each resource has its own result, so one failure does not affect the
    /// others: `UnknownTopic`, or `Timeout` if a broker does not respond to a request for its own
    /// configuration.
    pub async fn describe_configs(
        &self,
        resources: impl IntoIterator<Item = ConfigResource>,
    ) -> Result<Vec<(ConfigResource, Result<ConfigDescription, Error>)>, Error> {
        self.describe_named_configs(resources, &[]).await
    }

    /// Like [`describe_configs`](Self::describe_configs), but only for the settings with these names. An empty list stands
    /// for all.
    ///
    /// # Errors
    /// The same.
    pub async fn describe_named_configs(
        &self,
        resources: impl IntoIterator<Item = ConfigResource>,
        names: &[&str],
    ) -> Result<Vec<(ConfigResource, Result<ConfigDescription, Error>)>, Error> {
        let names = Vec::from_iter(names.iter().map(|name| Str::from(*name)));
        let asked = resources.into_iter().map(|resource| (resource, names.clone())).collect();
        ask_all::<DescribeConfigs>(&self.kafka, &[], asked).await
    }

    /// Like [`Admin::describe_configs`], but without synonyms, and without the settings that have their built-in default and are
    /// not in `wanted`. It is for the mirror, and no part of the stable API.
    ///
    /// # Errors
    /// The same.
    #[doc(hidden)]
    pub async fn describe_changed_configs(
        &self,
        resources: impl IntoIterator<Item = ConfigResource>,
        wanted: &'static [&'static str],
    ) -> Result<Vec<(ConfigResource, Result<ConfigDescription, Error>)>, Error> {
        let asked = resources.into_iter().map(|resource| (resource, wanted)).collect();
        ask_all::<ChangedConfigs>(&self.kafka, &[], asked).await
    }

    /// The names and the broker's descriptions of these settings. It is for the command line, and no part of the stable API.
    ///
    /// # Errors
    /// The same, or the broker is older than Kafka 2.6.
    #[doc(hidden)]
    pub async fn config_documentation(
        &self,
        resource: ConfigResource,
        names: &[&str],
    ) -> Result<Vec<(String, String)>, Error> {
        let names = names.iter().map(|name| Str::from(*name)).collect();
        ask_all::<Documentation>(&self.kafka, &[], vec![(resource, names)]).await?.remove(0).1
    }
}

/// DescribeConfigs for the descriptions of one resource.
struct Documentation;

impl SplitRequest for Documentation {
    type Key = ConfigResource;
    type Question = Vec<Str>;
    type Request = DescribeConfigsRequest;
    type Answer = Vec<(String, String)>;

    const VERSION_MIN: i16 = 3;

    fn broker(cluster: &Cluster, resource: &ConfigResource, failures: u32) -> Result<i32, Error> {
        resource.asked_of(cluster, failures)
    }

    fn request(part: &[(&ConfigResource, &Vec<Str>)]) -> DescribeConfigsRequest {
        DescribeConfigsRequest { include_documentation: true, ..DescribeConfigs::request(part) }
    }

    fn name(resource: &ConfigResource) -> String {
        resource.name()
    }

    fn answers(
        response: DescribeConfigsResponse,
        part: &[(&ConfigResource, &Vec<Str>)],
    ) -> Result<Answers<Self>, Error> {
        let settings = response.results.iter().flat_map(|told| &told.configs);
        let texts =
            settings.filter_map(|it| Some((it.name.to_string(), it.documentation.as_ref()?.to_string())));
        Ok(part.iter().map(|(resource, _)| ((*resource).clone(), Ok(texts.clone().collect()))).collect())
    }
}

/// DescribeConfigs that drops most defaults before it converts the response.
struct ChangedConfigs;

impl SplitRequest for ChangedConfigs {
    type Key = ConfigResource;
    type Question = &'static [&'static str];
    type Request = DescribeConfigsRequest;
    type Answer = ConfigDescription;

    const VERSION_MIN: i16 = SOURCES_FROM;

    fn broker(cluster: &Cluster, resource: &ConfigResource, failures: u32) -> Result<i32, Error> {
        resource.asked_of(cluster, failures)
    }

    fn request(part: &[(&ConfigResource, &Self::Question)]) -> DescribeConfigsRequest {
        DescribeConfigsRequest { include_synonyms: false, ..DescribeConfigs::request(&without_names(part)) }
    }

    fn name(resource: &ConfigResource) -> String {
        resource.name()
    }

    fn answers(
        mut response: DescribeConfigsResponse,
        part: &[(&ConfigResource, &Self::Question)],
    ) -> Result<Answers<Self>, Error> {
        // All resources of a call have the same question.
        let is_wanted = |name: &str| part.first().is_some_and(|(_, wanted)| wanted.contains(&name));
        for told in &mut response.results {
            told.configs.retain(|it| {
                ConfigSource::numbered(it.config_source) != ConfigSource::DefaultConfig || is_wanted(&it.name)
            });
        }
        DescribeConfigs::answers(response, &without_names(part))
    }
}

/// The same resources, with the question for all their settings.
fn without_names<'a, Q>(part: &[(&'a ConfigResource, Q)]) -> Vec<(&'a ConfigResource, &'static Vec<Str>)> {
    static ALL: Vec<Str> = Vec::new();
    part.iter().map(|(resource, _)| (*resource, &ALL)).collect()
}

struct DescribeConfigs;

impl SplitRequest for DescribeConfigs {
    type Key = ConfigResource;
    type Question = Vec<Str>;
    type Request = DescribeConfigsRequest;
    type Answer = ConfigDescription;

    const VERSION_MIN: i16 = SOURCES_FROM;

    fn broker(cluster: &Cluster, resource: &ConfigResource, failures: u32) -> Result<i32, Error> {
        resource.asked_of(cluster, failures)
    }

    fn request(part: &[(&ConfigResource, &Vec<Str>)]) -> DescribeConfigsRequest {
        let resource = |(resource, names): &(&ConfigResource, &Vec<Str>)| {
            let (resource_type, name) = resource.wire();
            DescribeConfigsResource {
                resource_type,
                resource_name: name.into(),
                configuration_keys: (!names.is_empty()).then(|| names.to_vec()),
                ..DescribeConfigsResource::default()
            }
        };
        DescribeConfigsRequest {
            resources: part.iter().map(resource).collect(),
            include_synonyms: true,
            ..DescribeConfigsRequest::default()
        }
    }

    fn name(resource: &ConfigResource) -> String {
        resource.name()
    }

    fn answers(
        response: DescribeConfigsResponse,
        part: &[(&ConfigResource, &Vec<Str>)],
    ) -> Result<Answers<Self>, Error> {
        let asked: BTreeMap<_, _> = part.iter().map(|(resource, _)| (resource.wire(), *resource)).collect();
        let answers = response.results.into_iter().filter_map(|told| {
            let resource = *asked.get(&(told.resource_type, told.resource_name.into()))?;
            let doing = || format!("describing the configuration of {}", resource.name());
            let result = check(told.error_code, told.error_message.as_deref(), doing);
            let mut entries: Vec<_> = told.configs.iter().map(entry).collect();
            entries.sort_by(|one, other| one.name.cmp(&other.name));
            Some((resource.clone(), result.map(|()| ConfigDescription { entries })))
        });
        Ok(answers.collect())
    }
}

fn entry(told: &DescribeConfigsResourceResult) -> ConfigEntry {
    let synonym = |told: &DescribeConfigsSynonym| ConfigSynonym {
        name: told.name.to_string(),
        value: told.value.as_ref().map(ToString::to_string),
        source: ConfigSource::numbered(told.source),
    };
    ConfigEntry {
        name: told.name.to_string(),
        value: told.value.as_ref().map(ToString::to_string),
        source: ConfigSource::numbered(told.config_source),
        is_read_only: told.read_only,
        is_sensitive: told.is_sensitive,
        synonyms: told.synonyms.iter().map(synonym).collect(),
    }
}
