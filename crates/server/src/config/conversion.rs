//! Derives the configuration of a cluster from that of a single broker, for `ottla cluster import`.

use std::path;

use ottla_engine::settings::{BROKER, Value, variables::name_for};

use super::{
    Config, ConfigError, Flags, Host, Image, Layer, Layered, Place, Placed, Sources,
    bucket::{KEY_FILE, URL},
    cluster::{self, BUCKET, DATABASE},
    layer::{last_value, remove},
    show::{key, string, toml},
};

const NEW_FILE: &str = "the cluster's ottla.toml";
const NODE_ID: &str = "node.id";
const SUPER_USERS: &str = "super.users";
/// The prefixes of the broker and topic settings that a cluster refuses or ignores.
const FOR_SINGLE_BROKER: [&str; 18] = [
    "bucket.failover",
    "bucket.history.",
    "bucket.interval.",
    "bucket.max.lag.",
    "bucket.restore",
    "bucket.stop.",
    "bucket.unfenced",
    "bucket.url",
    "compaction.threads",
    "disk.",
    "durability",
    "local.retention.",
    "log.local.retention.",
    "log.retention.disk.percent",
    "remote.log.",
    "remote.storage.",
    "restore.from.snapshot",
    "wal.",
];

/// The two configurations of a move.
pub struct Conversion {
    /// That of the single broker. It has the backup, and no cluster.
    pub single: Config,
    pub cluster: Config,
    /// The settings that `cluster` lacks, with their places.
    pub left_out: Vec<(&'static str, Place)>,
    /// Whether there is a configuration file, which is not a cluster's already.
    pub has_old_file: bool,
}

/// The continuous backup that a data directory names.
pub struct KnownBackup {
    pub url: String,
    pub is_encrypted: bool,
}

/// Whether a cluster refuses or ignores this setting of a broker or a topic.
pub fn is_for_single_broker(name: &str) -> bool {
    FOR_SINGLE_BROKER.iter().any(|start| name.starts_with(start))
}

impl Conversion {
    /// Reads the same sources as a broker does. The flags name the cluster. `backup` counts if no source names one.
    pub fn load(args: &Flags, backup: Option<KnownBackup>, machine: &impl Host) -> Result<Self, ConfigError> {
        let sources = Sources::read(args, machine)?;
        let is_encrypted = backup.as_ref().is_some_and(|it| it.is_encrypted);
        let mut left_out = Vec::new();
        let cluster = sources.clone().load(machine, |layers| {
            let has_backup = backup.is_some() || last_value(layers, URL).is_some();
            let is_backup_key = has_backup && last_value(layers, BUCKET).is_none();
            left_out = remove(layers, |name, place| match name {
                KEY_FILE => is_backup_key && (is_encrypted || !matches!(place, Place::Flag(_))),
                _ => is_for_single_broker(name),
            });
            for layer in layers {
                layer.data = None;
            }
        })?;
        let has_old_file =
            sources.file.is_some() && !matches!(cluster.place(DATABASE), Some(Place::File { .. }));
        let single = sources.load(machine, |layers| make_single(layers, backup))?;
        Ok(Self { single, cluster, left_out, has_old_file })
    }

    /// The size of the largest batch that the cluster takes.
    pub fn batch_bytes_max(&self) -> Option<u32> {
        cluster::batch_bytes_max(&self.cluster.settings)
    }

    /// The cluster's configuration as a file that the parser has accepted. It has no secret that the old file lacks.
    pub fn file(&self, machine: &impl Host) -> Result<String, ConfigError> {
        let text = to_file(&self.cluster);
        let args = Flags { config: Some(NEW_FILE.into()), ..Flags::default() };
        Layered::parse(&args, Vec::new(), Some(text.clone().into()))?.resolve(machine)?;
        Ok(text)
    }

    /// Whether the [`file`](Self::file) leaves out the database's password, and no variable replaces it.
    pub fn lacks_password(&self, machine: &impl Host) -> bool {
        let url = cluster::database_url(&self.cluster.settings).unwrap_or_default();
        let is_set =
            |wanted| machine.variables().iter().any(|(name, value)| name == wanted && !value.is_empty());
        without_passwords(&url) != url
            && !matches!(self.cluster.place(DATABASE), Some(Place::Variable(_)))
            && !["PGPASSWORD", "PGPASSFILE"].into_iter().any(is_set)
    }

    /// Fails if the variables keep a broker from starting with this [`file`](Self::file), or override a value from a flag.
    pub fn check_variables(&self, file: &str, machine: &impl Host) -> Result<(), ConfigError> {
        let args = Flags { config: Some(NEW_FILE.into()), ..Flags::default() };
        let started = Sources { args, file: Some(file.into()) }.load(machine, |_| {})?;
        for (name, place) in started.places.iter() {
            let is_variable = matches!(place, Place::Variable(_)) && !Image::is_default(place);
            if is_variable && !has_same_value(name, &started, &self.cluster) {
                let why = format!("the cluster needs another value of {name}, or none");
                return Err(ConfigError::new(place.clone(), why));
            }
        }
        Ok(())
    }
}

/// Settings that a cluster ignores count as the same.
fn has_same_value(name: &str, one: &Config, other: &Config) -> bool {
    match name {
        "listen" => one.listen == other.listen,
        "advertise" => one.advertise == other.advertise,
        // A key without a bucket ends the start, but `off` does not.
        KEY_FILE => one.settings.bucket.key_file == other.settings.bucket.key_file,
        _ => is_for_single_broker(name) || one.settings.given(name) == other.settings.given(name),
    }
}

fn make_single(layers: &mut [Layer], backup: Option<KnownBackup>) {
    remove(layers, |name, _| [DATABASE, BUCKET].contains(&name));
    // The flag names the cluster's key. The backup uses it too, but only if it needs a key and has no other one.
    let is_flag = |name: &str, place: &Place| name == KEY_FILE && *place == Place::Flag("--bucket-key");
    let mut given = layers.iter().flat_map(|it| &it.settings);
    let has_own_key = given.any(|(name, given)| *name == KEY_FILE && !is_flag(name, &given.place));
    if has_own_key || !backup.as_ref().is_some_and(|it| it.is_encrypted) {
        remove(layers, is_flag);
    }
    if let Some(KnownBackup { url, is_encrypted }) = backup.filter(|_| last_value(layers, URL).is_none()) {
        remove(layers, |name, _| name == KEY_FILE && !is_encrypted);
        layers[0].settings.push((URL, Placed { value: url, place: Place::Flag("DIR") }));
    }
}

fn to_file(config: &Config) -> String {
    let mut text = String::new();
    let mut line = |line: String| text.extend([&line, "\n"]);
    if config.place("listen").is_some() {
        line(format!("listen = [{}]", Vec::from_iter(config.listen.iter().map(|it| string(it))).join(", ")));
    }
    if !config.advertise.is_empty() {
        let addresses = Vec::from_iter(config.advertise.iter().map(ToString::to_string));
        line(format!("advertise = {}", string(&addresses.join(","))));
    }
    line(format!("{} = {}", key(NODE_ID), config.settings.node_id));
    for name in BROKER.iter().map(|it| it.name).filter(|name| *name != NODE_ID) {
        let Some(value) = config.settings.given(name) else { continue };
        match (name, config.place(name)) {
            // The import keeps the user. Only a broker without logins needs the setting, for its console.
            (ottla_engine::ADMIN_PASSWORD, _) if config.listeners.iter().any(|it| it.protocol.sasl) => {}
            // That password adds a super user, without a place.
            (SUPER_USERS, _) => line(format!("{} = {}", key(name), toml(value))),
            (DATABASE, _) => {
                let url = value.to_string();
                let shown = without_passwords(&url);
                if shown != url {
                    line("# The passwords of this URL are left out. Give each broker PGPASSWORD.".into());
                }
                line(format!("{} = {}", key(name), string(&shown)));
            }
            // The broker has another working directory than this command.
            (KEY_FILE, Some(Place::Flag(_)))
                if let Some(Ok(file)) = config.settings.bucket.key_file.as_ref().map(path::absolute) =>
            {
                line(format!("{} = {}", key(name), string(&file.to_string_lossy())));
            }
            (_, Some(place)) => line(assignment(&key(name), name, value, place)),
            (_, None) => {}
        }
    }
    for (listener, own) in &config.overrides {
        let Ok(settings) = config.settings_of(listener) else { continue };
        for name in BROKER.iter().map(|it| it.name).filter(|name| own.iter().any(|it| it.0 == *name)) {
            if let Some((value, place)) = settings.given(name).zip(config.own_place(listener, name)) {
                let name = format!("listener.name.{listener}.{name}");
                line(assignment(&key(&name), &name, value, place));
            }
        }
    }
    for topic in &config.topics {
        line(format!("\n[topics.{}]", key(&topic.name)));
        topic.partitions.iter().for_each(|count| line(format!("partitions = {}", count.value)));
        for (name, _) in topic.places.iter().filter(|(name, _)| !is_for_single_broker(name)) {
            topic.settings.given(name).iter().for_each(|it| line(format!("{} = {}", key(name), toml(it))));
        }
    }
    for route in &config.mqtt.declared {
        line("\n[[mqtt.route]]".into());
        route.values.iter().for_each(|(name, value)| line(format!("{name} = {}", string(value))));
    }
    text
}

fn assignment(key: &str, name: &str, value: &Value, place: &Place) -> String {
    if matches!(value, Value::Secret(_)) && !matches!(place, Place::File { .. }) {
        format!("# {key} is a secret. Give it to each broker in {}.", name_for(name).escape_debug())
    } else {
        format!("{key} = {}", toml(value))
    }
}

/// A URL of Postgres without the password of its user, and without the parameters that may be passwords.
fn without_passwords(url: &str) -> String {
    let (place, query) = url.split_once('?').unwrap_or((url, ""));
    let mut shown =
        match place.split_once("://").and_then(|(scheme, rest)| Some((scheme, rest.rsplit_once('@')?))) {
            Some((scheme, (login, hosts))) => {
                format!("{scheme}://{}@{hosts}", login.split(':').next().unwrap_or_default())
            }
            None => place.to_owned(),
        };
    let is_public = |pair: &&str| {
        pair.split_once('=').is_some_and(|(name, _)| !name.contains("password") && !name.contains('%'))
    };
    for (index, pair) in query.split('&').filter(is_public).enumerate() {
        shown.extend([if index == 0 { "?" } else { "&" }, pair]);
    }
    shown
}

#[cfg(test)]
mod tests {
    use std::{ffi::OsString, io, net::SocketAddr, path::Path};

    use super::*;
    use crate::config::HostPort;

    struct Variables<'a>(&'a [(&'a str, &'a str)]);

    impl Host for Variables<'_> {
        fn read(&self, _: &Path, _: usize) -> io::Result<Vec<u8>> {
            Ok("'bucket.url' = 'file:///backup'".into())
        }

        fn variables(&self) -> Vec<(OsString, OsString)> {
            self.0.iter().map(|(name, value)| (name.into(), value.into())).collect()
        }

        fn addresses(&self, host: &HostPort) -> io::Result<Vec<SocketAddr>> {
            Ok(vec![SocketAddr::new(host.host.parse().unwrap(), host.port)])
        }
    }

    #[test]
    fn a_variable_is_refused_if_the_cluster_would_not_start_as_checked() {
        let bucket = "cluster.bucket=s3://b/cluster";
        for (name, value, set, is_refused) in [
            ("OTTLA_SET_BUCKET_URL", "s3://b/old", &[][..], true),
            ("OTTLA_SET_BUCKET_URL", "s3://b/old", &[bucket], false),
            ("OTTLA_SET_BUCKET_URL", "file:///old", &[], false),
            ("OTTLA_SET_BUCKET_FAILOVER", "true", &[bucket], true),
            ("OTTLA_SET_BUCKET_RESTORE", "true", &[bucket], true),
            ("OTTLA_SET_RESTORE_FROM_SNAPSHOT", "true", &[], true),
            ("OTTLA_SET_BUCKET_KEY_LOCATION", "/old.key", &[], true),
            ("OTTLA_SET_BUCKET_KEY_LOCATION", "/old.key", &[bucket], false),
            ("OTTLA_SET_BUCKET_KEY_LOCATION", "/old.key", &[bucket, "bucket.key.location=/new.key"], true),
            ("OTTLA_SET_LISTEN", "127.0.0.1:1", &["listen=127.0.0.1:2"], true),
            ("OTTLA_SET_LOG_RETENTION_DISK_PERCENT", "80", &[], false),
            ("OTTLA_SET_NUM_PARTITIONS", "3", &[], false),
            ("OTTLA_SET_DATA", "/data", &[], false),
        ] {
            let machine = Variables(&[(name, value)]);
            let conversion = Conversion::load(&flags(set), None, &machine).unwrap();
            let checked = conversion.check_variables(&conversion.file(&machine).unwrap(), &machine);
            let place = checked.err().map(|it| it.place().to_string());
            assert_eq!(place.as_deref(), is_refused.then_some(name), "{name}={value} with {set:?}");
        }
    }

    #[test]
    fn a_password_in_the_url_needs_a_variable_too() {
        for (url, variables, lacks) in [
            ("postgres://me:secret@127.0.0.1/unused", &[][..], true),
            ("postgres://me:secret@127.0.0.1/unused", &[("PGPASSWORD", "secret")], false),
            ("postgres://me@127.0.0.1/unused", &[], false),
        ] {
            let flags = Flags { cluster: Some(url.into()), ..flags(&[]) };
            let machine = Variables(variables);
            assert_eq!(
                Conversion::load(&flags, None, &machine).unwrap().lacks_password(&machine),
                lacks,
                "{url}"
            );
        }
    }

    #[test]
    fn the_file_has_the_whole_path_of_a_new_key() {
        let flags = flags(&["cluster.bucket=s3://b/cluster", "bucket.key.location=new.key"]);
        let file = Conversion::load(&flags, None, &Variables(&[])).unwrap().file(&Variables(&[])).unwrap();
        assert!(file.contains(path::absolute("new.key").unwrap().to_str().unwrap()), "{file}");
    }

    fn flags(set: &[&str]) -> Flags {
        Flags {
            config: Some("ottla.toml".into()),
            cluster: Some("postgres://me@127.0.0.1/unused".into()),
            set: set.iter().map(ToString::to_string).collect(),
            ..Flags::default()
        }
    }

    #[test]
    fn a_url_loses_only_its_passwords() {
        for (url, expected) in [
            ("postgres://me:a:b@h:1,i:2/d", "postgres://me@h:1,i:2/d"),
            ("postgres://h:1/d?password=a&user=me&sslpassword=b&p%61ssword=c", "postgres://h:1/d?user=me"),
            (
                "postgres://me@h/d?sslmode=disable&passfile=/p",
                "postgres://me@h/d?sslmode=disable&passfile=/p",
            ),
        ] {
            assert_eq!(without_passwords(url), expected);
        }
    }
}
