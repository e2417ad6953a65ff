//! Chooses between the system's resolver, the name servers, and the addresses that were found last.
//!
//! The system's resolver comes first, because only it knows all sources of names. But it waits 5 s for each silent server, and for
//! each search domain again. So if it stalls, [the servers are asked directly](super::name_servers). If they do not answer in time,
//! the last addresses are used, unless a server has denied the name.

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, SocketAddr, ToSocketAddrs},
    pin::pin,
    sync::Arc,
    thread,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::name_servers::{self, Verdict};

/// How long the system's resolver may take alone. The name servers then get as long, before the last addresses are used.
const PATIENCE: Duration = Duration::from_millis(500);
/// With more names than this, all are forgotten.
const NAMES_MAX: usize = 4096;

/// Addresses with port 0. IPv6 addresses keep their scope.
type Found = Vec<SocketAddr>;
/// The outcome of the system's resolver, once it has one.
type Lookup = watch::Receiver<Option<Result<Found, Arc<io::Error>>>>;

type Resolver = fn(&str) -> io::Result<Found>;

/// The outcome of a lookup.
#[derive(Debug, PartialEq)]
pub struct Addresses {
    /// All addresses of the host.
    pub all: Vec<SocketAddr>,
    /// Whether they come from an earlier lookup. They may belong to another host by now, so the caller must check who answers.
    pub are_remembered: bool,
}

/// Looks host names up, and remembers their addresses.
#[derive(Debug, Default)]
pub struct Names {
    known: Arc<Mutex<HashMap<String, Name>>>,
    /// Replaces the system's resolver. No name server is asked then.
    resolver: Option<Resolver>,
}

#[derive(Debug, Default)]
struct Name {
    last: Found,
    /// Nothing can interrupt a lookup, so all callers share one.
    lookup: Option<Lookup>,
}

impl Names {
    /// For tests: asks this function instead of the system and its name servers.
    pub fn with_resolver(resolver: fn(&str) -> io::Result<Vec<SocketAddr>>) -> Self {
        Self { resolver: Some(resolver), ..Self::default() }
    }

    /// The addresses of a host. The caller limits the time.
    ///
    /// # Errors
    /// The error of the system's resolver, if no other source has an address.
    pub async fn look_up(&self, host: &str, port: u16) -> io::Result<Addresses> {
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Ok(current(vec![SocketAddr::new(ip, port)]));
        }
        let (mut lookup, last) = self.begin(host)?;
        let system = async {
            let outcome = lookup.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
            outcome.ok_or(io::ErrorKind::Interrupted)?.map_err(|error| io::Error::new(error.kind(), error))
        };
        let servers = async {
            let verdict = if self.resolver.is_some() { Verdict::Down } else { name_servers::ask(host).await };
            if let Some(name) = self.known.lock().get_mut(host) {
                match &verdict {
                    Verdict::Found(ips) => name.last = without_port(ips),
                    Verdict::NotFound => name.last.clear(),
                    Verdict::Down => {}
                }
            }
            verdict
        };
        let mut found = choose(system, servers, last).await?;
        found.all.iter_mut().for_each(|address| address.set_port(port));
        Ok(found)
    }

    /// Looks a host up in the background, so that its addresses are known when the name servers are down.
    pub fn refresh(&self, host: &str) {
        // The next lookup reports the error.
        let _ = self.begin(host);
    }

    /// Drops the remembered addresses of a host. The next lookup waits for an answer.
    pub fn forget(&self, host: &str) {
        if let Some(name) = self.known.lock().get_mut(host) {
            name.last.clear();
        }
    }

    /// Starts the system's resolver, unless it runs. Returns the last addresses too.
    fn begin(&self, host: &str) -> io::Result<(Lookup, Found)> {
        let mut names = self.known.lock();
        if names.len() > NAMES_MAX {
            names.clear();
        }
        let name = names.entry(host.into()).or_default();
        if let Some(lookup) = &name.lookup {
            return Ok((lookup.clone(), name.last.clone()));
        }
        let (tell, lookup) = watch::channel(None);
        let shared = self.known.clone();
        let host = host.to_owned();
        let resolver = self.resolver.unwrap_or(|host| (host, 0).to_socket_addrs().map(Vec::from_iter));
        // A runtime would wait for its own blocking threads when it ends.
        thread::Builder::new().name("ottla-lookup".into()).spawn(move || {
            let outcome = resolver(&host).map_err(Arc::new);
            if let Some(name) = shared.lock().get_mut(&host) {
                name.lookup = None;
                if let Ok(found) = &outcome {
                    name.last.clone_from(found);
                }
            }
            tell.send_replace(Some(outcome));
        })?;
        name.lookup = Some(lookup.clone());
        Ok((lookup, name.last.clone()))
    }
}

/// Decides between the three sources of addresses. `servers` starts only if `system` is slow, or fails for a known name.
async fn choose(
    system: impl Future<Output = io::Result<Found>>,
    servers: impl Future<Output = Verdict>,
    last: Found,
) -> io::Result<Addresses> {
    let mut system = pin!(system);
    let error = match timeout(PATIENCE, &mut system).await {
        Ok(Err(error)) if !last.is_empty() => Some(error),
        Ok(outcome) => return outcome.map(current),
        Err(_) => None,
    };
    let substitute = async {
        let verdict = tokio::select! {
            verdict = servers => verdict,
            () = sleep(PATIENCE), if !last.is_empty() => Verdict::Down,
        };
        match verdict {
            Verdict::Found(ips) => Some(current(without_port(&ips))),
            Verdict::Down if !last.is_empty() => Some(Addresses { all: last.clone(), are_remembered: true }),
            Verdict::Down | Verdict::NotFound => None,
        }
    };
    let mut substitute = pin!(substitute);
    if let Some(error) = error {
        return substitute.await.ok_or(error);
    }
    let outcome = tokio::select! {
        biased;
        outcome = &mut system => outcome,
        found = &mut substitute => return match found {
            Some(found) => Ok(found),
            None => system.await.map(current),
        },
    };
    match outcome {
        Err(error) if !last.is_empty() => substitute.await.ok_or(error),
        outcome => outcome.map(current),
    }
}

fn current(all: Found) -> Addresses {
    Addresses { all, are_remembered: false }
}

fn without_port(ips: &[IpAddr]) -> Found {
    ips.iter().map(|ip| SocketAddr::new(*ip, 0)).collect()
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn dead_name_servers_cost_a_second_and_a_denied_name_has_no_address() {
        let ip = |number| IpAddr::from([192, 0, 2, number]);
        let system = Some(1);
        let servers = Some(2);
        let last = Some(3);
        let found = || Verdict::Found(vec![ip(2)]);
        for (system_ms, from_system, servers_ms, verdict, known, expected) in [
            (400, system, 0, found(), last, (system, 400)),
            (5000, system, 10, found(), None, (servers, 510)),
            (5000, system, 10, Verdict::NotFound, last, (system, 5000)),
            (5000, system, 3000, Verdict::Down, None, (system, 5000)),
            (20_000, None, 3000, Verdict::Down, last, (last, 1000)),
            (700, None, 3000, Verdict::Down, last, (last, 1000)),
            (0, None, 10, Verdict::Down, last, (last, 10)),
            (0, None, 10, Verdict::NotFound, last, (None, 10)),
            (0, None, 10, found(), None, (None, 0)),
        ] {
            let addresses = |number: Option<u8>| without_port(number.map(ip).as_slice());
            let system = async {
                sleep(Duration::from_millis(system_ms)).await;
                from_system.map(|it| addresses(Some(it))).ok_or(io::ErrorKind::NotFound.into())
            };
            let servers = async {
                sleep(Duration::from_millis(servers_ms)).await;
                verdict
            };
            let start = Instant::now();
            let chosen = choose(system, servers, addresses(known)).await.ok();
            assert_eq!(chosen.as_ref().is_some_and(|it| it.are_remembered), expected.0 == last);
            let chosen = chosen.map(|it| it.all).unwrap_or_default();
            assert_eq!((chosen, start.elapsed().as_millis()), (addresses(expected.0), expected.1));
        }
    }
}
