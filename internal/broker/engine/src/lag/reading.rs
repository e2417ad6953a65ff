//! The partitions that a group reads, but in which it has committed nothing.
//!
//! Only the consumer knows where it stands there: it may have started at the end, or it may be stuck at the beginning. So the records
//! there count as uncommitted, and not as lag.

use std::{collections::BTreeSet, sync::Arc};

use ottla_records::Offset;

use super::position::Position;
use crate::{
    Broker,
    coordinator::{
        consumer::{self, EmbeddedProtocol},
        share, streams,
    },
    groups::GroupDescription,
};

/// The topics that are assigned to the members of a group. The group also reads the topics of its commits: while it is stopped or
/// rebalances, and if its consumers assign their partitions themselves.
pub struct Reading {
    pub(super) assigned: BTreeSet<Arc<str>>,
}

impl Reading {
    pub fn of(group: &GroupDescription, protocol: EmbeddedProtocol) -> Self {
        match group {
            GroupDescription::Classic(group) => {
                let protocol_type = group.protocol_type.as_deref().unwrap_or_default();
                let members = group.members.iter().filter(|_| protocol_type == "consumer");
                let assigned = members.filter_map(|it| (protocol.read_assignment)(&it.assignment)).flatten();
                let assigned =
                    assigned.filter(|(_, partitions)| !partitions.is_empty()).map(|(name, _)| name);
                Self { assigned: assigned.collect() }
            }
            GroupDescription::Consumer(consumer::GroupDescription { members, .. })
            | GroupDescription::Share(share::Description { members, .. })
            | GroupDescription::Streams(streams::Description { members, .. }) => {
                let assigned = members.iter().flat_map(|it| &it.assignment).map(|it| it.name.clone());
                Self { assigned: assigned.collect() }
            }
        }
    }

    /// Adds the partitions without a commit, with the offset -1.
    pub fn complete(self, broker: &Broker, positions: &mut Vec<Position>) {
        let topics = broker.topics();
        let mut open = self.assigned;
        for committed in positions.chunk_by(|one, other| one.topic == other.topic) {
            let name = &committed[0].topic;
            if topics.named(name).is_some_and(|it| it.partitions.len() == committed.len()) {
                open.remove(name);
            } else {
                open.insert(name.clone());
            }
        }
        if open.is_empty() {
            return;
        }
        for topic in open.iter().filter_map(|name| topics.named(name)) {
            positions
                .extend((0..).map_while(|partition| Position::new(broker, topic, partition, Offset(-1))));
        }
        // The sort is stable, so a committed offset stays.
        positions.sort_by(|one, other| (&one.topic, one.partition).cmp(&(&other.topic, other.partition)));
        positions.dedup_by(|one, other| one.topic == other.topic && one.partition == other.partition);
    }
}
