//! Compares all stored groups and offsets with the records of `__consumer_offsets`, and appends the differences.
//!
//! Only a scan that has read everything writes tombstones.

use std::{mem, sync::Arc};

use ottla_records::LeaderEpoch;
use ottla_storage::{GroupKind, GroupListing, ReadError, StateStoreError};
use thiserror::Error;
use tokio::task::{spawn_blocking, yield_now};

use super::{
    OffsetsTopic,
    format::{self, GroupMetadata},
    published::{Published, STEP_BYTES, STEP_RECORDS},
};
use crate::consumers::StoredGroups;

/// How many groups or offsets one call of the store returns.
const PAGE: usize = 250;
/// A group with more stored bytes is too slow to decode on a network thread.
const SMALL_GROUP_BYTES: usize = 32 << 10;

#[derive(Debug, Error)]
enum ScanError {
    #[error(transparent)]
    Store(#[from] StateStoreError),
    #[error(transparent)]
    Log(#[from] ReadError),
}

struct Scan<'a> {
    topic: &'a Arc<OffsetsTopic>,
    epoch: LeaderEpoch,
    /// The keys and values that are not compared yet.
    pending: Vec<(Vec<u8>, Vec<u8>)>,
    pending_bytes: usize,
}

impl OffsetsTopic {
    pub(super) async fn scan(self: &Arc<Self>, epoch: LeaderEpoch) {
        let scan = Scan { topic: self, epoch, pending: Vec::new(), pending_bytes: 0 };
        match scan.compare_all().await {
            Ok(()) | Err(ScanError::Log(ReadError::Moved)) => {}
            Err(error) => self.env.failures.failed("updating __consumer_offsets", &error),
        }
    }
}

impl Scan<'_> {
    async fn compare_all(mut self) -> Result<(), ScanError> {
        // Offsets of unknown topics count as deleted.
        self.topic.controller.catch_up().await?;
        let log = &self.topic.log;
        let now = self.topic.env.clock.wall();
        log.with_records(self.epoch, move |it, _| it.begin_scan(now)).await?;
        let mut stored_groups = StoredGroups::all(self.topic.env.storage.groups(), PAGE);
        while let Some(group) = stored_groups.next().await? {
            if group.kind != Some(GroupKind::Share) {
                // Burrow 1.2 ignores the owner of a partition whose offset it does not know yet.
                self.compare_offsets(&group.id).await?;
                self.compare_group(&group).await?;
            }
        }
        self.compare_pending().await?;
        let mut next = Some(Vec::new());
        while let Some(after) = next {
            next = log.with_records(self.epoch, |it, _| it.delete_unseen(after)).await?;
        }
        log.with_records(self.epoch, Published::finish_scan).await?;
        log.change_extent(self.epoch, |it| it.is_scanned = true);
        Ok(())
    }

    async fn compare_group(&mut self, group: &GroupListing) -> Result<(), ScanError> {
        let stored = match group.kind {
            Some(_) => self.topic.env.storage.groups().load_group(&group.id).await?,
            None => None,
        };
        let members = stored.iter().flat_map(|it| &it.members);
        let is_small = members.map(|it| it.state.len()).sum::<usize>() <= SMALL_GROUP_BYTES;
        let topic = self.topic.clone();
        let encode = move || {
            // The group's coordinator reports a document that cannot be read. The other columns are still right.
            let metadata =
                stored.as_ref().and_then(|it| GroupMetadata::read(it, &topic.catalog.topics()).ok());
            format::group_value(stored.as_ref(), metadata.unwrap_or_default())
        };
        let value =
            if is_small { encode() } else { spawn_blocking(encode).await.map_err(|_| ReadError::Moved)? };
        self.compare(format::group_key(&group.id), value).await
    }

    async fn compare_offsets(&mut self, group: &str) -> Result<(), ScanError> {
        let mut from = None;
        loop {
            yield_now().await;
            let page = self.topic.env.storage.groups().read_offset_page(group, from, PAGE).await?;
            let topics = self.topic.catalog.topics();
            // The offsets of a deleted topic may remain for a while, and a new topic may have its name.
            for row in page.rows.iter().filter(|row| topics.with_id(row.key.topic).is_some()) {
                self.compare(format::offset_key(group, row), format::offset_value(row)).await?;
            }
            from = page.next;
            if from.is_none() {
                return Ok(());
            }
        }
    }

    async fn compare(&mut self, key: Vec<u8>, value: Vec<u8>) -> Result<(), ScanError> {
        self.pending_bytes += key.len() + value.len();
        self.pending.push((key, value));
        if self.pending.len() >= STEP_RECORDS || self.pending_bytes >= STEP_BYTES {
            self.compare_pending().await?;
        }
        Ok(())
    }

    async fn compare_pending(&mut self) -> Result<(), ScanError> {
        let records = mem::take(&mut self.pending);
        self.pending_bytes = 0;
        Ok(self.topic.log.with_records(self.epoch, move |it, _| it.put(&records)).await?)
    }
}
