//! The configuration of a server: a file, then variables of the environment, then flags. Later ones override
//! earlier ones.
//!
//! It is loaded in two steps. `Layered::parse` is pure: it turns each source into a layer, in which each value has
//! a [`Place`]. `Layered::resolve` puts the layers over the defaults, checks the settings, and asks the [`Host`]
//! for the addresses of host names. Every error names the place of the invalid value.

mod address;
mod admin;
pub(crate) mod bucket;
pub(crate) mod cluster;
mod conversion;
mod file;
pub(crate) mod http;
mod image;
mod kafka;
mod layer;
mod listeners;
mod memory;
mod mqtt;
mod placed;
mod references;
mod show;
pub(crate) mod temporary;
mod topics;
mod unused_keystore;
mod values;
mod warnings;

use std::{
    collections::{BTreeMap, HashSet},
    env,
    ffi::OsString,
    fmt,
    fs::File,
    io::{self, Read},
    mem,
    net::{IpAddr, SocketAddr, ToSocketAddrs},
    path::{Path, PathBuf},
    sync::OnceLock,
};

use ottla_engine::settings::{BROKER, BrokerSettings, TEST_DEFAULTS, check_test_defaults};
use ottla_text::{Fallback, decode, home, urls::without_secrets};
use thiserror::Error;

pub use address::HostPort;
#[doc(hidden)]
pub use conversion::{Conversion, KnownBackup, is_for_single_broker};
pub use image::Image;
pub use listeners::{Advertised, Listener};
pub use memory::MemoryLimit;
pub use mqtt::MqttConfig;
pub use show::show;
pub use topics::DeclaredTopic;
#[doc(hidden)]
pub use unused_keystore::check_keystore;
pub use values::apply;
#[doc(hidden)]
pub use {listeners::Protocol, ottla_network::ConfiguredUser};

use layer::Layer;
use listeners::{advertised, default_listeners, listeners};
use memory::{COST_PER_BYTE, HostMemory, file_cost};
use placed::Placed;
use references::Reference;

const DEFAULT_DATA: &str = "ottla-data";
/// The maximum size of the configuration file. It is far above the size of a file that declares tens of thousands of topics.
const FILE_BYTES_MAX: usize = 64 << 20;
/// If a listener has its own file, it ignores the broker's settings that give the same content in another form.
const OTHER_FORMS: [(&str, &[&str]); 3] = [
    ("ssl.keystore.location", &["ssl.keystore.key", "ssl.keystore.certificate.chain", "ssl.key.location"]),
    ("ssl.key.location", &["ssl.keystore.key"]),
    ("ssl.truststore.location", &["ssl.truststore.certificates"]),
];

/// The values that override the file and the variables. Each is the flag of `ottla serve` with the same name.
#[derive(Clone, Debug, Default)]
pub struct Flags {
    pub config: Option<PathBuf>,
    pub data: Option<PathBuf>,
    pub listen: Vec<String>,
    pub advertise: Option<String>,
    pub mqtt: Vec<String>,
    pub registry: Option<String>,
    pub memory: Option<String>,
    pub cluster: Option<String>,
    pub bucket: Option<String>,
    pub bucket_key: Option<PathBuf>,
    pub node_id: Option<String>,
    pub zone: Option<String>,
    /// Broker settings, each as `NAME=VALUE`.
    pub set: Vec<String>,
}

/// The checked configuration of a server.
#[derive(Debug)]
pub struct Config {
    /// The data directory.
    pub data: PathBuf,
    /// The addresses to listen on. There is at least one.
    pub listeners: Vec<Listener>,
    /// The addresses to advertise. Clients of other listeners are told the address that they connected to.
    pub advertise: Vec<Advertised>,
    pub settings: BrokerSettings,
    /// Settings that only some listeners have, by the name of the listener in lower case.
    overrides: BTreeMap<String, Vec<Override>>,
    pub topics: Vec<DeclaredTopic>,
    /// The listeners and routes of MQTT.
    pub mqtt: MqttConfig,
    /// The container image in which the broker runs, if any.
    pub image: Option<Image>,
    /// The users that the image `ottla-kafka` has found in JAAS and in variables.
    #[doc(hidden)]
    pub configured_users: Vec<ConfiguredUser>,
    /// The addresses to listen on, as they were given.
    listen: Vec<String>,
    /// Notes about the configuration file and the start.
    pub(crate) notes: Vec<String>,
    /// Warnings about values that cannot mean anything.
    pub(crate) warnings: Vec<String>,
    /// The values of the file that refer to Kafka's config providers.
    references: Vec<Reference>,
    /// Where each value was given, by name. Defaults have no place.
    places: BTreeMap<&'static str, Place>,
    memory: HostMemory,
    /// Set when the bucket is opened. The key file may be a pipe, which can be read only once.
    pub(crate) key_ids: OnceLock<Vec<String>>,
}

/// A setting that only one listener has.
type Override = (&'static str, Placed<String>);

impl Config {
    /// The settings of a listener: those of the broker, and its own (`listener.name.NAME.…`).
    ///
    /// # Errors
    /// [`ConfigError`] if one of its own is invalid.
    pub fn settings_of(&self, listener: &str) -> Result<BrokerSettings, ConfigError> {
        let mut settings = self.settings.clone();
        for (file, others) in OTHER_FORMS {
            let Some(place) = self.own_place(listener, file) else { continue };
            for other in others {
                settings.apply(other, "").map_err(|error| ConfigError::new(place.clone(), error))?;
            }
        }
        for (name, given) in self.overrides.get(&listener.to_lowercase()).into_iter().flatten() {
            let applied = apply(&mut settings, name, &given.value);
            applied.map_err(|error| self.error(given.place.clone(), error))?;
        }
        Ok(settings)
    }

    /// The first address of each of Kafka's listeners.
    #[doc(hidden)]
    pub fn named_listeners(&self) -> impl Iterator<Item = &Listener> {
        let mut names = HashSet::new();
        self.listeners.iter().filter(move |it| names.insert(it.name.clone()))
    }

    /// The configured address that the clients of a listener are told.
    #[doc(hidden)]
    pub fn advertised(&self, listener: &Listener) -> Option<&HostPort> {
        let is_meant = |name: &String| name.eq_ignore_ascii_case(&listener.name);
        let fitting = self.advertise.iter().filter(|it| it.listener.as_ref().is_none_or(is_meant));
        fitting.min_by_key(|it| it.listener.is_none()).map(|it| &it.address)
    }

    /// The host that a broker of a cluster advertises for a listener. `None` if it listens on all addresses, and has no `advertise`.
    #[doc(hidden)]
    pub fn advertised_host(&self, listener: &Listener) -> Option<String> {
        let ip = listener.address.ip();
        let given = self.advertised(listener).map(|it| it.host.clone());
        given.or_else(|| (!ip.is_unspecified()).then(|| ip.to_string()))
    }

    /// The source addresses of the container's host, if `localhost` reaches this listener.
    pub fn host_peers(&self, listener: &str) -> Vec<IpAddr> {
        let is_everywhere =
            self.listeners.iter().any(|it| it.name == listener && it.address.ip().is_unspecified());
        self.image.as_ref().filter(|_| is_everywhere).map(|it| it.host_peers.clone()).unwrap_or_default()
    }

    /// Where a listener got its own value of a setting. `None` if it has the broker's.
    pub fn own_place(&self, listener: &str, name: &str) -> Option<&Place> {
        let own = self.overrides.get(&listener.to_lowercase())?;
        own.iter().rfind(|(other, _)| *other == name).map(|(_, given)| &given.place)
    }

    /// An error about a setting of a listener. It has the place of the setting, or else that of the listeners.
    pub fn fault(&self, listener: &str, name: &'static str, fault: impl fmt::Display) -> ConfigError {
        let has_it = |listeners: &[Listener]| listeners.iter().any(|it| it.name == listener);
        let listen =
            if has_it(&self.mqtt.listeners) && !has_it(&self.listeners) { mqtt::LISTEN } else { "listen" };
        let place = self.own_place(listener, name).or(self.places.get(name)).or(self.places.get(listen));
        let place = place.cloned().unwrap_or(Place::Flag("--set"));
        self.error(place, format!("{name}: {fault}"))
    }

    fn error(&self, place: Place, fault: impl fmt::Display) -> ConfigError {
        ConfigError::new(place, fault).with_references(&self.provider_warnings())
    }

    /// Where a setting was given. `None` if it has its default.
    pub fn place(&self, name: &str) -> Option<&Place> {
        self.places.get(name)
    }

    /// The ids of the keys with which the bucket was opened. The first key encrypts.
    #[doc(hidden)]
    pub fn bucket_key_ids(&self) -> &[String] {
        self.key_ids.get().map_or(&[], Vec::as_slice)
    }

    /// Whether a flag, a variable or the file names the data directory.
    pub(crate) fn has_data(&self) -> bool {
        self.places.contains_key("data")
    }

    /// Warnings about values that have the right type, but cannot mean anything.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Notes for the user: values that were reduced, settings without an effect, and
    /// notes about the file.
    pub fn notes(&self) -> impl Iterator<Item = String> {
        let storage_limit = cluster::batch_bytes_max(&self.settings);
        let reduced = self.settings.reduced(storage_limit).into_iter().map(|reduced| reduced.to_string());
        let without_effect = BROKER.iter().filter(|setting| !setting.acts).filter_map(|setting| {
            let value = self.settings.given(setting.name)?;
            (setting.default_value().as_ref() != Some(value))
                .then(|| format!("{}={value} has no effect yet", setting.name))
        });
        reduced.chain(without_effect).chain(self.notes.iter().cloned())
    }
}

/// The place where a value was given.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Place {
    /// In the configuration file.
    File {
        /// The path, as given on the command line.
        path: PathBuf,
        /// The line, from 1.
        line: usize,
    },
    /// In a variable of the environment.
    Variable(String),
    Flag(&'static str),
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { path, line } => write!(f, "{}:{line}", path.display()),
            Self::Variable(name) => f.write_str(name),
            Self::Flag(flag) => f.write_str(flag),
        }
    }
}

/// An error in the configuration, with its place. The process then ends with [`USAGE`](crate::exit::USAGE).
#[derive(Debug, Error)]
#[error("{place}: {fault}")]
pub struct ConfigError {
    place: Place,
    fault: String,
    /// Whether a host name has no address. During a boot, DNS may not work yet.
    pub(crate) is_unresolved: bool,
}

impl ConfigError {
    /// Where the invalid value was given.
    pub fn place(&self) -> &Place {
        &self.place
    }

    /// The message without its place.
    pub fn fault(&self) -> &str {
        &self.fault
    }

    fn new(place: Place, fault: impl fmt::Display) -> Self {
        Self { place, fault: fault.to_string(), is_unresolved: false }
    }

    /// A typo can put the URL of alerts into a name, or into the value of another setting.
    fn without_secrets(self) -> Self {
        Self { fault: without_secrets(&self.fault), ..self }
    }
}

/// The access to the machine that the configuration needs.
pub trait Host {
    /// Reads a file, but not more than `most` bytes of it.
    fn read(&self, path: &Path, most: usize) -> io::Result<Vec<u8>>;

    /// The variables of the environment.
    fn variables(&self) -> Vec<(OsString, OsString)>;

    /// Resolves a host to its addresses, with the port.
    ///
    /// # Errors
    /// If the host is unknown.
    fn addresses(&self, host: &HostPort) -> io::Result<Vec<SocketAddr>>;

    /// The limits for the memory of the process.
    fn memory_limits(&self) -> Vec<MemoryLimit> {
        Vec::new()
    }
}

/// The real machine.
#[derive(Clone, Copy, Debug)]
pub struct Machine;

impl Host for Machine {
    fn read(&self, path: &Path, most: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        File::open(path)?.take(most as u64).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn variables(&self) -> Vec<(OsString, OsString)> {
        env::vars_os().collect()
    }

    fn addresses(&self, host: &HostPort) -> io::Result<Vec<SocketAddr>> {
        Ok((host.host.as_str(), host.port).to_socket_addrs()?.collect())
    }

    fn memory_limits(&self) -> Vec<MemoryLimit> {
        MemoryLimit::of_process()
    }
}

/// Loads the configuration from the flags, the environment and the file that the flags name.
pub fn load(args: &Flags, machine: &impl Host) -> Result<Config, ConfigError> {
    Sources::read(args, machine)?.load(machine, |_| {})
}

/// The flags, and the content of the configuration file. That may be a pipe, which can be read only once.
#[derive(Clone)]
struct Sources {
    args: Flags,
    file: Option<Vec<u8>>,
}

impl Sources {
    fn read(args: &Flags, machine: &impl Host) -> Result<Self, ConfigError> {
        let path = args.config.clone().or_else(|| Image::find(machine)?.file(machine));
        let file = path.as_deref().map(|path| read(path, machine)).transpose()?;
        Ok(Self { args: Flags { config: path, ..args.clone() }, file })
    }

    /// `edit` may change the layers before they are checked.
    fn load(self, machine: &impl Host, edit: impl FnOnce(&mut [Layer])) -> Result<Config, ConfigError> {
        let Self { args, file } = self;
        let image = Image::find(machine);
        let mut layered = Layered::parse(&args, machine.variables(), file)?;
        if let Some(image) = &image {
            layered.layers.insert(0, image.layer(machine)?);
        }
        edit(&mut layered.layers);
        let mut config = Config { image, ..layered.resolve(machine)? };
        bucket::refuse_ignored_key(&config, machine)?;
        if args.config.is_none() {
            let places = [
                Path::new("ottla.toml"),
                &config.data.join("ottla.toml"),
                Path::new("/etc/ottla/ottla.toml"),
            ];
            let unread = places.into_iter().find(|path| machine.read(path, 0).is_ok()).map(Path::display);
            config
                .notes
                .extend(unread.map(|path| format!("{path} was not read; to use it, add --config {path}")));
        }
        admin::configure(&mut config)?;
        Ok(config)
    }
}

/// Loads the configuration of a server inside another program. That program's variables are not meant for it. Its ports are
/// free ones and HTTP is off, unless the flags or the file say otherwise.
pub fn load_embedded(flags: &Flags) -> Result<Config, ConfigError> {
    let file = flags.config.as_deref().map(|path| read(path, &Machine)).transpose()?;
    let mut layered = Layered::parse(flags, Vec::new(), file)?;
    let mut defaults = Layer::default();
    defaults.give("listen", "127.0.0.1:0".into(), Place::Flag("--listen"))?;
    defaults.give("http.listen", "off".into(), Place::Flag("--set"))?;
    layered.layers.insert(0, defaults);
    let mut config = layered.resolve(&Machine)?;
    admin::configure(&mut config)?;
    Ok(config)
}

fn read(path: &Path, machine: &impl Host) -> Result<Vec<u8>, ConfigError> {
    // The budget is not in use yet.
    let limit = machine.memory_limits().into_iter().min_by_key(|limit| limit.spare(0));
    let space = limit.map_or(usize::MAX, |limit| limit.spare(0));
    // A file that is cut here exceeds one of the two limits.
    let fault = match machine.read(&home::expand(path), FILE_BYTES_MAX.min(space / COST_PER_BYTE) + 1) {
        Ok(bytes) if bytes.len() <= FILE_BYTES_MAX => match limit.filter(|_| file_cost(&bytes) > space) {
            Some(limit) => format!(
                "it may need more than {} MiB of memory, and {limit}; shorten the file, or give the broker more memory",
                space >> 20
            ),
            None => return Ok(bytes),
        },
        Ok(_) => {
            format!("it is larger than {} MiB, which is the limit for such a file", FILE_BYTES_MAX >> 20)
        }
        Err(error) if error.kind() == io::ErrorKind::IsADirectory => "it is a directory".into(),
        Err(error) => error.to_string(),
    };
    Err(ConfigError::new(Place::Flag("--config"), format!("cannot read {}: {fault}", path.display())))
}

/// All given values. Later layers override earlier ones.
#[derive(Debug)]
struct Layered {
    layers: Vec<Layer>,
}

impl Layered {
    /// Parses the configuration file, the variables and the flags.
    ///
    /// # Errors
    /// [`ConfigError`] if the file is not valid, a name is unknown, or a layer sets a value twice.
    fn parse(
        args: &Flags,
        variables: Vec<(OsString, OsString)>,
        file: Option<Vec<u8>>,
    ) -> Result<Self, ConfigError> {
        let file = match (&args.config, file) {
            (Some(path), Some(bytes)) => parse_file(path, bytes),
            _ => Ok(Layer::default()),
        };
        let layers = [file, layer::of_variables(variables), layer::of_flags(args)].into_iter();
        Ok(Self { layers: layers.collect::<Result<_, _>>().map_err(ConfigError::without_secrets)? })
    }

    /// Puts the layers over the defaults and checks the result.
    ///
    /// # Errors
    /// [`ConfigError`] if a value is invalid or a host is unknown.
    fn resolve(mut self, machine: &impl Host) -> Result<Config, ConfigError> {
        check_test_defaults().map_err(|why| ConfigError::new(Place::Variable(TEST_DEFAULTS.into()), why))?;
        let references = Vec::from_iter(self.layers.iter_mut().flat_map(|it| mem::take(&mut it.references)));
        bucket::assign_flag(&mut self.layers);
        bucket::set_backup_aside(&mut self.layers);
        let config =
            self.merge(machine).map_err(|error| error.without_secrets().with_references(&references))?;
        let config = Config { references, ..config };
        bucket::check(&config)?;
        mqtt::check_clear_text(&config, machine)?;
        ottla_monitor::check_alert_urls(&config.settings)
            .map_err(|(name, error)| config.fault("", name, error))?;
        Ok(Config { warnings: config.find_warnings(), ..config })
    }

    fn merge(self, machine: &impl Host) -> Result<Config, ConfigError> {
        let mut settings = BrokerSettings::default();
        let mut places = BTreeMap::new();
        let mut data = PathBuf::from(DEFAULT_DATA);
        let mut listen = Vec::new();
        let mut advertise = None;
        let mut topics = Vec::new();
        let mut notes = Vec::new();
        let mut overrides = BTreeMap::<_, Vec<Override>>::new();
        let mut routes = Vec::new();
        for layer in self.layers {
            for (name, Placed { value, place }) in layer.settings {
                let applied = apply(&mut settings, name, &value);
                applied.map_err(|error| ConfigError::new(place.clone(), error))?;
                places.insert(name, place);
            }
            if let Some(given) = layer.data {
                places.insert("data", given.place.clone());
                data = data_directory(given)?;
            }
            if !layer.listen.is_empty() {
                listen = layer.listen;
            }
            advertise = layer.advertise.or(advertise);
            topics.extend(layer.topics);
            routes.extend(layer.routes);
            notes.extend(layer.notes);
            for (listener, name, given) in layer.overrides {
                overrides.entry(listener).or_default().push((name, given));
            }
        }
        cluster::apply_defaults(&mut settings);
        let memory = HostMemory::fit(&mut settings, machine.memory_limits());
        if cluster::database_url(&settings).is_some() {
            notes.extend(places.get("data").filter(|place| !Image::is_default(place)).map(|place| {
                format!(
                    "{place}: data has no effect, because a cluster has no data directory; `ottla cluster import` copies one into it"
                )
            }));
        } else if data.starts_with("~") {
            if let Some((at_home, place)) = home::at_home(&data).zip(places.get("data")) {
                let reason = format!(
                    "the data is in a directory named ~, not in the home directory; move ./{0} to {1}, or write ./{0}",
                    data.display(),
                    at_home.display()
                );
                return Err(ConfigError::new(place.clone(), reason));
            }
            notes.push("this user has no home directory, so the data is in a directory named ~".into());
        }
        places.extend(listen.first().map(|given| ("listen", given.place.clone())));
        places.extend(advertise.as_ref().map(|given| ("advertise", given.place.clone())));
        let listeners = match listen.is_empty() {
            true => default_listeners(),
            false => listeners(&listen, &settings, machine)?,
        };
        let mqtt = MqttConfig::resolve(&settings, routes, &places, machine)?;
        if mqtt.listeners.is_empty() && !mqtt.declared.is_empty() {
            notes.push("the routes have no effect, because MQTT is off: add --mqtt".into());
        }
        for (name, own) in &overrides {
            let protocol = listeners
                .iter()
                .chain(&mqtt.listeners)
                .find(|it| it.name.eq_ignore_ascii_case(name))
                .map(|it| it.protocol);
            for (setting, given) in own {
                let why = match protocol {
                    // A misspelled name would leave the listener without its protection.
                    None => {
                        return Err(ConfigError::new(
                            given.place.clone(),
                            format!("there is no listener {name:?}"),
                        ));
                    }
                    Some(it) if setting.starts_with("ssl.") && !it.tls => "the listener has no TLS",
                    Some(it) if !setting.starts_with("ssl.") && !it.sasl => "the listener has no SASL",
                    Some(_) => continue,
                };
                notes.push(format!("listener.name.{}.{setting} has no effect: {why}", name.escape_debug()));
            }
        }
        let advertise = advertise.map(|given| advertised(given, &listeners)).transpose()?.unwrap_or_default();
        let listen = match listen.is_empty() {
            true => listeners.iter().map(|listener| listener.address.to_string()).collect(),
            false => listen.into_iter().map(|given| given.value).collect(),
        };
        Ok(Config {
            data,
            listeners,
            advertise,
            settings,
            overrides,
            topics,
            mqtt,
            image: None,
            configured_users: Vec::new(),
            listen,
            notes,
            warnings: Vec::new(),
            references: Vec::new(),
            places,
            memory,
            key_ids: OnceLock::new(),
        })
    }
}

/// Parses TOML, or Java's properties if the name of the file ends in `.properties`.
fn parse_file(path: &Path, bytes: Vec<u8>) -> Result<Layer, ConfigError> {
    let is_properties = path.extension().is_some_and(|it| it.eq_ignore_ascii_case("properties"));
    let fallback = if is_properties { Fallback::Latin1 } else { Fallback::Refuse };
    let text = decode(bytes, fallback)
        .map_err(|error| ConfigError::new(Place::File { path: path.into(), line: error.line }, error))?;
    if is_properties { kafka::parse(path, &text) } else { file::parse(path, &text) }
}

fn data_directory(given: Placed<PathBuf>) -> Result<PathBuf, ConfigError> {
    if given.value.as_os_str().is_empty() {
        return Err(ConfigError::new(given.place, "the name of the data directory is empty"));
    }
    Ok(home::expand(given.value))
}

#[cfg(test)]
mod tests;
