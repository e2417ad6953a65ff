//! The conditions that only MQTT has.

use super::*;

rows! {
    REFUSED_MESSAGES {
        code: "refused-messages",
        severity: Warning,
        meaning: "a message of MQTT 3 goes to `__mqtt_refused` (10 minutes)",
        what: "An MQTT device sends messages that the broker refuses.",
        why: "MQTT 3 has no refusal, so the broker acknowledges such a message, and keeps it in the topic \
              __mqtt_refused. Subscribers do not get it.",
        fix: "Correct the device, or its schema or permission. Read the messages:",
        found_after_start: false,
        command: Command::client("ottla consume __mqtt_refused"),
        ends_after: AFTER_REFUSAL,
    }
    STUCK_DEVICE {
        code: "stuck-device",
        severity: Warning,
        meaning: "a refused message of QoS 1 or 2 closes a connection of MQTT 3 (10 minutes)",
        what: "An MQTT device may be stuck on a refused message.",
        why: "MQTT 3 has no refusal, so the broker closes the connection, and the device may send the message for \
              ever.",
        fix: "Remove the cause, or clear the device's queue. If the message is too large, look at the topic's settings:",
        found_after_start: false,
        ends_after: AFTER_REFUSAL,
    }
    MQTT_DEVICES_MISSING {
        code: "mqtt-devices-missing",
        severity: Warning,
        meaning: "a broker has served MQTT for a minute [in place of the imported \
                  one](../use/mqtt-cluster.md#after-a-move-from-one-broker), and no client has reached it",
        what: "No MQTT client has reached the active broker.",
        why: "Devices that know only the address of the former single broker cannot connect.",
        fix: "Start that broker with MQTT, which then returns to it. To prevent such outages, let its name lead to all \
              brokers.",
        found_after_start: false,
    }
    UNROUTABLE_RECORDS {
        code: "unroutable-records",
        severity: Note,
        meaning: "a record in a routed topic names no MQTT topic of its route (10 minutes)",
        what: "Records of a routed topic are no MQTT messages.",
        why: "MQTT subscribers do not get them.",
        fix: "Correct their producer. The key of a record, or its header mqtt.topic, must be an MQTT topic that the \
              routes send to this Kafka topic.",
        found_after_start: false,
        ends_after: AFTER_REFUSAL,
    }
}
