//! Keeps a partition that takes no records from delaying the others.
//!
//! A partition is *stalled* if it has no leader, or if its leader has refused its last batch. Its records then count
//! against the account of its topic instead of its leader's, and records that may go to any partition avoid it.

use super::*;

/// How long a partition or a broker may take nothing before that counts as a failure. An election takes less.
const PATIENCE: Duration = Duration::from_secs(1);

/// The state of a stalled partition.
#[derive(Clone, Copy)]
pub(super) struct Stall {
    since: Duration,
    /// Whether its records wait for another attempt. Otherwise they have failed.
    is_retried: bool,
}

impl Slot {
    /// Whether records that may go to any partition should avoid this one. An empty partition gets records
    /// again, because only an attempt shows that it has recovered.
    pub(super) fn is_avoided(&self) -> bool {
        self.stall.is_some() && self.bytes > 0
    }
}

impl Accumulator {
    /// Notes that a partition takes no records, and why.
    pub(super) fn stall(&mut self, at: usize, error: &Error, is_retried: bool, now: Duration) {
        let slot = &mut self.slots[at];
        let since = slot.stall.map_or(now, |stall| stall.since);
        slot.stall = Some(Stall { since, is_retried });
        if slot.bytes > 0 && (!is_retried || since.saturating_add(PATIENCE) <= now) {
            self.stalls_to_log.insert(at, error.clone());
        }
        self.state += 1;
        self.choose_account(at);
    }

    /// Notes that a partition has taken a batch, or has a new leader.
    pub(super) fn end_stall(&mut self, at: usize) {
        if self.slots[at].stall.take().is_some() {
            self.stalls_to_log.remove(&at);
            self.state += 1;
        }
    }

    /// Moves the bytes of a slot to the right account. The backlog of a stall stays in the topic's account,
    /// because it would fill that of the leader.
    pub(super) fn choose_account(&mut self, at: usize) {
        let slot = &mut self.slots[at];
        let of_topic = self.topics[slot.topic].stalled_account;
        let has_backlog = slot.account == of_topic && slot.bytes > self.settings.limits.batch_bytes;
        let leader = slot.leader.filter(|_| slot.stall.is_none() && !has_backlog);
        let account = leader.map_or(of_topic, Account::Broker);
        let before = mem::replace(&mut slot.account, account);
        let bytes = slot.bytes;
        self.move_bytes(before, account, bytes);
    }

    /// Moves the records that wait for a topic to the right account. If brokers have reported the topic or the
    /// partition as missing, the records must leave space for new topics.
    pub(super) fn choose_pending_account(&mut self, topic: usize) {
        let topic = &mut self.topics[topic];
        let is_missing = topic.missing.is_some() || topic.is_known();
        let account = if is_missing { topic.stalled_account } else { Account::NewTopics };
        let before = mem::replace(&mut topic.pending_account, account);
        if before != account {
            let bytes = topic.pending.iter().map(|pending| pending.bytes).sum();
            self.move_bytes(before, account, bytes);
        }
    }

    fn move_bytes(&mut self, from: Account, to: Account, bytes: usize) {
        if from != to {
            self.after_unlock.ready.push(self.budget.move_bytes(from, to, bytes));
            // A sender that stayed in the queue of the old account would block that queue.
            self.after_unlock.ready.push(QueueTicket::try_all_again(&self.budget));
        }
    }

    /// Whether the partition of a slot has taken nothing for a while, although others of its topic work.
    pub(super) fn fails_alone(&self, at: usize, now: Duration) -> bool {
        self.is_failing(at, now) && self.has_working_partition(self.slots[at].topic)
    }

    /// Whether that is true for any partition of a topic.
    pub(crate) fn is_partly_available(&self, topic: &str, now: Duration) -> bool {
        self.by_name.get(topic).is_some_and(|topic| {
            self.topics[*topic].slots().any(|at| self.is_failing(at, now))
                && self.has_working_partition(*topic)
        })
    }

    fn is_failing(&self, at: usize, now: Duration) -> bool {
        let slot = &self.slots[at];
        let is_long_ago = |time: Duration| time.saturating_add(PATIENCE) <= now;
        let queue = slot.route().and_then(|route| self.queues.get(&route));
        slot.stall.is_some_and(|stall| stall.is_retried && is_long_ago(stall.since))
            || queue.is_some_and(|queue| !queue.is_reachable() && is_long_ago(queue.acknowledged_at))
    }

    fn has_working_partition(&self, topic: usize) -> bool {
        self.topics[topic].led_partitions().any(|(_, leader, slot)| {
            let slot = slot.map(|at| &self.slots[at]);
            let route = slot.and_then(Slot::route).unwrap_or(Route::main(leader));
            self.queues.get(&route).is_none_or(BrokerQueue::is_reachable)
                && slot.is_none_or(|slot| slot.stall.is_none())
        })
    }

    /// Whether `take_stalls` would return something.
    pub(crate) fn has_stalls_to_log(&self) -> bool {
        !self.stalls_to_log.is_empty()
    }

    /// The partitions whose stall has gone on since the last call, each with its topic and its last error.
    pub(crate) fn take_stalls(&mut self) -> Vec<(Arc<str>, i32, Error)> {
        let stalls = mem::take(&mut self.stalls_to_log).into_iter();
        let named = |slot: &Slot, error| (self.topics[slot.topic].name.clone(), slot.index, error);
        stalls.map(|(at, error)| named(&self.slots[at], error)).collect()
    }
}
