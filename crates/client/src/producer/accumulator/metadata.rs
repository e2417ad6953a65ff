//! Applies new metadata, and decides when more is needed.

use std::collections::BTreeSet;

use super::*;
use crate::net::cluster_id;

/// The maximum number of missing topics to remember although no record waits for them.
const FORGOTTEN_MAX: usize = 1000;
/// How long a topic may be missing before it is logged. A new topic may take a moment to appear.
const MISSING_AFTER: Duration = Duration::from_secs(1);

impl Accumulator {
    /// Applies new metadata.
    pub(crate) fn learn(&mut self, cluster: &Arc<Cluster>, wall: TimestampMs, now: Duration) {
        if cluster.incarnation != self.cluster.incarnation {
            self.leave_cluster(now);
        }
        self.state += 1;
        self.not_learnt = None;
        self.cluster = cluster.clone();
        self.budget.set_brokers(cluster.brokers.len());
        let (least, most) = self.settings.backoff;
        let row = self.row();
        let mut jitter = self.jitter.clone();
        self.each_refresh(|refresh| {
            refresh.answered(now, row, |answers| jitter.backoff(answers, least, most));
        });
        self.jitter = jitter;
        for topic in self.by_name.values().copied().collect::<Vec<_>>() {
            match cluster.topics.get(&self.topics[topic].name) {
                Some(Ok(told)) => {
                    if self.topics[topic].is_replaced_by(told) {
                        self.retire_identity();
                    }
                    self.topics[topic].told(told);
                    self.resolve(topic, wall, now);
                }
                Some(Err(code)) => self.missing(topic, *code),
                None if self.topics[topic].pending.is_empty() => {}
                None => self.topics[topic].refresh.want(),
            }
            self.choose_pending_account(topic);
        }
        self.forget_unknown(now);
        for at in 0..self.slots.len() {
            self.lead(at, now);
        }
        self.queues.retain(|route, queue| cluster.brokers.contains_key(&route.broker) || !queue.is_idle());
        self.after_unlock.ready.push(QueueTicket::try_all_again(&self.budget));
    }

    /// Drops all that was learnt from a cluster that was replaced. The caller must not report the responses of
    /// that cluster any more.
    fn leave_cluster(&mut self, now: Duration) {
        // The new cluster may have given the id to another producer. A transaction's id belongs to its session.
        if self.settings.is_idempotent && self.transaction.is_none() {
            self.identity = None;
        }
        self.queues.clear();
        self.parked.clear();
        self.topics.iter_mut().for_each(Topic::forget_description);
        let replaced = cluster_id::replaced().with_kind(ErrorKind::Retriable);
        for at in 0..self.slots.len() {
            self.end_stall(at);
            let slot = &mut self.slots[at];
            slot.leader = None;
            slot.held = None;
            slot.is_queued = false;
            slot.failures = 0;
            slot.partition
                .start_over(&replaced)
                .into_iter()
                .for_each(|settled| self.settle(at, settled, now));
            self.touch(at, now);
        }
    }

    /// Gives up the producer id, because a topic has a new id. A new cluster with the id of the old one shows only in this way,
    /// and it may have given the producer id to another producer.
    fn retire_identity(&mut self) {
        if self.settings.is_idempotent && self.transaction.is_none() {
            self.identity = None;
            self.slots.iter_mut().for_each(|slot| slot.partition.retire_identity());
        }
    }

    /// Updates the leader of a partition.
    fn lead(&mut self, at: usize, now: Duration) {
        let slot = &self.slots[at];
        let leader = self.topics[slot.topic].leader(slot.index);
        if leader != slot.leader {
            self.unqueue(at);
            let slot = &mut self.slots[at];
            // A backoff or throttle of the old leader does not apply to the new one.
            slot.not_before = now;
            slot.leader = leader;
            slot.held = None;
            if leader.is_some() {
                self.end_stall(at);
                self.choose_account(at);
            }
            self.touch(at, now);
        }
        if leader.is_none() {
            let missing = self.topics[self.slots[at].topic].missing.clone();
            let error =
                missing.unwrap_or_else(|| Error::new(ErrorKind::Retriable, "the partition has no leader"));
            self.stall(at, &error, true, now);
        }
        self.want_leader(at);
    }

    /// Asks for metadata if a slot has records and no leader. Returns whether that is so.
    pub(super) fn want_leader(&mut self, at: usize) -> bool {
        let is_stuck = self.slots[at].leader.is_none() && self.slots[at].bytes > 0;
        if is_stuck {
            self.refresh.want();
        }
        is_stuck
    }

    /// Moves waiting records into their partitions, now that the topic is known. Records for unknown
    /// partitions keep waiting.
    fn resolve(&mut self, topic: usize, wall: TimestampMs, now: Duration) {
        let pending = mem::take(&mut self.topics[topic].pending);
        let is_ready = |pending: &Pending| self.topics[topic].is_ready_for(&pending.record);
        let (ready, pending): (VecDeque<_>, VecDeque<_>) = pending.into_iter().partition(is_ready);
        let known = &mut self.topics[topic];
        match pending.is_empty() {
            true => known.refresh.settle(),
            false => known.refresh.want(),
        }
        known.pending = pending;
        for Pending { record, outcome, since, opening, bytes } in ready {
            self.after_unlock.ready.push(self.budget.give_back(self.topics[topic].pending_account, bytes));
            let appended = self.choose(topic, &record).and_then(|slot| {
                let fit = self.slots[slot].partition.fit(&record, wall, &self.settings.limits);
                self.budget.take(self.slots[slot].account, fit.bytes());
                let delivery = self.append(slot, &record, fit, Arrival { now: || since, wall, opening })?;
                self.touch(slot, now);
                Ok(delivery)
            });
            match appended {
                Ok(delivery) => {
                    self.after_unlock.news.push(News::Moved(outcome, vec![delivery.into_moved()]));
                }
                Err(error) => self.give_back(outcome, record, error),
            }
        }
    }

    /// Removes unknown topics that no record waits for. The time of the last question about them is kept for
    /// a while. Otherwise, a caller that sends to a missing topic in a loop would cause a request each time.
    pub(super) fn forget_unknown(&mut self, now: Duration) {
        let row = self.row();
        let Self { topics, by_name, unknown, vacant, last_topic, forgotten, .. } = self;
        forgotten.retain(|_, refresh| refresh.is_in_row(now, row));
        unknown.retain(|at| {
            let topic = &mut topics[*at];
            let is_waited_for = !topic.pending.is_empty();
            if !topic.is_known() && !is_waited_for && topic.slots().next().is_none() {
                by_name.remove(&topic.name);
                if topic.refresh.is_in_row(now, row) && forgotten.len() < FORGOTTEN_MAX {
                    forgotten.insert(topic.name.clone(), mem::take(&mut topic.refresh));
                }
                vacant.push(*at);
                *last_topic = usize::MAX;
            }
            is_waited_for
        });
    }

    /// Brokers reported an error instead of the topic.
    fn missing(&mut self, topic: usize, code: ErrorCode) {
        let error = Error::refused(code, &format!("describing topic {}", self.topics[topic].name), None);
        if code.is_retriable() {
            if !self.topics[topic].pending.is_empty() {
                self.topics[topic].refresh.want();
            }
            if self.slots.iter().any(|slot| slot.topic == topic && slot.bytes > 0) {
                self.refresh.want();
            }
            self.topics[topic].missing = Some(error);
            return;
        }
        self.give_back_all(topic, &error);
    }

    /// A topic or partition that records have waited for longer than creating it takes, and the brokers'
    /// error.
    pub(crate) fn missing_topic(&self, now: Duration) -> Option<(Arc<str>, Error)> {
        self.unknown.iter().find_map(|topic| {
            let topic = &self.topics[*topic];
            let oldest = topic.pending.front()?;
            let is_late = oldest.since.saturating_add(MISSING_AFTER) <= now;
            let missing = topic.missing_for(&oldest.record)?;
            is_late.then(|| (topic.name.clone(), missing))
        })
    }

    /// Fetching metadata has failed.
    pub(crate) fn not_learnt(&mut self, error: Error) {
        self.not_learnt = Some(error);
        self.each_refresh(RefreshSchedule::unanswered);
    }

    /// When to ask brokers for metadata, if it is needed.
    pub(crate) fn asks_at(&self) -> Option<Duration> {
        let unknown = self.unknown.iter().filter_map(|topic| self.topics[*topic].refresh.due());
        unknown.chain(self.refresh.due()).min()
    }

    /// The topics to ask brokers about now, if metadata is needed.
    pub(crate) fn metadata_wanted(&mut self, now: Duration) -> Option<Vec<Arc<str>>> {
        self.asks_at().filter(|due| *due <= now)?;
        // One response covers all topics.
        self.each_refresh(RefreshSchedule::ask);
        Some(self.topics_in_use())
    }

    /// Responses are consecutive if less than this time passes between them.
    fn row(&self) -> Duration {
        2 * self.settings.backoff.1
    }

    fn each_refresh(&mut self, mut act: impl FnMut(&mut RefreshSchedule)) {
        act(&mut self.refresh);
        self.unknown.iter().for_each(|topic| act(&mut self.topics[*topic].refresh));
    }

    /// The topics with pending records, and those that got records since the last call.
    pub(crate) fn topics_in_use(&mut self) -> Vec<Arc<str>> {
        let mut in_use: BTreeSet<usize> =
            self.slots.iter().filter(|slot| slot.bytes > 0).map(|slot| slot.topic).collect();
        for (at, topic) in self.topics.iter_mut().enumerate() {
            if mem::take(&mut topic.is_in_use) || !topic.pending.is_empty() {
                in_use.insert(at);
            }
        }
        in_use.into_iter().map(|topic| self.topics[topic].name.clone()).collect()
    }
}
