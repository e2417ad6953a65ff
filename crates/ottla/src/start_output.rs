//! The text that `ottla serve` prints when the broker is ready.

use std::{collections::BTreeSet, fs, sync::Arc};

use ottla_cli::terminal::quoted;
use ottla_engine::settings::Durability;
use ottla_engine::{
    Broker, Topic, headroom,
    rules::exposes_passwords,
    settings::{BROKER, Source},
};
use ottla_kafka::SaslMechanism;
use ottla_server::{Description, Kept, MqttAddress, Secured, listen::dialled};

use crate::{
    container,
    output::{PATIENCE, STDERR, STDOUT},
};

macro_rules! say {
    ($($line:tt)*) => { STDOUT.say(&format!($($line)*)) };
}

/// Prints where the broker listens, its main settings, and notes about them.
pub fn print(server: &Description, broker: &Broker) {
    let Description { config, kafka: listeners, mqtt, http, kept } = server;
    // On a terminal, the earlier lines of the log come first.
    STDERR.flush(PATIENCE);
    say!("ottla {}", env!("CARGO_PKG_VERSION"));
    for (address, secured) in listeners {
        say!("  listening on {address}{}", way_in(secured));
    }
    match &config.advertise[..] {
        [] if broker.capabilities().moves_shards => {}
        [one] => say!("  advertised   {}", one.address),
        [_, ..] => config.advertise.iter().for_each(|advertise| say!("  advertised   {advertise}")),
        [] if config.image.as_ref().is_some_and(|image| !image.host_peers.is_empty()) => {
            say!(
                "  advertised   localhost to the host, and the container's name or address to other containers. For"
            );
            say!(
                "               other machines, or a port published under another number, set OTTLA_SET_ADVERTISE"
            );
        }
        [] if in_container() => {
            say!("  advertised   the address that each client connects to. In a container with published");
            say!("               ports, set --advertise HOST:PORT for clients outside");
        }
        [] => {}
    }
    for it in mqtt {
        let way = match (it.has_tls, it.requires_password) {
            (false, false) => "",
            (true, false) if it.authenticates => " with TLS and client certificates",
            (true, false) => " with TLS",
            (false, true) => " with passwords",
            (true, true) => " with TLS and passwords",
        };
        say!("  mqtt         {}{way}", it.address);
    }
    let users =
        BTreeSet::from_iter(config.configured_users.iter().map(|it| it.name.escape_debug().to_string()));
    if !users.is_empty() {
        say!("  users        {} (from JAAS or variables)", Vec::from_iter(users).join(", "));
    }
    if let Some(console) = &http.description {
        say!("  console      {console}");
    }
    if let Some(registry) = &http.registry {
        say!("  registry     {registry}");
    }
    let encryption = config
        .bucket_key_ids()
        .first()
        .map_or("not encrypted".into(), |id| format!("encrypted with the key {id}"));
    match kept {
        Kept::OnDisk { is_direct, .. } => {
            let way = match is_direct {
                _ if config.settings.durability == Durability::Os => {
                    "a power cut can lose acknowledged records"
                }
                _ if config.settings.durability == Durability::Bucket => {
                    "acknowledged when the bucket has it"
                }
                true => "direct writes",
                false => "synced after each write",
            };
            say!("  data         {}", config.data.display());
            say!("  durability   {} ({way})", config.settings.durability);
            if let Some(url) = &config.settings.bucket.url {
                say!("  backup       {url} (every {:?})", config.settings.bucket.interval);
                say!("               {encryption}");
            }
        }
        Kept::InCluster { database } => {
            let brokers = broker.ownership().view().nodes.len();
            say!("  cluster      broker {}, one of {brokers}", config.settings.node_id);
            say!("  database     {database}");
            let bucket = config.settings.cluster.bucket.as_deref();
            say!("  bucket       {}", bucket.unwrap_or("none: the records are in the database"));
            if bucket.is_some() {
                say!("               {encryption}");
            }
        }
        Kept::Given => {}
    }
    let budget = config.settings.memory_budget >> 20;
    let origin = config.budget_origin();
    say!("  memory       {budget} MiB ({origin}); plan {} MiB for the whole process", 2 * budget);
    if let Some(usage) = headroom(broker.env()).measure() {
        let [reserve, limit] = [usage.reserve(), usage.limit].map(|bytes| bytes >> 20);
        say!("               new work waits while less than {reserve} of the host's {limit} MiB are free");
    }
    let topics = broker.topics().all().count();
    say!("  topics       {topics}");
    if let Kept::OnDisk { replayed: replayed @ 1.., .. } = kept {
        say!("  replayed     {replayed} batches from the write-ahead log");
    }
    // No condition: the operator has chosen who may connect, and the broker does as it was told.
    for warning in warnings(server, broker).chain(mqtt_warnings(mqtt, broker)) {
        say!("  warning      {warning}");
    }
    // No condition: these are doubts about the configuration, and no work has failed.
    for warning in config.warnings() {
        say!("  warning      {warning}");
    }
    // No condition: the work that needs a temporary file raises its own.
    if let (Kept::InCluster { .. }, Some(warning)) = (kept, container::temporary_directory_warning(config)) {
        say!("  warning      {warning}");
    }
    for note in config.notes() {
        say!("  note         {note}");
    }
    let settings = broker.settings();
    for (name, value) in broker.kept_settings().into_iter().flatten() {
        say!(
            "  kept         {name}={value} from an earlier start, so that no data is deleted early; set it to change it"
        );
    }
    let has_retention = settings
        .given("log.retention.ms")
        .or(settings.given("log.retention.minutes"))
        .or(settings.given("log.retention.hours"));
    let uses_default = |topic: &Arc<Topic>| {
        topic.given.given("retention.ms").is_none()
            && topic.settings.retention_age.is_some()
            && topic.partitions.iter().any(|log| log.size() > 0)
    };
    // No condition: this concerns only the first start after an upgrade, and retention works as configured.
    if broker.kept_settings().is_none() && has_retention.is_none() && broker.topics().all().any(uses_default)
    {
        say!(
            "  warning      this data does not tell its earlier retention. Records older than 7 days will be deleted, unless"
        );
        say!(
            "               their topic has retention.ms. To keep them, restart now with --set log.retention.ms=-1"
        );
    }
    let is_changed =
        |name: &&str| settings.sources(name).any(|(source, _)| source != Source::StaticBrokerConfig);
    let changed: Vec<&str> = BROKER.iter().map(|setting| setting.name).filter(is_changed).collect();
    if !changed.is_empty() {
        say!("  note         clients have set {}, which overrides the configuration", changed.join(", "));
    }
    let open = listeners.iter().find(|(_, secured)| !secured.authenticates && secured.tls.is_none());
    if let (0, false, Some((address, _))) = (topics, broker.security().checks_permissions(), open) {
        let address = dialled(*address).to_string();
        let address = quoted(&address);
        say!("  to try it    ottla topic create greetings -b {address}");
        say!("               echo hello | ottla produce greetings -b {address}");
        say!("               ottla consume greetings --until end -b {address}");
    }
    let device = mqtt.iter().find(|it| !it.has_tls && !broker.security().checks_permissions());
    if let Some((device, (kafka, _))) = device.zip(open).filter(|_| config.mqtt.declared.is_empty()) {
        let device = dialled(device.address);
        let kafka = dialled(*kafka).to_string();
        say!(
            "  to try it    mosquitto_pub -h {} -p {} -t sensors/7/heat -m 21.5",
            device.ip(),
            device.port()
        );
        let topic = &config.settings.mqtt.topic;
        let kafka = quoted(&kafka);
        say!(r"               ottla consume {topic} --until end -f '%k %s\n' -b {kafka}");
    }
    if config.image.as_ref().is_some_and(|image| image.replaces_kafka) {
        print_kafkas_lines(config.settings.node_id);
    }
}

/// Prints the lines of Kafka's log that Testcontainers and scripts wait for.
fn print_kafkas_lines(node_id: i32) {
    say!("For tools that wait for Apache Kafka's log:");
    say!("  [BrokerLifecycleManager id={node_id}] Transitioning from RECOVERY to RUNNING.");
    say!("  [KafkaRaftServer nodeId={node_id}] Kafka Server started (kafka.server.KafkaRaftServer)");
    say!("  [KafkaServer id={node_id}] started (kafka.server.KafkaServer)");
}

/// Warnings about a broker that is open to everybody, or to nobody.
fn warnings(server: &Description, broker: &Broker) -> impl Iterator<Item = &'static str> {
    let listeners = &server.kafka;
    let has_users = !broker.security().users().is_empty() || !server.config.configured_users.is_empty();
    let public =
        || listeners.iter().filter(|(address, _)| !address.ip().to_canonical().is_loopback()).map(|it| &it.1);
    let is_open = public().any(|secured| !secured.authenticates);
    let is_readable = |it: &SaslMechanism| matches!(it, SaslMechanism::Plain | SaslMechanism::OAuthBearer);
    let mut mechanisms = listeners.iter().flat_map(|(_, secured)| &secured.security.mechanisms);
    let checks = broker.security().checks_permissions();
    let settings = broker.settings();
    let all = [
        (
            !checks && !broker.security().users().is_empty(),
            "there are users, but no listener requires authentication, so permissions are not checked",
        ),
        (
            is_open && !checks,
            "everyone who can reach this machine can read, write and delete everything. Set listen to \
             SASL_SSL://HOST:PORT, ssl.keystore.location and admin.password; see docs/run/security.md",
        ),
        (
            is_open && checks,
            "everyone who can reach this machine has the permissions of User:ANONYMOUS. Set listen to \
             SASL_SSL://HOST:PORT; see docs/run/security.md",
        ),
        (
            listeners.iter().any(|(address, secured)| {
                exposes_passwords(address.ip(), secured.tls.is_some())
                    && secured.security.mechanisms.iter().any(is_readable)
            }),
            "passwords or tokens cross the network in clear text. Use SASL_SSL instead of SASL_PLAINTEXT",
        ),
        (
            mechanisms.any(|it| *it != SaslMechanism::OAuthBearer) && !has_users,
            "no user has a password yet. Set admin.password, or stop the broker and use ottla user add --data",
        ),
        (
            checks && settings.super_users.is_empty() && !settings.allows_without_acl,
            "there is no super user, so clients may do only what stored permissions allow. Set super.users",
        ),
    ];
    all.into_iter().filter_map(|(applies, warning)| applies.then_some(warning))
}

/// The same for the listeners of MQTT.
fn mqtt_warnings(addresses: &[MqttAddress], broker: &Broker) -> impl Iterator<Item = &'static str> {
    let public = || addresses.iter().filter(|it| !it.address.ip().to_canonical().is_loopback());
    let all = [
        (
            public().next().is_some() && !broker.security().checks_permissions(),
            "everyone who can reach this machine can publish and read all MQTT messages; see docs/use/mqtt.md",
        ),
        (
            addresses.iter().any(|it| exposes_passwords(it.address.ip(), it.has_tls))
                && broker.security().checks_permissions(),
            "MQTT passwords cross the network in clear text. Use --mqtt SASL_SSL://HOST:PORT",
        ),
        (
            addresses.iter().any(|it| it.requires_password) && broker.security().users().is_empty(),
            "MQTT clients need a password, but no user has one. Set admin.password, or use ottla user add",
        ),
    ];
    all.into_iter().filter_map(|(applies, warning)| applies.then_some(warning))
}

/// How clients of a listener connect, if not without TLS and authentication.
fn way_in(secured: &Secured) -> String {
    let mechanisms: Vec<&str> =
        secured.security.mechanisms.iter().map(|mechanism| mechanism.name()).collect();
    match (secured.tls.is_some(), &mechanisms[..]) {
        (false, []) => String::new(),
        (true, []) if secured.authenticates => " with TLS and client certificates".into(),
        (true, []) => " with TLS".into(),
        (false, names) => format!(" with {}", names.join(", ")),
        (true, names) => format!(" with TLS and {}", names.join(", ")),
    }
}

fn in_container() -> bool {
    ["/.dockerenv", "/run/.containerenv"].iter().any(|mark| fs::exists(mark).unwrap_or(false))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shown_address_for_all_interfaces_is_loopback() {
        let dialled = |address: &str| dialled(address.parse().unwrap()).to_string();
        assert_eq!(dialled("0.0.0.0:9092"), "127.0.0.1:9092");
        assert_eq!(dialled("[::]:9092"), "[::1]:9092");
        assert_eq!(dialled("127.0.0.2:1"), "127.0.0.2:1");
    }
}
