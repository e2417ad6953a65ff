//! The conditions that only MQTT has.

use ottla_storage::conditions::{AFTER_REFUSAL, Cause, Command, Severity};

pub(crate) static DEVICES_MISSING: Cause = Cause {
    code: "mqtt-devices-missing",
    severity: Severity::Warning,
    what: "No MQTT client has reached the active broker.",
    why: "Devices that know only the address of the former single broker cannot connect.",
    fix: "Start that broker with MQTT, which then returns to it. To prevent such outages, let its name lead to all brokers.",
    command: None,
    ends_after: None,
};

pub(crate) static REFUSED_MESSAGES: Cause = Cause {
    code: "refused-messages",
    severity: Severity::Warning,
    what: "An MQTT device sends messages that the broker refuses.",
    why: "MQTT 3 has no refusal, so the broker acknowledges such a message, and keeps it in the topic __mqtt_refused. \
          Subscribers do not get it.",
    fix: "Correct the device, or its schema or permission. Read the messages:",
    command: Command::client("ottla consume __mqtt_refused"),
    ends_after: AFTER_REFUSAL,
};

pub(crate) static STUCK_DEVICE: Cause = Cause {
    code: "stuck-device",
    severity: Severity::Warning,
    what: "An MQTT device may be stuck on a refused message.",
    why: "MQTT 3 has no refusal, so the broker closes the connection, and the device may send the message for ever.",
    fix: "Remove the cause, or clear the device's queue. Look at the topic's settings:",
    command: None,
    ends_after: AFTER_REFUSAL,
};

pub(crate) static UNROUTABLE_RECORDS: Cause = Cause {
    code: "unroutable-records",
    severity: Severity::Note,
    what: "Records of a routed topic are no MQTT messages.",
    why: "MQTT subscribers do not get them.",
    fix: "Correct their producer. The key of a record, or its header mqtt.topic, must be an MQTT topic that the routes \
          send to this Kafka topic.",
    command: None,
    ends_after: AFTER_REFUSAL,
};
