//! The checks of a move for the settings and the listeners.

use ottla_cli::doctor::{Check, Fault, Status};
use ottla_server::{
    authority::KEY_FILE,
    certificate_hosts::{host_names, missing_from_own},
    config::{Config, Conversion, Listener, Machine, is_for_single_broker},
    renewal::own_directory,
};
use ottla_storage::{SettingsOwner, TopicRow};

use super::{counted, old_broker::Rows};

/// The most topics that a finding names.
const NAMES_MAX: usize = 10;
const DISK_LIMIT: &str = "log.retention.disk.percent";

const NO_DISK_LIMIT: Fault = Fault {
    code: "disk-limit-ends",
    severity: Status::Warning,
    what: "A cluster has no disk limit.",
    why: "Only the retention of each topic then limits the size of its database and its bucket.",
    fix: "Give the large topics a retention.ms or retention.bytes that you can afford.",
};
const NO_TIERING: Fault = Fault {
    code: "tiering-ends",
    severity: Status::Warning,
    what: "Tiered records will be in the database.",
    why: "A cluster ignores the settings of tiered storage, and this one has no bucket.",
    fix: "Add --bucket URL, or give Postgres the space for all records.",
};
const SMALLER_BATCHES: Fault = Fault {
    code: "batch-limit-falls",
    severity: Status::Warning,
    what: "The cluster takes smaller batches than the settings allow.",
    why: "Producers of larger batches will fail.",
    fix: "Raise memory.budget, unless no producer sends such batches.",
};
const FAILOVER: Fault = Fault {
    code: "failover-waits",
    severity: Status::Warning,
    what: "Another machine may replace the broker as soon as you stop it.",
    why: "It would take records that the cluster lacks.",
    fix: "Before you stop the broker, stop the waiting machines, and whatever starts new ones.",
};
const NO_ADDRESS: Fault = Fault {
    code: "advertise-missing",
    severity: Status::Problem,
    what: "A listener has no address to advertise.",
    why: "A broker of a cluster that listens on all addresses does not start without one.",
    fix: "Name the address that clients use today:",
};
const VARIABLE: Fault = Fault {
    code: "variable-conflicts",
    severity: Status::Problem,
    what: "A variable does not fit the cluster.",
    why: "The cluster's broker inherits it. It would refuse to start, or run with another setting than this command has checked.",
    fix: "Remove it from the environment of the broker and of this command. If the old broker needs the setting, write it into the old \
          configuration file.",
};
const NO_PASSWORD: Fault = Fault {
    code: "password-missing",
    severity: Status::Problem,
    what: "The cluster's broker would lack the database's password.",
    why: "The printed configuration leaves it out of the URL.",
    fix: "Add PGPASSWORD to the environment of the broker and of this command.",
};
const FEW_HOSTS: Fault = Fault {
    code: "certificate-lacks-hosts",
    severity: Status::Warning,
    what: "The certificate may lack the hosts of further brokers.",
    why: "Clients connect to each broker by the host that it advertises. A broker with another broker's certificate does not start.",
    fix: "Get a certificate for each further broker from the same authority, or one with all their hosts.",
};
const NO_AUTHORITY: Fault = Fault {
    code: "certificate-lacks-own-host",
    severity: Status::Problem,
    what: "The certificate of `ottla init` lacks an advertised host, and the broker cannot add it.",
    why: "The cluster's broker would refuse to start.",
    fix: "Restore the whole tls/ of `ottla init`, and set ssl.keystore.location to its broker.pem.",
};
const ONE_MQTT_BROKER: Fault = Fault {
    code: "mqtt-has-one-address",
    severity: Status::Warning,
    what: "Only one broker at a time serves MQTT.",
    why: "The broker with the old node id does so whenever it runs. While it is down, devices that know only its address cannot connect.",
    fix: "Give the devices all addresses, a name that leads to all brokers, or a load balancer that checks /readyz/mqtt.",
};

/// Finds the configured, live and topic settings that act differently in a cluster.
pub(super) fn settings(conversion: &Conversion, rows: Option<&Rows>) -> Check {
    let mut check = Check::new("settings", "compared the broker's settings with those of a cluster");
    let configured = conversion.left_out.iter().map(|(name, place)| (*name, place.to_string()));
    let of_brokers = rows.iter().flat_map(|it| &it.settings);
    let live = of_brokers
        .filter(|(owner, _)| matches!(owner, SettingsOwner::AllBrokers | SettingsOwner::ThisBroker))
        .flat_map(|(_, settings)| settings.keys().filter(|name| is_for_single_broker(name)))
        .map(|name| (name.as_str(), "a live setting".to_owned()));
    let mut ignored = Vec::new();
    for (name, place) in configured.chain(live) {
        if name == DISK_LIMIT {
            check.find(&NO_DISK_LIMIT, name, place, String::new());
        } else {
            ignored.push(format!("{name} ({place})"));
        }
    }
    if !ignored.is_empty() {
        check.note(format!("the cluster does not use {}", ignored.join(", ")));
    }
    if conversion.single.settings.bucket.fails_over {
        check.find(&FAILOVER, "bucket.failover", "it is on".into(), String::new());
    }
    check_topics(&mut check, conversion, rows.map_or(&[], |it| &it.topics));
    check
}

/// Loads the cluster's configuration file together with the variables, as its broker will.
pub(super) fn variables(conversion: &Conversion, file: &str, is_printed: bool) -> Check {
    let mut check =
        Check::new("variables", "read the cluster's configuration together with this command's variables");
    if let Err(error) = conversion.check_variables(file, &Machine) {
        check.find(&VARIABLE, &error.place().to_string(), error.fault().into(), String::new());
    }
    if is_printed && conversion.lacks_password(&Machine) {
        check.find(&NO_PASSWORD, "PGPASSWORD", "it is not set".into(), String::new());
    }
    check
}

/// Checks the addresses and certificates of Kafka's listeners, and of those for MQTT.
pub(super) fn listeners(config: &Config) -> Check {
    let names = Vec::from_iter(config.named_listeners().map(|it| it.name.as_str()));
    let mut check = Check::new("listeners", names.join(", "));
    for listener in config.named_listeners() {
        if config.advertised_host(listener).is_none() {
            let flag = format!("--set advertise={}://HOST:{}", listener.name, listener.address.port());
            check.find(&NO_ADDRESS, &listener.name, format!("it listens on {}", listener.address), flag);
        }
        if listener.protocol.tls {
            check_certificate(&mut check, config, listener);
        }
    }
    if !config.mqtt.listeners.is_empty() {
        check.find(&ONE_MQTT_BROKER, "mqtt.listen", config.settings.mqtt.listen.join(", "), String::new());
    }
    check
}

fn check_topics(check: &mut Check, conversion: &Conversion, topics: &[TopicRow]) {
    let is_tiered = |topic: &TopicRow| topic.settings.keys().any(|name| is_for_single_broker(name));
    match named(topics, is_tiered) {
        Some(tiered) if conversion.cluster.settings.cluster.bucket.is_none() => {
            check.find(&NO_TIERING, "tiered storage", tiered, String::new());
        }
        Some(tiered) => {
            check.note(format!(
                "the cluster keeps all records in its bucket, and ignores the tiering of {tiered}"
            ));
        }
        None => {}
    }
    let Some(limit) = conversion.batch_bytes_max() else { return };
    let of_broker = &conversion.single.settings;
    let exceeds = |topic: &TopicRow| {
        let own = topic.settings.get("max.message.bytes").and_then(|it| it.parse().ok());
        own.unwrap_or(of_broker.message_max_bytes).min(of_broker.batch_bytes_max) > limit
    };
    if let Some(large) = named(topics, exceeds) {
        check.find(&SMALLER_BATCHES, &format!("more than {limit} bytes"), large, String::new());
    }
}

/// The number and the first names of some topics. `None` if there is none.
fn named(topics: &[TopicRow], is_meant: impl Fn(&TopicRow) -> bool) -> Option<String> {
    let mut names = Vec::from_iter(topics.iter().filter(|it| is_meant(it)).map(|it| it.name.as_str()));
    let count = names.len();
    if count > NAMES_MAX {
        names.splice(NAMES_MAX.., ["…"]);
    }
    (count > 0).then(|| format!("{} ({})", counted(count, "topic"), names.join(", ")))
}

fn check_certificate(check: &mut Check, config: &Config, listener: &Listener) {
    let dir = own_directory(config, listener);
    if let Some(host) = missing_from_own(config, listener)
        && !dir.as_ref().is_some_and(|dir| dir.join(KEY_FILE).exists())
    {
        return check.find(&NO_AUTHORITY, &listener.name, format!("it lacks {host}"), String::new());
    }
    match (host_names(config, listener), dir) {
        (Err(error), _) => check.skip(&[error.to_string()]),
        (Ok(_), Some(dir)) => check.note(format!(
            "copy {} to each further broker, which then issues a certificate for its own host",
            dir.display()
        )),
        (Ok(names), None) if names.is_empty() => {
            check.find(&FEW_HOSTS, &listener.name, "it has no host name".into(), String::new());
        }
        (Ok(names), None) => {
            check.find(&FEW_HOSTS, &listener.name, format!("it has {}", names.join(", ")), String::new());
        }
    }
}
