//! Faults of leaders and replicas, and the outcome of the probe.

use std::collections::{BTreeSet, HashMap};

use ottla_client::admin::{ConfigResource, PartitionDescription, TopicDescription};

use super::{Commands, numbered, shared_storage};
use crate::doctor::{
    facts::{Cluster, number, probe::Probe},
    report::{Check, Fault, Status, counted},
};

/// The number of replicas to suggest, if there are enough brokers.
const REPLICAS_USUAL: usize = 3;

const NO_LEADER: Fault = Fault {
    code: "no-leader",
    severity: Status::Problem,
    what: "Partitions have no leader.",
    why: "Nobody can write to them or read from them.",
    fix: "Start the brokers that hold their replicas. If the in-sync replicas are lost for good, elect \
          another replica with `ottla topic elect-leaders TOPIC --unclean`, which loses the records that it lacks. \
          This shows the replicas:",
};
const NO_LEADER_OF_SHARED: Fault = Fault {
    fix: "A takeover takes a few seconds. If this lasts longer, give all brokers the same listeners, and read their logs. \
          Then check again:",
    ..NO_LEADER
};
const ONE_REPLICA: Fault = Fault {
    code: "one-replica",
    severity: Status::Warning,
    what: "Topics have only one replica, although the cluster has several brokers.",
    why: "They are offline whenever that broker restarts, and lost if its disk fails.",
    fix: "Add replicas:",
};
const ONE_REPLICA_INTERNAL: Fault = Fault {
    code: "one-replica-internal",
    severity: Status::Warning,
    what: "Internal topics have only one replica, although the cluster has several brokers.",
    why: "While that broker is down, groups cannot commit or transactions cannot finish, even on \
          replicated topics.",
    fix: "Add replicas:",
};
const ONE_REPLICA_DEFAULT: Fault = Fault {
    code: "one-replica-default",
    severity: Status::Warning,
    what: "Brokers create topics automatically with only one replica.",
    why: "Such a topic works until its broker fails, so the missing copies show only in an outage.",
    fix: "The setting needs a restart. Add it to each broker's file of properties:",
};
const BELOW_MIN_IN_SYNC: Fault = Fault {
    code: "below-min-in-sync",
    severity: Status::Problem,
    what: "Partitions have fewer in-sync replicas than min.insync.replicas.",
    why: "The brokers refuse every write with acks=all.",
    fix: "Start or repair the missing brokers. To accept writes with fewer copies until then:",
};
const UNDER_REPLICATED: Fault = Fault {
    code: "under-replicated",
    severity: Status::Warning,
    what: "Replicas are out of sync.",
    why: "Records have fewer copies than planned, so one more failure can stop writes or lose data.",
    fix: "Start the missing brokers, or check their disks and network. A new replica only needs time. \
          Follow it with:",
};
const MIN_IN_SYNC_ABOVE_REPLICAS: Fault = Fault {
    code: "min-in-sync-above-replicas",
    severity: Status::Warning,
    what: "Topics require more in-sync replicas than they have replicas.",
    why: "Older versions of Kafka refuse every write with acks=all. Newer ones and Ottla accept it with \
          fewer copies than the setting promises.",
    fix: "Add replicas if there are enough brokers, or else lower the setting:",
};
const PROBE_FAILED: Fault = Fault {
    code: "probe-failed",
    severity: Status::Problem,
    what: "A record could not be written and read back.",
    why: "Applications with the same settings and permissions fail in the same way.",
    fix: "Fix the other findings first. The user needs the permissions Write and Read. Inspect the topic \
          with:",
};
const PROBE_REFUSED: Fault = Fault {
    what: "The topic does not take the record of the probe.",
    why: "It validates schemas, or is read-only. So the probe says nothing about the cluster.",
    fix: "Choose another topic:",
    ..PROBE_FAILED
};

/// Checks that each partition has a leader.
pub fn leaders(cluster: &Cluster, ottla: Commands<'_>) -> Check {
    let partitions: usize = cluster.topics.known.iter().map(|it| it.partitions.len()).sum();
    let mut check = Check::new("leaders", format!("checked {}", counted(partitions, "partition")));
    check.skip(&cluster.topics.gaps);
    for topic in &cluster.topics.known {
        if let Some((named, found)) = select(topic, |it| it.leader.is_none()) {
            // Such a cluster has no replicas to start or to elect.
            if shared_storage(cluster).is_some() {
                check.find(&NO_LEADER_OF_SHARED, &topic.name, named, ottla.run("doctor"));
                continue;
            }
            let detail =
                format!("{named}, with replicas on {}", brokers(found.iter().flat_map(|it| &it.replicas)));
            check.find(&NO_LEADER, &topic.name, detail, ottla.about("topic describe", &topic.name, ""));
        }
    }
    check
}

/// Checks that topics have enough replicas, and that these are in sync.
pub fn replicas(cluster: &Cluster, ottla: Commands<'_>) -> Check {
    let topics = &cluster.topics.known;
    let mut check = Check::new("replicas", format!("checked {}", counted(topics.len(), "topic")));
    check.skip(&cluster.topics.gaps);
    if let Some(place) = shared_storage(cluster) {
        check.note(format!("the records are in {place}, so replicas have no meaning"));
        return check;
    }
    check.skip(&cluster.in_sync_min.gaps);
    // A broker that is down appears only in the lists of replicas.
    let holders = topics.iter().flat_map(|it| &it.partitions).flat_map(|it| &it.replicas);
    let size =
        holders.chain(cluster.description.brokers.iter().map(|it| &it.id)).collect::<BTreeSet<_>>().len();
    let minimums: HashMap<_, _> = cluster.in_sync_min.known.iter().map(|(name, it)| (name, *it)).collect();
    for topic in topics {
        let minimum = minimums.get(&topic.name).copied().unwrap_or(1);
        copies(&mut check, topic, minimum, size, ottla);
        in_sync(&mut check, topic, minimum, ottla);
    }
    if size == 1 {
        check.note("with one broker, each record has one copy");
    } else {
        defaults(&mut check, cluster, size);
    }
    check
}

/// Reports the times of the probe, or its failure.
pub fn probe(cluster: &Cluster, topic: &str, ottla: Commands<'_>) -> Check {
    match &cluster.probe {
        None => Check::skipped("probe", format!("cannot describe topic {topic}")),
        Some(Ok(Probe { partition, offset, write, read })) => {
            let [write, read] = [write, read].map(|it| it.as_secs_f64() * 1000.0);
            let place = format!("{topic}, partition {partition}, offset {offset}");
            Check::new("probe", format!("written in {write:.1} ms, read in {read:.1} ms ({place})"))
        }
        Some(Err(failure)) => {
            let mut check = Check::new("probe", "failed");
            let is_refused = matches!(failure.code_name, Some("INVALID_RECORD" | "INVALID_TOPIC_EXCEPTION"));
            let (fault, command) = match is_refused {
                true => (&PROBE_REFUSED, ottla.run("doctor --probe TOPIC")),
                false => (&PROBE_FAILED, ottla.about("topic describe", topic, "")),
            };
            check.find(fault, topic, failure.message.clone(), command);
            check
        }
    }
}

fn copies(check: &mut Check, topic: &TopicDescription, minimum: usize, brokers: usize, ottla: Commands<'_>) {
    let wanted = minimum.max(REPLICAS_USUAL).min(brokers);
    let grow = || ottla.about("topic alter", &topic.name, &format!(" --replicas {wanted}"));
    if let Some((named, _)) = select(topic, |it| brokers > 1 && it.replicas.len() == 1) {
        check.find(
            if topic.is_internal { &ONE_REPLICA_INTERNAL } else { &ONE_REPLICA },
            &topic.name,
            named,
            grow(),
        );
    }
    if let Some(fewest) = topic.partitions.iter().map(|it| it.replicas.len()).min().filter(|it| *it < minimum)
    {
        // One replica less than all keeps the topic writable during a restart.
        let lower = format!("min.insync.replicas={}", fewest.saturating_sub(1).max(1));
        let command = if minimum <= brokers { grow() } else { ottla.set(&topic.name, &lower) };
        let detail = format!("min.insync.replicas is {minimum}, with {}", counted(fewest, "replica"));
        check.find(&MIN_IN_SYNC_ABOVE_REPLICAS, &topic.name, detail, command);
    }
}

fn in_sync(check: &mut Check, topic: &TopicDescription, minimum: usize, ottla: Commands<'_>) {
    let is_short = |it: &PartitionDescription| it.leader.is_some() && it.in_sync.len() < it.replicas.len();
    let missing = |found: &[&PartitionDescription]| {
        brokers(found.iter().flat_map(|it| it.replicas.iter().filter(|id| !it.in_sync.contains(id))))
    };
    if let Some((named, found)) = select(topic, |it| is_short(it) && it.in_sync.len() < minimum) {
        let fewest = found.iter().map(|it| it.in_sync.len()).min().unwrap_or(0);
        let detail = format!("{named}, {fewest} in sync of {minimum} required, without {}", missing(&found));
        let command = ottla.set(&topic.name, &format!("min.insync.replicas={}", fewest.max(1)));
        check.find(&BELOW_MIN_IN_SYNC, &topic.name, detail, command);
    }
    if let Some((named, found)) = select(topic, |it| is_short(it) && it.in_sync.len() >= minimum) {
        let detail = format!("{named}, on {}", missing(&found));
        check.find(&UNDER_REPLICATED, &topic.name, detail, ottla.about("topic describe", &topic.name, ""));
    }
}

fn defaults(check: &mut Check, cluster: &Cluster, brokers: usize) {
    check.skip(&cluster.settings.gaps);
    let lacks_offsets = !cluster.topics.known.iter().any(|it| it.name == "__consumer_offsets");
    for (resource, settings) in &cluster.settings.known {
        let ConfigResource::Broker(id) = resource else { continue };
        let creates =
            settings.get("auto.create.topics.enable").is_some_and(|it| it.value.as_deref() == Some("true"));
        for (name, applies) in
            [("default.replication.factor", creates), ("offsets.topic.replication.factor", lacks_offsets)]
        {
            if applies && number(settings, name) == Some(1) {
                let command = format!("echo {name}={} >> server.properties", brokers.min(REPLICAS_USUAL));
                check.find(&ONE_REPLICA_DEFAULT, &format!("broker {id}"), format!("{name} is 1"), command);
            }
        }
    }
}

/// The partitions that match, and a text that names them. `None` if there are none.
fn select(
    topic: &TopicDescription,
    matches: impl Fn(&PartitionDescription) -> bool,
) -> Option<(String, Vec<&PartitionDescription>)> {
    let found: Vec<_> = topic.partitions.iter().filter(|it| matches(it)).collect();
    let numbers: Vec<_> = found.iter().map(|it| it.partition).collect();
    (!found.is_empty()).then(|| (numbered("partition", &numbers), found))
}

fn brokers<'a>(ids: impl Iterator<Item = &'a i32>) -> String {
    numbered("broker", &Vec::from_iter(ids.copied().collect::<BTreeSet<_>>()))
}
