//! Applies the rules to a group in each of its topics, and records what it has lost there.

use std::{collections::BTreeMap, time::Duration};

use ottla_health::{
    consumers::{Backlog, Habit, Limits, Look, Risk, Verdict, WARNING_MS, Wait},
    lag::{LAG_MAX, records_behind},
};
use ottla_storage::{
    GroupKind, GroupListing, StateStoreError,
    gaps::{gaps_of, records_in},
};

use super::{
    cases::{Excuse, Judged},
    group_positions::{Members, Place, Stand},
    observe::Observed,
    pass::{Facts, Results},
    reviewer::{Reviewer, TRACKED_BYTES, cause_of_deletion},
};
use crate::{
    Topic,
    consumers::{
        fetch_positions::Position,
        history::{Change, LossCause, PairKey},
    },
    settings::awaited_groups,
    topics::losses::{self, Count},
};

/// A consumer that runs fetches at least this often.
const FETCH_PAUSE_MAX: Duration = Duration::from_secs(60);

impl Reviewer<'_> {
    /// `is_spared` tells that the disk limit waits for the group.
    pub(super) async fn judge_group(
        &mut self,
        group: &GroupListing,
        places: &[Place],
        is_spared: bool,
        facts: &Facts,
        results: &mut Results,
    ) -> Result<(), StateStoreError> {
        let mut judged = Vec::new();
        for places in places.chunk_by(|one, other| one.topic.id == other.topic.id) {
            judged.extend(self.judge_in_topic(group, places, is_spared, facts, results).await?);
        }
        results.cases.add(&group.id, &judged);
        Ok(())
    }

    async fn judge_in_topic(
        &mut self,
        group: &GroupListing,
        places: &[Place],
        is_spared: bool,
        facts: &Facts,
        results: &mut Results,
    ) -> Result<Option<Judged>, StateStoreError> {
        let env = self.broker.env();
        let topic = &places[0].topic;
        let now = facts.now;
        let habit_key = PairKey::of_topic(&group.id, topic.id);
        let limits = self.limits(group, topic, is_spared);
        let mut observed = Vec::new();
        let mut pause_ms = None;
        for place in places {
            if let Some((it, pause)) = self.observe(group, place, &limits, facts, results).await {
                observed.push(it);
                pause_ms = pause_ms.max(pause);
            }
        }
        let habit = self.follow_habit(habit_key, group, pause_ms, &observed, now);
        let tolerance_ms = Habit::tolerance_ms(habit, self.patience_ms);
        let old_work = observed.iter().filter_map(|it| it.tracked.wait.old_work(now)).min();
        let is_excused = self.is_held_back(group, facts);
        let is_suspect =
            |it: &Observed<'_>| it.look.lag() > 0 || it.tracked.wait.verdict() != Verdict::Healthy;
        let has_waited =
            |it: &Observed<'_>| it.tracked.wait.age_ms(now) >= limits.patience_ms(self.patience_ms);
        let members = match observed.iter().any(|it| is_suspect(it) && has_waited(it)) {
            true => Members::load(self.broker, &self.settings, group).await?,
            false => None,
        };
        // The other members of a group may read other topics.
        let runs = members.as_ref().map_or(group.has_members, |it| it.subscription.may_have(&topic.name))
            || self.broker.queues().has_http_workers(&group.id);
        for Observed { place, tracked, look, .. } in &mut observed {
            old_work.into_iter().for_each(|since| tracked.wait.excuse_behind(since, now));
            let is_stuck_without_lag = look.lag() == 0 && tracked.wait.verdict() == Verdict::Stuck;
            if is_excused
                || (is_stuck_without_lag && runs && self.has_returned(place, *look, members.as_ref()))
            {
                tracked.wait = Wait::new(*look, 0);
            }
            tracked.wait.judge(*look, tolerance_ms);
        }
        let risk = observed.iter().filter_map(|it| self.risk(it, limits, habit, facts)).min();
        self.record_losses(group, topic, &observed, facts);
        self.keep_history(&observed, results);

        let worst = observed.iter().max_by_key(|it| (it.tracked.wait.verdict(), it.tracked.wait.age_ms(now)));
        let Some(Observed { key, tracked, .. }) = worst.filter(|_| !is_excused) else { return Ok(None) };
        let verdict = tracked.wait.verdict();
        let waited_ms = tracked.wait.age_ms(now);
        if verdict != Verdict::Healthy {
            results.faults.insert(*key, *tracked);
        }
        let has_lost = env.notebook.pages().has_lost(&group.id, topic.id, env.clock.wall().0);
        Ok(Some(Judged {
            topic: topic.name.clone(),
            verdict,
            runs,
            is_stopped: verdict == Verdict::Stuck
                && !runs
                && tracked.wait.still_ms(now) > tolerance_ms + WARNING_MS,
            records: observed.iter().map(|it| it.look.lag()).fold(0, i64::saturating_add),
            is_partial: !topic.partitions.iter().all(|log| env.ownership.leads(log)),
            waited_ms,
            risk: risk.filter(|_| has_lost != Some(true)),
            excuse: self.excuse(&observed, habit, runs, now).filter(|_| has_lost == Some(false)),
        }))
    }

    /// Whether consumers wait for new records. They commit nothing until one arrives.
    fn has_returned(&self, place: &Place, look: Look, members: Option<&Members>) -> bool {
        let now = self.broker.clock().monotonic();
        let positions = &self.broker.env().fetch_positions;
        let is_recent = &|it: &Position| now <= it.fetched_at + FETCH_PAUSE_MAX;
        let reached =
            members.and_then(|it| positions.furthest(place.log().id(), &it.fetchers, now, is_recent));
        matches!(place.stand, Stand::Queue { .. })
            || reached.is_some_and(|it| gaps_of(&**place.log()).rank(it.0) >= look.end)
    }

    fn follow_habit(
        &mut self,
        key: PairKey,
        group: &GroupListing,
        pause_ms: Option<i64>,
        observed: &[Observed<'_>],
        now: i64,
    ) -> Option<Habit> {
        let notebook = &self.broker.env().notebook;
        let known = notebook.pages().habits.get(&key).copied();
        let habit = pause_ms.map(|pause_ms| Habit::after_return(known, pause_ms, now)).or(known)?;
        if Some(habit) != known {
            notebook.change(Change::Habit(key, Some(habit)));
        }
        let pauses =
            observed.iter().any(|it| it.look.lag() > 0 && it.tracked.wait.age_ms(now) >= self.patience_ms);
        if group.has_members && !pauses && pause_ms.is_none() {
            self.running_since.entry(key).or_insert(now);
        } else {
            self.running_since.remove(&key);
        }
        Some(habit)
    }

    /// Whether the broker itself keeps jobs from a queue. That has a condition of its own.
    fn is_held_back(&self, group: &GroupListing, facts: &Facts) -> bool {
        group.kind == Some(GroupKind::Share)
            && (self.broker.live_settings().queue_settings(&group.id).is_paused
                || facts.stalled.contains_key(&group.id))
    }

    fn limits(&self, group: &GroupListing, topic: &Topic, is_spared: bool) -> Limits {
        let settings = &topic.settings;
        let is_queue = group.kind == Some(GroupKind::Share);
        if (is_queue && settings.waits_for_queues) || awaited_groups(&topic.given).any(|it| *it == *group.id)
        {
            return Limits::default();
        }
        let ms = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        Limits {
            retention_ms: settings.retention_age.filter(|_| !settings.is_retention_paused).map(ms),
            retention_bytes: settings.retention_bytes.filter(|_| !settings.is_retention_paused),
            // `risk` replaces the number.
            disk_bytes: (settings.deletes_old_records
                && settings.tiering.is_none()
                && !settings.waits_for_queues
                && !is_spared)
                .then_some(0),
        }
    }

    fn risk(&self, it: &Observed<'_>, limits: Limits, habit: Option<Habit>, facts: &Facts) -> Option<Risk> {
        let Observed { place, bounds, tracked, look, .. } = it;
        if look.lag() == 0 {
            return None;
        }
        let size = place.log().size();
        let offsets =
            records_in(&**place.log(), bounds.log_start..bounds.high_watermark).max(1).unsigned_abs();
        let backlog = Backlog {
            age_ms: self.age_ms(tracked.timestamp),
            least_age_ms: tracked.least_age_ms,
            bytes: (u128::from(size) * look.lag() as u128 / u128::from(offsets)) as u64,
        };
        let disk_bytes = limits.disk_bytes.filter(|_| facts.crowding.contains(&place.topic.id)).map(|_| size);
        Limits { disk_bytes, ..limits }.risk(&tracked.wait, *look, backlog, habit, self.patience_ms)
    }

    /// Says why a lag is harmless, if a single look at its size would call it a fault.
    fn excuse(
        &self,
        observed: &[Observed<'_>],
        habit: Option<Habit>,
        runs: bool,
        now: i64,
    ) -> Option<Excuse> {
        let shown_lag = |it: &Observed<'_>| match it.place.stand {
            Stand::Committed { offset, .. } => {
                let log = it.bounds.log_start.0..it.bounds.high_watermark.0;
                records_behind(offset.0, log, &gaps_of(&**it.place.log()))
            }
            Stand::Queue { jobs, .. } => jobs,
            Stand::Fetching(_) | Stand::Fetched(_) | Stand::Uncommitted { .. } => 0,
        };
        let looks_wrong = observed.iter().map(shown_lag).fold(0, i64::saturating_add) > LAG_MAX
            || observed.iter().any(|it| match it.place.stand {
                Stand::Committed { offset, .. } => offset < it.bounds.log_start,
                Stand::Queue { jobs, .. } => jobs > 0 && !runs,
                Stand::Fetching(_) | Stand::Fetched(_) | Stand::Uncommitted { .. } => false,
            });
        let mut waiting = observed.iter().filter(|it| it.look.lag() > 0).peekable();
        if waiting.peek().is_some() {
            let keeps_up = runs && waiting.any(|it| it.tracked.wait.has_moved());
            let excuse = habit.and_then(Habit::usual_ms).map(Excuse::Pauses).filter(|_| !keeps_up);
            return excuse.or(keeps_up.then_some(Excuse::KeepsUp)).filter(|_| looks_wrong);
        }
        let is_blocked = |it: &&Observed<'_>| {
            it.bounds.last_stable < it.bounds.high_watermark
                && (looks_wrong || it.tracked.wait.idle_ms(now) >= self.patience_ms)
        };
        let open = observed
            .iter()
            .filter(is_blocked)
            .find_map(|it| it.place.log().open_transactions().into_iter().min_by_key(|it| it.first));
        match open.map(|it| it.producer.id) {
            Some(producer) => {
                Some(Excuse::Transaction(producer, self.broker.transactions().id_of_open(producer)))
            }
            None => looks_wrong.then_some(Excuse::NothingToRead),
        }
    }

    fn record_losses(&self, group: &GroupListing, topic: &Topic, observed: &[Observed<'_>], facts: &Facts) {
        let mut by_cause = BTreeMap::<LossCause, u64>::new();
        for it in observed.iter().filter(|it| it.lost > 0) {
            let log = it.place.log();
            if let Some(cause) = cause_of_deletion(&**log, facts.deleted[&log.id()].1) {
                *by_cause.entry(cause).or_default() += it.lost;
            }
        }
        let skipped = Count { records: observed.iter().map(|it| it.skipped).sum(), is_partial: false };
        losses::record(self.broker.env(), Some(&group.id), topic, LossCause::Skip, skipped, i64::MAX);
        let committed_at = observed.iter().map(|it| match it.place.stand {
            Stand::Committed { at, .. } => at.0,
            Stand::Fetching(_) => i64::MAX,
            Stand::Fetched(_) | Stand::Uncommitted { .. } | Stand::Queue { .. } => 0,
        });
        let committed_at = committed_at.max().unwrap_or(0);
        for (cause, records) in by_cause {
            losses::record(
                self.broker.env(),
                Some(&group.id),
                topic,
                cause,
                Count { records, is_partial: false },
                committed_at,
            );
        }
    }

    fn keep_history(&mut self, observed: &[Observed<'_>], results: &mut Results) {
        let len_max = self.broker.env().reviews.bytes_max / 4 * 3 / TRACKED_BYTES;
        for Observed { place, key, bounds, tracked, look, .. } in observed {
            let is_done = (0..).contains(&look.work) && look.work >= bounds.high_watermark.0;
            let is_idle_queue = matches!(place.stand, Stand::Queue { jobs: ..=0, .. });
            if (is_done || is_idle_queue) && tracked.wait.verdict() == Verdict::Healthy {
                continue;
            }
            results.has_backlog |= look.lag() > 0;
            if self.tracked.len() < len_max || self.tracked.contains_key(key) {
                self.tracked.insert(*key, *tracked);
                results.seen.insert(*key);
            } else {
                results.cases.is_incomplete |= look.lag() > 0;
            }
        }
    }
}
