//! A layer of the configuration: all values from one source, each with its place.
//!
//! Invariants: every setting in a layer exists, has its main name, and occurs once.

use std::{
    ffi::{OsStr, OsString},
    path::PathBuf,
};

use ottla_engine::settings::{
    BROKER, BrokerSettings, Setting, SettingError, nearest,
    variables::{ADMIN_PASSWORD, PREFIX},
};
use ottla_storage_objects::Keys;

use super::{
    ConfigError, Flags, Place, Placed,
    bucket::KEY_FILE,
    http,
    listeners::of_listener,
    mqtt::{self, DeclaredRoute},
    references::Reference,
    topics::DeclaredTopic,
};

/// The names in the file that are not broker settings.
const PLAIN_KEYS: [&str; 4] = ["data", "listen", "advertise", "memory"];

/// All values from one source.
#[derive(Debug, Default)]
pub struct Layer {
    /// The data directory.
    pub data: Option<Placed<PathBuf>>,
    /// The addresses to listen on. Empty if the source has none.
    pub listen: Vec<Placed<String>>,
    /// The addresses to advertise, separated by commas.
    pub advertise: Option<Placed<String>>,
    /// Broker settings, by name.
    pub settings: Vec<(&'static str, Placed<String>)>,
    pub topics: Vec<DeclaredTopic>,
    /// The routes of MQTT.
    pub routes: Vec<DeclaredRoute>,
    /// The values that refer to Kafka's config providers.
    pub references: Vec<Reference>,
    /// Notes for the user.
    pub notes: Vec<String>,
    /// Settings that only one listener has: its name in lower case, the setting and the value.
    pub overrides: Vec<(String, &'static str, Placed<String>)>,
}

/// Collects the flags into a layer.
pub fn of_flags(args: &Flags) -> Result<Layer, ConfigError> {
    let mut layer = Layer::default();
    if let Some(data) = &args.data {
        layer.data = Some(Placed { value: data.clone(), place: Place::Flag("--data") });
    }
    for address in &args.listen {
        layer.listen.push(Placed { value: address.clone(), place: Place::Flag("--listen") });
    }
    if let Some(address) = &args.advertise {
        layer.advertise = Some(Placed { value: address.clone(), place: Place::Flag("--advertise") });
    }
    let mqtt = (!args.mqtt.is_empty()).then(|| args.mqtt.join(","));
    let key_file = args.bucket_key.as_ref().map(|file| file.display().to_string());
    for (flag, name, value) in [
        ("--mqtt", mqtt::LISTEN, &mqtt),
        ("--registry", http::REGISTRY_LISTEN, &args.registry),
        ("--memory", "memory", &args.memory),
        ("--cluster", "cluster.database", &args.cluster),
        ("--bucket", "cluster.bucket", &args.bucket),
        ("--bucket-key", KEY_FILE, &key_file),
        ("--node-id", "node.id", &args.node_id),
        ("--zone", "broker.rack", &args.zone),
    ] {
        if let Some(value) = value {
            layer.give(name, value.clone(), Place::Flag(flag))?;
        }
    }
    for assignment in &args.set {
        let place = Place::Flag("--set");
        let Some((name, value)) = assignment.split_once('=') else {
            // The rest could be a password.
            let name = assignment.split([':', ' ']).next().unwrap_or_default();
            return Err(ConfigError::new(place, format!("{name:?} has no value: write NAME=VALUE")));
        };
        layer.give(name.trim(), value.into(), place)?;
    }
    Ok(layer)
}

impl Layer {
    /// Adds a value, with the name it has in the file.
    pub fn give(&mut self, name: &str, value: String, place: Place) -> Result<(), ConfigError> {
        if let Some(fault) = misplaced_secret(name, &value) {
            return Err(ConfigError::new(place, format!("{}: {fault}", name.escape_debug())));
        }
        let given = Placed { value, place };
        match name {
            "data" => {
                set_once(&mut self.data, name, Placed { value: given.value.into(), place: given.place })
            }
            "advertise" | "advertised.listeners" => set_once(&mut self.advertise, name, given),
            "listen" => {
                self.listen.push(given);
                Ok(())
            }
            "listeners" => {
                let listeners = given.value.split(',').map(str::trim).filter(|listener| !listener.is_empty());
                let placed = |listener: &str| Placed { value: listener.into(), place: given.place.clone() };
                self.listen.extend(listeners.map(placed));
                Ok(())
            }
            "mqtt" => Err(ConfigError::new(
                given.place,
                "write mqtt.listen, with an address such as 127.0.0.1:1883",
            )),
            "memory" => self.give_setting("memory.budget", given),
            _ if let Some((listener, own)) = of_listener(name) => match Setting::find(BROKER, own) {
                Some(setting) if !is_for_listeners(setting.name) => {
                    self.notes.push(format!(
                        "{} has no effect: set {own} for the whole broker",
                        name.escape_debug()
                    ));
                    Ok(())
                }
                Some(setting) => {
                    self.overrides.push((listener.to_lowercase(), setting.name, given));
                    Ok(())
                }
                None => Err(ConfigError::new(given.place, unknown(own))),
            },
            _ => match Setting::find(BROKER, name) {
                Some(setting) => self.give_setting(setting.name, given),
                None => match of_kafka(name) {
                    Some(instead) => Err(ConfigError::new(
                        given.place,
                        format!("Ottla does not have Kafka's setting {name}: {instead}"),
                    )),
                    None => Err(ConfigError::new(given.place, unknown(name))),
                },
            },
        }
    }

    fn give_setting(&mut self, name: &'static str, given: Placed<String>) -> Result<(), ConfigError> {
        match self.settings.iter().find(|(earlier, _)| *earlier == name) {
            Some((_, earlier)) => Err(twice(name, &earlier.place, given.place)),
            None => {
                self.settings.push((name, given));
                Ok(())
            }
        }
    }
}

/// Collects the variables with settings into a layer. All others are ignored.
pub fn of_variables(variables: impl IntoIterator<Item = (OsString, OsString)>) -> Result<Layer, ConfigError> {
    let is_ours =
        |name: &OsStr| name.as_encoded_bytes().starts_with(PREFIX.as_bytes()) || name == ADMIN_PASSWORD;
    let mut ours: Vec<_> = variables.into_iter().filter(|(name, _)| is_ours(name)).collect();
    // The same error for the same variables, whatever their order.
    ours.sort();
    let mut layer = Layer::default();
    for (name, value) in ours {
        let place = Place::Variable(name.to_string_lossy().into_owned());
        let (Some(name), Some(value)) = (name.to_str(), value.to_str()) else {
            return Err(ConfigError::new(place, "the name or the value of this variable is not UTF-8"));
        };
        // Two underscores stand for one, as in Kafka's container image. Names of listeners can have them.
        let name = name
            .strip_prefix(PREFIX)
            .unwrap_or(ottla_engine::ADMIN_PASSWORD)
            .to_ascii_lowercase()
            .replace('_', ".")
            .replace("..", "_");
        match name.as_str() {
            "listen" => {
                for address in value.split(',') {
                    layer.give(&name, address.trim().into(), place.clone())?;
                }
            }
            _ => layer.give(&name, value.into(), place)?,
        }
    }
    Ok(layer)
}

/// The value of a setting that counts, unless it is empty.
pub fn last_value<'a>(layers: &'a [Layer], name: &str) -> Option<&'a str> {
    let (_, given) = layers.iter().flat_map(|it| &it.settings).rfind(|(other, _)| *other == name)?;
    Some(given.value.trim()).filter(|it| !it.is_empty())
}

/// Removes some settings from all layers, and returns their names and places.
pub fn remove(layers: &mut [Layer], is_meant: impl Fn(&str, &Place) -> bool) -> Vec<(&'static str, Place)> {
    let is_meant = &is_meant;
    let removed = layers
        .iter_mut()
        .flat_map(|layer| layer.settings.extract_if(.., move |(name, given)| is_meant(name, &given.place)));
    removed.map(|(name, given)| (name, given.place)).collect()
}

fn set_once<T>(slot: &mut Option<Placed<T>>, name: &str, given: Placed<T>) -> Result<(), ConfigError> {
    match slot {
        Some(earlier) => Err(twice(name, &earlier.place, given.place)),
        None => {
            *slot = Some(given);
            Ok(())
        }
    }
}

fn twice(name: &str, earlier: &Place, place: Place) -> ConfigError {
    ConfigError::new(place, format!("{name} is set twice, first by {earlier}; set it once"))
}

/// Finds a secret in a setting whose value clients and logs can see.
fn misplaced_secret(name: &str, value: &str) -> Option<&'static str> {
    let is_bucket_key = name.ends_with(KEY_FILE) && Keys::parse(value.as_bytes()).is_ok();
    if is_bucket_key || (name.ends_with(".location") && value.contains("-----BEGIN")) {
        return Some("this setting takes the name of a file, not its content");
    }
    // The addresses of the schema registry and of alerts are secrets themselves.
    let has_user = name.ends_with(".url")
        && name != "schema.registry.url"
        && !name.starts_with("alert.")
        && value.split_once("://")?.1.split('/').next()?.contains('@');
    has_user.then_some("the address must not contain a user or a password")
}

/// Whether a listener can have its own value of a setting.
fn is_for_listeners(setting: &str) -> bool {
    ["ssl.", "sasl.", "connections.max.reauth.", "connection.failed.authentication."]
        .iter()
        .any(|it| setting.starts_with(it))
}

/// The advice for settings that are in Kafka's default configuration files but do not exist in Ottla.
fn of_kafka(name: &str) -> Option<&'static str> {
    Some(match name {
        "port" | "host.name" => "set the address with --listen HOST:PORT, or with listen in the file",
        "advertised.host.name" | "advertised.port" => {
            "set the address for clients with --advertise HOST:PORT, or with advertise in the file"
        }
        "log.dir" | "log.dirs" | "metadata.log.dir" => {
            "set the data directory with --data DIR, or with data in the file"
        }
        "zookeeper.connect"
        | "process.roles"
        | "controller.quorum.voters"
        | "controller.quorum.bootstrap.servers"
        | "controller.listener.names" => "no controller is needed; remove the setting",
        "inter.broker.listener.name" | "security.inter.broker.protocol" => {
            "there are no other brokers; remove the setting"
        }
        _ => return None,
    })
}

/// The error for a name that is neither a broker setting nor another key of the file.
fn unknown(name: &str) -> SettingError {
    match BrokerSettings::unknown(name) {
        SettingError::Unknown { name, scope, nearest: None } => {
            let nearest = nearest(&name, PLAIN_KEYS).map(String::from);
            SettingError::Unknown { name, scope, nearest }
        }
        error => error,
    }
}
