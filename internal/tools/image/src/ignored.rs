//! Removes the variables that would stop the start, although the original image or its Kafka ignores them.
//!
//! Such a variable stays in effect while the broker accepts it.

use ottla_client::jaas::JAAS;
use ottla_engine::settings::{BROKER, KAFKA_NAMES, Setting};
use ottla_server::config::Protocol;

use crate::{
    bitnami,
    container::Container,
    findings::Findings,
    nodes, security,
    settings::{Settings, given},
    sources::{self, Entry},
    users,
};

/// Returns the container without as few variables as possible, and warns of each. `None` if the start has another fault.
/// `settings` are those of the refused start, and `refusals` tries another one.
pub fn remove(
    container: &Container,
    entry: Entry<'_>,
    settings: &Settings,
    refusals: &dyn Fn(&Container) -> Vec<String>,
    findings: &mut Findings,
) -> Option<Container> {
    let ignored =
        container.variables().filter(|(name, value)| is_ignored(container, entry, settings, name, value));
    let mut removed = Vec::from_iter(ignored.map(|(name, _)| name));
    if removed.is_empty() || !refusals(&container.without(&removed)).is_empty() {
        return None;
    }
    // A variable can need another one that returns later.
    loop {
        let tried = removed.clone();
        let mut warnings = Vec::new();
        for name in &tried {
            let others = Vec::from_iter(removed.iter().copied().filter(|other| other != name));
            match refusals(&container.without(&others)).first() {
                None => removed = others,
                Some(reason) => warnings.push(format!(
                    "the broker ignores {}, as the original image does. It cannot use that variable: {reason}",
                    name.escape_debug()
                )),
            }
        }
        if removed.len() == tried.len() {
            findings.warnings.extend(warnings);
            return Some(container.without(&removed));
        }
    }
}

fn is_ignored(
    container: &Container,
    entry: Entry<'_>,
    settings: &Settings,
    variable: &str,
    value: &str,
) -> bool {
    if let Entry::Redpanda(_) = entry {
        return variable.starts_with("KAFKA_") || users::JAVA_OPTIONS.contains(&variable);
    }
    let Some(name) = sources::setting_of(variable, value) else { return false };
    // Compose makes a variable empty if its source is unset. Bitnami's image skips it, and wurstmeister's skips some.
    // Kafka refuses the others, so a missing source must not remove a protection.
    if value.trim().is_empty()
        && !is_only_ottlas(&name)
        && (bitnami::setting_of(variable).is_some() || !bitnami::concerns_security(variable, value))
    {
        return true;
    }
    // Beside KAFKA_BROKER_ID, a leftover id of Bitnami shows nothing.
    if ["KAFKA_CFG_NODE_ID", "KAFKA_CFG_BROKER_ID"].contains(&variable)
        && container.variable("KAFKA_BROKER_ID").is_some()
    {
        return bitnami::may_be_ignored(container, variable);
    }
    // Without these settings, the broker would overlook data or other brokers.
    if name.starts_with("log.dir") || nodes::shows_other_brokers(&name) || is_only_ottlas(&name) {
        return false;
    }
    bitnami::may_be_ignored(container, variable) || kafka_ignores(container, settings, &name)
}

/// Whether the user must have written a setting for Ottla, such as `bucket.url`.
fn is_only_ottlas(name: &str) -> bool {
    let of_others = ["ssl.", "sasl.", "allow.everyone.", "super.users", "schema.registry."];
    Setting::find(BROKER, name).is_some()
        && !is_kafkas(name)
        && !of_others.iter().any(|it| name.starts_with(it))
}

fn is_kafkas(name: &str) -> bool {
    KAFKA_NAMES.lines().any(|it| it == name)
}

fn kafka_ignores(container: &Container, settings: &Settings, name: &str) -> bool {
    // Ottla's own listeners use the settings for TLS and SASL too.
    let has_own =
        ["listen", "http.listen", "mqtt.listen"].iter().any(|it| given(container, settings, it).is_some());
    let listeners = settings.client_listeners();
    let lacks = |fits: &dyn Fn(&str, &Protocol) -> bool| {
        !has_own && !listeners.iter().any(|(name, it)| fits(name, it))
    };
    let (listener, own) = name.strip_prefix("listener.name.").and_then(|it| it.split_once('.')).unzip();
    let own = own.unwrap_or(name);
    let is_concerned = |other: &str| listener.is_none_or(|it| it == other);
    let is_for_tls = own.starts_with("ssl.");
    let is_for_sasl = own.starts_with("sasl.") || own.contains(".sasl.");
    match own {
        _ if listener.is_some() && lacks(&|name, _| is_concerned(name)) => true,
        _ if is_for_tls && lacks(&|name, it| is_concerned(name) && it.tls) => true,
        _ if is_for_sasl && lacks(&|name, it| is_concerned(name) && it.sasl) => true,
        _ if own.starts_with("controller.quorum.") => {
            settings.get("zookeeper.connect").is_some() && settings.get("process.roles").is_none()
        }
        "advertised.host.name" | "advertised.port" | "port" => {
            ["KAFKA_LISTENERS", "KAFKA_CFG_LISTENERS"].iter().any(|it| container.variable(it).is_some())
        }
        "schema.registry.url" => true,
        _ => !is_known(own),
    }
}

/// Whether Kafka, Ottla or an image reads a setting. A mechanism can stand before the name.
fn is_known(name: &str) -> bool {
    let name = name.find(".sasl.").map_or(name, |at| &name[at + 1..]);
    is_kafkas(name)
        || Setting::find(BROKER, name).is_some()
        || security::PLUGINS.iter().chain(&[JAAS, ".filename", ".credentials"]).any(|it| name.ends_with(it))
}
