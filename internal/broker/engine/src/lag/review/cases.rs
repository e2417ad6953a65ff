//! Turns the verdicts on groups into the cases of conditions. A group has one case of each condition, for its worst topic.

use std::{collections::BTreeMap, fmt::Display, sync::Arc};

use ottla_budget::RAISE_BUDGET;
use ottla_health::{
    Case, CaseSize, Cause, Named,
    catalogue::{GROUP_FALLS_BEHIND, GROUP_STOPPED, GROUP_STUCK, LAG_EXPLAINED, RECORDS_AT_RISK},
    consumers::{Risk, Verdict, time_span},
    shortened,
};
use ottla_records::ProducerId;
use ottla_storage::{GroupStore, StateStoreError, conditions::Conditions};

const WARNINGS: [&Cause; 3] = [&GROUP_STUCK, &GROUP_FALLS_BEHIND, &RECORDS_AT_RISK];
const NOTES: [&Cause; 2] = [&GROUP_STOPPED, &LAG_EXPLAINED];

/// A group in a topic.
pub(super) struct Judged {
    pub(super) topic: Arc<str>,
    pub(super) verdict: Verdict,
    /// Whether it has members or workers for this topic.
    pub(super) runs: bool,
    /// Whether it has been stuck without them for so long that the operator knows.
    pub(super) is_stopped: bool,
    pub(super) records: i64,
    /// Whether other brokers lead some partitions of the topic, which `records` leaves out.
    pub(super) is_partial: bool,
    pub(super) waited_ms: i64,
    pub(super) risk: Option<Risk>,
    pub(super) explanation: Option<LagExplanation>,
}

/// Why a lag is harmless.
pub(super) enum LagExplanation {
    KeepsUp,
    /// With the usual pause in milliseconds.
    Pauses(i64),
    /// With the transactional id, if this broker coordinates it.
    Transaction(ProducerId, Option<Arc<str>>),
    NothingToRead,
    NeverCommits,
}

#[derive(Default)]
pub(super) struct Cases {
    by_code: BTreeMap<&'static str, Vec<Case>>,
    /// Whether the memory was too small for the history of some groups.
    pub(super) is_incomplete: bool,
}

impl Cases {
    pub(super) fn set_unknown(conditions: &Conditions, why: &dyn Display) {
        WARNINGS.into_iter().for_each(|cause| conditions.set_unknown(cause, why));
    }

    pub(super) fn add(&mut self, group: &str, topics: &[Judged]) {
        let mut add = |cause: &Cause, case: Case, it: &Judged| self.push(cause, case, group, &it.topic);
        if let Some((risk, it)) = topics.iter().filter_map(|it| Some((it.risk?, it))).min_by_key(|it| it.0) {
            let detail = format!("unread records in topic {}: {}; {risk}", it.topic, it.shown_records());
            add(&RECORDS_AT_RISK, Case::new(group, &detail), it);
        }
        let faults = topics.iter().filter(|it| it.verdict != Verdict::Healthy);
        if let Some(it) = faults.max_by_key(|it| (!it.is_stopped, it.verdict, it.records)) {
            let cause = match it.verdict {
                _ if it.is_stopped => &GROUP_STOPPED,
                Verdict::FallsBehind => &GROUP_FALLS_BEHIND,
                _ => &GROUP_STUCK,
            };
            let records = it.shown_records();
            let waited = time_span(it.waited_ms);
            let detail = format!("records that wait in topic {}: {records}, for at least {waited}", it.topic);
            // The backlog of a stopped group grows, and that is no news.
            add(cause, Case::new(group, &detail).with_size(if it.runs { it.records as u64 } else { 0 }), it);
        } else if let Some((explanation, it)) =
            topics.iter().find_map(|it| Some((it.explanation.as_ref()?, it)))
        {
            add(&LAG_EXPLAINED, explanation.case(group, &it.topic), it);
        }
    }

    /// Explains the lag of a group that has only the offsets that the broker has given it.
    pub(super) fn add_without_commits(&mut self, group: &str, topic: &str) {
        self.push(&LAG_EXPLAINED, LagExplanation::NeverCommits.case(group, topic), group, topic);
    }

    /// Adds to the case of each stuck group an open transaction that holds its offsets. The case stays a warning, because a consumer
    /// that keeps failing within its transactions has such offsets too.
    pub(super) async fn name_transactions(&mut self, store: &dyn GroupStore) -> Result<(), StateStoreError> {
        let Some(cases) = self.by_code.get_mut(GROUP_STUCK.code) else { return Ok(()) };
        let pending = BTreeMap::from_iter(store.pending_groups().await?);
        for case in cases {
            let id = case.names.iter().find_map(|name| match name {
                Named::Group(group) => pending.get(group),
                _ => None,
            });
            let Some(id) = id else { continue };
            let detail = format!(
                "{}; the open transaction of producer {id:?} holds its offsets, and its consumers cannot start until that ends",
                case.detail
            );
            case.detail = shortened(&detail).into();
            case.names.push(Named::TransactionalId(id.clone()));
        }
        Ok(())
    }

    fn push(&mut self, cause: &Cause, case: Case, group: &str, topic: &str) {
        let mut case = case.with_argument(group).naming(Named::Group(group.into()));
        case.labels = vec![("group", shortened(group).into()), ("topic", topic.into())];
        self.by_code.entry(cause.code).or_default().push(case.naming(Named::Topic(topic.into())));
    }

    pub(super) fn publish(mut self, conditions: &Conditions) {
        for cause in WARNINGS.into_iter().chain(NOTES) {
            conditions.set(cause, self.by_code.remove(cause.code).unwrap_or_default());
        }
        if self.is_incomplete {
            Self::set_unknown(
                conditions,
                &format_args!("groups have lag in too many partitions; {RAISE_BUDGET}"),
            );
        }
    }
}

impl Judged {
    fn shown_records(&self) -> String {
        format!("{}{}", self.records, if self.is_partial { " or more" } else { "" })
    }
}

impl LagExplanation {
    fn case(&self, group: &str, topic: &str) -> Case {
        let case = |why: &dyn Display| Case::new(group, &format_args!("in topic {topic}, {why}"));
        match self {
            Self::KeepsUp => case(&"it makes progress, and does not fall further behind"),
            Self::Pauses(ms) => case(&format_args!("it has returned after pauses of {}", time_span(*ms))),
            Self::Transaction(_, Some(id)) => {
                case(&format_args!("it waits for the open transaction of producer {id:?}"))
                    .naming(Named::TransactionalId(id.to_string()))
            }
            Self::Transaction(producer, None) => case(&format_args!(
                "it waits for the open transaction of the producer with id {}",
                producer.0
            )),
            Self::NothingToRead => case(&"only markers, aborted records or deleted records remain"),
            Self::NeverCommits => {
                case(&"it has never committed, so its offsets do not show what it has read")
            }
        }
    }
}
