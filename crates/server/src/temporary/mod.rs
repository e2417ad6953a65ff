//! [`Temporary`]: a broker or a whole cluster for one test.
//!
//! | module | contents |
//! |---|---|
//! | `site` | all brokers: their start, their end, and what they share |
//! | `member` | one broker, which can die and start again |
//! | `ports` | its addresses for clients, if there are faults |
//! | `mqtt` | the one address for the MQTT clients of a cluster |
//! | `faults`, `routes` | the faults as functions, and over HTTP |
//! | `directory` | the data directory, and the removal of those that killed servers have left |
//!
//! One thread runs all changes, the ports, and the storage of a cluster. So a caller needs no runtime, and may give up at any moment.

pub(crate) mod directory;
mod faults;
mod member;
mod mqtt;
mod ports;
mod routes;
mod site;
#[cfg(test)]
mod tests;

use std::{
    fmt,
    net::{SocketAddr, TcpListener},
};

use ottla_budget::block_thread_on;
use ottla_http::Front;
use ottla_network::runtime::RuntimeThread;

pub use self::faults::{FaultError, Faults};
use self::site::{Addresses, Site};
use crate::{
    Error,
    config::{
        Flags,
        temporary::{self, Shape},
    },
    http,
};

/// Configures a [`Temporary`]. [`Builder::temporary`](crate::Builder::temporary) makes one with settings.
#[must_use]
pub struct TemporaryBuilder {
    flags: Flags,
    shape: Shape,
}

/// A broker or a cluster with data of its own, on free ports. It is what `ottla serve --temporary` runs.
///
/// Dropping it stops the brokers, and deletes the data.
pub struct Temporary {
    addresses: Addresses,
    front: Option<Front>,
    faults: Faults,
    _thread: RuntimeThread,
}

impl From<Flags> for TemporaryBuilder {
    fn from(flags: Flags) -> Self {
        Self { flags, shape: Shape { brokers: 1, has_faults: false } }
    }
}

impl TemporaryBuilder {
    /// Runs a cluster of this many brokers, whose database and bucket are in memory. Their ids count from `node.id`, by default from 0.
    pub fn brokers(mut self, count: usize) -> Self {
        self.shape.brokers = count;
        self
    }

    /// Turns [`Temporary::faults`] on, and their HTTP routes.
    pub fn faults(mut self, has_faults: bool) -> Self {
        self.shape.has_faults = has_faults;
        self
    }

    /// Starts all brokers. They serve clients when this returns.
    ///
    /// # Errors
    /// See [`Error`]. No thread, socket or file is left then.
    pub async fn start(self) -> Result<Temporary, Error> {
        let config = temporary::load(&self.flags, self.shape)?;
        // No condition: these are doubts about the configuration, and no work has failed.
        config.warnings().iter().cloned().chain(config.notes()).for_each(|it| tracing::warn!("{it}"));
        let thread = RuntimeThread::start("temporary").map_err(Error::System)?;
        let site = Site::new(self.flags, self.shape, &config, thread.handle().clone())?;
        // From here on, dropping this future stops what has started.
        let mut started = Temporary {
            addresses: Addresses::default(),
            front: None,
            faults: Faults(site.clone()),
            _thread: thread,
        };
        started.addresses = site.run(site.clone().start()).await?;
        if self.shape.has_faults {
            let wanted = http::addresses(&config)?[0];
            let listener = TcpListener::bind(wanted).map_err(|error| Error::ListenHttp(wanted, error))?;
            started.addresses.http = Some(listener.local_addr().map_err(Error::System)?);
            started.front = Some(Front::start(listener, Faults(site)).map_err(Error::System)?);
        } else if let (None, [wanted, ..]) = (started.addresses.http, &http::addresses(&config)?[..]) {
            return Err(Error::ListenHttp(*wanted, std::io::ErrorKind::AddrInUse.into()));
        }
        Ok(started)
    }

    /// Like [`start`](Self::start), for code that is not asynchronous.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn start_blocking(self) -> Result<Temporary, Error> {
        block_thread_on(self.start())
    }
}

impl Temporary {
    /// The value for a client's `bootstrap.servers`: the addresses of all brokers, separated by commas.
    pub fn bootstrap(&self) -> String {
        Vec::from_iter(self.brokers().iter().map(|(_, address)| address.to_string())).join(",")
    }

    /// The id and the address of each broker. They stay the same after a restart.
    pub fn brokers(&self) -> &[(i32, SocketAddr)] {
        &self.addresses.brokers
    }

    /// The address of the console and the HTTP API, unless `http.listen` is `off`.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.addresses.http
    }

    /// The address that `registry.listen` got at the start, unless it is `off`.
    pub fn registry_address(&self) -> Option<SocketAddr> {
        self.addresses.registry
    }

    /// The address for MQTT clients, if there is one. In a cluster, it leads to the active broker.
    pub fn mqtt_address(&self) -> Option<SocketAddr> {
        self.addresses.mqtt
    }

    /// The faults. They return [`FaultError::Off`] unless the [builder](TemporaryBuilder::faults) has turned them on.
    pub fn faults(&self) -> &Faults {
        &self.faults
    }

    /// Waits until a broker stops by itself. [`shutdown`](Self::shutdown) then returns the reason.
    pub async fn failed(&self) {
        self.faults.0.failed().await;
    }

    /// Stops the brokers, and deletes the data.
    ///
    /// # Errors
    /// If the storage of a broker has failed.
    pub async fn shutdown(mut self) -> Result<(), Error> {
        self.stop().await
    }

    async fn stop(&mut self) -> Result<(), Error> {
        self.front = None;
        let site = &self.faults.0;
        site.run(site.clone().stop()).await
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        let _ = block_thread_on(self.stop());
    }
}

impl fmt::Debug for Temporary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Temporary").field("bootstrap", &self.bootstrap()).finish_non_exhaustive()
    }
}
