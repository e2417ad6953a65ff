//! Asks the brokers of an Ottla cluster for their MQTT routes.

use ottla_client::{
    Admin,
    admin::{ConfigDescription, ConfigResource},
};
use ottla_operator::OperatorCall;

use super::{Partial, text};

/// The routes of each broker with MQTT, in words. Empty unless there are several such brokers.
pub async fn routes(
    admin: &Admin,
    settings: &[(ConfigResource, ConfigDescription)],
) -> Partial<(i32, String)> {
    let ids = Vec::from_iter(settings.iter().filter_map(|(resource, settings)| match resource {
        ConfigResource::Broker(id) if text(settings, "mqtt.listen")? != "off" => Some(*id),
        _ => None,
    }));
    if ids.len() < 2 {
        return Partial::unknown(Vec::new());
    }
    Partial::of_brokers(admin, ids, OperatorCall::MqttRoutes, "routes").await
}
