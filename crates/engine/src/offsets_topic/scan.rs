//! Compares all stored groups and offsets with the records of `__consumer_offsets`, and appends the differences.
//!
//! Only a scan that has read everything writes tombstones.

use std::sync::Arc;

use ottla_records::LeaderEpoch;
use ottla_storage::{GroupKind, GroupListing, StateStoreError};
use parking_lot::MappedMutexGuard;
use thiserror::Error;
use tokio::task::{spawn_blocking, yield_now};

use super::{
    format::{self, GroupMetadata},
    published::{Key, Published},
};
use crate::Broker;

/// How many groups, offsets or keys one step handles.
const PAGE: usize = 250;
/// A group with more stored bytes is too slow to decode on a network thread.
const SMALL_GROUP_BYTES: usize = 32 << 10;

#[derive(Debug, Error)]
enum ScanError {
    #[error(transparent)]
    Store(#[from] StateStoreError),
    #[error("the broker no longer leads the topic")]
    Moved,
    #[error("lag monitors miss {0} offsets or groups, which do not fit into memory; raise memory.budget")]
    Full(usize),
}

struct Scan<'a> {
    broker: &'a Arc<Broker>,
    epoch: LeaderEpoch,
    /// How many values found no room.
    left_out: usize,
}

pub(super) async fn run(broker: &Arc<Broker>, epoch: LeaderEpoch) {
    let scan = Scan { broker, epoch, left_out: 0 };
    match scan.compare_all().await {
        Ok(()) | Err(ScanError::Moved) => {}
        Err(error) => broker.notices().failed("updating __consumer_offsets", &error),
    }
}

impl Scan<'_> {
    async fn compare_all(mut self) -> Result<(), ScanError> {
        // Offsets of unknown topics count as deleted.
        self.broker.catch_up().await?;
        self.published()?.begin_scan(self.broker.clock().wall());
        let mut last: Option<Arc<str>> = None;
        loop {
            let page = self.broker.storage().groups().list_groups(last.as_deref(), PAGE).await?;
            let Some(end) = page.last() else { break };
            last = Some(end.id.clone());
            for group in page {
                if group.kind != Some(GroupKind::Share) {
                    // Burrow 1.2 ignores the owner of a partition whose offset it does not know yet.
                    self.compare_offsets(&group.id).await?;
                    self.compare_group(&group).await?;
                }
            }
        }
        let mut next = Some(Key::default());
        while let Some(after) = next {
            next = self.published()?.delete_unseen(&after, PAGE);
            yield_now().await;
        }
        if self.left_out == 0 { Ok(()) } else { Err(ScanError::Full(self.left_out)) }
    }

    async fn compare_group(&mut self, group: &GroupListing) -> Result<(), ScanError> {
        let stored = match group.kind {
            Some(_) => self.broker.storage().groups().load_group(&group.id).await?,
            None => None,
        };
        let members = stored.iter().flat_map(|it| &it.members);
        let is_small = members.map(|it| it.state.len()).sum::<usize>() <= SMALL_GROUP_BYTES;
        let broker = self.broker.clone();
        let encode = move || {
            // The group's coordinator reports a document that cannot be read. The other columns are still right.
            let metadata = stored.as_ref().and_then(|it| GroupMetadata::read(it, &broker.topics()).ok());
            format::group_value(stored.as_ref(), metadata.unwrap_or_default())
        };
        let value =
            if is_small { encode() } else { spawn_blocking(encode).await.map_err(|_| ScanError::Moved)? };
        let fits = self.published()?.put(&format::group_key(&group.id), &value);
        self.left_out += usize::from(!fits);
        Ok(())
    }

    async fn compare_offsets(&mut self, group: &str) -> Result<(), ScanError> {
        let mut from = None;
        loop {
            yield_now().await;
            let page = self.broker.storage().groups().read_offset_page(group, from, PAGE).await?;
            let (topics, mut published, mut left_out) = (self.broker.topics(), self.published()?, 0);
            // The offsets of a deleted topic may remain for a while, and a new topic may have its name.
            for row in page.rows.iter().filter(|row| topics.with_id(row.key.topic).is_some()) {
                let fits = published.put(&format::offset_key(group, row), &format::offset_value(row));
                left_out += usize::from(!fits);
            }
            drop(published);
            self.left_out += left_out;
            from = page.next;
            if from.is_none() {
                return Ok(());
            }
        }
    }

    fn published(&self) -> Result<MappedMutexGuard<'_, Published>, ScanError> {
        self.broker.offsets_log.published().ok().filter(|it| it.epoch == self.epoch).ok_or(ScanError::Moved)
    }
}
