//! Limits for new connections: how many are open, how many of them one address has, and how fast new ones come.
//!
//! If the broker as a whole gets too many connections per second, it accepts them later. A connection that exceeds
//! another limit is closed.

use std::{
    collections::HashMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use ottla_engine::{Broker, headroom};
use ottla_storage::conditions::{Case, CommandKind, catalogue::REFUSED_CONNECTIONS};
use parking_lot::Mutex;
use tokio::{task::spawn_local, time::sleep};

/// How many connections are always allowed. Otherwise nobody could raise `max.connections` again.
const CONNECTIONS_MIN: usize = 10;
/// How many are allowed on a host without free memory, so that an operator can still delete topics.
const CONNECTIONS_WITHOUT_HEADROOM: usize = 500;
/// An estimate for a new connection with its socket and its handshakes.
const CONNECTION_BYTES: usize = 32 << 10;

/// The limits for all listeners of a server.
#[derive(Clone)]
pub struct ConnectionLimits {
    broker: Arc<Broker>,
    sockets_max: usize,
    open: Arc<Mutex<Open>>,
}

/// The number of open connections.
#[derive(Debug, Default)]
struct Open {
    all: usize,
    by_address: HashMap<IpAddr, usize>,
}

/// An open connection. It counts until this is dropped.
#[derive(Debug)]
pub struct OpenConnection {
    open: Arc<Mutex<Open>>,
    ip: IpAddr,
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        let mut open = self.open.lock();
        open.all -= 1;
        if let Some(count) = open.by_address.get_mut(&self.ip) {
            *count -= 1;
            if *count == 0 {
                open.by_address.remove(&self.ip);
            }
        }
    }
}

impl ConnectionLimits {
    pub(crate) fn new(broker: Arc<Broker>, sockets_max: usize) -> Self {
        Self { broker, sockets_max: sockets_max.max(CONNECTIONS_MIN), open: Arc::default() }
    }

    /// Decides about a connection that was just accepted. Returns `None` if it is refused. This must run in a
    /// [`LocalSet`](tokio::task::LocalSet), and the next connection must only be accepted when it returns.
    pub(crate) async fn admit<T: 'static>(&self, stream: T, peer: SocketAddr) -> Option<(T, OpenConnection)> {
        // Even a sleep of zero waits for the next tick of the timer.
        let pause = self.broker.security().pace_connection();
        if !pause.is_zero() {
            sleep(pause).await;
        }
        let ip = peer.ip().to_canonical();
        let connection = match self.open(ip) {
            Ok(connection) => connection,
            Err(case) => {
                self.report(*case);
                return None;
            }
        };
        if let Err(wait) = self.broker.security().use_connection_quota(ip) {
            let why = format!("{ip} opens more connections per second than its quota allows");
            self.report(Case::of_broker(&why));
            // Most clients connect again as soon as the connection closes.
            spawn_local(async move {
                sleep(wait).await;
                drop((stream, connection));
            });
            return None;
        }
        Some((stream, connection))
    }

    /// Counts the connection of an HTTP worker, beside this many `others`. The error is a message.
    pub fn admit_http_worker(&self, ip: IpAddr, others: usize) -> Result<OpenConnection, String> {
        let opened = if others < self.broker.settings().memory.http_workers {
            self.open(ip.to_canonical())
        } else {
            Err(Case::of_broker(&format_args!(
                "the limit of {others} HTTP workers is reached (memory.budget)"
            ))
            .into())
        };
        opened.map_err(|case| {
            let why = case.detail.to_string();
            self.report(*case);
            why
        })
    }

    fn report(&self, case: Case) {
        self.broker.conditions().raise(&REFUSED_CONNECTIONS, case);
        self.broker.metrics().refused_connections.add(1);
    }

    /// Counts a connection, unless there are too many. Then it returns the reason.
    fn open(&self, ip: IpAddr) -> Result<OpenConnection, Box<Case>> {
        let settings = self.broker.settings();
        let most = (settings.max_connections as usize).max(CONNECTIONS_MIN);
        let most_of_ip = settings.max_connections_of(ip);
        let exceeded = |setting: &str, why: String| {
            let command = format!("ottla config set --broker {} {setting}=NUMBER", settings.node_id);
            Err(Case::of_broker(&format_args!("{why} ({setting})"))
                .with_command(CommandKind::Client, command)
                .into())
        };
        let admitted = headroom(self.broker.env()).try_admit(CONNECTION_BYTES);
        let mut open = self.open.lock();
        if let (Err(why), CONNECTIONS_WITHOUT_HEADROOM..) = (admitted, open.all) {
            return Err(Case::of_broker(&why).into());
        }
        if open.all >= self.sockets_max {
            let why = format!("{} connections use all files that storage leaves (ulimit -Hn)", open.all);
            return Err(Case::of_broker(&why).into());
        }
        if open.all >= most {
            return exceeded("max.connections", format!("the limit of {most} connections is reached"));
        }
        if open.by_address.get(&ip).copied().unwrap_or(0) >= most_of_ip as usize {
            return exceeded("max.connections.per.ip", format!("{ip} has {most_of_ip} connections already"));
        }
        open.all += 1;
        *open.by_address.entry(ip).or_default() += 1;
        Ok(OpenConnection { open: self.open.clone(), ip })
    }
}
