//! Faults of versions, the controller and disks.

use std::collections::BTreeMap;

use ottla_client::ErrorKind;
use ottla_health::{
    Cause,
    catalogue::{DISK_ALMOST_FULL, DISK_FULL, INODES_EXHAUSTED},
    disk::judge,
};

use super::{Commands, numbered, shared_storage};
use crate::doctor::{
    facts::{Cluster, conditions::is_ottla},
    report::{Check, Fault, Status, counted},
};

/// The newest version of Fetch in Kafka 2.1.
const FETCH_OF_2_1: i16 = 10;
/// The conditions that replace doctor's own look at the free space.
static LACK_OF_SPACE: [&Cause; 3] = [&DISK_ALMOST_FULL, &DISK_FULL, &INODES_EXHAUSTED];

/// The first contact can find this fault too.
pub const OLD_VERSION: Fault = Fault {
    code: "old-version",
    severity: Status::Problem,
    what: "A broker's protocol is older than that of Kafka 2.1.",
    why: "The clients of Kafka 4 and of Ottla do not support it.",
    fix: "Upgrade the broker, and check it with:",
};
const MIXED_VERSIONS: Fault = Fault {
    code: "mixed-versions",
    severity: Status::Warning,
    what: "The brokers support different versions of the protocol.",
    why: "This is normal during an upgrade. Otherwise a broker was left out, and features depend on which \
          broker a client asks.",
    fix: "Finish the upgrade. This shows the differences:",
};
const NO_CONTROLLER: Fault = Fault {
    code: "no-controller",
    severity: Status::Problem,
    what: "The cluster has no controller that answers.",
    why: "Topics cannot be created or changed, and a failed leader is not replaced.",
    fix: "Start a majority of the controllers, or of the ZooKeeper servers. Then check again:",
};
const NO_CONTROLLER_OF_OTTLA: Fault = Fault {
    fix: "Read the brokers' logs. A cluster needs its database, which `ottla doctor --cluster URL` examines. Then check again:",
    ..NO_CONTROLLER
};
/// An Ottla broker that has lost its database does not show its settings.
const NO_CONTROLLER_OF_UNKNOWN: Fault = Fault {
    fix: "With Ottla, examine the database with `ottla doctor --cluster URL`. With Apache Kafka, start a majority of the \
          controllers. Then check again:",
    ..NO_CONTROLLER
};
const DISK_FAILED: Fault = Fault {
    code: "disk-failed",
    severity: Status::Problem,
    what: "A data directory is offline.",
    why: "The broker cannot serve the replicas in it.",
    fix: "Repair or replace the disk, and restart the broker. Then check again:",
};

/// Checks that the brokers are recent enough, and alike.
pub fn versions(cluster: &Cluster, ottla: Commands<'_>) -> Check {
    let known = &cluster.versions.known;
    let mut check = Check::new("versions", format!("checked {}", counted(known.len(), "broker")));
    check.skip(&cluster.versions.gaps);
    let mut alike: BTreeMap<BTreeMap<i16, i16>, _> = BTreeMap::new();
    for (id, apis) in known {
        let newest = apis.iter().map(|it| (it.key, *it.versions.end())).collect();
        alike.entry(newest).or_insert((apis, Vec::new())).1.push(*id);
    }
    for (apis, ids) in alike.values() {
        let fetch = apis.iter().find(|it| it.name() == Some("Fetch")).map_or(0, |it| *it.versions.end());
        for (fault, applies) in [(&OLD_VERSION, fetch < FETCH_OF_2_1), (&MIXED_VERSIONS, alike.len() > 1)] {
            if applies {
                let detail = format!("{}, Fetch up to version {fetch}", counted(apis.len(), "API"));
                check.find(fault, &numbered("broker", ids), detail, ottla.run("cluster api-versions"));
            }
        }
    }
    check
}

/// Checks that there is a controller. With KRaft, metadata names a random broker, so only the quorum can tell.
pub fn controller(cluster: &Cluster, ottla: Commands<'_>) -> Check {
    const NAME: &str = "controller";
    let detail = match (&cluster.quorum, cluster.description.controller) {
        (_, None) => "the brokers name no controller",
        (Some(Ok(quorum)), _) if quorum.leader >= 0 => {
            return Check::new(NAME, format!("node {}", quorum.leader));
        }
        (Some(Ok(_)), _) => "the quorum has no leader",
        (Some(Err(error)), Some(id)) if error.kind() == ErrorKind::UnsupportedVersion => {
            if cluster.versions.known.iter().any(|(broker, _)| *broker == id) {
                return Check::new(NAME, format!("node {id}"));
            }
            return Check::skipped(NAME, format!("node {id} does not answer"));
        }
        (Some(Err(error)), _) if error.kind() != ErrorKind::Timeout => {
            return Check::skipped(NAME, error.to_string());
        }
        _ if cluster.is_all_reached => "the brokers answer, but no controller did in time",
        _ => return Check::skipped(NAME, "no controller answered in time"),
    };
    let mut check = Check::new(NAME, "none");
    let fault = match is_ottla(&cluster.settings.known) {
        Some(true) => &NO_CONTROLLER_OF_OTTLA,
        Some(false) => &NO_CONTROLLER,
        None => &NO_CONTROLLER_OF_UNKNOWN,
    };
    check.find(fault, "cluster", detail.into(), ottla.run("doctor"));
    check
}

/// Checks that each data directory works and has space.
pub fn disks(cluster: &Cluster, ottla: Commands<'_>) -> Check {
    if let Some(place) = shared_storage(cluster) {
        return Check::new("disks", format!("none: the records are in {place}"));
    }
    let disks: Vec<_> =
        cluster.disks.known.iter().flat_map(|(id, all)| all.iter().map(move |it| (id, it))).collect();
    let mut check = Check::new("disks", format!("checked {}", counted(disks.len(), "disk")));
    check.skip(&cluster.disks.gaps);
    // An Ottla broker with a disk is alone, and knows better why it lacks space.
    let is_reported = LACK_OF_SPACE.iter().any(|it| !cluster.conditions.cases(it.code).is_empty());
    for (id, disk) in disks {
        let subject = format!("{} of broker {id}", disk.path);
        if let Some(error) = &disk.error {
            check.find(&DISK_FAILED, &subject, error.to_string(), ottla.run("doctor"));
            continue;
        }
        let (Some(total @ 1..), Some(free)) = (disk.total_bytes, disk.usable_bytes) else {
            check.skip(&[format!("the size of {subject} is not reported")]);
            continue;
        };
        let bytes = |reported: i64| reported.max(0).cast_unsigned();
        let partitions = disk.replicas.iter().map(|it| (bytes(it.size_bytes), &*it.topic));
        if let Some(case) = judge(&disk.path, bytes(free), bytes(total), partitions).filter(|_| !is_reported)
        {
            let command = match case.argument {
                Some(topic) => ottla.about("topic describe", &topic, ""),
                None => format!("df -h -- {}", crate::terminal::quoted(&disk.path)),
            };
            check.find(&Fault::of(&DISK_ALMOST_FULL), &subject, case.detail, command);
        }
    }
    check
}
