//! Tells the logs which records to keep for their [readers](super::readers), and names the readers that cost space.

use std::{collections::HashMap, sync::Arc, time::Duration};

use ottla_health::{
    Case, Named,
    catalogue::{BACKLOG_FILLS_DISK, EXPIRED_RECORDS_WAIT},
    consumers::time_span,
    shortened,
};
use ottla_records::{LogId, Offset, TopicId};
use ottla_storage::{
    ARRIVALS_PER_RETENTION, Arrival, BuiltInHolds, Clock, Log, StateStoreError, conditions::Conditions,
    deletion_notes, gaps::records_in, limit_of_age,
};
use tokio::time::timeout;

use super::{
    arrivals::Arrivals,
    observe::READ_TIMEOUT,
    readers::{Reader, Readers},
};
use crate::{
    Env, Topic, Topics,
    settings::WaitLimits,
    topics::read::{Unread, first_unread},
};

/// The arrivals of this many logs are in memory at a time.
const LOGS_AT_ONCE: usize = 200;
/// A log that only compaction shortens gets this many arrivals while a tombstone can wait.
const ARRIVALS_PER_WAIT: u32 = 30;
/// Before it names a reader, a review reads at most this many partitions of a topic.
const READS_PER_TOPIC: usize = 3;

/// The ends of the logs before a review has read any position. Later records stay until the next one, because a new reader may want them.
pub(super) struct Ends(HashMap<LogId, Offset>);

/// A reader for which a log keeps expired records.
struct Overdue<'a> {
    log: &'a Arc<dyn Log>,
    position: Offset,
    reader: &'a Reader,
    /// Until the waiting for its first record ends.
    left_ms: i64,
}

impl Ends {
    pub(super) fn of(topics: &Topics) -> Self {
        let logs = topics.all().flat_map(|it| &it.partitions);
        Self(logs.map(|log| (log.id(), log.bounds().high_watermark.max(Offset::ZERO))).collect())
    }

    fn before(&self, log: LogId, position: Option<Offset>) -> Offset {
        self.0[&log].min(position.unwrap_or(Offset(i64::MAX)))
    }
}

/// Returns whether the limit refuses any topic.
pub(super) fn hold_for_disk_limit(topics: &Topics, readers: &Readers, conditions: &Conditions) -> bool {
    let live = |log: &Arc<dyn Log>| readers.of(log.id())?.live.as_ref();
    let mut cases = Vec::new();
    for topic in topics.all() {
        for log in &topic.partitions {
            deletion_notes(&**log).set_hold(live(log).map_or(Offset(i64::MAX), |it| it.0));
        }
        let refused = topic.partitions.iter().filter(|log| deletion_notes(&***log).is_refused());
        let lags = refused.filter_map(|log| {
            let (hold, reader) = live(log)?;
            let bounds = log.bounds();
            Some((records_in(&**log, bounds.log_start.max(*hold)..bounds.high_watermark), reader.group()?))
        });
        if let Some((_, group)) = lags.max() {
            let detail = format!("group {} has not read its records", shortened(group));
            cases.push(case(topic, Some(group), &detail).with_argument(group));
        }
    }
    let refuses = !cases.is_empty();
    conditions.set(&BACKLOG_FILLS_DISK, cases);
    refuses
}

/// Releases the records that the named readers have passed. A topic that has changed since `topics` keeps everything.
pub(super) fn hold_for_named_readers(
    env: &Env,
    topics: &Topics,
    present: &Topics,
    readers: &Readers,
    ends: &Ends,
) {
    let is_unchanged =
        |topic: &&Arc<Topic>| present.with_id(topic.id).is_some_and(|it| Arc::ptr_eq(it, topic));
    let logs =
        topics.all().filter(|it| it.waits_for_readers()).filter(is_unchanged).flat_map(|it| &it.partitions);
    let first = |log: LogId| ends.before(log, readers.of(log).and_then(|it| it.named));
    env.reader_holds.release(logs.map(|log| (log, first(log.id()))).collect());
}

/// Notes the arrivals in the logs that this broker leads, and tells them what the built-in retention may delete.
pub(super) async fn hold_for_built_in_retention(env: &Env, topics: &Topics, readers: &Readers, ends: &Ends) {
    let mut overdue = HashMap::new();
    let logs =
        Vec::from_iter(topics.all().flat_map(|topic| topic.partitions.iter().map(move |log| (topic, log))));
    for page in logs.chunks(LOGS_AT_ONCE) {
        if let Err(error) = hold_page(env, page, readers, ends, &mut overdue).await {
            return env.conditions.set_unknown(&EXPIRED_RECORDS_WAIT, &error);
        }
    }
    let mut cases = Vec::new();
    for topic in topics.all() {
        if let Some(overdue) = overdue.remove(&topic.id) {
            cases.extend(name_reader(topic, overdue).await);
        }
    }
    env.conditions.set(&EXPIRED_RECORDS_WAIT, cases);
}

async fn hold_page<'a>(
    env: &Env,
    page: &[(&Arc<Topic>, &'a Arc<dyn Log>)],
    readers: &'a Readers,
    ends: &Ends,
    overdue: &mut HashMap<TopicId, Vec<Overdue<'a>>>,
) -> Result<(), StateStoreError> {
    let store = env.storage.topics();
    let (led, foreign): (Vec<_>, Vec<_>) =
        page.iter().copied().partition(|(_, log)| env.ownership.leads(log));
    foreign.iter().for_each(|(_, log)| deletion_notes(&***log).set_built_in_holds(BuiltInHolds::KEEP_ALL));
    let stored = match led.is_empty() {
        true => Vec::new(),
        false => store.arrivals(led.iter().map(|(_, log)| log.id()).collect()).await?,
    };
    let wait_max = WaitLimits::built_in().max;
    let mut removed = Vec::new();
    let mut added = Vec::new();
    for (topic, log) in led {
        let id = log.id();
        let stored =
            &stored[stored.partition_point(|it| it.log < id)..stored.partition_point(|it| it.log <= id)];
        let bounds = log.bounds();
        let Some((age, interval)) = built_in_age(topic, wait_max) else {
            deletion_notes(&**log).set_built_in_holds(BuiltInHolds::KEEP_ALL);
            removed.extend(stored);
            continue;
        };
        if bounds.high_watermark.0 < 0 {
            continue;
        }
        let mut arrivals = Arrivals::new(stored, bounds.high_watermark);
        let given_up_before = limit_of_age(&env.time, age + wait_max);
        let given_up = arrivals.end_at(given_up_before);
        let young = arrivals.end_at(limit_of_age(&env.time, age));
        let waiting = readers.of(id);
        let uncommitted = waiting.and_then(|it| it.uncommitted_for);
        let uncommitted = uncommitted.map(|it| arrivals.end_at(limit_of_age(&env.time, age + it)));
        let first = waiting.and_then(|it| it.any).into_iter().chain(uncommitted).min();
        let awaited = ends.before(id, first).max(given_up);
        deletion_notes(&**log).set_built_in_holds(BuiltInHolds { young, awaited });

        // A compacted log may have no tombstone for its reader, and keeps little for it. So only the end of that waiting is reported.
        let reported_end = if topic.settings.has_built_in_retention() { young } else { given_up };
        if let Some((position, reader)) = waiting.and_then(|it| it.known.as_ref())
            && let position = bounds.log_start.max(*position)
            && position < reported_end
        {
            let left_ms = arrivals.time_of(position).map_or(0, |at| at.0.saturating_sub(given_up_before.0));
            overdue.entry(topic.id).or_default().push(Overdue { log, position, reader, left_ms });
        }
        arrivals.renew(id, bounds, given_up, env.time.wall(), interval);
        let lacks = |all: &[Arrival], it: &Arrival| all.binary_search(it).is_err();
        removed.extend(stored.iter().filter(|it| lacks(&arrivals.0, it)));
        added.extend(arrivals.0.iter().filter(|it| lacks(stored, it)));
    }
    if !removed.is_empty() || !added.is_empty() {
        // The next review tries again. A store that takes no changes has a condition of its own.
        let _ = store.change_arrivals(removed, added).await;
    }
    Ok(())
}

/// The age at which a record or a tombstone of a topic expires, if that is built in, and the time between two arrivals.
fn built_in_age(topic: &Topic, wait_max: Duration) -> Option<(Duration, Duration)> {
    let settings = &topic.settings;
    match (settings.retention_age.filter(|_| settings.built_in.retention), settings.compaction) {
        (Some(age), _) => Some((age, age / ARRIVALS_PER_RETENTION)),
        // The view of a compacted topic has its tombstones.
        (None, compaction) if settings.built_in.tombstones && (compaction.is_some() || topic.is_view()) => {
            Some((compaction.map_or(Duration::ZERO, |it| it.delete_retention), wait_max / ARRIVALS_PER_WAIT))
        }
        (None, _) => None,
    }
}

/// Names the reader that is furthest behind. One that has only markers and aborted records before it needs no name.
async fn name_reader(topic: &Topic, mut overdue: Vec<Overdue<'_>>) -> Option<Case> {
    overdue.sort_by_key(|it| it.left_ms);
    for Overdue { log, position, reader, left_ms } in overdue.into_iter().take(READS_PER_TOPIC) {
        let young = deletion_notes(&**log).built_in_holds().young;
        let found =
            timeout(READ_TIMEOUT, first_unread(log, position..young.min(log.bounds().last_stable))).await;
        if matches!(found, Ok(Unread::NotBefore(_))) {
            continue;
        }
        let detail = match left_ms {
            _ if !topic.settings.has_built_in_retention() => {
                format!("tombstones no longer wait, although {reader}")
            }
            ..1000 => format!("{reader}; retention can delete the oldest at any moment"),
            _ => format!("{reader}; retention deletes the oldest in {}", time_span(left_ms)),
        };
        return Some(case(topic, reader.group(), &detail));
    }
    None
}

fn case(topic: &Topic, group: Option<&Arc<str>>, detail: &str) -> Case {
    let case =
        Case::new(&format!("topic {}", topic.name), &detail).naming(Named::Topic(topic.name.to_string()));
    group.into_iter().fold(case, |case, group| case.naming(Named::Group(group.to_string())))
}
