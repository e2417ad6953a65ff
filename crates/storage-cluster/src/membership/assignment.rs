//! Which broker should have which shard. Every broker computes the same answer from the node ids alone.

use ottla_storage::{Random, SHARDS, SeededRandom, Shard};

/// The node for each shard. Each node gets the same number of shards, give or take one.
///
/// Each shard prefers the nodes in an order of its own (rendezvous hashing), and goes to the first one with room. So few
/// shards move between the other nodes when one comes or goes. The result is empty without nodes.
pub(crate) fn assign(nodes: &[i32]) -> Vec<i32> {
    let share = |index| SHARDS / nodes.len() + usize::from(index < SHARDS % nodes.len());
    let mut room: Vec<_> = nodes.iter().enumerate().map(|(index, node)| (*node, share(index))).collect();
    let choose = |shard: Shard| {
        let weight = |node: i32| {
            SeededRandom::new((u64::from(node.cast_unsigned()) << 16) | shard.index() as u64).next_u64()
        };
        let (node, left) =
            room.iter_mut().filter(|(_, left)| *left > 0).max_by_key(|(node, _)| weight(*node))?;
        *left -= 1;
        Some(*node)
    };
    Shard::all().map_while(choose).collect()
}

/// The shards for new logs, so that these spread evenly over the nodes. `first` is the number of logs before them.
pub(crate) fn log_shards(nodes: &[i32], first: u64) -> impl Iterator<Item = u64> + use<> {
    let targets = assign(nodes);
    let of_node = |node: &i32| {
        Vec::from_iter((0..).zip(&targets).filter(|(_, it)| *it == node).map(|(shard, _)| shard))
    };
    let mut shards: Vec<Vec<u64>> = nodes.iter().map(of_node).filter(|shards| !shards.is_empty()).collect();
    if shards.is_empty() {
        shards.push((0..SHARDS as u64).collect());
    }
    (first..).map(move |number| {
        let own = &shards[(number % shards.len() as u64) as usize];
        own[(number / shards.len() as u64 % own.len() as u64) as usize]
    })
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
        let (nodes, targets) = ([4, 7, 9], assign(&[4, 7, 9]));
        let leaders = log_shards(&nodes, 1000).take(6).map(|shard| targets[shard as usize]);
        assert_eq!(Vec::from_iter(leaders), [7, 9, 4, 7, 9, 4]);
    }
}
