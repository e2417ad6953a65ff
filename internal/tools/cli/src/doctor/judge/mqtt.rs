//! Faults of MQTT in a cluster.

use std::collections::BTreeMap;

use super::{Commands, numbered};
use crate::doctor::{
    facts::{Cluster, Partial},
    report::{Check, Fault, Status, counted},
};

const MIXED_ROUTES: Fault = Fault {
    code: "mixed-mqtt-routes",
    severity: Status::Warning,
    what: "The brokers have different MQTT routes.",
    why: "This is normal while you change them. Otherwise a takeover gives the messages of devices other Kafka \
          topics or keys, and other permissions apply.",
    fix: "Give all brokers the same mqtt.route and mqtt.topic, and restart the changed ones. Then check again:",
};

/// Checks that the brokers have the same routes. `None` unless several have MQTT.
pub fn routes(cluster: &Cluster, ottla: Commands<'_>) -> Option<Check> {
    let Partial { known, gaps } = &cluster.mqtt_routes;
    if known.is_empty() && gaps.is_empty() {
        return None;
    }
    let mut check = Check::new("mqtt", format!("checked the routes of {}", counted(known.len(), "broker")));
    check.skip(gaps);
    let mut alike = BTreeMap::<&str, Vec<i32>>::new();
    for (id, routes) in known {
        alike.entry(routes).or_default().push(*id);
    }
    if alike.len() > 1 {
        for (routes, ids) in alike {
            check.find(&MIXED_ROUTES, &numbered("broker", &ids), routes.into(), ottla.run("doctor"));
        }
    }
    Some(check)
}
