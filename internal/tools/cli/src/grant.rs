//! The permissions that `ottla user add --topic` gives a user.

use std::collections::BTreeSet;

use ottla_client::{
    Admin,
    admin::{Acl, AclOperation, AclResourceType},
};
use ottla_security::{
    MQTT_FILTER_PREFIX, MQTT_PREFIX, MQTT_WILDCARDS, Operation, Pattern, Permission, ResourceKind,
};

use crate::{
    acl,
    client_config::ClientKind,
    failure::{Failure, Result},
};

/// The topics and groups that a user may use.
pub(crate) struct Grant {
    user: String,
    kafka_topics: Vec<String>,
    groups: Vec<String>,
    /// The names of the permissions for MQTT, each with its prefix.
    mqtt_names: Vec<String>,
}

impl Grant {
    /// Sorts the topics by protocol. For an MQTT client, all are MQTT topics. Without a client, their prefix decides.
    pub fn new(
        user: &str,
        client: Option<ClientKind>,
        topics: Vec<String>,
        mut groups: Vec<String>,
    ) -> Result<Self> {
        if user == "*" {
            return Err(Failure::usage("in a permission, the name * stands for all users").hint(
                "Choose another name. To give all users a permission, use `ottla acl add --user '*'`.",
            ));
        }
        let (mqtt_topics, kafka_topics): (Vec<_>, Vec<_>) = topics.into_iter().partition(|topic| {
            client.map_or_else(|| without_prefix(topic) != topic, |it| it == ClientKind::Mqtt)
        });
        match (kafka_topics.is_empty(), groups.is_empty()) {
            (true, false) => return Err(Failure::usage("MQTT topics need no group: leave out --group")),
            (false, true) => groups.push(user.into()),
            _ => {}
        }
        let mqtt_names = mqtt_topics.iter().map(|it| mqtt_name(it)).collect::<Result<_>>()?;
        Ok(Self { user: user.into(), kafka_topics, groups, mqtt_names })
    }

    /// Fails if the broker says that no Kafka topic can have one of the names. The topics need not exist.
    pub async fn check_names(&self, admin: &Admin) -> Result {
        for name in self.kafka_topics.iter().filter(|it| *it != "*") {
            let described = admin.describe_topics([name.as_str()]).await?.remove(0).1;
            if described.is_err_and(|error| error.code_name() == Some("INVALID_TOPIC_EXCEPTION")) {
                return Err(Failure::usage(format!("{name:?} cannot be the name of a Kafka topic")).hint(
                    "For several topics, repeat --topic. For an MQTT topic, use --client-config mqtt.",
                ));
            }
        }
        Ok(())
    }

    pub fn acls(&self) -> Result<BTreeSet<Acl>> {
        let mut acls = match self.kafka_topics.is_empty() {
            true => BTreeSet::new(),
            false => acl::for_program(&self.user, self.kafka_topics.clone(), self.groups.clone())?,
        };
        let principal = format!("User:{}", self.user);
        for name in &self.mqtt_names {
            let allow = |operation| Acl::allow(&principal, operation, AclResourceType::Topic, name.as_str());
            acls.extend([AclOperation::Read, AclOperation::Write].map(allow));
        }
        Ok(acls)
    }

    /// Says what the user may do, in one sentence for each protocol.
    pub fn sentences(&self) -> Vec<String> {
        let Self { user, kafka_topics, groups, mqtt_names } = self;
        let kafka = (!kafka_topics.is_empty()).then(|| {
            let topics = kafka_topics.join(" and ");
            let groups = groups.join(" or ");
            format!("{user} may produce to {topics}, and consume in the group {groups}.")
        });
        let mqtt = mqtt_names.iter().map(|name| {
            let what = if name.starts_with(MQTT_FILTER_PREFIX) { "topics that match" } else { "topic" };
            format!(
                "{user} may publish and subscribe to the MQTT {what} {} (permission {name}).",
                without_prefix(name)
            )
        });
        kafka.into_iter().chain(mqtt).collect()
    }
}

fn without_prefix(topic: &str) -> &str {
    [MQTT_PREFIX, MQTT_FILTER_PREFIX].iter().find_map(|it| topic.strip_prefix(*it)).unwrap_or(topic)
}

/// The name of the permission for an MQTT topic or filter.
fn mqtt_name(given: &str) -> Result<String> {
    let topic = if given == "*" { "#" } else { without_prefix(given) };
    if topic.is_empty() || topic.ends_with('*') {
        return Err(Failure::usage(format!("{given:?} is no MQTT topic or filter"))
            .hint("Write a topic such as sensors/door, or a filter such as 'sensors/#'."));
    }
    // A wildcard inside a level counts too, so that the check below refuses it.
    let is_filter =
        given.starts_with(MQTT_FILTER_PREFIX) || MQTT_WILDCARDS.iter().any(|it| topic.contains(it));
    let name = format!("{}{topic}", if is_filter { MQTT_FILTER_PREFIX } else { MQTT_PREFIX });
    // The broker would refuse an invalid filter only after the user has its password.
    check_mqtt_filter(&name, false)?;
    Ok(name)
}

/// Fails if the topic of a permission is an invalid MQTT filter.
pub(crate) fn check_mqtt_filter(name: &str, is_prefix: bool) -> Result {
    let acl = ottla_security::Acl {
        kind: ResourceKind::Topic,
        pattern: if is_prefix { Pattern::Prefixed } else { Pattern::Literal },
        name: name.into(),
        principal: String::new(),
        host: String::new(),
        operation: Operation::Read,
        permission: Permission::Allow,
    };
    acl.mqtt_filter().map(drop).map_err(Failure::usage)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_gets_permissions_for_mqtt_topics() {
        for (topic, expected) in [
            ("orders", Some("mqtt:orders")),
            ("mqtt:orders", Some("mqtt:orders")),
            ("sensors/#", Some("mqtt+:sensors/#")),
            ("mqtt:a/+/b", Some("mqtt+:a/+/b")),
            ("a/{client}", Some("mqtt+:a/{client}")),
            ("*", Some("mqtt+:#")),
            ("a/#/b", None),
            ("sensors/*", None),
            ("", None),
        ] {
            let grant = Grant::new("dev", Some(ClientKind::Mqtt), vec![topic.into()], Vec::new());
            let acls = grant.and_then(|it| it.acls()).ok();
            let actual =
                acls.map(|all| BTreeSet::from_iter(all.iter().map(|it| (it.operation, it.name.to_string()))));
            let both = |name: &str| {
                BTreeSet::from([AclOperation::Read, AclOperation::Write].map(|it| (it, name.to_owned())))
            };
            assert_eq!(actual, expected.map(both), "{topic}");
        }
    }
}
