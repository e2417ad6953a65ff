//! Remembers the outcome of each log's last visit. So a log needs about one visit a day, and an idle log needs only one.

use std::collections::BTreeMap;

use ottla_records::{LeaderEpoch, LogId, Offset, TimestampMs};
use ottla_storage::{
    Clock, DeletionNotes,
    conditions::Case,
    erasure::{is_head_due, is_overdue},
    limit_of_age,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{read::ClusterLog, state::Owners, upkeep::Upkeep};

/// The heads of the logs that have had a visit. Its lock comes after that of the state.
#[derive(Default)]
pub(crate) struct Heads(Mutex<BTreeMap<LogId, Head>>);

/// The facts about a log's head in one leader epoch.
#[derive(Clone)]
pub(super) struct Head {
    pub(super) epoch: LeaderEpoch,
    /// The log had no stored record before this offset at that time.
    pub(super) erased_start: Offset,
    pub(super) erased_at: Option<TimestampMs>,
    /// The greatest timestamp of its first batch then. `None` if nobody has read it.
    pub(super) first_time: Option<TimestampMs>,
    /// The next rewrite waits for the erasure delay from this time on.
    pub(super) waits_since: Option<TimestampMs>,
    pub(super) visited_at: Option<Instant>,
    pub(super) failure: Option<Box<Case>>,
}

impl Heads {
    /// The logs that need a visit. Forgets those that have left.
    pub(super) fn due_logs(&self, upkeep: &Upkeep) -> Vec<LogId> {
        let state = upkeep.state.read();
        self.0.lock().retain(|log, head| {
            state.epoch(*log) == Some(head.epoch) && state.logs.get(*log).is_some_and(|it| it.start < it.cut)
        });
        state.logs.all().keys().copied().filter(|log| self.due(upkeep, &state, *log).is_some()).collect()
    }

    /// `None` unless the log needs a visit.
    pub(super) fn begin_visit(&self, upkeep: &Upkeep, log: LogId) -> Option<(ClusterLog, Head)> {
        let state = upkeep.state.read();
        let head = self.due(upkeep, &state, log)?;
        Some((ClusterLog { reader: upkeep.reader.clone(), opened: state.open.get(log)?.clone() }, head))
    }

    pub(super) fn end_visit(&self, log: LogId, head: Head) {
        self.0.lock().insert(log, Head { visited_at: Some(Instant::now()), ..head });
    }

    /// The logs whose deleted records cannot be separated from the others.
    pub(in crate::upkeep) fn failures(&self) -> Vec<Case> {
        self.0.lock().values().filter_map(|head| head.failure.as_deref().cloned()).collect()
    }

    fn due(&self, upkeep: &Upkeep, state: &Owners, log: LogId) -> Option<Head> {
        let content = state.logs.get(log).filter(|it| it.start < it.cut && !upkeep.bucket.is_failing())?;
        let epoch = state.epoch(log)?;
        let known = self.0.lock().get(&log).filter(|it| it.epoch == epoch).cloned();
        let head = known.unwrap_or_else(|| Head::new(epoch));
        let now = upkeep.time.wall();
        if !is_head_due(None, head.waits_since, now)
            || head.visited_at.is_some_and(|at| at.elapsed() < upkeep.options.retention_interval)
        {
            return None;
        }
        let opened = state.open.get(log)?;
        let settings = opened.settings.lock();
        let may_have_deleted = head.erased_start < content.start && is_head_due(head.erased_at, None, now);
        let may_have_expired = settings.retention_age.is_some_and(|age| {
            head.first_time.is_none_or(|time| is_overdue(time, limit_of_age(&upkeep.time, age)))
                && content.start < settings.cleanable_end(content.bounds().last_stable)
                && content.start < settings.expirable_end(DeletionNotes::in_traffic(&opened.traffic))
        });
        (may_have_deleted || may_have_expired).then_some(head)
    }
}

impl Head {
    fn new(epoch: LeaderEpoch) -> Self {
        Self {
            epoch,
            erased_start: Offset::ZERO,
            erased_at: None,
            first_time: None,
            waits_since: None,
            visited_at: None,
            failure: None,
        }
    }

    /// Notes that the log has no stored record before `start`.
    pub(super) fn note_erased(&mut self, start: Offset, first_time: Option<TimestampMs>, now: TimestampMs) {
        self.erased_start = start;
        self.erased_at = Some(now);
        self.first_time = first_time;
    }
}
