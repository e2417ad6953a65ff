//! Changes the number of a topic's replicas, and their leaders.

use ottla_client::{
    Admin,
    admin::{Election, TopicDescription},
};

use crate::{
    context::Context,
    failure::{Failure, Result},
    lookup,
    table::{Table, row},
};

/// A broker that can take replicas.
struct Host {
    id: i32,
    rack: Option<String>,
    /// How many replicas of the topic it has.
    load: usize,
}

/// Starts the reassignments that give each partition this many replicas.
pub async fn set_count(admin: &Admin, topic: &TopicDescription, count: usize) -> Result {
    let brokers = admin.describe_cluster().await?.brokers;
    if count > brokers.len() {
        let message = format!("{count} replicas need {count} brokers, but the cluster has {}", brokers.len());
        return Err(Failure::usage(message));
    }
    // During a move, a partition lists its old and its new replicas.
    if admin.list_reassignments().await?.iter().any(|it| *it.topic == topic.name) {
        return Err(Failure::other(format!("the brokers are moving replicas of topic {}", topic.name))
            .hint("Try again when they have finished."));
    }
    let load = |id| topic.partitions.iter().filter(|it| it.replicas.contains(&id)).count();
    let mut hosts: Vec<_> =
        brokers.into_iter().map(|it| Host { id: it.id, rack: it.rack, load: load(it.id) }).collect();
    let mut targets = Vec::new();
    for partition in topic.partitions.iter().filter(|it| it.replicas.len() != count) {
        let replicas = resize(partition.replicas.clone(), &partition.in_sync, count, &mut hosts);
        targets.push((&*topic.name, partition.partition, replicas));
    }
    let started = admin.alter_reassignments(targets).await?;
    Ok(started.into_iter().try_for_each(|(.., result)| result)?)
}

/// Elects leaders, and prints the partitions that got a new one.
pub async fn elect_leaders(
    admin: &Admin,
    topic: &TopicDescription,
    unclean: bool,
    context: &Context,
) -> Result {
    let election = if unclean { Election::Unclean } else { Election::Preferred };
    let elected = admin.elect_leaders(election, lookup::partitions(topic, &[])?).await?.into_iter();
    let rows = elected.filter_map(|(topic, number, it)| Some(row![topic, number, context.check(it)?]));
    context.print(&Table::of(&["topic", "partition", "new_leader"], rows))
}

/// Removes replicas that are out of sync first. A new replica goes to the least used rack, and there to the least
/// used broker.
fn resize(mut replicas: Vec<i32>, in_sync: &[i32], count: usize, hosts: &mut [Host]) -> Vec<i32> {
    if replicas.len() > count {
        replicas.sort_by_key(|id| !in_sync.contains(id));
        replicas.truncate(count);
    }
    for _ in replicas.len()..count {
        let (taken, free): (Vec<_>, Vec<_>) = hosts.iter_mut().partition(|host| replicas.contains(&host.id));
        let in_rack = |host: &Host| taken.iter().filter(|it| it.rack == host.rack).count();
        // Among equals, the broker after the last replica wins. So the first broker does not get all small topics.
        let rank = |host: &Host| (in_rack(host), host.load, Some(&host.id) < replicas.last());
        if let Some(host) = free.into_iter().min_by_key(|host| rank(host)) {
            host.load += 1;
            replicas.push(host.id);
        }
    }
    replicas
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(racks: &[&str]) -> Vec<Host> {
        racks.iter().zip(1..).map(|(rack, id)| Host { id, rack: Some(rack.to_string()), load: 0 }).collect()
    }

    #[test]
    fn new_replicas_spread_over_racks_and_brokers() {
        let hosts = &mut hosts(&["a", "a", "b", "b"]);
        let grown = [1, 2, 3, 4].map(|leader| resize(vec![leader], &[leader], 2, hosts));
        assert_eq!(grown, [[1, 3], [2, 4], [3, 1], [4, 2]]);
    }

    #[test]
    fn replicas_in_sync_stay() {
        assert_eq!(resize(vec![1, 2, 3], &[3, 2], 2, &mut hosts(&["a"; 3])), [2, 3]);
    }
}
