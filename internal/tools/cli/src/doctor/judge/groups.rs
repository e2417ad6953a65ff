//! Faults of groups: lag, offsets outside the log, and rebalances.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use ottla_health::{
    catalogue::{EARLIER_LOSSES, GROUP_STOPPED, LAG_EXPLAINED},
    lag::{Observation, Verdict, judge},
};

use super::{Commands, numbered};
use crate::{
    doctor::{
        facts::{Cluster, Group, watch::Watch},
        report::{Check, Fault, Status, counted},
    },
    group::lag::uncommitted,
    terminal::quoted,
};

/// The restart of one member causes two rebalances.
const REBALANCES_MAX: usize = 2;
/// A longer rebalance counts as stuck. It has outlasted the default session of a dead member, which is 45 s.
const UNSETTLED_MAX: Duration = Duration::from_secs(50);

const LAG: Fault = Fault {
    code: "lag",
    severity: Status::Warning,
    what: "Groups are far behind.",
    why: "They handle records late, and retention may delete records before they are read.",
    fix: "Add members, up to one for each partition, or repair the slow one. This shows who is behind:",
};
const LAG_WITHOUT_MEMBERS: Fault = Fault {
    code: "lag-without-members",
    severity: Status::Warning,
    what: "Groups are far behind and have no members.",
    why: "Their application has probably stopped, and retention may delete records before they are read.",
    fix: "Start the application. If it is gone for good, delete its group. This shows the lag:",
};
const OFFSETS_DELETED: Fault = Fault {
    code: "offsets-deleted",
    severity: Status::Warning,
    what: "Records were deleted before a group read them.",
    why: "They are lost to the group. Since release 0.7, Ottla lets it continue at the oldest record. With other \
          brokers, auto.offset.reset=latest skips the remaining records too.",
    fix: "Raise the topic's retention or the disk's size. If the group does not continue at the oldest record, stop \
          its members, and move it there:",
};
const OFFSETS_PAST_END: Fault = Fault {
    code: "offsets-past-end",
    severity: Status::Warning,
    what: "A group has committed offsets beyond the end of a partition.",
    why: "The log was truncated or the commit was wrong. The group can miss new records.",
    fix: "Stop the members, and continue at the end:",
};
const REBALANCING: Fault = Fault {
    code: "rebalancing",
    severity: Status::Problem,
    what: "Groups rebalance again and again.",
    why: "Each rebalance pauses partitions, and records can be handled twice.",
    fix: "Look for members that crash, or that need longer than max.poll.interval.ms between polls. With \
          group.instance.id, a restart causes no rebalance. This shows the members:",
};
const REBALANCE_STUCK: Fault = Fault {
    code: "rebalance-stuck",
    severity: Status::Problem,
    what: "A rebalance does not finish.",
    why: "Nobody reads the partitions that wait for it.",
    fix: "Restart the member that has stopped polling. This shows the members:",
};

/// Checks the committed offsets of all groups. The worst lag comes first.
pub fn lag(cluster: &Cluster, lag_max: Option<i64>, ottla: Commands<'_>) -> Check {
    let mut groups: Vec<_> = cluster.groups.known.iter().map(|it| (it.lag(), it)).collect();
    groups.sort_by_key(|(lag, _)| Reverse(*lag));
    let is_complete = cluster.groups.gaps.is_empty() && groups.iter().all(|(_, it)| is_lag_complete(it));
    let largest = match groups.first() {
        Some((lag, _)) if is_complete => format!(", the largest lag is {lag}"),
        Some((lag @ 1.., _)) => format!(", the largest lag is at least {lag}"),
        _ => String::new(),
    };
    let mut check = Check::new("groups", format!("checked {}{largest}", counted(groups.len(), "group")));
    check.skip(&cluster.groups.gaps);
    for (_, group @ Group { id, progress, .. }) in groups {
        let unknown = progress.values().filter(|it| it.bounds.is_none()).count();
        if unknown > 0 {
            check.skip(&[format!("the end is unknown for {} of group {id}", counted(unknown, "partition"))]);
        }
        let fault = match verdict(&mut check, cluster, group, false, lag_max) {
            Verdict::Behind => Some(&LAG),
            Verdict::Stopped => Some(&LAG_WITHOUT_MEMBERS),
            Verdict::Fine | Verdict::Unknown => None,
        };
        if let Some(fault) = fault {
            check.find(fault, id, behind(group), ottla.about("group describe", id, ""));
        }
        // The broker knows that the deleted records were no loss, or has reported them earlier.
        let is_explained = || {
            [&LAG_EXPLAINED, &GROUP_STOPPED, &EARLIER_LOSSES]
                .iter()
                .any(|it| cluster.conditions.has(it.code, id))
        };
        outside_the_log(&mut check, group, ottla, &|committed, (start, end)| {
            committed > end || (committed < start && !is_explained())
        });
    }
    check
}

/// Checks how often and for how long the groups rebalanced.
pub fn rebalances(watch: &Watch, ottla: Commands<'_>) -> Check {
    let time = format!("{:.0} s", watch.duration.as_secs_f64());
    let mut check =
        Check::new("rebalances", format!("watched {} for {time}", counted(watch.groups.len(), "group")));
    check.skip(&watch.gaps);
    if watch.samples <= REBALANCES_MAX + 1 {
        check.skip(&["the time was too short to see repeated rebalances".into()]);
    }
    for (id, history) in &watch.groups {
        let command = ottla.about("group describe", id, "");
        let unsettled = format!("still rebalancing after {} s", history.unsettled.as_secs());
        if history.rebalances > REBALANCES_MAX {
            check.find(
                &REBALANCING,
                id,
                format!("at least {} rebalances in {time}", history.rebalances),
                command,
            );
        } else if history.unsettled > UNSETTLED_MAX {
            check.find(&REBALANCE_STUCK, id, unsettled, command);
        } else if !history.unsettled.is_zero() {
            check.note(format!("{id}: {unsettled}"));
        } else if history.rebalances > 0 {
            check.note(format!("{id}: {}", counted(history.rebalances, "rebalance")));
        }
    }
    check
}

/// Applies the rule for lag. A lag that is unknown leaves the check incomplete.
pub fn verdict(
    check: &mut Check,
    cluster: &Cluster,
    group: &Group,
    is_queue: bool,
    limit: Option<i64>,
) -> Verdict {
    let Group { id, members, progress } = group;
    let is_reported = &|code: &str| cluster.conditions.has(code, id);
    let is_running = *members > 0 || cluster.http_queues.contains(id);
    let uncommitted = uncommitted(progress).unwrap_or(0);
    let known = group.lag();
    let has_unlisted = &|code: &str| cluster.conditions.has_unlisted(code);
    let verdict =
        judge(&Observation { is_queue, is_running, known, uncommitted, limit, is_reported, has_unlisted });
    if verdict == Verdict::Unknown {
        check.skip(&[format!(
            "group {id} has no commit in partitions with {}; they wait, unless its consumers started at the end",
            counted(uncommitted, "record")
        )]);
    }
    verdict
}

/// The detail of a finding about lag.
pub fn behind(group: &Group) -> String {
    let bound = if is_lag_complete(group) { "" } else { "at least " };
    format!("{bound}{} behind, with {}", counted(group.lag(), "record"), counted(group.members, "member"))
}

/// Reports the offsets that `is_wrong` finds wrong for the start and the end of their log. The commands name their partitions,
/// so that the group keeps its place in the others.
pub fn outside_the_log(
    check: &mut Check,
    group: &Group,
    ottla: Commands<'_>,
    is_wrong: &dyn Fn(i64, (i64, i64)) -> bool,
) {
    let mut found: BTreeMap<_, Vec<i32>> = BTreeMap::new();
    for ((topic, partition), progress) in &group.progress {
        if let Some((committed, (start, end))) = progress.committed.zip(progress.bounds)
            && is_wrong(committed, (start, end))
        {
            found.entry((topic, committed < start)).or_default().push(*partition);
        }
    }
    for ((topic, is_deleted), partitions) in found {
        let (fault, to) =
            if is_deleted { (&OFFSETS_DELETED, "beginning") } else { (&OFFSETS_PAST_END, "end") };
        let list = partitions.iter().map(i32::to_string).collect::<Vec<_>>().join(",");
        let flags = format!(" --topic={} --to {to}", quoted(&format!("{topic}:{list}")));
        let detail = format!("{} of topic {topic}", numbered("partition", &partitions));
        check.find(fault, &group.id, detail, ottla.about("group reset-offsets", &group.id, &flags));
    }
}

fn is_lag_complete(Group { progress, .. }: &Group) -> bool {
    uncommitted(progress) == Some(0)
        && progress.values().all(|it| it.committed.is_none() || it.lag().is_some())
}
