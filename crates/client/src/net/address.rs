//! The address of a broker, and connecting to it.

use std::{fmt, io, net::SocketAddr, str::FromStr, time::Duration};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use ottla_names::Names;
use tokio::{
    net::TcpStream,
    time::{Instant, sleep_until, timeout_at},
};

use super::stream::Stream;
use crate::error::{Error, ErrorKind};

/// After this time without a TCP connection, the next IP address is tried as well (RFC 8305).
const CONNECT_ALONE: Duration = Duration::from_millis(250);
/// The same after TCP has connected. The kernel of a frozen broker still accepts connections.
const GREET_ALONE: Duration = Duration::from_secs(1);

/// The first exchange on a new stream, which shows that the broker works. It may run on several streams at once.
pub(super) type Greeting<'a, T> = dyn Fn(Stream) -> BoxFuture<'a, Result<T, Error>> + Sync + 'a;

/// A successful greeting.
pub(super) struct Greeted<T> {
    pub(super) outcome: T,
    /// Whether the IP address came from an earlier lookup.
    pub(super) is_remembered: bool,
}

/// A host and a port.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Address {
    pub(super) host: String,
    pub(super) port: u16,
}

impl Address {
    pub(crate) fn new(host: impl Into<String>, port: u16) -> Self {
        Self { host: host.into(), port }
    }

    /// Tries all IP addresses of the host (KIP-602), and returns the first successful greeting. The caller limits its time.
    ///
    /// # Errors
    /// `Retriable`: the name cannot be resolved, or no address accepted a connection in time. Or the error of a greeting.
    pub(super) async fn connect<T>(
        &self,
        names: &Names,
        within: Duration,
        greet: &Greeting<'_, T>,
    ) -> Result<Greeted<T>, Error> {
        let until = Instant::now() + within;
        let failed = |source: io::Error| {
            Error::because(ErrorKind::Retriable, format!("cannot connect to {self}"), source)
        };
        let late = |_| failed(io::ErrorKind::TimedOut.into());
        let found = timeout_at(until, names.look_up(&self.host, self.port)).await;
        let dial = |address| async move {
            let stream =
                timeout_at(until, TcpStream::connect(address)).await.map_err(late)?.map_err(failed)?;
            // Each request is written as a whole, so delaying small packets has no benefit.
            stream.set_nodelay(true).map_err(failed)?;
            Ok(Stream::Tcp(stream))
        };
        let found = found.map_err(late)?.map_err(failed)?;
        let first = first_of(alternating(found.all), &|address| dial(address).boxed(), greet).await;
        let first = first.map(|outcome| Greeted { outcome, is_remembered: found.are_remembered });
        first.map_err(|error| error.unwrap_or_else(|| failed(io::ErrorKind::NotFound.into())))
    }
}

/// Lets IPv4 and IPv6 take turns, because a network often drops all packets of one version.
fn alternating(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let begins_with_v6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let (first, second) = addresses.into_iter().partition(|it| it.is_ipv6() == begins_with_v6);
    in_turn(first, second)
}

/// Alternates between the two lists, until both are used up.
pub(crate) fn in_turn<T>(first: Vec<T>, second: Vec<T>) -> Vec<T> {
    let mut first = first.into_iter();
    let mut second = second.into_iter();
    let mut all = Vec::with_capacity(first.len() + second.len());
    while first.len() + second.len() > 0 {
        all.extend(first.next());
        all.extend(second.next());
    }
    all
}

/// Starts an attempt at each address in turn, and keeps the earlier ones running. The error is `None` without addresses.
async fn first_of<'a, 'b, S, T>(
    addresses: Vec<SocketAddr>,
    dial: &(dyn Fn(SocketAddr) -> BoxFuture<'a, Result<S, Error>> + Sync + '_),
    greet: &(dyn Fn(S) -> BoxFuture<'b, Result<T, Error>> + Sync + '_),
) -> Result<T, Option<Error>> {
    let mut dialing = FuturesUnordered::new();
    let mut greeting = FuturesUnordered::<BoxFuture<'b, Result<T, Error>>>::new();
    let mut addresses = addresses.into_iter();
    let mut next_at = None;
    let mut dial_error = None;
    let mut greeting_error = None;
    loop {
        if next_at.is_none() {
            dialing.extend(addresses.next().map(dial));
        }
        let due = *next_at.get_or_insert_with(|| Instant::now() + CONNECT_ALONE);
        next_at = tokio::select! {
            biased;
            Some(greeted) = greeting.next() => match greeted {
                Err(error) if error.kind() == ErrorKind::Retriable => {
                    greeting_error = Some(error);
                    None
                }
                outcome => return outcome.map_err(Some),
            },
            Some(dialed) = dialing.next() => match dialed {
                Ok(stream) => {
                    greeting.push(greet(stream));
                    Some(Instant::now() + GREET_ALONE)
                }
                Err(error) => {
                    dial_error = Some(error);
                    next_at.filter(|_| !greeting.is_empty())
                }
            },
            () = sleep_until(due), if addresses.len() > 0 => None,
            else => return Err(greeting_error.or(dial_error)),
        };
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

impl FromStr for Address {
    type Err = Error;

    /// Parses `host:port`, `[::1]:port`, or `PLAINTEXT://host:port` as in Java.
    fn from_str(text: &str) -> Result<Self, Error> {
        let wrong = || {
            let what =
                format!("{text:?} is not a valid broker address; give host:port, such as kafka-1:9092");
            Error::new(ErrorKind::Config, what)
        };
        let bare = text.trim();
        let bare = bare.strip_prefix("PLAINTEXT://").unwrap_or(bare);
        let (host, port) = bare.rsplit_once(':').ok_or_else(wrong)?;
        let port = port.parse().ok().filter(|port| *port != 0).ok_or_else(wrong)?;
        let in_brackets = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let host = match in_brackets {
            Some(host) => host,
            None if host.contains(':') => return Err(wrong()),
            None => host,
        };
        if host.is_empty() || host.contains(['/', ' ', '[', ']']) {
            return Err(wrong());
        }
        Ok(Self::new(host, port))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is an address: silent, refusing, frozen, closing, slow (`l`) or working. Returns the winner, and the time.
    async fn race(kinds: &str) -> (Option<char>, u128) {
        let addresses = kinds.bytes().map(|kind| ([127, 0, 0, 1], kind.into()).into()).collect();
        let step = |kind: char, silent: char, failing: char| async move {
            let delay_s = if kind == silent { 10 } else { 3 * u64::from(kind == 'l') };
            tokio::time::sleep(Duration::from_secs(delay_s)).await;
            if [silent, failing].contains(&kind) {
                Err(Error::new(ErrorKind::Retriable, ""))
            } else {
                Ok(kind)
            }
        };
        let dial = |address: SocketAddr| step(char::from(address.port() as u8), 's', 'r').boxed();
        let start = Instant::now();
        let winner = first_of(addresses, &dial, &|kind| step(kind, 'f', 'c').boxed()).await;
        (winner.ok(), start.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_address_costs_at_most_a_second_and_a_slow_one_keeps_its_chance() {
        for (kinds, expected) in [
            ("sw", (Some('w'), 250)),
            ("sssw", (Some('w'), 750)),
            ("rcw", (Some('w'), 0)),
            ("fw", (Some('w'), 1000)),
            ("lsr", (Some('l'), 6000)),
            ("sr", (None, 10_000)),
            ("", (None, 0)),
        ] {
            assert_eq!(race(kinds).await, expected, "{kinds}");
        }
    }

    #[test]
    fn ip_versions_take_turns() {
        let [a, b, c] = ["[::1]:1", "[::2]:1", "127.0.0.1:1"].map(|it| it.parse().unwrap());
        assert_eq!(alternating(vec![a, b, c]), [a, c, b]);
    }

    #[test]
    fn addresses_are_parsed_in_all_usual_forms() {
        for (text, shown) in [
            ("kafka-1:9092", "kafka-1:9092"),
            (" 10.0.0.1:1 ", "10.0.0.1:1"),
            ("[::1]:9092", "[::1]:9092"),
            ("PLAINTEXT://broker:29092", "broker:29092"),
        ] {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), shown);
        }
        for wrong in [
            "",
            "kafka",
            "kafka:",
            ":9092",
            "kafka:0",
            "kafka:65536",
            "::1:9092",
            "SSL://kafka:9093",
            "a b:1",
        ] {
            let error = wrong.parse::<Address>().unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Config);
            assert!(error.to_string().contains(&format!("{wrong:?}")), "{error}");
        }
    }
}
