//! Divides the partitions of a classic group among its members. The group's leader runs this.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    sync::Arc,
};

use super::racks::{Racks, Subscriber, reorder};
use crate::{config::Assignor, consumer::partition::Key};

/// How many partitions of a member are compared by their racks when it must give one up.
const CANDIDATES_MAX: usize = 512;

/// The number of partitions of each topic.
pub(super) type TopicSizes = BTreeMap<Arc<str>, i32>;

/// The partitions of each member.
pub(super) fn assign(
    assignor: Assignor,
    members: &[Subscriber],
    sizes: &TopicSizes,
    racks: &Racks,
) -> Vec<Vec<Key>> {
    let topic = |(name, size): (&Arc<str>, &i32)| Topic {
        partitions: (0..*size).map(|partition| Key { topic: name.clone(), partition }).collect(),
        subscribers: (0..members.len()).filter(|index| members[*index].topics.contains(name)).collect(),
    };
    let topics: Vec<_> = sizes.iter().map(topic).filter(|topic| !topic.subscribers.is_empty()).collect();
    let mut shares = vec![Vec::new(); members.len()];
    match assignor {
        Assignor::Range => range(&topics, members, racks, &mut shares),
        Assignor::RoundRobin => round_robin(topics, &mut shares),
        Assignor::CooperativeSticky => cooperative_sticky(topics, members, racks, &mut shares),
    }
    shares
}

struct Topic {
    partitions: Vec<Key>,
    /// Indexes of members, ascending. There is at least one.
    subscribers: Vec<usize>,
}

/// Topics with the same size and subscribers are divided alike, because programs join their records.
fn range(topics: &[Topic], members: &[Subscriber], racks: &Racks, shares: &mut [Vec<Key>]) {
    let mut classes = BTreeMap::<_, Vec<&[Key]>>::new();
    for Topic { partitions, subscribers } in topics {
        classes.entry((partitions.len(), subscribers)).or_default().push(partitions);
    }
    for ((size, subscribers), alike) in classes {
        let mut owners: Vec<usize> = Vec::new();
        for (served, member) in subscribers.iter().enumerate() {
            let count = (size - owners.len()).div_ceil(subscribers.len() - served);
            owners.extend(iter::repeat_n(*member, count));
        }
        let wants: Vec<_> = (0..size).map(|at| racks.common(alike.iter().map(|topic| &topic[at]))).collect();
        reorder(&mut owners, &wants, members);
        for (key, owner) in alike.iter().flat_map(|topic| topic.iter().zip(&owners)) {
            shares[*owner].push(key.clone());
        }
    }
}

fn round_robin(topics: Vec<Topic>, shares: &mut [Vec<Key>]) {
    let mut next = 0;
    for Topic { partitions, subscribers } in topics {
        let first = subscribers.partition_point(|member| *member < next);
        for (partition, member) in partitions.into_iter().zip(subscribers.iter().cycle().skip(first)) {
            shares[*member].push(partition);
            next = member + 1;
        }
    }
}

/// A partition that moves goes to nobody in this round, because its owner must give it up first.
fn cooperative_sticky(
    mut topics: Vec<Topic>,
    members: &[Subscriber],
    racks: &Racks,
    shares: &mut [Vec<Key>],
) {
    // If several members claim a partition, the newest claim counts.
    let mut by_age: Vec<_> = members.iter().enumerate().collect();
    by_age.sort_by_key(|(_, member)| member.generation);
    let mut owners = BTreeMap::new();
    for (index, member) in by_age {
        owners.extend(member.owned.iter().map(|key| (key, index)));
    }
    for topic in &mut topics {
        topic.partitions.retain(|key| {
            let keeper = owners.get(key).filter(|owner| topic.subscribers.binary_search(owner).is_ok());
            keeper.map(|owner| shares[*owner].push(key.clone())).is_none()
        });
    }
    // Topics with few subscribers go first, because they leave the least choice.
    topics.sort_by_key(|topic| topic.subscribers.len());
    for topic in topics {
        let mut by_load: BTreeSet<_> =
            topic.subscribers.iter().map(|member| (shares[*member].len(), *member)).collect();
        for key in topic.partitions {
            let Some((load, member)) = by_load.pop_first() else { break };
            shares[member].push(key);
            by_load.insert((load + 1, member));
        }
    }
    while balance(members, &owners, racks, shares) {}
    if !racks.is_empty() {
        exchange_new(members, &owners, racks, shares);
    }
    for (member, share) in shares.iter_mut().enumerate() {
        share.retain(|key| owners.get(key).is_none_or(|owner| *owner == member));
    }
}

/// Lets members with the same subscription exchange the partitions that nobody reads yet, so that more are in their racks.
fn exchange_new(
    members: &[Subscriber],
    owners: &BTreeMap<&Key, usize>,
    racks: &Racks,
    shares: &mut [Vec<Key>],
) {
    let mut classes = BTreeMap::<_, (Vec<Key>, Vec<usize>)>::new();
    for (member, share) in shares.iter_mut().enumerate() {
        let (keys, takers) = classes.entry(&members[member].topics).or_default();
        keys.extend(share.iter().filter(|key| !owners.contains_key(key)).cloned());
        takers.resize(keys.len(), member);
        share.retain(|key| owners.contains_key(key));
    }
    for (keys, mut takers) in classes.into_values() {
        let wants: Vec<_> = keys.iter().map(|key| racks.common([key])).collect();
        reorder(&mut takers, &wants, members);
        keys.into_iter().zip(takers).for_each(|(key, taker)| shares[taker].push(key));
    }
}

/// Moves partitions from the fullest members to those that have at least two fewer. Returns whether any moved.
fn balance(
    members: &[Subscriber],
    owners: &BTreeMap<&Key, usize>,
    racks: &Racks,
    shares: &mut [Vec<Key>],
) -> bool {
    let mut by_load: BTreeSet<_> = shares.iter().map(Vec::len).zip(0_usize..).collect();
    let mut has_moved = false;
    while let Some((load, giver)) = by_load.pop_last() {
        let mut takers = by_load.iter().take_while(|(other, _)| other + 1 < load);
        // New partitions are at the end of a share, and moving them interrupts nobody.
        let wanted = |taker: usize| {
            let fitting = shares[giver]
                .iter()
                .enumerate()
                .rev()
                .filter(|(_, key)| members[taker].topics.contains(&key.topic));
            let cost = |key: &Key| {
                (
                    owners.get(key) == Some(&giver),
                    racks.is_near(key, &members[giver]),
                    !racks.is_near(key, &members[taker]),
                )
            };
            let candidates = fitting.take(if racks.is_empty() { 1 } else { CANDIDATES_MAX });
            candidates.min_by_key(|(_, key)| cost(key)).map(|(at, _)| at)
        };
        let Some((taker, at)) = takers.find_map(|(_, taker)| Some((*taker, wanted(*taker)?))) else {
            continue;
        };
        by_load.remove(&(shares[taker].len(), taker));
        let key = shares[giver].remove(at);
        shares[taker].push(key);
        by_load.extend([(load - 1, giver), (shares[taker].len(), taker)]);
        has_moved = true;
    }
    has_moved
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn subscriber(topics: &str) -> Subscriber {
        Subscriber {
            topics: topics.chars().map(|it| it.to_string().into()).collect(),
            owned: Vec::new(),
            generation: 1,
            rack: None,
        }
    }

    fn sizes(sizes: &[i32]) -> TopicSizes {
        ["a", "b", "c"].map(Arc::from).into_iter().zip(sizes.iter().copied()).collect()
    }

    fn in_rack(topics: &str, rack: usize) -> Subscriber {
        Subscriber { rack: Some(rack.to_string().into()), ..subscriber(topics) }
    }

    /// If members have racks, even partitions are in rack 0, and odd ones in rack 1.
    fn assign(assignor: Assignor, members: &[Subscriber], sizes: &TopicSizes) -> Vec<Vec<Key>> {
        let mut racks = Racks::default();
        for (topic, size) in sizes.iter().filter(|_| members.iter().any(|it| it.rack.is_some())) {
            for partition in 0..*size {
                racks.0.insert(
                    Key { topic: topic.clone(), partition },
                    vec![(partition % 2).to_string().into()],
                );
            }
        }
        super::assign(assignor, members, sizes, &racks)
    }

    fn text(shares: &[Vec<Key>]) -> Vec<String> {
        shares
            .iter()
            .map(|share| share.iter().map(|key| format!("{}{}", key.topic, key.partition)).collect())
            .collect()
    }

    /// One cooperative round. Returns how many partitions the members had to give up.
    fn round(members: &mut [Subscriber], sizes: &TopicSizes) -> usize {
        let busy: BTreeSet<Key> = members.iter().flat_map(|it| it.owned.clone()).collect();
        let shares = assign(Assignor::CooperativeSticky, members, sizes);
        let mut revoked = 0;
        for (member, share) in members.iter_mut().zip(shares) {
            assert!(share.iter().all(|key| member.owned.contains(key) || !busy.contains(key)), "two owners");
            revoked += member.owned.iter().filter(|key| !share.contains(key)).count();
            member.owned = share;
        }
        revoked
    }

    #[test]
    fn range_and_round_robin_follow_the_order_of_the_members() {
        let check = |assignor, members: [&str; 2]| {
            text(&assign(assignor, &members.map(subscriber), &sizes(&[3, 3, 1])))
        };
        assert_eq!(check(Assignor::Range, ["ab", "ab"]), ["a0a1b0b1", "a2b2"]);
        assert_eq!(check(Assignor::RoundRobin, ["ab", "ab"]), ["a0a2b1", "a1b0b2"]);
        assert_eq!(check(Assignor::RoundRobin, ["a", "ac"]), ["a0a2", "a1c0"]);
    }

    #[test]
    fn members_get_the_partitions_of_their_racks() {
        for assignor in [Assignor::Range, Assignor::CooperativeSticky] {
            let check = |racks: [usize; 2]| {
                text(&assign(assignor, &racks.map(|it| in_rack("ab", it)), &sizes(&[4, 4])))
            };
            assert_eq!(check([1, 0]), ["a1a3b1b3", "a0a2b0b2"]);
            assert_eq!(check([7, 0]), ["a1a3b1b3", "a0a2b0b2"]);
            assert_eq!(check([0, 0]), check([7, 7]));
        }
    }

    #[test]
    fn a_new_member_takes_over_the_partitions_of_its_rack() {
        let mut members = vec![in_rack("ab", 1)];
        let sizes = sizes(&[4, 2]);
        round(&mut members, &sizes);
        members.push(in_rack("ab", 0));
        assert_eq!([round(&mut members, &sizes), round(&mut members, &sizes)], [3, 0]);
        assert_eq!(text(&[members.remove(1).owned]), ["a0a2b0"]);
    }

    #[test]
    fn the_newest_claim_counts() {
        let owned = vec![Key { topic: "a".into(), partition: 0 }];
        let members =
            [7, 3].map(|generation| Subscriber { generation, owned: owned.clone(), ..subscriber("a") });
        assert_eq!(text(&assign(Assignor::CooperativeSticky, &members, &sizes(&[2]))), ["a0", "a1"]);
    }

    #[test]
    fn a_new_member_of_a_large_group_moves_only_its_share() {
        let mut members = vec![subscriber("abc"); 999];
        let sizes = sizes(&[10_000; 3]);
        round(&mut members, &sizes);
        members.push(subscriber("abc"));
        assert_eq!([round(&mut members, &sizes), round(&mut members, &sizes)], [30, 0]);
        assert!(members.iter().all(|member| member.owned.len() == 30));
    }

    proptest! {
        #[test]
        fn cooperative_rounds_end_complete_and_balanced(
            has_racks in any::<bool>(),
            counts in vec(0..12, 3),
            changes in vec((0..6_usize, "[abc]{0,4}"), 1..12),
        ) {
            let mut members = vec![subscriber(""); 6];
            let sizes = sizes(&counts);
            for (index, topics) in changes {
                members[index].topics = subscriber(&topics).topics;
                members[index].rack = in_rack("", index % 3).rack.filter(|_| has_racks);
                prop_assert!((0..5).any(|_| round(&mut members, &sizes) == 0));
                for (topic, size) in &sizes {
                    let readers = members.iter().filter(|it| it.topics.contains(topic));
                    let Some(least) = readers.clone().map(|it| it.owned.len()).min() else { continue };
                    for partition in 0..*size {
                        let key = Key { topic: topic.clone(), partition };
                        let owners: Vec<_> = readers.clone().filter(|it| it.owned.contains(&key)).collect();
                        prop_assert!(owners.len() == 1 && owners[0].owned.len() <= least + 1);
                    }
                }
            }
        }
    }
}
