//! Asks one name server over UDP (RFC 1035).
//!
//! The system's resolver cannot do this job: it reads `/etc/hosts` first, where Docker gives a container its short-lived id.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use tokio::net::UdpSocket;

const A: u8 = 1;
const PTR: u8 = 12;
const AAAA: u8 = 28;
/// One question, with recursion. Each query has its own socket on the loopback interface, so the id is constant.
const HEADER: [u8; 12] = [0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
const MESSAGE_BYTES_MAX: usize = 512;
/// The most labels and pointers in a name. Pointers can form a loop.
const NAME_PARTS_MAX: usize = 128;

/// The name of an address, if it has one. The caller limits the time.
pub(crate) async fn name_of(server: SocketAddr, address: IpAddr) -> io::Result<Option<String>> {
    Ok(name_in(&ask(server, &reverse_name(address), PTR).await?))
}

/// The first address of a name that [`name_of`] returned, or of its first labels.
pub(crate) async fn address_of(
    server: SocketAddr,
    name: &str,
    wants_ipv6: bool,
) -> io::Result<Option<IpAddr>> {
    let kind = if wants_ipv6 { AAAA } else { A };
    let address = address_in(&ask(server, name, kind).await?);
    Ok(address.filter(|it| it.is_ipv6() == wants_ipv6))
}

/// The first answer of a message, if it is a name.
pub fn name_in(message: &[u8]) -> Option<String> {
    read_name(message, first_answer(message, PTR)?).map(|(name, _)| name)
}

/// The first answer of a message, if it is an address.
pub fn address_in(message: &[u8]) -> Option<IpAddr> {
    let data = |kind| message.get(first_answer(message, kind)?..);
    match data(A) {
        Some(bytes) => bytes.first_chunk::<4>().copied().map(IpAddr::from),
        None => data(AAAA)?.first_chunk::<16>().copied().map(IpAddr::from),
    }
}

fn reverse_name(address: IpAddr) -> String {
    let (mut labels, zone) = match address {
        IpAddr::V4(it) => (it.octets().map(|byte| byte.to_string()).to_vec(), "in-addr.arpa"),
        IpAddr::V6(it) => (format!("{:032x}", it.to_bits()).chars().map(String::from).collect(), "ip6.arpa"),
    };
    labels.reverse();
    format!("{}.{zone}", labels.join("."))
}

async fn ask(server: SocketAddr, name: &str, kind: u8) -> io::Result<Vec<u8>> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    socket.connect(server).await?;
    socket.send(&[&HEADER[..], &encode_name(name), &[0, kind, 0, 1]].concat()).await?;
    let mut message = vec![0; MESSAGE_BYTES_MAX];
    let length = socket.recv(&mut message).await?;
    message.truncate(length);
    Ok(message)
}

fn encode_name(name: &str) -> Vec<u8> {
    name.split('.')
        .chain([""])
        .flat_map(|label| [label.len() as u8].into_iter().chain(label.bytes()))
        .collect()
}

/// Where the data of the first answer begins, if that answer is of this kind.
fn first_answer(message: &[u8], kind: u8) -> Option<usize> {
    let has_answers = message.get(6..8)? != [0, 0];
    let (_, end) = read_name(message, HEADER.len())?;
    // A question ends with its kind and class. An answer also has a lifetime and a length.
    let (_, end) = read_name(message, end + 4)?;
    (has_answers && message.get(end..end + 2)? == [0, kind]).then_some(end + 10)
}

/// Returns a host name, and the position after it.
fn read_name(message: &[u8], mut at: usize) -> Option<(String, usize)> {
    let (mut labels, mut end) = (Vec::new(), None);
    for _ in 0..NAME_PARTS_MAX {
        match usize::from(*message.get(at)?) {
            0 => return Some((labels.join("."), end.unwrap_or(at + 1))),
            length @ 1..64 => {
                let label = message.get(at + 1..=at + length)?;
                let is_valid = label.iter().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(it));
                labels.push(str::from_utf8(label).ok().filter(|_| is_valid)?);
                at += 1 + length;
            }
            pointer @ 0xc0.. => {
                end.get_or_insert(at + 2);
                at = ((pointer & 0x3f) << 8) | usize::from(*message.get(at + 1)?);
            }
            _ => return None,
        }
    }
    None
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Answers from pairs of an address and its name, or of a name and its IPv4 address.
    pub(crate) fn answer(query: &[u8], records: &[(&str, &str)]) -> Vec<u8> {
        let (asked, _) = read_name(query, HEADER.len()).unwrap();
        let found = records.iter().find(|(key, _)| key.parse().map_or((*key).into(), reverse_name) == asked);
        let mut message = query.to_vec();
        if let Some((_, value)) = found {
            let (kind, data) =
                value.parse().map_or((PTR, encode_name(value)), |it: Ipv4Addr| (A, it.octets().into()));
            message[7] = 1;
            message.extend([0xc0, 12, 0, kind, 0, 1, 0, 0, 0, 0, 0, data.len() as u8]);
            message.extend(data);
        }
        message
    }

    #[test]
    fn addresses_are_reversed() {
        assert_eq!(reverse_name([192, 0, 2, 10].into()), "10.2.0.192.in-addr.arpa");
        let expected = format!("b.a.{}8.b.d.0.1.0.0.2.ip6.arpa", "0.".repeat(22));
        assert_eq!(reverse_name("2001:db8::ab".parse().unwrap()), expected);
    }

    #[test]
    fn a_damaged_answer_has_no_name() {
        let query = [&HEADER[..], &encode_name("q"), &[0, PTR, 0, 1]].concat();
        let whole = answer(&query, &[("q", "kafka.shop_default")]);
        assert_eq!(name_in(&whole).unwrap(), "kafka.shop_default");
        assert!((0..whole.len()).all(|length| name_in(&whole[..length]).is_none()));
        assert_eq!(name_in(&answer(&query, &[("q", "two words")])), None);
        assert_eq!(read_name(&[1, b'a', 0xc0, 0], 0), None);
        for (at, byte) in (0..whole.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
            let mut changed = whole.clone();
            changed[at] = byte;
            let found = name_in(&changed).unwrap_or_default();
            assert!(found.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it)), "{found:?}");
        }
    }
}
