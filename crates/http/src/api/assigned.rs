//! The partitions that the members of a group read, but in which it has committed nothing yet.

use ottla_engine::{
    coordinator::{
        consumer::{self, NamedPartitions},
        streams,
    },
    groups::GroupDescription,
    rules::ResourceKind,
};
use ottla_lean::LeanSort;
use ottla_records::Offset;

use crate::{lag::Position, request::Request};

/// Adds those that the user sees, with the offset -1.
pub(super) fn add(request: &Request, group: &GroupDescription, positions: &mut Vec<Position>) {
    let (topics, protocol) = (request.broker().topics(), request.services.groups.embedded_protocol());
    let assigned: NamedPartitions = match group {
        GroupDescription::Classic(group) => {
            let members = group.members.iter().filter(|_| group.protocol_type.as_deref() == Some("consumer"));
            members.filter_map(|it| (protocol.read_assignment)(&it.assignment)).flatten().collect()
        }
        GroupDescription::Consumer(consumer::GroupDescription { members, .. })
        | GroupDescription::Streams(streams::Description { members, .. }) => {
            let assignments = members.iter().flat_map(|it| &it.assignment);
            assignments.map(|it| (it.name.clone(), it.partitions.clone())).collect()
        }
        // A share group has a position from its first fetch on.
        GroupDescription::Share(_) => return,
    };
    for (name, numbers) in assigned.iter().filter(|(name, _)| request.sees(ResourceKind::Topic, name)) {
        let Some(topic) = topics.named(name) else { continue };
        positions
            .extend(numbers.iter().filter_map(|it| Position::new(request.broker(), topic, it.0, Offset(-1))));
    }
    // The sort is stable, so a committed offset stays.
    positions.lean_sort_by(|one, other| (&one.topic, one.partition).cmp(&(&other.topic, other.partition)));
    positions.dedup_by(|one, other| one.topic == other.topic && one.partition == other.partition);
}
