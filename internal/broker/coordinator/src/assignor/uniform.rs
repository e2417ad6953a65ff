//! The `uniform` assignor gives members equally many partitions and lets them keep those they have where
//! possible.
//!
//! If all members have the same subscription, their partition counts differ by at most one, and a member
//! loses only the partitions above its share. If subscriptions differ, see [`mixed`](super::mixed).

use super::{AssignedGroup, Assignment, Ownership, mixed};

pub(super) fn assign(group: &AssignedGroup<'_>) -> Vec<Assignment> {
    let mut ownership = Ownership::kept(group);
    match group.subscriptions.as_slice() {
        [] => return Vec::new(),
        [subscription] => level(&mut ownership, subscription),
        _ => mixed::level(group, &mut ownership),
    }
    ownership.targets(group)
}

/// Gives every member its share of the partitions that all members subscribe to.
fn level(ownership: &mut Ownership, subscription: &[usize]) {
    let partitions: Vec<_> = subscription.iter().flat_map(|topic| ownership.of_topic(*topic)).collect();
    let shares = shares(&ownership.counts, partitions.len());

    // Take partitions from the end, so that each member keeps its first ones.
    for partition in partitions.iter().rev() {
        if let Some(owner) = ownership.owner(*partition)
            && ownership.counts[owner] > shares[owner]
        {
            ownership.take(*partition);
        }
    }

    // Members take turns, so that the partitions of one topic are spread over many members.
    let mut waiting: Vec<_> =
        (0..shares.len()).filter(|member| ownership.counts[*member] < shares[*member]).collect();
    let mut turn = 0;
    for partition in partitions {
        if ownership.owner(partition).is_some() {
            continue;
        }
        if turn >= waiting.len() {
            waiting.retain(|member| ownership.counts[*member] < shares[*member]);
            turn = 0;
        }
        // The shares add up to the number of partitions, so a member waits as long as a partition has no
        // owner.
        let Some(member) = waiting.get(turn) else { return };
        ownership.give(partition, *member);
        turn += 1;
    }
}

/// How many partitions each member gets. If they do not divide evenly, the members that have the most get one
/// more, because then fewer partitions move.
fn shares(counts: &[usize], partitions: usize) -> Vec<usize> {
    let share = partitions / counts.len();
    let rest = partitions % counts.len();
    let mut by_count: Vec<_> = (0..counts.len()).collect();
    by_count.sort_by_key(|member| std::cmp::Reverse(counts[*member]));
    let mut shares = vec![share; counts.len()];
    by_count[..rest].iter().for_each(|member| shares[*member] += 1);
    shares
}
