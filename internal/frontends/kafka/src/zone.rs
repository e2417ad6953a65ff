//! The zone of a client, and the brokers that stand in for the leaders in other zones.
//!
//! A client names its zone in its client id, or `cluster.zone.networks` has its address. Metadata then names a broker of that
//! zone as the leader of each partition, with the epoch of the true leader. That broker relays the client's batches.

use std::{rc::Rc, sync::Arc};

use ottla_protocol::{ErrorCode, Str};
use ottla_storage::{ClusterView, Log, Shard};

use crate::context::Context;

/// The keys for a zone in a client id: those of Bufstream, WarpStream, AutoMQ and Aiven.
const KEYS: [&str; 5] = ["zone", "ws_az", "warpstream_az", "automq_az", "diskless_az"];
/// A connection remembers this many bytes of a zone.
const ZONE_BYTES_MAX: usize = 255;
const NEEDS_LEADER: &str = "this client needs the true leaders of partitions, but its zone hides them: \
    use a client.id that ends in ,zone=none";

impl Context {
    /// Notes the zone of a request's client.
    pub(crate) fn note_zone(&self, client_id: Option<&str>) {
        let Some(settings) = self.broker().ownership().zone_settings() else { return };
        let of_network = settings.cluster.zone_networks.zone_of(self.peer.ip());
        let counts = settings.cluster.reads_zones_in_client_ids || of_network.is_some();
        let named = client_id.filter(|_| counts).and_then(named_zone).or(of_network);
        // Such a client would wait for a stand-in that has left.
        let named = named.filter(|_| !self.needs_epoch_for_new_leader());
        let mut known = self.session.named_zone.borrow_mut();
        if known.as_deref() != named {
            *known = named.map(Rc::from);
        }
    }

    /// Whether the client has a zone, with or without brokers.
    pub(crate) fn has_zone(&self) -> bool {
        self.session.named_zone.borrow().as_ref().is_some_and(|named| !names(named, "none"))
    }

    /// Whether this broker is in the zone that the client has named.
    pub(crate) fn is_in_zone(&self) -> bool {
        self.session.named_zone.borrow().as_ref().is_some_and(|named| {
            self.broker().settings().cluster.zone.as_deref().is_some_and(|own| names(named, own))
        })
    }

    /// Whether the client may take this broker for the leader of any partition.
    pub(crate) fn is_stand_in(&self) -> bool {
        self.is_in_zone() || self.session.may_see_one_leader.get()
    }

    /// Whether the client may take this broker for the leader of a log that it does not lead.
    pub(crate) fn stands_in(&self, log: &Arc<dyn Log>) -> bool {
        self.is_stand_in() && !self.broker().ownership().leads(log)
    }

    /// Refuses a request that only the true leader can serve, if Metadata would send the client here again and again.
    pub(crate) fn check_finds_leader(&self, log: &Arc<dyn Log>) -> Result<(), (ErrorCode, Option<Str>)> {
        if self.stands_in(log) && self.placement().hides_leader(log) {
            return Err(self.refuse_zone());
        }
        Ok(())
    }

    /// The same for a client that needs the true leaders of any partitions.
    pub(crate) fn check_finds_leaders(&self) -> Result<(), (ErrorCode, Option<Str>)> {
        if self.has_zone() && self.placement().hides_leaders() { Err(self.refuse_zone()) } else { Ok(()) }
    }

    fn refuse_zone(&self) -> (ErrorCode, Option<Str>) {
        self.broker().failures().refused_request("serving a client with a zone", &NEEDS_LEADER);
        (ErrorCode::INVALID_REQUEST, Some(NEEDS_LEADER.into()))
    }

    /// The brokers that can stand in for leaders in the client's zone.
    pub(crate) fn stand_ins(&self, view: &ClusterView, brokers: &[Reachable]) -> Vec<i32> {
        let named = self.session.named_zone.borrow();
        let Some(named) = named.as_deref() else { return Vec::new() };
        // Only a member of the cluster can relay batches.
        let cluster = self.broker().ownership().peers();
        if view.nodes.iter().any(|node| node.id != self.identity.node_id && !cluster.is_member(node.id)) {
            return Vec::new();
        }
        let zones = brokers.iter().filter_map(|broker| broker.rack.as_deref());
        let zone = zones.filter(|zone| names(named, zone)).max_by_key(|zone| zone.len());
        let near =
            brokers.iter().filter(|it| zone.is_some() && it.rack.as_deref() == zone).map(|it| it.node_id);
        near.filter(|node| has_shards(view, *node)).collect()
    }
}

/// A broker without shards is starting, is stopping, or cannot reach the bucket. So it is no stand-in.
pub(crate) fn has_shards(view: &ClusterView, node: i32) -> bool {
    view.leaders.iter().any(|leader| leader.node == Some(node))
}

/// The broker that a client with these stand-ins takes for the leader of a shard. All brokers choose the same one, and a
/// stand-in that comes or goes moves no shard between the others.
pub(crate) fn shown_leader(stand_ins: &[i32], shard: Shard, leader: i32) -> i32 {
    let preference =
        |node: &i32| (*node == leader, rank(u64::from(node.cast_unsigned()) << 16 | shard.index() as u64));
    stand_ins.iter().copied().max_by_key(preference).unwrap_or(leader)
}

/// A hash that is the same in all brokers and releases.
pub(crate) fn rank(bits: u64) -> u64 {
    let mix = |bits: u64| (bits ^ bits >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mix(mix(mix(bits)))
}

/// The zone in a client id such as `shop,zone=eu-west-1a`. The last one counts.
pub(crate) fn named_zone(client_id: &str) -> Option<&str> {
    let mut pairs = client_id.rsplit([',', ';', '&']).filter_map(|pair| pair.split_once('='));
    let zone = pairs.find(|(key, _)| KEYS.contains(&key.trim()))?.1.trim();
    Some(&zone[..zone.floor_char_boundary(ZONE_BYTES_MAX)])
}

/// Whether a client means this zone. Kafka Streams and Spring add a hyphen and more to the client id that they were given.
fn names(named: &str, zone: &str) -> bool {
    named.strip_prefix(zone).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
}

/// A broker, as the clients of one listener reach it.
#[derive(Clone, Debug)]
pub(crate) struct Reachable {
    pub(crate) node_id: i32,
    pub(crate) host: Str,
    pub(crate) port: i32,
    pub(crate) rack: Option<Str>,
    /// The replicas for the partitions that it leads. A partition shows as many as its replication factor.
    pub(crate) replicas: Vec<i32>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_ids_name_their_zones() {
        let is_in_zone = |id| named_zone(id).is_some_and(|named| names(named, "az-1"));
        for id in
            ["zone=az-1", "shop;zone=az-1;x=y", "a=b&automq_az=az-1&shop", "shop,ws_az=az-1-StreamThread-1"]
        {
            assert!(is_in_zone(id), "{id}");
        }
        for id in ["", "az-1", "ozone=az-1", "zone=az-10", "zone=az-1,zone=none"] {
            assert!(!is_in_zone(id), "{id}");
        }
    }

    #[test]
    fn stand_ins_share_the_shards_of_other_zones() {
        let shown = |stand_ins: &[i32]| Vec::from_iter(Shard::all().map(|it| shown_leader(stand_ins, it, 9)));
        let two = shown(&[1, 4]);
        let three = shown(&[1, 4, 7]);
        assert!([1, 4, 7].iter().all(|node| three.iter().filter(|it| *it == node).count() > 290));
        assert!(two.iter().zip(&three).all(|(before, after)| before == after || *after == 7));
        assert!([shown(&[]), shown(&[1, 9])].concat().iter().all(|node| *node == 9));
    }
}
