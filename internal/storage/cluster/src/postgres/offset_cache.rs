//! Keeps the offsets of groups in memory, because each broker reads all of them again and again for lag and unread records.
//!
//! A trigger changes one of a group's rows in `offset_stamp` with each change of its offsets, whichever broker makes it. Each read
//! asks for these stamps. If they differ from those of the copy, it fetches the rows that were written since. After a deletion, it
//! fetches all rows of the group.
//!
//! Invariants:
//! - A copy is at least as new as its stamps, because they are read first.
//! - The cache ends with its session, because another server may use the same transaction ids again.
//! - A group that does not fit displaces no other. Readers go through all groups in turn, and would never find one again.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use ottla_records::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId};
use ottla_storage::{OffsetCursor, OffsetKey, OffsetPage, OffsetRow};
use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

use super::{
    connection::{Sql, bytea, sql},
    offset_rows::{cursor, offset, page},
    session::Session,
};
use crate::meta::Lost;

/// How many rows are fetched at a time.
const PAGE: usize = 1000;
/// An unused copy goes after this time, and a group that did not fit gets another try. Transaction ids cannot wrap around in it.
const UNUSED_MAX: Duration = Duration::from_secs(3600);
const PRUNE_INTERVAL: Duration = Duration::from_secs(60);
/// The memory of a group, of a topic, and of an offset's extras, each without its text.
const GROUP_BYTES: usize = 512;
const TOPIC_BYTES: usize = 160;
const EXTRAS_BYTES: usize = 96;

pub(super) struct OffsetCache {
    /// One permit for each byte.
    memory: Arc<Semaphore>,
    groups: Mutex<CachedGroups>,
}

struct CachedGroups {
    by_id: HashMap<Box<str>, CachedGroup>,
    pruned_at: Instant,
}

struct CachedGroup {
    /// `None` if the group did not fit.
    copy: Option<GroupCopy>,
    used_at: Instant,
    _memory: OwnedSemaphorePermit,
}

struct GroupCopy {
    stamps: Stamps,
    /// Sorted by id.
    topics: Vec<TopicCopy>,
    memory: OwnedSemaphorePermit,
}

struct Stamps {
    changed: Vec<i64>,
    removed: Vec<i64>,
    /// All transactions with lower ids had ended when the stamps were read.
    horizon: i64,
}

struct TopicCopy {
    id: TopicId,
    name: Arc<str>,
    /// Sorted by partition.
    offsets: Vec<CachedOffset>,
    /// The metadata and the expiry time, which few offsets have.
    extras: BTreeMap<PartitionIndex, (String, Option<TimestampMs>)>,
}

struct CachedOffset {
    partition: PartitionIndex,
    leader_epoch: LeaderEpoch,
    offset: Offset,
    committed_at: TimestampMs,
    /// 0 for none.
    repeat_id: i64,
}

/// The time of the last repeat of each set of partitions.
type Repeats = HashMap<i64, i64>;

impl OffsetCache {
    pub(super) fn new(bytes: usize) -> Self {
        let groups = CachedGroups { by_id: HashMap::new(), pruned_at: Instant::now() };
        Self {
            memory: Arc::new(Semaphore::new(bytes.min(Semaphore::MAX_PERMITS))),
            groups: Mutex::new(groups),
        }
    }

    /// A current page of the group's offsets. `None` if the caller must read it from the table.
    pub(super) async fn read_page(
        &self,
        session: &Session,
        group: &str,
        from: Option<OffsetCursor>,
        max: usize,
    ) -> Result<Option<OffsetPage>, Lost> {
        if !self.is_worth_asking(group, from.is_none()) {
            return Ok(None);
        }
        let Some((stamps, repeats)) = read_stamps(session, group).await? else {
            self.groups.lock().by_id.remove(group);
            return Ok(Some(OffsetPage { rows: Vec::new(), next: None }));
        };
        let outdated = {
            let by_id = &mut self.groups.lock().by_id;
            if let Some(CachedGroup { copy: Some(copy), used_at, .. }) = by_id.get_mut(group)
                && copy.stamps.changed == stamps.changed
            {
                copy.stamps.horizon = stamps.horizon;
                *used_at = Instant::now();
                return Ok(Some(copy.page(from, max, &repeats)));
            }
            // Otherwise Postgres would search a busy group once for each page.
            if from.is_some() {
                return Ok(None);
            }
            by_id.remove(group).and_then(|it| it.copy).filter(|it| it.stamps.removed == stamps.removed)
        };
        let Some(_memory) = self.take(GROUP_BYTES + group.len()) else { return Ok(None) };
        let copy = self.fetch(session, group, outdated, stamps).await?;
        let page = copy.as_ref().map(|it| it.page(from, max, &repeats));
        self.groups.lock().by_id.insert(group.into(), CachedGroup { copy, used_at: Instant::now(), _memory });
        Ok(page)
    }

    /// Whether the group has a copy, or may get one now.
    fn is_worth_asking(&self, group: &str, is_first_page: bool) -> bool {
        let mut groups = self.groups.lock();
        if groups.pruned_at.elapsed() >= PRUNE_INTERVAL {
            groups.pruned_at = Instant::now();
            groups.by_id.retain(|_, it| it.used_at.elapsed() < UNUSED_MAX);
            groups.by_id.shrink_to_fit();
        }
        let has_room = self.memory.available_permits() >= GROUP_BYTES + group.len();
        groups.by_id.get(group).map_or(is_first_page && has_room, |it| it.copy.is_some())
    }

    /// Adds the newer rows to a copy, or makes a new one. `None` if it does not fit.
    async fn fetch(
        &self,
        session: &Session,
        group: &str,
        outdated: Option<GroupCopy>,
        stamps: Stamps,
    ) -> Result<Option<GroupCopy>, Lost> {
        let since = outdated.as_ref().map(|it| it.stamps.horizon);
        let kept = outdated.map(|it| (it.topics, it.memory)).or_else(|| Some((Vec::new(), self.take(0)?)));
        let Some((topics, memory)) = kept else { return Ok(None) };
        let mut copy = GroupCopy { stamps, topics, memory };
        let mut from = None;
        loop {
            let rows = session.read(written_since(group, from, since)).await?;
            for row in rows.iter().take(PAGE) {
                copy.put(offset(row), row.get::<_, Option<i64>>(8).unwrap_or(0));
            }
            let Some(more) = self.take(copy.bytes().saturating_sub(copy.memory.num_permits())) else {
                return Ok(None);
            };
            copy.memory.merge(more);
            from = rows.get(PAGE).map(|row| cursor(offset(row).key));
            if from.is_none() {
                copy.topics.iter_mut().for_each(|it| it.offsets.shrink_to_fit());
                copy.topics.shrink_to_fit();
                return Ok(Some(copy));
            }
        }
    }

    fn take(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.memory.clone().try_acquire_many_owned(bytes.try_into().ok()?).ok()
    }
}

impl GroupCopy {
    fn put(&mut self, row: OffsetRow, repeat_id: i64) {
        let OffsetRow { key, topic_name: name, offset, leader_epoch, metadata, committed_at, expires_at } =
            row;
        let OffsetKey { topic: id, partition } = key;
        let at = self.topics.binary_search_by_key(&id.0, |it| it.id.0).unwrap_or_else(|at| {
            self.topics.insert(at, TopicCopy { id, name, offsets: Vec::new(), extras: BTreeMap::new() });
            at
        });
        let topic = &mut self.topics[at];
        let new = CachedOffset { partition, leader_epoch, offset, committed_at, repeat_id };
        match topic.offsets.binary_search_by_key(&partition, |it| it.partition) {
            Ok(at) => topic.offsets[at] = new,
            Err(at) => topic.offsets.insert(at, new),
        }
        if metadata.is_empty() && expires_at.is_none() {
            topic.extras.remove(&partition);
        } else {
            topic.extras.insert(partition, (metadata, expires_at));
        }
    }

    fn bytes(&self) -> usize {
        let of_topic = |topic: &TopicCopy| {
            let extras: usize = topic.extras.values().map(|(text, _)| EXTRAS_BYTES + text.len()).sum();
            TOPIC_BYTES + topic.name.len() + size_of_val(&*topic.offsets) + extras
        };
        self.topics.iter().map(of_topic).sum()
    }

    fn page(&self, from: Option<OffsetCursor>, max: usize, repeats: &Repeats) -> OffsetPage {
        let (first, partition) =
            from.map_or(([0; 16], PartitionIndex(0)), |it| (it.topic.to_be_bytes(), it.partition));
        let topics = &self.topics[self.topics.partition_point(|it| it.id.0 < first)..];
        let rows = topics.iter().flat_map(|topic| {
            let skipped = topic.offsets.partition_point(|it| topic.id.0 == first && it.partition < partition);
            topic.offsets[skipped..].iter().map(|it| topic.row(it, repeats))
        });
        page(rows.take(max.saturating_add(1)).collect(), max)
    }
}

impl TopicCopy {
    fn row(&self, cached: &CachedOffset, repeats: &Repeats) -> OffsetRow {
        let (metadata, expires_at) = self.extras.get(&cached.partition).cloned().unwrap_or_default();
        let repeated_at = repeats.get(&cached.repeat_id).copied().unwrap_or(i64::MIN);
        OffsetRow {
            key: OffsetKey { topic: self.id, partition: cached.partition },
            topic_name: self.name.clone(),
            offset: cached.offset,
            leader_epoch: cached.leader_epoch,
            metadata,
            committed_at: TimestampMs(cached.committed_at.0.max(repeated_at)),
            expires_at,
        }
    }
}

/// Deletes the stamps of groups without offsets. A stamp that changes meanwhile no longer matches, and stays.
pub(super) fn delete_unused_stamps() -> Sql {
    sql!(
        "DELETE FROM offset_stamp WHERE (group_id, created, changed) IN (
             SELECT group_id, created, changed FROM offset_stamp s
             WHERE (SELECT true FROM group_offset WHERE group_id = s.group_id ORDER BY topic, partition LIMIT 1) IS NULL
             FOR UPDATE SKIP LOCKED)"
    )
}

/// `None` if the group has no offsets.
async fn read_stamps(session: &Session, group: &str) -> Result<Option<(Stamps, Repeats)>, Lost> {
    let query = sql!(
        "SELECT ARRAY(SELECT changed FROM offset_stamp WHERE group_id = $1 ORDER BY created),
                ARRAY(SELECT removed FROM offset_stamp WHERE group_id = $1 ORDER BY created),
                pg_snapshot_xmin(pg_current_snapshot())::text::bigint,
                ARRAY(SELECT id FROM offset_repeat WHERE group_id = $1 ORDER BY id),
                ARRAY(SELECT repeated_at FROM offset_repeat WHERE group_id = $1 ORDER BY id)
         FROM (SELECT FROM group_offset WHERE group_id = $1 ORDER BY topic, partition LIMIT 1) present",
        bytea(group),
    );
    Ok(session.read(query).await?.first().map(|row| {
        let stamps = Stamps { changed: row.get(0), removed: row.get(1), horizon: row.get(2) };
        (stamps, row.get::<_, Vec<i64>>(3).into_iter().zip(row.get::<_, Vec<i64>>(4)).collect())
    }))
}

/// One row more than a page. `xmin` has the low 32 bits of the transaction that wrote a row, so very old rows may match too.
fn written_since(group: &str, from: Option<OffsetCursor>, horizon: Option<i64>) -> Sql {
    sql!(
        "SELECT topic, partition, topic_name, position, leader_epoch, metadata, committed_at, expires_at, repeat_id FROM group_offset
         WHERE group_id = $1 AND (topic, partition) >= ($2, $3)
             AND (age(xmin) > age(($5::bigint & 4294967295)::text::xid)) IS NOT TRUE
         ORDER BY topic, partition LIMIT $4",
        bytea(group),
        from.map_or_else(Vec::new, |from| from.topic.to_be_bytes().to_vec()),
        from.map_or(0, |from| from.partition.0),
        PAGE as i64 + 1,
        horizon,
    )
}
