//! Records the losses of groups in the consumer history, and shows them as conditions. It counts the losses that come with a change of the
//! broker's state: expired offsets and deleted topics. The [review](crate::lag::review) counts those at the start of a log.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use ottla_health::{
    Case, CaseSize, Cause, CommandKind, Named,
    catalogue::{EARLIER_LOSSES, OFFSETS_EXPIRED, RECORDS_LOST, TOPIC_DELETED, TOPIC_RESTORED},
    consumers::{WARNING_MS, time_span},
};
use ottla_records::{LogId, Offset, TimestampMs, TopicId};
use ottla_storage::{
    DeletedBy, Following, GroupKind, GroupListing, Log, LogBounds, OffsetKey, OffsetRow, StateStoreError,
    deletion_notes, gaps::records_in,
};
use tokio::time::{Instant, timeout, timeout_at};

use crate::{
    Env, Topic, Topics,
    consumers::{
        StoredGroups, has_never_committed,
        history::{Change, Deletion, Loss, LossCause},
        visit_offsets,
    },
    metadata::internal_topics::RESEND_GROUP_PREFIX,
    quoted,
    topics::read::{Unread, first_after, first_unread},
};

/// How long a count waits for other leaders and for reads, and then how long it waits for the store.
pub(crate) const COUNT_TIMEOUT: Duration = Duration::from_secs(2);
/// How many groups are listed at a time. An id can have 32 KiB.
const GROUP_PAGE: usize = 64;
/// A case names this many losses of a group.
const NAMED_MAX: usize = 3;
/// The log names the offsets of this many partitions.
const LOGGED_OFFSETS_MAX: usize = 100;

/// A number of lost records.
#[derive(Clone, Copy, Default)]
pub(crate) struct Count {
    pub(crate) records: u64,
    /// Whether some partitions are missing from it.
    pub(crate) is_partial: bool,
}

/// A topic that the continuous backup still has.
#[derive(Clone, Debug)]
pub struct DeletedTopic {
    pub name: Arc<str>,
    pub deleted_at: TimestampMs,
    pub restorable_until: TimestampMs,
    /// Whether an undelete has brought it back under its name.
    pub is_restored: bool,
}

/// Where a group stands in its topics.
#[derive(Default)]
struct GroupPositions {
    /// For each partition: the first unfinished offset, and how many later ones a queue has finished.
    stored: Vec<(OffsetKey, Offset, i64)>,
    /// The result of [`uncommitted_since`] for each topic that has one.
    uncommitted: Vec<(TopicId, TimestampMs)>,
}

impl GroupPositions {
    fn of_offsets(rows: &[OffsetRow], has_had_members: bool) -> Self {
        let topics = rows.chunk_by(|one, other| one.key.topic == other.key.topic);
        let since = |rows: &[OffsetRow]| Some((rows[0].key.topic, uncommitted_since(rows, has_had_members)?));
        Self {
            stored: rows.iter().map(|it| (it.key, it.offset, 0)).collect(),
            uncommitted: topics.filter_map(since).collect(),
        }
    }
}

/// The time after which records wait for a group in the partitions that lack its commit. `rows` are its offsets in the topic.
///
/// The group may have started at the end, so only the records after its last commit count. `None` if no record counts: a group that
/// has never had members may read only some partitions.
pub(crate) fn uncommitted_since(rows: &[OffsetRow], has_had_members: bool) -> Option<TimestampMs> {
    rows.iter().filter(|it| has_had_members && it.offset.0 >= 0).map(|it| it.committed_at).max()
}

/// Logs a loss, and adds it to the consumer history. `committed_at` is the time of the group's last commit in the topic.
pub(crate) fn record(
    env: &Env,
    group: Option<&str>,
    topic: &Topic,
    cause: LossCause,
    count: Count,
    committed_at: i64,
) {
    if count.records == 0 && !count.is_partial {
        return;
    }
    let at = env.clock.wall().0;
    let mut loss = Loss::new(group, &topic.name, topic.id, cause, count.records, at);
    loss.is_partial = count.is_partial;
    // The table of conditions has limits, so the log gets every loss.
    tracing::info!(group = group.map(|it| quoted(&it).to_string()), "{}", describe(env, &loss));
    env.consumer_history.change(Change::Lost(loss, committed_at));
}

/// The cause of the deletion that has led to the present start of a log. `None` for compaction, which is no loss.
pub(crate) fn cause_of_deletion(log: &dyn Log, start: Offset) -> Option<LossCause> {
    match deletion_notes(log).cause_of(start) {
        Some(DeletedBy::Retention) => Some(LossCause::Retention),
        Some(DeletedBy::DiskLimit) => Some(LossCause::DiskLimit),
        Some(DeletedBy::Request) => Some(LossCause::Request),
        Some(DeletedBy::Compaction) => None,
        None => Some(LossCause::Unknown),
    }
}

/// Records the unread records behind offsets that have expired. The caller must then [`store`] them.
///
/// `is_whole` tells whether members of the group have read a topic, and none of its offsets is left.
pub(crate) async fn record_expiry(
    env: &Env,
    topics: &Topics,
    group: &str,
    expired: &[OffsetRow],
    is_whole: &(dyn Fn(TopicId) -> bool + Sync),
) {
    for rows in expired.chunk_by(|one, other| one.key.topic == other.key.topic) {
        let Some(topic) = topics.with_id(rows[0].key.topic) else { continue };
        let _followed = follow(env, topic.partitions.iter().collect()).await;
        let count = count_unread(env, topic, &GroupPositions::of_offsets(rows, is_whole(topic.id))).await;
        if count.records > 0 || count.is_partial {
            let offsets =
                rows.iter().take(LOGGED_OFFSETS_MAX).map(|it| format!("{}:{}", it.key.partition, it.offset));
            let offsets = Vec::from_iter(offsets).join(",");
            tracing::info!(%offsets, "the offsets of group {} in topic {} expire", quoted(&group), topic.name);
        }
        record(env, Some(group), topic, LossCause::Expiry, count, i64::MAX);
    }
}

/// Whether records of a topic may wait for a group.
pub(crate) async fn has_unread(
    env: &Env,
    topic: &Topic,
    offsets: &[OffsetRow],
    has_had_members: bool,
) -> bool {
    let positions = GroupPositions::of_offsets(offsets, has_had_members);
    let _followed = follow(env, topic.partitions.iter().collect()).await;
    let count = count_unread(env, topic, &positions).await;
    count.records > 0 || count.is_partial
}

/// Records the names and the unread records of topics that are about to be deleted. This comes first, so that a crash hides neither.
pub(crate) async fn record_deletion(env: &Env, doomed: &[Arc<Topic>]) {
    if env.ownership.owns_all_shards() {
        let now = env.clock.wall().0;
        doomed
            .iter()
            .for_each(|it| env.consumer_history.change(Change::DeletedName(it.name.to_string(), now)));
    }
    if let Err(error) = count_in_doomed(env, doomed).await {
        env.failures.failed("counting the unread records of a deleted topic", &error);
    }
    store(env).await;
}

/// Remembers the deleted topics that the continuous backup still has.
pub(crate) async fn remember_deleted(env: &Env, deleted: &[Arc<Topic>]) {
    if env.storage.backup().is_some() {
        let now = env.clock.wall().0;
        for topic in deleted.iter().filter(|it| !it.is_view()) {
            let ends = topic
                .partitions
                .iter()
                .map(|log| u64::try_from(log.bounds().high_watermark.0).unwrap_or(0))
                .sum();
            let deletion = Deletion {
                name: topic.name.to_string(),
                at: now,
                id: topic.id.0,
                ends,
                partitions: i32::try_from(topic.partitions.len()).ok(),
                is_restored: false,
            };
            env.consumer_history.change(Change::DeletedTopic(deletion));
        }
        store(env).await;
    }
}

/// Ends the losses of a deleted topic that an undelete has brought back as `restored`. `ends` is the sum of its end offsets at the
/// restore point. The result is the number of later offsets, which stay lost.
pub(crate) async fn note_restored(
    env: &Env,
    topics: &Topics,
    (deleted, ends): (TopicId, u64),
    restored: &Topic,
) -> Result<u64, StateStoreError> {
    let deletion =
        env.consumer_history.contents().deleted_topics.iter().find(|it| it.id == deleted.0).cloned();
    let records = deletion.as_ref().map_or(0, |it| it.ends.saturating_sub(ends));
    // A run that continues repeats its call.
    let is_same = |it: &Loss| it.cause == LossCause::Undelete && it.topic_id == restored.id.0;
    let is_recorded = env.consumer_history.contents().losses.iter().any(is_same);
    if !is_recorded {
        record(env, None, restored, LossCause::Undelete, Count { records, is_partial: false }, i64::MAX);
    }
    if deletion.is_some_and(|it| *it.name == *restored.name) {
        env.consumer_history.change(Change::Restored(deleted));
    }
    env.consumer_history.change(Change::Survived(deleted));
    env.fetch_positions.note_restored(restored);
    env.consumer_watch.resets.note_restored(restored);
    publish(env, topics);
    env.consumer_history.synchronize().await.map(|()| records)
}

/// The latest deletion comes first.
pub(crate) fn restorable_topics(env: &Env) -> Vec<DeletedTopic> {
    let now = env.clock.wall();
    let contents = env.consumer_history.contents();
    let restorable = |Deletion { name, at, is_restored, .. }: &Deletion| {
        let restorable_until = restorable_until(env, *at).filter(|it| now < *it)?;
        Some(DeletedTopic {
            name: name.as_str().into(),
            deleted_at: TimestampMs(*at),
            restorable_until,
            is_restored: *is_restored,
        })
    };
    contents.deleted_topics.iter().rev().filter_map(restorable).collect()
}

/// The number of partitions of the last deleted topic of this name, while an undelete can restore it.
pub(crate) fn former_partitions(env: &Env, name: &str) -> Option<i32> {
    let last = env.consumer_history.contents().deleted_topics.iter().rfind(|it| it.name == name).cloned()?;
    last.partitions.filter(|_| restorable_until(env, last.at).is_some_and(|it| env.clock.wall() < it))
}

/// Sets the conditions. In a cluster, the coordinator of a group reports its losses in all partitions.
pub(crate) fn publish(env: &Env, topics: &Topics) {
    if let Some(why) = env.consumer_history.take_damage() {
        env.failures.task_failed("reading the history of consumers", &why);
    }
    let now = env.clock.wall().0;
    let contents = env.consumer_history.contents();
    for cause in [&RECORDS_LOST, &OFFSETS_EXPIRED, &TOPIC_DELETED, &TOPIC_RESTORED, &EARLIER_LOSSES] {
        let subject_of = |loss: &Loss| {
            cause_of(loss, topics, now).filter(|it| it.code == cause.code)?;
            let subject = loss.group.clone().unwrap_or_else(|| format!("topic {}", loss.topic));
            env.ownership.coordinates(&subject).then_some(subject)
        };
        let mut by_subject = BTreeMap::<String, Vec<&Loss>>::new();
        for (subject, loss) in contents.losses.iter().rev().filter_map(|it| Some((subject_of(it)?, it))) {
            by_subject.entry(subject).or_default().push(loss);
        }
        let cases = by_subject.iter().map(|(subject, losses)| case(env, subject, losses)).collect();
        let has_more = contents.omitted_losses.iter().any(|it| subject_of(it).is_some());
        env.conditions.set_some(cause, cases, has_more);
    }
}

fn cause_of(loss: &Loss, topics: &Topics, now: i64) -> Option<&'static Cause> {
    match loss.cause {
        _ if !loss.is_news(now) => (now.saturating_sub(loss.at) < WARNING_MS).then_some(&EARLIER_LOSSES),
        LossCause::DeletedTopic => topics.with_id(TopicId(loss.topic_id)).is_none().then_some(&TOPIC_DELETED),
        LossCause::RestoredTopic => Some(&TOPIC_RESTORED),
        LossCause::Expiry => Some(&OFFSETS_EXPIRED),
        _ => Some(&RECORDS_LOST),
    }
}

fn case(env: &Env, subject: &str, losses: &[&Loss]) -> Case {
    let (named, rest) = losses.split_at(losses.len().min(NAMED_MAX));
    let mut parts = Vec::from_iter(named.iter().map(|it| describe(env, it)));
    if !rest.is_empty() {
        let records = rest.iter().map(|it| it.records).fold(0, u64::saturating_add);
        parts.push(format!("{records} more records are in the broker's log"));
    }
    let size = losses.iter().map(|it| it.reported_records).fold(0, u64::saturating_add);
    let case = Case::new(subject, &parts.join("; ")).with_size(size);
    let case = named.iter().fold(case, |case, it| case.naming(Named::Topic(it.topic.clone())));
    match &losses[0].group {
        Some(group) => case.with_argument(group).naming(Named::Group(group.clone())),
        None => case
            .with_command(CommandKind::Client, "ottla topic describe".into())
            .with_argument(&losses[0].topic),
    }
}

fn describe(env: &Env, Loss { group, topic, cause, records, is_partial, at, .. }: &Loss) -> String {
    let number = match (records, is_partial) {
        (0, true) => "an unknown number of".into(),
        (_, true) => format!("at least {records}"),
        (_, false) => records.to_string(),
    };
    let unread = if group.is_some() { " unread" } else { "" };
    let records = format!("{number}{unread} record{}", if *records == 1 { "" } else { "s" });
    let deleter = match cause {
        LossCause::Expiry => return format!("its offsets in topic {topic} have expired with {records}"),
        LossCause::RestoredTopic => return format!("topic {topic} is back"),
        LossCause::Undelete => {
            return format!("the undelete of topic {topic} lacks {records} from after its restore point");
        }
        LossCause::Skip => {
            return format!("a consumer has started at the end of topic {topic}, and skipped {records}");
        }
        LossCause::OldPosition => {
            return format!(
                "topic {topic} was created again, and a running consumer has skipped {records} at its start"
            );
        }
        LossCause::DeletedTopic => {
            let left_ms = restorable_until(env, *at).map(|until| until.0 - env.clock.wall().0);
            let undelete = match left_ms {
                Some(left_ms @ 1..) => format!("undelete works for another {}", time_span(left_ms)),
                Some(_) => "the time for undelete is over".into(),
                None => "there is no continuous backup for undelete".into(),
            };
            return format!("topic {topic} was deleted with {records}, and {undelete}");
        }
        LossCause::Retention => DeletedBy::Retention.name(),
        LossCause::DiskLimit => DeletedBy::DiskLimit.name(),
        LossCause::Request => DeletedBy::Request.name(),
        LossCause::Unknown => "retention, the disk limit or a request",
    };
    format!("{deleter} has deleted {records} of topic {topic}")
}

fn restorable_until(env: &Env, deleted_at: i64) -> Option<TimestampMs> {
    let history_ms = i64::try_from(env.settings().bucket.history.as_millis()).unwrap_or(i64::MAX);
    env.storage.backup().map(|_| TimestampMs(deleted_at.saturating_add(history_ms)))
}

/// After a failure, the next review stores the consumer history.
pub(crate) async fn store(env: &Env) {
    let _ = timeout(COUNT_TIMEOUT, env.consumer_history.synchronize()).await;
}

async fn count_in_doomed(env: &Env, doomed: &[Arc<Topic>]) -> Result<(), StateStoreError> {
    let store = env.storage.groups();
    let of_groups = store.offset_topics(None).await?;
    let of_queues = store.shared_topics().await?;
    let is_read =
        |topic: &&Arc<Topic>| of_groups.iter().any(|it| it.id == topic.id) || of_queues.contains(&topic.id);
    let read = Vec::from_iter(doomed.iter().filter(is_read));
    let _followed = follow(env, read.iter().flat_map(|it| &it.partitions).collect()).await;
    for topic in read {
        let mut stored_groups = StoredGroups::of_topic(store, topic.id, GROUP_PAGE);
        while let Some(mut page) = stored_groups.next_page().await? {
            page.retain(|it| !it.id.starts_with(RESEND_GROUP_PREFIX));
            let reading = Vec::from_iter(page.iter().map(|group| positions_in(env, group, topic)));
            for (group, positions) in page.iter().zip(join_all(reading).await) {
                let count = count_unread(env, topic, &positions?).await;
                record(env, Some(&group.id), topic, LossCause::DeletedTopic, count, i64::MAX);
            }
        }
    }
    Ok(())
}

/// All offsets of a group, with at most one character of their metadata. Those of a topic follow each other.
pub(crate) async fn offsets_of(env: &Env, group: &str) -> Result<Vec<OffsetRow>, StateStoreError> {
    let mut rows = Vec::new();
    let shorten = |row: OffsetRow| OffsetRow { metadata: row.metadata.chars().take(1).collect(), ..row };
    visit_offsets(env.storage.groups(), group, |page| rows.extend(page.into_iter().map(shorten))).await?;
    Ok(rows)
}

async fn positions_in(
    env: &Env,
    group: &GroupListing,
    topic: &Topic,
) -> Result<GroupPositions, StateStoreError> {
    if group.kind != Some(GroupKind::Share) {
        let keys = (0..topic.partitions.len() as i32).map(|it| topic.offset_key(it));
        let rows = env.storage.groups().read_offsets(&group.id, keys.collect()).await?;
        if has_never_committed(env.storage.groups(), &group.id, &rows).await? {
            return Ok(GroupPositions::default());
        }
        return Ok(GroupPositions::of_offsets(&rows, !group.protocol_type.is_empty()));
    }
    let rows = env.storage.groups().shares(&group.id, None).await?;
    let stored = rows.iter().map(|it| (it.key.partition, it.start, it.finished)).collect();
    Ok(GroupPositions { stored, ..GroupPositions::default() })
}

/// While the result is held, the logs of other leaders have bounds and can be read, unless their leader has not answered.
pub(crate) async fn follow(env: &Env, logs: Vec<&Arc<dyn Log>>) -> Vec<Following> {
    let ownership = &env.ownership;
    let deadline = Instant::now() + COUNT_TIMEOUT;
    let mut followed = Vec::new();
    let foreign = logs.into_iter().filter(|log| !ownership.leads(log));
    for question in Vec::from_iter(foreign.map(|log| ownership.peers().follow(log.id()))) {
        followed.extend(timeout_at(deadline, question).await.into_iter().flatten());
    }
    followed
}

async fn count_unread(env: &Env, topic: &Topic, positions: &GroupPositions) -> Count {
    let deadline = Instant::now() + COUNT_TIMEOUT;
    let mut count = Count::default();
    let stored = positions.stored.iter().filter(|(key, offset, _)| key.topic == topic.id && offset.0 >= 0);
    let stored =
        BTreeMap::from_iter(stored.map(|&(key, offset, finished)| (key.partition.0, (offset, finished))));
    let since = positions.uncommitted.iter().find(|it| it.0 == topic.id);
    for (partition, log) in (0..).zip(&topic.partitions).filter(|_| !topic.is_internal) {
        let (offset, finished) = match (stored.get(&partition), since) {
            (Some(position), _) => *position,
            (None, None) => continue,
            (None, Some((_, since))) => {
                let first = timeout_at(deadline, first_after(log, *since)).await.ok().flatten();
                count.is_partial |= first.is_none();
                (first.unwrap_or(log.bounds().high_watermark), 0)
            }
        };
        let LogBounds { log_start, last_stable, high_watermark, .. } = log.bounds();
        count.is_partial |= high_watermark.0 < 0;
        let start = offset.max(log_start);
        let first = match timeout_at(deadline, first_unread(log, start..last_stable)).await {
            Ok(Unread::At(first, _) | Unread::NotBefore(first)) => first,
            Err(_) => start,
        };
        // Acknowledged records also wait behind an open transaction.
        let waiting = records_in(&**log, first..high_watermark).min(high_watermark.0 - offset.0 - finished);
        // No later review can count the records that have only just been deleted.
        let uncounted = records_in(&**log, offset.max(counted_start(env, log.id()))..log_start);
        count.records +=
            [waiting, uncounted].into_iter().filter_map(|it| u64::try_from(it).ok()).sum::<u64>();
    }
    count
}

/// The log start up to which the losses of all groups are counted.
pub(crate) fn counted_start(env: &Env, log: LogId) -> Offset {
    let stored = env.consumer_history.contents().counted.get(&log.0).copied();
    env.reviews.counted(log).max(Offset(stored.unwrap_or(0)))
}
