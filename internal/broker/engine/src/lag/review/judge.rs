//! Applies the rules to a group in each of its topics, and records what it has lost there.

use std::{collections::BTreeMap, time::Duration};

use ottla_health::{
    consumers::{
        Backlog, Limits, MIRROR_SOURCE_GROUP, Observation, Risk, UsualPause, Verdict, WARNING_MS, Wait,
    },
    lag::{LAG_MAX, records_behind},
};
use ottla_storage::{
    GroupKind, GroupListing, StateStoreError,
    gaps::{gaps_of, records_in},
};

use super::{
    cases::{Judged, LagExplanation},
    group_positions::{GroupPosition, Members, PositionKind},
    observe::Observed,
    pass::{Facts, Results},
    reviewer::{Reviewer, TRACKED_BYTES},
};
use crate::{
    Topic,
    consumers::{
        fetch_positions::Position,
        history::{Change, LossCause, PairKey},
    },
    settings::{WaitLimits, awaited_groups},
    topics::losses::{self, Count, cause_of_deletion},
};

/// A consumer that runs fetches at least this often.
const FETCH_PAUSE_MAX: Duration = Duration::from_secs(60);

impl Reviewer<'_> {
    /// `is_spared` tells that the disk limit waits for the group.
    pub(super) async fn judge_group(
        &mut self,
        group: &GroupListing,
        positions: &[GroupPosition],
        is_spared: bool,
        facts: &Facts,
        results: &mut Results,
    ) -> Result<(), StateStoreError> {
        let mut judged = Vec::new();
        for positions in positions.chunk_by(|one, other| one.topic.id == other.topic.id) {
            judged.extend(self.judge_in_topic(group, positions, is_spared, facts, results).await?);
        }
        results.cases.add(&group.id, &judged);
        Ok(())
    }

    async fn judge_in_topic(
        &mut self,
        group: &GroupListing,
        positions: &[GroupPosition],
        is_spared: bool,
        facts: &Facts,
        results: &mut Results,
    ) -> Result<Option<Judged>, StateStoreError> {
        let env = self.broker.env();
        let topic = &positions[0].topic;
        let now = facts.now;
        let pause_key = PairKey::of_topic(&group.id, topic.id);
        let limits = self.limits(group, topic, is_spared);
        let mut observed = Vec::new();
        let mut pause_ms = None;
        for position in positions {
            if let Some((it, pause)) = self.observe(group, position, &limits, facts, results).await {
                observed.push(it);
                pause_ms = pause_ms.max(pause);
            }
        }
        let usual_pause = self.follow_usual_pause(pause_key, group, pause_ms, &observed, now);
        let tolerance_ms = UsualPause::tolerance_ms(usual_pause, self.stuck_after_ms);
        let old_work = observed.iter().filter_map(|it| it.tracked.wait.old_work(now)).min();
        let is_held_back = self.is_held_back(group, facts);
        let is_suspect = |it: &Observed<'_>| it.lag() > 0 || it.tracked.wait.verdict() != Verdict::Healthy;
        let has_waited =
            |it: &Observed<'_>| it.tracked.wait.age_ms(now) >= limits.grace_ms(self.stuck_after_ms);
        let members = match observed.iter().any(|it| is_suspect(it) && has_waited(it)) {
            true => Members::load(self.broker, &self.settings, group).await?,
            false => None,
        };
        // The other members of a group may read other topics.
        let runs = members.as_ref().map_or(group.has_members, |it| it.subscription.may_have(&topic.name))
            || self.broker.queues().has_http_workers(&group.id);
        for Observed { position, tracked, observation, .. } in &mut observed {
            old_work.into_iter().for_each(|since| tracked.wait.discount_wait_behind(since, now));
            let is_stuck_without_lag = observation.lag() == 0 && tracked.wait.verdict() == Verdict::Stuck;
            if is_held_back
                || (is_stuck_without_lag
                    && runs
                    && self.has_returned(position, *observation, members.as_ref()))
            {
                tracked.wait = Wait::new(*observation, 0);
            }
            tracked.wait.judge(*observation, tolerance_ms);
        }
        let risk = observed.iter().filter_map(|it| self.risk(it, limits, usual_pause, facts)).min();
        self.record_losses(group, topic, &observed, facts);
        self.keep_history(&observed, results);

        let worst = observed.iter().max_by_key(|it| (it.tracked.wait.verdict(), it.tracked.wait.age_ms(now)));
        let Some(Observed { key, tracked, .. }) = worst.filter(|_| !is_held_back) else { return Ok(None) };
        let verdict = tracked.wait.verdict();
        let waited_ms = tracked.wait.age_ms(now);
        if verdict != Verdict::Healthy {
            results.faults.insert(*key, *tracked);
        }
        let has_lost = env.consumer_history.contents().has_lost(&group.id, topic.id, env.clock.wall().0);
        Ok(Some(Judged {
            topic: topic.name.clone(),
            verdict,
            runs,
            is_stopped: verdict == Verdict::Stuck
                && !runs
                && tracked.wait.still_ms(now) > tolerance_ms + WARNING_MS,
            records: observed.iter().map(|it| it.lag()).fold(0, i64::saturating_add),
            is_partial: !topic.partitions.iter().all(|log| env.ownership.leads(log)),
            waited_ms,
            risk: risk.filter(|_| has_lost != Some(true)),
            explanation: self
                .explain_lag(&observed, usual_pause, runs, now)
                .filter(|_| has_lost == Some(false)),
        }))
    }

    /// Whether consumers wait for new records. They commit nothing until one arrives.
    fn has_returned(
        &self,
        position: &GroupPosition,
        observation: Observation,
        members: Option<&Members>,
    ) -> bool {
        let now = self.broker.clock().monotonic();
        let fetches = &self.broker.env().fetch_positions;
        let is_recent = &|it: &Position| now <= it.fetched_at + FETCH_PAUSE_MAX;
        let reached =
            members.and_then(|it| fetches.furthest(position.log().id(), &it.fetchers, now, is_recent));
        matches!(position.kind, PositionKind::Queue { .. })
            || reached.is_some_and(|it| gaps_of(&**position.log()).rank(it.0) >= observation.end)
    }

    fn follow_usual_pause(
        &mut self,
        key: PairKey,
        group: &GroupListing,
        pause_ms: Option<i64>,
        observed: &[Observed<'_>],
        now: i64,
    ) -> Option<UsualPause> {
        let history = &self.broker.env().consumer_history;
        let known = history.contents().usual_pauses.get(&key).copied();
        let usual_pause =
            pause_ms.map(|pause_ms| UsualPause::after_return(known, pause_ms, now)).or(known)?;
        if Some(usual_pause) != known {
            history.change(Change::UsualPause(key, Some(usual_pause)));
        }
        let pauses =
            observed.iter().any(|it| it.lag() > 0 && it.tracked.wait.age_ms(now) >= self.stuck_after_ms);
        if group.has_members && !pauses && pause_ms.is_none() {
            self.running_since.entry(key).or_insert(now);
        } else {
            self.running_since.remove(&key);
        }
        Some(usual_pause)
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
        let retention = match settings.retention_age.filter(|_| !settings.is_retention_paused) {
            // `expired-records-wait` tells when the waiting for these ends.
            _ if settings.built_in.retention
                && (is_queue || group.has_members || group.id.starts_with(MIRROR_SOURCE_GROUP)) =>
            {
                None
            }
            Some(age) if settings.built_in.retention => Some(age.max(WaitLimits::built_in().idle)),
            age => age,
        };
        Limits {
            retention_ms: retention.map(ms),
            retention_bytes: settings.retention_bytes.filter(|_| !settings.is_retention_paused),
            // `risk` replaces the number.
            disk_bytes: (settings.deletes_old_records
                && settings.tiering.is_none()
                && !settings.waits_for_queues
                && !is_spared)
                .then_some(0),
        }
    }

    fn risk(
        &self,
        it: &Observed<'_>,
        limits: Limits,
        usual_pause: Option<UsualPause>,
        facts: &Facts,
    ) -> Option<Risk> {
        let Observed { position, bounds, tracked, observation, .. } = it;
        if observation.lag() == 0 {
            return None;
        }
        let size = position.log().size();
        let offsets =
            records_in(&**position.log(), bounds.log_start..bounds.high_watermark).max(1).unsigned_abs();
        // The built-in retention ignores old timestamps, and waits for a week after a group has stopped.
        let idle_ms =
            position.committed_at().map_or(i64::MAX, |at| self.broker.clock().wall().0.saturating_sub(at.0));
        let age_max = match position.topic.settings.built_in.retention {
            true => tracked.wait.age_ms(facts.now).min(idle_ms),
            false => i64::MAX,
        };
        let backlog = Backlog {
            age_ms: self.age_ms(tracked.timestamp).map(|it| it.min(age_max)),
            least_age_ms: tracked.least_age_ms,
            bytes: (u128::from(size) * observation.lag() as u128 / u128::from(offsets)) as u64,
        };
        let disk_bytes =
            limits.disk_bytes.filter(|_| facts.crowding.contains(&position.topic.id)).map(|_| size);
        Limits { disk_bytes, ..limits }.risk(
            &tracked.wait,
            *observation,
            backlog,
            usual_pause,
            self.stuck_after_ms,
        )
    }

    /// Says why a lag is harmless, if its size alone would suggest a fault.
    fn explain_lag(
        &self,
        observed: &[Observed<'_>],
        usual_pause: Option<UsualPause>,
        runs: bool,
        now: i64,
    ) -> Option<LagExplanation> {
        let shown_lag = |it: &Observed<'_>| match it.position.kind {
            PositionKind::Committed { offset, .. } => {
                let log = it.bounds.log_start.0..it.bounds.high_watermark.0;
                records_behind(offset.0, log, &gaps_of(&**it.position.log()))
            }
            PositionKind::Queue { jobs, .. } => jobs,
            PositionKind::Fetching(_) | PositionKind::Fetched(_) | PositionKind::Uncommitted { .. } => 0,
        };
        let seems_wrong = observed.iter().map(shown_lag).fold(0, i64::saturating_add) > LAG_MAX
            || observed.iter().any(|it| match it.position.kind {
                PositionKind::Committed { offset, .. } => offset < it.bounds.log_start,
                PositionKind::Queue { jobs, .. } => jobs > 0 && !runs,
                PositionKind::Fetching(_) | PositionKind::Fetched(_) | PositionKind::Uncommitted { .. } => {
                    false
                }
            });
        let mut waiting = observed.iter().filter(|it| it.lag() > 0).peekable();
        if waiting.peek().is_some() {
            let keeps_up = runs && waiting.any(|it| it.tracked.wait.has_moved());
            let explanation =
                usual_pause.and_then(UsualPause::usual_ms).map(LagExplanation::Pauses).filter(|_| !keeps_up);
            return explanation.or(keeps_up.then_some(LagExplanation::KeepsUp)).filter(|_| seems_wrong);
        }
        let is_blocked = |it: &&Observed<'_>| {
            it.bounds.last_stable < it.bounds.high_watermark
                && (seems_wrong || it.tracked.wait.idle_ms(now) >= self.stuck_after_ms)
        };
        let open = observed
            .iter()
            .filter(is_blocked)
            .find_map(|it| it.position.log().open_transactions().into_iter().min_by_key(|it| it.first));
        match open.map(|it| it.producer.id) {
            Some(producer) => {
                Some(LagExplanation::Transaction(producer, self.broker.transactions().id_of_open(producer)))
            }
            None => seems_wrong.then_some(LagExplanation::NothingToRead),
        }
    }

    fn record_losses(&self, group: &GroupListing, topic: &Topic, observed: &[Observed<'_>], facts: &Facts) {
        let mut by_cause = BTreeMap::<LossCause, u64>::new();
        for it in observed.iter().filter(|it| it.lost > 0) {
            let log = it.position.log();
            if let Some(cause) = cause_of_deletion(&**log, facts.deleted[&log.id()].1) {
                *by_cause.entry(cause).or_default() += it.lost;
            }
        }
        let skipped = Count { records: observed.iter().map(|it| it.skipped).sum(), is_partial: false };
        losses::record(self.broker.env(), Some(&group.id), topic, LossCause::Skip, skipped, i64::MAX);
        let committed_at = observed.iter().map(|it| match it.position.kind {
            PositionKind::Committed { at, .. } => at.0,
            PositionKind::Fetching(_) => i64::MAX,
            PositionKind::Fetched(_) | PositionKind::Uncommitted { .. } | PositionKind::Queue { .. } => 0,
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
        for Observed { position, key, bounds, tracked, observation, .. } in observed {
            let is_done = (0..).contains(&observation.work) && observation.work >= bounds.high_watermark.0;
            let is_idle_queue = matches!(position.kind, PositionKind::Queue { jobs: ..=0, .. });
            if (is_done || is_idle_queue) && tracked.wait.verdict() == Verdict::Healthy {
                continue;
            }
            results.has_backlog |= observation.lag() > 0;
            if self.tracked.len() < len_max || self.tracked.contains_key(key) {
                self.tracked.insert(*key, *tracked);
                results.seen.insert(*key);
            } else {
                results.cases.is_incomplete |= observation.lag() > 0;
            }
        }
    }
}
