//! The configuration of a gateway, and the tasks that accept its clients.

use std::{fmt, io, path::PathBuf, sync::Arc, time::Duration};

use ottla_client::link::Links;
use tokio::{
    net::TcpListener,
    time::{sleep, timeout},
};

use crate::{
    cluster::{Cluster, first_answer},
    error::Error,
    memory::Memory,
    notices::Notices,
    session,
    shared::{LoginRule, Shared, TlsSource},
    translation::Translator,
};

/// The pause after the system has refused a connection, usually for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The configuration of a gateway.
pub struct Config {
    /// The bootstrap port, and then the ports for brokers.
    pub listeners: Vec<std::net::TcpListener>,
    /// The host and the bootstrap port as clients reach them. The other ports follow it. By default, clients are told
    /// the address that they connected to.
    pub advertise: Option<(String, u16)>,
    /// TLS for clients.
    pub tls: Option<TlsSource>,
    /// The gateway ends any other login before the client sends its password.
    pub takes_login_from: LoginRule,
    /// Some brokers of the cluster, as `host:port`.
    pub seeds: Vec<String>,
    /// TLS and credentials for the cluster. Every client acts with these credentials.
    pub links: Links,
    /// The file that keeps the port of each broker.
    pub state: Option<PathBuf>,
    /// The memory budget.
    pub memory_bytes: usize,
    /// How long a slow peer may hold memory that others wait for.
    pub patience: Duration,
}

/// A gateway that does not serve yet. It displays as a summary for the operator.
pub struct Gateway {
    listeners: Vec<TcpListener>,
    shared: Arc<Shared>,
}

impl Gateway {
    /// Prepares a gateway. Call it in a runtime with one thread: the memory budget relies on that.
    ///
    /// # Errors
    /// The file of ports or a listener is unusable, or there are fewer than two listeners.
    pub fn new(config: Config) -> io::Result<Self> {
        let Config { advertise, tls, takes_login_from, seeds, links, state, .. } = config;
        let mut listeners = Vec::new();
        let mut addresses = Vec::new();
        for listener in config.listeners {
            listener.set_nonblocking(true)?;
            addresses.push(listener.local_addr()?);
            listeners.push(TcpListener::from_std(listener)?);
        }
        if listeners.len() < 2 {
            return Err(io::Error::other("a gateway needs a bootstrap port and a port for each broker"));
        }
        let cluster = Cluster::new(links, seeds, listeners.len() - 1, state)?;
        let notices = Arc::new(Notices::default());
        let memory = Memory::new(config.memory_bytes, config.patience, &notices);
        let translator = Translator::new(memory.translations.clone());
        Ok(Self {
            listeners,
            shared: Arc::new(Shared {
                addresses,
                advertise,
                tls,
                takes_login_from,
                cluster,
                memory,
                translator,
                notices,
            }),
        })
    }

    /// Tries the seeds until one answers. A cluster that is down causes only warnings, because it may start later.
    ///
    /// # Errors
    /// An address, the TLS settings or the credentials are wrong.
    pub async fn check_cluster(&self) -> Result<(), ottla_client::Error> {
        let Cluster { links, seeds, .. } = &self.shared.cluster;
        let attempts = Vec::from_iter(seeds.iter().map(|seed| links.check(seed)));
        let warn = |error: ottla_client::Error| {
            tracing::warn!("{error}; the gateway tries again when a client connects")
        };
        first_answer(attempts, warn).await.map(drop)
    }

    /// Serves clients until the runtime ends.
    pub fn spawn(self) {
        for (port, listener) in self.listeners.into_iter().enumerate() {
            tokio::spawn(accept(self.shared.clone(), port, listener));
        }
    }
}

impl fmt::Display for Gateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shared { addresses, tls, cluster: Cluster { links, seeds, .. }, memory, .. } = &*self.shared;
        let with_tls = |has_tls| if has_tls { " with TLS" } else { "" };
        let login = match (links.logs_in, links.has_certificate) {
            (true, _) => "every client acts as the gateway's user",
            (false, true) => "every client acts with the gateway's certificate",
            (false, false) => "passed on to the cluster",
        };
        writeln!(f, "  listening on  {}{}", addresses[0], with_tls(tls.is_some()))?;
        let ports = Vec::from_iter(addresses[1..].iter().map(|it| usize::from(it.port())));
        match ports[..] {
            [first, .., last] if last + 1 == first + ports.len() => {
                writeln!(f, "  broker ports  {first} to {last}")?
            }
            _ => writeln!(f, "  broker ports  {ports:?}")?,
        }
        writeln!(f, "  cluster       {}{}", seeds.join(","), with_tls(links.encrypts))?;
        writeln!(f, "  logins        {login}")?;
        writeln!(f, "  share groups  not supported; their members must connect to the cluster")?;
        write!(
            f,
            "  connections   at most {}",
            memory.connections.budget.total() / self.shared.connection_bytes()
        )
    }
}

async fn accept(shared: Arc<Shared>, port: usize, listener: TcpListener) {
    let pool = &shared.memory.connections;
    loop {
        let (socket, client) = match listener.accept().await {
            Ok((socket, client)) => (socket, client.ip().to_canonical()),
            Err(error) => {
                shared.notices.warn(None, &Error::Accept(error));
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        // Within this time, silent and stalled connections give up their memory.
        let Ok(Ok(mut memory)) = timeout(2 * pool.patience, pool.reserve(shared.connection_bytes())).await
        else {
            shared.notices.warn(Some(client), &Error::Full);
            continue;
        };
        memory.hand_over();
        let shared = shared.clone();
        tokio::spawn(async move {
            if let Err(error) = session::serve(&shared, port, socket, client).await {
                shared.notices.warn(Some(client), &error);
            }
            drop(memory);
        });
    }
}
