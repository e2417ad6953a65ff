//! The flags and properties of `redpanda start`.

use ottla_server::config::ConfiguredUser;

use crate::{
    container::Container,
    findings::Findings,
    redpanda_file::NodeFile,
    settings::{Origin, Settings},
    yaml::{self, Property, Value},
};

const BOOTSTRAP_FILE: &str = "/etc/redpanda/.bootstrap.yaml";
const NODE_FILE: &str = "/etc/redpanda/redpanda.yaml";
const BOOTSTRAP_USER: &str = "RP_BOOTSTRAP_USER";
const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// The properties that `rpk cluster config set` can change. Each has a setting with the same meaning and unit.
const LIVE_SETTINGS: [(&str, &str); 8] = [
    ("auto_create_topics_enabled", "auto.create.topics.enable"),
    ("default_topic_partitions", "num.partitions"),
    ("delete_retention_ms", "log.retention.ms"),
    ("kafka_batch_max_bytes", "message.max.bytes"),
    ("log_cleanup_policy", "log.cleanup.policy"),
    ("log_retention_ms", "log.retention.ms"),
    ("log_segment_size", "log.segment.bytes"),
    ("retention_bytes", "log.retention.bytes"),
];
/// The other properties that have such a setting.
const START_SETTINGS: [(&str, &str); 5] = [
    ("group_initial_rebalance_delay", "group.initial.rebalance.delay.ms"),
    ("group_max_session_timeout_ms", "group.max.session.timeout.ms"),
    ("group_min_session_timeout_ms", "group.min.session.timeout.ms"),
    ("log_message_timestamp_type", "log.message.timestamp.type"),
    ("node_id", "node.id"),
];

/// The setting that `rpk cluster config set` changes for this property.
pub fn live_redpanda_setting(property: &str) -> Option<&'static str> {
    setting_in(&LIVE_SETTINGS, property)
}

pub fn read(container: &Container, arguments: &[String], findings: &mut Findings) -> Settings {
    let mut flags = Flags::parse(container, arguments);
    let mut properties = Properties::default();
    let path = flags.values("--config").last().unwrap_or(NODE_FILE);
    let file = NodeFile::new(path, read_file(container, path, findings), findings);
    // Redpanda ignores a property outside its sections, but the user may rely on it.
    let (protective, strays): (Vec<_>, Vec<_>) =
        file.strays.into_iter().partition(|it| may_protect(&it.name));
    properties.ignored.extend(strays.into_iter().map(|it| it.name));
    properties.set_all(path, protective, findings);
    properties.set_all(path, file.properties, findings);
    properties.set_all(BOOTSTRAP_FILE, read_file(container, BOOTSTRAP_FILE, findings), findings);
    flags.addresses_of_file = file.addresses;
    for assignment in flags.values("--set") {
        let (name, value) = assignment.trim_matches(QUOTES).split_once('=').unwrap_or((assignment, ""));
        let origin = Origin::Flag(format!("--set {name}"));
        let value = match value.trim().trim_matches(QUOTES) {
            "null" => Value::Null,
            text => Value::Text(text.into()),
        };
        properties.set(name.trim_start_matches("redpanda."), &value, origin, findings);
    }
    let Properties { mut settings, has_sasl, ignored } = properties;
    if !ignored.is_empty() {
        findings.warn(format!(
            "Ottla ignores these properties of Redpanda: {}",
            ignored.join(", ").escape_debug()
        ));
    }
    if let Some(id) = flags.values("--node-id").last() {
        settings.set("node.id", id, Origin::Flag("--node-id".into()));
    }
    settings.set_default("node.id", "0");
    add_listeners(&flags, has_sasl, &mut settings);
    add_registry(&flags, has_sasl, &mut settings);
    refuse_other_nodes(&flags, findings);
    if flags.values("--pandaproxy-addr").next().is_some() {
        findings.warn("--pandaproxy-addr has no effect: Ottla lacks Redpanda's HTTP Proxy, and has its own API on port 9080".into());
    }
    settings
}

/// Without a command, Redpanda's image starts Redpanda, whereas this one starts as Apache's does.
pub fn report_unread_file(container: &Container, findings: &mut Findings) {
    if !container.has(BOOTSTRAP_FILE) {
        return;
    }
    let mut properties = Properties::default();
    let mut faults = Findings::default();
    properties.set_all(BOOTSTRAP_FILE, read_file(container, BOOTSTRAP_FILE, &mut faults), &mut faults);
    let advice = format!("the broker reads {BOOTSTRAP_FILE} only with `command: redpanda start`");
    match properties.has_sasl
        || properties.settings.get("authorizer.class.name").is_some()
        || !faults.conclude()
    {
        true => findings
            .refuse(format!("{advice}, and that file may protect it. Add the command, or remove the file")),
        false => findings.warn(advice),
    }
}

/// The user of `RP_BOOTSTRAP_USER=NAME:PASSWORD[:MECHANISM]`, for these listeners.
pub fn users(
    container: &Container,
    listeners: &[String],
    has_other_users: bool,
    findings: &mut Findings,
) -> Vec<ConfiguredUser> {
    let mut parts = container.variable(BOOTSTRAP_USER).unwrap_or_default().split(':');
    let Some((name, password)) = parts.next().zip(parts.next()) else {
        if !has_other_users {
            findings.refuse(format!(
                "enable_sasl needs a first user, because Ottla creates no user without a login. Set {BOOTSTRAP_USER}=NAME:PASSWORD, \
                 and add that name to superusers"
            ));
        }
        return Vec::new();
    };
    listeners.iter().map(|listener| ConfiguredUser::plain_and_scram(listener, name, password)).collect()
}

/// A missing file has no properties.
fn read_file(container: &Container, path: &str, findings: &mut Findings) -> Vec<Property> {
    if !container.may_have(path) {
        return Vec::new();
    }
    findings.require(container.read(path).and_then(|text| yaml::parse(path, &text))).unwrap_or_default()
}

const QUOTES: [char; 2] = ['"', '\''];

struct Flags<'a> {
    container: &'a Container,
    values: Vec<(&'a str, String)>,
    addresses_of_file: Vec<(&'static str, String)>,
}

/// An element of a list such as `inside://kafka:9092,localhost`.
struct Address<'a> {
    listener: &'a str,
    host: &'a str,
    port: &'a str,
}

impl<'a> Flags<'a> {
    /// Compose files write a flag and its value as one argument, which Redpanda's image splits.
    fn parse(container: &'a Container, arguments: &'a [String]) -> Self {
        let mut values: Vec<(&str, String)> = Vec::new();
        for word in arguments.iter().flat_map(|argument| argument.split_whitespace()) {
            if word.starts_with('-') {
                let (flag, value) = word.split_once('=').unwrap_or((word, ""));
                values.push((if flag == "-s" { "--seeds" } else { flag }, value.into()));
            } else if let Some((_, value)) = values.last_mut() {
                value.extend([" ", word]);
            }
        }
        Self { container, values, addresses_of_file: Vec::new() }
    }

    fn values(&self, flag: &'a str) -> impl Iterator<Item = &str> {
        self.values.iter().filter(move |(name, _)| *name == flag).map(|(_, value)| value.trim())
    }

    /// The addresses of a flag, or else those of its variable, or else those of the file.
    fn addresses(&self, flag: &'a str, variable: &str, usual_port: &'a str) -> Vec<Address<'_>> {
        let mut lists = Vec::from_iter(self.values(flag));
        if lists.is_empty() {
            lists.extend(self.container.variable(variable));
        }
        if lists.is_empty() {
            lists.extend(
                self.addresses_of_file.iter().filter(|(name, _)| *name == flag).map(|(_, it)| it.as_str()),
            );
        }
        let elements =
            lists.into_iter().flat_map(|list| list.split([',', ' ', '"', '\''])).filter(|it| !it.is_empty());
        let addresses = elements.map(|element| {
            let (listener, address) = element.split_once("://").unwrap_or(("PLAINTEXT", element));
            let (host, port) = address.rsplit_once(':').unwrap_or((address, usual_port));
            Address { listener, host, port }
        });
        addresses.collect()
    }
}

#[derive(Default)]
struct Properties {
    settings: Settings,
    has_sasl: bool,
    ignored: Vec<String>,
}

impl Properties {
    fn set_all(&mut self, path: &str, all: Vec<Property>, findings: &mut Findings) {
        for Property { line, name, value } in all {
            self.set(&name, &value, Origin::File { path: path.into(), line }, findings);
        }
    }

    fn set(&mut self, name: &str, value: &Value, origin: Origin, findings: &mut Findings) {
        let (value, elements): (String, Vec<&str>) = match value {
            Value::Null => return,
            Value::Text(text) => {
                let elements = text.split([',', '[', ']']).map(|it| it.trim().trim_matches(QUOTES));
                (text.trim().into(), elements.filter(|it| !it.is_empty()).collect())
            }
            _ if !value.is_nested() => (value.words().join(","), value.words()),
            _ if may_protect(name) || matters(name) || value.words().into_iter().any(matters) => {
                return findings.refuse(format!(
                    "{origin}: Ottla cannot read the nested value of {}. Write each property at the start of a line",
                    name.escape_debug()
                ));
            }
            _ => return self.ignored.push(name.into()),
        };
        let switch = boolean(&value);
        let is_off = switch == Some(false) || value.eq_ignore_ascii_case("none");
        let elements = elements.into_iter();
        match name {
            "enable_sasl" | "kafka_enable_authorization" if switch.is_none() => {
                findings.refuse(format!("{origin}: {name} must be true or false"));
            }
            "auto_create_topics_enabled" if let Some(is_on) = switch => {
                self.settings.set("auto.create.topics.enable", is_on.to_string(), origin);
            }
            _ if let Some(setting) = setting_of(name) => self.settings.set(setting, value, origin),
            "data_directory" => self.settings.set("log.dirs", format!("{value}/ottla"), origin),
            "enable_idempotence" | "enable_transactions" if !is_off => {}
            "enable_sasl" => self.has_sasl = !is_off,
            "kafka_enable_authorization" if is_off => {
                self.settings.set("allow.everyone.if.no.acl.found", "true", origin)
            }
            "kafka_enable_authorization" => self.settings.set("authorizer.class.name", AUTHORIZER, origin),
            "superusers" => {
                let users = Vec::from_iter(elements.map(|user| format!("User:{user}")));
                self.settings.set("super.users", users.join(";"), origin);
            }
            "sasl_mechanisms" => {
                let names =
                    elements.map(|name| if name == "SCRAM" { "SCRAM-SHA-256,SCRAM-SHA-512" } else { name });
                self.settings.set("sasl.enabled.mechanisms", Vec::from_iter(names).join(","), origin);
            }
            "seed_servers" if elements.len() > 0 => findings.refuse(format!("{origin}: {ONE_NODE}")),
            _ if !is_off && may_protect(name) => {
                findings.refuse(format!(
                    "{origin}: Ottla cannot honour {}, which may protect the broker",
                    name.escape_debug()
                ));
            }
            _ => self.ignored.push(name.into()),
        }
    }
}

/// The spellings of Redpanda's YAML library, which follows YAML 1.1.
fn boolean(text: &str) -> Option<bool> {
    match &*text.to_lowercase() {
        "true" | "yes" | "y" | "on" => Some(true),
        "false" | "no" | "n" | "off" => Some(false),
        _ => None,
    }
}

fn setting_of(property: &str) -> Option<&'static str> {
    live_redpanda_setting(property).or(setting_in(&START_SETTINGS, property))
}

/// Whether a word is the name of a property that must not be ignored.
fn matters(word: &str) -> bool {
    setting_of(word).is_some()
        || ["data_directory", "superusers", "seed_servers"].contains(&word)
        || (word.contains('_') && may_protect(word))
}

fn setting_in(table: &[(&str, &'static str)], property: &str) -> Option<&'static str> {
    table.iter().find(|(name, _)| *name == property).map(|(_, setting)| *setting)
}

/// Whether a property can restrict access to something that Ottla serves.
fn may_protect(name: &str) -> bool {
    let name = &*name.to_lowercase();
    let other_parts = [
        "admin",
        "pandaproxy",
        "rpc_",
        "rpk.",
        "cloud_storage_",
        "schema_registry_client",
        "http_authentication",
    ];
    let protections = ["tls", "sasl", "auth", "acl", "oidc", "_api", "nodelete", "noproduce"];
    ["redpanda", "schema_registry"].contains(&name)
        || (protections.iter().any(|it| name.contains(it))
            && !other_parts.iter().any(|it| name.starts_with(it)))
}

fn add_listeners(flags: &Flags<'_>, has_sasl: bool, settings: &mut Settings) {
    let mut listeners = flags.addresses("--kafka-addr", "REDPANDA_KAFKA_ADDRESS", "9092");
    let mut advertised =
        flags.addresses("--advertise-kafka-addr", "REDPANDA_ADVERTISE_KAFKA_ADDRESS", "9092");
    if listeners.is_empty() {
        let listener = advertised.first().map_or("PLAINTEXT", |it| it.listener);
        listeners.push(Address { listener, host: "", port: "9092" });
    }
    advertised.retain(|it| it.host != "0.0.0.0");
    let list = |all: &[Address<'_>]| {
        Vec::from_iter(all.iter().map(|it| format!("{}://{}:{}", it.listener, it.host, it.port))).join(",")
    };
    settings.set("listeners", list(&listeners), Origin::Flag("--kafka-addr".into()));
    settings.set("advertised.listeners", list(&advertised), Origin::Flag("--advertise-kafka-addr".into()));
    let protocol = if has_sasl { "SASL_PLAINTEXT" } else { "PLAINTEXT" };
    let protocols = Vec::from_iter(listeners.iter().map(|it| format!("{}:{protocol}", it.listener)));
    settings.set_default("listener.security.protocol.map", protocols.join(","));
    if has_sasl {
        settings.set_default("authorizer.class.name", AUTHORIZER);
    }
}

/// Redpanda always serves its registry, without TLS. With SASL, Ottla's registry takes the same passwords as its listeners.
fn add_registry(flags: &Flags<'_>, has_sasl: bool, settings: &mut Settings) {
    const FLAG: &str = "--schema-registry-addr";
    let addresses = flags.addresses(FLAG, "REDPANDA_SCHEMA_REGISTRY_ADDRESS", "8081");
    let addresses = addresses.iter().map(|Address { host, port, .. }| {
        // The setting takes no other names. The name of the container stands for its only interface.
        let is_name = host.starts_with(char::is_alphabetic) && *host != "localhost";
        format!("{}:{port}", if is_name { "" } else { host })
    });
    settings.set("registry.listen", Vec::from_iter(addresses).join(","), Origin::Flag(FLAG.into()));
    settings.set_default("registry.listen", ":8081");
    settings.set_default("registry.security", if has_sasl { "password" } else { "none" });
}

const ONE_NODE: &str = "Ottla runs as one node: keep one service, without seeds";

fn refuse_other_nodes(flags: &Flags<'_>, findings: &mut Findings) {
    let mut own = flags.addresses("--advertise-rpc-addr", "REDPANDA_ADVERTISE_RPC_ADDRESS", "33145");
    own.extend(flags.addresses("--rpc-addr", "REDPANDA_RPC_ADDRESS", "33145"));
    let is_own = |seed: &Address<'_>| own.iter().any(|it| (it.host, it.port) == (seed.host, seed.port));
    if !flags.addresses("--seeds", "REDPANDA_SEEDS", "33145").iter().all(is_own) {
        findings.refuse(format!("--seeds names other nodes. {ONE_NODE}"));
    }
}
