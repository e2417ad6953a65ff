//! The owners of shards in a cluster without a plan, and the shards of new logs.
//!
//! `spread` chooses the shards that a plan moves. `targets` computes the owners from a plan and the living brokers.

pub(crate) mod spread;
pub(crate) mod targets;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
};

use ottla_storage::{Random, SHARDS, SeededRandom, Shard};

/// The node for each shard. Each node gets the same number of shards, give or take one.
///
/// Each shard prefers the nodes in an order of its own (rendezvous hashing), and goes to the first one with space. So few
/// shards move between the other nodes when one comes or goes. The result is empty without nodes.
///
/// Brokers of other releases compute the same, so the result must never change.
pub(crate) fn assign(nodes: &[i32]) -> Vec<i32> {
    let share = |index| SHARDS / nodes.len() + usize::from(index < SHARDS % nodes.len());
    let mut space: Vec<_> = nodes.iter().enumerate().map(|(index, node)| (*node, share(index))).collect();
    let choose = |shard: Shard| {
        let weight = |node: i32| {
            SeededRandom::new((u64::from(node.cast_unsigned()) << 16) | shard.index() as u64).next_u64()
        };
        let (node, left) =
            space.iter_mut().filter(|(_, left)| *left > 0).max_by_key(|(node, _)| weight(*node))?;
        *left -= 1;
        Some(*node)
    };
    Shard::all().map_while(choose).collect()
}

/// The shards for new logs, which are counted in `partitions`. The owners take turns, those with the fewest partitions first.
///
/// Each owner uses its [emptiest](fullness) shard, because the logs of a shard can only move together. `first` is the number of logs
/// that this broker has created. It breaks ties, together with `seed`, so that topics that are created at the same time spread too.
pub(crate) fn log_shards<'a>(
    owners: &[i32],
    partitions: &'a mut [u32],
    first: u64,
    seed: u64,
) -> impl Iterator<Item = usize> + use<'a> {
    let mut nodes = BTreeMap::<_, (u32, BinaryHeap<_>)>::new();
    let random = SeededRandom::new(seed ^ first);
    for (shard, count) in partitions.iter().enumerate() {
        let (total, shards) = nodes.entry(owners.get(shard)).or_default();
        *total += count;
        shards.push(Reverse((fullness(shard, *count), random.next_u64(), shard)));
    }
    let mut nodes = Vec::from_iter(nodes.into_values());
    let count = nodes.len();
    nodes.rotate_left((first % count as u64) as usize);
    nodes.sort_by_key(|(total, _)| *total);
    (0..count).cycle().map_while(move |node| {
        let mut emptiest = nodes[node].1.peek_mut()?;
        let Reverse((key, _, shard)) = &mut *emptiest;
        partitions[*shard] += 1;
        *key = fullness(*shard, partitions[*shard]);
        Some(*shard)
    })
}

/// Shards fill at different rates, from a third of the mean to five thirds. With equal shards, brokers could differ only by
/// whole shards. With unequal ones, a swap can move a single partition's worth.
fn fullness(shard: usize, partitions: u32) -> u64 {
    (u64::from(partitions) << 24) / (64 + shard as u64 % 256)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_spread_evenly_and_few_move_without_need() {
        for count in [1, 2, 3, 10, 30] {
            let nodes = Vec::from_iter(1..=count + 1);
            let (before, after) = (assign(&nodes), assign(&nodes[1..]));
            for node in &nodes[1..] {
                let own = after.iter().filter(|it| *it == node).count();
                assert!(own.abs_diff(SHARDS / count as usize) <= 1, "{own} of {count}");
            }
            let moved = before.iter().zip(&after).filter(|(old, new)| **old != 1 && old != new).count();
            assert!(moved < SHARDS / 10, "{moved} shards moved between {count} survivors");
        }
        assert!(assign(&[]).is_empty());
    }

    #[test]
    fn the_logs_of_a_topic_go_to_the_nodes_in_turn() {
        let owners = assign(&[4, 7, 9]);
        let mut partitions = [0; SHARDS];
        let mut leaders = |count| {
            Vec::from_iter(
                log_shards(&owners, &mut partitions, 1000, 0).take(count).map(|shard| owners[shard]),
            )
        };
        assert_eq!(leaders(5), [7, 9, 4, 7, 9]);
        assert_eq!(leaders(2), [4, 7]);
        leaders(1000);
        assert_eq!(partitions.iter().max(), Some(&1));
        // An import knows no owners.
        assert_eq!(log_shards(&[], &mut partitions, 0, 0).take(17).count(), 17);
        assert_eq!(partitions, [1; SHARDS]);
    }
}
