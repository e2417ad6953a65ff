//! Remembers when each route is due, so that a round reads only the routes that it serves. It also spaces the rounds.
//!
//! A *survey* reads all routes from the database, and begins a new agenda. The agenda only saves surveys: it expires after
//! [`periodic::DELIVERY`], and whenever anything happens besides additions and successful appends.
//!
//! Invariant: until then, a route with records is listed no later than its first due time, unless its source is *held*.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::Duration,
};

use ottla_records::TimestampMs;
use ottla_storage::{QueueChange, Route, RouteRow, RouteSummary};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

use crate::{metadata::route_sources::Outgoing, services::periodic};

/// Reading one route alone costs about as much as this many routes of a survey.
const SINGLE_READ_COST: usize = 8;

pub(super) struct Agenda {
    times: BTreeMap<RouteRow, TimestampMs>,
    by_time: BTreeSet<(TimestampMs, RouteRow)>,
    /// The sources with a route that is blocked, outdated or has an outgoing batch. Only a survey can keep their records in order.
    held: BTreeSet<Arc<str>>,
    /// At least the space that all routes take.
    pub(super) bytes: u64,
    expiry: Instant,
    /// When the last round began, by both clocks.
    last_round: Option<(TimestampMs, Instant)>,
}

/// The records that were stored since the agenda was last updated.
#[derive(Default)]
pub(super) struct Additions {
    routes: Mutex<BTreeMap<RouteRow, RouteSummary>>,
    pub(super) noted: Notify,
}

impl Agenda {
    /// It has expired.
    pub(super) fn new() -> Self {
        Self {
            times: BTreeMap::new(),
            by_time: BTreeSet::new(),
            held: BTreeSet::new(),
            bytes: 0,
            expiry: Instant::now(),
            last_round: None,
        }
    }

    /// Forgets all routes. The caller must then list or hold each route of the survey.
    pub(super) fn renew(&mut self, survey: &[RouteSummary]) {
        *self = Self {
            bytes: survey.iter().map(RouteSummary::disk_bytes).sum(),
            expiry: Instant::now() + periodic::DELIVERY,
            last_round: self.last_round,
            ..Self::new()
        };
    }

    pub(super) fn expire(&mut self) {
        self.expire_within(Duration::ZERO);
    }

    pub(super) fn expire_within(&mut self, time: Duration) {
        self.expiry = self.expiry.min(Instant::now() + time);
    }

    /// A route that is listed for an earlier time keeps that time.
    pub(super) fn list(&mut self, route: &Route, time: TimestampMs) {
        let row = route.to_row();
        let known = self.times.entry(row.clone()).or_insert(time);
        self.by_time.remove(&(*known, row.clone()));
        *known = time.min(*known);
        self.by_time.insert((*known, row));
    }

    /// Leaves a route to the surveys, with all others of its source.
    pub(super) fn hold(&mut self, route: &Route) {
        if let Some((row, time)) = self.times.remove_entry(&route.to_row()) {
            self.by_time.remove(&(time, row));
        }
        self.held.insert(Outgoing::of(route).map_or_else(|| route.source.clone(), |it| it.origin.source));
    }

    /// Removes and returns the routes that a round should serve now. `None` if it needs a survey, or if that is cheaper.
    pub(super) fn take_due(&mut self, now: TimestampMs) -> Option<Vec<Route>> {
        if self.expiry <= Instant::now() {
            return None;
        } else if !self.linger().is_zero() {
            return Some(Vec::new());
        }
        let due = Vec::from_iter(self.by_time.iter().take_while(|it| it.0 <= now).cloned());
        if due.len() * SINGLE_READ_COST > self.times.len()
            || due.iter().any(|(_, row)| self.held.contains(&row.source))
        {
            return None;
        }
        for entry in &due {
            self.by_time.remove(entry);
            self.times.remove(&entry.1);
        }
        Some(due.into_iter().map(|(_, row)| Route::from_row(row)).collect())
    }

    pub(super) fn begin_round(&mut self, now: TimestampMs) {
        self.last_round = Some((now, Instant::now()));
    }

    /// How long due records must still wait for others to share their round. A backlog does not wait: its records were already due
    /// in the last round.
    pub(super) fn linger(&self) -> Duration {
        match (self.last_round, self.by_time.first()) {
            (Some((wall, began)), Some((first, _))) if *first > wall => {
                periodic::DELIVERY_LINGER.saturating_sub(began.elapsed())
            }
            _ => Duration::ZERO,
        }
    }

    /// The time until the next round or survey.
    pub(super) fn wait(&self, now: TimestampMs) -> Duration {
        let until_due = self.by_time.first().map_or(Duration::MAX, |(first, _)| {
            Duration::from_millis(first.0.saturating_sub(now.0).max(0).unsigned_abs())
        });
        until_due.max(self.linger()).min(self.expiry.saturating_duration_since(Instant::now()))
    }
}

impl Additions {
    /// Describes the records that these changes add.
    pub(super) fn of(changes: &[QueueChange]) -> Vec<RouteSummary> {
        let summary = |change: &QueueChange| {
            let QueueChange::Add(row, records) = change else { return None };
            Some(RouteSummary {
                route: Route::from_row(row.clone()),
                records: records.len() as u64,
                bytes: records.iter().map(|it| it.batch.len() as u64).sum(),
                first_due: records.iter().map(|it| it.due).min()?,
            })
        };
        changes.iter().filter_map(summary).collect()
    }

    /// Call this after the commit.
    pub(super) fn note(&self, added: Vec<RouteSummary>) {
        let mut routes = self.routes.lock();
        for mut summary in added {
            let row = summary.route.to_row();
            if let Some(earlier) = routes.get(&row) {
                summary.records += earlier.records;
                summary.bytes += earlier.bytes;
                summary.first_due = summary.first_due.min(earlier.first_due);
            }
            routes.insert(row, summary);
        }
        self.noted.notify_one();
    }

    pub(super) fn take(&self) -> impl Iterator<Item = RouteSummary> + use<> {
        mem::take(&mut *self.routes.lock()).into_values()
    }
}

#[cfg(test)]
mod tests {
    use ottla_storage::{Destination, Random, SeededRandom};

    use super::*;

    fn route(number: u64) -> Route {
        Route {
            source: format!("later-{number:04}").into(),
            destination: Destination::Scheduled { topic: "now".into(), partition: 0 },
        }
    }

    /// It has 1,000 routes for the far future, and does not expire during a test.
    fn agenda() -> Agenda {
        let mut agenda = Agenda { expiry: Instant::now() + Duration::from_hours(1), ..Agenda::new() };
        (0..1000).for_each(|it| agenda.list(&route(it), TimestampMs(i64::MAX)));
        agenda
    }

    #[test]
    fn it_returns_exactly_the_routes_that_are_due() {
        let random = SeededRandom::new(1);
        let mut agenda = agenda();
        let mut added = Vec::new();
        for now in 0..500 {
            let number = random.next_u64() % 40;
            let due = now + (random.next_u64() % 50) as i64;
            agenda.list(&route(number), TimestampMs(due));
            added.push((number, due));
            let expected = BTreeSet::from_iter(added.iter().filter(|it| it.1 <= now).map(|it| it.0));
            added.retain(|it| !expected.contains(&it.0));
            let mut taken = agenda.take_due(TimestampMs(now)).unwrap();
            taken.sort_by_key(Route::to_row);
            assert_eq!(taken, Vec::from_iter(expected.into_iter().map(route)));
        }
    }

    #[test]
    fn a_held_source_needs_a_survey_only_when_it_is_due() {
        let mut agenda = agenda();
        agenda.hold(&Route { destination: Destination::Unpartitioned { topic: "now".into() }, ..route(1) });
        agenda.list(&route(1), TimestampMs(9));
        agenda.list(&route(2), TimestampMs(5));
        assert_eq!(agenda.take_due(TimestampMs(8)), Some(vec![route(2)]));
        assert_eq!(agenda.take_due(TimestampMs(9)), None);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_record_that_closely_follows_a_round_lingers() {
        let mut agenda = agenda();
        agenda.list(&route(1), TimestampMs(100));
        assert_eq!(agenda.wait(TimestampMs(97)), Duration::from_millis(3));
        assert_eq!(agenda.take_due(TimestampMs(100)), Some(vec![route(1)]));
        agenda.begin_round(TimestampMs(100));

        // This is a backlog.
        agenda.list(&route(1), TimestampMs(100));
        assert_eq!(agenda.take_due(TimestampMs(100)), Some(vec![route(1)]));

        agenda.list(&route(1), TimestampMs(101));
        assert_eq!(agenda.take_due(TimestampMs(101)), Some(Vec::new()));
        assert_eq!(agenda.wait(TimestampMs(101)), periodic::DELIVERY_LINGER);
        tokio::time::advance(periodic::DELIVERY_LINGER).await;
        assert_eq!(agenda.take_due(TimestampMs(110)), Some(vec![route(1)]));
    }
}
