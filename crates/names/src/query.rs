//! One question to one name server, over UDP (RFC 1035).

use std::{
    hash::{BuildHasher, RandomState},
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE, rdata::RData};
use tokio::{
    net::UdpSocket,
    time::{Instant, timeout_at},
};

const MESSAGE_BYTES_MAX: usize = 512;
/// A server counts as silent after this many queries, each of which has waited this long.
const ATTEMPTS: u32 = 3;
const ATTEMPT_TIME: Duration = Duration::from_millis(700);

/// The answer of a server that works.
#[derive(Debug, Default, PartialEq)]
struct Answer {
    addresses: Vec<IpAddr>,
    /// The valid host names in its PTR records.
    names: Vec<String>,
}

/// Asks a server for the name of an address.
///
/// # Errors
/// The server reports a failure, or is silent for about two seconds.
pub async fn name_of(server: SocketAddr, address: IpAddr) -> io::Result<Option<String>> {
    Ok(ask(server, &reverse_name(address), TYPE::PTR).await?.names.into_iter().next())
}

/// Asks a server for the first address of a full name.
///
/// # Errors
/// The same as [`name_of`].
pub async fn address_of(server: SocketAddr, name: &str, wants_ipv6: bool) -> io::Result<Option<IpAddr>> {
    let answer = ask(server, name, if wants_ipv6 { TYPE::AAAA } else { TYPE::A }).await?;
    Ok(answer.addresses.into_iter().find(|it| it.is_ipv6() == wants_ipv6))
}

/// The host names in a message, if it is valid.
pub fn names_in(message: &[u8]) -> Option<Vec<String>> {
    Some(read(&Packet::parse(message).ok()?).names)
}

async fn ask(server: SocketAddr, name: &str, kind: TYPE) -> io::Result<Answer> {
    let Ok(name) = Name::new(name) else { return Ok(Answer::default()) };
    // The id and the port are random, so that answers are hard to forge.
    let mut query = Packet::new_query(RandomState::new().hash_one(server) as u16);
    query.set_flags(PacketFlag::RECURSION_DESIRED);
    query.questions.push(Question::new(name, kind.into(), CLASS::IN.into(), false));
    let bytes = query.build_bytes_vec().map_err(io::Error::other)?;
    let any =
        if server.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
    socket.connect(server).await?;
    let mut message = vec![0; MESSAGE_BYTES_MAX];
    for _ in 0..ATTEMPTS {
        socket.send(&bytes).await?;
        let until = Instant::now() + ATTEMPT_TIME;
        while let Ok(length) = timeout_at(until, socket.recv(&mut message)).await {
            if let Some(outcome) = outcome(&message[..length?], &query) {
                return outcome;
            }
        }
    }
    Err(io::ErrorKind::TimedOut.into())
}

/// `None` if the message is no answer to this query.
fn outcome(message: &[u8], query: &Packet<'_>) -> Option<io::Result<Answer>> {
    let packet = Packet::parse(message).ok()?;
    if packet.id() != query.id() || !packet.has_flags(PacketFlag::RESPONSE) {
        return None;
    }
    // A server that refuses a query need not repeat its question.
    if !matches!(packet.rcode(), RCODE::NoError | RCODE::NameError) {
        return Some(Err(io::Error::other("the name server reports a failure")));
    }
    let told = packet.questions.first()?;
    let asked = query.questions.first()?;
    if told.qtype != asked.qtype || !told.qname.to_string().eq_ignore_ascii_case(&asked.qname.to_string()) {
        return None;
    }
    let answer = read(&packet);
    let is_cut_off = packet.has_flags(PacketFlag::TRUNCATION) && answer == Answer::default();
    Some(if is_cut_off { Err(io::Error::other("the answer is too long for UDP")) } else { Ok(answer) })
}

fn read(packet: &Packet<'_>) -> Answer {
    let mut answer = Answer::default();
    for record in &packet.answers {
        match &record.rdata {
            RData::A(it) => answer.addresses.push(Ipv4Addr::from(it.address).into()),
            RData::AAAA(it) => answer.addresses.push(Ipv6Addr::from(it.address).into()),
            RData::PTR(name) if is_host_name(&name.0) => answer.names.push(name.0.to_string()),
            // The addresses of an alias's target follow it.
            _ => {}
        }
    }
    answer
}

/// Unlike the rule for host names in DNS, this accepts `_`, which Docker puts into the names of containers and networks.
fn is_host_name(name: &Name<'_>) -> bool {
    name.as_bytes().flatten().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte))
}

fn reverse_name(address: IpAddr) -> String {
    let (mut labels, zone) = match address {
        IpAddr::V4(it) => (it.octets().map(|byte| byte.to_string()).to_vec(), "in-addr.arpa"),
        IpAddr::V6(it) => (format!("{:032x}", it.to_bits()).chars().map(String::from).collect(), "ip6.arpa"),
    };
    labels.reverse();
    format!("{}.{zone}", labels.join("."))
}

#[cfg(test)]
mod tests {
    use simple_dns::{
        ResourceRecord,
        rdata::{CNAME, PTR},
    };

    use super::*;

    const IP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 7);

    fn query() -> Packet<'static> {
        let mut query = Packet::new_query(7);
        let name = Name::new_unchecked("kafka.shop.test");
        query.questions.push(Question::new(name, TYPE::A.into(), CLASS::IN.into(), false));
        query
    }

    /// An answer with an alias, an address and this name.
    fn answer(name: &str) -> Vec<u8> {
        let mut reply = query().into_reply();
        let alias = RData::CNAME(CNAME(Name::new_unchecked("k.shop.test")));
        for data in [alias, RData::A(IP.into()), RData::PTR(PTR(Name::new_unchecked(name)))] {
            reply.answers.push(ResourceRecord::new(Name::new_unchecked("k.shop.test"), CLASS::IN, 9, data));
        }
        reply.build_bytes_vec_compressed().unwrap()
    }

    #[test]
    fn addresses_are_reversed() {
        assert_eq!(reverse_name([192, 0, 2, 10].into()), "10.2.0.192.in-addr.arpa");
        let expected = format!("b.a.{}8.b.d.0.1.0.0.2.ip6.arpa", "0.".repeat(22));
        assert_eq!(reverse_name("2001:db8::ab".parse().unwrap()), expected);
    }

    #[test]
    fn damaged_and_foreign_answers_are_ignored() {
        let query = query();
        let whole = answer("kafka.shop_default");
        let read = outcome(&whole, &query).unwrap().unwrap();
        assert_eq!((read.addresses, read.names), (vec![IP.into()], vec!["kafka.shop_default".into()]));
        assert_eq!(names_in(&answer("two words")), Some(Vec::new()));
        assert!((0..whole.len()).all(|length| outcome(&whole[..length], &query).is_none()));
        for (at, byte) in (0..whole.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
            let mut changed = whole.clone();
            changed[at] = byte;
            let Some(Ok(read)) = outcome(&changed, &query) else { continue };
            let has_other_id = at < 2 && byte != whole[at];
            let has_other_name = at == 13 && !byte.eq_ignore_ascii_case(&b'k');
            assert!(!has_other_id && !has_other_name, "{at} {byte}");
            assert!(read.names.concat().chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it)));
        }
    }
}
