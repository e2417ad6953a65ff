//! Asks the brokers of an Ottla cluster for their MQTT routes.

use futures_util::future::join_all;
use ottla_client::{
    Admin,
    admin::{ConfigDescription, ConfigResource},
};
use serde_json::json;

use super::{Partial, text};
use crate::operator;

/// The routes of each broker with MQTT, in words. Empty unless there are several such brokers.
pub async fn routes(
    admin: &Admin,
    settings: &[(ConfigResource, ConfigDescription)],
) -> Partial<(i32, String)> {
    let ids = Vec::from_iter(settings.iter().filter_map(|(resource, settings)| match resource {
        ConfigResource::Broker(id) if text(settings, "mqtt.listen")? != "off" => Some(*id),
        _ => None,
    }));
    let (mut all, call) = (Partial::unknown(Vec::new()), json!("mqtt_routes"));
    if ids.len() < 2 {
        return all;
    }
    let answers = join_all(ids.iter().map(|id| operator::call(admin, *id, &call))).await;
    for (id, answer) in ids.into_iter().zip(answers) {
        match answer {
            Ok(routes) => all.known.push((id, routes)),
            Err(failure) => all.gaps.push(format!("the routes of broker {id}: {}", failure.message)),
        }
    }
    all.known.sort();
    all
}
