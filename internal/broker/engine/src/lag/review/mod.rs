//! Watches the records that groups and queues have not read. `ottla_health::consumers` has the rules.
//!
//! | module | contents |
//! |---|---|
//! | `reviewer` | one pass over all groups |
//! | `pass` | the facts that it reads, and its results |
//! | `group_positions` | where a group stands in its partitions |
//! | `observe` | observes a group in one partition, and counts what it has lost there |
//! | `judge` | applies the rules to a group in one topic, and records its losses |
//! | `late_starts` | reports the clients that skip the first records of a topic that was created again |
//! | `readers` | who waits for the records of each log |
//! | `arrivals` | when those records have arrived |
//! | `holds` | tells retention, compaction and the disk limit which records to keep |
//! | `cases` | the conditions that follow |
//!
//! In a cluster, each broker reviews its own partitions. The consumer history keeps the results across restarts and takeovers.
//!
//! Invariant: a consumer learns that its records are gone only after a review has counted them. Otherwise it could commit a later
//! offset first, and nothing would show the loss. If the review takes too long, the consumer goes on.

mod arrivals;
mod cases;
mod group_positions;
mod holds;
mod judge;
mod late_starts;
mod observe;
mod pass;
mod readers;
mod reviewer;

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_records::{LogId, Offset};
use ottla_storage::{Log, OffsetKey};
use tokio::time::timeout;

use self::reviewer::Reviewer;
use crate::{
    Broker,
    consumers::{
        history::{GroupKey, LossCause},
        review_state::REVIEW_TIMEOUT,
    },
    groups::GroupSettings,
    records::follower_reads,
    topics::losses::{self, Count},
};
pub use crate::{
    consumers::fetch_positions::{Fetched, Fetcher},
    topics::losses::DeletedTopic,
};

/// Reviews the groups as long as the broker serves clients. It never returns.
pub async fn watch_groups(broker: Arc<Broker>, settings: GroupSettings) {
    tokio::select! {
        biased;
        () = keep_reviewing(&broker, settings) => {}
        never = follower_reads::keep_sending(broker.env()), if broker.ownership().may_lag() => match never {},
    }
}

async fn keep_reviewing(broker: &Arc<Broker>, settings: GroupSettings) {
    let mut reviewer = Reviewer::new(broker, settings);
    let reviews = &broker.env().reviews;
    reviews.is_working.send_replace(true);
    loop {
        let requests = reviews.requests();
        if requests > *reviews.served.borrow() || reviewer.is_due() {
            let is_working = reviewer.review().await;
            reviews.is_working.send_replace(is_working);
            reviews.served.send_replace(requests);
        }
        let _ = timeout(reviewer.pause_max(), broker.env().timer.review_due.notified()).await;
    }
}

/// Notes the answers to a fetch.
pub fn note_fetch(broker: &Broker, fetcher: Fetcher, answers: impl Iterator<Item = Fetched>, now: Duration) {
    let env = broker.env();
    let view = env.ownership.may_lag().then(|| env.ownership.view());
    let answers = answers.inspect(|fetched| {
        if let Some(view) = &view {
            follower_reads::note(env, view, (fetched.log, fetcher), |unsent| unsent.add_fetch(*fetched));
        }
    });
    env.fetch_positions.note(fetcher, answers, now, env.reviews.positions_max());
}

/// Notes that a client has found no commit of a group in these partitions.
pub fn note_start(
    broker: &Broker,
    group: &str,
    fetcher: Fetcher,
    partitions: impl Iterator<Item = OffsetKey>,
) {
    let env = broker.env();
    let topics = broker.topics();
    let key = GroupKey::of(group);
    let logs = partitions.filter_map(|it| topics.with_id(it.topic)?.partition(it.partition.0));
    let mut starts = env.fetch_positions.starts.lock();
    let room = (env.reviews.positions_max() / 4).saturating_sub(starts.len());
    starts.extend(logs.take(room).map(|log| (key.in_log(log.id()), fetcher)));
    env.renew_disk_holds();
}

/// Notes that a client has learnt the end of a log.
pub fn note_end(broker: &Broker, fetcher: Fetcher, log: LogId, end: Offset) {
    let env = broker.env();
    env.fetch_positions.note_end((log, fetcher), end, env.clock.monotonic(), env.reviews.positions_max());
    if env.ownership.may_lag() {
        follower_reads::note(env, &env.ownership.view(), (log, fetcher), |unsent| unsent.add_end(end));
    }
}

/// Call it before a client learns the starts of logs that this broker may follow.
pub async fn count_losses_at_leaders(broker: &Broker, starts: impl Iterator<Item = (LogId, Offset)>) {
    follower_reads::count_losses_at_leaders(broker.env(), starts).await;
}

/// Call it before a client learns the start of a log.
pub async fn count_losses_first(broker: &Broker, log: &Arc<dyn Log>) {
    let env = broker.env();
    let start = log.bounds().log_start;
    let is_counted = || env.reviews.counted(log.id()) >= start || !env.ownership.leads(log);
    if start.0 <= 0 || !*env.reviews.is_working.borrow() || is_counted() {
        return;
    }
    let mut results = env.reviews.is_working.subscribe();
    env.reviews.request();
    env.timer.review_due.notify_one();
    let waiting = results.wait_for(|is_working| !is_working || log.is_deleted() || is_counted());
    if Box::pin(timeout(REVIEW_TIMEOUT, waiting)).await.is_err() {
        // No other request waits for this review.
        env.reviews.is_working.send_replace(false);
    }
}

/// Waits for a review that begins after this call. Tests need it, because their clocks jump.
pub async fn review_now(broker: &Broker) {
    let env = broker.env();
    env.reviews.are_all_holds_wanted.store(true, Ordering::Release);
    let request = env.reviews.request();
    env.timer.review_due.notify_one();
    let _ = env.reviews.served.subscribe().wait_for(|served| *served >= request).await;
}

/// Reports that a session of MQTT waits for deleted records, if the built-in retention has deleted them.
pub fn note_loss_of_mqtt(broker: &Broker, topic: &str, log: &dyn Log) {
    let cause = losses::cause_of_deletion(log, log.bounds().log_start);
    if let Some(topic) = broker.topics().named(topic).filter(|it| it.settings.has_built_in_retention())
        && cause == Some(LossCause::Retention)
    {
        let unknown = Count { records: 0, is_partial: true };
        losses::record(broker.env(), None, topic, LossCause::Retention, unknown, i64::MAX);
    }
}

/// The memory of the reviews.
pub fn history_bytes(broker: &Broker) -> usize {
    broker.env().reviews.bytes.load(Ordering::Relaxed)
}

/// The deleted topics that `ottla storage undelete` can restore, with the latest first.
pub fn deleted_topics(broker: &Broker) -> Vec<DeletedTopic> {
    losses::restorable_topics(broker.env())
}
