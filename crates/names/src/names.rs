//! Asks the system's resolver, and remembers the addresses that it found last.
//!
//! The resolver waits 5 s for each silent name server, and for each search domain again. If it stalls or fails, the last addresses are
//! used, unless it has reported that the name does not exist.

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    thread,
    time::Duration,
};

use dns_lookup::{AddrInfoHints, LookupErrorKind, SockType, getaddrinfo};
use parking_lot::Mutex;
use tokio::{sync::watch, time::timeout};

/// How long the resolver may take before the last addresses are used.
const PATIENCE: Duration = Duration::from_secs(1);
/// With more names than this, all are forgotten.
const NAMES_MAX: usize = 4096;

/// Addresses with port 0. IPv6 addresses keep their scope.
type Found = Vec<SocketAddr>;
/// The outcome of the system's resolver, once it has one.
type Lookup = watch::Receiver<Option<Result<Found, Arc<io::Error>>>>;

/// An error of the kind `NotFound` means that the name does not exist.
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
    /// Replaces the system's resolver.
    resolver: Option<Resolver>,
}

#[derive(Debug, Default)]
struct Name {
    last: Found,
    /// Nothing can interrupt a lookup, so all callers share one.
    lookup: Option<Lookup>,
}

impl Names {
    /// For tests: asks this function instead of the system.
    pub fn with_resolver(resolver: fn(&str) -> io::Result<Vec<SocketAddr>>) -> Self {
        Self { resolver: Some(resolver), ..Self::default() }
    }

    /// The addresses of a host. The caller limits the time.
    ///
    /// # Errors
    /// The error of the system's resolver, if the name does not exist or has no remembered address.
    pub async fn look_up(&self, host: &str, port: u16) -> io::Result<Addresses> {
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Ok(current(vec![SocketAddr::new(ip, port)]));
        }
        let (mut lookup, last) = self.begin(host)?;
        let system = async {
            let outcome = lookup.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
            outcome.ok_or(io::ErrorKind::Interrupted)?.map_err(|error| io::Error::new(error.kind(), error))
        };
        let mut found = choose(system, last).await?;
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
        let resolver = self.resolver.unwrap_or(ask_system);
        // A runtime would wait for its own blocking threads when it ends.
        thread::Builder::new().name("ottla-lookup".into()).spawn(move || {
            let outcome = resolver(&host).map_err(Arc::new);
            if let Some(name) = shared.lock().get_mut(&host) {
                name.lookup = None;
                match &outcome {
                    Ok(found) => name.last.clone_from(found),
                    Err(error) if error.kind() == io::ErrorKind::NotFound => name.last.clear(),
                    Err(_) => {}
                }
            }
            tell.send_replace(Some(outcome));
        })?;
        name.lookup = Some(lookup.clone());
        Ok((lookup, name.last.clone()))
    }
}

/// Unlike the standard library, this tells a name that does not exist from a failure.
fn ask_system(host: &str) -> io::Result<Found> {
    let hints = AddrInfoHints { socktype: SockType::Stream.into(), ..AddrInfoHints::default() };
    let found = getaddrinfo(Some(host), None, Some(hints)).map_err(|error| match error.kind() {
        // macOS also reports these while its name servers are down.
        LookupErrorKind::NoName | LookupErrorKind::NoData if cfg!(target_os = "linux") => {
            io::Error::new(io::ErrorKind::NotFound, error)
        }
        _ => io::Error::other(error),
    })?;
    found.map(|it| it.map(|it| it.sockaddr)).collect()
}

/// Decides between the resolver's outcome and the last addresses.
async fn choose(system: impl Future<Output = io::Result<Found>>, last: Found) -> io::Result<Addresses> {
    if last.is_empty() {
        return system.await.map(current);
    }
    match timeout(PATIENCE, system).await {
        Ok(Ok(found)) => Ok(current(found)),
        Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => Err(error),
        Ok(Err(_)) | Err(_) => Ok(Addresses { all: last, are_remembered: true }),
    }
}

fn current(all: Found) -> Addresses {
    Addresses { all, are_remembered: false }
}

#[cfg(test)]
mod tests {
    use std::{
        io::ErrorKind::{NotFound, Other},
        sync::atomic::{AtomicUsize, Ordering},
    };

    use tokio::time::{Instant, sleep};

    use super::*;

    fn addresses(number: u8) -> Found {
        vec![([192, 0, 2, number], 0).into()]
    }

    #[tokio::test(start_paused = true)]
    async fn dead_name_servers_cost_a_second_if_the_name_is_known() {
        for (system_ms, from_system, last, expected, expected_ms) in [
            (900, Ok(1), Some(2), Ok(1), 900),
            (5000, Ok(1), None, Ok(1), 5000),
            (5000, Ok(1), Some(2), Ok(2), 1000),
            (10, Err(Other), Some(2), Ok(2), 10),
            (10, Err(Other), None, Err(Other), 10),
            (10, Err(NotFound), Some(2), Err(NotFound), 10),
        ] {
            let system = async {
                sleep(Duration::from_millis(system_ms)).await;
                from_system.map(addresses).map_err(io::Error::from)
            };
            let start = Instant::now();
            let chosen = choose(system, last.map(addresses).unwrap_or_default()).await;
            let expected = expected.map(|it| Addresses { all: addresses(it), are_remembered: it == 2 });
            assert_eq!(chosen.map_err(|error| error.kind()), expected);
            assert_eq!(start.elapsed().as_millis(), expected_ms);
        }
    }

    #[tokio::test]
    async fn a_name_that_does_not_exist_is_forgotten() {
        static LOOKUPS: AtomicUsize = AtomicUsize::new(0);
        let names = Names::with_resolver(|_| match LOOKUPS.fetch_add(1, Ordering::Relaxed) {
            0 => Ok(addresses(1)),
            2 => Err(NotFound.into()),
            _ => Err(Other.into()),
        });
        for expected in [Ok(false), Ok(true), Err(NotFound), Err(Other)] {
            let found = names.look_up("kafka", 0).await;
            assert_eq!(found.map(|it| it.are_remembered).map_err(|error| error.kind()), expected);
        }
    }

    #[test]
    fn the_system_finds_localhost() {
        let found = ask_system("localhost").unwrap();
        assert!(!found.is_empty() && found.iter().all(|it| it.ip().is_loopback()), "{found:?}");
    }
}
