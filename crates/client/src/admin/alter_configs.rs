//! Changing individual settings of topics and brokers.

use std::collections::BTreeMap;

use ottla_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};

use super::{
    Admin, check,
    configs::ConfigResource,
    split_request::{Answers, SplitRequest, ask_all},
};
use crate::{
    error::{Error, ErrorKind},
    metadata::cluster::Cluster,
};

/// Changes to the configuration of a topic, a group or brokers. Other settings stay as they are.
#[derive(Clone, Debug, Eq, PartialEq)]
#[must_use = "pass it to Admin::alter_configs"]
pub struct ConfigChanges {
    resource: ConfigResource,
    changes: Vec<Change>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
struct Change {
    name: String,
    operation: Operation,
    value: Option<String>,
}

/// The kinds of changes, with their numbers in the protocol.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Operation {
    Set = 0,
    Delete = 1,
    Append = 2,
    Subtract = 3,
}

impl ConfigChanges {
    /// An empty set of changes.
    pub fn of(resource: ConfigResource) -> Self {
        Self { resource, changes: Vec::new() }
    }

    /// Sets a value.
    pub fn set(self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.with(name.into(), Operation::Set, Some(value.into()))
    }

    /// Removes the value, so that the default applies again.
    pub fn delete(self, name: impl Into<String>) -> Self {
        self.with(name.into(), Operation::Delete, None)
    }

    /// Adds elements to a setting that is a list, such as `cleanup.policy`. Separate several elements by
    /// commas. Elements that the list already contains are not added again.
    pub fn append(self, name: impl Into<String>, elements: impl Into<String>) -> Self {
        self.with(name.into(), Operation::Append, Some(elements.into()))
    }

    /// Removes elements from a setting that is a list. Separate several elements by commas.
    pub fn subtract(self, name: impl Into<String>, elements: impl Into<String>) -> Self {
        self.with(name.into(), Operation::Subtract, Some(elements.into()))
    }

    fn with(mut self, name: String, operation: Operation, value: Option<String>) -> Self {
        self.changes.push(Change { name, operation, value });
        self
    }
}

impl Admin {
    /// Changes individual settings of topics and brokers (KIP-339). Returns the result for each resource, in
    /// the order in which they were first named. For each resource, either all changes are made or none. If a
    /// resource is named several times, its changes are combined. Brokers refuse two changes of the same
    /// setting.
    ///
    /// This requires Kafka 2.3 or later. Older brokers can only replace a whole configuration. That could
    /// undo concurrent changes, and would lose secrets, which brokers do not return. So the client does not
    /// do it.
    ///
    /// Dropping the future does not undo anything: the changes may still be made.
    ///
    /// # Errors
    /// No broker responds in time. Each resource has its own result, so one failure does not affect the
    /// others:
    ///
    /// - `UnknownTopic`.
    /// - `UnsupportedVersion`: the broker is older than Kafka 2.3.
    /// - `Broker`: the setting does not exist, the value is invalid, or the setting cannot be changed while
    ///   the broker runs.
    pub async fn alter_configs(
        &self,
        changes: impl IntoIterator<Item = ConfigChanges>,
    ) -> Result<Vec<(ConfigResource, Result<(), Error>)>, Error> {
        let altered = ask_all::<AlterConfigs>(&self.kafka, &[], joined(changes)).await?.into_iter();
        let explained = altered.map(|(resource, result)| {
            let result = result.map_err(|error| explained(&resource, error));
            (resource, result)
        });
        Ok(explained.collect())
    }

    /// Asks whether the cluster would change a topic or a group. It is for the command line, and no part of the stable API.
    ///
    /// # Errors
    /// The cluster would refuse, or does not respond in time.
    #[doc(hidden)]
    pub async fn validate_configs(&self, changes: ConfigChanges) -> Result<(), Error> {
        ask_all::<AlterConfigs<true>>(&self.kafka, &[], vec![(changes.resource, changes.changes)])
            .await?
            .remove(0)
            .1
    }
}

/// Combines the changes of each resource, in the order in which resources were first named.
fn joined(changes: impl IntoIterator<Item = ConfigChanges>) -> Vec<(ConfigResource, Vec<Change>)> {
    let mut joined: Vec<(ConfigResource, Vec<Change>)> = Vec::new();
    let mut places: BTreeMap<ConfigResource, usize> = BTreeMap::new();
    for ConfigChanges { resource, changes } in changes {
        let place = *places.entry(resource.clone()).or_insert_with(|| {
            joined.push((resource, Vec::new()));
            joined.len() - 1
        });
        joined[place].1.extend(changes);
    }
    joined
}

/// Replaces an error about versions by one that explains the limit.
fn explained(resource: &ConfigResource, error: Error) -> Error {
    if error.kind() != ErrorKind::UnsupportedVersion {
        return error;
    }
    let what = format!(
        "changing individual settings of {} requires Kafka 2.3 or later; older brokers can only replace all \
         settings at once",
        resource.name()
    );
    Error::because(ErrorKind::UnsupportedVersion, what, error)
}

struct AlterConfigs<const VALIDATE_ONLY: bool = false>;

impl<const VALIDATE_ONLY: bool> SplitRequest for AlterConfigs<VALIDATE_ONLY> {
    type Key = ConfigResource;
    type Question = Vec<Change>;
    type Request = IncrementalAlterConfigsRequest;
    type Answer = ();

    const VERSION_MIN: i16 = 0;

    fn broker(cluster: &Cluster, resource: &ConfigResource, failures: u32) -> Result<i32, Error> {
        resource.asked_of(cluster, failures)
    }

    fn request(part: &[(&ConfigResource, &Vec<Change>)]) -> IncrementalAlterConfigsRequest {
        let config = |change: &Change| AlterableConfig {
            name: change.name.as_str().into(),
            config_operation: change.operation as i8,
            value: change.value.as_deref().map(Into::into),
            ..AlterableConfig::default()
        };
        let resource = |(resource, changes): &(&ConfigResource, &Vec<Change>)| {
            let (resource_type, name) = resource.wire();
            AlterConfigsResource {
                resource_type,
                resource_name: name.into(),
                configs: changes.iter().map(config).collect(),
                ..AlterConfigsResource::default()
            }
        };
        IncrementalAlterConfigsRequest {
            resources: part.iter().map(resource).collect(),
            validate_only: VALIDATE_ONLY,
            ..IncrementalAlterConfigsRequest::default()
        }
    }

    fn name(resource: &ConfigResource) -> String {
        resource.name()
    }

    fn answers(
        response: IncrementalAlterConfigsResponse,
        part: &[(&ConfigResource, &Vec<Change>)],
    ) -> Result<Answers<Self>, Error> {
        let asked: BTreeMap<_, _> = part.iter().map(|(resource, _)| (resource.wire(), *resource)).collect();
        let answers = response.responses.into_iter().filter_map(|told| {
            let resource = *asked.get(&(told.resource_type, told.resource_name.into()))?;
            let doing = || format!("changing the configuration of {}", resource.name());
            let result = check(told.error_code, told.error_message.as_deref(), doing);
            Some((resource.clone(), result))
        });
        Ok(answers.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_of_one_resource_are_made_together() {
        let orders = ConfigResource::topic("orders");
        let broker = ConfigResource::Broker(1);
        let joined = joined([
            ConfigChanges::of(orders.clone()).set("retention.ms", "1"),
            ConfigChanges::of(broker.clone()).delete("num.io.threads"),
            ConfigChanges::of(orders.clone()).append("cleanup.policy", "compact").subtract("x", "y"),
        ]);
        let told = joined.iter().map(|(resource, changes)| {
            (resource, changes.iter().map(|change| (&*change.name, change.operation)).collect::<Vec<_>>())
        });
        assert_eq!(
            told.collect::<Vec<_>>(),
            [
                (
                    &orders,
                    vec![
                        ("retention.ms", Operation::Set),
                        ("cleanup.policy", Operation::Append),
                        ("x", Operation::Subtract)
                    ]
                ),
                (&broker, vec![("num.io.threads", Operation::Delete)]),
            ]
        );
    }
}
