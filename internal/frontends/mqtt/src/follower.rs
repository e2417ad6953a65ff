//! Reads each new record of the routed topics once, and gives its message to the hub.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque, btree_map::Entry},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use ottla_budget::INLINE_BYTES;
use ottla_engine::{
    records::{Page, PageRequest},
    topics::read::Isolation,
};
use ottla_records::{LogId, Offset};
use ottla_storage::{
    Log, ReadError, ReadRequest,
    conditions::{
        Case,
        catalogue::{SKIPPED_RECORDS, UNROUTABLE_RECORDS},
    },
};
use tokio::{
    task::yield_now,
    time::{Instant, error::Elapsed, sleep_until, timeout},
};

use crate::{
    commit::Commit,
    hub::{Position, WorkSinceYield},
    memory::Use,
    outbox::Run,
    record::{Location, Message},
    server::Server,
};

/// The pause after a failed read of a log.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The longest wait for the follower, and for its next step. Beyond these, a new subscription can get older messages. A burst
/// of a million retained messages puts the follower some seconds behind.
const SETTLE_MAX: Duration = Duration::from_secs(20);
const SETTLE_STEP_MAX: Duration = Duration::from_secs(2);

/// Why records are read.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Purpose {
    /// For the follower.
    Following,
    /// For sessions that are behind. The routes may have changed since the follower read the records.
    Backlog,
    /// For entries that exist already.
    Entries,
    /// For the receipts of QoS 2, also behind an open transaction.
    Receipts,
}

impl Server {
    /// Follows the routed topics for ever.
    pub(crate) async fn follow(&self) {
        let mut changes = self.broker().catalog().topic_changes();
        let mut adoptions = self.term.adoptions();
        loop {
            self.find_logs(|_| true);
            let watch = self.network.handle.watch(self.logs.borrow().values());
            let mut due = self.all_logs();
            let mut failed = BTreeSet::new();
            let mut retry_at = Instant::now();
            loop {
                let mut work = WorkSinceYield::default();
                self.follow_runs(&mut due, &mut work).await;
                let logs = Vec::from_iter(std::mem::take(&mut due));
                for (at, &log) in logs.iter().enumerate() {
                    self.prepare_reads(&logs, at);
                    // The end of the run makes the log due again.
                    if self.outbox.order.borrow().runs.iter().any(|run| run.log == log) {
                        continue;
                    }
                    match self.advance(log, &mut work).await {
                        Ok(has_more) => due.extend(has_more.then_some(log)),
                        Err(error) => {
                            self.broker().failures().failed_in(
                                &self.log_name(log),
                                "reading records for MQTT",
                                &error,
                            );
                            failed.insert(log);
                        }
                    }
                }
                self.progress.notify_waiters();
                tokio::select! {
                    biased;
                    _ = changes.changed() => break,
                    _ = adoptions.changed() => break,
                    advanced = watch.advanced() => due.extend(advanced.into_iter().map(|log| self.ids.of(log))),
                    () = self.outbox.finished.notified() => {}
                    () = sleep_until(retry_at), if !failed.is_empty() => {
                        due.extend(std::mem::take(&mut failed));
                        retry_at = Instant::now() + RETRY_PAUSE;
                    }
                    () = async {}, if !due.is_empty() => {}
                }
                if !due.is_empty() {
                    yield_now().await;
                }
            }
        }
    }

    /// Adopts the current partitions of the routed topics. A new one is read from its start if its topic `is_known`.
    pub(crate) fn find_logs(&self, is_known: impl Fn(&str) -> bool) {
        let topics = self.broker().topics();
        let mut logs = self.logs.borrow_mut();
        let mut hub = self.hub.borrow_mut();
        logs.clear();
        for topic in self.route_history.topics().into_iter().filter_map(|name| topics.named(name)) {
            for log in self.term.partitions(topic) {
                self.term.require(log.id());
                let id = self.ids.of(log.id());
                logs.insert(id, log.clone());
                if let Entry::Vacant(vacant) = hub.positions.entry(id) {
                    let bounds = log.bounds();
                    let next = if is_known(&topic.name) { bounds.log_start } else { bounds.last_stable };
                    vacant.insert(Position {
                        topic: topic.name.clone(),
                        next,
                        saved: None,
                        checked_from: Offset::ZERO,
                    });
                }
            }
        }
        // The checkpoint must go on naming a deleted topic. Otherwise a start would skip the records of its successor.
        hub.positions
            .retain(|log, position| logs.contains_key(log) || topics.named(&position.topic).is_none());
        self.outbox.order.borrow_mut().is_needed |= logs.len() > 1;
    }

    pub(crate) fn all_logs(&self) -> BTreeSet<LogId> {
        self.logs.borrow().keys().copied().collect()
    }

    /// Call this before reading the log at this place. It announces the reads of later ones, so that they wait for the bucket together.
    pub(crate) fn prepare_reads(&self, logs: &[LogId], at: usize) {
        let at_once = self.broker().capabilities().reads_at_once;
        let first = if at == 0 { 1 } else { at + at_once - 1 };
        let later = logs.iter().take(at + at_once).skip(first.max(at + 1));
        for (log, next) in later.filter_map(|id| self.log(*id)) {
            if next < log.bounds().last_stable {
                log.prepare_read(ReadRequest::new(next, INLINE_BYTES));
            }
        }
    }

    /// Gives the next page of a log to the hub. Returns whether the log has more.
    pub(crate) async fn advance(&self, id: LogId, work: &mut WorkSinceYield) -> Result<bool, ReadError> {
        let Some((log, next)) = self.log(id).filter(|(log, next)| *next < log.bounds().last_stable) else {
            return Ok(false);
        };
        if let Some(position) = self.hub.borrow_mut().positions.get_mut(&id)
            && !self
                .route_history
                .at(Location { log: id, offset: next })
                .any(|it| it.has_topic(&position.topic))
        {
            // The topic has lost its route, so its newer records are not for devices.
            position.next = log.bounds().last_stable;
            position.checked_from = position.next;
            return Ok(false);
        }
        let page = self.read_new(id, next..log.bounds().last_stable).await?;
        for message in page.items {
            self.dispatch(message, work).await;
        }
        self.move_to(id, page.next);
        Ok(page.next < log.bounds().last_stable)
    }

    /// Gives the durable messages of MQTT clients to the hub in the order of their arrival, whatever their logs. Adds those logs
    /// to `due`, which also leaves failed reads and open transactions to [`advance`](Self::advance).
    async fn follow_runs(&self, due: &mut BTreeSet<LogId>, work: &mut WorkSinceYield) {
        // For each log: the messages that were read ahead, and the offset after them. They belong to one flush of the outbox.
        let mut read = BTreeMap::<LogId, (VecDeque<Message>, Offset)>::new();
        let count = self.outbox.order.borrow().runs.len();
        for _ in 0..count {
            let run = self.outbox.order.borrow_mut().runs.pop_front_if(|run| run.commit.outcome().is_some());
            let Some(Run { log: id, commit, end }) = run else { return };
            due.insert(id);
            let Some(batch) = commit.offsets() else { continue };
            while let Some((log, next)) = self.log(id) {
                let stable = log.bounds().last_stable;
                let end = batch.start.plus(end).min(stable);
                if next >= end {
                    break;
                }
                let (messages, read_to) = read.entry(id).or_insert((VecDeque::new(), next));
                if *read_to <= next {
                    let Ok(page) = self.read_new(id, next..batch.end.min(stable)).await else { break };
                    *messages = page.items.into();
                    *read_to = page.next;
                }
                while let Some(message) = messages.pop_front_if(|message| message.location.offset < end) {
                    self.dispatch(message, work).await;
                }
                self.move_to(id, end.min(*read_to));
            }
        }
    }

    async fn read_new(&self, id: LogId, offsets: Range<Offset>) -> Result<Page<Message>, ReadError> {
        let mut page = self.read(id, offsets.clone(), Purpose::Following).await?;
        let raise = |cause, why: String| {
            self.broker().conditions().raise(cause, Case::of_log(&self.log_name(id), &why))
        };
        let unread = page.unreadable.as_ref().map_or(0, |it| it.offsets.end.0.abs_diff(it.offsets.start.0));
        let skipped = page.rejected + unread;
        self.broker().metrics().mqtt.skipped_records.add(skipped);
        self.hub.borrow().report_deleted(id, page.deleted);
        if let Some(position) = self.hub.borrow_mut().positions.get_mut(&id).filter(|_| skipped > 0) {
            position.checked_from = position.checked_from.max(page.next);
        }
        if page.rejected > 0 {
            let (first, last) = (offsets.start, page.next.plus(-1));
            raise(&UNROUTABLE_RECORDS, format!("the last ones are between the offsets {first} and {last}"));
        }
        if let Some(invalid) = page.unreadable.as_ref().filter(|it| !it.is_too_large()) {
            raise(&SKIPPED_RECORDS, format!("MQTT cannot read {invalid}"));
        }
        // A large message ends its page. The journal stores retained messages without compression.
        if let Some(last) = page.items.last_mut()
            && last.retain
            && last.body.len() > self.broker().writer().batch_bytes_max(&self.journal)
        {
            last.retain = false;
            raise(
                &SKIPPED_RECORDS,
                format!("retaining offset {} needs a larger memory.budget", last.location.offset),
            );
        }
        Ok(page)
    }

    async fn dispatch(&self, message: Message, work: &mut WorkSinceYield) {
        if work.must_yield() {
            *work = WorkSinceYield::default();
            yield_now().await;
        }
        while !self.memory.has_space(Use::Unindexed, 0) {
            self.indexed.notified().await;
        }
        self.hub.borrow_mut().dispatch(message, work);
    }

    fn move_to(&self, id: LogId, next: Offset) {
        self.hub.borrow_mut().positions.entry(id).and_modify(|position| position.next = next);
        self.progress.notify_waiters();
    }

    /// Reads messages from the start of these offsets. It skips unreadable records, because all subscribers would wait behind them.
    pub(crate) async fn read(
        &self,
        id: LogId,
        offsets: Range<Offset>,
        purpose: Purpose,
    ) -> Result<Page<Message>, ReadError> {
        let (log, _) = self.log(id).ok_or(ReadError::Deleted)?;
        let routes = self.route_history.clone();
        let topic = self.hub.borrow().positions[&id].topic.clone();
        let unchecked = match purpose {
            Purpose::Following => Offset(i64::MAX),
            Purpose::Backlog => self.hub.borrow().positions[&id].checked_from,
            Purpose::Entries | Purpose::Receipts => Offset::ZERO,
        };
        let request = PageRequest {
            offsets,
            isolation: if purpose == Purpose::Receipts {
                Isolation::Uncommitted
            } else {
                Isolation::Committed
            },
            read_bytes: INLINE_BYTES,
            items_max: usize::MAX,
            bytes_max: self.memory.plan().page,
        };
        // Otherwise, a permission for one Kafka topic would reach the subscribers of another.
        let is_routed_here = move |message: &Message| {
            message.location.offset >= unchecked
                || routes.at(message.location).any(|it| *it.topic_of(&message.topic) == topic)
        };
        let reader = self.broker().reader();
        let page = reader.read(&log, request, move |it| Message::of(id, it).filter(&is_routed_here)).await?;
        Ok(Page { next: page.unreadable.as_ref().map_or(page.next, |it| it.offsets.end), ..page })
    }

    pub(crate) fn log_name(&self, id: LogId) -> Arc<str> {
        self.logs.borrow().get(&id).map(|log| log.name()).unwrap_or_default()
    }

    /// A routed log, with the offset that the follower reads next.
    pub(crate) fn log(&self, id: LogId) -> Option<(Arc<dyn Log>, Offset)> {
        let log = self.logs.borrow().get(&id).filter(|log| !log.is_deleted())?.clone();
        Some((log, self.hub.borrow().positions.get(&id)?.next))
    }

    /// Waits until the hub has seen every message that has arrived so far.
    pub(crate) async fn settle(&self) {
        let settled = async {
            timeout(SETTLE_STEP_MAX, Commit::all(self.outbox.pending())).await?;
            let ends =
                Vec::from_iter(self.logs.borrow().iter().map(|(id, log)| (*id, log.bounds().last_stable)));
            let unread = || -> i64 {
                ends.iter().filter_map(|(id, end)| Some((end.0 - self.log(*id)?.1.0).max(0))).sum()
            };
            while let before @ 1.. = unread() {
                let step = async {
                    while unread() >= before {
                        self.progress.notified().await;
                    }
                };
                timeout(SETTLE_STEP_MAX, step).await?;
            }
            Ok::<_, Elapsed>(())
        };
        let _ = timeout(SETTLE_MAX, settled).await;
    }
}
