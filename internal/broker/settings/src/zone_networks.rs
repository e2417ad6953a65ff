//! The setting `cluster.zone.networks`, which tells the zones of clients from their addresses.

use std::net::IpAddr;

use ottla_security::Network;

/// Networks with their zones.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ZoneNetworks(Vec<(Network, String)>);

impl ZoneNetworks {
    /// Reads a list such as `10.0.0.0/20=a,fd00::/64=b`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let network = |entry: &str| {
            let (network, zone) = entry.split_once('=').filter(|(_, zone)| !zone.trim().is_empty())?;
            Some((Network::parse(network.trim())?, zone.trim().into()))
        };
        text.split(',').filter(|entry| !entry.trim().is_empty()).map(network).collect::<Option<_>>().map(Self)
    }

    /// The zone of the smallest network that contains an address.
    pub fn zone_of(&self, address: IpAddr) -> Option<&str> {
        let networks = self.0.iter().filter(|(network, _)| network.contains(address));
        networks.max_by_key(|(network, _)| network.prefix_bits()).map(|(_, zone)| &**zone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_network_decides() {
        let networks = ZoneNetworks::parse("10.0.16.0/20=b, 10.0.0.0/8 = a,fd00::/64=c").unwrap();
        let addresses = ["10.0.31.255", "10.0.32.0", "::ffff:10.0.16.1", "fd00::1", "11.0.0.0"];
        let zones = addresses.map(|address| networks.zone_of(address.parse().unwrap()));
        assert_eq!(zones, [Some("b"), Some("a"), Some("b"), Some("c"), None]);
        for text in ["10.0.0.0=a", "10.0.0.0/33=a", "10.0.0.0/8=", "a=10.0.0.0/8"] {
            assert_eq!(ZoneNetworks::parse(text), None, "{text}");
        }
    }
}
