//! Derives the listeners that other images derive, and those of the settings from before Kafka 3.

use crate::{
    bitnami,
    settings::{Endpoint, Origin, Settings},
};

const ADVERTISED: &str = "advertised.listeners";
const PROTOCOLS: &str = "listener.security.protocol.map";
/// The listener for the setting `port`.
const OLD_PORT: &str = "KAFKA_PORT";

pub fn complete(settings: &mut Settings) {
    if settings.get("listeners").is_none() {
        derive_listeners(settings);
    }
    if let (None, Some(host)) = (settings.get(ADVERTISED), settings.get("advertised.host.name")) {
        let usual = Endpoint { name: "PLAINTEXT", port: "9092" };
        let all = [usual].into_iter().chain(settings.endpoints("listeners").filter(|it| it.name == OLD_PORT));
        let addresses = all
            .map(|it| format!("{}://{host}:{}", it.name, settings.get("advertised.port").unwrap_or(it.port)));
        settings.set(
            ADVERTISED,
            Vec::from_iter(addresses).join(","),
            settings.origin("advertised.host.name"),
        );
    }
    // The second is a default of `confluent-local`.
    for name in [OLD_PORT, "PLAINTEXT_HOST"] {
        if settings.endpoints("listeners").any(|it| it.name == name) {
            settings.set_default(PROTOCOLS, format!("{name}:PLAINTEXT"));
        }
    }
    // Kafka's own files and several images have this default.
    let has_controller = |name| settings.endpoints(name).any(|it| it.name == "CONTROLLER");
    if has_controller("listeners") && !has_controller(ADVERTISED) {
        settings.set_default("controller.listener.names", "CONTROLLER");
    }
    settings.remove_if(|name| ["advertised.host.name", "advertised.port", "port"].contains(&name));
}

pub fn controller_ports(settings: &Settings) -> Vec<u16> {
    let controllers = settings.endpoints("listeners").filter(|it| settings.is_controller(it.name));
    controllers.filter_map(|it| it.port.parse().ok()).collect()
}

fn derive_listeners(settings: &mut Settings) {
    let origin = settings.origin(ADVERTISED);
    let advertised = Vec::from_iter(settings.endpoints(ADVERTISED));
    let listeners = match advertised[..] {
        // Clients may use either `port` or 9092.
        [] if let Some(port) = old_port(settings) => format!("PLAINTEXT://:9092,{OLD_PORT}://:{port}"),
        [] => return,
        // Kafka itself, and so Bitnami, keep the usual port. The advertised one is then a port of the host.
        [only]
            if only.name == "PLAINTEXT"
                && (bitnami::is_origin(&origin) || matches!(origin, Origin::Flag(_))) =>
        {
            "PLAINTEXT://:9092".into()
        }
        _ => {
            Vec::from_iter(advertised.iter().map(|it| format!("{}://0.0.0.0:{}", it.name, it.port))).join(",")
        }
    };
    settings.set("listeners", listeners, origin);
}

/// The setting `port`, if it needs a listener of its own.
fn old_port(settings: &Settings) -> Option<u16> {
    settings
        .get("port")?
        .parse()
        .ok()
        .filter(|port| ![0, 9092].contains(port) && settings.get(PROTOCOLS).is_none())
}
