//! Gives partitions to members in the racks of their replicas (KIP-881). Racks never change how many partitions a member gets.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use ottla_protocol::messages::metadata::MetadataResponse;

use crate::consumer::partition::Key;

/// The racks in which each partition has a replica.
#[derive(Debug, Default)]
pub(super) struct Racks(pub(super) BTreeMap<Key, Vec<Arc<str>>>);

impl Racks {
    pub(super) fn of(metadata: &MetadataResponse) -> Self {
        let brokers: BTreeMap<i32, Arc<str>> =
            metadata.brokers.iter().filter_map(|it| Some((it.node_id, it.rack.as_deref()?.into()))).collect();
        let mut racks = Self::default();
        for told in metadata.topics.iter().filter(|_| !brokers.is_empty()) {
            let topic: Arc<str> = told.name.as_deref().unwrap_or_default().into();
            for partition in &told.partitions {
                let key = Key { topic: topic.clone(), partition: partition.partition_index };
                racks.0.insert(
                    key,
                    partition.replica_nodes.iter().filter_map(|id| brokers.get(id)).cloned().collect(),
                );
            }
        }
        racks
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the partition has a replica in the member's rack.
    pub(super) fn is_near(&self, key: &Key, member: &Subscriber) -> bool {
        self.0.get(key).zip(member.rack.as_ref()).is_some_and(|(racks, rack)| racks.contains(rack))
    }

    /// The racks that have a replica of each of these partitions.
    pub(super) fn common<'a>(&self, keys: impl IntoIterator<Item = &'a Key>) -> BTreeSet<&str> {
        let racks = keys
            .into_iter()
            .map(|key| self.0.get(key).into_iter().flatten().map(|it| &**it).collect::<BTreeSet<&str>>());
        racks.reduce(|one, other| &one & &other).unwrap_or_default()
    }
}

/// Reorders the owners of some partitions, if more owners are then in one of the racks that their partition `wants`.
pub(super) fn reorder(owners: &mut Vec<usize>, wants: &[BTreeSet<&str>], members: &[Subscriber]) {
    let rack = |member: usize| members[member].rack.as_deref();
    let mut free = BTreeMap::<_, VecDeque<usize>>::new();
    owners.iter().for_each(|owner| free.entry(rack(*owner)).or_default().push_back(*owner));
    // Partitions with few racks go first, because they leave the least choice.
    let mut order = Vec::from_iter(0..owners.len());
    order.sort_by_key(|at| wants[*at].len());
    let mut chosen = vec![None; owners.len()];
    for at in order {
        let roomiest = wants[at].iter().max_by_key(|rack| free.get(&Some(**rack)).map(VecDeque::len));
        chosen[at] = roomiest.and_then(|rack| free.get_mut(&Some(*rack))?.pop_front());
    }
    let near_before = owners
        .iter()
        .zip(wants)
        .filter(|(owner, wanted)| rack(**owner).is_some_and(|it| wanted.contains(it)));
    if chosen.iter().flatten().count() > near_before.count() {
        let mut rest = free.into_values().flatten();
        *owners = chosen.into_iter().filter_map(|owner| owner.or_else(|| rest.next())).collect();
    }
}

/// A member, as the leader sees it.
#[derive(Clone, Debug)]
pub(super) struct Subscriber {
    pub(super) topics: BTreeSet<Arc<str>>,
    /// The partitions that it is still reading.
    pub(super) owned: Vec<Key>,
    /// The generation in which it got them.
    pub(super) generation: i32,
    pub(super) rack: Option<Arc<str>>,
}
