//! Asks all name servers of `/etc/resolv.conf` at once, over UDP (RFC 1035).
//!
//! This is no full resolver. [`names`](super::names) uses it only after the system's resolver has stalled or failed.

use std::{
    env, fs,
    hash::{BuildHasher, RandomState},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    pin::pin,
    time::Duration,
};

use futures_util::{StreamExt, future::select, stream::FuturesUnordered};
use ottla_lean::task::spawn_blocking;
use tokio::{net::UdpSocket, time::timeout};

const A: u8 = 1;
const AAAA: u8 = 28;
const PORT: u16 = 53;
/// The system's resolver ignores further servers.
const SERVERS_MAX: usize = 3;
const HEADER_BYTES: usize = 12;
const MESSAGE_BYTES_MAX: usize = 512;
/// How often a query is sent, and how long each one waits.
const ATTEMPTS: usize = 3;
const ATTEMPT_TIME: Duration = Duration::from_secs(1);
/// How long the addresses of one IP version wait for those of the other. Some firewalls drop queries for IPv6.
const OTHER_VERSION_WAIT: Duration = Duration::from_millis(200);

/// The outcome of asking the name servers.
#[derive(Debug, PartialEq)]
pub(super) enum Verdict {
    Found(Vec<IpAddr>),
    /// A server knows no address for the name, or the name is not one for these servers.
    NotFound,
    /// Each server is silent, or reports a failure.
    Down,
}

/// Asks the servers of this machine, unless the system's resolver would not ask them in the same way.
pub(super) async fn ask(host: &str) -> Verdict {
    if !cfg!(target_os = "linux") || ["LOCALDOMAIN", "RES_OPTIONS"].iter().any(|it| env::var_os(it).is_some())
    {
        return Verdict::NotFound;
    }
    let read = || ["/etc/resolv.conf", "/etc/hosts"].map(|path| fs::read(path).unwrap_or_default());
    let Ok([settings, hosts]) = spawn_blocking(read).await else { return Verdict::NotFound };
    let servers = NameServers::parse(&String::from_utf8_lossy(&settings));
    if servers.addresses.is_empty() || is_listed(&String::from_utf8_lossy(&hosts), host) {
        return Verdict::NotFound;
    }
    servers.ask(host).await
}

/// The settings in `resolv.conf`.
struct NameServers {
    addresses: Vec<SocketAddr>,
    search: Vec<String>,
    /// A name with fewer dots is tried in the search domains first.
    ndots: usize,
}

impl NameServers {
    fn parse(text: &str) -> Self {
        let mut servers = Self { addresses: Vec::new(), search: Vec::new(), ndots: 1 };
        for mut words in text.lines().map(words) {
            match words.next() {
                Some("nameserver") => {
                    let ip = words.next().and_then(|it| it.parse().ok());
                    servers.addresses.extend(ip.map(|ip| SocketAddr::new(ip, PORT)));
                }
                Some("search" | "domain") => servers.search = words.map(String::from).collect(),
                Some("options") => {
                    let ndots = words.find_map(|it| it.strip_prefix("ndots:")?.parse().ok());
                    servers.ndots = ndots.unwrap_or(servers.ndots);
                }
                _ => {}
            }
        }
        servers.addresses.truncate(SERVERS_MAX);
        servers
    }

    /// The full names that a host name may stand for, in order.
    fn candidates(&self, host: &str) -> Vec<String> {
        if host.ends_with('.') {
            return vec![host.into()];
        }
        let mut names = Vec::from_iter(self.search.iter().map(|domain| format!("{host}.{domain}")));
        names.insert(if host.matches('.').count() < self.ndots { names.len() } else { 0 }, host.into());
        names
    }

    /// Returns the first verdict of a server that works. Each server goes through all candidates on its own.
    async fn ask(&self, host: &str) -> Verdict {
        let names = self.candidates(host);
        let mut asked = FuturesUnordered::from_iter(self.addresses.iter().map(|it| search(*it, &names)));
        while let Some(verdict) = asked.next().await {
            if verdict != Verdict::Down {
                return verdict;
            }
        }
        Verdict::Down
    }
}

/// Whether a message answers a query for the name `a`. Only the fuzz target calls this.
#[cfg(all(feature = "scram", feature = "tls"))]
pub fn is_dns_answer(message: &[u8]) -> bool {
    encode(0, "a", A).is_some_and(|query| decode(message, &query).is_some())
}

fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(['#', ';']).next().unwrap_or_default().split_whitespace()
}

/// Whether the text of `/etc/hosts` has this name.
fn is_listed(hosts: &str, host: &str) -> bool {
    hosts.lines().flat_map(|line| words(line).skip(1)).any(|name| name.eq_ignore_ascii_case(host))
}

async fn search(server: SocketAddr, names: &[String]) -> Verdict {
    for name in names {
        let (v4, v6) = (pin!(query(server, name, A)), pin!(query(server, name, AAAA)));
        let (first, other) = select(v4, v6).await.factor_first();
        let second = match &first {
            Some(found) if !found.is_empty() => timeout(OTHER_VERSION_WAIT, other).await.ok().flatten(),
            _ => other.await,
        };
        let has_failed = first.is_none() || second.is_none();
        let found = Vec::from_iter(first.into_iter().chain(second).flatten());
        if !found.is_empty() {
            return Verdict::Found(found);
        } else if has_failed {
            // A later candidate may be another host.
            return Verdict::Down;
        }
    }
    Verdict::NotFound
}

/// The addresses of one kind. `None` if the server fails.
async fn query(server: SocketAddr, name: &str, kind: u8) -> Option<Vec<IpAddr>> {
    // The id and the port are random, so that answers are hard to forge.
    let Some(query) = encode(RandomState::new().hash_one(name) as u16, name, kind) else {
        return Some(Vec::new());
    };
    let any =
        if server.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await.ok()?;
    socket.connect(server).await.ok()?;
    let mut message = vec![0; MESSAGE_BYTES_MAX];
    for _ in 0..ATTEMPTS {
        socket.send(&query).await.ok()?;
        if let Ok(received) = timeout(ATTEMPT_TIME, socket.recv(&mut message)).await {
            return decode(&message[..received.ok()?], &query);
        }
    }
    None
}

/// One question, with recursion. `None` if DNS cannot express the name.
fn encode(id: u16, name: &str, kind: u8) -> Option<Vec<u8>> {
    let mut query = [&id.to_be_bytes()[..], &[1, 0, 0, 1, 0, 0, 0, 0, 0, 0]].concat();
    for label in name.trim_end_matches('.').split('.') {
        query.push(u8::try_from(label.len()).ok().filter(|length| (1..64).contains(length))?);
        query.extend(label.bytes());
    }
    query.extend([0, 0, kind, 0, 1]);
    Some(query)
}

/// The addresses in the answer to a query. `None` if the message reports a failure, or is no such answer.
fn decode(message: &[u8], query: &[u8]) -> Option<Vec<IpAddr>> {
    const NO_SUCH_NAME: u8 = 3;
    let (head, mut rest) = message.split_at_checked(query.len())?;
    let (is_answer, is_truncated, code) = (head[2] & 0x80 != 0, head[2] & 2 != 0, head[3] & 0xf);
    let is_ours =
        head[..2] == query[..2] && head[HEADER_BYTES..].eq_ignore_ascii_case(&query[HEADER_BYTES..]);
    if !is_answer || !is_ours || !matches!(code, 0 | NO_SUCH_NAME) {
        return None;
    }
    let mut found = Vec::new();
    for _ in 0..u16::from_be_bytes([head[6], head[7]]) {
        match take_record(&mut rest) {
            Some(([0, A], data)) => found.push(<[u8; 4]>::try_from(data).ok()?.into()),
            Some(([0, AAAA], data)) => found.push(<[u8; 16]>::try_from(data).ok()?.into()),
            // An alias. The addresses of its target follow.
            Some(_) => {}
            None if is_truncated => break,
            None => return None,
        }
    }
    (!is_truncated || !found.is_empty()).then_some(found)
}

/// Removes the first record, and returns its kind and its data.
fn take_record<'a>(rest: &mut &'a [u8]) -> Option<([u8; 2], &'a [u8])> {
    // Its name ends with an empty label, or with a pointer of two bytes.
    while let length @ 1..64 = *rest.first()? {
        *rest = rest.get(1 + usize::from(length)..)?;
    }
    let (fields, after) = rest.get(if rest[0] == 0 { 1 } else { 2 }..)?.split_first_chunk::<10>()?;
    let (data, after) = after.split_at_checked(u16::from_be_bytes([fields[8], fields[9]]).into())?;
    *rest = after;
    Some(([fields[0], fields[1]], data))
}

#[cfg(test)]
mod tests {
    use super::*;

    const IP: [u8; 4] = [192, 0, 2, 7];

    /// An answer in which `kafka.shop.test` is an alias of a name with one IPv4 address.
    fn answer(query: &[u8]) -> Vec<u8> {
        let mut message = query.to_vec();
        message[2] |= 0x80;
        if query[2..] == encode(0, "kafka.shop.test", A).unwrap()[2..] {
            message[7] = 2;
            message.extend([0xc0, 12, 0, 5, 0, 1, 0, 0, 0, 9, 0, 3, 1, b'k', 0]);
            message.extend([1, b'k', 0, 0, A, 0, 1, 0, 0, 0, 9, 0, 4].into_iter().chain(IP));
        }
        message
    }

    #[tokio::test]
    async fn a_silent_first_server_delays_no_search() {
        let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let working = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let addresses = [&silent, &working].map(|it| it.local_addr().unwrap()).into();
        let servers = NameServers { addresses, ..NameServers::parse("search other.test shop.test") };
        let serve = async {
            let mut query = [0; MESSAGE_BYTES_MAX];
            loop {
                let (length, from) = working.recv_from(&mut query).await.unwrap();
                working.send_to(&answer(&query[..length]), from).await.unwrap();
            }
        };
        let verdicts = tokio::select! {
            verdicts = async { [servers.ask("kafka").await, servers.ask("kafka.").await] } => verdicts,
            never = serve => never,
        };
        assert_eq!(verdicts, [Verdict::Found(vec![IP.into()]), Verdict::NotFound]);
    }

    #[test]
    fn the_files_of_the_system_decide_which_names_are_asked() {
        let text =
            "nameserver ::1 # first\n;nameserver 192.0.2.1\ndomain old\nsearch a b.\noptions rotate ndots:2";
        let servers = NameServers::parse(text);
        assert_eq!(servers.addresses, ["[::1]:53".parse().unwrap()]);
        assert_eq!(servers.candidates("x.y"), ["x.y.a", "x.y.b.", "x.y"]);
        assert_eq!(servers.candidates("x.y.z"), ["x.y.z", "x.y.z.a", "x.y.z.b."]);
        let hosts = "192.0.2.1 one Kafka # two";
        assert_eq!(["kafka", "two", "kaf"].map(|host| is_listed(hosts, host)), [true, false, false]);
    }

    #[test]
    fn damaged_and_foreign_answers_count_as_failures() {
        let query = encode(7, "kafka.shop.test", A).unwrap();
        let whole = answer(&query);
        assert_eq!(decode(&whole, &query), Some(vec![IP.into()]));
        assert!((0..whole.len()).all(|length| decode(&whole[..length], &query).is_none()));
        for (at, byte) in (0..whole.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
            let mut changed = whole.clone();
            changed[at] = byte;
            let is_foreign = (at < 2 && byte != whole[at]) || (at == 3 && byte == 2);
            assert!(decode(&changed, &query).is_none() || !is_foreign);
        }
    }
}
