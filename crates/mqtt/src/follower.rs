//! Reads each new record of the routed topics once, and gives its message to the hub.

use std::{
    collections::{BTreeSet, btree_map::Entry},
    sync::Arc,
    time::Duration,
};

use ottla_records::{LogId, Offset};
use ottla_storage::{Log, ReadError};
use tokio::{
    task::yield_now,
    time::{Instant, sleep_until, timeout},
};

use crate::{
    commit::Commit,
    hub::{Position, Turn},
    page::{Page, PageRequest, read_page},
    record::Message,
    server::Server,
};

/// The pause after a failed read of a log.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The longest wait for the follower. Beyond it, a new subscription can get older messages.
const SETTLE_MAX: Duration = Duration::from_secs(1);

/// Why records are read.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Purpose {
    /// To match them against filters.
    Subscriptions,
    /// For entries that exist already. The routes may have changed since.
    Entries,
    /// For the receipts of QoS 2, also behind an open transaction.
    Receipts,
}

impl Server {
    /// Follows the routed topics for ever.
    pub(crate) async fn follow(&self) {
        let mut changes = self.broker().topic_changes();
        loop {
            self.find_logs(|_| true);
            let watch = self.network.handle.watch(self.logs.borrow().values());
            let (mut due, mut failed) = (self.all_logs(), BTreeSet::new());
            let mut retry_at = Instant::now();
            loop {
                let mut turn = Turn::default();
                for log in std::mem::take(&mut due) {
                    match self.advance(log, &mut turn).await {
                        Ok(has_more) => due.extend(has_more.then_some(log)),
                        Err(error) => {
                            self.broker().notices().failed("reading records for MQTT", &error);
                            failed.insert(log);
                        }
                    }
                }
                self.progress.notify_waiters();
                tokio::select! {
                    biased;
                    _ = changes.changed() => break,
                    advanced = watch.advanced() => due.extend(advanced),
                    () = sleep_until(retry_at), if !failed.is_empty() => {
                        due.append(&mut failed);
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
        let (topics, mut logs, mut hub) =
            (self.broker().topics(), self.logs.borrow_mut(), self.hub.borrow_mut());
        logs.clear();
        for topic in self.config.routes.topics().into_iter().filter_map(|name| topics.named(name)) {
            for log in &topic.partitions {
                logs.insert(log.id(), log.clone());
                if let Entry::Vacant(vacant) = hub.positions.entry(log.id()) {
                    let bounds = log.bounds();
                    let next = if is_known(&topic.name) { bounds.log_start } else { bounds.last_stable };
                    vacant.insert(Position { topic: topic.name.clone(), next, saved: None });
                }
            }
        }
        // The checkpoint must go on naming a deleted topic. Otherwise a start would skip the records of its successor.
        hub.positions
            .retain(|log, position| logs.contains_key(log) || topics.named(&position.topic).is_none());
    }

    pub(crate) fn all_logs(&self) -> BTreeSet<LogId> {
        self.logs.borrow().keys().copied().collect()
    }

    /// Gives the next page of a log to the hub. Returns whether the log has more.
    pub(crate) async fn advance(&self, id: LogId, turn: &mut Turn) -> Result<bool, ReadError> {
        let Some((log, next)) = self.log(id).filter(|(log, next)| *next < log.bounds().last_stable) else {
            return Ok(false);
        };
        let page = self.read(id, next..log.bounds().last_stable, Purpose::Subscriptions).await?;
        let counters = &self.broker().metrics().mqtt;
        counters.skipped_records.add(page.skipped);
        counters.dropped.add(page.deleted);
        if page.skipped > 0 {
            let why = format!(
                "it is in {}, from offset {next} to {}. Its key, or its header mqtt.topic, must be an MQTT topic that the \
                 routes send to this Kafka topic",
                log.name(),
                page.next.plus(-1)
            );
            self.broker().notices().failed("sending a record to MQTT subscribers", &why);
        }
        for message in page.items {
            if turn.is_over() {
                *turn = Turn::default();
                yield_now().await;
            }
            if self.hub.borrow_mut().dispatch(message, turn).is_err() {
                self.broker().notices().failed("keeping a retained message", &"raise memory.budget");
            }
        }
        self.hub.borrow_mut().positions.entry(id).and_modify(|position| position.next = page.next);
        Ok(page.next < log.bounds().last_stable)
    }

    /// Reads messages from the start of these offsets.
    pub(crate) async fn read(
        &self,
        id: LogId,
        offsets: std::ops::Range<Offset>,
        purpose: Purpose,
    ) -> Result<Page<Message>, ReadError> {
        let (log, _) = self.log(id).ok_or(ReadError::Deleted)?;
        let (routes, topic) = (self.config.routes.clone(), self.hub.borrow().positions[&id].topic.clone());
        let request = PageRequest {
            offsets,
            is_committed: purpose != Purpose::Receipts,
            bytes_max: self.memory_bytes / 32,
        };
        // Otherwise, a permission for one Kafka topic would reach the subscribers of another.
        let is_routed_here = move |message: &Message| {
            purpose != Purpose::Subscriptions || *routes.topic_of(&message.topic) == topic
        };
        read_page(&log, request, move |record| Message::of(id, record).filter(&is_routed_here)).await
    }

    /// A routed log, with the offset that the follower reads next.
    pub(crate) fn log(&self, id: LogId) -> Option<(Arc<dyn Log>, Offset)> {
        let log = self.logs.borrow().get(&id).filter(|log| !log.is_deleted())?.clone();
        Some((log, self.hub.borrow().positions.get(&id)?.next))
    }

    /// Waits until the hub has seen every message that has arrived so far.
    pub(crate) async fn settle(&self) {
        let settled = async {
            Commit::all(self.outbox.pending()).await;
            let mut ends =
                Vec::from_iter(self.logs.borrow().iter().map(|(id, log)| (*id, log.bounds().last_stable)));
            loop {
                ends.retain(|(id, end)| self.log(*id).is_some_and(|(_, next)| next < *end));
                if ends.is_empty() {
                    return;
                }
                self.progress.notified().await;
            }
        };
        let _ = timeout(SETTLE_MAX, settled).await;
    }
}
