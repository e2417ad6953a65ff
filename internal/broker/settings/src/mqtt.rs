//! The settings of the MQTT server.

use std::time::Duration;

use crate::value::Values;

/// The settings that begin with `mqtt.`.
#[derive(Clone, Debug, PartialEq)]
pub struct MqttSettings {
    /// `mqtt.listen`. It is empty if MQTT is off.
    pub listen: Vec<String>,
    /// `mqtt.topic`.
    pub topic: String,
    /// `mqtt.events.topic`. It is empty if there are no events.
    pub events_topic: String,
    /// `mqtt.websocket.origins`.
    pub origins: Vec<String>,
    /// `mqtt.max.packet.bytes`.
    pub packet_bytes_max: usize,
    /// `mqtt.max.session.expiry.ms`.
    pub session_expiry_max: Duration,
}

impl MqttSettings {
    pub(crate) fn of(values: &impl Values) -> Self {
        let text = |name| values.value(name).map(|value| value.to_string()).unwrap_or_default();
        let list = |name| {
            let text = text(name);
            text.split(',')
                .map(str::trim)
                .filter(|item| !matches!(*item, "" | "off"))
                .map(Into::into)
                .collect()
        };
        Self {
            listen: list("mqtt.listen"),
            events_topic: text("mqtt.events.topic"),
            origins: list("mqtt.websocket.origins"),
            topic: text("mqtt.topic"),
            packet_bytes_max: values.number("mqtt.max.packet.bytes"),
            session_expiry_max: Duration::from_millis(values.number("mqtt.max.session.expiry.ms")),
        }
    }
}
