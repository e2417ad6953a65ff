//! The findings of this broker: its conditions, and the groups that are behind.

use std::{cmp::Reverse, collections::HashSet, sync::Arc};

use ottla_budget::RAISE_BUDGET;
use ottla_engine::{
    Broker,
    conditions::{ShownCondition, names_of},
    diagnostics::suggested_commands,
    lag::{GroupLag, Total},
    queues::delivery::RESEND_GROUP_PREFIX,
    rules::ResourceKind,
};
use ottla_health::{
    ExplainsLag, Finding, Named,
    catalogue::QUEUE_SPACE,
    lag::{Observation, Verdict, judge},
    shortened,
};
use ottla_storage::GroupKind;
use ottla_text::amounts::counted;
use serde_json::{Value, json};

use super::{
    finding_of,
    item::{BrokerFindings, Fold, Item, KIND_ITEMS_MAX, Level, Link},
};
use crate::{
    Monitor, Visible,
    answers::Answers,
    history::growth::{daily_growth, days_left},
    lag::LagSnapshot,
    metrics::facts::Facts,
};

/// Whether a report has the findings that every broker of a cluster would make. Only one broker's report must.
#[derive(Clone, Copy)]
pub(super) enum Shared<'a> {
    /// With the lag, unless that took too long.
    Include(Option<&'a LagSnapshot>, &'a Elsewhere<'a>),
    Omit,
}

/// The other brokers' information about the groups.
pub(super) struct Elsewhere<'a> {
    reports: &'a [(i32, BrokerFindings)],
    /// The queues with a backlog and no members that have HTTP workers, or may have them at a broker that does not answer.
    working: HashSet<Arc<str>>,
}

impl<'a> Elsewhere<'a> {
    pub(super) async fn ask(
        monitor: &Monitor,
        groups: &[GroupLag],
        others: &'a Answers<BrokerFindings>,
    ) -> Self {
        let idle =
            groups.iter().filter(|it| it.overview.kind == GroupKind::Share && it.overview.members == 0);
        let waiting = idle.filter(|it| it.topics.iter().any(|topic| topic.total.known > 0));
        let queues = Vec::from_iter(waiting.map(|it| (it.overview.id.clone(), Some(0))));
        let answers = monitor.has_workers(&queues, &others.missing).await;
        let working = queues.into_iter().zip(answers).filter(|(_, has_some)| *has_some != Some(false));
        Self { reports: &others.parts, working: working.map(|((id, _), _)| id).collect() }
    }
}

/// The findings of this broker, with the lag of running groups first.
pub(super) fn report(
    monitor: &Monitor,
    shared: Shared<'_>,
    visible: Visible<'_>,
    command_flags: &str,
) -> BrokerFindings {
    let broker = &monitor.broker;
    let node = broker.capabilities().moves_shards.then(|| broker.settings().node_id);
    let mut findings = Findings { report: BrokerFindings::default(), broker, node, visible, command_flags };
    findings.report.lag_reasons = findings.lag_reasons();
    let mut judged = Vec::new();
    let mut health = broker.condition_checks().health(visible);
    match shared {
        Shared::Include(Some(lag), elsewhere) => {
            judged = findings.judge(lag, elsewhere);
            findings.lagging(&judged, Verdict::Behind);
            health.unknown.extend(lag.error.iter().map(|error| format!("the lag of groups: {error}")));
        }
        Shared::Include(None, _) => health.unknown.push("the lag of groups: timed out".into()),
        Shared::Omit => health.conditions.retain(|it| *it.cause != QUEUE_SPACE),
    }
    health.conditions.iter().for_each(|it| findings.condition(it));
    // One finding explains all gaps of a broker that is out of touch.
    for gap in health.unknown.iter().filter(|_| broker.ownership().is_in_touch()) {
        let detail = format!("Not checked: {gap}.");
        let item = Item::new("not_checked", Level::Warning, "A check has failed", &detail);
        findings.report.items.push(Item { broker: node, ..item });
    }
    if let Shared::Include(Some(lag), _) = shared {
        findings.group_limit(lag);
        findings.lagging(&judged, Verdict::Stopped);
        findings.lagging(&judged, Verdict::Unknown);
        findings.restricted_lag(lag);
    }
    BrokerFindings { disk: disk(monitor), backup: json!(health.backup), ..findings.report }
}

/// How full the disk is. Null without a data directory that answers.
fn disk(monitor: &Monitor) -> Value {
    let Some(disk) = monitor.broker.condition_checks().disk_use().map(|it| it.dir) else {
        return Value::Null;
    };
    let facts = Facts::of(monitor);
    let history = monitor.history.borrow();
    let daily = daily_growth(&history);
    json!({
        "total_bytes": disk.total_bytes,
        "free_bytes": disk.free_bytes,
        "stored_bytes": facts.topics.iter().map(|topic| topic.size.saturating_sub(topic.remote_size)).sum::<u64>(),
        "remote_bytes": facts.topics.iter().map(|topic| topic.remote_size).sum::<u64>(),
        "growth_bytes_per_day": daily,
        "growth_measured_ms": history.growth().map(|(_, seconds)| seconds * 1000),
        "days_left": daily.and_then(|it| days_left(disk.free_bytes, it)),
    })
}

struct Findings<'a> {
    report: BrokerFindings,
    broker: &'a Broker,
    /// The id of this broker in a cluster. Findings about lag have none, because they belong to no single broker.
    node: Option<i32>,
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
    fn condition(&mut self, ShownCondition { cause, cases, left_out, .. }: &ShownCondition) {
        let template = Finding { broker: self.node.filter(|_| !cause.is_cluster_wide), ..Finding::of(cause) };
        let kind = cause.kind();
        for case in cases.iter().take(KIND_ITEMS_MAX) {
            // `merged` finds out which groups are queues.
            let links = names_of(case).iter().filter_map(|it| match it {
                Named::Group(id) => Some(Link::Group(id.clone())),
                Named::Topic(name) => self.broker.topics().named(name).map(|_| Link::Topic(name.clone())),
                Named::TransactionalId(id) => Some(Link::Transaction(id.clone())),
            });
            let about = links.min_by_key(|it| !matches!(it, Link::Group(_)));
            let item = Item::of(&kind, &finding_of(&template, case, self.command_flags));
            self.report.items.push(Item { about, ..item });
        }
        if cases.is_empty() && *left_out > 0 {
            self.report.items.push(Item::of(&kind, &Finding { folded: *left_out, ..template }));
        } else if let more @ 1.. = cases.len().saturating_sub(KIND_ITEMS_MAX) + left_out {
            // Two causes can share a kind.
            self.report.folds.entry(kind).or_default().more += more;
        }
    }

    fn group_limit(&mut self, lag: &LagSnapshot) {
        if lag.is_incomplete {
            let count = lag.groups.len();
            let detail = format!(
                "Lists and metrics cover only the first {count} groups. Delete unused groups, or {RAISE_BUDGET}."
            );
            let item =
                Item::new("too_many_groups", Level::Warning, "There are too many groups to show", &detail);
            let command = Some(format!("ottla group list {}", self.command_flags));
            self.report.items.push(Item { command, broker: self.node, ..item });
        }
    }

    fn lag_reasons(&self) -> Vec<Vec<String>> {
        let is_visible =
            |name: &Named| !matches!(name, Named::Group(id) if !(self.visible)(ResourceKind::Group, id));
        let mut reasons = Vec::new();
        for it in
            self.broker.conditions().all().iter().filter(|it| it.cause.explains_lag != ExplainsLag::Never)
        {
            let cases =
                it.cases.iter().map(|open| &open.case).filter(|case| case.names.iter().all(is_visible));
            reasons.extend(cases.map(|case| vec![it.cause.code.into(), case.subject.clone()]));
            reasons.extend((it.left_out > 0).then(|| vec![it.cause.code.into()]));
        }
        reasons
    }

    /// The visible groups whose lag is not fine. The largest lag comes first.
    fn judge<'l>(&self, lag: &'l LagSnapshot, elsewhere: &Elsewhere<'_>) -> Vec<Judged<'l>> {
        let reports = elsewhere.reports.iter().map(|(_, report)| report).chain([&self.report]);
        let reasons = reports.flat_map(|it| &it.lag_reasons);
        let reasons: HashSet<_> =
            reasons.filter_map(|it| Some((it.first()?.as_str(), it.get(1).map(String::as_str)))).collect();
        let mut all = Vec::new();
        // The mark of dead letters is no consumer.
        for group in lag.groups.iter().filter(|it| !it.overview.id.starts_with(RESEND_GROUP_PREFIX)) {
            let id = &*group.overview.id;
            let total = Total::of_topics(&group.topics, &|name| (self.visible)(ResourceKind::Topic, name));
            let verdict = judge(&Observation {
                is_queue: group.overview.kind == GroupKind::Share,
                is_running: group.overview.members > 0 || elsewhere.working.contains(id),
                known: total.known,
                uncommitted: total.uncommitted,
                limit: None,
                is_reported: &|code| reasons.contains(&(code, Some(shortened(id)))),
                has_unlisted: &|code| reasons.contains(&(code, None)),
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
        let (kind, words, detail) = match verdict {
            Verdict::Fine => return,
            Verdict::Behind => (
                "live_lag",
                "running groups are behind",
                "If the lag keeps growing, add consumers or make them faster.",
            ),
            Verdict::Stopped => (
                "stopped_lag",
                "stopped groups are behind",
                "It has no members. Start its consumers, or delete it with its offsets if nobody needs it.",
            ),
            Verdict::Unknown => (
                "unknown_lag",
                "groups have partitions without a commit",
                "The lag leaves them out. They wait, unless the consumers started at the end.",
            ),
        };
        let severity = if verdict == Verdict::Unknown { Level::Note } else { Level::Warning };
        let groups = || judged.iter().filter(|it| it.verdict == verdict);
        let more = groups().count().saturating_sub(KIND_ITEMS_MAX);
        self.report.folds.insert(kind.into(), Fold { more, words: Some(words) });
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
            let command =
                suggested_commands::command(&format!("ottla group describe {}", self.command_flags), id);
            let item = Item::new(kind, severity, &format!("Group {id:?} {state}"), detail);
            self.report.items.push(Item { command, about: Some(Link::Group((*id).into())), ..item });
        }
    }

    fn restricted_lag(&mut self, lag: &LagSnapshot) {
        let visible = self.visible;
        if lag.groups.iter().any(|group| {
            !visible(ResourceKind::Group, &group.overview.id)
                || group.topics.iter().any(|it| !visible(ResourceKind::Topic, &it.name))
        }) {
            let detail = "You may not describe all groups and their topics.";
            let title = "A part of the lag was not checked";
            self.report.items.push(Item::new("restricted_lag", Level::Note, title, detail));
        }
    }
}
