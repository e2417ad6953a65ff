//! The configuration of a temporary server. Many of them run side by side, and none may touch real data.

use super::{Config, ConfigError, Flags, Layer, Layered, Machine, Place, admin, http, mqtt, read};

/// A free port on the loopback interface.
pub(crate) const FREE_PORT: &str = "127.0.0.1:0";
/// The most brokers in one process.
const BROKERS_MAX: usize = 32;
/// The settings that name the database or the bucket of a real broker, or restore from it.
const STORAGE: [&str; 7] = [
    "cluster.database",
    "cluster.bucket",
    "bucket.url",
    "bucket.failover",
    "bucket.restore",
    "bucket.restore.at",
    "restore.from.snapshot",
];

/// The parts of a temporary server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    pub brokers: usize,
    pub has_faults: bool,
}

/// Loads the configuration of one of its brokers. Variables are not read, so that a test does not depend on its user's shell.
pub(crate) fn load(flags: &Flags, shape: Shape) -> Result<Config, ConfigError> {
    if !(1..=BROKERS_MAX).contains(&shape.brokers) {
        return Err(ConfigError::new(
            Place::Flag("--brokers"),
            format!("write a number from 1 to {BROKERS_MAX}"),
        ));
    }
    let file = flags.config.as_deref().map(|path| read(path, &Machine)).transpose()?;
    let mut layered = Layered::parse(flags, Vec::new(), file)?;
    leave_out_places(&mut layered.layers[0]);
    layered.layers.insert(0, defaults(shape)?);
    let mut config = layered.resolve(&Machine)?;
    check(&config, shape)?;
    admin::configure(&mut config)?;
    Ok(config)
}

fn defaults(shape: Shape) -> Result<Layer, ConfigError> {
    let mut values = vec![("listen", FREE_PORT), ("http.listen", FREE_PORT), ("num.network.threads", "1")];
    if shape.brokers == 1 {
        // Nobody reads the data after a power cut.
        values.push(("durability", "os"));
    } else {
        // Uploads cost nothing here, and deleted objects take memory.
        values.extend([("cluster.upload.interval.ms", "10"), ("cluster.deletion.delay.ms", "10000")]);
    }
    if shape.has_faults {
        // The requests of a fetch session do not name their topics.
        values.push(("max.incremental.fetch.session.cache.slots", "0"));
    }
    let mut layer = Layer::default();
    for (name, value) in values {
        layer.give(name, value.into(), Place::Flag("--temporary"))?;
    }
    Ok(layer)
}

/// Removes the data and the addresses from a file, which may be that of a real broker.
fn leave_out_places(file: &mut Layer) {
    let settings = file.settings.len();
    file.settings.retain(|(name, _)| {
        !STORAGE.contains(name) && !["http.listen", http::REGISTRY_LISTEN].contains(name)
    });
    if file.settings.len() < settings
        || file.data.is_some()
        || file.advertise.is_some()
        || !file.listen.is_empty()
    {
        file.notes
            .push("a temporary broker does not use the data and the addresses that the file names".into());
    }
    file.data = None;
    file.advertise = None;
    file.listen = Vec::new();
    for (_, given) in file.settings.iter_mut().filter(|(name, it)| *name == mqtt::LISTEN && it.value != "off")
    {
        given.value = FREE_PORT.into();
    }
}

fn check(config: &Config, shape: Shape) -> Result<(), ConfigError> {
    let refuse = |name, why: &str| Err(config.fault("", name, why));
    if let Some(name) = ["data"].into_iter().chain(STORAGE).find(|name| config.place(name).is_some()) {
        return refuse(
            name,
            "a temporary broker has data of its own, which it deletes; leave out one of the two",
        );
    }
    let needs_loopback = match shape {
        Shape { has_faults: true, .. } => "--faults",
        Shape { brokers: 2.., .. } => "--brokers",
        Shape { .. } => return Ok(()),
    };
    let addresses = |listeners: &[super::Listener]| Vec::from_iter(listeners.iter().map(|it| it.address));
    let all = [
        ("listen", addresses(&config.listeners)),
        (mqtt::LISTEN, addresses(&config.mqtt.listeners)),
        ("http.listen", http::addresses(config)?),
        (http::REGISTRY_LISTEN, http::registry_addresses(config)?),
    ];
    if let Some((name, _)) =
        all.iter().find(|(_, addresses)| addresses.iter().any(|it| !it.ip().is_loopback()))
    {
        refuse(name, &format!("{needs_loopback} works only on the loopback interface, such as {FREE_PORT}"))
    } else if !config.advertise.is_empty() {
        refuse("advertise", &format!("with {needs_loopback}, each broker advertises its own address"))
    } else if shape.brokers > 1 && config.listeners.iter().any(|it| it.address.port() != 0) {
        refuse("listen", "each of the brokers needs a port of its own, so write port 0")
    } else if shape.brokers > 1 && config.mqtt.listeners.iter().filter(|it| !it.optional).count() > 1 {
        refuse(mqtt::LISTEN, "a temporary cluster has only one address for MQTT")
    } else if shape.has_faults && config.listeners.iter().any(|it| it.protocol.tls) {
        refuse(
            "listen",
            "--faults must read the requests, so it does not work with TLS; SASL_PLAINTEXT works",
        )
    } else if shape.has_faults && all[2].1.is_empty() {
        refuse("http.listen", "--faults adds routes to HTTP, so that cannot be off")
    } else {
        Ok(())
    }
}
