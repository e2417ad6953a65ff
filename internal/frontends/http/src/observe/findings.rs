//! The findings for the operator: the broker's conditions, and the groups that are behind.

use std::collections::BinaryHeap;

use ottla_budget::RAISE_BUDGET;
use ottla_engine::{
    Broker,
    conditions::{ShownCase, ShownCondition},
    delivery::MARK_PREFIX,
    lag::{GroupLag, Total},
    rules::ResourceKind,
    shell,
};
use ottla_storage::conditions::{Cause, Severity};
use serde_json::{Map, Value, json};

use super::{disk, facts::Facts};
use crate::{
    lag::LagSnapshot,
    observed::{Visible, history::History},
};

/// The default of doctor's `--max-lag`.
const LAG_MAX: i64 = 10_000;
/// How many findings of one kind are listed. The report counts the rest.
pub(super) const KIND_ITEMS_MAX: usize = 5;

/// The kinds that belong to no single broker.
const SHARED_KINDS: [&str; 6] =
    ["unknown_lag", "restricted_lag", "live_lag", "stopped_lag", "held_records", "waiting_limit"];

/// Whether a report has the findings that every broker of a cluster would make. Only one broker's report must.
#[derive(Clone, Copy)]
pub(super) enum Shared<'a> {
    /// With the lag, unless that took too long.
    Include(Option<&'a LagSnapshot>),
    Omit,
}

/// The findings of this broker, with the lag of running groups first.
pub(super) fn report(
    facts: &Facts<'_>,
    history: &History,
    shared: Shared<'_>,
    visible: Visible<'_>,
    command_flags: &str,
) -> Value {
    let mut findings = Findings { items: Vec::new(), folds: Map::new(), visible, command_flags };
    let mut health = facts.broker.monitor().health(visible);
    match shared {
        Shared::Include(Some(lag)) => {
            findings.lagging(facts.broker, lag, true);
            health.unknown.extend(lag.error.iter().map(|error| format!("the lag of groups: {error}")));
        }
        Shared::Include(None) => health.unknown.push("the lag of groups: timed out".into()),
        Shared::Omit => health.conditions.retain(|it| it.cause.code != "queue-space"),
    }
    health.conditions.iter().for_each(|it| findings.condition(it));
    // One finding explains all gaps of a broker that is out of touch.
    for gap in health.unknown.iter().filter(|_| facts.broker.ownership().is_in_touch()) {
        findings.add("not_checked", "warning", "A check has failed", &format!("Not checked: {gap}."), None);
    }
    if let Shared::Include(Some(lag)) = shared {
        findings.group_limit(lag);
        findings.lagging(facts.broker, lag, false);
        findings.unknown_lag(lag);
    }
    for item in findings.items.iter_mut().filter(|_| facts.share.moves) {
        if !SHARED_KINDS.iter().any(|kind| item["kind"] == *kind) {
            item["broker"] = facts.settings.node_id.into();
        }
    }
    let disk = disk::report(facts, history);
    json!({ "items": findings.items, "folds": findings.folds, "disk": disk, "backup": health.backup })
}

struct Findings<'a> {
    items: Vec<Value>,
    /// A summary of each kind that has several findings.
    folds: Map<String, Value>,
    visible: Visible<'a>,
    command_flags: &'a str,
}

impl Findings<'_> {
    fn add(&mut self, kind: &str, severity: &str, title: &str, detail: &str, command: Option<String>) {
        self.items
            .push(json!({ "kind": kind, "severity": severity, "title": title, "detail": detail, "command": command }));
    }

    /// Notes how many findings a kind has. `words` follow that number in the title.
    fn fold(&mut self, kind: &str, count: usize, words: &str) {
        if count > 1 {
            let more = count.saturating_sub(KIND_ITEMS_MAX);
            self.folds.insert(kind.into(), json!({ "title": format!("{count} {words}"), "more": more }));
        }
    }

    /// The words of a command that connects to the broker, with the broker's address.
    fn here(&self, words: &str) -> String {
        format!("{words} {}", self.command_flags)
    }

    fn condition(&mut self, ShownCondition { cause, cases, left_out, .. }: &ShownCondition) {
        let Cause { code, severity, what, why, fix, .. } = cause;
        let (kind, what) = (kind_of(code), what.trim_end_matches('.'));
        let severity = if *severity == Severity::Problem { "error" } else { severity.name() };
        for ShownCase { subject, detail, command, .. } in cases.iter().take(KIND_ITEMS_MAX) {
            let title = if subject.is_empty() { what.into() } else { format!("{what}: {subject}") };
            let detail = format!("Details: {}. {why} {fix}", detail.trim_end_matches('.'));
            let command = command.as_ref().map(|it| it.with_flags(self.command_flags));
            self.add(&kind, severity, &title, &detail, command);
        }
        if cases.is_empty() && *left_out > 0 {
            self.add(&kind, severity, what, &format!("The broker's log names the cases. {why}"), None);
        } else if let more @ 1.. = (cases.len().saturating_sub(KIND_ITEMS_MAX) + left_out) as u64 {
            // Two causes can share a kind. Merging gives the fold its title.
            let earlier = self.folds.get(&kind).and_then(|it| it["more"].as_u64()).unwrap_or(0);
            self.folds.insert(kind, json!({ "more": earlier + more }));
        }
    }

    fn group_limit(&mut self, lag: &LagSnapshot) {
        if lag.is_incomplete {
            let detail = format!(
                "Lists and metrics cover only the first {} groups. Delete unused groups, or {RAISE_BUDGET}.",
                lag.groups.len()
            );
            self.add(
                "too_many_groups",
                "warning",
                "There are too many groups to show",
                &detail,
                Some(self.here("ottla group list")),
            );
        }
    }

    fn total(&self, group: &GroupLag) -> Total {
        Total::of_topics(&group.topics, &|name| (self.visible)(ResourceKind::Topic, name))
    }

    /// The groups that may be far behind. These are only notes, because a healthy consumer that started at the end looks the same.
    fn unknown_lag(&mut self, lag: &LagSnapshot) {
        let (mut count, mut hides_some) = (0, false);
        for group in &lag.groups {
            let (id, Total { known, uncommitted, .. }) = (&*group.overview.id, self.total(group));
            let is_visible = (self.visible)(ResourceKind::Group, id);
            hides_some |=
                !is_visible || group.topics.iter().any(|it| !(self.visible)(ResourceKind::Topic, &it.name));
            if !is_visible || known > LAG_MAX || known.saturating_add(uncommitted) <= LAG_MAX {
                continue;
            }
            count += 1;
            if count <= KIND_ITEMS_MAX {
                let title = format!("Group {id:?} has no commit in partitions with {uncommitted} records");
                let detail = "The lag leaves them out. They wait, unless the consumers started at the end.";
                self.add("unknown_lag", "note", &title, detail, about(&self.here("group describe"), id));
            }
        }
        self.fold("unknown_lag", count, "groups have partitions without a commit");
        if hides_some {
            let detail = "You may not describe all groups and their topics.";
            self.add("restricted_lag", "note", "A part of the lag was not checked", detail, None);
        }
    }

    /// The groups with members, or those without, that are furthest behind.
    fn lagging(&mut self, broker: &Broker, lag: &LagSnapshot, has_members: bool) {
        let (kind, state, detail, words) = match has_members {
            true => (
                "live_lag",
                "running",
                "If the lag keeps growing, add consumers or make them faster.",
                "group describe",
            ),
            false => (
                "stopped_lag",
                "stopped",
                "It has no members. Start its consumers, or delete it with its offsets if nobody needs it.",
                "group delete",
            ),
        };
        let visible = self.visible;
        // Deleting the mark of dead letters would let them be sent twice.
        let groups = lag.groups.iter().filter(|it| !it.overview.id.starts_with(MARK_PREFIX));
        // More workers do not help these groups, which have a finding of their own.
        let failing = ["queue-failing", "queue-paused"].map(|code| broker.conditions().cases(code)).concat();
        let groups = groups.filter(|it| failing.iter().all(|case| *case.subject != *it.overview.id));
        let runs =
            |it: &GroupLag| it.overview.members > 0 || broker.queues().has_http_workers(&it.overview.id);
        let sums = groups.filter(|it| has_members == runs(it)).map(|group| {
            let total = self.total(group);
            (total.known, &*group.overview.id, if total.is_incomplete() { "at least " } else { "" })
        });
        let mut behind = BinaryHeap::from_iter(
            sums.filter(|(sum, group, _)| *sum > LAG_MAX && visible(ResourceKind::Group, group)),
        );
        self.fold(kind, behind.len(), &format!("{state} groups are behind"));
        for (sum, group, bound) in (0..KIND_ITEMS_MAX).map_while(|_| behind.pop()) {
            let title = format!("Group {group:?} is {bound}{sum} records behind");
            self.add(kind, "warning", &title, detail, about(&self.here(words), group));
        }
    }
}

/// The kind of a condition's findings. Those that were released under other names keep them.
fn kind_of(code: &str) -> String {
    let kind = match code {
        "certificate-expires" | "certificate-expired" => "certificate",
        "dead-letters-blocked" | "schedule-blocked" => "held_records",
        "queue-oversized" => "oversized_record",
        "queue-space" => "waiting_limit",
        "queue-stalled" => "stalled_queue",
        "transaction-long" => "long_transaction",
        code => code,
    };
    kind.replace('-', "_")
}

/// A command for a POSIX shell. Clients choose names, so there is none if a name is not safe to paste into a terminal.
fn about(words: &str, name: &str) -> Option<String> {
    shell::command(&format!("ottla {words}"), name)
}
