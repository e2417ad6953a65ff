//! [`Builder`]: the configuration of a server inside a program.

use std::{fmt::Display, path::PathBuf};

use ottla_storage::Storage;

use crate::{
    Error, Parts, Server, Temporary, TemporaryBuilder, cluster,
    config::{self, Config, Flags},
};

/// Configures a [`Server`]. Its values mean the same as the flags of `ottla serve`, and errors name them by those flags.
///
/// The defaults differ from that command's, so that servers do not collide: a server listens on a free port of 127.0.0.1, has no
/// HTTP, and ignores the variables `OTTLA_SET_…`.
#[derive(Default)]
#[must_use]
pub struct Builder {
    flags: Flags,
    parts: Parts,
}

impl Builder {
    /// Keeps the data in this directory, which is created if it is missing. Only one server can use it at a time.
    pub fn data(mut self, dir: impl Into<PathBuf>) -> Self {
        self.flags.data = Some(dir.into());
        self
    }

    /// Keeps a continuous backup of the data directory in a bucket or a folder: `s3://BUCKET/PREFIX`, `gs://…`, `az://…` or
    /// `file:///FOLDER`. The setting `bucket.restore` restores an empty directory from it.
    pub fn bucket(mut self, url: impl Display) -> Self {
        self.flags.bucket = Some(url.to_string());
        self
    }

    /// Joins a cluster, instead of using a data directory. The URLs are `postgres://…` and `s3://BUCKET/PREFIX`. Credentials
    /// come from `PGPASSWORD` and the variables of AWS.
    ///
    /// With an empty `bucket`, the database also keeps the records.
    pub fn cluster(mut self, database: impl Display, bucket: impl Display) -> Self {
        (self.flags.cluster, self.flags.bucket) = (Some(database.to_string()), Some(bucket.to_string()));
        self
    }

    /// Uses this storage, instead of a data directory.
    #[doc(hidden)]
    pub fn storage(mut self, storage: Box<dyn Storage>) -> Self {
        self.parts.storage = Some(storage);
        self
    }

    /// Adds an address for Kafka clients: `HOST:PORT`, or for example `SASL_SSL://HOST:PORT`. Port 0 selects a free port.
    pub fn listen(mut self, address: impl Display) -> Self {
        self.flags.listen.push(address.to_string());
        self
    }

    /// Tells clients to connect to this address, instead of the one that they have connected to.
    pub fn advertise(mut self, address: impl Display) -> Self {
        self.flags.advertise = Some(address.to_string());
        self
    }

    /// Adds an address for MQTT clients.
    pub fn mqtt(mut self, address: impl Display) -> Self {
        self.flags.mqtt.push(address.to_string());
        self
    }

    /// Serves the console, the HTTP API and the metrics at this address.
    pub fn http(self, address: impl Display) -> Self {
        self.set("http.listen", address)
    }

    /// Sets a broker setting, such as `num.partitions` or `memory.budget`. A later value replaces an earlier one.
    pub fn set(mut self, name: &str, value: impl Display) -> Self {
        self.flags.set.retain(|earlier| earlier.split_once('=').is_none_or(|it| it.0 != name));
        self.flags.set.push(format!("{name}={value}"));
        self
    }

    /// Reads a configuration file, in TOML or a `server.properties`. The builder's other values override it.
    pub fn config_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.flags.config = Some(path.into());
        self
    }

    /// Makes the server temporary, with data of its own. It then has HTTP on a free port, and a [`storage`](Self::storage) is not used.
    pub fn temporary(self) -> TemporaryBuilder {
        self.flags.into()
    }

    /// Starts the server. It serves clients when this returns.
    ///
    /// Dropping the future stops the server. That blocks until the current step has ended, such as a recovery.
    ///
    /// # Errors
    /// See [`Error`]. No thread or socket is left then.
    pub async fn start(self) -> Result<Server, Error> {
        Server::start(self.config()?, self.parts).await
    }

    /// Like [`start`](Self::start), for code that is not asynchronous.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn start_blocking(self) -> Result<Server, Error> {
        Server::start_blocking(self.config()?, self.parts)
    }

    fn config(&self) -> Result<Config, Error> {
        let config = config::load_embedded(&self.flags)?;
        let has_storage =
            self.parts.storage.is_some() || config.has_data() || cluster::is_configured(&config)?;
        if has_storage { Ok(config) } else { Err(Error::NoStorage) }
    }
}

impl Server {
    /// Begins the configuration of a server. It needs at least a place for the [data](Builder::data).
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Starts a broker for a test, with a directory of its own and free ports. [`Builder::temporary`] has more options.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn temporary() -> Result<Temporary, Error> {
        Self::builder().temporary().start().await
    }
}
