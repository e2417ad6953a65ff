//! The variables, files and defaults of `bitnami/kafka`.

use ottla_server::config::ConfiguredUser;

use crate::{
    container::Container,
    findings::Findings,
    settings::{Origin, Settings},
};

const PREFIX: &str = "KAFKA_CFG_";
const OWN_DIR: &str = "/opt/bitnami/kafka/config";
pub const OWN_FILE: &str = "/opt/bitnami/kafka/config/server.properties";
/// The files in which Kafka's scripts find the login of the first user.
pub const CLIENT_FILES: [&str; 2] =
    ["/opt/bitnami/kafka/config/producer.properties", "/opt/bitnami/kafka/config/consumer.properties"];
const MECHANISMS: &str = "sasl.enabled.mechanisms";
/// The names that Bitnami also reads without `CFG`.
const OLD_NAMES: [&str; 16] = [
    "ADVERTISED_LISTENERS",
    "AUTO_CREATE_TOPICS_ENABLE",
    "BROKER_ID",
    "CONTROLLER_QUORUM_VOTERS",
    "DEFAULT_REPLICATION_FACTOR",
    "DELETE_TOPIC_ENABLE",
    "INTER_BROKER_LISTENER_NAME",
    "LISTENERS",
    "LISTENER_SECURITY_PROTOCOL_MAP",
    "LOG_DIRS",
    "LOG_RETENTION_BYTES",
    "LOG_RETENTION_HOURS",
    "LOG_SEGMENT_BYTES",
    "MESSAGE_MAX_BYTES",
    "NODE_ID",
    "NUM_PARTITIONS",
];

/// Whether the container was written for Bitnami's image.
pub fn is_expected(container: &Container) -> bool {
    !is_for_apache(container) && container.variables().any(|(name, _)| name.starts_with(PREFIX))
}

/// Apache's image needs this variable, and ignores those of Bitnami. Many files for it have such leftovers.
fn is_for_apache(container: &Container) -> bool {
    container.variable("KAFKA_PROCESS_ROLES").is_some()
}

/// Whether a name after `KAFKA_` is one that only this module reads.
pub fn is_own_variable(name: &str) -> bool {
    let starts = [
        "CFG_",
        "TLS_",
        "KRAFT_",
        "ENABLE_KRAFT",
        "MOUNTED_CONF_DIR",
        "CERTIFICATE_PASSWORD",
        "CLIENT_USER",
        "CLIENT_PASSWORD",
        "CLIENT_LISTENER",
        "CLIENT_SASL_MECHANISM",
        "BROKER_USER",
        "BROKER_PASSWORD",
        "INTER_BROKER_USER",
        "INTER_BROKER_PASSWORD",
        "CONTROLLER_USER",
        "CONTROLLER_PASSWORD",
        "ZOOKEEPER_USER",
        "ZOOKEEPER_PASSWORD",
    ];
    starts.iter().any(|start| name.starts_with(start))
}

pub fn is_origin(origin: &Origin) -> bool {
    matches!(origin, Origin::Variable(name) if name.starts_with(PREFIX))
}

/// The variables `KAFKA_CFG_*`, each with its setting and its value.
pub fn settings<'a>(container: &'a Container, findings: &mut Findings) -> Vec<(&'a str, String, &'a str)> {
    let mut settings = Vec::new();
    for (variable, value) in container.variables() {
        let Some(name) = setting_of(variable) else { continue };
        if is_for_apache(container) {
            report_leftover(container, variable, value, findings);
        } else {
            settings.push((variable, name, value));
        }
    }
    settings
}

pub fn setting_of(variable: &str) -> Option<String> {
    let name = variable.strip_prefix(PREFIX)?.to_lowercase().replace('_', ".");
    Some(name.replace("sasl.ssl", "sasl_ssl").replace("sasl.plaintext", "sasl_plaintext"))
}

/// Whether a variable without `CFG` yields to the one with it. Bitnami lets only some old names win.
pub fn overrides(container: &Container, variable: &str) -> bool {
    let name = variable.strip_prefix("KAFKA_").unwrap_or(variable);
    !is_for_apache(container)
        && !OLD_NAMES.contains(&name)
        && container.variable(&format!("{PREFIX}{name}")).is_some()
}

/// Whether the original image may ignore a variable because it has the prefix of another image.
pub fn may_be_ignored(container: &Container, variable: &str) -> bool {
    if !is_expected(container) {
        return false;
    }
    // The images of Confluent and wurstmeister need this variable, and Bitnami's accepts it.
    if container.variable("KAFKA_ZOOKEEPER_CONNECT").is_none() {
        return !variable.starts_with(PREFIX)
            && variable.strip_prefix("KAFKA_").is_some_and(|name| !OLD_NAMES.contains(&name));
    }
    // The setup may be for Bitnami's image after all, and must then keep its protection.
    let protects = |(name, value): (&str, &str)| name.starts_with(PREFIX) && concerns_security(name, value);
    variable.starts_with(PREFIX) && mounted_file(container).is_none() && !container.variables().any(protects)
}

fn report_leftover(container: &Container, variable: &str, value: &str, findings: &mut Findings) {
    let advice = format!(
        "{variable} is for Bitnami's image, but KAFKA_PROCESS_ROLES is for Apache's: rename it to {}, or remove it",
        variable.replacen(PREFIX, "KAFKA_", 1)
    );
    // Bitnami's image accepts KAFKA_PROCESS_ROLES too, and only that image can start with these names.
    let only_suits_bitnami = container.variable("KAFKA_CFG_CONTROLLER_LISTENER_NAMES").is_some()
        && container.variable("KAFKA_CONTROLLER_LISTENER_NAMES").is_none();
    match concerns_security(variable, value) {
        true if only_suits_bitnami => findings.refuse(format!(
            "{variable} concerns security, but has no effect beside KAFKA_PROCESS_ROLES. Rename that variable to KAFKA_CFG_PROCESS_ROLES"
        )),
        true => findings.warn(format!("{advice}. The broker ignores it, although it concerns security")),
        false => findings.warn(format!("{advice}. The broker ignores it")),
    }
}

pub fn concerns_security(variable: &str, value: &str) -> bool {
    let text = format!("{variable}={}", value.to_uppercase());
    let parts = [
        "AUTH",
        "ACL",
        "SUPER_USERS",
        "PRINCIPAL",
        "TOKEN",
        "PASSWORD",
        "SECURITY_PROVIDERS",
        "POLICY_CLASS",
    ];
    ["SSL", "TLS", "SASL"].iter().any(|it| text.contains(it)) || parts.iter().any(|it| variable.contains(it))
}

/// The file that overrides the variables.
pub fn mounted_file(container: &Container) -> Option<String> {
    let path = format!("{}/server.properties", mounted_dir(container));
    (!is_for_apache(container) && container.may_have(&path)).then_some(path)
}

/// Finds a file in either of the directories for configuration.
pub fn find_file(container: &Container, name: &str) -> Option<String> {
    [mounted_dir(container), OWN_DIR]
        .map(|dir| format!("{dir}/{name}"))
        .into_iter()
        .find(|it| container.may_have(it))
}

/// Bitnami copies the mounted directory into its own one, so a setting can name a file there.
pub fn locate(container: &Container, path: &str) -> String {
    let name = path.strip_prefix(OWN_DIR).and_then(|rest| rest.strip_prefix('/'));
    name.and_then(|name| find_file(container, name)).unwrap_or(path.into())
}

fn mounted_dir(container: &Container) -> &str {
    container.variable("KAFKA_MOUNTED_CONF_DIR").unwrap_or("/bitnami/kafka/config")
}

/// The value of a variable, or the content of the file that `NAME_FILE` names.
fn secret(container: &Container, name: &str, findings: &mut Findings) -> Option<String> {
    match container.variable(&format!("{name}_FILE")) {
        Some(path) => {
            findings.require(container.read_secret(path).map_err(|error| format!("{name}_FILE: {error}")))
        }
        None => container.variable(name).map(String::from),
    }
}

/// Adds the settings for TLS and SASL that Bitnami derives.
pub fn complete(container: &Container, settings: &mut Settings, findings: &mut Findings) {
    let listeners = settings.client_listeners();
    if listeners.iter().any(|(_, protocol)| protocol.sasl) {
        settings.set_default(MECHANISMS, "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
    }
    if listeners.iter().any(|(_, protocol)| protocol.tls) {
        add_certificates(container, settings, findings);
    }
    for (listener, protocol) in listeners.iter().filter(|(_, protocol)| protocol.tls) {
        if let Some(value) = container.variable(&format!("KAFKA_TLS_{}_CLIENT_AUTH", listener.to_uppercase()))
        {
            settings.set_default(&format!("listener.name.{listener}.ssl.client.auth"), value);
        } else if let Some(value) = secret(container, "KAFKA_TLS_CLIENT_AUTH", findings) {
            settings.set_default("ssl.client.auth", value);
        } else if !protocol.sasl {
            settings.set_default("ssl.client.auth", "required");
        }
    }
}

fn add_certificates(container: &Container, settings: &mut Settings, findings: &mut Findings) {
    for (name, given) in settings.clone().iter().filter(|(name, _)| name.ends_with(".location")) {
        settings.set(name, locate(container, given.value.trim()), given.origin.clone());
    }
    let is_pem = container.variable("KAFKA_TLS_TYPE").is_some_and(|it| it.eq_ignore_ascii_case("PEM"));
    let ending = if is_pem { "pem" } else { "jks" };
    let file = |name: &str| locate(container, &format!("{OWN_DIR}/certs/kafka.{name}"));
    let gives = |settings: &Settings, ends: [&str; 2]| {
        settings
            .iter()
            .any(|(name, _)| !name.starts_with("zookeeper.") && ends.iter().any(|end| name.ends_with(end)))
    };
    if !gives(settings, ["ssl.keystore.location", "ssl.keystore.key"]) {
        settings.set_default("ssl.keystore.location", file(&format!("keystore.{ending}")));
        if is_pem {
            settings.set_default("ssl.key.location", file("keystore.key"));
        }
    }
    if !gives(settings, ["ssl.truststore.location", "ssl.truststore.certificates"]) {
        let named = container.variable("KAFKA_TLS_TRUSTSTORE_FILE").map(|path| locate(container, path));
        settings.set_default(
            "ssl.truststore.location",
            named.unwrap_or_else(|| file(&format!("truststore.{ending}"))),
        );
    }
    if let Some(password) = secret(container, "KAFKA_CERTIFICATE_PASSWORD", findings) {
        for name in ["ssl.key.password", "ssl.keystore.password", "ssl.truststore.password"] {
            settings.set_default(name, &password);
        }
    }
}

/// The users of the variables, for these listeners. `has_other_users` keeps Bitnami's well-known user away.
pub fn users(
    container: &Container,
    settings: &Settings,
    listeners: &[String],
    has_other_users: bool,
    findings: &mut Findings,
) -> Vec<ConfiguredUser> {
    let clients = client_logins(container, has_other_users, findings);
    let broker_name = secret(container, "KAFKA_INTER_BROKER_USER", findings).unwrap_or("user".into());
    let broker =
        secret(container, "KAFKA_INTER_BROKER_PASSWORD", findings).map(|password| (broker_name, password));
    let between_brokers = settings.get("inter.broker.listener.name").unwrap_or("INTERNAL");
    let mut users = Vec::new();
    for listener in listeners {
        let broker = broker.iter().filter(|_| listener.eq_ignore_ascii_case(between_brokers));
        for (name, password) in clients.iter().chain(broker) {
            users.push(ConfiguredUser::plain_and_scram(listener, name, password));
        }
    }
    users
}

fn client_logins(
    container: &Container,
    has_other_users: bool,
    findings: &mut Findings,
) -> Vec<(String, String)> {
    let mut first_of =
        |names: [&str; 3]| names.into_iter().find_map(|name| secret(container, name, findings));
    let names = first_of(["KAFKA_BROKER_USER", "KAFKA_CLIENT_USERS", "KAFKA_CLIENT_USER"]);
    let passwords = first_of(["KAFKA_BROKER_PASSWORD", "KAFKA_CLIENT_PASSWORDS", "KAFKA_CLIENT_PASSWORD"]);
    if passwords.is_none() {
        if has_other_users {
            return Vec::new();
        }
        findings
            .warn("clients can log in with Bitnami's well-known password. Set KAFKA_CLIENT_PASSWORDS".into());
    }
    let split =
        |list: &str| Vec::from_iter(list.replace([',', ';'], " ").split_whitespace().map(String::from));
    let names = split(names.as_deref().unwrap_or("user"));
    let passwords = split(passwords.as_deref().unwrap_or("bitnami"));
    if names.len() != passwords.len() {
        findings.refuse(
            "KAFKA_CLIENT_PASSWORDS must have one password for each name in KAFKA_CLIENT_USERS".into(),
        );
    }
    names.into_iter().zip(passwords).collect()
}

/// The content of [`CLIENT_FILES`].
pub fn client_settings(container: &Container, settings: &Settings, users: &[ConfiguredUser]) -> Settings {
    let mut client = Settings::default();
    let listener = container.variable("KAFKA_CLIENT_LISTENER_NAME").unwrap_or("CLIENT").to_lowercase();
    let Some(user) = users.iter().find(|user| user.listener == listener && user.allows_scram) else {
        return client;
    };
    let has_tls =
        settings.client_listeners().iter().any(|(name, protocol)| *name == listener && protocol.tls);
    let enabled = settings.of_listener(&listener, MECHANISMS).unwrap_or_default();
    let strongest = ["SCRAM-SHA-512", "SCRAM-SHA-256"].into_iter().find(|it| enabled.contains(it));
    let mechanism = container.variable("KAFKA_CLIENT_SASL_MECHANISM").or(strongest).unwrap_or("PLAIN");
    client.set_default("security.protocol", if has_tls { "SASL_SSL" } else { "SASL_PLAINTEXT" });
    client.set_default("sasl.mechanism", mechanism);
    client.set_default("sasl.username", &user.name);
    client.set_default("sasl.password", &user.password);
    for name in ["ssl.truststore.location", "ssl.truststore.password"] {
        if let Some(value) = settings.get(name).filter(|_| has_tls) {
            client.set_default(name, value);
        }
    }
    client
}
