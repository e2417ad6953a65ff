//! Divides the partitions of a classic group among its members. The group's leader runs this.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{config::Assignor, consumer::partition::Key};

/// The number of partitions of each topic.
pub(super) type TopicSizes = BTreeMap<Arc<str>, i32>;

/// A member, as the leader sees it.
#[derive(Clone, Debug)]
pub(super) struct Subscriber {
    pub(super) topics: BTreeSet<Arc<str>>,
    /// The partitions that it is still reading.
    pub(super) owned: Vec<Key>,
    /// The generation in which it got them.
    pub(super) generation: i32,
}

/// The partitions of each member.
pub(super) fn assign(assignor: Assignor, members: &[Subscriber], sizes: &TopicSizes) -> Vec<Vec<Key>> {
    let topic = |(name, size): (&Arc<str>, &i32)| Topic {
        partitions: (0..*size).map(|partition| Key { topic: name.clone(), partition }).collect(),
        subscribers: (0..members.len()).filter(|index| members[*index].topics.contains(name)).collect(),
    };
    let topics = sizes.iter().map(topic).filter(|topic| !topic.subscribers.is_empty()).collect();
    let mut shares = vec![Vec::new(); members.len()];
    match assignor {
        Assignor::Range => range(topics, &mut shares),
        Assignor::RoundRobin => round_robin(topics, &mut shares),
        Assignor::CooperativeSticky => cooperative_sticky(topics, members, &mut shares),
    }
    shares
}

struct Topic {
    partitions: Vec<Key>,
    /// Indexes of members, ascending. There is at least one.
    subscribers: Vec<usize>,
}

fn range(topics: Vec<Topic>, shares: &mut [Vec<Key>]) {
    for Topic { partitions, subscribers } in topics {
        let mut partitions = partitions.into_iter();
        for (served, member) in subscribers.iter().enumerate() {
            let count = partitions.len().div_ceil(subscribers.len() - served);
            shares[*member].extend(partitions.by_ref().take(count));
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
fn cooperative_sticky(mut topics: Vec<Topic>, members: &[Subscriber], shares: &mut [Vec<Key>]) {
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
    while balance(members, shares) {}
    for (member, share) in shares.iter_mut().enumerate() {
        share.retain(|key| owners.get(key).is_none_or(|owner| *owner == member));
    }
}

/// Moves partitions from the fullest members to those that have at least two fewer. Returns whether any moved.
fn balance(members: &[Subscriber], shares: &mut [Vec<Key>]) -> bool {
    let mut by_load: BTreeSet<_> = shares.iter().map(Vec::len).zip(0_usize..).collect();
    let mut has_moved = false;
    while let Some((load, giver)) = by_load.pop_last() {
        let mut takers = by_load.iter().take_while(|(other, _)| other + 1 < load);
        // New partitions are at the end of a share, and moving them interrupts nobody.
        let wanted =
            |taker: usize| shares[giver].iter().rposition(|key| members[taker].topics.contains(&key.topic));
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
        }
    }

    fn sizes(sizes: &[i32]) -> TopicSizes {
        ["a", "b", "c"].map(Arc::from).into_iter().zip(sizes.iter().copied()).collect()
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
    fn the_newest_claim_counts() {
        let owned = vec![Key { topic: "a".into(), partition: 0 }];
        let members =
            [7, 3].map(|generation| Subscriber { generation, owned: owned.clone(), ..subscriber("a") });
        assert_eq!(text(&assign(Assignor::CooperativeSticky, &members, &sizes(&[2]))), ["a0", "a1"]);
    }

    #[test]
    fn a_new_member_of_a_large_group_moves_only_its_share() {
        let (mut members, sizes) = (vec![subscriber("abc"); 999], sizes(&[10_000; 3]));
        round(&mut members, &sizes);
        members.push(subscriber("abc"));
        assert_eq!([round(&mut members, &sizes), round(&mut members, &sizes)], [30, 0]);
        assert!(members.iter().all(|member| member.owned.len() == 30));
    }

    proptest! {
        #[test]
        fn cooperative_rounds_end_complete_and_balanced(
            counts in vec(0..12, 3),
            changes in vec((0..6_usize, "[abc]{0,4}"), 1..12),
        ) {
            let (mut members, sizes) = (vec![subscriber(""); 6], sizes(&counts));
            for (index, topics) in changes {
                members[index].topics = subscriber(&topics).topics;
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
