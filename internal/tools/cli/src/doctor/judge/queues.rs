//! Faults of queues: backlogs of share groups, reached limits, and dead letters or scheduled records that cannot reach their topic.

use std::cmp::Reverse;

use ottla_lean::LeanSort;

use super::{
    Commands,
    groups::{behind, outside_the_log, without_commits},
};
use crate::{
    doctor::{
        facts::{
            Cluster, Group,
            queues::{DEAD_LETTERS_TOPIC, Route, SCHEDULE_TARGET, Usage, WAITING_BYTES},
            text,
        },
        report::{Check, Fault, Status, counted},
    },
    lookup::{DEAD_LETTERS_ENABLE, ORDER_TOPIC},
    terminal::quoted,
};

const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
const AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";
const LARGER_BUDGET: &str = "ottla serve --memory SIZE";

const BACKLOG: Fault = Fault {
    code: "backlog",
    severity: Status::Warning,
    what: "Share groups have a large backlog.",
    why: "They handle records late, and retention may delete records before they are read.",
    fix: "Add members; a share group can have more members than partitions. This shows the backlog:",
};
const BACKLOG_WITHOUT_MEMBERS: Fault = Fault {
    code: "backlog-without-members",
    severity: Status::Warning,
    what: "Share groups have a backlog and no members.",
    why: "Nobody does their work. Retention may delete the records, or wait for them until the disk is full.",
    fix: "Start the application. If it is gone for good, delete its group:",
};
const DEAD_LETTERS_BLOCKED: Fault = Fault {
    code: "dead-letters-blocked",
    severity: Status::Problem,
    what: "Dead letters cannot reach their topic.",
    why: "Apache Kafka drops them. Ottla keeps them until the topic takes them, in space that all queues share.",
    fix: "Give the group a topic that takes dead letters:",
};
const SCHEDULE_BLOCKED: Fault = Fault {
    code: "schedule-blocked",
    severity: Status::Problem,
    what: "Scheduled records cannot reach their target.",
    why: "Nobody gets them when they are due. They wait in space that all queues share.",
    fix: "Give the topic a target that takes records:",
};
const STALLED: Fault = Fault {
    code: "queue-stalled",
    severity: Status::Problem,
    what: "Share groups get no new records, because too many have failed and wait for their next attempt.",
    why: "The broker holds the backlog back, so that an outage cannot use up its deliveries.",
    fix: "Fix the members. If so many failures are normal, shorten the wait:",
};
const OVERSIZED: Fault = Fault {
    code: "queue-oversized",
    severity: Status::Problem,
    what: "Scheduled records or dead letters are too large to reach their topic.",
    why: "Nobody gets them. The broker keeps them.",
    fix: "Restart the broker with a larger budget, on a host with twice that memory. Raise socket.request.max.bytes too, if you \
          have lowered it:",
};
const MEMORY: Fault = Fault {
    code: "queue-memory",
    severity: Status::Warning,
    what: "Queues have used up most of their memory.",
    why: "At the limit, further partitions deliver nothing until others have finished their backlog.",
    fix: "Restart the broker with a larger budget, on a host with twice that memory:",
};
const SPACE: Fault = Fault {
    code: "queue-space",
    severity: Status::Warning,
    what: "Scheduled records and dead letters have used up most of their space.",
    why: "At the limit, topics with a schedule refuse records.",
    fix: "Raise the limit:",
};

/// Checks the share groups and the schedules. `None` if the cluster has neither.
pub fn all(cluster: &Cluster, lag_max: i64, ottla: Commands<'_>) -> Option<Check> {
    let (groups, routes) = (&cluster.share_groups, &cluster.routes);
    let schedules = routes.known.iter().filter(|it| !it.has_dead_letters).count();
    let gaps = [&groups.gaps[..], &routes.gaps[..]].concat();
    if groups.known.is_empty() && schedules == 0 && gaps.is_empty() {
        return None;
    }
    let checked = [counted(groups.known.len(), "share group"), counted(schedules, "schedule")];
    let mut check = Check::new("queues", format!("checked {}", checked.join(" and ")));
    check.skip(&gaps);
    let mut groups: Vec<_> = groups.known.iter().map(|it| (it.lag(), it)).collect();
    groups.lean_sort_by_key(|(lag, _)| Reverse(*lag));
    for (lag, group @ Group { id, members, progress }) in groups {
        // A share group continues at the start of the log by itself.
        outside_the_log(&mut check, group, ottla, |start, (_, end)| start > end);
        let unknown = progress.values().filter(|it| it.bounds.is_none() && it.lag().is_none()).count();
        if unknown > 0 {
            check.skip(&[format!("the lag is unknown for {} of group {id}", counted(unknown, "partition"))]);
        }
        without_commits(&mut check, group, lag_max);
        // More members do not help a stalled or failing group, which gets a finding of its own.
        let is_failing = cluster
            .queue_health
            .known
            .iter()
            .flat_map(|(_, it)| &it.stalled)
            .any(|(stalled, _)| stalled == id)
            || [STALLED.code, "queue-failing"]
                .iter()
                .flat_map(|code| cluster.conditions.cases(code))
                .any(|it| it.subject == *id);
        let (fault, command) = match members {
            _ if cluster.conditions.cases("queue-paused").iter().any(|it| it.subject == *id) => continue,
            0 if lag > 0 && !cluster.http_queues.contains(id) => (&BACKLOG_WITHOUT_MEMBERS, "group delete"),
            _ if lag > lag_max && !is_failing => (&BACKLOG, "group describe"),
            _ => continue,
        };
        check.find(fault, id, behind(group), ottla.about(command, id, ""));
    }
    for route in &routes.known {
        if let Some((why, command)) = obstacle(route, cluster, ottla) {
            let fault = if route.has_dead_letters { &DEAD_LETTERS_BLOCKED } else { &SCHEDULE_BLOCKED };
            check.find(fault, &route.source, format!("topic {} {why}", route.target), command);
        }
    }
    limits(cluster, &mut check, ottla);
    Some(check)
}

/// Later brokers than those of Ottla 0.3 report these limits as conditions.
fn limits(cluster: &Cluster, check: &mut Check, ottla: Commands<'_>) {
    check.skip(&cluster.queue_health.gaps);
    for (id, health) in &cluster.queue_health.known {
        for (group, partitions) in &health.stalled {
            let command = format!("config set --group={} share.retry.backoff.ms=MILLISECONDS", quoted(group));
            let detail = format!("in {} of broker {id}", counted(*partitions, "partition"));
            check.find(&STALLED, group, detail, ottla.run(&command));
        }
        for (topic, what) in &health.oversized {
            let detail = format!("at broker {id}, {what}");
            check.find(&OVERSIZED, topic, detail, LARGER_BUDGET.into());
        }
        for (fault, Usage { bytes, limit, is_almost_full }, command) in [
            (&MEMORY, health.memory, LARGER_BUDGET.into()),
            (&SPACE, health.waiting, ottla.run(&format!("config set --broker {id} {WAITING_BYTES}=SIZE"))),
        ] {
            if is_almost_full {
                check.find(
                    fault,
                    &format!("broker {id}"),
                    format!("{} of {} KiB", bytes >> 10, limit >> 10),
                    command,
                );
            }
        }
    }
}

/// Why the target takes no records, and the command that mends it.
fn obstacle(route: &Route, cluster: &Cluster, ottla: Commands<'_>) -> Option<(String, String)> {
    let &Route { ref source, has_dead_letters, ref target, ref settings } = route;
    let of_brokers = |name| cluster.settings.known.iter().find_map(|(_, it)| text(it, name));
    let choose_another = match has_dead_letters {
        true => ottla.run(&format!("config set --group={} {DEAD_LETTERS_TOPIC}=TOPIC", quoted(source))),
        false => ottla.set(source, &format!("{SCHEDULE_TARGET}=TOPIC")),
    };
    if let Some(prefix) = of_brokers(PREFIX).filter(|it| has_dead_letters && !target.starts_with(it)) {
        return Some((format!("does not begin with {prefix} ({PREFIX})"), choose_another));
    }
    let Some(settings) = settings else {
        let flags =
            if has_dead_letters { format!(" --set {DEAD_LETTERS_ENABLE}=true") } else { String::new() };
        let is_created = has_dead_letters && of_brokers(AUTO_CREATE) == Some("true");
        return (!is_created).then(|| ("does not exist".into(), ottla.about("topic create", target, &flags)));
    };
    let topics = &cluster.topics.known;
    if topics.iter().any(|it| it.name == *target && it.is_internal) {
        Some(("is internal".into(), choose_another))
    } else if text(settings, ORDER_TOPIC).is_some() {
        Some(("is a view, which is read-only".into(), choose_another))
    } else if text(settings, SCHEDULE_TARGET).is_some() {
        Some((format!("has a {SCHEDULE_TARGET} itself"), choose_another))
    } else if has_dead_letters && text(settings, DEAD_LETTERS_ENABLE) != Some("true") {
        Some((
            format!("lacks {DEAD_LETTERS_ENABLE}=true"),
            ottla.set(target, &format!("{DEAD_LETTERS_ENABLE}=true")),
        ))
    } else {
        None
    }
}
