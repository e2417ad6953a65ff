//! Names and adds the counts of outcomes, and reports the outcomes that lose jobs.

use ottla_coordinator::share::{Counts, Window};
use ottla_health::catalogue::{QUEUE_DELETED, QUEUE_DROPPED, UNDELIVERED_RECORDS};
use ottla_storage::{
    Log,
    conditions::{Case, CaseSize, CommandKind, Conditions},
    deletion_notes,
};

use crate::settings::WAIT_FOR_QUEUES;

/// The counts with the names that users see.
pub fn named_outcomes(counts: Counts) -> [(&'static str, u64); 5] {
    let Counts { accepted, retried, dead, dropped, deleted } = counts;
    [("accepted", accepted), ("retried", retried), ("dead", dead), ("dropped", dropped), ("deleted", deleted)]
}

/// `None` if any part is unknown.
pub fn sum_outcomes(mut parts: impl Iterator<Item = Option<Counts>>) -> Option<Counts> {
    parts.try_fold(Counts::default(), |sum, part| {
        part.map(|it| Counts {
            accepted: sum.accepted.saturating_add(it.accepted),
            retried: sum.retried.saturating_add(it.retried),
            dead: sum.dead.saturating_add(it.dead),
            dropped: sum.dropped.saturating_add(it.dropped),
            deleted: sum.deleted.saturating_add(it.deleted),
        })
    })
}

/// The losses of a window that have raised their conditions.
pub(super) struct ReportedLosses {
    dropped: u64,
    deleted: u64,
}

impl ReportedLosses {
    pub(super) fn of(window: &Window) -> Self {
        let Counts { dropped, deleted, .. } = window.counts();
        Self { dropped, deleted }
    }

    pub(super) fn has_new_deletions(&self, window: &Window) -> bool {
        window.counts().deleted > self.deleted
    }

    /// Raises conditions for the new losses. `case` makes a case about the queue from a detail.
    pub(super) fn update(
        &mut self,
        window: &mut Window,
        topic: &str,
        log: &dyn Log,
        conditions: &Conditions,
        case: &dyn Fn(String) -> Case,
    ) {
        let before = std::mem::replace(self, Self::of(window));
        if window.take_dropped() {
            conditions.raise(&QUEUE_DROPPED, case(format!("dropped so far: {}", self.dropped)));
        } else if self.dropped > before.dropped {
            // A worker rejects a job on purpose, so this is only a note.
            let detail = "workers have rejected jobs, and the group has no dead-letter topic";
            conditions.raise(&UNDELIVERED_RECORDS, case(detail.into()));
        }
        if self.deleted > before.deleted {
            report_deleted(self.deleted, topic, log, conditions, case);
        }
    }
}

pub(super) fn report_deleted(
    count: u64,
    topic: &str,
    log: &dyn Log,
    conditions: &Conditions,
    case: &dyn Fn(String) -> Case,
) {
    let words = format!("ottla config set --topic={topic} {WAIT_FOR_QUEUES}=true");
    let cause = deletion_notes(log).cause_of(log.bounds().log_start);
    let cause = cause.map(|it| format!(", the last by {}", it.name())).unwrap_or_default();
    let case = case(format!("deleted so far: {count}{cause}")).with_size(count);
    conditions.raise(&QUEUE_DELETED, case.with_command(CommandKind::Client, words));
}
