//! Computes the consumer lag of groups. The lag of a share group is its backlog: the records that are not finished.
//!
//! | module | contents |
//! |---|---|
//! | `position` | the lag in one partition |
//! | `reading` | the partitions that a group reads without a commit |
//! | `total` | sums by topic and by group |
//! | `review` | judges groups and queues by their unread records, in the background |
//!
//! In a cluster, a broker reads the offsets of all groups, but knows only the ends of its own partitions.

mod position;
mod reading;
pub mod review;
mod total;

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use ottla_health::queues::has_lag;
use ottla_storage::{GroupKind, GroupListing, Log};

pub use self::{
    position::{Backlog, Position, first_unread_time, oldest_ms, positions},
    reading::Reading,
    total::{TopicLag, Total, by_topic},
};
use crate::{
    Broker,
    consumers::StoredGroups,
    groups::{GroupDescription, GroupError, GroupOverview, Groups},
};

/// The state of a group with members, if its coordinator has not reported it.
pub const UNKNOWN_STATE: &str = "Unknown";

/// How many groups are read from the store at a time. An id can have 32 KiB.
const GROUP_PAGE: usize = 64;
/// The overhead of a group's allocations, in bytes.
const GROUP_OVERHEAD: usize = 48;

/// The figures that the other brokers of a cluster have reported.
pub trait PeerFigures {
    /// Their groups with members.
    fn groups(&self) -> &[GroupOverview];
    /// The topics that the members of a group read without any commit.
    fn assigned(&self, group: &str) -> &[Arc<str>];
    /// The start and the end of a log.
    fn offsets(&self, broker: &Broker, log: &Arc<dyn Log>) -> Option<Range<i64>>;
}

/// The result of [`measure`].
pub struct Measured {
    /// Sorted by id.
    pub groups: Vec<GroupLag>,
    /// Whether later groups are missing.
    pub is_incomplete: bool,
    /// How many partitions the groups read in all.
    pub positions: usize,
}

/// A group, and its lag in each topic for which it has offsets or uncommitted records.
pub struct GroupLag {
    /// With [`UNKNOWN_STATE`], the number of members is only a lower bound.
    pub overview: GroupOverview,
    /// Whether this broker coordinates it.
    pub is_own: bool,
    pub topics: Vec<TopicLag>,
}

/// The lag of all groups. Stored groups have no limit, so the list ends when it has used its memory.
pub async fn measure(
    broker: &Broker,
    groups: &Groups,
    others: Option<&dyn PeerFigures>,
) -> Result<Measured, GroupError> {
    let mut bytes_left = broker.settings().memory.lag;
    let (stored, is_incomplete) = first_stored(broker, bytes_left).await?;
    let (own, foreign): (Vec<_>, Vec<_>) =
        stored.into_iter().partition(|it| broker.ownership().coordinates(&it.id));
    let own = if is_incomplete {
        overviews_of(groups, own).await?
    } else {
        drop(own);
        groups.list().await?
    };
    let mut overviews = BTreeMap::new();
    for GroupListing { id, kind, protocol_type, has_members } in foreign {
        let kind = kind.unwrap_or(GroupKind::Classic);
        let members = has_members.into();
        let state = if has_members { UNKNOWN_STATE } else { "Empty" };
        overviews.insert(id.clone(), (GroupOverview { id, kind, protocol_type, state, members }, false));
    }
    for overview in others.into_iter().flat_map(PeerFigures::groups) {
        overviews.insert(overview.id.clone(), (overview.clone(), false));
    }
    for overview in own {
        overviews.insert(overview.id.clone(), (overview, true));
    }
    let mut measured = Measured { groups: Vec::new(), is_incomplete, positions: 0 };
    for (overview, is_own) in overviews.into_values() {
        let mut positions = match has_lag(&overview.id) {
            true => positions(broker, &overview.id, overview.kind == GroupKind::Share).await?,
            false => Vec::new(),
        };
        reading(groups, &overview, is_own, others).await?.complete(broker, &mut positions);
        let known = broker.topics();
        for position in positions.iter_mut().filter(|it| !it.is_led) {
            if let Some(offsets) = position.log(&known).and_then(|log| others?.offsets(broker, log)) {
                position.set_bounds(offsets.start, offsets.end);
            }
        }
        let topics = by_topic(&positions);
        let Some(rest) = bytes_left
            .checked_sub(group_bytes(&overview.id, &overview.protocol_type) + size_of_val(&*topics))
        else {
            measured.is_incomplete = true;
            break;
        };
        bytes_left = rest;
        measured.positions += positions.len();
        measured.groups.push(GroupLag { overview, is_own, topics });
    }
    Ok(measured)
}

/// Only the coordinator knows the assignments.
async fn reading(
    groups: &Groups,
    group: &GroupOverview,
    is_own: bool,
    others: Option<&dyn PeerFigures>,
) -> Result<Reading, GroupError> {
    if is_own && group.members > 0 {
        match groups.describe(&group.id).await {
            Ok(Some(described)) => return Ok(Reading::of(&described, groups.embedded_protocol())),
            Ok(None) | Err(GroupError::Moved) => {}
            Err(error) => return Err(error),
        }
    }
    let assigned = others.into_iter().flat_map(|it| it.assigned(&group.id)).cloned().collect();
    Ok(Reading { assigned })
}

/// The first stored groups that fit into `bytes_left`, and whether there are more. If so, it is not safe to list all groups at once.
async fn first_stored(
    broker: &Broker,
    mut bytes_left: usize,
) -> Result<(Vec<GroupListing>, bool), GroupError> {
    let store = broker.storage().groups();
    let mut first = Vec::new();
    let mut stored_groups = StoredGroups::all(store, GROUP_PAGE);
    while let Some(group) = stored_groups.next().await? {
        let Some(rest) = bytes_left.checked_sub(group_bytes(&group.id, &group.protocol_type)) else {
            return Ok((first, true));
        };
        bytes_left = rest;
        first.push(group);
    }
    Ok((first, false))
}

/// Adds the current state and members to stored groups.
async fn overviews_of(groups: &Groups, stored: Vec<GroupListing>) -> Result<Vec<GroupOverview>, GroupError> {
    let mut overviews = Vec::new();
    for GroupListing { id, kind, protocol_type, has_members } in stored {
        let (kind, state, members) = match if has_members { groups.describe(&id).await? } else { None } {
            Some(GroupDescription::Classic(it)) => (GroupKind::Classic, it.state.as_str(), it.members.len()),
            Some(GroupDescription::Consumer(it)) => (GroupKind::Consumer, it.state.name(), it.members.len()),
            Some(GroupDescription::Streams(it)) => (GroupKind::Streams, it.state.name(), it.members.len()),
            Some(GroupDescription::Share(it)) => (GroupKind::Share, it.state.name(), it.members.len()),
            None => (kind.unwrap_or(GroupKind::Classic), "Empty", 0),
        };
        overviews.push(GroupOverview { id, kind, protocol_type, state, members });
    }
    Ok(overviews)
}

/// The memory of a group in the list, without its topics.
pub fn group_bytes(id: &str, protocol_type: &str) -> usize {
    size_of::<GroupLag>() + GROUP_OVERHEAD + id.len() + protocol_type.len()
}
