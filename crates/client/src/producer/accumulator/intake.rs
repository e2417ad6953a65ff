//! Accepting records: choosing the partition, reserving memory, and appending to a batch.

use super::*;

impl Accumulator {
    /// Accepts a record if there is space for it. `ticket` is the caller's place in the queue, if it has
    /// waited.
    pub(crate) fn take(
        &mut self,
        record: &Record,
        wall: TimestampMs,
        now: impl Fn() -> Duration,
        ticket: Option<&mut QueueTicket>,
    ) -> Result<Taken, Refusal> {
        if let Some(closed) = self.closed.as_ref().or(self.transaction_failure()) {
            return Err(Refusal::Failed(closed.clone()));
        }
        let topic = self.topic(&record.topic);
        if !self.topics[topic].is_ready_for(record) {
            return self.hold(topic, record, wall, now(), ticket);
        }
        let mut slot = self.choose(topic, record)?;
        let mut fit = self.slots[slot].partition.fit(record, wall, &self.settings.limits);
        let is_full = matches!(fit, Fit::Opens { .. }) && self.slots[slot].partition.is_open();
        if is_full && record.partition.is_none() {
            // The open batch is full, so the record may as well start a batch of another partition.
            self.slots[slot].partition.close();
            self.topics[topic].batch_completed(self.slots[slot].index);
            self.touch(slot, now());
            slot = self.choose(topic, record)?;
            fit = self.slots[slot].partition.fit(record, wall, &self.settings.limits);
        }
        self.check_size(record, wall, fit.bytes())?;
        let account = self.slots[slot].account;
        let bytes = fit.bytes();
        if !self.take_space(account, bytes, self.slots[slot].bytes == 0, ticket) {
            return Err(Refusal::NoSpace { account, bytes, fails_alone: self.fails_alone(slot, now()) });
        }
        self.last_opening += u64::from(matches!(fit, Fit::Opens { .. }));
        let arrival = Arrival { now: &now, wall, opening: self.last_opening };
        let delivery = self.append(slot, record, fit, arrival)?;
        let mut is_urgent = is_full;
        if matches!(fit, Fit::Opens { .. }) {
            self.touch(slot, now());
            self.state += u64::from(self.slots[slot].stall.is_some());
            let next = self.timers.first().map_or(Duration::MAX, |(due, _)| *due);
            is_urgent |= self.want_leader(slot) || self.slots[slot].is_queued || next < self.looks_at;
        }
        Ok(self.taken(delivery, is_urgent))
    }

    fn taken(&mut self, delivery: Delivery, is_urgent: bool) -> Taken {
        self.unsettled += 1;
        self.counters.queued();
        Taken { delivery, is_urgent }
    }

    /// The index of a topic, which is added if it is new.
    pub(super) fn topic(&mut self, name: &Arc<str>) -> usize {
        let last = self.topics.get(self.last_topic).map(|topic| &topic.name);
        let is_last = last.is_some_and(|last| Arc::ptr_eq(last, name) || last == name);
        if !is_last {
            self.last_topic = match self.by_name.get(name) {
                Some(known) => *known,
                None => self.new_topic(name),
            };
        }
        self.topics[self.last_topic].is_in_use = true;
        self.last_topic
    }

    fn new_topic(&mut self, name: &Arc<str>) -> usize {
        let mut topic = Topic::new(name.clone(), &self.settings.partitioning);
        topic.refresh = self.forgotten.remove(name).unwrap_or_default();
        if let Some(Ok(told)) = self.cluster.topics.get(name) {
            topic.told(told);
        }
        let at = match self.vacant.pop() {
            Some(vacant) => {
                self.topics[vacant] = topic;
                vacant
            }
            None => {
                self.topics.push(topic);
                self.topics.len() - 1
            }
        };
        self.by_name.insert(name.clone(), at);
        if !self.topics[at].is_known() {
            self.unknown.insert(at);
        }
        self.choose_pending_account(at);
        at
    }

    /// Chooses the partition for a record, and returns its slot.
    pub(super) fn choose(&mut self, topic: usize, record: &Record) -> Result<usize, Error> {
        let Self { queues, jitter, topics, slots, .. } = self;
        let is_reachable = |broker, slot: Option<usize>| {
            let slot = slot.map(|at| &slots[at]);
            let route = slot.and_then(Slot::route).unwrap_or(Route::main(broker));
            queues.get(&route).is_none_or(BrokerQueue::is_reachable) && !slot.is_some_and(Slot::is_avoided)
        };
        let chosen = topics[topic].partition(record, || jitter.next(), self.state, is_reachable)?;
        Ok(self.slot(topic, chosen))
    }

    /// The slot of a partition, which is added if it is new.
    pub(super) fn slot(&mut self, topic: usize, index: i32) -> usize {
        let known = &mut self.topics[topic];
        let name = known.name.clone();
        let leader = known.leader(index);
        let next = self.slots.len();
        let stalled_account = known.stalled_account;
        match known.slot(index) {
            Some(Some(slot)) => return *slot,
            Some(none) => *none = Some(next),
            None => {}
        }
        self.slots.push(Slot {
            topic,
            index,
            partition: Partition::new(
                name,
                index,
                self.settings.on_failure.clone(),
                self.transaction.is_some(),
            ),
            leader,
            stall: None,
            held: None,
            account: leader.map_or(stalled_account, Account::Broker),
            bytes: 0,
            timer: None,
            is_queued: false,
            failures: 0,
            not_before: Duration::ZERO,
        });
        next
    }

    /// Checks that the record could ever be accepted. `bytes` is its size in the batch.
    ///
    /// # Errors
    /// The record is too large.
    fn check_size(&self, record: &Record, wall: TimestampMs, bytes: usize) -> Result<(), Error> {
        let most = self.settings.request_bytes;
        if bytes > most && alone(record, wall) > most {
            let what = format!(
                "the record for topic {} has {bytes} bytes, but max_request_size (max.request.size) is \
                 {most}",
                record.topic
            );
            return Err(Error::new(ErrorKind::InvalidRecord, what));
        }
        if bytes > most / 2 && !self.budget.could_take(bytes, most) {
            let what = format!(
                "the record for topic {} has {bytes} bytes, more than memory_budget (buffer.memory) allows \
                 for one record",
                record.topic
            );
            return Err(Error::new(ErrorKind::InvalidRecord, what));
        }
        Ok(())
    }

    /// Joins the queue for space, after a refusal with [`Refusal::NoSpace`].
    pub(crate) fn ticket(&self, account: Account, bytes: usize) -> QueueTicket {
        QueueTicket::behind_all(&self.budget, account, bytes, self.settings.limits.batch_bytes.max(bytes))
    }

    /// Takes memory for a record, if there is space. `is_first` says that no other record waits for its partition.
    fn take_space(
        &self,
        account: Account,
        bytes: usize,
        is_first: bool,
        ticket: Option<&mut QueueTicket>,
    ) -> bool {
        let batch = match account {
            // Other partitions may have filled the account, and only a record shows that this one has recovered.
            Account::Stalled(_) if is_first => usize::MAX,
            // A record that is larger than a batch gets its own.
            _ => self.settings.limits.batch_bytes.max(bytes),
        };
        match ticket {
            Some(ticket) => ticket.try_take(account, bytes, batch),
            None => self.budget.try_take(account, bytes, batch),
        }
    }

    /// Appends a record whose memory is already reserved.
    pub(super) fn append(
        &mut self,
        slot: usize,
        record: &Record,
        fit: Fit,
        arrival: Arrival<impl FnOnce() -> Duration>,
    ) -> Result<Delivery, Error> {
        let Slot { partition, bytes, account, .. } = &mut self.slots[slot];
        let appended = partition.append(record, fit, arrival);
        match appended {
            Ok(delivery) => {
                *bytes += fit.bytes();
                Ok(delivery)
            }
            Err(error) => {
                self.after_unlock.ready.push(self.budget.give_back(*account, fit.bytes()));
                let what = format!("the record for topic {} cannot be encoded", record.topic);
                Err(Error::because(ErrorKind::InvalidRecord, what, error))
            }
        }
    }

    /// Holds a record back until brokers report its topic, and the partition that it names.
    fn hold(
        &mut self,
        topic: usize,
        record: &Record,
        wall: TimestampMs,
        now: Duration,
        ticket: Option<&mut QueueTicket>,
    ) -> Result<Taken, Refusal> {
        let bytes = alone(record, wall);
        self.check_size(record, wall, bytes)?;
        let account = self.topics[topic].pending_account;
        if !self.take_space(account, bytes, self.topics[topic].pending.is_empty(), ticket) {
            return Err(Refusal::NoSpace { account, bytes, fails_alone: false });
        }
        // The default timestamp is the time of arrival, not the time when the topic became known.
        let record = Record { timestamp: Some(record.timestamp.unwrap_or(wall.0)), ..record.copied() };
        let outcome = Outcome::new(record.topic.clone(), -1, self.settings.on_failure.clone());
        self.last_opening += 1;
        let delivery = Delivery::new(outcome.clone(), 0);
        let pending = Pending { record, outcome, since: now, opening: self.last_opening, bytes };
        self.topics[topic].pending.push_back(pending);
        self.topics[topic].refresh.want();
        self.unknown.insert(topic);
        Ok(self.taken(delivery, true))
    }
}
