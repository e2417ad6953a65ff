//! Derives the listeners that other images derive, and those of the settings from before Kafka 3.

use crate::{
    bitnami,
    settings::{Origin, Settings},
};

const ADVERTISED: &str = "advertised.listeners";

pub fn complete(settings: &mut Settings) {
    if settings.get("listeners").is_none() {
        derive_listeners(settings);
    }
    if let (None, Some(host)) = (settings.get(ADVERTISED), settings.get("advertised.host.name")) {
        let port = settings.get("advertised.port").or(old_port(settings)).unwrap_or("9092");
        settings.set(
            ADVERTISED,
            format!("PLAINTEXT://{host}:{port}"),
            settings.origin("advertised.host.name"),
        );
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
        // Release 0.4.0 ignored `port`, so its clients use 9092.
        [] if let Some(port) = old_port(settings) => format!("PLAINTEXT://:{port},PLAINTEXT://:9092"),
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

/// The setting `port`, if it counts. Files share the variable `KAFKA_PORT` with their applications.
fn old_port(settings: &Settings) -> Option<&str> {
    let has_own_listeners = !matches!(settings.origin("listeners"), Origin::Default);
    settings.get("port").filter(|port| !has_own_listeners && port.parse::<u16>().is_ok_and(|it| it != 0))
}
