//! Observes a group in one partition: what waits for it, since when, and what it has lost or skipped since the last review.

use std::time::Duration;

use ottla_health::consumers::{Limits, Observation, Verdict, Wait};
use ottla_records::Offset;
use ottla_storage::{GroupListing, LogBounds, deletion_notes, gaps::gaps_of};
use tokio::time::timeout;

use super::{
    group_positions::{GroupPosition, Members, PositionKind},
    pass::{Facts, Results},
    reviewer::Reviewer,
};
use crate::{
    consumers::history::{Basis, PairKey, Tracked},
    quoted,
    topics::read::{Unread, first_after, first_unread},
};

/// The most searches for the oldest unread record in one review, and the time for each. The next review does the others.
const READS_MAX: usize = 2000;
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// A group that has committed within this time needs no such search, because it will probably move on.
const IDLE_MS_MIN: i64 = 10_000;
/// A member that has left before it was stuck may be in a loop of crashes. The broker waits for it for this many times `alert.group.stuck.ms`.
const ABSENCES_MAX: i64 = 3;

/// A group in a partition, after an observation.
pub(super) struct Observed<'a> {
    pub(super) position: &'a GroupPosition,
    pub(super) key: PairKey,
    pub(super) bounds: LogBounds,
    pub(super) tracked: Tracked,
    pub(super) observation: Observation,
    pub(super) lost: u64,
    pub(super) skipped: u64,
}

impl Observed<'_> {
    pub(super) fn lag(&self) -> i64 {
        self.observation.lag()
    }
}

impl Reviewer<'_> {
    /// `None` if the group has read everything, and had at the last review. The second result is the pause from which it has returned.
    pub(super) async fn observe<'p>(
        &self,
        group: &GroupListing,
        position: &'p GroupPosition,
        limits: &Limits,
        facts: &Facts,
        results: &mut Results,
    ) -> Option<(Observed<'p>, Option<i64>)> {
        let log = position.log();
        let now = facts.now;
        let key = PairKey::of_log(&group.id, log.id());
        let bounds = log.bounds();
        let known = self
            .tracked
            .get(&key)
            .copied()
            .or_else(|| self.broker.env().consumer_history.contents().faults.get(&key).copied());
        let end = bounds.last_stable.0;
        let gaps = gaps_of(&**log);
        let (work, offset, idle_ms) = match position.kind {
            PositionKind::Committed { offset, at } => {
                (offset.0, offset.0, self.broker.clock().wall().0 - at.0)
            }
            PositionKind::Fetched(_) if known?.wait.verdict() == Verdict::Healthy => {
                self.await_member(key, &known?, now, results);
                return None;
            }
            PositionKind::Fetching(offset) | PositionKind::Fetched(offset) => (offset.0, offset.0, 0),
            PositionKind::Uncommitted { since } => match known.filter(|it| it.wait.work() == -1) {
                Some(known) => (-1, known.empty_until, 0),
                None => (-1, search(results, first_after(log, since)).await??.0, 0),
            },
            PositionKind::Queue { start, work, .. } => (work, start.0, 0),
        };
        let unmoved = known.filter(|it| it.wait.work() == work && it.empty_until >= offset);
        let (mut empty_until, mut timestamp) =
            unmoved.map_or((offset, None), |it| (it.empty_until, it.timestamp));
        let lost = lost_records(position, empty_until, timestamp.is_some(), facts, results);
        if let Some(ends) = &mut results.read_ends {
            let read_end = if matches!(position.kind, PositionKind::Uncommitted { .. }) {
                Offset::ZERO
            } else {
                Offset(empty_until)
            };
            ends.entry(log.id()).and_modify(|it| *it = read_end.min(*it)).or_insert(read_end);
        }
        let basis = match position.kind {
            PositionKind::Committed { offset, .. } if offset < bounds.log_start => Basis::Nothing,
            PositionKind::Committed { .. } | PositionKind::Queue { .. } => Basis::Commit,
            PositionKind::Uncommitted { .. } => Basis::Nothing,
            PositionKind::Fetching(_) | PositionKind::Fetched(_) => Basis::Fetch,
        };
        results.exposed.extend((basis == Basis::Nothing).then(|| log.id()));
        results.logs_of_members.extend((basis == Basis::Fetch).then(|| log.id()));
        if bounds.high_watermark.0 < 0 || (known.is_none() && offset >= bounds.high_watermark.0 && work >= 0)
        {
            return None;
        }
        // The deleted records count in the next review if this one has begun before their deletion.
        let counted = facts.deleted.get(&log.id()).map_or(0, |(_, start)| start.0);
        if empty_until < counted {
            empty_until = counted;
            timestamp = None;
        }
        let mut skipped = 0;
        if let Some(known) = known.filter(|it| it.basis == Basis::Nothing) {
            let from = known.empty_until.max(counted);
            if let Some(to) =
                self.skipped_to(group, position, from, (known.wait.work() != work).then_some(work)).await
            {
                skipped = gaps.records(from..to).unsigned_abs();
                empty_until = empty_until.max(to);
                timestamp = None;
            }
        }
        // An observation numbers the records without the gaps.
        let observation_from = |empty_until: i64| {
            let rank = match position.kind {
                PositionKind::Queue { jobs, .. } => gaps.rank(bounds.high_watermark.0) - jobs,
                _ => 0,
            };
            let rank = rank.max(gaps.rank(empty_until.max(bounds.log_start.0)));
            Observation { work, position: rank, end: gaps.rank(end), at: now }
        };
        let is_old = known.is_some_and(|it| {
            it.wait.has_waited(observation_from(empty_until), limits.grace_ms(self.stuck_after_ms))
        });
        if timestamp.is_none()
            && (bounds.log_start.0..end).contains(&empty_until)
            && (unmoved.is_some() || is_old || idle_ms >= IDLE_MS_MIN)
        {
            let found = search(results, first_unread(log, Offset(empty_until)..bounds.last_stable)).await;
            // The search passes over records that are deleted meanwhile, and the next review must count those.
            match found.filter(|_| log.bounds().log_start.0 <= empty_until) {
                Some(Unread::At(first, time)) => (empty_until, timestamp) = (first.0, Some(time.0)),
                Some(Unread::NotBefore(first)) => empty_until = first.0,
                None => {}
            }
        }
        let observation = observation_from(empty_until);
        let mut wait = known.map_or_else(|| Wait::new(observation, idle_ms), |it| it.wait);
        let pause_ms = wait.observe(observation, self.stuck_after_ms);
        let ages = [known.and_then(|it| it.least_age_ms), self.age_ms(timestamp)];
        let least_age_ms = ages.into_iter().flatten().min().filter(|_| observation.lag() > 0);
        let tracked = Tracked { wait, empty_until, timestamp, least_age_ms, basis };
        Some((Observed { position, key, bounds, tracked, observation, lost, skipped }, pause_ms))
    }

    /// Keeps the history of a member that has left before it was stuck.
    fn await_member(&self, key: PairKey, known: &Tracked, now: i64, results: &mut Results) {
        if known.basis == Basis::Fetch
            && known.wait.verdict() == Verdict::Healthy
            && known.wait.still_ms(now) < ABSENCES_MAX.saturating_mul(self.stuck_after_ms)
        {
            results.seen.insert(key);
            results.logs_of_members.insert(key.log());
        }
    }

    /// The offset at which a consumer of the group has started, if that was the end, and records have waited from `from` on.
    async fn skipped_to(
        &self,
        group: &GroupListing,
        position: &GroupPosition,
        from: i64,
        new_commit: Option<i64>,
    ) -> Option<i64> {
        let mut skips = self.broker.env().fetch_positions.skips(position.log().id());
        skips.retain(|it| it.to.0 > from && new_commit.is_none_or(|commit| commit >= it.to.0));
        if skips.is_empty() {
            return None;
        }
        let members = Members::load(self.broker, &self.settings, group).await.ok()?;
        // A consumer can skip, commit and leave between two reviews.
        skips.retain(|skip| {
            members.as_ref().map_or(new_commit.is_some(), |it| it.fetchers.contains(&skip.fetcher))
        });
        let to = skips.iter().map(|it| it.to.0).min()?;
        let GroupPosition { topic, partition, .. } = position;
        tracing::info!(
            "group {} has skipped from offset {from} to {to} in {}-{partition}",
            quoted(&group.id),
            topic.name
        );
        Some(to)
    }

    pub(super) fn age_ms(&self, timestamp: Option<i64>) -> Option<i64> {
        timestamp.filter(|it| *it >= 0).map(|it| self.broker.clock().wall().0.saturating_sub(it))
    }
}

/// Runs a search in a log, unless the review has made too many. `None` leaves it to the next review.
async fn search<T>(results: &mut Results, search: impl Future<Output = T>) -> Option<T> {
    if results.reads >= READS_MAX {
        return None;
    }
    let found = timeout(READ_TIMEOUT, search).await.ok();
    // One slow log must not delay the other groups again and again.
    results.reads += if found.is_some() { 1 } else { READS_MAX / 4 };
    found
}

/// How many records a group has lost since the last review. It had nothing to read before `first`. A queue counts its losses itself.
fn lost_records(
    position: &GroupPosition,
    first: i64,
    is_first_readable: bool,
    facts: &Facts,
    results: &mut Results,
) -> u64 {
    let log = position.log();
    let Some((counted, start)) = facts.deleted.get(&log.id()).copied() else { return 0 };
    let offset = match position.kind {
        PositionKind::Committed { offset, .. }
        | PositionKind::Fetching(offset)
        | PositionKind::Fetched(offset) => offset.0,
        PositionKind::Uncommitted { .. } => first,
        PositionKind::Queue { .. } => return 0,
    };
    if offset < start.0 {
        results.overtaken.insert(log.id());
    }
    // Consumers of transactions stop before the last marker. Older releases have deleted such markers without a note.
    let notes = deletion_notes(&**log);
    let may_have_markers = notes.has_markers() || (facts.is_first_count && notes.cause_of(start).is_none());
    let gaps = gaps_of(&**log);
    let may_be_marker = gaps.records(first..start.0) == 1 && !is_first_readable && may_have_markers;
    if may_be_marker { 0 } else { gaps.records(first.max(counted.0)..start.0).unsigned_abs() }
}
