//! A topic without the type of its storage.

use std::{ops::Range, pin::Pin};

use ottla_engine::Topic;
use ottla_records::{TimestampMs, TopicId};
use ottla_storage::{
    AbortedSearch, FoundRecord, Log, LogBounds, Read, ReadError, ReadRequest, Shard, Storage, TimeQuery,
};

use crate::reply::Error;

type Reading<T> = Pin<Box<dyn Future<Output = Result<T, ReadError>>>>;

/// A [`Topic`] and the methods of its [`Log`]s. These take the index of a partition that exists.
pub(super) trait AnyTopic: Send + Sync {
    fn id(&self) -> TopicId;
    fn name(&self) -> &str;
    fn is_compacted(&self) -> bool;
    fn partitions(&self) -> Range<usize>;
    fn bounds(&self, partition: usize) -> LogBounds;
    fn shard(&self, partition: usize) -> Shard;
    fn size(&self, partition: usize) -> u64;
    fn read(&self, partition: usize, request: ReadRequest) -> Reading<Read>;
    fn find_aborted(&self, partition: usize, search: AbortedSearch) -> Reading<AbortedSearch>;
    fn find_from(&self, partition: usize, time: TimestampMs) -> Reading<Option<FoundRecord>>;

    /// The bounds, unless another broker leads the partition.
    fn led_bounds(&self, partition: usize) -> Option<LogBounds> {
        Some(self.bounds(partition)).filter(|bounds| bounds.high_watermark.0 >= 0)
    }

    /// The partitions that this broker leads.
    fn led(&self) -> Vec<usize> {
        self.partitions().filter(|partition| self.led_bounds(*partition).is_some()).collect()
    }
}

impl dyn AnyTopic {
    /// One partition, or else all of them.
    pub(super) fn select(&self, partition: Option<usize>) -> Result<Range<usize>, Error> {
        match partition {
            None => Ok(self.partitions()),
            Some(index) if self.partitions().contains(&index) => Ok(index..index + 1),
            Some(index) => Err(Error::not_found(format!("the topic has no partition {index}"))),
        }
    }
}

impl<S: Storage> AnyTopic for Topic<S> {
    fn id(&self) -> TopicId {
        self.id
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn is_compacted(&self) -> bool {
        self.settings.compaction.is_some()
    }

    fn partitions(&self) -> Range<usize> {
        0..self.partitions.len()
    }

    fn bounds(&self, partition: usize) -> LogBounds {
        self.partitions[partition].bounds()
    }

    fn shard(&self, partition: usize) -> Shard {
        Shard::of_log(self.partitions[partition].id())
    }

    fn size(&self, partition: usize) -> u64 {
        self.partitions[partition].size()
    }

    fn read(&self, partition: usize, request: ReadRequest) -> Reading<Read> {
        let log = &self.partitions[partition];
        match log.read_now(request).transpose() {
            Some(read) => Box::pin(std::future::ready(read)),
            None => Box::pin(log.read(request)),
        }
    }

    fn find_aborted(&self, partition: usize, search: AbortedSearch) -> Reading<AbortedSearch> {
        Box::pin(self.partitions[partition].find_aborted(search))
    }

    fn find_from(&self, partition: usize, time: TimestampMs) -> Reading<Option<FoundRecord>> {
        Box::pin(self.partitions[partition].find_by_time(TimeQuery::AtOrAfter(time)))
    }
}
