//! Networks in CIDR notation, as Kafka 4.4 reads them in permissions (KIP-1276).

use std::net::{IpAddr, Ipv6Addr};

use ipnet::IpNet;

/// A mapped IPv4 address follows so many bits of IPv6.
const MAPPED_PREFIX_BITS: u8 = 96;

/// The addresses of one IP version that share a prefix. A mapped address, such as `::ffff:10.0.0.1`, counts as IPv4.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Network(IpNet);

impl Network {
    /// Reads `10.0.0.0/8` or `fd00::/64`. The bits behind the prefix do not matter.
    pub fn parse(text: &str) -> Option<Self> {
        let (address, bits) = text.split_once('/')?;
        let mut prefix_bits: u8 = bits.parse().ok()?;
        let address = if address.contains(':') {
            let address = address.trim_matches(['[', ']']).parse::<Ipv6Addr>().ok()?.to_canonical();
            if address.is_ipv4() {
                prefix_bits = prefix_bits.checked_sub(MAPPED_PREFIX_BITS)?;
            }
            address
        } else {
            // Kafka accepts leading zeros, unlike `Ipv4Addr`.
            let octets: Option<Vec<u8>> = address.split('.').map(|it| it.parse().ok()).collect();
            <[u8; 4]>::try_from(octets?).ok()?.into()
        };
        IpNet::new(address, prefix_bits).ok().map(Self)
    }

    pub fn prefix_bits(self) -> u8 {
        self.0.prefix_len()
    }

    pub fn contains(self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Kafka 4.4.0 gives the same results, but refuses the mapped network.
    #[test]
    fn a_network_contains_the_addresses_with_its_prefix() {
        let all = ["10.0.0.0", "10.0.0.1", "::ffff:10.0.0.255", "10.0.1.0", "::1", "2001:db8::1"];
        for (text, inside) in [
            ("10.0.0.0/24", 0..3),
            ("10.0.0.77/24", 0..3),
            ("::ffff:10.0.0.0/120", 0..3),
            ("10.0.0.0/31", 0..2),
            ("10.0.0.1/32", 1..2),
            ("010.0.0.0/08", 0..4),
            ("0.0.0.0/0", 0..4),
            ("::/0", 4..6),
            ("::/64", 4..5),
            ("::1/128", 4..5),
            ("[2001:db8::]/32", 5..6),
        ] {
            let network = Network::parse(text).unwrap();
            let found = Vec::from_iter(all.into_iter().filter(|it| network.contains(it.parse().unwrap())));
            assert_eq!(found, all[inside], "{text}");
        }
        for text in ["10.0.0.0/33", "10.0.0.0/", "10.0.0.0/255.0.0.0", "::ffff:10.0.0.0/24"] {
            assert_eq!(Network::parse(text), None, "{text}");
        }
    }
}
