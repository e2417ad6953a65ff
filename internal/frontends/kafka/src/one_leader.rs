//! Shows KafkaJS one broker as the leader of all partitions.
//!
//! KafkaJS splits a `send()` into one request for each leader. It repeats a failed request only at brokers that have not answered
//! this `send()` yet, and confirms the records anyway. With one leader, a `send()` is one request, which fails as a whole.
//!
//! That broker stands in for the true leaders, as for a client with a [zone](crate::zone). A Metadata request does not tell a
//! producer from a consumer, so it also serves the reads.
//!
//! Invariant: every broker stands in for a client that any broker [may take for KafkaJS](crate::libraries). So a wrong guess,
//! an old Metadata response, or a client with several addresses costs only time.

use ottla_records::crc::crc32c;
use ottla_storage::ClusterView;

use crate::{
    context::Context,
    zone::{Reachable, has_shards, rank},
};

impl Context {
    /// The leader to show, or `None` if no broker can stand in. `in_zone` has the stand-ins of the client's zone, if it has any.
    ///
    /// The client's address and id decide. So all brokers choose the same one, and a broker that comes or goes moves no client
    /// between the others.
    pub(crate) fn one_leader(
        &self,
        view: &ClusterView,
        brokers: &[Reachable],
        in_zone: &[i32],
    ) -> Option<i32> {
        let client_id = self.session.connection.names.lock().client_id.clone().unwrap_or_default();
        let client = crc32c(format!("{} {client_id}", self.peer.ip().to_canonical()).as_bytes());
        let can_stand_in = |node: &i32| match in_zone {
            [] => self.broker().ownership().peers().stands_in_without_zone(*node) && has_shards(view, *node),
            _ => in_zone.contains(node),
        };
        let nodes = brokers.iter().map(|broker| broker.node_id).filter(can_stand_in);
        nodes.max_by_key(|node| rank(u64::from(node.cast_unsigned()) << 32 | u64::from(client)))
    }
}
