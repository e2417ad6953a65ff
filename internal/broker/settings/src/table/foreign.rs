//! The broker settings that Kafka has and Ottla lacks. Admin clients may set them, so that scripts for Kafka keep working.
//! Settings that would promise a protection are refused.

use std::sync::LazyLock;

use super::{BROKER, Setting};
use crate::value::{Kind, Valid};

/// The broker settings of Kafka 3.9 to 4.4, one a line, without the protections of TLS and SASL.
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
    "two.phase.",
];

/// The beginnings of names that only look like protections. They tune features that Ottla lacks, such as a broker's own logins.
const HARMLESS: &[&str] = &[
    "delegation.token.expiry.",
    "delegation.token.max.lifetime.",
    "password.encoder.cipher.",
    "password.encoder.iterations",
    "password.encoder.key",
    "sasl.kerberos.kinit.",
    "sasl.kerberos.min.time.",
    "sasl.kerberos.service.",
    "sasl.kerberos.ticket.",
    "sasl.login.connect.",
    "sasl.login.read.",
    "sasl.login.refresh.",
    "sasl.login.retry.",
    "sasl.oauthbearer.assertion.algorithm",
    "sasl.oauthbearer.assertion.claim.",
    "ssl.allow.",
    "ssl.keymanager.",
    "zookeeper.",
];

/// The settings that are only stored and reported, as text.
pub(crate) static FOREIGN: LazyLock<Vec<Setting>> = LazyLock::new(|| {
    let names =
        KAFKA_NAMES.lines().filter(|name| !is_of_binary(name) && Setting::find(BROKER, name).is_none());
    let setting = |name| {
        let setting = Setting::new(name, Kind::String, None)
            .dynamic()
            .stored_only()
            .internal()
            .doc("A setting of Apache Kafka.");
        match is_protection(name) {
            // A switch that is off promises nothing.
            true => name.ends_with(".enable").then(|| setting.valid(Valid::OneOf(&["false"]))),
            false => Some(setting),
        }
    };
    names.filter_map(setting).collect()
});

/// Whether a setting that Ottla lacks would protect a Kafka broker.
pub(crate) fn is_protection(name: &str) -> bool {
    let is_harmless = HARMLESS.iter().any(|start| name.starts_with(start)) && !name.ends_with(".password");
    !is_harmless && PROTECTIONS.iter().any(|part| name.contains(part))
}

/// Whether the binary reads a setting itself, so that it is in no table.
pub(crate) fn is_of_binary(name: &str) -> bool {
    matches!(name, "listeners" | "advertised.listeners" | "log.dir" | "log.dirs")
        || (name.starts_with("listener.name.") && !name.contains(LISTENER_LIMITS))
}
