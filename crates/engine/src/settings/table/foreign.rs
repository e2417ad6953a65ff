//! The broker settings that Kafka has and Ottla lacks. Admin clients may set them, so that scripts for Kafka keep working.
//! Settings that would promise a protection are refused.

use std::sync::LazyLock;

use super::{BROKER, Setting};
use crate::settings::value::Kind;

/// The broker settings of Kafka 3.9 to 4.4, one a line, without those for TLS and SASL.
pub const KAFKA_NAMES: &str = include_str!("../kafka-names.txt");

/// A part of the names of the limits on the connections of one listener. Ottla has these limits only for the whole broker.
const LISTENER_LIMITS: &str = ".max.connection";

/// Parts of the names of settings that hold secrets, restrict clients, or promise further copies of data.
const PROTECTIONS: &[&str] = &[
    LISTENER_LIMITS,
    ".policy.class.",
    "config.providers",
    "decompressed",
    "delegation.token.",
    "password",
    "principal.",
    "quota.callback.",
    "remote.log.storage.system.",
    "sasl.",
    "security.",
    "set.acl",
    "ssl.",
    "timestamp.difference.",
    "two.phase.",
];

/// The settings that are only stored and reported, as text.
pub(in crate::settings) static FOREIGN: LazyLock<Vec<Setting>> = LazyLock::new(|| {
    let names = KAFKA_NAMES
        .lines()
        .filter(|name| !is_protection(name) && !is_of_binary(name) && Setting::find(BROKER, name).is_none());
    let setting = |name| Setting::new(name, Kind::String, None).dynamic().stored_only().internal();
    names.map(|name| setting(name).doc("A setting of Apache Kafka.")).collect()
});

/// Whether a setting that Ottla lacks would protect a Kafka broker.
pub(in crate::settings) fn is_protection(name: &str) -> bool {
    PROTECTIONS.iter().any(|part| name.contains(part))
}

/// Whether the binary reads a setting itself, so that it is in no table.
pub(in crate::settings) fn is_of_binary(name: &str) -> bool {
    matches!(name, "listeners" | "advertised.listeners" | "log.dir" | "log.dirs")
        || (name.starts_with("listener.name.") && !name.contains(LISTENER_LIMITS))
}
