//! The findings for the operator: the broker's conditions, and the groups that are behind.

use std::{cmp::Reverse, collections::HashSet, sync::Arc};

use ottla_budget::RAISE_BUDGET;
use ottla_engine::{
    Broker,
    conditions::{ShownCase, ShownCondition, names_of},
    delivery::MARK_PREFIX,
    lag::{GroupLag, Total},
    rules::ResourceKind,
    shell,
};
use ottla_health::{
    Cause, Named, Severity,
    lag::{EXCUSES, Look, Verdict, judge},
    shortened,
};
use ottla_storage::GroupKind;
use ottla_text::amounts::counted;
use serde_json::{Map, Value, json};

use super::{disk, facts::Facts};
use crate::{
    api::presence::has_workers,
    lag::LagSnapshot,
    missing::Missing,
    observed::{Visible, history::History},
};

/// How many findings of one kind are listed. The report counts the rest.
pub(super) const KIND_ITEMS_MAX: usize = 5;

/// The kinds that belong to no single broker.
const SHARED_KINDS: [&str; 6] =
    ["unknown_lag", "restricted_lag", "live_lag", "stopped_lag", "held_records", "waiting_limit"];

/// Whether a report has the findings that every broker of a cluster would make. Only one broker's report must.
#[derive(Clone, Copy)]
pub(super) enum Shared<'a> {
    /// With the lag, unless that took too long.
    Include(Option<&'a LagSnapshot>, &'a Elsewhere<'a>),
    Omit,
}

/// The other brokers' information about the groups.
pub(super) struct Elsewhere<'a> {
    reports: &'a [(i32, Value)],
    /// The queues with a backlog and no members that have HTTP workers, or may have them at a broker that does not answer.
    working: HashSet<Arc<str>>,
}

impl<'a> Elsewhere<'a> {
    pub(super) async fn ask(
        broker: &Broker,
        groups: &[GroupLag],
        reports: &'a [(i32, Value)],
        missing: &Missing,
    ) -> Self {
        let idle =
            groups.iter().filter(|it| it.overview.kind == GroupKind::Share && it.overview.members == 0);
        let waiting = idle.filter(|it| it.topics.iter().any(|topic| topic.total.known > 0));
        let queues = Vec::from_iter(waiting.map(|it| (it.overview.id.clone(), Some(0))));
        let answers = has_workers(broker, &queues, missing).await;
        let working = queues.into_iter().zip(answers).filter(|(_, has_some)| *has_some != Some(false));
        Self { reports, working: working.map(|((id, _), _)| id).collect() }
    }
}

/// The findings of this broker, with the lag of running groups first.
pub(super) fn report(
    facts: &Facts<'_>,
    history: &History,
    shared: Shared<'_>,
    visible: Visible<'_>,
    command_flags: &str,
) -> Value {
    let mut findings =
        Findings { items: Vec::new(), folds: Map::new(), broker: facts.broker, visible, command_flags };
    let excuses = findings.excuses();
    let mut judged = Vec::new();
    let mut health = facts.broker.monitor().health(visible);
    match shared {
        Shared::Include(Some(lag), elsewhere) => {
            judged = findings.judge(lag, &excuses, elsewhere);
            findings.lagging(&judged, Verdict::Behind);
            health.unknown.extend(lag.error.iter().map(|error| format!("the lag of groups: {error}")));
        }
        Shared::Include(None, _) => health.unknown.push("the lag of groups: timed out".into()),
        Shared::Omit => health.conditions.retain(|it| it.cause.code != "queue-space"),
    }
    health.conditions.iter().for_each(|it| findings.condition(it));
    // One finding explains all gaps of a broker that is out of touch.
    for gap in health.unknown.iter().filter(|_| facts.broker.ownership().is_in_touch()) {
        findings.add("not_checked", "warning", "A check has failed", &format!("Not checked: {gap}."), None);
    }
    if let Shared::Include(Some(lag), _) = shared {
        findings.group_limit(lag);
        findings.lagging(&judged, Verdict::Stopped);
        findings.lagging(&judged, Verdict::Unknown);
        findings.restricted_lag(lag);
    }
    for item in findings.items.iter_mut().filter(|_| facts.share.moves) {
        if !SHARED_KINDS.iter().any(|kind| item["kind"] == *kind) {
            item["broker"] = facts.settings.node_id.into();
        }
    }
    let disk = disk::report(facts, history);
    json!({ "items": findings.items, "folds": findings.folds, "disk": disk, "backup": health.backup, "excuses": excuses })
}

struct Findings<'a> {
    items: Vec<Value>,
    /// A summary of each kind that has several findings.
    folds: Map<String, Value>,
    broker: &'a Broker,
    visible: Visible<'a>,
    command_flags: &'a str,
}

/// A group whose lag gets a finding.
struct Judged<'a> {
    id: &'a str,
    total: Total,
    verdict: Verdict,
}

impl Findings<'_> {
    fn add(&mut self, kind: &str, severity: &str, title: &str, detail: &str, command: Option<String>) {
        self.items
            .push(json!({ "kind": kind, "severity": severity, "title": title, "detail": detail, "command": command }));
    }

    /// Names the group, the topic or the transactional id of the last finding. `merged` finds out which groups are queues.
    fn link(&mut self, kind: &str, name: &str) {
        if let Some(item) = self.items.last_mut() {
            item["about"] = json!({ "kind": kind, "name": name });
        }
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
        let kind = kind_of(code);
        let what = what.trim_end_matches('.');
        let severity = if *severity == Severity::Problem { "error" } else { severity.name() };
        for case @ ShownCase { subject, detail, command, .. } in cases.iter().take(KIND_ITEMS_MAX) {
            let title = if subject.is_empty() { what.into() } else { format!("{what}: {subject}") };
            let detail = format!("Details: {}. {why} {fix}", detail.trim_end_matches('.'));
            let command = command.as_ref().map(|it| it.with_flags(self.command_flags));
            self.add(&kind, severity, &title, &detail, command);
            let links = names_of(case).iter().filter_map(|it| match it {
                Named::Group(id) => Some(("group", id)),
                Named::Topic(name) => self.broker.topics().named(name).map(|_| ("topic", name)),
                Named::TransactionalId(id) => Some(("transaction", id)),
            });
            if let Some((kind, name)) = links.min_by_key(|(kind, _)| *kind != "group") {
                self.link(kind, name);
            }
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

    /// The code and the group of each condition that can excuse a lag. The broker that judges the lag needs those of all brokers.
    /// A code without a group stands for the cases that do not fit into the list.
    fn excuses(&self) -> Value {
        let cases = |code| self.broker.conditions().cases(code).into_iter().map(move |it| (code, it));
        let is_visible =
            |name: &Named| !matches!(name, Named::Group(id) if !(self.visible)(ResourceKind::Group, id));
        let all =
            EXCUSES.iter().flat_map(|it| cases(it.code)).filter(|(_, it)| it.names.iter().all(is_visible));
        let mut conditions = self.broker.conditions().all();
        conditions.retain(|it| it.left_out > 0 && EXCUSES.iter().any(|cause| cause.code == it.cause.code));
        let unlisted = conditions.iter().map(|it| json!([it.cause.code]));
        all.map(|(code, case)| json!([code, case.subject])).chain(unlisted).collect()
    }

    /// The visible groups whose lag is not fine. The largest lag comes first.
    fn judge<'l>(&self, lag: &'l LagSnapshot, own: &Value, elsewhere: &Elsewhere<'_>) -> Vec<Judged<'l>> {
        let lists = elsewhere
            .reports
            .iter()
            .map(|(_, report)| &report["excuses"])
            .chain([own])
            .filter_map(Value::as_array);
        let excuses: HashSet<_> =
            lists.flatten().filter_map(|it| Some((it[0].as_str()?, it[1].as_str()))).collect();
        let mut all = Vec::new();
        // The mark of dead letters is no consumer.
        for group in lag.groups.iter().filter(|it| !it.overview.id.starts_with(MARK_PREFIX)) {
            let id = &*group.overview.id;
            let total = Total::of_topics(&group.topics, &|name| (self.visible)(ResourceKind::Topic, name));
            let verdict = judge(&Look {
                is_queue: group.overview.kind == GroupKind::Share,
                is_running: group.overview.members > 0 || elsewhere.working.contains(id),
                known: total.known,
                uncommitted: total.uncommitted,
                limit: None,
                is_reported: &|code| excuses.contains(&(code, Some(shortened(id)))),
                has_unlisted: &|code| excuses.contains(&(code, None)),
            });
            if verdict != Verdict::Fine && (self.visible)(ResourceKind::Group, id) {
                all.push(Judged { id, total, verdict });
            }
        }
        all.sort_by_key(|it| Reverse((it.total.known, it.id)));
        all
    }

    /// Lists the groups with this verdict.
    fn lagging(&mut self, judged: &[Judged<'_>], verdict: Verdict) {
        let (kind, severity, words, detail) = match verdict {
            Verdict::Fine => return,
            Verdict::Behind => (
                "live_lag",
                "warning",
                "running groups are behind",
                "If the lag keeps growing, add consumers or make them faster.",
            ),
            Verdict::Stopped => (
                "stopped_lag",
                "warning",
                "stopped groups are behind",
                "It has no members. Start its consumers, or delete it with its offsets if nobody needs it.",
            ),
            Verdict::Unknown => (
                "unknown_lag",
                "note",
                "groups have partitions without a commit",
                "The lag leaves them out. They wait, unless the consumers started at the end.",
            ),
        };
        let groups = || judged.iter().filter(|it| it.verdict == verdict);
        self.fold(kind, groups().count(), words);
        for Judged { id, total, .. } in groups().take(KIND_ITEMS_MAX) {
            let state = match (verdict, total.known) {
                (Verdict::Unknown, _) => {
                    format!("has no commit in partitions with {} records", total.uncommitted)
                }
                (_, lag) => {
                    let bound = if total.is_incomplete() { "at least " } else { "" };
                    format!("is {bound}{} behind", counted(lag, "record"))
                }
            };
            // Clients choose names, so there is no command if a name is not safe to paste into a terminal.
            let command = shell::command(&self.here("ottla group describe"), id);
            self.add(kind, severity, &format!("Group {id:?} {state}"), detail, command);
            self.link("group", id);
        }
    }

    fn restricted_lag(&mut self, lag: &LagSnapshot) {
        let visible = self.visible;
        if lag.groups.iter().any(|group| {
            !visible(ResourceKind::Group, &group.overview.id)
                || group.topics.iter().any(|it| !visible(ResourceKind::Topic, &it.name))
        }) {
            let detail = "You may not describe all groups and their topics.";
            self.add("restricted_lag", "note", "A part of the lag was not checked", detail, None);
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
