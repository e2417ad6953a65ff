//! The options that all commands have, and the cluster and output that they select.

use std::{cell::Cell, collections::BTreeMap, env, path::PathBuf, sync::Arc, time::Duration};

use ottla_client::jaas::{self, JAAS};
use ottla_client::{Admin, Kafka, KafkaBuilder, config::Config, tls_extension};
use tokio::net::TcpStream;

pub use crate::client_properties::{Pair, pair, setting_name};
use crate::{
    client_properties::ClientProperties,
    failure::{Exit, Failure, Result},
    home, oauth,
    own_broker::OwnBroker,
    position, profile, profile_file, properties_file,
    table::{Format, Table},
    terminal::{self, quoted},
    tls::{OF_STORES, Stores},
    units,
};

const BOOTSTRAP: &str = "bootstrap.servers";
/// The other name of [`BOOTSTRAP`] in librdkafka.
const BROKER_LIST: &str = "metadata.broker.list";
pub const TIMEOUT: &str = "default.api.timeout.ms";
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(15);
/// How long a broker may refuse connections because it is still starting.
const START_TIME: Duration = Duration::from_secs(1);

/// The options that all commands have.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Connection and output")]
pub struct Options {
    /// Brokers, separated by commas [default: $OTTLA_BOOTSTRAP, or localhost:9092]
    #[arg(long, short, global = true, value_name = "HOST:PORT", alias = "bootstrap-server")]
    bootstrap: Option<String>,
    /// A profile of `ottla profile list` [default: $OTTLA_PROFILE, or the one of `ottla profile use`]
    #[arg(long, global = true, value_name = "NAME")]
    profile: Option<String>,
    /// A file of client properties, as for Kafka's tools and kcat
    #[arg(long, short = 'F', global = true, value_name = "FILE", alias = "command-config")]
    properties: Option<PathBuf>,
    /// A client property of Java or librdkafka. Can be repeated
    // Parsed later, because clap would repeat a wrong value, which may be a password.
    #[arg(short = 'X', global = true, value_name = "NAME=VALUE")]
    pub property: Vec<String>,
    /// How long to wait for the cluster [default: 15s for most calls]
    #[arg(long, global = true, value_name = "DURATION", value_parser = position::duration)]
    timeout: Option<Duration>,
    /// The form of the output
    #[arg(long, short, global = true, value_name = "FORMAT", default_value = "table")]
    pub output: Format,
    /// Whether the environment is ignored.
    #[arg(skip)]
    is_one_of_two: bool,
}

/// The settings of one run, and its exit code so far.
pub struct Context {
    /// The form of the output.
    pub format: Format,
    /// The bootstrap addresses, each with a port.
    pub seeds: Vec<String>,
    /// The flags that select this cluster in a suggested command, each after a blank. They contain no secrets.
    pub cluster_flags: String,
    /// The profile of `ottla profile use`, if it applies.
    current_profile: Option<String>,
    /// Whether the command ignores that profile only because the user gave an address.
    has_only_address: bool,
    given: ClientProperties,
    own_broker: Option<OwnBroker>,
    exit: Cell<Exit>,
}

impl Context {
    /// Reads the profile and the file of properties. In a container, the default is the container's broker.
    pub fn new(options: &Options) -> Result<Self> {
        Ok(Self::without_own_broker(options)?.or_own_broker(options))
    }

    /// For a broker on this machine. It ignores the user's profiles and variables.
    pub fn of_own_broker(own: OwnBroker) -> Self {
        Self {
            format: Format::Table,
            seeds: vec![own.seed.clone()],
            cluster_flags: String::new(),
            current_profile: None,
            has_only_address: false,
            given: ClientProperties { layers: vec![own.properties.iter().cloned().collect()] },
            own_broker: Some(own),
            exit: Cell::new(Exit::Success),
        }
    }

    /// Selects the container's broker, unless the options name a cluster.
    pub fn or_own_broker(mut self, options: &Options) -> Self {
        let has_profile = options.profile().is_some() || self.current_profile.is_some();
        let has_address = self.property(BOOTSTRAP).or(self.property(BROKER_LIST)).is_some();
        if options.is_one_of_two || has_profile || has_address {
            return self;
        }
        let given = self.given.layers.iter().flatten().map(|(name, value)| (name.as_str(), value.as_str()));
        self.own_broker = OwnBroker::find(&Vec::from_iter(given));
        if let Some(own) = &self.own_broker {
            self.seeds = vec![own.seed.clone()];
            self.given.layers.insert(0, own.properties.iter().cloned().collect());
        }
        self
    }

    /// Like [`Context::new`], for a command that lends its login to others, and so must not take one from the broker's configuration.
    pub fn without_own_broker(options: &Options) -> Result<Self> {
        let variable = |name| options.variable(name);
        let bootstrap = |value: Option<String>| Vec::from_iter(value.map(|it| (BOOTSTRAP.to_owned(), it)));
        let profile = options.profile();
        // The current profile's password must not go to another cluster, or mix with another user's file.
        let names_cluster = options.is_one_of_two
            || options.properties.is_some()
            || [&profile, &options.bootstrap, &variable("OTTLA_BOOTSTRAP")].iter().any(|it| it.is_some())
            || options
                .property
                .iter()
                .flat_map(|it| pair(it))
                .any(|it| [BOOTSTRAP, BROKER_LIST].contains(&&*it.0));
        let current_profile = if names_cluster { None } else { profile_file::current()? };
        let has_only_address =
            names_cluster && !options.is_one_of_two && options.properties.is_none() && profile.is_none();
        let profile = profile.or(current_profile.clone());
        let flags =
            options.property.iter().map(|it| pair(it).map_err(|_| Failure::usage("-X needs NAME=VALUE")));
        // A profile comes after the variable, so that its password goes to its own cluster.
        let layers = [
            bootstrap(variable("OTTLA_BOOTSTRAP")),
            profile.as_deref().map(profile::named).transpose()?.unwrap_or_default(),
            options.properties.as_deref().map(properties_file::read).transpose()?.unwrap_or_default(),
            flags.collect::<Result<_>>()?,
            bootstrap(options.bootstrap.clone()),
            Vec::from_iter(options.timeout.map(|it| (TIMEOUT.to_owned(), it.as_millis().to_string()))),
        ];
        let layers =
            Vec::from(layers.map(|layer| layer.into_iter().map(plain_property).collect::<BTreeMap<_, _>>()));
        let addresses = layers.iter().rev().find_map(|it| it.get(BOOTSTRAP).or(it.get(BROKER_LIST)));
        let seeds = seeds(addresses.map_or("localhost", String::as_str));
        let format = options.output;
        let cluster_flags = options.cluster_flags();
        Ok(Self {
            format,
            seeds,
            cluster_flags,
            current_profile,
            has_only_address,
            given: ClientProperties { layers },
            own_broker: None,
            exit: Cell::new(Exit::Success),
        })
    }

    /// The value that the user gave a property under this name.
    pub fn property(&self, name: &str) -> Option<&str> {
        self.given.property(name)
    }

    /// The name with which the client logs in.
    pub fn user(&self) -> Option<String> {
        let own = self.property("sasl.username").map(String::from);
        own.or_else(|| jaas_user(self.property(JAAS)?))
    }

    /// A hint for a failed connection, if an address has turned off the current profile and nothing else sets up security.
    pub fn unused_profile_hint(&self) -> Option<String> {
        if !self.has_only_address || self.property("security.protocol").is_some() {
            return None;
        }
        let name = profile_file::current().ok()??;
        Some(format!(
            "The command did not use the profile {name}, because you gave an address. To use its TLS and login, add \
             --profile {}.",
            quoted(&name)
        ))
    }

    /// All properties that the user gave, with the addresses first.
    pub fn properties(&self) -> Vec<Pair> {
        let mut all = BTreeMap::from_iter(self.given.layers.iter().flat_map(BTreeMap::clone));
        all.retain(|name, _| name != BOOTSTRAP && name != BROKER_LIST);
        [(BOOTSTRAP.to_owned(), self.seeds.join(","))].into_iter().chain(all).collect()
    }

    /// Adds properties that override the others.
    pub fn set_properties(&mut self, properties: impl IntoIterator<Item = Pair>) {
        self.given.layers.push(properties.into_iter().collect());
    }

    /// The time limit of one call.
    pub fn timeout(&self) -> Duration {
        self.property(TIMEOUT).and_then(|it| it.parse().ok()).map_or(TIMEOUT_DEFAULT, Duration::from_millis)
    }

    /// Whether the user has set the time limit.
    pub fn has_own_timeout(&self) -> bool {
        self.property(TIMEOUT).is_some()
    }

    /// Applies the user's time limit to a call that would otherwise wait until its connection times out.
    pub async fn limit<T>(&self, call: impl Future<Output = T>) -> Result<T> {
        if !self.has_own_timeout() {
            return Ok(call.await);
        }
        let late = |_| {
            Failure::new(
                Exit::Unreachable,
                format!("the cluster has not answered within {:?}", self.timeout()),
            )
        };
        tokio::time::timeout(self.timeout(), call).await.map_err(late)
    }

    /// A client that has not connected yet. The user's properties replace `defaults`, and `flags` replace both.
    pub fn client(&self, defaults: &[(&str, &str)], flags: &[(&str, &str)]) -> Result<Kafka> {
        let builder = KafkaBuilder::from(self.config(defaults, flags)?).check_cluster_id(true);
        let dialer = self.own_broker.as_ref().and_then(OwnBroker::dialer);
        Ok(dialer.into_iter().fold(builder, KafkaBuilder::dialer).build()?)
    }

    /// The settings of [`Context::client`].
    pub fn config(&self, defaults: &[(&str, &str)], flags: &[(&str, &str)]) -> Result<Config> {
        let seeds = self.seeds.join(",");
        let timeout = self.timeout().as_millis().to_string();
        let ours = [("client.id", "ottla"), (TIMEOUT, &timeout)];
        let users = self.given.layers.iter().flatten().map(|(name, value)| (name.as_str(), value.as_str()));
        let users = users.filter(|(name, _)| !properties_file::is_for_other_program(name));
        let users = users.filter(|(name, _)| !OF_STORES.contains(name));
        let login = oauth::login(&self.given)?;
        if login.is_some() {
            users.clone().try_for_each(|(name, value)| oauth::check(name, value))?;
        }
        let users = users.filter(|(name, _)| login.is_none() || !oauth::handles(name));
        let all = ours.into_iter().chain(defaults.iter().copied()).chain(users);
        let config = Config::from_overrides(all.chain([(BOOTSTRAP, &*seeds)]).chain(flags.iter().copied()))?;
        let config = login.into_iter().fold(config, Config::with_sasl);
        let certificates = self.own_broker.as_ref().map(|it| it.certificates.clone()).unwrap_or_default();
        Ok(tls_extension::extend(config, Arc::new(Stores::of(&self.given, certificates))))
    }

    /// Like [`Context::client`], and waits for a broker. It fails early if nothing listens, unless the user has set a
    /// time limit.
    pub async fn connect(&self, defaults: &[(&str, &str)], flags: &[(&str, &str)]) -> Result<Kafka> {
        let kafka = self.client(defaults, flags)?;
        tokio::select! {
            connected = kafka.connect() => connected?,
            Some(failure) = self.nothing_listens(), if !self.has_own_timeout() => return Err(failure),
        }
        Ok(kafka)
    }

    /// Connects for administration.
    pub async fn admin(&self) -> Result<Admin> {
        Ok(self.connect(&[], &[]).await?.admin())
    }

    /// Reports the failure of one object, so that the command can go on with the others.
    pub fn check<T>(&self, result: Result<T, impl Into<Failure>>) -> Option<T> {
        result.map_err(|error| self.fail(error.into())).ok()
    }

    /// Reports a failure. The first one decides the exit code.
    pub fn fail(&self, failure: Failure) {
        let hint = failure
            .is_refused_login
            .then(|| self.own_login_hint().or_else(|| self.unused_profile_hint()))
            .flatten();
        let exit = hint.into_iter().fold(failure, Failure::hint).report();
        if self.exit() == Exit::Success {
            self.exit.set(exit);
        }
    }

    /// The exit code so far.
    pub fn exit(&self) -> Exit {
        self.exit.get()
    }

    /// Prints a table.
    pub fn print(&self, table: &Table) -> Result {
        terminal::print(&table.render(self.format))
    }

    /// Prints a table. If it is empty, people see this sentence instead.
    pub fn print_or(&self, table: &Table, empty: &str) -> Result {
        if table.is_empty() && self.format == Format::Table && self.exit() == Exit::Success {
            terminal::note(empty);
        }
        self.print(table)
    }

    /// Prints a table of changes. People see a sentence for each row.
    pub fn print_changes(&self, table: &Table, sentence: impl Fn(&[String]) -> String) -> Result {
        if self.format == Format::Table {
            terminal::print(&table.sentences(sentence))
        } else {
            self.print(table)
        }
    }

    fn own_login_hint(&self) -> Option<String> {
        let (_, user) =
            self.own_broker.as_ref()?.properties.iter().find(|(name, _)| name == "sasl.username")?;
        Some(format!(
            "The command logged in as {user}, with the password in the broker's configuration. For another login, add \
             -X sasl.username=NAME -X sasl.password=PASSWORD."
        ))
    }

    async fn nothing_listens(&self) -> Option<Failure> {
        tokio::time::sleep(START_TIME).await;
        let mut errors = Vec::new();
        for seed in &self.seeds {
            errors.push(format!("{seed}: {}", TcpStream::connect(seed).await.err()?));
        }
        let failure = Failure::new(Exit::Unreachable, format!("cannot connect to {}", errors.join("; ")));
        Some(failure.hint(match &self.current_profile {
            Some(name) => {
                format!("The profile {name} has this address. Start its broker, or see `ottla profile use`.")
            }
            None => "Start a broker with `ottla serve`, or name another with --bootstrap.".into(),
        }))
    }
}

impl Options {
    /// The options for one cluster of a command that has two. They ignore the environment, so that a password cannot go to
    /// the other cluster.
    pub fn one_of_two(
        bootstrap: Option<String>,
        profile: Option<String>,
        properties: Option<PathBuf>,
        timeout: Option<Duration>,
        output: Format,
    ) -> Self {
        Self { bootstrap, profile, properties, property: Vec::new(), timeout, output, is_one_of_two: true }
    }

    fn variable(&self, name: &str) -> Option<String> {
        env::var(name).ok().filter(|value| !value.is_empty() && !self.is_one_of_two)
    }

    fn profile(&self) -> Option<String> {
        self.profile.clone().or_else(|| self.variable("OTTLA_PROFILE"))
    }

    fn cluster_flags(&self) -> String {
        let file = self.properties.as_ref().map(|path| path.display().to_string());
        let flags = [("-b", &self.bootstrap), ("--profile", &self.profile), ("-F", &file)];
        let flags = flags
            .into_iter()
            .filter_map(|(flag, value)| Some(format!(" {flag} {}", quoted(value.as_ref()?))));
        let properties = self.property.iter().filter_map(|it| it.split_once('=')).map(|(name, value)| {
            let is_secret = ["password", "secret", "token", "jaas", "key", "user.info", "url"]
                .iter()
                .any(|it| name.contains(it));
            let is_secret = is_secret && !name.ends_with(".location");
            format!(" -X {}={}", quoted(name), quoted(if is_secret { "..." } else { value }))
        });
        flags.chain(properties).collect()
    }
}

/// Parses `NAME=VALUE` for a setting of a cluster. A value with a unit becomes a plain number, which Apache Kafka takes too.
pub fn setting(text: &str) -> Result<Pair, String> {
    let (name, value) = pair(text)?;
    let value = units::plain(&name, &value).map_err(|demand| format!("{name} {demand}"))?.into_owned();
    Ok((name, value))
}

/// Replaces a unit and `~`. An invalid value stays as it is, because the client knows whether it matters.
fn plain_property((name, value): Pair) -> Pair {
    let number = units::plain(&name, &value).ok().map(String::from);
    let value = home::expand_setting(&name, number.unwrap_or(value));
    (name, value)
}

/// The user in a value of `sasl.jaas.config`.
fn jaas_user(text: &str) -> Option<String> {
    Config::from_properties([(JAAS, text)]).ok()?;
    jaas::lenient_options(text)?.into_iter().rfind(|(name, _)| name == "username").map(|(_, user)| user)
}

/// Splits a list of addresses. As in librdkafka, the port is optional, and so is a prefix such as `PLAINTEXT://`.
fn seeds(list: &str) -> Vec<String> {
    let seed = |text: &str| {
        let address = text.split_once("://").map_or(text, |(_, address)| address);
        if address.contains(':') && !address.ends_with(']') {
            address.into()
        } else {
            format!("{address}:9092")
        }
    };
    list.split(',').map(str::trim).filter(|it| !it.is_empty()).map(seed).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_address_gets_the_default_port() {
        let seeds = super::seeds("a, b:1,[::1],PLAINTEXT://[::1]:2,");
        assert_eq!(seeds, ["a:9092", "b:1", "[::1]:9092", "[::1]:2"]);
    }

    #[test]
    fn the_user_of_jaas_is_never_a_part_of_the_password() {
        for (options, expected) in [
            (r#"username="a\"b" password="c username=d";"#, Some("a\"b")),
            (r#"password='\' username=d' username = 'a b';"#, Some("a b")),
            ("username=a password=b;", Some("a")),
            (r#"password="c username=d"#, None),
        ] {
            let user = super::jaas_user(&format!("a.PlainLoginModule required {options}"));
            assert_eq!(user.as_deref(), expected, "{options}");
        }
    }
}
