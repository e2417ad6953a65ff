//! The steps before the broker starts.

use std::fmt::Display;

use ottla_server::config::{Config, ConfiguredUser};
use ottla_storage::SystemRandom;

use crate::{
    bitnami,
    container::Container,
    data::{self, Data},
    findings::Findings,
    ignored, listeners, nodes,
    peers::Peers,
    ports::HealthPorts,
    scram, security, server_file,
    settings::{Settings, given, is_in_cluster},
    sources::{self, Entry},
    stored::Stored,
    users,
};

pub struct Start {
    pub config: Config,
    pub ports: HealthPorts,
    /// `None` without a ZooKeeper, and in a cluster.
    pub peers: Option<Peers>,
}

/// The result of the steps that change no file.
struct Checked {
    settings: Settings,
    data: Data,
    stored: Option<Stored>,
    users: Vec<ConfiguredUser>,
    follows_kafka: bool,
    /// `None` after a refusal.
    config: Option<Config>,
}

/// Finds the broker's configuration, and writes it for other commands. `None` if the findings have a refusal.
pub fn prepare(container: &Container, entry: Entry<'_>, findings: &mut Findings) -> Option<Start> {
    let mut checked = check(container, entry, findings);
    let mut reduced = None;
    if checked.config.is_none() {
        let refusals = |container: &Container| {
            let mut findings = Findings::default();
            check(container, entry, &mut findings);
            findings.refusals
        };
        let mut fresh = Findings::default();
        let container = ignored::remove(container, entry, &checked.settings, &refusals, &mut fresh)?;
        *findings = fresh;
        checked = check(reduced.insert(container), entry, findings);
    }
    let container = reduced.as_ref().unwrap_or(container);
    let Checked { settings, data, stored, users, follows_kafka, config } = checked;
    let mut config = config?;

    let is_unused = stored.as_ref().is_some_and(Stored::is_unused);
    if let Some(stored) = &stored {
        let mut noted = stored.set_unused(false);
        if follows_kafka || security::has_authorizer(container, &settings) {
            noted = noted.and(stored.set_follows_kafka(follows_kafka));
        }
        findings
            .require(noted.map_err(|error| format!("cannot write to {}: {error}", data.dir.display())))?;
    }
    write_file(container, server_file::path(container), &settings, findings);
    if bitnami::is_expected(container) {
        let client = bitnami::client_settings(container, &settings, &users);
        for path in bitnami::CLIENT_FILES.into_iter().filter(|path| server_file::may_replace(container, path))
        {
            write_file(container, path, &client, findings);
        }
        if let Some((image, id)) = config.image.as_mut().zip(container.variable("KAFKA_KRAFT_CLUSTER_ID")) {
            image.cluster_id = Some(id.into());
        }
    }
    config.configured_users = users;
    let ports = HealthPorts {
        controllers: listeners::controller_ports(&settings),
        is_redpanda: matches!(entry, Entry::Redpanda(_)),
    };
    let zookeeper = nodes::zookeeper(container, &settings).filter(|_| !is_in_cluster(container, &settings));
    let peers = zookeeper.map(|zookeeper| {
        let host = container.variable("HOSTNAME").unwrap_or("another host");
        let name = format!("the broker {} on {host}", config.settings.node_id);
        Peers::new(zookeeper, name, stored.filter(|_| is_unused))
    });
    Some(Start { config, ports, peers })
}

/// Stores users in the data directory that a start with `entry` would use.
///
/// `kafka-configs.sh` gives the user's `name` apart from the credentials, and always sets the password. `kafka-storage.sh` gives
/// none, and acts only until the first secured start, so that it neither resets a password nor brings back a removed user.
pub fn add_scram_users(
    container: &Container,
    entry: Entry<'_>,
    credentials: &[String],
    name: Option<&str>,
) -> Result<(), String> {
    let random = SystemRandom::open().map_err(|error| error.to_string())?;
    let users: Result<Vec<_>, _> = credentials.iter().map(|it| scram::parse(it, name, &random)).collect();
    let users = users?.concat();
    let mut findings = Findings::default();
    findings.be_strict();
    let settings = sources::read(container, entry, &mut findings);
    let data = data::choose(container, &settings, &mut findings);
    if !findings.conclude() {
        return Err(findings.refusals.join("\n"));
    }
    let stored = stored(container, &settings, &data)
        .ok_or("a cluster or a restored broker has its own users: use `ottla user add`")?;
    if name.is_none() && stored.is_secured() {
        return Ok(());
    }
    let failed = |error: &dyn Display| format!("cannot store the users in {}: {error}", data.dir.display());
    if stored.is_new && nodes::zookeeper(container, &settings).is_some() {
        stored.set_unused(true).map_err(|error| failed(&error))?;
    }
    stored.add_users(users, !users::has_admin_password(container, &settings)).map_err(|error| failed(&error))
}

fn check(container: &Container, entry: Entry<'_>, findings: &mut Findings) -> Checked {
    let is_bitnami = bitnami::is_expected(container);
    if is_bitnami || !matches!(entry, Entry::Launch) {
        findings.be_strict();
    }
    let mut settings = sources::read(container, entry, findings);
    if settings.get("broker.id").is_none() {
        settings.set_default("node.id", "1");
    }
    listeners::complete(&mut settings);
    if is_bitnami {
        bitnami::complete(container, &mut settings, findings);
    }

    let data = data::choose(container, &settings, findings);
    settings.remove_if(|name| ["log.dir", "log.dirs"].contains(&name));
    let stored = stored(container, &settings, &data);
    nodes::check_quorum(&settings, findings);
    if let Some((zookeeper, stored)) = nodes::zookeeper(container, &settings).zip(stored.as_ref()) {
        nodes::check_zookeeper(zookeeper, &settings, stored.is_unused(), findings);
    }

    security::check_plugins(&mut settings, findings);
    let users = users::take(container, entry, &mut settings, findings);
    let follows_kafka =
        security::allow_without_authorizer(container, &mut settings, &users, stored.as_ref(), findings);

    let config = server_file::load(container, &settings, &container.locate(&data.dir), findings);
    let config = findings.conclude().then_some(config).flatten();
    Checked { settings, data, stored, users, follows_kafka, config }
}

/// `None` if the data is in a cluster, or will come from a bucket.
fn stored(container: &Container, settings: &Settings, data: &Data) -> Option<Stored> {
    let is_on =
        |name| given(container, settings, name).is_some_and(|it| it.trim().eq_ignore_ascii_case("true"));
    let restores = data.is_new && (is_on("bucket.restore") || is_on("bucket.failover"));
    (!is_in_cluster(container, settings) && !restores)
        .then(|| Stored { dir: container.locate(&data.dir), is_new: data.is_new })
}

/// The broker itself needs no file.
fn write_file(container: &Container, path: &str, settings: &Settings, findings: &mut Findings) {
    if let Err(error) = server_file::write(container, path, settings) {
        findings.warn(format!(
            "cannot write {path}: {error}. Commands in the container then need the broker's address"
        ));
    }
}
