//! The acknowledged records that a schedule has not copied yet. A list or a cancellation must not overlook them.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_records::{Offset, Record};
use ottla_storage::{Log, QueueChange, ReadError, ShareRow, StateStoreError, gaps::gaps_of};
use thiserror::Error;
use tokio::time::{Instant, sleep};

use super::{context::Delivery, copies};
use crate::{Followed, Topic, queues::QueueError, records::PageRequest, topics::read::Isolation};

/// How long a call waits for the leaders of the source, and for their copies.
const COPY_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Why a schedule may have more records than the database.
#[derive(Debug, Error)]
pub(super) enum Incomplete {
    #[error("the leader of partition {0} does not answer")]
    NoLeader(usize),
    #[error("the schedule has not read offset {offset} of partition {partition} yet{cause}")]
    Unread { partition: usize, offset: i64, cause: &'static str },
    #[error("records are moving to a new target")]
    Moving,
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Store(#[from] StateStoreError),
    #[error(transparent)]
    Position(#[from] QueueError),
}

/// The offsets that are left after a wait.
#[derive(Default)]
struct Unread {
    offsets: BTreeMap<usize, Range<i64>>,
    leaderless: Vec<usize>,
    followed: Followed,
}

impl Unread {
    fn check_leaders(&self) -> Result<(), Incomplete> {
        self.leaderless.first().map_or(Ok(()), |it| Err(Incomplete::NoLeader(*it)))
    }
}

impl Delivery {
    /// Waits until the schedule has copied the records that its topic has now, or only those with a key.
    pub(super) async fn await_copies(&self, source: &str, key: Option<&Bytes>) -> Result<(), Incomplete> {
        let Some(topic) = self.with_schedule(source) else { return Ok(()) };
        let unread = self.unread(&topic, key).await?;
        let Some((&partition, offsets)) = unread.offsets.first_key_value() else {
            return unread.check_leaders();
        };
        let cause = if self.waiting.is_full() {
            ", because the waiting records have reached queue.waiting.bytes"
        } else if offsets.start >= topic.partitions[partition].bounds().last_stable.0 {
            ", because a transaction is open"
        } else {
            ""
        };
        Err(Incomplete::Unread { partition, offset: offsets.start, cause })
    }

    /// Moves the schedule behind the records that it does not copy soon. Adds their offsets to `skipped`.
    pub(super) async fn skip_unread(&self, source: &str, skipped: &mut u64) -> Result<(), Incomplete> {
        let Some(topic) = self.with_schedule(source) else { return Ok(()) };
        let unread = self.unread(&topic, None).await?;
        for (partition, offsets) in &unread.offsets {
            // After this claim, the leader's next step fails, and the leader reads the position again.
            let row = self.claim_position(&topic, *partition as i32).await?;
            let count =
                gaps_of(&*topic.partitions[*partition]).records(offsets.start.max(row.start.0)..offsets.end);
            if count > 0 {
                let row = ShareRow { start: Offset(offsets.end), version: row.version + 1, ..row };
                self.env.storage.groups().change_queues(vec![QueueChange::Advance(row)]).await?;
                *skipped += count.unsigned_abs();
            }
        }
        unread.check_leaders()
    }

    pub(super) fn with_schedule(&self, name: &str) -> Option<Arc<Topic>> {
        self.catalog.topics().named(name).filter(|it| it.settings.schedule_target.is_some()).cloned()
    }

    async fn unread(&self, topic: &Topic, key: Option<&Bytes>) -> Result<Unread, Incomplete> {
        let mut unread = Unread::default();
        let all = Vec::from_iter(0..topic.partitions.len());
        unread.leaderless = unread.followed.reach(&self.env.ownership, topic, &all, COPY_TIMEOUT).await;
        for (partition, bounds) in topic.partitions.iter().map(|log| log.bounds()).enumerate() {
            if bounds.high_watermark.0 < 0 {
                unread.leaderless.push(partition);
            } else {
                unread.offsets.insert(partition, bounds.log_start.0..bounds.high_watermark.0);
            }
        }
        let deadline = Instant::now() + COPY_TIMEOUT;
        loop {
            for ShareRow { key, start, .. } in self.env.storage.groups().shares("", None).await? {
                if key.partition.topic == topic.id
                    && let Some(offsets) = unread.offsets.get_mut(&(key.partition.partition.0 as usize))
                {
                    offsets.start = offsets.start.max(start.0);
                }
            }
            if let Some(key) = key {
                for (partition, offsets) in unread.offsets.iter_mut() {
                    self.seek_key(&topic.partitions[*partition], offsets, key, deadline).await?;
                }
            }
            unread.offsets.retain(|_, it| !Range::is_empty(it));
            if unread.offsets.is_empty() || Instant::now() >= deadline {
                return Ok(unread);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Moves the start of the offsets to the first record that may have this key.
    async fn seek_key(
        &self,
        log: &Arc<dyn Log>,
        offsets: &mut Range<i64>,
        key: &Bytes,
        deadline: Instant,
    ) -> Result<(), ReadError> {
        while offsets.start < offsets.end && Instant::now() < deadline {
            let key = key.clone();
            let request =
                PageRequest { items_max: 1, ..copies::step(offsets.clone(), Isolation::Uncommitted) };
            let find = move |it: &Record<'_>| (it.key == Some(&key[..])).then_some(it.offset);
            let page = self.reader.read(log, request, find).await?;
            let next = page.items.first().unwrap_or(&page.next).0;
            if next <= offsets.start {
                break;
            }
            offsets.start = next;
        }
        Ok(())
    }
}
