//! The roles in which the program starts itself. Brokers and proxies run as separate processes, so that their
//! memory is not measured.

use std::{
    io::{self, BufRead, Write},
    net::SocketAddr,
    path::{Path, PathBuf},
};

use clap::Subcommand;
use ottla_testing::{Cluster, Direction, Proxy};

use crate::{
    error::{Doing, Result},
    load::{PARTITIONS, TOPIC},
};

/// The reply of a process after it has executed a command.
pub const DONE: &str = "done";

/// The role of a child process.
#[derive(Clone, Debug, Subcommand)]
#[command(hide = true)]
pub enum Role {
    /// An Ottla broker, with the same flags as `ottla serve`.
    Serve {
        #[arg(long)]
        data: PathBuf,
        #[arg(long)]
        advertise: SocketAddr,
        #[arg(long)]
        listen: SocketAddr,
    },
    /// A fake cluster, with one node for each of these advertised addresses.
    Cluster {
        /// The advertised addresses.
        advertise: Vec<SocketAddr>,
    },
    /// This many proxies, each with a limit for the bytes per second and connection to the server.
    Proxies { count: usize, bytes_per_second: u64 },
}

impl Role {
    /// Plays the role until standard input ends.
    ///
    /// # Errors
    /// A command is unknown.
    pub fn play(self) -> Result<()> {
        match self {
            Self::Serve { data, advertise, listen } => serve(&data, advertise, listen),
            Self::Cluster { advertise } => cluster(&advertise),
            Self::Proxies { count, bytes_per_second } => proxies(count, bytes_per_second),
        }
    }
}

#[cfg(not(feature = "broker"))]
fn serve(_: &Path, _: SocketAddr, _: SocketAddr) -> Result<()> {
    Err("this build has no broker: use --ottla PATH or --brokers cluster".into())
}

#[cfg(feature = "broker")]
fn serve(data: &Path, advertise: SocketAddr, listen: SocketAddr) -> Result<()> {
    use ottla_testing_internal::{Setup, TestBroker};

    if listen.port() != 0 {
        return Err("the built-in broker chooses a free port: use --listen 127.0.0.1:0".into());
    }
    let (host, port) = (advertise.ip().to_string(), advertise.port());
    let setup = Setup { advertise: Some((&host, port)), ..Setup::default() };
    let broker = TestBroker::in_directory_with(data, &setup);
    obey([broker.address()], |_, _| false)
}

fn cluster(advertise: &[SocketAddr]) -> Result<()> {
    let nodes = u16::try_from(advertise.len()).doing("nodes")?;
    let cluster = Cluster::builder().nodes(nodes).topic(TOPIC, PARTITIONS).start();
    for (node, address) in (1..).zip(advertise) {
        cluster.advertise(node, *address);
    }
    let addresses = (1..=i32::from(nodes)).map(|node| cluster.address(node));
    obey(addresses, |command, node| {
        let Ok(node) = node.parse() else { return false };
        match command {
            "kill" => cluster.kill(node),
            "revive" => cluster.revive(node),
            _ => return false,
        }
        true
    })
}

fn proxies(count: usize, bytes_per_second: u64) -> Result<()> {
    // The proxies have no server until they are told its address.
    let nobody = SocketAddr::from(([127, 0, 0, 1], 1));
    let proxies: Vec<Proxy> = (0..count).map(|_| Proxy::to(nobody)).collect();
    for proxy in &proxies {
        proxy.limit(Direction::ToServer, Some(bytes_per_second));
    }
    obey(proxies.iter().map(Proxy::address), |command, rest| {
        let (number, rest) = rest.split_once(' ').unwrap_or((rest, ""));
        let proxy = number.parse().ok().and_then(|number: usize| proxies.get(number));
        let Some(proxy) = proxy else { return false };
        match command {
            "refuse" => {
                proxy.refuse();
                proxy.cut();
            }
            "accept" => proxy.accept(),
            "swallow" => proxy.swallow(true),
            "pass" => proxy.swallow(false),
            "server" => match rest.parse() {
                Ok(server) => proxy.set_server(server),
                Err(_) => return false,
            },
            _ => return false,
        }
        true
    })
}

/// Prints the addresses as `ottla serve` does, and then executes one command per line until standard input ends.
fn obey(
    addresses: impl IntoIterator<Item = SocketAddr>,
    mut act: impl FnMut(&str, &str) -> bool,
) -> Result<()> {
    addresses.into_iter().try_for_each(|address| say(&format!("listening on {address}")))?;
    for line in io::stdin().lock().lines() {
        let line = line.doing("standard input")?;
        let (command, rest) = line.split_once(' ').unwrap_or((&line, ""));
        say(if act(command, rest) { DONE } else { "unknown command" })?;
    }
    Ok(())
}

fn say(line: &str) -> Result<()> {
    let mut out = io::stdout().lock();
    writeln!(out, "{line}").and_then(|()| out.flush()).doing("standard output")
}
