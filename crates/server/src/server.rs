//! [`Server`]: the handle of a running broker, and the thread that starts and stops it.

use std::{
    fmt, io,
    net::SocketAddr,
    sync::Arc,
    thread::{self, JoinHandle},
};

use ottla_budget::block_thread_on;
use ottla_engine::{Broker, groups::Groups};
use ottla_network::runtime::block_on;
use tokio::{
    runtime::{self, Handle},
    sync::{oneshot, watch},
};

use crate::{Description, Error, Parts, config::Config, listen::dialled, running::Running};

/// A running broker. It has its own threads, so it works with any executor, and without one.
///
/// Dropping it does the same as [`shutdown_blocking`](Self::shutdown_blocking), but loses the error.
pub struct Server {
    /// The fields before `thread` must be dropped first, because the thread waits for the last handle to the groups.
    started: Started,
    fault: watch::Receiver<Option<String>>,
    thread: ServerThread,
}

struct Started {
    broker: Arc<Broker>,
    groups: Groups,
    description: Description,
    runtime: Handle,
}

/// Dropping this stops the server, and waits for its end.
struct ServerThread {
    stop: Option<oneshot::Sender<()>>,
    ended: oneshot::Receiver<Result<(), Error>>,
    handle: Option<JoinHandle<()>>,
}

impl Server {
    /// Starts a server from a loaded configuration. Programs use [`builder`](Self::builder) instead.
    ///
    /// # Errors
    /// See [`Error`]. No thread or socket is left then.
    #[doc(hidden)]
    pub async fn start(config: Config, parts: Parts) -> Result<Self, Error> {
        let (stop, stopping) = oneshot::channel();
        let (end, ended) = oneshot::channel();
        let (report, fault) = watch::channel(None);
        let (announce, started) = oneshot::channel();
        let body = move || {
            let runtime = runtime::Builder::new_current_thread().enable_all().build().map_err(Error::System);
            drop(
                end.send(
                    runtime.and_then(|it| block_on(&it, run(config, parts, announce, stopping, report))),
                ),
            );
        };
        let handle = thread::Builder::new().name("server".into()).spawn(body).map_err(Error::System)?;
        let thread = ServerThread { stop: Some(stop), ended, handle: Some(handle) };
        // If the caller gives up, this future drops the receiver before `thread`, which would otherwise wait for the groups in it.
        match started.await {
            Ok(started) => Ok(Self { started, fault, thread }),
            Err(_) => Err(thread.stop().await.expect_err("a server that has not started has an error")),
        }
    }

    /// Like [`start`](Self::start), for code that is not asynchronous.
    ///
    /// # Errors
    /// See [`Error`].
    #[doc(hidden)]
    pub fn start_blocking(config: Config, parts: Parts) -> Result<Self, Error> {
        block_thread_on(Self::start(config, parts))
    }

    /// The address for Kafka clients on this machine. With several listeners, it is that of the first.
    pub fn address(&self) -> SocketAddr {
        dialled(self.description().kafka[0].0)
    }

    /// The same for MQTT clients, if the server has an address for them.
    pub fn mqtt_address(&self) -> Option<SocketAddr> {
        self.description().mqtt.first().map(|it| dialled(it.address))
    }

    /// The address of the console and the HTTP API. `None` if HTTP is off, or if its port is taken: that does not stop a start.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.description().http.address.map(dialled)
    }

    /// All addresses, and the configuration.
    #[doc(hidden)]
    pub fn description(&self) -> &Description {
        &self.started.description
    }

    /// The engine, with its topics and settings.
    #[doc(hidden)]
    pub fn broker(&self) -> &Arc<Broker> {
        &self.started.broker
    }

    /// The groups. A shutdown waits until all clones are dropped.
    #[doc(hidden)]
    pub fn groups(&self) -> &Groups {
        &self.started.groups
    }

    /// A runtime for calls of the engine.
    #[doc(hidden)]
    pub fn runtime(&self) -> &Handle {
        &self.started.runtime
    }

    /// Waits until the storage fails, or the cluster expels this broker. The server then stops serving by itself, and
    /// [`shutdown`](Self::shutdown) returns the reason.
    pub async fn failed(&self) {
        self.failure().await;
    }

    /// Like [`failed`](Self::failed), but the future does not borrow the server.
    pub(crate) fn failure(&self) -> impl Future<Output = ()> + use<> {
        let mut fault = self.fault.clone();
        async move { drop(fault.wait_for(Option::is_some).await) }
    }

    /// Answers pending requests, closes the connections and the storage, and ends all threads.
    ///
    /// # Errors
    /// If the storage has failed, before or during the shutdown.
    pub async fn shutdown(self) -> Result<(), Error> {
        drop(self.started);
        self.thread.stop().await
    }

    /// Like [`shutdown`](Self::shutdown), for code that is not asynchronous.
    ///
    /// # Errors
    /// If the storage has failed.
    pub fn shutdown_blocking(self) -> Result<(), Error> {
        block_thread_on(self.shutdown())
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("address", &self.address()).finish_non_exhaustive()
    }
}

impl ServerThread {
    async fn stop(mut self) -> Result<(), Error> {
        self.stop = None;
        let panicked = |_| Err(Error::System(io::Error::other("the thread of the server has panicked")));
        (&mut self.ended).await.unwrap_or_else(panicked)
    }
}

impl Drop for ServerThread {
    fn drop(&mut self) {
        self.stop = None;
        // A thread that panicked has already reported that.
        let _ = self.handle.take().map(JoinHandle::join);
    }
}

/// Starts the broker, waits until it must stop, and stops it.
async fn run(
    config: Config,
    parts: Parts,
    announce: oneshot::Sender<Started>,
    mut stopping: oneshot::Receiver<()>,
    report: watch::Sender<Option<String>>,
) -> Result<(), Error> {
    let mut running = Running::default();
    let mut fault = report.subscribe();
    // This function keeps a clone, so the channel stays open even if the storage drops its own.
    let faults =
        Arc::new(move |why: &str| report.send_modify(|first| _ = first.get_or_insert_with(|| why.into())));
    let started = tokio::select! {
        started = running.start(config, parts, faults.clone()) => started,
        _ = &mut stopping => Err(Error::System(io::ErrorKind::Interrupted.into())),
    };
    match started {
        Ok((broker, groups, description)) => {
            drop(announce.send(Started { broker, groups, description, runtime: Handle::current() }))
        }
        Err(error) => {
            let fault = fault.borrow().clone();
            running.abandon(&error, fault).await;
            return Err(error);
        }
    }
    tokio::select! {
        _ = stopping => {}
        _ = fault.wait_for(Option::is_some) => {}
    }
    // The owner may have seen the fault first, and asked for the stop because of it.
    let fault = fault.borrow().clone();
    match &fault {
        // No condition: the broker stops, and returns the reason.
        Some(fault) => tracing::error!("storage failed: {fault}"),
        None => tracing::info!("stopping"),
    }
    running.stop(fault).await
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod token_tests;
