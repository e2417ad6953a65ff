//! Finds the name under which another Docker container reaches this one. Unlike the IP address, it survives a restart.
//!
//! Docker's name server calls an address `CONTAINER.NETWORK`. If it knows a peer in our network, that peer can resolve
//! `CONTAINER`. The full name would be unsafe: while this container is down, `kafka.net` is looked up on the internet.
//! A host name or an alias would be too, because several containers can share it.
//!
//! The system's resolver cannot do this job: it reads `/etc/hosts` first, where Docker gives a container its short-lived id.

use std::{
    collections::HashMap,
    fs, io,
    net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};

use ottla_names::{address_of, name_of};
use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout},
};

const DOCKER_NAME_SERVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
/// How long a new connection waits. Docker answers for containers itself, but passes other peers on to a server that may be dead.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(1);
/// Each lookup takes a file descriptor.
const LOOKUPS_MAX: usize = 8;
/// How long a result counts. A container can be renamed.
const RESULT_LIFETIME: Duration = Duration::from_secs(30);
const RESULTS_MAX: usize = 1024;

/// Looks up the name of this container for its peers.
#[derive(Debug)]
pub struct ContainerName {
    server: SocketAddr,
    /// The addresses of the listeners.
    bound: Vec<SocketAddr>,
    patience: Duration,
    lookups: Semaphore,
    /// By local address and peer.
    results: Mutex<HashMap<(SocketAddr, IpAddr), LookedUp>>,
}

#[derive(Clone, Debug)]
struct LookedUp {
    name: Option<Arc<str>>,
    at: Instant,
}

impl ContainerName {
    /// `None` unless Docker resolves names for this process. It does not on the default bridge, or in the host's network.
    pub fn in_docker(bound: Vec<SocketAddr>) -> Option<Self> {
        let settings = fs::read_to_string("/etc/resolv.conf").ok()?;
        let mut servers = settings.lines().filter_map(|line| line.strip_prefix("nameserver"));
        servers
            .any(|it| it.trim().parse() == Ok(DOCKER_NAME_SERVER))
            .then(|| Self::new((DOCKER_NAME_SERVER, 53).into(), bound, LOOKUP_TIME_MAX))
    }

    /// The name that leads this peer to the listener at `local`, if there is one.
    pub async fn for_peer(&self, local: SocketAddr, peer: IpAddr) -> Option<Arc<str>> {
        let earlier = self.results.lock().get(&(local, peer)).cloned();
        if let Some(fresh) = earlier.as_ref().filter(|it| it.at.elapsed() < RESULT_LIFETIME) {
            return fresh.name.clone();
        }
        let name = match timeout(self.patience, self.look_up(local, peer.to_canonical())).await {
            Ok(Ok(name)) => name,
            Ok(Err(_)) | Err(_) => earlier.and_then(|it| it.name),
        };
        let mut results = self.results.lock();
        if results.len() >= RESULTS_MAX {
            results.clear();
        }
        results.insert((local, peer), LookedUp { name: name.clone(), at: Instant::now() });
        name
    }

    fn new(server: SocketAddr, bound: Vec<SocketAddr>, patience: Duration) -> Self {
        Self { server, bound, patience, lookups: Semaphore::new(LOOKUPS_MAX), results: Mutex::default() }
    }

    async fn look_up(&self, local: SocketAddr, peer: IpAddr) -> io::Result<Option<Arc<str>>> {
        let _turn = self.lookups.acquire().await;
        let Some(own) = name_of(self.server, local.ip().to_canonical()).await? else { return Ok(None) };
        let Some(other) = name_of(self.server, peer).await? else { return Ok(None) };
        // The names of both containers and networks may contain dots.
        for (container, network) in own.match_indices('.').map(|(at, _)| own.split_at(at)) {
            if other.ends_with(network)
                && let Some(address) = address_of(self.server, container, peer.is_ipv6()).await?
                && self.reaches(address, local)
            {
                return Ok(Some(container.into()));
            }
        }
        Ok(None)
    }

    /// Whether an address leads to the listener at `local`. With several networks, a name has the address in any one of them.
    fn reaches(&self, address: IpAddr, local: SocketAddr) -> bool {
        let is_on_all_interfaces = !self.bound.contains(&local);
        address == local.ip().to_canonical()
            || (is_on_all_interfaces && UdpSocket::bind((address, 0)).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use simple_dns::{
        CLASS, Name, Packet, ResourceRecord,
        rdata::{PTR, RData},
    };
    use tokio::net::UdpSocket;

    use super::*;

    const OWN: &str = "192.0.2.2";
    const PEER: &str = "192.0.2.3";

    fn listener(ip: &str) -> SocketAddr {
        SocketAddr::new(ip.parse().unwrap(), 9092)
    }

    /// Answers from pairs of an address and its name, or of a name and its address.
    fn answer(query: &[u8], records: &[(&str, &str)]) -> Vec<u8> {
        let mut reply = Packet::parse(query).unwrap().into_reply();
        let asked = reply.questions[0].qname.clone();
        let key = match asked.to_string().strip_suffix(".in-addr.arpa") {
            Some(reversed) => Vec::from_iter(reversed.rsplit('.')).join("."),
            None => asked.to_string(),
        };
        if let Some((_, value)) = records.iter().find(|it| it.0 == key) {
            let name = RData::PTR(PTR(Name::new_unchecked(value)));
            let data = value.parse().map_or(name, |it: Ipv4Addr| RData::A(it.into()));
            reply.answers.push(ResourceRecord::new(asked, CLASS::IN, 0, data));
        }
        reply.build_bytes_vec().unwrap()
    }

    async fn look_up(bound: &str, records: &[(&str, &str)]) -> Option<Arc<str>> {
        let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let name =
            ContainerName::new(server.local_addr().unwrap(), vec![listener(bound)], Duration::from_secs(60));
        let mut lookup = Box::pin(name.for_peer(listener(OWN), PEER.parse().unwrap()));
        let mut query = [0; 512];
        loop {
            let (length, from) = tokio::select! {
                found = &mut lookup => return found,
                received = server.recv_from(&mut query) => received.unwrap(),
            };
            server.send_to(&answer(&query[..length], records), from).await.unwrap();
        }
    }

    #[tokio::test]
    async fn only_a_container_of_the_same_network_gets_a_name_and_it_leads_here() {
        for (bound, own, peer, forward, expected) in [
            ("0.0.0.0", "kafka.shop", "app.shop", ("kafka", OWN), Some("kafka")),
            ("0.0.0.0", "kafka.eu.shop", "app.eu.shop", ("kafka.eu", OWN), Some("kafka.eu")),
            ("0.0.0.0", "kafka.shop", "laptop.workshop", ("kafka", OWN), None),
            ("0.0.0.0", "kafka.shop", "app.shop", ("other", OWN), None),
            ("0.0.0.0", "kafka.shop", "app.shop", ("kafka", "127.0.0.1"), Some("kafka")),
            (OWN, "kafka.shop", "app.shop", ("kafka", "127.0.0.1"), None),
        ] {
            let found = look_up(bound, &[(OWN, own), (PEER, peer), forward]).await;
            assert_eq!(found.as_deref(), expected, "{bound} {own} {peer} {forward:?}");
        }
        assert_eq!(look_up(OWN, &[(OWN, "kafka.shop"), ("kafka", OWN)]).await, None);
    }

    #[tokio::test]
    async fn a_silent_name_server_leaves_the_earlier_result() {
        let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let name = ContainerName::new(silent.local_addr().unwrap(), Vec::new(), Duration::from_millis(10));
        let local = listener(OWN);
        let peer = PEER.parse().unwrap();
        assert_eq!(name.for_peer(local, peer).await, None);
        let expired = LookedUp { name: Some("kafka".into()), at: Instant::now() - RESULT_LIFETIME };
        name.results.lock().insert((local, peer), expired);
        assert_eq!(name.for_peer(local, peer).await.as_deref(), Some("kafka"));
    }
}
