//! Finds setups with several nodes. Each of their containers would become a separate broker.

use crate::{bitnami, container::Container, findings::Findings, settings::Settings};

pub const SEPARATE_BROKERS: &str = "Ottla's brokers form no cluster through ZooKeeper, so they do not share their topics. You have two ways out:\n  \
     - Keep one broker. Remove the services of the others, and give the clients only its address.\n  \
     - Run an Ottla cluster. The file packaging/compose-cluster.yaml in Ottla's checkout starts three brokers";
const ZOOKEEPER: &str = "zookeeper.connect";

const FACTORS: [&str; 3] = [
    "default.replication.factor",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
];

pub fn check_quorum(settings: &Settings, findings: &mut Findings) {
    const ADVICE: &str = "Ottla runs as one node: keep one service, with the roles broker,controller and itself as the only voter";
    for name in ["controller.quorum.voters", "controller.quorum.bootstrap.servers"] {
        if settings.list(name).count() > 1 {
            findings.refuse(format!("{}: {name} names several nodes. {ADVICE}", settings.origin(name)));
        }
    }
    if let Some(role) = settings.get("process.roles").filter(|roles| !roles.contains(',')) {
        findings.refuse(format!(
            "{}: the role {role:?} needs other nodes. {ADVICE}",
            settings.origin("process.roles")
        ));
    }
}

/// Whether [`check_zookeeper`] needs a setting.
pub fn shows_other_brokers(name: &str) -> bool {
    FACTORS.contains(&name) || [ZOOKEEPER, "broker.id", "node.id"].contains(&name)
}

/// The ZooKeeper that Kafka would use. A node with roles ignores it, but Bitnami's variable for them can be a leftover.
pub fn zookeeper<'a>(container: &'a Container, settings: &'a Settings) -> Option<&'a str> {
    let has_roles =
        settings.get("process.roles").is_some() && !bitnami::is_origin(&settings.origin("process.roles"));
    // The variable is Debezium's.
    settings.get(ZOOKEEPER).or(container.variable("ZOOKEEPER_CONNECT")).filter(|_| !has_roles)
}

/// Infers other brokers from the settings, because `peers` finds them only if ZooKeeper answers. A broker that has data always starts.
pub fn check_zookeeper(zookeeper: &str, settings: &Settings, is_new: bool, findings: &mut Findings) {
    let number = |name: &str| settings.get(name)?.parse::<i32>().ok();
    // People count brokers from 0, 1, 101 or 1001.
    let later_id = number("broker.id").or(number("node.id")).filter(|id| id % 10 > 1);
    let factor = FACTORS.into_iter().find(|name| number(name) > Some(1));
    match (later_id, factor) {
        (Some(id), Some(factor)) if is_new => findings.refuse(format!(
            "the id {id} and {} show that this is one of several brokers. If it is alone, set its replication factors to 1. \
             {SEPARATE_BROKERS}",
            settings.origin(factor)
        )),
        // Testcontainers runs ZooKeeper in the broker's container.
        (None, None) if zookeeper.starts_with("localhost:") => {}
        _ => findings.warn(
            "Ottla keeps no data in ZooKeeper. If other brokers use the same ZooKeeper, they do not share their topics with this one: \
             keep only one broker"
                .into(),
        ),
    }
}
