//! Reads how far the groups in `retention.wait.for.groups` have come, and reports a group that holds records back without an offset.
//!
//! A consumer often commits the offset of a transaction's marker. That marker must stay: the consumer's next start would otherwise
//! find its offset out of range, and could skip newer records.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ottla_health::catalogue::RETENTION_WAITS;
use ottla_records::{Offset, TimestampMs};
use ottla_storage::{
    Log, ReadError, ShareRow, StateStoreError, TimeQuery,
    conditions::{Case, Named},
    reader_position,
};
use tokio::time::timeout;

use super::{context::QueueError, table::Queues};
use crate::{Env, Topic, Topics, quoted, settings::awaited_groups};

/// How many committed offsets are read from the store at a time.
const PAGE: usize = 1000;

/// Gets a group, a topic that waits for it, and the group's position in each partition, if it has one.
type Visitor<'a> = dyn FnMut(&str, &Topic, &[Option<Offset>]) + Send + 'a;

/// Visits each pair of a topic and a group for which it waits. A share group's position is its first unfinished job.
async fn visit_positions(env: &Env, topics: &Topics, visit: &mut Visitor<'_>) -> Result<(), StateStoreError> {
    let store = env.storage.groups();
    let mut by_group = BTreeMap::<&str, Vec<&Topic>>::new();
    for topic in topics.all() {
        for group in awaited_groups(&topic.given) {
            by_group.entry(group).or_default().push(topic);
        }
    }
    for (group, topics) in by_group {
        let shares = store.shares(group, None).await?;
        for topic in topics {
            let partitions = 0..topic.partitions.len() as i32;
            let mut positions =
                Vec::from_iter(partitions.clone().map(|it| row_of(&shares, topic, it).map(|row| row.start)));
            let keys = Vec::from_iter(partitions.map(|it| topic.offset_key(it)));
            for page in keys.chunks(PAGE) {
                for row in store.read_offsets(group, page.to_vec()).await? {
                    let at = row.key.partition.0 as usize;
                    let end = topic.partitions[at].bounds().high_watermark;
                    positions[at] = reader_position(Some(row.offset), positions[at], end);
                }
            }
            visit(group, topic, &positions);
        }
    }
    Ok(())
}

/// The row of a partition among the rows of one reader.
pub(super) fn row_of<'a>(rows: &'a [ShareRow], topic: &Topic, partition: i32) -> Option<&'a ShareRow> {
    rows.get(rows.binary_search_by_key(&topic.offset_key(partition), |it| it.key.partition).ok()?)
}

impl Queues {
    /// Visits the positions of each reader that a topic's settings name, except its share groups. A log has only one hold for them, so
    /// that must also cover the topic's schedule.
    pub(crate) async fn visit_named_readers(
        &self,
        topics: &Topics,
        visit: &mut (dyn FnMut(&Topic, &[Option<Offset>]) + Send),
    ) -> Result<(), StateStoreError> {
        let env = &self.context.env;
        let schedules = Vec::from_iter(topics.schedules().filter(|it| it.waits_for_readers()));
        if !schedules.is_empty() {
            // The empty name belongs to schedules.
            let rows = env.storage.groups().shares("", None).await?;
            for topic in schedules {
                let start = |partition| row_of(&rows, topic, partition).map(|it| it.start);
                visit(topic, &Vec::from_iter((0..topic.partitions.len() as i32).map(start)));
            }
        }
        visit_positions(env, topics, &mut |_, topic, positions| visit(topic, positions)).await
    }

    /// Keeps the records to which another broker has reset a group.
    pub(crate) fn hold_for_peer(&self, positions: &[u8]) {
        self.context.env.reader_holds.hold_for_peer(&self.context.catalog.topics(), positions);
    }

    /// Measures `retention-waits` for the partitions that this broker leads.
    pub(crate) async fn measure_awaited(&self, wait_max: Duration) {
        let conditions = &self.context.env.conditions;
        match timeout(wait_max, self.find_missing_groups()).await {
            Ok(Ok(cases)) => conditions.set(&RETENTION_WAITS, cases),
            Ok(Err(error)) => conditions.set_unknown(&RETENTION_WAITS, &error),
            Err(_) => conditions.set_unknown(&RETENTION_WAITS, &"the storage has not answered in time"),
        }
    }

    /// One case for each topic that keeps expired records for a group without a position.
    async fn find_missing_groups(&self) -> Result<Vec<Case>, QueueError> {
        let env = &self.context.env;
        let topics = self.context.catalog.topics();
        let mut missing = BTreeMap::<_, BTreeMap<usize, Arc<str>>>::new();
        visit_positions(env, &topics, &mut |group, topic, positions| {
            let group = Arc::<str>::from(group);
            for (at, log) in topic.partitions.iter().enumerate() {
                if positions[at].is_none() && env.ownership.leads(log) {
                    missing.entry(topic.id).or_default().entry(at).or_insert_with(|| group.clone());
                }
            }
        })
        .await?;
        let mut cases = Vec::new();
        for (id, partitions) in missing {
            let Some(topic) = topics.with_id(id) else { continue };
            for (at, group) in partitions {
                if has_expired_records(env, topic, &topic.partitions[at]).await? {
                    let detail = format!("group {} has no offset in partition {at}", quoted(&group));
                    let case = Case::new(&format!("topic {}", topic.name), &detail);
                    let case = case.naming(Named::Topic(topic.name.to_string()));
                    cases.push(case.naming(Named::Group(group.to_string())));
                    break;
                }
            }
        }
        Ok(cases)
    }
}

/// Whether retention or compaction would be due if they did not wait.
async fn has_expired_records(env: &Env, topic: &Topic, log: &Arc<dyn Log>) -> Result<bool, ReadError> {
    let settings = &topic.settings;
    let bounds = log.bounds();
    if bounds.log_start >= bounds.high_watermark {
        return Ok(false);
    }
    if settings.retention_bytes.is_some_and(|limit| log.size() > limit) {
        return Ok(true);
    }
    // Compaction leaves the active segment alone.
    let compaction_age =
        settings.compaction.map(|it| it.min_lag.max(Duration::from_millis(settings.segment_ms)));
    let Some(limit) = settings.retention_age.into_iter().chain(compaction_age).min() else {
        return Ok(false);
    };
    let first = log.clone().find_by_time(TimeQuery::AtOrAfter(TimestampMs(0))).await?;
    let now = env.time.now_for_age(limit).0;
    let age_ms = first.and_then(|it| u64::try_from(now.saturating_sub(it.timestamp.0)).ok());
    Ok(age_ms.is_some_and(|it| Duration::from_millis(it) > limit))
}
