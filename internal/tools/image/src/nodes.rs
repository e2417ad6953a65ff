//! Finds setups with several nodes. Each of their containers would become a separate broker.

use crate::{findings::Findings, settings::Settings};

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

/// The broker never contacts ZooKeeper, so it can only infer the other brokers. A broker that has data always starts.
pub fn check_zookeeper(settings: &Settings, is_new: bool, findings: &mut Findings) {
    let Some(zookeeper) = settings.get("zookeeper.connect") else { return };
    let number = |name: &str| settings.get(name)?.parse::<i32>().ok();
    // People count brokers from 0, 1, 101 or 1001.
    let later_id = number("broker.id").or(number("node.id")).filter(|id| id % 10 > 1);
    let factor = FACTORS.into_iter().find(|name| number(name) > Some(1));
    match (later_id, factor) {
        (Some(id), Some(factor)) if is_new => findings.refuse(format!(
            "the id {id} and {} show that this is one of several brokers. Ottla does not use ZooKeeper, so they would not share \
             their topics. Keep only the first broker's service. If this broker is alone, set its replication factors to 1",
            settings.origin(factor)
        )),
        // Testcontainers runs ZooKeeper in the broker's container.
        (None, None) if zookeeper.starts_with("localhost:") => {}
        _ => findings.warn(
            "Ottla does not use ZooKeeper. If other brokers use the same ZooKeeper, they do not share their topics with this one: \
             keep only one broker"
                .into(),
        ),
    }
}
