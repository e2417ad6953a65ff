//! Faults of queues: backlogs of share groups, and dead letters or scheduled records that cannot reach their topic.

use std::cmp::Reverse;

use ottla_health::{
    catalogue::{DEAD_LETTERS_BLOCKED, SCHEDULE_BLOCKED},
    lag::Verdict,
    queues::{Obstacle, Target, obstacle, remedy},
};

use super::{
    Commands,
    groups::{behind, outside_the_log, verdict},
};
use crate::{
    doctor::{
        facts::{
            Cluster, Group,
            queues::{Route, SCHEDULE_TARGET},
            text,
        },
        report::{Check, Fault, Status, counted},
    },
    lookup::{DEAD_LETTERS_ENABLE, ORDER_TOPIC},
    terminal::quoted,
};

const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
const AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";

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
    fix: "Start the application. If it is gone for good, use `ottla queue delete`. This shows the backlog:",
};

/// Checks the share groups and the schedules. `None` if the cluster has neither.
pub fn all(cluster: &Cluster, lag_max: Option<i64>, ottla: Commands<'_>) -> Option<Check> {
    let groups = &cluster.share_groups;
    let routes = &cluster.routes;
    let schedules = routes.known.iter().filter(|it| !it.has_dead_letters).count();
    let gaps = [&groups.gaps[..], &routes.gaps[..]].concat();
    if groups.known.is_empty() && schedules == 0 && gaps.is_empty() {
        return None;
    }
    let checked = [counted(groups.known.len(), "share group"), counted(schedules, "schedule")];
    let mut check = Check::new("queues", format!("checked {}", checked.join(" and ")));
    check.skip(&gaps);
    let mut groups: Vec<_> = groups.known.iter().map(|it| (it.lag(), it)).collect();
    groups.sort_by_key(|(lag, _)| Reverse(*lag));
    for (_, group @ Group { id, progress, .. }) in groups {
        // A share group continues at the start of the log by itself.
        outside_the_log(&mut check, group, ottla, &|start, (_, end)| start > end);
        let unknown = progress.values().filter(|it| it.bounds.is_none() && it.lag().is_none()).count();
        if unknown > 0 {
            check.skip(&[format!("the lag is unknown for {} of group {id}", counted(unknown, "partition"))]);
        }
        let fault = match verdict(&mut check, cluster, group, true, lag_max) {
            Verdict::Behind => &BACKLOG,
            Verdict::Stopped => &BACKLOG_WITHOUT_MEMBERS,
            Verdict::Fine | Verdict::Unknown => continue,
        };
        check.find(fault, id, behind(group), ottla.about("group describe", id, ""));
    }
    routes.known.iter().for_each(|it| route(it, cluster, &mut check, ottla));
    Some(check)
}

/// Reports a target that takes no records.
fn route(route: &Route, cluster: &Cluster, check: &mut Check, ottla: Commands<'_>) {
    let &Route { ref source, has_dead_letters, ref target, ref settings } = route;
    let of_brokers = |name| cluster.settings.known.iter().find_map(|(_, it)| text(it, name));
    let is_internal = cluster.topics.known.iter().any(|it| it.name == *target && it.is_internal);
    let seen = settings.as_ref().map(|settings| Target {
        refusal: match text(settings, ORDER_TOPIC) {
            Some(_) => Some("the topic is a view, which is read-only".into()),
            None => is_internal.then(|| "the topic is internal".into()),
        },
        has_schedule: text(settings, SCHEDULE_TARGET).is_some(),
        takes_dead_letters: text(settings, DEAD_LETTERS_ENABLE) == Some("true"),
    });
    let Some(why) = obstacle(target, seen, has_dead_letters, of_brokers(PREFIX).unwrap_or_default()) else {
        return;
    };
    let words = remedy(&why, has_dead_letters, &quoted(source), &quoted(target));
    let command = match why {
        Obstacle::Missing if has_dead_letters && of_brokers(AUTO_CREATE) == Some("true") => return,
        Obstacle::Missing => ottla.about(&words, target, ""),
        _ => ottla.run(&words),
    };
    let cause = if has_dead_letters { &DEAD_LETTERS_BLOCKED } else { &SCHEDULE_BLOCKED };
    check.find(&Fault::of(cause), source, format!("it sends to {target}, but {why}"), command);
}
