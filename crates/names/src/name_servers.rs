//! Asks the name servers of `/etc/resolv.conf`, all at once, but takes their answers in the order of that file.
//!
//! A later server may know another address for the same name, as a public one does beside that of a VPN. So its answer counts only if
//! the earlier ones have failed or are silent.
//!
//! This is no full resolver. [`names`](super::names) uses it only after the system's resolver has stalled or failed.

use std::{
    env, fs,
    net::{IpAddr, SocketAddr},
    pin::pin,
    time::Duration,
};

use futures_util::{StreamExt, future::select, stream::FuturesOrdered};
use simple_dns::TYPE;
use tokio::{task::spawn_blocking, time::timeout};

use crate::query;

const PORT: u16 = 53;
/// The system's resolver ignores further servers.
const SERVERS_MAX: usize = 3;
/// How long the addresses of one IP version wait for those of the other. Some firewalls drop queries for IPv6.
const OTHER_VERSION_WAIT: Duration = Duration::from_millis(200);

/// The outcome of asking the name servers.
#[derive(Debug, PartialEq)]
pub(crate) enum Verdict {
    Found(Vec<IpAddr>),
    /// The first server that works knows no address for the name.
    NotFound,
    /// Each server is silent or reports a failure, or the name is not one for these servers.
    Down,
}

/// Asks the servers of this machine, unless the system's resolver would not ask them in the same way.
pub(crate) async fn ask(host: &str) -> Verdict {
    if !cfg!(target_os = "linux") || ["LOCALDOMAIN", "RES_OPTIONS"].iter().any(|it| env::var_os(it).is_some())
    {
        return Verdict::Down;
    }
    let read = || ["/etc/resolv.conf", "/etc/hosts"].map(|path| fs::read(path).unwrap_or_default());
    let Ok([settings, hosts]) = spawn_blocking(read).await else { return Verdict::Down };
    let servers = NameServers::parse(&String::from_utf8_lossy(&settings));
    if is_listed(&String::from_utf8_lossy(&hosts), host) {
        return Verdict::Down;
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

    /// Asks for all candidates at once, so that a silent server costs its time only once.
    async fn ask(&self, host: &str) -> Verdict {
        let names = self.candidates(host);
        let asked = FuturesOrdered::from_iter(names.iter().map(|name| self.ask_for(name)));
        // After a failure, a later candidate may be another host.
        first_except(Verdict::NotFound, asked).await
    }

    /// The verdict of the first server that works.
    async fn ask_for(&self, name: &str) -> Verdict {
        let asked = FuturesOrdered::from_iter(self.addresses.iter().map(|server| ask_one(*server, name)));
        first_except(Verdict::Down, asked).await
    }
}

/// The first verdict in the given order that is not `skipped`, or else `skipped`.
async fn first_except(skipped: Verdict, mut asked: FuturesOrdered<impl Future<Output = Verdict>>) -> Verdict {
    while let Some(verdict) = asked.next().await {
        if verdict != skipped {
            return verdict;
        }
    }
    skipped
}

fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(['#', ';']).next().unwrap_or_default().split_whitespace()
}

/// Whether the text of `/etc/hosts` has this name.
fn is_listed(hosts: &str, host: &str) -> bool {
    hosts.lines().flat_map(|line| words(line).skip(1)).any(|name| name.eq_ignore_ascii_case(host))
}

async fn ask_one(server: SocketAddr, name: &str) -> Verdict {
    let v4 = pin!(query::ask(server, name, TYPE::A));
    let v6 = pin!(query::ask(server, name, TYPE::AAAA));
    let (first, other) = select(v4, v6).await.factor_first();
    let first = first.ok();
    let second = match &first {
        Some(answer) if answer.is_unknown || !answer.addresses.is_empty() => {
            Some(timeout(OTHER_VERSION_WAIT, other).await.ok().and_then(Result::ok).unwrap_or_default())
        }
        _ => other.await.ok(),
    };
    let has_failed = first.is_none() || second.is_none();
    let found = Vec::from_iter(first.into_iter().chain(second).flat_map(|answer| answer.addresses));
    match found.is_empty() {
        false => Verdict::Found(found),
        true if has_failed => Verdict::Down,
        true => Verdict::NotFound,
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use futures_util::future::join_all;
    use simple_dns::{CLASS, Packet, RCODE, ResourceRecord, rdata::RData};
    use tokio::net::UdpSocket;

    use super::*;

    /// How a server treats queries. All that work know only `kafka.shop.test`.
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Server {
        Quick,
        /// It answers only when a query is repeated.
        Slow,
        Silent,
        Failing,
        /// It fails for the first search domain.
        FailingInPart,
        DroppingIpv6,
        Denying,
    }

    async fn serve(socket: UdpSocket, server: Server, ip: Ipv4Addr) {
        let mut message = [0; 512];
        let mut seen = Vec::new();
        loop {
            let (length, from) = socket.recv_from(&mut message).await.unwrap();
            let mut reply = Packet::parse(&message[..length]).unwrap().into_reply();
            let name = reply.questions[0].qname.clone();
            let text = name.to_string();
            let wants_v4 = reply.questions[0].qtype == TYPE::A.into();
            let is_repeated = seen.contains(&from);
            seen.push(from);
            *reply.rcode_mut() = match server {
                Server::Silent => continue,
                Server::Slow if !is_repeated => continue,
                Server::DroppingIpv6 if !wants_v4 => continue,
                Server::Failing => RCODE::ServerFailure,
                Server::FailingInPart if text == "kafka.other.test" => RCODE::ServerFailure,
                _ if server == Server::Denying || text != "kafka.shop.test" => RCODE::NameError,
                _ => RCODE::NoError,
            };
            if reply.rcode() == RCODE::NoError && wants_v4 {
                reply.answers.push(ResourceRecord::new(name, CLASS::IN, 9, RData::A(ip.into())));
            }
            socket.send_to(&reply.build_bytes_vec().unwrap(), from).await.unwrap();
        }
    }

    fn ip(server: u8) -> Ipv4Addr {
        Ipv4Addr::new(192, 0, 2, server)
    }

    async fn check((first, second, expected): (Server, Server, Verdict)) {
        let one = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let two = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let addresses = [&one, &two].map(|it| it.local_addr().unwrap()).into();
        let servers = NameServers { addresses, ..NameServers::parse("search other.test shop.test") };
        tokio::select! {
            verdict = servers.ask("kafka") => assert_eq!(verdict, expected, "{first:?} {second:?}"),
            _ = join_all([serve(one, first, ip(1)), serve(two, second, ip(2))]) => unreachable!("they never end"),
        }
    }

    #[tokio::test]
    async fn a_later_server_counts_only_after_the_earlier_one_has_failed_or_stayed_silent() {
        use Server::*;
        let from = |server| Verdict::Found(vec![ip(server).into()]);
        let cases = [
            (Slow, Quick, from(1)),
            (Quick, Silent, from(1)),
            (FailingInPart, Quick, from(1)),
            (DroppingIpv6, Quick, from(1)),
            (Denying, Quick, Verdict::NotFound),
            (Failing, Quick, from(2)),
            (Silent, Quick, from(2)),
            (Silent, Failing, Verdict::Down),
        ];
        join_all(cases.map(check)).await;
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
}
