//! Reads everything that a storage serves, through the traits that the broker uses.

use std::{collections::BTreeMap, fmt::Debug, sync::Arc};

use bytes::Bytes;
use ottla_records::{BatchHeader, LeaderEpoch, LogId, Offset, Outcome, ProducerId, TimestampMs};
use ottla_storage::gaps::SKIPPED_OFFSETS;
use ottla_storage::{
    AbortedSearch, EpochEnd, Log, LogBounds, OpenTransaction, ProducerEntry, ReadError, ReadRequest,
    SchemaKey, StateStoreError, Storage, TopicRow, TopicState,
};

use super::layout;

/// More rows or bytes than the directory has.
const ALL: usize = 1 << 16;

#[derive(Clone, Debug, PartialEq)]
pub struct Served {
    /// By topic and partition, such as `events-0`.
    pub logs: BTreeMap<String, ServedLog>,
    pub rows: Rows,
}

/// The state as text, by its kind and its name.
pub type Rows = BTreeMap<(&'static str, String), String>;

#[derive(Clone, Debug, PartialEq)]
pub struct ServedLog {
    pub id: LogId,
    pub bounds: LogBounds,
    /// The batches with records, in the order in which a consumer gets them.
    pub batches: Vec<Batch>,
    /// The offsets at which a read has failed. The consumer then tries the next one.
    pub unreadable: Vec<Offset>,
    /// `None` if the search has failed.
    pub aborted: Option<Vec<(Offset, ProducerId)>>,
    pub open: Vec<OpenTransaction>,
    pub producers: Vec<ProducerEntry>,
    pub epochs: BTreeMap<LeaderEpoch, Option<EpochEnd>>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Batch {
    pub header: BatchHeader,
    pub bytes: Bytes,
}

impl Served {
    pub async fn read(
        storage: &dyn Storage,
        open: &dyn Fn(LogId) -> Arc<dyn Log>,
    ) -> Result<Self, StateStoreError> {
        let mut topics = storage.topics().load().await?;
        let mut logs = BTreeMap::new();
        topics.retain(|topic| topic.state == TopicState::Live);
        for topic in &topics {
            for (index, id) in topic.logs.iter().enumerate() {
                logs.insert(format!("{}-{index}", topic.name), ServedLog::read(storage, open(*id)).await);
            }
        }
        Ok(Self { logs, rows: rows(storage, &topics).await? })
    }
}

impl ServedLog {
    async fn read(storage: &dyn Storage, log: Arc<dyn Log>) -> Self {
        let bounds = log.bounds();
        assert!(
            (bounds.high_watermark.0 - bounds.log_start.0) % SKIPPED_OFFSETS < ALL as i64,
            "log {} has the bounds {bounds:?}",
            log.id()
        );
        let mut batches = Vec::new();
        let mut unreadable = Vec::new();
        let mut offset = bounds.log_start;
        while offset < bounds.high_watermark {
            if let Ok(read) = read_batches(&log, offset, ALL).await {
                let next = read.last().map(|last| last.header.next_offset()).filter(|next| *next > offset);
                offset = next.unwrap_or_else(|| {
                    panic!("a consumer of log {} waits for ever at offset {offset}", log.id())
                });
                // A repair covers lost offsets with empty batches, and the last one with a marker of no producer.
                let is_filler =
                    |it: &BatchHeader| it.record_count == 0 || (it.is_control() && !it.has_producer_id());
                batches.extend(read.into_iter().filter(|batch| !is_filler(&batch.header)));
            } else {
                unreadable.push(offset);
                offset = offset.plus(1);
            }
        }
        // This includes the aborts behind an open transaction, which consumers will meet later.
        let search = AbortedSearch::new(bounds.log_start..bounds.high_watermark, ALL);
        let aborted = log.clone().find_aborted(search).await.ok().map(AbortedSearch::into_found);
        let mut producers = storage.producers(&log).await;
        // A replay counts as the producer's last write.
        producers.iter_mut().for_each(|producer| producer.last_timestamp = TimestampMs::NONE);
        let epochs = batches
            .iter()
            .map(|batch| batch.header.leader_epoch)
            .map(|epoch| (epoch, log.end_of_epoch(epoch)))
            .collect();
        Self {
            id: log.id(),
            bounds,
            batches,
            unreadable,
            aborted,
            open: log.open_transactions(),
            producers,
            epochs,
        }
    }

    /// How a consumer of committed records treats a transactional batch. `None` while the transaction is open.
    pub fn outcome(&self, batch: &BatchHeader) -> Option<Outcome> {
        let producer = batch.producer_id;
        let offset = batch.base_offset;
        if self.open.iter().any(|open| open.producer.id == producer && open.first <= offset) {
            return None;
        }
        let is_abort = |it: &&Batch| {
            it.header.producer_id == producer && Outcome::of(&it.header, &it.bytes) == Some(Outcome::Abort)
        };
        let has_ended = |first| {
            self.batches.iter().filter(is_abort).any(|it| (first..offset).contains(&it.header.base_offset))
        };
        let is_aborted = self
            .aborted
            .iter()
            .flatten()
            .any(|&(first, id)| id == producer && first <= offset && !has_ended(first));
        Some(if is_aborted { Outcome::Abort } else { Outcome::Commit })
    }
}

/// Like librdkafka, this checks no CRC.
pub async fn read_batches(
    log: &Arc<dyn Log>,
    offset: Offset,
    max_bytes: usize,
) -> Result<Vec<Batch>, ReadError> {
    let bytes = log.read_now_or_later(ReadRequest::new(offset, max_bytes)).await?.load(usize::MAX)?;
    let batches = layout::batches(&bytes).into_iter().map(|range| Bytes::copy_from_slice(&bytes[range]));
    Ok(batches.map(|bytes| Batch { header: BatchHeader::parse(&bytes).unwrap(), bytes }).collect())
}

async fn rows(storage: &dyn Storage, topics: &[TopicRow]) -> Result<Rows, StateStoreError> {
    let mut rows = Rows::new();
    let mut add =
        |kind, name: &str, value: &dyn Debug| drop(rows.insert((kind, name.into()), format!("{value:?}")));
    add("cluster id", "", &storage.topics().cluster_id("another").await?);
    for topic in topics {
        add("topic", &topic.name, &(topic.id, &topic.logs));
        for (name, value) in &topic.settings {
            let kind = if name == "cleanup.policy" { "cleanup policy" } else { "topic settings" };
            add(kind, &format!("{} {name}", topic.name), value);
        }
    }
    add("configuration", "", &storage.settings().load_configured().await?);
    for (owner, settings) in storage.settings().load_settings().await? {
        add("settings", &format!("{owner:?}"), &settings);
    }

    let security = storage.security().load_security().await?;
    for it in security.users {
        add(
            "user",
            &format!("{} {}", it.name, it.mechanism),
            &(it.salt, it.iterations, it.stored_key, it.server_key),
        );
    }
    security.acls.iter().for_each(|acl| add("ACL", &format!("{acl:?}"), &acl.permission));
    security.quotas.iter().for_each(|quota| add("quota", &quota.name, quota));

    for row in storage.schemas().schema_rows(0, ALL).await?.into_iter().filter(|row| row.head.is_some()) {
        let body =
            if let SchemaKey::Schema(id) = row.key { storage.schemas().schema_body(id).await? } else { None };
        add("schema", &format!("{:?}", row.key), &(row.head, body));
    }

    let groups = storage.groups();
    for listing in groups.list_groups(None, ALL).await? {
        let id = &listing.id;
        if let Some(group) = groups.load_group(id).await? {
            add("group", id, &group.row);
            group
                .members
                .iter()
                .for_each(|member| add("member", &format!("{id} {}", member.member_id), member));
        }
        for row in groups.read_offset_page(id, None, ALL).await?.rows {
            let name = format!("{id} {}-{}", row.topic_name, row.key.partition);
            add("commit time", &name, &(row.committed_at, row.expires_at));
            add("offset", &name, &(row.offset, row.leader_epoch, row.key, row.metadata));
        }
        groups.pending_offsets(id).await?.iter().for_each(|key| add("pending offset", id, key));
    }
    for row in groups.load_transactions("", ALL).await? {
        add("transaction", &row.id, &(&row, groups.transaction_partitions(&row.id).await?));
    }
    // The empty group holds the position of the schedule.
    for group in ["", "workers"] {
        groups.shares(group, None).await?.iter().for_each(|row| add("share", group, row));
    }
    for summary in groups.routes().await? {
        add(
            "waiting records",
            &summary.route.to_row().topic,
            &(&summary, groups.pending_records(&summary.route, TimestampMs(i64::MAX), ALL).await?),
        );
    }
    Ok(rows)
}
